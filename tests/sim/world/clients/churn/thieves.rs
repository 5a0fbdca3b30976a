//! Clients that know the registration ids of others and try to unregister them. They use another
//! access key, a removed one of the same name, or none, so the attempts must have no effect. Nor
//! may the removal of a thief's key disturb anybody else.

use std::sync::LazyLock;
use std::time::Duration;

use rollcall_core::session::Event;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ReplyTo;
use rollcall_protocol::model::names::{RegisterId, RegistrationOwner};

use super::client::declared;
use super::planted::PlantedBug;
use crate::world::nodes::SimWorld;

/// A version that no client reaches on its own.
const STOLEN: i64 = 1_000_000;
/// The key of all regular requests.
pub(super) const HONEST: &str = "honest";
const THIEF: &str = "thief";
/// The length of the owner prefix that nodes put before a client's registration id.
const OWNER_PREFIX_BYTES: usize = 16;

/// Whether a response with this version is for a thief. Such responses are ignored.
pub(super) fn is_of_thief(version: i64) -> bool {
    version >= STOLEN
}

/// The registration id as the client knows it, without the owner prefix.
pub(super) fn client_register_id(register_id: &RegisterId) -> String {
    let prefix = register_id.owner().map_or(0, |_| OWNER_PREFIX_BYTES);
    register_id.to_string().split_off(prefix)
}

impl SimWorld {
    /// The owner of regular registrations. `None` if the planted bug disables ownership.
    pub(super) fn owner_of_clients(&self) -> Option<RegistrationOwner> {
        // Each owner costs a SHA-256.
        static OWNER: LazyLock<RegistrationOwner> =
            LazyLock::new(|| RegistrationOwner::new(HONEST, Some(1)));
        (!self.is_planted(PlantedBug::AnybodyUnregisters)).then(|| *OWNER)
    }

    /// Now and then makes one client unregister the publisher of another, with a version above all
    /// later ones.
    pub(super) fn steal(&mut self) {
        if !self.churn.has_thieves || !self.random.chance(50) {
            return;
        }
        let [thief, victim] = [(); 2].map(|()| self.random.index(self.churn.clients.len()));
        let Some(key) = self.churn.clients[thief].connection.filter(|_| thief != victim) else {
            return;
        };
        let publishers = &self.churn.clients[victim].publishers;
        let Some(one) = publishers.iter().find(|one| one.is_registered) else {
            return;
        };
        let id = &self.ids[one.service];
        let owner = self.owner_of_clients();
        // A thief without a key names the stored id. The others name the client's own.
        let (key_of_thief, named) = match thief % 3 {
            0 => (None, RegisterId::new(&one.register_id).scoped_to(owner).to_string()),
            1 => (Some(RegistrationOwner::new(HONEST, Some(0))), one.register_id.to_string()),
            _ => (Some(RegistrationOwner::new(THIEF, Some(1))), one.register_id.to_string()),
        };
        let mut request = ClientRequest::Publisher {
            info: declared(id, &named, STOLEN, one.timestamp, one.zone),
            boxes: None,
        };
        if owner.is_some() {
            request.scope_id(key_of_thief);
        }
        let event =
            Event::Request { connect_id: key.connect_id, reply_to: ReplyTo::from_id(1), request };
        let at = self.now.monotonic + Duration::from_millis(10);
        if let Some(connection) = self.churn.connections.get_mut(&key) {
            connection.send_to_server(at, event);
        }
        if key_of_thief == Some(RegistrationOwner::new(THIEF, Some(1))) {
            self.set_key(THIEF, Some("*"));
            self.set_key(THIEF, None);
        }
    }
}
