//! Authenticates gRPC connections, follows their logins through changes of the keys, and reports what
//! such a change would take from each virtual connection.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use hyper::HeaderMap;
use rollcall_base::http::access::is_operator_certificate;
use rollcall_core::access::cut_offs::{ClientAccess, key_names};
use rollcall_core::access::{Caller, Credential, Guard, Principal, Protocol};
use rollcall_core::config_store::ListenerId;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::http::Preparation;
use rollcall_io::tls::PeerCertificate;
use rollcall_meta_core::auth::AdminRole;
use rollcall_protocol::model::names::{ConnectId, Name};
use rollcall_protocol::nacos::credentials::PresentedCredentials;

use crate::auth::{ClientAuth, claim_of, login_credentials};
use crate::config_store::ListenerDriver;
use crate::fuzzy_watch::WatchDriver;
use crate::gateway::{Gateway, GrpcClient};

/// Keeps the registrations and listens of each connection in step with its login.
pub(crate) struct ConnectionLogins {
    auth: Rc<ClientAuth>,
    gateway: Rc<Gateway>,
    listeners: Rc<ListenerDriver>,
    watchers: Rc<WatchDriver>,
}

impl ConnectionLogins {
    pub(crate) fn new(
        gateway: &Rc<Gateway>,
        listeners: Rc<ListenerDriver>,
        watchers: Rc<WatchDriver>,
    ) -> Self {
        Self { auth: Rc::clone(&gateway.auth), gateway: Rc::clone(gateway), listeners, watchers }
    }

    /// Records the certificate of a gRPC connection.
    pub(crate) fn on_certificate(&self, connection: &GrpcClient, certificate: &PeerCertificate) {
        let principal = Principal::certificate(&certificate.name);
        connection.identity.borrow_mut().switch_to(principal);
        let is_operator = is_operator_certificate(certificate);
        connection.has_operator_certificate.set(is_operator);
    }

    /// What a call of this size must wait for before [`Self::authenticate_call`].
    pub(crate) fn prepare_call(
        &self,
        connection: &GrpcClient,
        presented: &PresentedCredentials,
        bytes: usize,
    ) -> Option<Preparation> {
        let (name, given) = presented.password.as_ref()?;
        let (guard, identity) = (self.auth.guard.borrow(), connection.identity.borrow());
        if guard.needs_no_check(identity.principal(), Credential::Password(name, given)) {
            return None;
        }
        let claim = claim_of(guard.keys(), name, given);
        // The task of a small call takes more memory than its message.
        let held_bytes = bytes.max(limits::NACOS_EARLY_CALL_BYTES_MAX);
        self.auth.node_guard().prepare_passwords(claim, connection.peer.ip(), held_bytes)
    }

    /// Authenticates a gRPC call. A connection keeps its principal until it presents a valid
    /// credential of another key, or another secret of its key.
    pub(crate) fn authenticate_call(
        &self,
        connection: &GrpcClient,
        presented: &PresentedCredentials,
    ) -> Caller {
        let (guard, peer) = (self.auth.guard.borrow(), connection.peer);
        let mut identity = connection.identity.borrow_mut();
        let mut is_new_principal = false;
        for credential in login_credentials(presented).filter(|_| !guard.is_open()) {
            let is_checked = guard.needs_no_check(identity.principal(), credential)
                || connection.login.borrow().is_last_token(credential)
                    && guard.is_authenticated_as(identity.principal(), credential);
            if is_checked {
                break;
            }
            let (node_guard, before) = (self.auth.node_guard(), identity.principal().cloned());
            let checked =
                node_guard.authenticate_connection(&guard, &mut identity, peer.ip(), credential);
            // The call may still be allowed without the credential.
            if let Err(throttled) = checked {
                node_guard.refuse(Protocol::NacosGrpc, peer, &throttled);
            }
            is_new_principal |= identity.principal() != before.as_ref();
            if guard.is_authenticated_as(identity.principal(), credential) {
                break;
            }
        }
        // A call that has waited can outlast the credential of its connection.
        let principal = identity.principal().filter(|it| !guard.has_ended(it));
        let login = self.track_login(&guard, connection, presented, principal, is_new_principal);
        let login = login.filter(|it| !guard.has_ended(it));
        let is_trusted = || match connection.is_forwarded.get() {
            true => self.auth.policy.is_open,
            false => self.auth.policy.is_trusted(&HeaderMap::new(), peer),
        };
        let is_operator = connection.has_operator_certificate.get()
            || guard.admin_role(principal) >= AdminRole::Operate
            || guard.is_open() && is_trusted();
        Caller { login, is_operator, ..Caller::new(principal.cloned(), peer, Protocol::NacosGrpc) }
    }

