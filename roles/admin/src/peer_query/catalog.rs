//! The queries with which a node collects the Nacos catalog. Their answers are bincode.

use rollcall_cluster::slots::SlotSet;
use rollcall_core::query::names::{NameFollow, NameQuery};
use rollcall_core::query::totals::TotalsQuery;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

use super::ScanPosition;

/// What a node asks another one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CatalogPeerQuery {
    /// Its position in the log, and its Nacos port.
    Node,
    /// One page of the services that it stores.
    Page(PageRequest),
    /// The subscribers of a service among its clients.
    Subscribers(DataInfoId),
    /// The number of its clients of each kind.
    Clients,
    /// One page of the sorted names of the services that it stores.
    Names(NameQuery),
    /// Like `Names`, with the slots as the words of a [`SlotSet`].
    NamesInBitmap(Vec<u64>, NameQuery),
    /// The numbers of the services and instances that it stores.
    Totals(TotalsQuery),
    /// The services that have appeared or left, in the slots with these words.
    NameChanges(NameFollow, Option<Vec<u64>>),
}

impl CatalogPeerQuery {
    /// The shortest form of a query for names.
    pub fn names(mut query: NameQuery) -> Self {
        match query.slots.take() {
            Some(slots) => Self::NamesInBitmap(slots.into_words(), query),
            None => Self::Names(query),
        }
    }
}

/// Selects a page of the services that have publishers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    pub filter: ScanFilter,
    /// Whether the page has the publishers, or only the names.
    pub(crate) has_publishers: bool,
    /// The slots to read; `None` on a standalone node.
    pub slots: Option<SlotSet>,
    /// The core and the position at which the page starts.
    pub start: ScanPosition,
}

/// Selects services. `None` matches everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ScanFilter {
    pub instance_id: Option<String>,
    pub data_id: Option<String>,
}

impl ScanFilter {
    pub(crate) fn matches(&self, id: &DataInfoId) -> bool {
        let is = |wanted: &Option<String>, name| wanted.as_deref().is_none_or(|it| it == name);
        is(&self.instance_id, id.instance_id()) && is(&self.data_id, id.data_id())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_cluster::slots::SlotCount;
    use rollcall_raft::database::encode;

    use super::*;

    #[test]
    fn the_slots_are_sent_as_a_bitmap() {
        let bare = NameQuery::new("public", None);
        let query = NameQuery { slots: Some(SlotSet::all(SlotCount::new(4))), ..bare.clone() };

        let sent = encode(&CatalogPeerQuery::names(query));

        assert_eq!(sent, encode(&(5_u32, vec![0b1111_u64], bare)));
    }
}
