//! The state that both sides of a session share: identity, settings and counters.

use std::net::IpAddr;

use rollcall_cluster::stats::Stats;
use rollcall_meta_core::{MetaState, RegistrationSide};
use rollcall_protocol::model::names::{ConnectId, CoreId};
use rollcall_protocol::model::publisher::Holder;

use super::core_message::CoreMessage;
use super::event::Effect;
use super::identity::SessionIdentity;
use super::options::SessionOptions;

/// Owned by the session, and lent to the side that handles an event.
#[derive(Debug)]
pub(super) struct SessionContext {
    pub(super) identity: SessionIdentity,
    pub(super) options: SessionOptions,
    /// This core's replica of the operator settings.
    pub(super) meta: MetaState,
    /// The node lacks a data node that no leader can replace.
    pub(super) is_isolated: bool,
    /// Other session nodes may be up meanwhile.
    pub(super) is_cut_off: bool,
    pub(super) stats: Stats,
}

impl SessionContext {
    /// Whether `core` is this core.
    pub(super) fn is_local(&self, core: CoreId) -> bool {
        core == self.identity.me.core
    }

    /// Whether the client is neither blacklisted nor disabled for this application.
    pub(super) fn is_allowed(&self, side: RegistrationSide, ip: IpAddr, app: &str) -> bool {
        !self.meta.is_blacklisted(side, ip) && !self.meta.is_client_off(side, ip, app)
    }

    /// The cluster-wide identity of a connection to this node.
    pub(super) fn holder(&self, connect_id: ConnectId) -> Holder {
        Holder { node: self.identity.me.node, incarnation: self.identity.incarnation, connect_id }
    }

    /// Sends a message to another core, and counts it.
    pub(super) fn send_to_core(
        &mut self,
        core: CoreId,
        message: CoreMessage,
        out: &mut Vec<Effect>,
    ) {
        self.stats.mesh_messages += 1;
        out.push(Effect::ToCore { core, message });
    }
}
