//! Searches the services of one node by name.

use rollcall_core::model::names::DataInfoId;
use rollcall_core::query::{DatumRow, Query, SubscribedRow, contains};
use serde::{Deserialize, Serialize};

use super::First;
use crate::admin::gather::{deadline, for_each};
use crate::admin::node::{Node, Unanswered};
use crate::admin::peer_query::Search;

/// A row of the service list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::admin) struct Listed {
    pub(in crate::admin) publishers: u64,
    pub(in crate::admin) version: i64,
    pub(in crate::admin) clients: u64,
}

impl Listed {
    /// Merges another node's row. The newest replica gives the publisher count, and subscribers are
    /// summed, because each is on one node.
    pub(in crate::admin) fn add(&mut self, other: Self) {
        if other.version > self.version {
            (self.version, self.publishers) = (other.version, other.publishers);
        }
        self.clients = self.clients.saturating_add(other.clients);
    }
}

pub(in crate::admin) type Rows = First<String, Listed>;

/// The matching services that this node stores or has subscribers for.
pub(in crate::admin) async fn here(node: &dyn Node, search: &Search) -> Result<Rows, Unanswered> {
    let (until, mut rows) = (deadline(node), Rows::new());
    let mut add = |id: &DataInfoId, listed: Listed| {
        if !contains(id.data_id(), &search.named) {
            return;
        }
        let id = id.to_string();
        if id > search.after
            && let Some(entry) = rows.entry(id)
        {
            entry.or_default().add(listed);
        }
    };
    let query = |after| Query::Datums { after };
    for_each(node, until, query, async |datum: DatumRow| {
        let listed = Listed {
            publishers: datum.publishers,
            version: datum.version,
            clients: 0,
        };
        // A datum without publishers is kept only for its version.
        if datum.publishers > 0 {
            add(&datum.data_info_id, listed);
        }
        Ok(())
    })
    .await?;
    let query = |after| Query::Subscribed { after };
    for_each(node, until, query, async |row: SubscribedRow| {
        let listed = Listed {
            clients: row.clients,
            ..Listed::default()
        };
        add(&row.data_info_id, listed);
        Ok(())
    })
    .await?;
    Ok(rows)
}
