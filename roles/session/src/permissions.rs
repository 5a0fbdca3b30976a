//! Maps the requests of one core's Bolt clients onto the guard: their credentials, their permissions
//! and the scope of their registration ids.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::auth::node_guard::NodeGuard;
use rollcall_cluster::history::Cause;
use rollcall_core::access::{BoltPrincipals, ConnectionIdentity, Credential, Guard, Principal};
use rollcall_core::limits;
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::{ClientResponse, ReplyTo};
use rollcall_core::session::{RefusalReason, Session};
use rollcall_io::clock::Clock;
use rollcall_meta_core::auth::ANONYMOUS;
use rollcall_protocol::bolt::Frame;
use rollcall_protocol::model::names::{ConnectId, RegisterId, RegistrationOwner, Uuid};
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::sofa::Credentials;

/// The guard that all front ends of one core share.
pub(crate) type SharedGuard = Rc<RefCell<Guard>>;

/// The identities of a core's Bolt connections.
#[derive(Debug, Default)]
pub struct BoltPermissions {
    guard: SharedGuard,
    pub(super) node_guard: Arc<NodeGuard>,
    /// The connections that presented a credential or have scoped ids. Bounded by the connections.
    clients: HashMap<ConnectId, BoltClient>,
    /// The signatures that matched no key. A restore may bring the key. Bounded by the connections.
    unmatched: BTreeMap<ConnectId, UnmatchedSignature>,
    /// By slot, the connection whose first subscriber was searched for a signature, and the same
    /// for the first publisher. A client may sign only what needs a key.
    searched: Vec<[Option<ConnectId>; 2]>,
}

struct UnmatchedSignature {
    credentials: Credentials<'static>,
    received_ms: u64,
    /// The key that it has matched since.
    principal: Option<Principal>,
}

impl std::fmt::Debug for UnmatchedSignature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("UnmatchedSignature").field(&self.principal).finish()
    }
}

#[derive(Debug, Default)]
struct BoltClient {
    identity: ConnectionIdentity,
    /// The owners under which the connection published before it authenticated as another.
    former_owners: Vec<Option<RegistrationOwner>>,
    /// The client's own id and the number of unanswered requests, by request id and scoped id.
    /// Bounded by the requests that the session has yet to answer.
    client_ids: BTreeMap<(u32, RegisterId), (RegisterId, usize)>,
}

impl BoltPermissions {
    /// Creates a table that checks requests with these guards.
    pub fn new(guard: SharedGuard, node_guard: Arc<NodeGuard>) -> Self {
        Self { guard, node_guard, ..Self::default() }
    }

    /// Records that a client presented the certificate `name`.
    pub(crate) fn on_certificate(&mut self, id: ConnectId, name: &str) {
        let client = self.clients.entry(id).or_default();
        client.identity.switch_to(Principal::certificate(name));
    }

    /// Removes a closed connection.
    pub(crate) fn on_closed(&mut self, id: ConnectId) {
        if !self.clients.is_empty() {
            self.clients.remove(&id);
        }
        self.unmatched.remove(&id);
    }

    /// The principals of each connection, including the keys that its earlier signature matches.
    pub fn principals(&mut self) -> BoltPrincipals {
        let all = |client: &BoltClient| client.identity.principals().cloned().collect();
        let mut principals: BTreeMap<_, Vec<_>> =
            self.clients.iter().map(|(&id, it)| (id, all(it))).collect();
        let guard = self.guard.borrow();
        for (&id, signature) in &mut self.unmatched {
            let credential = Credential::Signature(&signature.credentials);
            let checked = guard.verify(credential, signature.received_ms);
            if let Some(principal) = checked.and_then(|it| it.principal) {
                let is_first_match = signature.principal.replace(principal).is_none();
                if let Some(client) = self.clients.get_mut(&id).filter(|_| is_first_match) {
                    client.identity.on_key_found();
                }
            }
            principals.entry(id).or_default().extend(signature.principal.clone());
        }
        BoltPrincipals {
            verified: principals,
            unverified: self.unmatched.keys().copied().collect(),
        }
    }

    /// The principals that one connection has under these keys.
    pub(crate) fn principals_of(&self, id: ConnectId, guard: &Guard) -> Vec<Principal> {
        let matched = self.unmatched.get(&id).and_then(|signature| {
            let credential = Credential::Signature(&signature.credentials);
            let checked = guard.verify(credential, signature.received_ms);
            checked.and_then(|it| it.principal).or_else(|| signature.principal.clone())
        });
        let known = self.clients.get(&id).into_iter().flat_map(|it| it.identity.principals());
        known.cloned().chain(matched).collect()
    }

