//! Clients that know the registration ids of others and try to unregister them. They use another
//! access key, so the attempts must have no effect.

use std::time::Duration;

use rollcall_core::model::names::{Owner, RegisterId};
use rollcall_core::session::Event;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ReplyTo;

use crate::client::declared;
use crate::planted::PlantedBug;
use crate::world::SimWorld;

/// A version that no client reaches on its own.
const STOLEN: i64 = 1_000_000;
/// The key of all regular requests. Attempts on the registrations of others use `THIEVES`.
const HONEST: Owner = Owner(1);
const THIEVES: Owner = Owner(2);
/// The length of the owner prefix that nodes put before a client's registration id.
const OWNER_DIGITS: usize = 32;

/// Whether a response with this version is for a thief. Such responses are ignored.
pub(crate) fn is_of_thief(version: i64) -> bool {
    version >= STOLEN
}

/// The registration id as the client knows it, without the owner prefix.
pub(crate) fn client_register_id(register_id: &RegisterId) -> String {
    let text = register_id.to_string();
    let is_owned = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    match text.split_at_checked(OWNER_DIGITS) {
        Some((digits, id)) if is_owned(digits) => id.to_owned(),
        _ => text,
    }
}

impl SimWorld {
    /// The owner of regular registrations. `None` if the planted bug disables ownership.
    pub(crate) fn owner_of_clients(&self) -> Option<Owner> {
        (!self.is_planted(PlantedBug::AnybodyUnregisters)).then_some(HONEST)
    }

    /// Now and then makes one client unregister the publisher of another, with a version above all
    /// later ones.
    pub(crate) fn steal(&mut self) {
        if !self.has_thieves || !self.random.chance(50) {
            return;
        }
        let [thief, victim] = [(); 2].map(|()| self.random.index(self.clients.len()));
        let Some(key) = self.clients[thief].connection.filter(|_| thief != victim) else {
            return;
        };
        let publishers = &self.clients[victim].publishers;
        let Some(one) = publishers.iter().find(|one| one.is_registered) else {
            return;
        };
        let id = &self.services[one.service];
        let mut request = ClientRequest::Publisher {
            info: declared(id, &one.register_id, STOLEN, one.timestamp, one.zone),
            boxes: None,
        };
        if self.owner_of_clients().is_some() {
            request.scope_id(THIEVES);
        }
        let event = Event::Request {
            connect_id: key.connect_id,
            reply_to: ReplyTo::from_id(1),
            request,
        };
        let at = self.now.monotonic + Duration::from_millis(10);
        if let Some(connection) = self.connections.get_mut(&key) {
            connection.send_to_server(at, event);
        }
    }
}
