//! Keeps the addresses that the control executor dials up to date.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_raft::dialer::MetaDialer;

use super::member::ClusterMember;

impl ClusterMember {
    /// Periodically tells the dialer where the meta nodes are, dials the data nodes, and opens missing exit watches.
    pub(super) async fn track_meta_addresses(self: Rc<Self>, mut dialer: MetaDialer) {
        loop {
            rt::sleep_aligned(limits::LINK_CHECK_INTERVAL).await;
            self.watch_exits();
            let mut current = BTreeSet::from_iter(self.meta_addresses());
            // The member list lacks the meta nodes that are down. Only a voter knows those.
            let is_complete = match self.raft_status() {
                Some(raft) => {
                    current.extend(raft.voter_addresses.into_values());
                    raft.voters.contains(&self.me().id)
                }
                None => current.len() >= self.raft_options.others.len(),
            };
            for address in self.data_addresses() {
                self.links.maintain(&address);
                current.insert(address);
            }
            dialer.update(&current, is_complete && self.leader().is_some());
        }
    }

    /// The data nodes that this session node would otherwise reach only through a meta node. Its clients list
    /// services and resolve DNS names also while all of those are down.
    fn data_addresses(&self) -> Vec<String> {
        if !self.me().roles.session || self.runs_meta() {
            return Vec::new();
        }
        let (me, state) = (self.me().id, self.state());
        let nodes = state.nodes().filter(|it| it.roles.data && !it.roles.meta && it.id != me);
        nodes.map(|it| it.advertised.links.to_string()).collect()
    }
}