    /// Keeps the signature of a connection's first publisher or subscriber while access control is off.
    #[inline]
    pub(crate) fn on_open_request(
        &mut self,
        id: ConnectId,
        frame: &Frame<'_>,
        request: &ClientRequest,
    ) {
        let slot = id.slot as usize;
        let side = usize::from(matches!(request, ClientRequest::Publisher { .. }));
        if self.searched.get(slot).is_some_and(|it| it[side] == Some(id))
            || request.required_permission().is_none()
        {
            return;
        }
        self.searched.resize(self.searched.len().max(slot + 1), [None; 2]);
        self.searched[slot][side] = Some(id);
        if let Some(credentials) = Credentials::of(frame) {
            self.keep_unmatched(id, &credentials);
        }
    }

    #[cold]
    fn keep_unmatched(&mut self, id: ConnectId, signed: &Credentials<'_>) {
        let parts = [&signed.access_key, &signed.instance_id, &signed.timestamp, &signed.signature];
        if parts.iter().map(|it| it.len()).sum::<usize>() > limits::KEPT_CREDENTIAL_BYTES_MAX {
            return;
        }
        self.unmatched.entry(id).or_insert_with(|| {
            let [access_key, instance_id, timestamp, signature] =
                parts.map(|it| it.to_string().into());
            UnmatchedSignature {
                credentials: Credentials { access_key, instance_id, timestamp, signature },
                received_ms: Clock::now().wall_ms,
                principal: None,
            }
        });
    }

    /// Whether every request is allowed.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.guard.borrow().is_open()
    }

    /// Turns a request into a refusal if its client lacks the permission.
    pub(crate) fn authorize<'a>(
        &mut self,
        id: ConnectId,
        frame: &Frame<'_>,
        request: &mut ClientRequest,
        session: impl FnOnce() -> &'a Session,
    ) {
        let Some((permission, service)) = request.required_permission() else {
            return;
        };
        let credentials = Credentials::of(frame).filter(|it| {
            !self.guard.borrow().needs_no_check(self.principal(id), Credential::Signature(it))
        });
        let throttled = credentials
            .as_ref()
            .and_then(|it| self.authenticate(id, Credential::Signature(it), session).err());
        let (guard, principal) = (self.guard.borrow(), self.principal(id));
        let is_allowed = match &*request {
            ClientRequest::Configurator { .. } => guard.allows_value(principal, service),
            _ => guard.allows(principal, permission, service),
        };
        if !is_allowed {
            let name = principal.map_or(ANONYMOUS, |it| &it.name);
            request.deny(match throttled {
                Some(refusal) => RefusalReason::Guarded(Box::new(refusal)),
                None => RefusalReason::PermissionDenied(name.into()),
            });
        }
        drop(guard);
        if let Some(credentials) = credentials.filter(|it| !self.has_key_of(id, it)) {
            self.keep_unmatched(id, &credentials);
        }
    }

    /// Whether a connection has authenticated as the key that a signature names.
    fn has_key_of(&self, id: ConnectId, signed: &Credentials<'_>) -> bool {
        self.guard.borrow().is_authenticated_as(self.principal(id), Credential::Signature(signed))
    }

    fn principal(&self, id: ConnectId) -> Option<&Principal> {
        self.clients.get(&id)?.identity.principal()
    }

    fn authenticate<'a>(
        &mut self,
        id: ConnectId,
        credential: Credential<'_>,
        session: impl FnOnce() -> &'a Session,
    ) -> Result<(), Refusal> {
        let guard = self.guard.borrow();
        let session = session();
        let Some(peer) = session.peer(id) else {
            return Ok(());
        };
        let client = self.clients.entry(id).or_default();
        let (identity, node_guard) = (&mut client.identity, &self.node_guard);
        let former = identity.owner();
        node_guard.authenticate_connection(&guard, identity, peer.ip(), credential)?;
        let owners = &mut client.former_owners;
        if identity.owner() != former
            && (session.has_publishers(id) || !client.client_ids.is_empty())
            && !owners.contains(&former)
            && owners.len() < limits::PRINCIPALS_PER_CONNECTION_MAX
        {
            owners.push(former);
        }
        Ok(())
    }

    /// Whether [`Self::scope`] may have anything to do.
    #[inline]
    pub(crate) fn may_scope(&self, info: &RegistrationInfo) -> bool {
        !self.clients.is_empty() || info.register_id.looks_scoped()
    }

    /// Scopes the id of a publisher to the connection's owner. Returns the requests that withdraw
    /// what the connection published under the same id before its owner changed.
    pub(crate) fn scope(
        &mut self,
        id: ConnectId,
        reply_to: ReplyTo,
        request: &mut ClientRequest,
    ) -> Vec<ClientRequest> {
        let owner = self.clients.get(&id).and_then(|it| it.identity.owner());
        let client_id = request.scope_id(owner);
        let (Some(client_id), ClientRequest::Publisher { info, .. }) = (client_id, &*request)
        else {
            return Vec::new();
        };
        let client = self.clients.entry(id).or_default();
        let former_owners = client.former_owners.iter().filter(|&&it| it != owner);
        let withdrawals = former_owners.map(|&former| {
            let info =
                RegistrationInfo { register_id: client_id.scoped_to(former), ..info.clone() };
            ClientRequest::Withdraw(info, Cause::Replaced)
        });
        let withdrawals = withdrawals.collect();
        if !reply_to.one_way {
            let key = (reply_to.request_id, info.register_id.clone());
            client.client_ids.entry(key).or_insert((client_id, 0)).1 += 1;
        }
        withdrawals
    }

    /// Translates the registration id in a response back to the one that the client chose.
    #[inline]
    pub(crate) fn restore_client_id(
        &mut self,
        id: ConnectId,
        reply_to: ReplyTo,
        response: &mut ClientResponse,
    ) {
        if !self.clients.is_empty()
            && !reply_to.one_way
            && let Some(client) = self.clients.get_mut(&id)
        {
            client.restore_id(reply_to.request_id, response);
        }
    }
}