    /// Records the credentials of a call, after which the connection has `principal`. Returns its
    /// provisional login.
    fn track_login(
        &self,
        guard: &Guard,
        connection: &GrpcClient,
        presented: &PresentedCredentials,
        principal: Option<&Principal>,
        is_new_principal: bool,
    ) -> Option<Arc<Principal>> {
        let mut login = connection.login.borrow_mut();
        let new_token = presented.token.as_deref().filter(|&token| {
            token.len() <= limits::KEPT_CREDENTIAL_BYTES_MAX
                && login.token.as_ref().is_none_or(|(last, _)| **last != *token)
        });
        if new_token.is_none() && presented.password.is_none() && !is_new_principal {
            return login.provisional.clone();
        }
        let (address, now_ms) = (connection.peer.ip(), Clock::now().wall_ms);
        if let Some(token) = new_token {
            login.token = Some((token.into(), now_ms));
        }
        let changed = if is_new_principal {
            login.provisional = None;
            principal.cloned().map(Arc::new)
        } else {
            let found = login_credentials(presented).find_map(|it| {
                self.auth.node_guard().provisional_login(guard, address, it, now_ms).ok()?
            });
            let found = found.filter(|it| login.provisional.as_deref() != Some(it));
            found.map(|it| Arc::clone(login.provisional.insert(Arc::new(it))))
        };
        if let Some(changed) = changed
            && login.change_count < limits::PRINCIPALS_PER_CONNECTION_MAX
        {
            login.change_count += 1;
            self.set_login(connection, guard, &changed);
        }
        let is_stale = login.is_stale(guard, principal);
        self.gateway.update_untimed(|table| table.set_token_stale(connection.id(), is_stale));
        login.provisional.clone()
    }

    /// Replaces the keys, checks the last token of each connection against them, and finds those whose credential has ended.
    pub(crate) fn set_keys(&self, guard: &Guard) {
        let change = self.auth.set_keys(guard);
        let connections: Vec<_> = self.gateway.table().host.grpc_clients().cloned().collect();
        for connection in connections {
            let mut login = connection.login.borrow_mut();
            let mut identity = connection.identity.borrow_mut();
            if let Some(principal) = login.gained_key(guard, identity.principal()) {
                login.provisional = None;
                identity.switch_to(principal.clone());
                self.set_login(&connection, guard, &Arc::new(principal));
            }
            let is_stale = login.is_stale(guard, identity.principal());
            self.gateway.update(|table| table.set_token_stale(connection.id(), is_stale));
            if change.cuts_off(identity.principals().chain(login.provisional.as_deref())) {
                self.gateway.update_untimed(|table| table.on_cut_off(connection.id()));
            }
        }
        self.watchers.update(|table| table.set_keys(guard));
    }

    fn set_login(&self, connection: &GrpcClient, guard: &Guard, login: &Arc<Principal>) {
        self.gateway.update_untimed(|table| table.set_login(connection.id(), guard, login));
        let id = ListenerId::Stream(connection.id());
        self.listeners.update(|table| table.set_login(id, guard, login));
        self.watchers.update(|table| table.set_login(connection.id(), guard, login));
    }

    /// The names of a connection's keys. HTTP clients that share an address can have different ones.
    pub(crate) fn keys_of(&self, id: ConnectId, guard: &Guard) -> Vec<Name> {
        if let Some(connection) = self.gateway.grpc_client(id) {
            return key_names(guard, &principals(&connection));
        }
        let table = self.gateway.table();
        let names: BTreeSet<Name> =
            table.grants_of(id).flat_map(|it| key_names(guard, it.caller().principals())).collect();
        names.into_iter().collect()
    }

    /// Records in `client` what a connection would lose under the keys `after`.
    pub(crate) fn find_losses(&self, id: ConnectId, after: &Guard, client: &mut ClientAccess) {
        let (mut holders, mut login) = (BTreeSet::<Principal>::new(), None);
        if let Some(connection) = self.gateway.grpc_client(id) {
            holders.extend(principals(&connection));
            let identity = connection.identity.borrow();
            login = connection.login.borrow().gained_key(after, identity.principal()).map(Arc::new);
        }
        for grant in self.gateway.table().grants_of(id) {
            holders.extend(grant.caller().principals().cloned());
            client.check(grant, after, login.as_ref());
        }
        self.listeners.table().check_access(ListenerId::Stream(id), after, login.as_ref(), client);
        client.principals.extend(holders.into_iter().chain(login.as_deref().cloned()));
    }
}

fn principals(connection: &GrpcClient) -> Vec<Principal> {
    let (identity, login) = (connection.identity.borrow(), connection.login.borrow());
    identity.principals().chain(login.provisional.as_deref()).cloned().collect()
}
