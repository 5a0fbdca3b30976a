//! Clients that know the registration ids of others and try to unregister them. They use another
//! access key, a removed one of the same name, or none, so the attempts must have no effect. Nor
//! may the removal of a thief's key disturb anybody else.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rollcall_core::auth::{ANONYMOUS, AccessKey, AccessKeys, AdminRole, Pattern};
use rollcall_core::gateway::{Guard, KeyChange, Revocation};
use rollcall_core::meta::{MetaCommand, MetaState};
use rollcall_core::model::names::{RegisterId, RegistrationOwner};
use rollcall_core::session::Event;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ReplyTo;

use crate::client::declared;
use crate::planted::PlantedBug;
use crate::world::SimWorld;

/// A version that no client reaches on its own.
const STOLEN: i64 = 1_000_000;
/// The key of all regular requests.
const HONEST: &str = "honest";
const THIEF: &str = "thief";
/// The length of the owner prefix that nodes put before a client's registration id.
const OWNER_PREFIX_BYTES: usize = 16;

/// Whether a response with this version is for a thief. Such responses are ignored.
pub(crate) fn is_of_thief(version: i64) -> bool {
    version >= STOLEN
}

/// The registration id as the client knows it, without the owner prefix.
pub(crate) fn client_register_id(register_id: &RegisterId) -> String {
    let prefix = register_id.owner().map_or(0, |_| OWNER_PREFIX_BYTES);
    register_id.to_string().split_off(prefix)
}

/// Keys with these names that may publish everything. Everybody may subscribe.
fn guard(publishers: &[&str]) -> Guard {
    let all = || vec![Pattern::from("*")];
    let keys = publishers.iter().map(|&name| (name, all()));
    let mut settings = MetaState::default();
    for (name, publish) in keys.chain([(ANONYMOUS, Vec::new())]) {
        let put = MetaCommand::Put {
            data_info_id: AccessKey::id(name),
            version: 1,
            value: AccessKey::new(publish, all(), AdminRole::Nothing, 1).value(),
        };
        settings.apply(put).expect("there is room");
    }
    let mut keys = AccessKeys::new(None);
    keys.reload(&settings);
    Guard::new(keys)
}

fn removal_of_thief_key() -> Event {
    let change = KeyChange { before: guard(&[HONEST, THIEF]), after: guard(&[HONEST]) };
    Event::KeysChanged(Arc::new(Revocation {
        change,
        principals: BTreeMap::new(),
        spared: BTreeSet::new(),
    }))
}

impl SimWorld {
    /// The owner of regular registrations. `None` if the planted bug disables ownership.
    pub(crate) fn owner_of_clients(&self) -> Option<RegistrationOwner> {
        // Each owner costs a SHA-256.
        static OWNER: LazyLock<RegistrationOwner> =
            LazyLock::new(|| RegistrationOwner::new(HONEST, Some(1)));
        (!self.is_planted(PlantedBug::AnybodyUnregisters)).then(|| *OWNER)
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
        if let Some(connection) = self.connections.get_mut(&key) {
            connection.send_to_server(at, event);
            if key_of_thief == Some(RegistrationOwner::new(THIEF, Some(1))) {
                connection.send_to_server(at, removal_of_thief_key());
            }
        }
    }
}
