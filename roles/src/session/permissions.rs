//! Authentication and authorization of the Bolt clients of one core.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use rollcall_core::auth::{ANONYMOUS, Keys};
use rollcall_core::model::names::{ConnectId, Owner};
use rollcall_core::protocol::bolt::Frame;
use rollcall_core::protocol::sofa::Credentials;
use rollcall_core::session::answer::Answer;
use rollcall_core::session::request::Request;

/// The access keys, shared by all front ends of one core.
pub(crate) type SharedKeys = Rc<RefCell<Keys>>;

/// The identities of a core's Bolt connections, and the keys that authorize their requests.
#[derive(Debug, Default)]
pub(crate) struct Rights {
    keys: SharedKeys,
    /// The connections that authenticated with a certificate or a key. Bounded by the connections.
    known: HashMap<ConnectId, Known>,
}

#[derive(Debug)]
struct Known {
    /// The name of the certificate or key.
    name: Box<str>,
    /// The owner of all the connection's registrations, so that no other client can remove them.
    /// `None` if it had published before it authenticated.
    owner: Option<Owner>,
}

impl Rights {
    /// Creates a table that checks requests against `keys`.
    pub(crate) fn by(keys: SharedKeys) -> Self {
        Self {
            keys,
            known: HashMap::new(),
        }
    }

    /// Records that a client presented the certificate `name`.
    pub(crate) fn introduce(&mut self, id: ConnectId, name: &str) {
        let known = Known {
            name: name.into(),
            owner: self.keys.borrow().owner(name),
        };
        self.known.insert(id, known);
    }

    /// Removes a closed connection.
    pub(crate) fn forget(&mut self, id: ConnectId) {
        if !self.known.is_empty() {
            self.known.remove(&id);
        }
    }

    /// The name that a connection authenticated with.
    pub(crate) fn who(&self, id: ConnectId) -> Option<&str> {
        self.known.get(&id).map(|known| &*known.name)
    }

    fn owner(&self, id: ConnectId) -> Option<Owner> {
        self.known.get(&id)?.owner
    }

    /// Marks a request as denied if its client lacks the permission, and scopes its ids to the
    /// client's owner. `publishes` returns whether the connection already has publishers.
    pub(crate) fn judge(
        &mut self,
        id: ConnectId,
        frame: &Frame<'_>,
        request: &mut Request,
        now_ms: u64,
        publishes: impl FnOnce() -> bool,
    ) {
        let are_none = self.keys.borrow().are_none();
        if !are_none {
            self.check(id, frame, request, now_ms, publishes);
        }
        if let Some(owner) = self.owner(id) {
            request.be_owned_by(owner);
        }
    }

    fn check(
        &mut self,
        id: ConnectId,
        frame: &Frame<'_>,
        request: &mut Request,
        now_ms: u64,
        publishes: impl FnOnce() -> bool,
    ) {
        let Some((right, service)) = request.needs() else {
            return;
        };
        let keys = self.keys.borrow();
        let shown = Credentials::of(frame);
        if let Some(name) = shown.as_ref().and_then(|shown| keys.who(shown, now_ms))
            && self.who(id) != Some(name)
        {
            let owner = match self.known.get(&id) {
                Some(before) => before.owner,
                None if publishes() => None,
                None => keys.owner(name),
            };
            let name = name.into();
            self.known.insert(id, Known { name, owner });
        }
        let who = self.who(id);
        if !keys.may(who, right, service) {
            request.be_denied_to(who.unwrap_or(ANONYMOUS));
        }
    }

    /// Translates the registration ids in a response back to those that the client chose.
    pub(crate) fn put_in_words_of(&self, id: ConnectId, answer: &mut Answer) {
        if let Some(owner) = self.owner(id) {
            answer.be_told_to(owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::cluster::link::Secret;
    use rollcall_core::model::names::{CoreId, DataInfoId, RegisterId};
    use rollcall_core::protocol::bolt::{self, Decoded};
    use rollcall_core::session::answer::Kind;
    use rollcall_core::session::request::Declared;

    use super::*;

    const ID: &str = "6ed653d2-e57c-4947-a14d-f8d1319bf4d4";

    /// Registers `ID` on a connection. Returns the id that nodes use, and the id in the response.
    fn registered(rights: &mut Rights, id: ConnectId) -> (RegisterId, RegisterId) {
        let declared = Declared {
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
        let mut request = Request::Publisher { declared, boxes };
        rights.judge(id, &frame, &mut request, 1, || false);
        let Request::Publisher { declared, .. } = request else {
            unreachable!("nobody needs a key");
        };
        let mut answer = Answer::Registered {
            kind: Kind::Publisher,
            register_id: declared.register_id.clone(),
            version: 1,
        };
        rights.put_in_words_of(id, &mut answer);
        let Answer::Registered { register_id, .. } = answer else {
            unreachable!("the same answer");
        };
        (declared.register_id, register_id)
    }

    #[test]
    fn nobody_can_name_what_another_has_registered() {
        let root = Secret::new(b"what only the nodes know").expect("long enough");
        let keys = Rc::new(RefCell::new(Keys::new(Some(root))));
        let mut rights = Rights::by(keys);
        let connection = |slot| ConnectId {
            core: CoreId(0),
            slot,
            generation: 0,
        };
        for (slot, name) in [(1, "orders"), (2, "orders"), (3, "shop")] {
            rights.introduce(connection(slot), name);
        }

        let ids = [1, 2, 3, 4].map(|slot| registered(&mut rights, connection(slot)));

        assert!(ids.iter().all(|(_, told)| *told == RegisterId::new(ID)));
        let [one, same, other, stranger] = ids.map(|(known, _)| known);
        assert_eq!(one, same, "a client that connects anew is the same");
        assert!(one != other && one != stranger && other != stranger);
    }
}
