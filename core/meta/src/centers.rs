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

use serde::{Deserialize, Serialize};

use crate::MetaState;
use crate::permissions::Pattern;
use rollcall_protocol::model::names::{DataInfoId, Name};

/// The group under which data centers are stored in the admin settings.
const STORE_GROUP: &str = "DATA_CENTER";
/// What precedes the options in a stored value. No server address contains a brace.
const OPTIONS_START: &str = ",{";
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
    pub options: CenterOptions,
    /// When its failover was turned on, or later restored, in Unix milliseconds. Without a failover
    /// it has no meaning.
    pub changed_ms: u64,
}

/// How a data center is used. Options are stored after the servers, unless all have their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CenterOptions {
    /// The services whose consumers get this center's instances while there are no local ones.
    pub failover: Vec<Pattern>,
    /// Of two centers that have instances, a failover uses the one with the lower rank. It is
    /// the Unix time in milliseconds at which the patterns were first set, or above all other ranks.
    pub rank: u64,
    /// No consumer gets the center's instances, and no node connects to it.
    #[serde(rename = "paused")]
    pub is_paused: bool,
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
    /// Creates a data center with the default options.
    pub fn new(name: Name, servers: Vec<Box<str>>) -> Self {
        Self { name, servers, options: CenterOptions::default(), changed_ms: 0 }
    }

    /// Returns whether a service may fail over to this data center.
    pub fn is_failover_for(&self, service: &DataInfoId) -> bool {
        !self.options.is_paused && self.options.failover.iter().any(|it| it.covers(service))
    }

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
        let servers = self.servers.join(",");
        if self.options == CenterOptions::default() {
            return servers.into();
        }
        let options = serde_json::to_string(&self.options).expect("options have no map");
        format!("{servers},{options}").into()
    }

    /// Reads a stored value.
    pub fn parse(name: &str, value: &str) -> Self {
        let (servers, options) = match value.find(OPTIONS_START) {
            Some(at) => (&value[..at], serde_json::from_str(&value[at + 1..]).unwrap_or_default()),
            None => (value, CenterOptions::default()),
        };
        Self { options, ..Self::new(name.into(), servers.split(',').map(Box::from).collect()) }
    }

    /// Returns all configured data centers, sorted by name so that clients always receive them in
    /// the same order.
    pub fn all(settings: &MetaState) -> Vec<Self> {
        let centers = settings.values_in(STORE_GROUP).map(|(id, value)| {
            let version = settings.provided(id).map_or(0, |it| it.version);
            let center = Self::parse(id.data_id(), value);
            // A restore stores the time as the version. Other changes only increment it.
            let changed_ms = u64::try_from(version).unwrap_or(0).max(center.options.rank);
            Self { changed_ms, ..center }
        });
        let mut centers: Vec<_> = centers.collect();
        centers.sort_by(|one, other| one.name.cmp(&other.name));
        centers
    }

    /// Returns the data centers that are not paused, sorted by name.
    pub fn in_use(settings: &MetaState) -> Vec<Self> {
        let mut centers = Self::all(settings);
        centers.retain(|it| !it.options.is_paused);
        centers
    }

    /// Returns the data centers that services may fail over to, the preferred one first.
    pub fn for_failover(settings: &MetaState) -> Vec<Self> {
        let mut centers = Self::in_use(settings);
        centers.retain(|it| !it.options.failover.is_empty());
        centers.sort_by_key(|it| it.options.rank);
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
            changed_ms: 1,
            ..Center::new(name.into(), servers.iter().map(|&server| server.into()).collect())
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

    #[test]
    fn options_are_stored_with_the_servers_and_decide_the_order_of_failovers() {
        let center = |name: &str, pattern: &str, rank, is_paused| Center {
            options: CenterOptions { failover: vec![pattern.into()], rank, is_paused },
            changed_ms: rank,
            ..Center::new(name.into(), vec!["http://[::1]:9603".into(), "b:9600".into()])
        };
        let centers =
            [center("a", "x,{y", 3, false), center("b", "*", 1, true), center("c", "*", 2, false)];
        let mut settings = MetaState::default();
        for center in &centers {
            let data_info_id = Center::id(&center.name);
            let put = MetaCommand::Put { data_info_id, version: 1, value: center.value() };
            settings.apply(put).expect("there is room");
        }

        assert_eq!(Center::all(&settings), centers);
        assert_eq!(Center::for_failover(&settings), [centers[2].clone(), centers[0].clone()]);
        assert_eq!(&*Center::new("d".into(), vec!["a:1".into(), "b:2".into()]).value(), "a:1,b:2");
    }
}
