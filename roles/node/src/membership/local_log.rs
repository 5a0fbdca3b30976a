//! Keeps the reads of config entries consistent with this node's Raft log while the node may be behind.
//!
//! The settings file lacks the writes of the last second before a crash, and only a leader can tell whether the
//! last commands of the log are committed.
//!
//! A node needs up to 1.5 s to notice that it lags. If a new listener has content that the node does not know, the
//! node therefore first confirms with the leader that it is up to date.

use std::rc::Rc;

use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::UnfilteredConfigs;
use rollcall_meta_core::auth::closed::is_closed;
use rollcall_meta_core::config_store::ConfigStore;

use super::member::ClusterMember;

impl ClusterMember {
    /// Reads the log before the node serves its saved data. A frozen disk does not keep it from serving.
    pub(crate) async fn read_local_log_at_start(&self) {
        rt::timeout(self.raft_options.timings.write_timeout, self.read_local_log()).await;
    }

    /// Passes the config writes in the log to the settings. `None` if the log is unreadable or not needed.
    async fn read_local_log(&self) -> Option<()> {
        let log = self.raft_handle()?.read_log().await.ok()?;
        // The node may have caught up meanwhile.
        self.machine().may_be_behind().then_some(())?;
        let (settings, committed) = (self.node.settings.upgrade()?, log.committed.settings());
        // A node that is in sync applies each command. One that was no member may have settings of its own.
        let is_returning =
            !self.machine().is_in_sync() && log.committed.node(self.me().id).is_some();
        // A crash may have kept the first access key from being saved.
        let lacks_keys = is_closed(committed)
            && !is_closed(&settings.state())
            && !settings.state().configs().is_ahead_of(committed.configs());
        if is_returning
            && (lacks_keys || committed.configs().is_ahead_of(settings.state().configs()))
        {
            // The access keys come with the entries, or a revoked key could read a later write.
            settings.advance_to(committed.clone());
        }
        let unconfirmed = log.unconfirmed_configs(settings.state().configs());
        settings.set_unconfirmed(unconfirmed);
        Some(())
    }

    /// Reads the log again whenever it has changed while the node serves clients and may be behind.
    pub(super) async fn watch_local_log(self: Rc<Self>) {
        loop {
            self.wait_until(|| self.has_table() && self.machine().may_be_behind()).await;
            let mut last_read = None;
            while self.machine().may_be_behind() {
                let position = self.raft_status().map(|it| (it.term, it.last_index, it.applied));
                if position != last_read && self.read_local_log().await.is_some() {
                    last_read = position;
                }
                let caught_up = self.wait_until(|| !self.machine().may_be_behind());
                rt::timeout(limits::LEASE_RENEW_INTERVAL, caught_up).await;
            }
            if let Some(settings) = self.node.settings.upgrade() {
                settings.set_unconfirmed(ConfigStore::default());
            }
        }
    }
}
