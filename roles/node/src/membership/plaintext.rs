//! Ends the plaintext links that a rolling upgrade from the previous release needs.

use std::rc::Rc;

use rollcall_cluster::link::ProtocolRange;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::cluster_settings::upgrade_end;

use super::member::ClusterMember;

impl ClusterMember {
    /// Records the end of the upgrade when this node sees it, and refuses plaintext once any node has.
    /// With `allows_plaintext` it removes the record instead, which a rollback would leave behind.
    pub(super) async fn end_plaintext(self: Rc<Self>, allows_plaintext: bool) {
        self.wait_joined().await;
        loop {
            let Some(command) = upgrade_end::command(self.state().settings(), !allows_plaintext)
            else {
                break;
            };
            let is_due = allows_plaintext || (self.is_leader() && self.has_only_current_members());
            // A failure is retried.
            if !is_due || Rc::clone(&self).commit_admin_command(command).await.is_err() {
                rt::sleep(limits::FORMAT_RAISE_POLL_INTERVAL).await;
            }
        }
        if !allows_plaintext {
            self.local.refuse_plaintext();
            tracing::info!(target: "rollcall::cluster", "links without encryption are refused");
        }
    }

    fn has_only_current_members(&self) -> bool {
        let is_current = |node| self.links.protocol(node) >= Some(ProtocolRange::SECRET_TLS);
        self.is_linked_to_all() && self.links.nodes().into_iter().all(is_current)
    }
}
