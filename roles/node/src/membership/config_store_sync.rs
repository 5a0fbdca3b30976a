//! What nodes exchange about config entries outside the log: the versions that a node has
//! missed, and how much memory each has for the entries.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::UnfilteredConfigs;
use rollcall_meta_core::config_store::ConfigVersion;
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::store::{HistoryReader, VersionBytes};
use serde::{Deserialize, Serialize};

use super::member::ClusterMember;
use crate::admin_settings::AdminSettings;

/// How often a node checks whether it has anything to ask.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Asks for [`HistoryReader::records`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct VersionsRequest {
    history: u64,
    ids: RangeInclusive<u64>,
    number: u32,
}

impl ClusterMember {
    pub(super) fn record_versions(&self, versions: Vec<ConfigVersion>) {
        let cursor = self.state().settings().configs().cursor();
        if let (Some(settings), Some(cursor)) = (self.node.settings.upgrade(), cursor) {
            settings.history.record(cursor, versions);
        }
    }

    /// Tells Raft up to which index the versions are saved. Until then, only its log has them on disk.
    pub(super) async fn release_saved_log(self: Rc<Self>) {
        while let Some(settings) = self.node.settings.upgrade() {
            let index = self.last_index();
            if let Some(raft) = self.raft_handle() {
                // Only a member saves settings, but Raft also replicates to a node that cannot join.
                settings.wait_for_history(|| self.machine().is_kept_out()).await;
                raft.release_log(index);
            }
            rt::sleep(CHECK_INTERVAL).await;
        }
    }

    pub(super) async fn on_versions_request(
        &self,
        request: VersionsRequest,
    ) -> Option<Vec<VersionBytes>> {
        let read = move |it: &HistoryReader| match it.history() == request.history {
            true => it.records(request.ids, request.number),
            false => Ok(Vec::new()),
        };
        self.node.settings.upgrade()?.read_history(read).await.ok()
    }

    /// Asks each new member for its share of memory.
    pub(super) async fn learn_config_shares(self: Rc<Self>) {
        while let Some(settings) = self.node.settings.upgrade() {
            let (me, memory) = (self.me().id, &settings.config_memory);
            let unknown = memory
                .borrow_mut()
                .on_members(Clock::monotonic(), self.state().nodes().filter(|it| it.id != me));
            for node in unknown {
                if let Some(bytes) = self.config_share_of(node.id).await {
                    memory.borrow_mut().on_share(Clock::monotonic(), &node, bytes);
                }
            }
            rt::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Fetches missing versions after this node has skipped commands, or has gained a peer.
    pub(super) async fn fill_history_gaps(self: Rc<Self>) {
        let mut peers = Vec::new();
        // For each peer, the id below which the last round has not asked.
        let mut unasked = BTreeMap::new();
        while let Some(settings) = self.node.settings.upgrade() {
            if std::mem::replace(&mut peers, self.links.nodes()) != peers {
                settings.history.suspect_gaps();
            }
            let is_upgraded = settings.state().is_upgraded();
            if is_upgraded && settings.history.take_suspicion() {
                unasked.retain(|peer, _| peers.contains(peer));
                for &peer in &peers {
                    // The next sweep repeats what fails.
                    let mut stopped_at = self.fetch_missing(&settings, peer, u64::MAX).await;
                    if let Some((newer, older)) = stopped_at.zip(unasked.remove(&peer)) {
                        stopped_at = self.fetch_missing(&settings, peer, newer.min(older)).await;
                    }
                    unasked.extend(stopped_at.map(|id| (peer, id)));
                }
            }
            rt::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Fetches the missing versions below an id that `peer` has, newest first. Returns the id at which it
    /// has stopped, if the peer lacks too many.
    async fn fetch_missing(
        self: &Rc<Self>,
        settings: &Rc<AdminSettings>,
        peer: NodeId,
        mut below: u64,
    ) -> Option<u64> {
        let mut misses = 0;
        // A peer has deleted many versions between those that it keeps.
        while misses < limits::CONFIG_HISTORY_MISSES_MAX {
            let gap = move |it: &HistoryReader| Ok(it.gap(below)?.map(|ids| (it.history(), ids)));
            let (history, mut ids) = Rc::clone(settings).read_history(gap).await.ok()??;
            below = *ids.start();
            misses += 1;
            // The whole gap is fetched even if the history fills up, because it may hold the last
            // version of an entry.
            while !ids.is_empty() {
                let request = VersionsRequest { history, ids: ids.clone(), number: 0 };
                let fetched = self.fetch_versions(peer, request).await?;
                let Some(&(oldest, _)) = fetched.last() else {
                    break;
                };
                (ids, misses) = (below..=oldest.saturating_sub(1), 0);
                let stored = fetched.into_iter().map(|(_, bytes)| bytes).collect();
                settings.history.amend(history, stored).await.ok()?;
            }
        }
        Some(below)
    }

    /// The bytes of the next few versions. Empty if the peer has none of those that are requested.
    async fn fetch_versions(
        self: &Rc<Self>,
        peer: NodeId,
        mut request: VersionsRequest,
    ) -> Option<Vec<(u64, Vec<u8>)>> {
        let (mut whole, mut partial) = (Vec::new(), Vec::new());
        loop {
            let records = self.version_records_of(peer, request.clone()).await?;
            let is_exhausted = records.is_empty();
            for record in records {
                let fits = partial.len() + record.bytes.len() <= limits::CONFIG_VERSION_BYTES_MAX;
                (fits && record.number == request.number && request.ids.contains(&record.id))
                    .then_some(())?;
                partial.extend(record.bytes);
                (request.ids, request.number) =
                    (*request.ids.start()..=record.id, record.number.checked_add(1)?);
                if record.is_last {
                    whole.push((record.id, std::mem::take(&mut partial)));
                    request.number = 0;
                }
            }
            if is_exhausted || !whole.is_empty() {
                return Some(whole);
            }
        }
    }
}
