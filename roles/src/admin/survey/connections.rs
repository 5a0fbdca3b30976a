//! Searches the client connections of one node.

use std::net::{IpAddr, SocketAddr};

use rollcall_core::query::{ConnectionRow, Query, contains};
use serde::{Deserialize, Serialize};

use super::First;
use crate::admin::gather::{deadline, for_each};
use crate::admin::node::{Node, Unanswered};
use crate::admin::params::canonical;
use crate::admin::peer_query::{Text, Wanted};

/// The matching connections of one node.
#[derive(Serialize, Deserialize)]
pub(in crate::admin) struct Connected {
    /// The total number of matches.
    pub(in crate::admin) count: u64,
    pub(in crate::admin) first: First<SocketAddr, ConnectionRow>,
}

impl Wanted {
    /// Selects all connections from `ip`, or those of `app` if it is not empty.
    pub(in crate::admin) fn at(ip: IpAddr, app: &str) -> Self {
        Self {
            address: ip.to_string(),
            app: match app {
                "" => Text::default(),
                app => Text::Whole(app.to_owned()),
            },
            ..Self::default()
        }
    }

    fn means(&self, row: &ConnectionRow) -> bool {
        let address = canonical(row.address);
        let app = row.app.as_deref().unwrap_or_default();
        let is_at = match (self.address.parse::<IpAddr>(), self.address.parse()) {
            (Ok(ip), _) => address.ip() == ip.to_canonical(),
            (_, Ok(socket)) => address == canonical(socket),
            _ => address.to_string().starts_with(&self.address),
        };
        let is_of_app = match &self.app {
            Text::Part(part) => contains(app, part),
            Text::Whole(name) => app == name,
        };
        let zone = row.zone.as_deref().unwrap_or_default();
        let speaks = self.protocol.is_empty() || *row.protocol == *self.protocol;
        is_at && is_of_app && speaks && contains(zone, &self.zone)
    }
}

/// Searches this node's connections.
pub(in crate::admin) async fn here(
    node: &dyn Node,
    wanted: &Wanted,
) -> Result<Connected, Unanswered> {
    let mut connected = Connected {
        count: 0,
        first: First::new(),
    };
    let query = |after| Query::Connections {
        address: None,
        after,
    };
    for_each(node, deadline(node), query, async |row: ConnectionRow| {
        if wanted.means(&row) {
            connected.count += 1;
            let address = canonical(row.address);
            if wanted.after.is_none_or(|after| address > after)
                && let Some(entry) = connected.first.entry(address)
            {
                entry.or_insert(row);
            }
        }
        Ok(())
    })
    .await?;
    Ok(connected)
}
