//! Reports to the failure detector which peers connect and which have exited, whatever their roles.

use std::rc::Rc;

use rollcall_io::executor::rt;
use rollcall_io::host;
use rollcall_io::links::{ExitWatch, LinkInfo, LinkObserver, PeerPort};
use rollcall_meta_core::membership::Event;
use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::support::backoff::Backoff;

use super::member::ClusterMember;
use super::service::MembershipService;

/// Reports the links of the control executor as they come up.
pub(super) struct ArrivalWatcher(pub(super) Rc<MembershipService>);

impl LinkObserver for ArrivalWatcher {
    fn on_up(&self, link: &LinkInfo) {
        if let Some(member) = self.0.member.get() {
            member.handle(Event::PeerLinked(link.hello.identity.node));
            member.watch_exits();
        }
    }

    fn on_down(&self, _: &LinkInfo, _: &str) {}
}

impl ClusterMember {
    /// Opens an exit watch to each peer that has none, and to which any executor has a direct link.
    pub(super) fn watch_exits(self: &Rc<Self>) {
        let is_unwatched = |node| !self.watched.borrow().contains(&node);
        for link in ExitWatch::candidates(self.local(), is_unwatched) {
            let node = link.hello.identity.node;
            self.watched.borrow_mut().insert(node);
            rt::spawn(Rc::clone(self).watch_exit(node));
        }
    }

    async fn watch_exit(self: Rc<Self>, node: NodeId) {
        let closed = self.wait_for_close(node).await;
        self.watched.borrow_mut().remove(&node);
        if let Some((port, link)) = closed {
            self.report_if_exited(port, &link).await;
        }
    }

    /// Returns `None` if the watch has broken, or if no direct link is left to open one for.
    async fn wait_for_close(&self, node: NodeId) -> Option<(PeerPort, LinkInfo)> {
        let mut backoff = Backoff::default();
        loop {
            let link = ExitWatch::candidates(self.local(), |other| other == node).pop()?;
            if let Some(watch) = ExitWatch::open(self.local(), &link).await {
                return Some((watch.closed().await?, link));
            }
            rt::sleep(backoff.next_delay(host::random())).await;
        }
    }

    async fn report_if_exited(self: &Rc<Self>, port: PeerPort, link: &LinkInfo) {
        let peer = &link.hello.identity;
        // Read before the probe, so that a process that starts later is not suspected. The link's own
        // incarnation is outdated if the peer has rejoined without a restart.
        let listed = self.state().node(peer.node).cloned();
        let Some(listed) = listed.filter(|node| node.advertised.links == peer.advertised.links)
        else {
            return;
        };
        if port.has_exited(self.local()).await {
            tracing::info!(
                target: "rollcall::cluster",
                peer = &*peer.name,
                address = &*peer.advertised.links,
                "peer has exited: its links are closed and its port refuses connections"
            );
            self.handle(Event::PeerExited { node: listed.id, incarnation: listed.incarnation });
        }
    }
}
