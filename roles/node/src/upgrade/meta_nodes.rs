//! Checks which release runs at each address of `[cluster] meta`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::config::ClusterConfig;
use rollcall_cluster::link::{HandshakeError, LinkRefusal, LinkRefusalReason, NodeIdentity, Roles};
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::links::{LinkEndpoint, identify_node};
use rollcall_meta_core::upgrade::{self, MetaNodeRelease};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// The latest result for each meta node.
pub(super) struct MetaNodes {
    local: Arc<LinkEndpoint>,
    me: NodeIdentity,
    listed: RefCell<Vec<(String, MetaNodeRelease)>>,
    is_stopped: Cell<bool>,
}

impl MetaNodes {
    /// Starts to check the other meta nodes.
    pub(super) fn watch(local: Arc<LinkEndpoint>, cluster: &ClusterConfig) -> Rc<Self> {
        let me = local.identity();
        let others = cluster.others().map(|address| (address, MetaNodeRelease::Unchecked));
        let own = cluster.own().map(|address| (address, MetaNodeRelease::Current(me.node)));
        let listed = RefCell::new(others.chain(own).collect());
        let this = Rc::new(Self { local, me, listed, is_stopped: Cell::default() });
        for (index, address) in cluster.others().enumerate() {
            rt::spawn(Rc::clone(&this).check(index, address));
        }
        this
    }

    pub(super) fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// What the node waits for, and what an operator should do. `None` once it may start.
    pub(super) fn advice(&self) -> Option<Message> {
        let older_dialer = self.local.older_dialer();
        // A meta node that has just started has not been dialed yet. It must not count this one.
        let meta = self.me.roles.meta && older_dialer.is_none();
        self.local.set_roles(Roles { meta, ..self.me.roles });
        let obstacle = upgrade::obstacle(&self.listed.borrow(), older_dialer)?;
        Some(message!(
            "upgrade_waiting",
            "this node waits for the upgrade of its cluster, and has changed no file: {obstacle}; stop all nodes and then start {release} on each, or start the previous release on this node again",
            obstacle,
            release = crate::release().version
        ))
    }

    async fn check(self: Rc<Self>, index: usize, address: String) {
        let mut last_refusal = None;
        while !self.is_stopped.get() {
            let release = match identify_node(&self.local, &address).await {
                Some(Ok(node)) if node.cluster_id.is_some() => MetaNodeRelease::Member,
                Some(Ok(node)) if node.roles.meta => MetaNodeRelease::Current(node.node),
                Some(Err(HandshakeError::RefusedByPeer(LinkRefusalReason::Version))) => {
                    MetaNodeRelease::Older
                }
                Some(Err(
                    HandshakeError::RefusedByPeer(LinkRefusalReason::SelfConnection)
                    | HandshakeError::Refused(LinkRefusal::SelfConnection),
                )) => MetaNodeRelease::Current(self.me.node),
                Some(Err(refusal)) => {
                    if last_refusal.as_ref() != Some(&refusal) {
                        tracing::warn!(target: "rollcall::node", address, why = %refusal, "peer link refused; retrying");
                    }
                    last_refusal = Some(refusal);
                    MetaNodeRelease::Absent
                }
                Some(Ok(_)) | None => MetaNodeRelease::Absent,
            };
            self.listed.borrow_mut()[index].1 = release;
            rt::sleep(limits::UPGRADE_POLL_INTERVAL).await;
        }
    }
}
