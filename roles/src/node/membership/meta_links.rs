//! Keeps the control executor from dialing addresses that the meta nodes have left.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta::dialer::MetaDialer;

use super::member::ClusterMember;

impl ClusterMember {
    /// Periodically tells the dialer where the meta nodes are.
    pub(super) async fn track_meta_addresses(self: Rc<Self>, mut dialer: MetaDialer) {
        loop {
            rt::sleep_aligned(limits::LINK_CHECK_INTERVAL).await;
            let mut current = BTreeSet::from_iter(self.meta_addresses());
            // The member list lacks the meta nodes that are down. Only a voter knows those.
            let is_complete = match self.raft_status() {
                Some(raft) => {
                    current.extend(raft.voter_addresses.into_values());
                    raft.voters.contains(&self.me().id)
                }
                None => current.len() >= self.raft_options.others.len(),
            };
            dialer.update(&current, is_complete && self.leader().is_some());
        }
    }
}
