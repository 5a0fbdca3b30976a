//! Authentication and authorization of the Bolt clients of one core.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use rollcall_core::auth::{ANONYMOUS, AccessKeys};
use rollcall_core::model::names::{ConnectId, Owner};
use rollcall_core::protocol::bolt::Frame;
use rollcall_core::protocol::sofa::Credentials;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ClientResponse;

/// The access keys, shared by all front ends of one core.
pub(crate) type SharedKeys = Rc<RefCell<AccessKeys>>;

/// The identities of a core's Bolt connections, and the keys that authorize their requests.
#[derive(Debug, Default)]
pub(crate) struct BoltPermissions {
    keys: SharedKeys,
    /// The connections that authenticated with a certificate or a key. Bounded by the connections.
    identities: HashMap<ConnectId, BoltIdentity>,
}

#[derive(Debug)]
struct BoltIdentity {
    /// The name of the certificate or key.
    name: Box<str>,
    /// The owner of all the connection's registrations, so that no other client can remove them.
    /// `None` if it had published before it authenticated.
    owner: Option<Owner>,
}

impl BoltPermissions {
    /// Creates a table that checks requests against `keys`.
    pub(crate) fn new(keys: SharedKeys) -> Self {
        Self {
            keys,
            identities: HashMap::new(),
        }
    }

    /// Records that a client presented the certificate `name`.
    pub(crate) fn on_certificate(&mut self, id: ConnectId, name: &str) {
        let identity = BoltIdentity {
            name: name.into(),
            owner: self.keys.borrow().owner(name),
        };
        self.identities.insert(id, identity);
    }

    /// Removes a closed connection.
    pub(crate) fn on_closed(&mut self, id: ConnectId) {
        if !self.identities.is_empty() {
            self.identities.remove(&id);
        }
    }

    /// The name that a connection authenticated with.
    pub(crate) fn principal(&self, id: ConnectId) -> Option<&str> {
        self.identities.get(&id).map(|identity| &*identity.name)
    }

    fn owner(&self, id: ConnectId) -> Option<Owner> {
        self.identities.get(&id)?.owner
    }

    /// Marks a request as denied if its client lacks the permission, and scopes its ids to the
    /// client's owner. `publishes` returns whether the connection already has publishers.
    pub(crate) fn authorize(
        &mut self,
        id: ConnectId,
        frame: &Frame<'_>,
        request: &mut ClientRequest,
        now_ms: u64,
        publishes: impl FnOnce() -> bool,
    ) {
        let has_no_keys = self.keys.borrow().is_disabled();
        if !has_no_keys {
            self.check(id, frame, request, now_ms, publishes);
        }
        if let Some(owner) = self.owner(id) {
            request.scope_id(owner);
        }
    }

    fn check(
        &mut self,
        id: ConnectId,
        frame: &Frame<'_>,
        request: &mut ClientRequest,
        now_ms: u64,
        publishes: impl FnOnce() -> bool,
    ) {
        let Some((permission, service)) = request.required_permission() else {
            return;
        };
        let keys = self.keys.borrow();
        let credentials = Credentials::of(frame);
        if let Some(name) = credentials
            .as_ref()
            .and_then(|credentials| keys.authenticate(credentials, now_ms))
            && self.principal(id) != Some(name)
        {
            let owner = match self.identities.get(&id) {
                Some(before) => before.owner,
                None if publishes() => None,
                None => keys.owner(name),
            };
            let name = name.into();
            self.identities.insert(id, BoltIdentity { name, owner });
        }
        let principal = self.principal(id);
        if !keys.allows(principal, permission, service) {
            request.deny(principal.unwrap_or(ANONYMOUS));
        }
    }

    /// Translates the registration ids in a response back to those that the client chose.
    pub(crate) fn restore_client_ids(&self, id: ConnectId, answer: &mut ClientResponse) {
        if let Some(owner) = self.owner(id) {
            answer.unscope_id(owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::cluster::link::Secret;
    use rollcall_core::model::names::{CoreId, DataInfoId, RegisterId};
    use rollcall_core::protocol::bolt::{self, Decoded};
    use rollcall_core::session::request::RegistrationInfo;
    use rollcall_core::session::response::RegistrationKind;

    use super::*;

    const ID: &str = "6ed653d2-e57c-4947-a14d-f8d1319bf4d4";

    /// Registers `ID` on a connection. Returns the id that nodes use, and the id in the response.
    fn registered(permissions: &mut BoltPermissions, id: ConnectId) -> (RegisterId, RegisterId) {
        let info = RegistrationInfo {
            data_info_id: DataInfoId::new("orders", "", ""),
            register_id: RegisterId::new(ID),
            version: 1,
            timestamp: 1,
            zone: "".into(),
            app: "".into(),
        };
        let boxes = None;
        let heartbeat = [
            1, 1, 0, 0, 1, 0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
        ];
        let Ok(Decoded::Frame { frame, .. }) = bolt::decode(&heartbeat) else {
            unreachable!("a frame");
        };
        let mut request = ClientRequest::Publisher { info, boxes };
        permissions.authorize(id, &frame, &mut request, 1, || false);
        let ClientRequest::Publisher { info, .. } = request else {
            unreachable!("nobody needs a key");
        };
        let mut answer = ClientResponse::Registered {
            kind: RegistrationKind::Publisher,
            register_id: info.register_id.clone(),
            version: 1,
        };
        permissions.restore_client_ids(id, &mut answer);
        let ClientResponse::Registered { register_id, .. } = answer else {
            unreachable!("the same answer");
        };
        (info.register_id, register_id)
    }

    #[test]
    fn registration_ids_are_scoped_to_their_owner() {
        let root = Secret::new(b"what only the nodes know").expect("long enough");
        let keys = Rc::new(RefCell::new(AccessKeys::new(Some(root))));
        let mut permissions = BoltPermissions::new(keys);
        let connection = |slot| ConnectId {
            core: CoreId(0),
            slot,
            generation: 0,
        };
        for (slot, name) in [(1, "orders"), (2, "orders"), (3, "shop")] {
            permissions.on_certificate(connection(slot), name);
        }

        let ids = [1, 2, 3, 4].map(|slot| registered(&mut permissions, connection(slot)));

        assert!(
            ids.iter()
                .all(|(_, returned)| *returned == RegisterId::new(ID))
        );
        let [one, same, other, anonymous] = ids.map(|(identity, _)| identity);
        assert_eq!(one, same, "a client that connects anew is the same");
        assert!(one != other && one != anonymous && other != anonymous);
    }
}
