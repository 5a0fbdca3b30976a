//! Applies a change of the access keys to the connections.
//!
//! A gRPC client cannot be notified that a registration has ended, and some SDKs never repeat one that
//! was denied. They all register again after a reconnect. So a connection is closed when it has
//! nothing left, or when it may have what it lacks. A grace period then covers its other publishers.
//! It is also closed when its credential ends, because an idle client does not show that it has another.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::{Permission, Proof};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, DataInfoId};

use super::{ClientKind, TableHost, VirtualConnections};
use crate::access::{Caller, Grant, Guard, Principal};
use crate::limits;

/// The reasons to make a client register again.
#[derive(Debug, Default)]
pub(super) struct Reregistration {
    has_regained: bool,
    /// Since when the client's token stands for no key. An idle client does not show its next one.
    token_stale_since: Option<Instant>,
    /// When the token from Nacos expires on which the registrations rest, in Unix milliseconds.
    nacos_token_expires_ms: Option<u64>,
    /// The next change of the keys closes the connection.
    is_cut_off: bool,
    /// Until then, the client gives up a registration or subscription that is refused.
    pub(super) gives_up_until: Instant,
    gave_up_at: Option<Instant>,
}

impl Reregistration {
    /// Records that a lack of memory has failed a registration or a subscription.
    pub(super) fn on_no_memory(&mut self, now: Instant) {
        if now < self.gives_up_until {
            self.gave_up_at.get_or_insert(now);
        }
    }

    /// Whether the client has logged in here by now. Only a reconnect moves its registrations to that login,
    /// and without it they would end with the tokens of Nacos.
    fn has_replaced_nacos_token(&self, wall_ms: u64) -> bool {
        let since = |at| Duration::from_millis(wall_ms.saturating_sub(at));
        self.nacos_token_expires_ms.is_some_and(|at| since(at) >= limits::STALE_TOKEN_RETRY)
    }

    fn is_due(&self, now: Instant, has_lost_grants: bool) -> bool {
        let has_waited = |at| now.since(at) >= limits::STALE_TOKEN_RETRY;
        has_lost_grants && (self.has_regained || self.token_stale_since.is_some_and(has_waited))
            || self.gave_up_at.is_some_and(|at| now.since(at) >= limits::NACOS_REDO_RETRY)
    }
}

impl<H: TableHost> VirtualConnections<H> {
    /// The current access keys.
    pub fn guard(&self) -> &Guard {
        &self.options.guard
    }

    /// The grants of a connection's registrations.
    pub fn grants_of(&self, id: ConnectId) -> impl Iterator<Item = &Grant> {
        self.connections.get(id).into_iter().flat_map(|it| it.grants.held())
    }

    /// Ends the registrations and subscriptions that these keys do not allow.
    pub fn set_guard(&mut self, guard: Guard) {
        self.options.guard = guard;
        for id in Vec::from_iter(self.connection_ids()) {
            self.revoke(id);
        }
    }

    /// Records that a connection holds the key `login`, which then covers what it has registered
    /// without one. `guard` may be the one that is about to be set.
    pub fn set_login(&mut self, id: ConnectId, guard: &Guard, login: &Arc<Principal>) {
        if let Some(connection) = self.connections.open_mut(id) {
            connection.grants.set_login(guard, login);
            connection.reregistration = Reregistration {
                has_regained: connection.grants.has_regained(guard),
                token_stale_since: None,
                nacos_token_expires_ms: match login.proof {
                    Proof::NacosToken { expires_ms } => Some(expires_ms),
                    Proof::Lasting | Proof::Secret(_) => None,
                },
                ..connection.reregistration
            };
        }
    }

    /// Records that the keys which are about to be set end a connection's credential.
    pub fn on_cut_off(&mut self, id: ConnectId) {
        if let Some(connection) = self.connections.open_mut(id) {
            connection.reregistration.is_cut_off = true;
        }
    }

    /// Records whether a connection has a token that stands for no key.
    pub fn set_token_stale(&mut self, id: ConnectId, is_stale: bool) {
        if let Some(connection) = self.connections.open_mut(id) {
            let since = &mut connection.reregistration.token_stale_since;
            *since = is_stale.then(|| since.unwrap_or(self.now.monotonic));
        }
    }

    /// Records that a connection's registration or subscription was denied.
    pub fn on_denied(
        &mut self,
        id: ConnectId,
        caller: &Caller,
        permission: Permission,
        service: &DataInfoId,
    ) {
        if let Some(connection) = self.connections.open_mut(id) {
            connection.grants.on_denied(caller, permission, service);
        }
    }

    /// Closes some of the connections whose clients must register again.
    pub(super) fn close_for_reregistration(&mut self) {
        let due = self.connections.iter().filter(|it| {
            it.kind == ClientKind::Grpc
                && !it.is_closing
                && (it.reregistration.is_due(self.now.monotonic, it.grants.has_lost())
                    || it.reregistration.has_replaced_nacos_token(self.now.wall_ms)
                        && !it.grants.is_empty())
        });
        let due = due.map(|it| it.id).take(limits::RECONNECTS_PER_SWEEP_MAX);
        for id in Vec::from_iter(due) {
            self.close(id, SocketEndedBy::Operator);
        }
    }

    pub(super) fn revoke(&mut self, id: ConnectId) {
        let Some(connection) = self.connections.open_mut(id) else {
            return;
        };
        let (grants, guard) = (&mut connection.grants, &self.options.guard);
        let revoked = grants.revoke(guard);
        connection.reregistration.has_regained = grants.has_regained(guard);
        // A watcher learns of a lost subscription only by the end of its connection.
        let is_useless = !revoked.is_empty() && (grants.is_empty() || connection.kind.takes_json());
        let is_cut_off = connection.reregistration.is_cut_off;
        for held in revoked {
            // This fails only on a closing connection.
            let _ = self.withdraw(id, held, Cause::Revoked);
        }
        if is_useless {
            self.close(id, SocketEndedBy::Us(CloseReason::NoRight));
        } else if is_cut_off {
            self.close(id, SocketEndedBy::Operator);
        }
    }
}