impl BoltClient {
    fn restore_id(&mut self, request_id: u32, response: &mut ClientResponse) {
        if let Some(id) = response.publisher_id_mut() {
            if let Some(client_id) = self.take_client_id(&(request_id, id.clone())) {
                *id = client_id;
            }
        } else if matches!(response, ClientResponse::Refused(_)) {
            // A refusal names no id.
            let lowest = RegisterId::Uuid(Uuid::from_bytes([0; 16]));
            let next = self.client_ids.range((request_id, lowest)..).next();
            if let Some((key, _)) = next.filter(|(key, _)| key.0 == request_id) {
                self.take_client_id(&key.clone());
            }
        }
    }

    fn take_client_id(&mut self, key: &(u32, RegisterId)) -> Option<RegisterId> {
        let (client_id, count) = self.client_ids.get_mut(key)?;
        *count -= 1;
        if *count > 0 {
            return Some(client_id.clone());
        }
        let (client_id, _) = self.client_ids.remove(key)?;
        if self.client_ids.is_empty() {
            // An emptied map keeps a node, and most connections are idle.
            self.client_ids = BTreeMap::new();
        }
        Some(client_id)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::session::response::RegistrationKind;
    use rollcall_protocol::model::lifetime::Lifetime;
    use rollcall_protocol::model::names::{CoreId, DataInfoId};

    use super::*;

    const ID: &str = "6ed653d2-e57c-4947-a14d-f8d1319bf4d4";

    fn connection(slot: u32) -> ConnectId {
        ConnectId { core: CoreId(0), slot, generation: 0 }
    }

    /// Publishes an id on a connection, checks the id in the response, and returns the stored one.
    fn stored_id(permissions: &mut BoltPermissions, slot: u32, id: &RegisterId) -> RegisterId {
        let info = RegistrationInfo {
            data_info_id: DataInfoId::new("orders", "", ""),
            register_id: id.clone(),
            version: 1,
            timestamp: 1,
            zone: "".into(),
            app: "".into(),
            lifetime: Lifetime::Default,
        };
        let reply_to = ReplyTo::from_id(7);
        let mut request = ClientRequest::Publisher { info, boxes: None };
        permissions.scope(connection(slot), reply_to, &mut request);
        let ClientRequest::Publisher { info, .. } = request else {
            unreachable!("the same request");
        };
        let mut response = ClientResponse::Registered {
            kind: RegistrationKind::Publisher,
            register_id: info.register_id.clone(),
            version: 1,
        };
        permissions.restore_client_id(connection(slot), reply_to, &mut response);
        assert_eq!(response.publisher_id_mut().as_deref(), Some(id));
        info.register_id
    }

    #[test]
    fn registration_ids_are_scoped_to_their_owner() {
        let mut permissions = BoltPermissions::default();
        for (slot, name) in [(1, "orders"), (2, "orders"), (3, "shop")] {
            permissions.on_certificate(connection(slot), name);
        }
        let id = RegisterId::new(ID);

        let ids = [1, 2, 3, 4].map(|slot| stored_id(&mut permissions, slot, &id));

        let [one, same, other, anonymous] = ids;
        assert_eq!(one, same, "a client that reconnects has the same id");
        assert!(one != other && one != anonymous && other != anonymous);
        assert_ne!(stored_id(&mut permissions, 4, &one), one);
        let mut clients = permissions.clients.values();
        assert!(clients.all(|it| it.client_ids.is_empty()));
    }
}
