//! Reports to the failure detector which peers connect and which have exited, whatever their roles.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use rollcall_core::cluster::link::Backoff;
use rollcall_core::meta::membership::Event;
use rollcall_io::executor::rt;
use rollcall_io::host;
use rollcall_io::links::{LinkInfo, LinkObserver, PeerPort};

use super::member::ClusterMember;
use super::service::MembershipService;

/// The peer's port for each link that is up, by link number. `None` until the port is found.
type PeerPorts = RefCell<BTreeMap<u64, Option<PeerPort>>>;

/// Probes a peer's port when its link drops.
pub(super) struct ExitWatcher {
    service: Rc<MembershipService>,
    ports: Rc<PeerPorts>,
}

impl ExitWatcher {
    pub(super) fn new(service: Rc<MembershipService>) -> Self {
        Self { service, ports: Rc::default() }
    }
}

impl LinkObserver for ExitWatcher {
    fn on_up(&self, link: &LinkInfo) {
        let Some(member) = self.service.member.get() else {
            return;
        };
        member.handle(Event::PeerLinked(link.hello.identity.node));
        self.ports.borrow_mut().insert(link.number, None);
        let ports = Rc::clone(&self.ports);
        rt::spawn(find_port(Rc::clone(member), ports, link.clone()));
    }

    fn on_down(&self, link: &LinkInfo, _: &str) {
        let port = self.ports.borrow_mut().remove(&link.number).flatten();
        if let (Some(member), Some(port)) = (self.service.member.get(), port) {
            rt::spawn(report_if_exited(Rc::clone(member), port, link.clone()));
        }
    }
}

/// Looks for the port of a link's peer until it is found or the link is down.
async fn find_port(member: Rc<ClusterMember>, ports: Rc<PeerPorts>, link: LinkInfo) {
    let mut backoff = Backoff::default();
    while ports.borrow().contains_key(&link.number) {
        if let Some(port) = PeerPort::find(member.local(), &link).await {
            if let Some(entry) = ports.borrow_mut().get_mut(&link.number) {
                *entry = Some(port);
            }
            return;
        }
        rt::sleep(backoff.next_delay(host::random())).await;
    }
}

async fn report_if_exited(member: Rc<ClusterMember>, port: PeerPort, link: LinkInfo) {
    let peer = link.hello.identity;
    // Read before the probe, so that a process that starts later is not suspected. The link's own
    // incarnation is outdated if the peer has rejoined without a restart.
    let listed = member.state().node(peer.node).cloned();
    let Some(listed) = listed.filter(|node| node.advertised.links == peer.advertised.links) else {
        return;
    };
    if port.has_exited(member.local()).await {
        tracing::info!(
            target: "rollcall::cluster",
            peer = &*peer.name,
            address = &*peer.advertised.links,
            "peer has exited: its links are closed and its port refuses connections"
        );
        member.handle(Event::PeerExited { node: listed.id, incarnation: listed.incarnation });
    }
}
