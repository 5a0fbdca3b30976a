//! Other data centers, as operators name them. What they say is among all else that they set: durable, the same on all nodes, and in their backups.
//!
//! ```text
//! center one                                          center two
//! subscriber of scope global ◀── session node ◀── push ── session node ◀── owner ◀── publisher
//!                                    a client there, as any application is
//! ```
//!
//! A center knows nothing of the slots and tables of another: its session nodes subscribe there to what their own clients want. So a center that
//! is cut off stays as it was told last, and what goes wrong there touches no list of this one.

use std::sync::Arc;

use crate::meta::MetaState;
use crate::model::names::{DataInfoId, Name};

/// The group of all of them among the stored values.
const STORED: &str = "DATA_CENTER";
/// What stands before the address of a node that tells who takes clients there: with the second, it and they are spoken to with TLS.
pub const DISCOVERY: [&str; 2] = ["http://", "https://"];

/// A data center that subscribers of scope global see beside their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Center {
    /// What clients are told that it is called: the segment of its lists.
    pub name: Name,
    /// Where some of its session nodes take clients, each as `host:port`; or which nodes tell that, each as `http://host:port` or with `https://`.
    pub servers: Vec<Box<str>>,
}

/// Whether a server is a node that tells who takes clients.
pub fn is_discovery(server: &str) -> bool {
    DISCOVERY.iter().any(|prefix| server.starts_with(prefix))
}

/// Whether it is spoken to with TLS, and whom it names too.
pub fn speaks_tls(server: &str) -> bool {
    server.starts_with(DISCOVERY[1])
}

impl Center {
    /// Where the center of this name is stored.
    pub fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", STORED)
    }

    /// Whether a stored value is one.
    pub fn is_stored_as(id: &DataInfoId) -> bool {
        id.group() == STORED
    }

    /// What is stored there.
    pub fn value(&self) -> Arc<str> {
        self.servers.join(",").into()
    }

    /// All that operators have named, by their names: clients are told of them in this order each time.
    pub fn all(operators: &MetaState) -> Vec<Self> {
        let stored = operators.all_provided();
        let stored = stored.filter(|(id, _)| Self::is_stored_as(id));
        let centers = stored.filter_map(|(id, provided)| {
            let servers = provided.value.as_deref()?.split(',');
            Some(Self {
                name: Name::from(id.data_id()),
                servers: servers.map(Box::from).collect(),
            })
        });
        let mut centers: Vec<_> = centers.collect();
        centers.sort_by(|one, other| one.name.cmp(&other.name));
        centers
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::MetaCommand;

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
        let mut operators = MetaState::default();
        for center in [&west, &east] {
            let put = MetaCommand::Put {
                data_info_id: Center::id(&center.name),
                version: 1,
                value: center.value(),
            };
            operators.apply(put).expect("there is room");
        }

        assert_eq!(Center::all(&operators), [east.clone(), west]);

        let remove = MetaCommand::Remove {
            data_info_id: Center::id("west"),
            version: 2,
        };
        operators.apply(remove).expect("it is there");
        assert_eq!(Center::all(&operators), [east]);
    }
}
