//! The other data centers that operators have configured. They are part of the admin settings, so
//! they are durable, the same on all nodes, and included in backups.
//!
//! ```text
//! data center one                                       data center two
//! global subscriber ◀── session node ◀── push ── session node ◀── owner ◀── publisher
//!                       (an ordinary client of data center two)
//! ```
//!
//! A data center knows nothing of another's slots and tables. Its session nodes subscribe there to
//! the services that their own clients need. An unreachable data center's last lists are therefore
//! still served, and its failures do not affect local lists.

use std::sync::Arc;

use crate::MetaState;
use rollcall_protocol::model::names::{DataInfoId, Name};

/// The group under which data centers are stored in the admin settings.
const STORE_GROUP: &str = "DATA_CENTER";
/// The URL prefixes of a discovery address. With `https://`, both the discovery node and the
/// servers that it lists are reached over TLS.
pub const DISCOVERY: [&str; 2] = ["http://", "https://"];

/// Another data center, whose publishers are visible to subscribers with global scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Center {
    /// The name that clients see as the segment of its lists.
    pub name: Name,
    /// The client addresses of some of its session nodes, as `host:port`, or discovery addresses,
    /// as `http://host:port` or `https://host:port`.
    pub servers: Vec<Box<str>>,
}

/// Returns whether a server address is a discovery address.
pub fn is_discovery(server: &str) -> bool {
    DISCOVERY.iter().any(|prefix| server.starts_with(prefix))
}

/// Returns whether a discovery address, and the servers that it lists, use TLS.
pub fn uses_tls(server: &str) -> bool {
    server.starts_with(DISCOVERY[1])
}

impl Center {
    /// Returns the id under which the data center with this name is stored.
    pub fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", STORE_GROUP)
    }

    /// Returns whether a stored value's id is that of a data center.
    pub fn is_center_id(id: &DataInfoId) -> bool {
        id.group() == STORE_GROUP
    }

    /// Returns the data center as a stored value.
    pub fn value(&self) -> Arc<str> {
        self.servers.join(",").into()
    }

    /// Returns all configured data centers, sorted by name so that clients always receive them in
    /// the same order.
    pub fn all(settings: &MetaState) -> Vec<Self> {
        let centers = settings.values_in(STORE_GROUP).map(|(id, servers)| Self {
            name: Name::from(id.data_id()),
            servers: servers.split(',').map(Box::from).collect(),
        });
        let mut centers: Vec<_> = centers.collect();
        centers.sort_by(|one, other| one.name.cmp(&other.name));
        centers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;

    #[test]
    fn centers_come_back_as_they_were_stored_and_in_the_order_of_their_names() {
        let center = |name: &str, servers: &[&str]| Center {
            name: name.into(),
            servers: servers.iter().map(|&server| server.into()).collect(),
        };
        let [west, east] = [
            center("west", &["10.1.0.1:9600", "10.1.0.2:9600"]),
            center("east", &["registry.east:9600"]),
        ];
        let mut settings = MetaState::default();
        for center in [&west, &east] {
            let put = MetaCommand::Put {
                data_info_id: Center::id(&center.name),
                version: 1,
                value: center.value(),
            };
            settings.apply(put).expect("there is room");
        }

        assert_eq!(Center::all(&settings), [east.clone(), west]);

        let remove = MetaCommand::Remove { data_info_id: Center::id("west"), version: 2 };
        settings.apply(remove).expect("it is there");
        assert_eq!(Center::all(&settings), [east]);
    }
}
