//! Returns a cluster to the legacy scale of `lastRefTime` when a session node of an earlier release
//! is a member. That node knows no other scale, and a client that had one of its lists would drop
//! those of all other nodes.

use std::rc::Rc;

use rollcall_core::limits;
use rollcall_core::meta::time_scale;
use rollcall_core::protocol::nacos::ref_time::TimeScale;
use rollcall_io::executor::rt;

use super::member::ClusterMember;

impl ClusterMember {
    /// Why the scale cannot be milliseconds, for each node that stands in the way.
    pub(crate) fn time_scale_obstacles(&self) -> Vec<String> {
        let (state, me) = (self.state(), self.me().id);
        let sessions = state.nodes().filter(|node| node.roles.session && node.id != me);
        let obstacles = sessions.filter_map(|node| match self.links.protocol(node.id) {
            Some(time_scale::PROTOCOL..) => None,
            Some(_) => Some(format!("{} runs an older release, upgrade it", node.label())),
            None => Some(format!(
                "{} has no link to this node, send the request to a meta node",
                node.label()
            )),
        });
        obstacles.collect()
    }

    fn has_older_session_node(&self) -> bool {
        let state = self.state();
        let sessions = state.nodes().filter(|node| node.roles.session);
        let mut protocols = sessions.filter_map(|node| self.links.protocol(node.id));
        protocols.any(|protocol| protocol < time_scale::PROTOCOL)
    }

    pub(super) async fn guard_time_scale(self: Rc<Self>) {
        loop {
            rt::sleep(limits::LEASE_RENEW_INTERVAL).await;
            let scale = time_scale::current(self.state().settings());
            if scale == TimeScale::Legacy || !self.has_older_session_node() {
                continue;
            }
            let command = time_scale::command(self.state().settings(), TimeScale::Legacy);
            let outcome = Rc::clone(&self).commit_admin_command(command).await;
            if outcome.is_ok_and(|it| it.applied.provided.is_some()) {
                tracing::warn!(target: "rollcall::cluster::membership", "a session node runs an earlier release, so lastRefTime returns to the legacy scale");
            }
        }
    }
}
