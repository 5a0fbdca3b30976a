//! Searches the client connections of one node.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, SocketAddr};

use rollcall_base::http::params::canonical;
use rollcall_core::query::{ConnectionRow, Query, contains_ignoring_case};
use serde::{Deserialize, Serialize};

use super::FirstRows;
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{ConnectionFilter, TextMatch};
use crate::queries::gather::{deadline, for_each};

/// The matching connections of one node.
#[derive(Serialize, Deserialize)]
pub struct ConnectionMatches {
    /// The total number of matches.
    pub count: u64,
    pub first: FirstRows<SocketAddr, ConnectionRow>,
    /// How many more connections a row sums up. HTTP clients can share an address.
    #[serde(default)]
    pub further: BTreeMap<SocketAddr, u64>,
}

impl ConnectionFilter {
    /// Selects all connections from `ip`, or those of `app` if it is not empty.
    pub fn at(ip: IpAddr, app: &str) -> Self {
        Self {
            address: ip.to_string(),
            app: match app {
                "" => TextMatch::default(),
                app => TextMatch::Whole(app.to_owned()),
            },
            ..Self::default()
        }
    }

    fn matches(&self, row: &ConnectionRow) -> bool {
        let address = canonical(row.address);
        let app = row.app.as_deref().unwrap_or_default();
        let has_address = || match (self.address.parse::<IpAddr>(), self.address.parse()) {
            (Ok(ip), _) => address.ip() == ip.to_canonical(),
            (_, Ok(socket)) => address == canonical(socket),
            _ => address.to_string().starts_with(&self.address),
        };
        let has_app = match &self.app {
            TextMatch::Part(part) => contains_ignoring_case(app, part),
            TextMatch::Whole(name) => app == name,
        };
        let zone = row.zone.as_deref().unwrap_or_default();
        let has_protocol = self.protocol.is_empty() || *row.protocol == *self.protocol;
        has_app
            && has_protocol
            && contains_ignoring_case(zone, &self.zone)
            && (self.address.is_empty() || has_address())
    }
}

/// Searches this node's connections.
pub async fn local_connections(
    node: &dyn AdminNode,
    filter: &ConnectionFilter,
) -> Result<ConnectionMatches, QueryError> {
    let mut connected =
        ConnectionMatches { count: 0, first: FirstRows::default(), further: BTreeMap::new() };
    let query = |after| Query::Connections { address: None, after };
    for_each(node, deadline(node), query, async |row: ConnectionRow| {
        if filter.matches(&row) {
            connected.count += 1;
            let address = canonical(row.address);
            if filter.after.is_none_or(|after| address > after)
                && let Some(entry) = connected.first.entry(address)
            {
                match entry {
                    Entry::Vacant(entry) => {
                        entry.insert(row);
                        connected
                            .further
                            .retain(|address, _| connected.first.rows.contains_key(address));
                    }
                    Entry::Occupied(mut entry) => {
                        add(entry.get_mut(), &row);
                        *connected.further.entry(address).or_default() += 1;
                    }
                }
            }
        }
        Ok(())
    })
    .await?;
    Ok(connected)
}

fn add(sum: &mut ConnectionRow, row: &ConnectionRow) {
    sum.publishers += row.publishers;
    sum.subscribers += row.subscribers;
    sum.configurators += row.configurators;
    sum.sent_bytes += row.sent_bytes;
    sum.received_bytes += row.received_bytes;
    sum.opened_ms = sum.opened_ms.min(row.opened_ms);
}
