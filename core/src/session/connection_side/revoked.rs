//! What each Bolt connection has lost through changes of the access keys.
//!
//! Bolt cannot tell a client that a registration has ended, and a client registers again only after
//! a reconnect. A connection is therefore closed when it has nothing left, or when a permission
//! that it lost returns. Until then its other registrations are not disturbed.
//!
//! The node keeps only one of the signatures that it could not verify. A connection with such
//! signatures is closed at any loss, so that each registration is checked with its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};

use super::connections::ClientConnection;
use crate::access::Revocation;
use crate::limits;
use crate::session::event::Effect;

/// A registration that lost its permission.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LostRegistration {
    Publisher(RegisterId, DataInfoId),
    Subscriber(DataInfoId),
    Configurator(DataInfoId),
}

impl LostRegistration {
    pub(super) fn is_allowed(&self, connect_id: ConnectId, revocation: &Revocation) -> bool {
        match self {
            Self::Publisher(id, service) => revocation.allows_publisher(connect_id, id, service),
            Self::Subscriber(service) => revocation.allows_subscriber(connect_id, service, false),
            Self::Configurator(value) => revocation.allows_subscriber(connect_id, value, true),
        }
    }
}

/// The lost registrations of this core's open connections.
#[derive(Debug, Default)]
pub(super) struct RevokedRegistrations {
    latest: Option<Arc<Revocation>>,
    by_connection: BTreeMap<ConnectId, BTreeSet<LostRegistration>>,
}

impl RevokedRegistrations {
    /// Closes the connections that have regained a permission, or lost their credential.
    pub(super) fn on_keys_changed(&mut self, revocation: &Arc<Revocation>, out: &mut Vec<Effect>) {
        self.latest = Some(Arc::clone(revocation));
        out.extend(revocation.cut_off_connections().map(Effect::Close));
        for (&connect_id, lost) in &self.by_connection {
            if lost.iter().any(|it| it.is_allowed(connect_id, revocation)) {
                out.push(Effect::Close(connect_id));
            }
        }
    }

    /// Records registrations that were removed from a connection.
    pub(super) fn record(
        &mut self,
        connection: &ClientConnection,
        lost: Vec<LostRegistration>,
        out: &mut Vec<Effect>,
    ) {
        let connect_id = connection.connect_id;
        if lost.is_empty() || connect_id.is_virtual() {
            return;
        }
        // The keys may have changed again while the home core removed the publishers.
        let may_regain = self.latest.as_ref().is_some_and(|latest| {
            latest.principals.unverified.contains(&connect_id)
                || lost.iter().any(|it| it.is_allowed(connect_id, latest))
        });
        let all = self.by_connection.entry(connect_id).or_default();
        all.extend(lost);
        let is_empty = connection.publishers == 0 && connection.subscriptions == 0;
        if is_empty || may_regain || all.len() > limits::REGISTRATIONS_PER_CONNECTION_MAX {
            out.push(Effect::Close(connect_id));
        }
    }

    pub(super) fn has_lost(&self, connect_id: ConnectId) -> bool {
        self.by_connection.contains_key(&connect_id)
    }

    pub(super) fn on_closed(&mut self, connect_id: ConnectId) {
        self.by_connection.remove(&connect_id);
    }
}
