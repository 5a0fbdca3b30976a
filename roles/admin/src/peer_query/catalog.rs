//! The queries with which a node collects the Nacos catalog. Their answers are bincode.

use rollcall_core::cluster::slots::SlotSet;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::query::names::NameQuery;
use rollcall_core::query::totals::TotalsQuery;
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
}

impl CatalogPeerQuery {
    /// The shortest form of a query for names.
    pub(crate) fn names(mut query: NameQuery) -> Self {
        match query.slots.take() {
            Some(slots) => Self::NamesInBitmap(slots.into_words(), query),
            None => Self::Names(query),
        }
    }

    /// The form for a link with this protocol, or `None` if it has none.
    pub fn for_protocol(&self, protocol: u8) -> Option<Self> {
        match (self, protocol) {
            (Self::NamesInBitmap(words, query), ..=9) => {
                let slots = Some(SlotSet::from_words(words.clone()));
                Some(Self::Names(NameQuery { slots, ..query.clone() }))
            }
            (Self::Totals(_), ..=9) => None,
            _ => Some(self.clone()),
        }
    }
}

/// Selects a page of the services that have publishers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PageRequest {
    pub(crate) filter: ScanFilter,
    /// Whether the page has the publishers, or only the names.
    pub(crate) has_publishers: bool,
    /// The slots to read; `None` on a standalone node.
    pub(crate) slots: Option<SlotSet>,
    /// The core and the position at which the page starts.
    pub(crate) start: ScanPosition,
}

/// Selects services. `None` matches everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScanFilter {
    pub(crate) instance_id: Option<String>,
    pub(crate) data_id: Option<String>,
}

impl ScanFilter {
    pub(crate) fn matches(&self, id: &DataInfoId) -> bool {
        let is = |wanted: &Option<String>, name| wanted.as_deref().is_none_or(|it| it == name);
        is(&self.instance_id, id.instance_id()) && is(&self.data_id, id.data_id())
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::cluster::slots::SlotCount;
    use rollcall_meta::database::encode;

    use super::*;

    #[test]
    fn a_link_with_protocol_9_gets_no_query_for_totals() {
        let query = CatalogPeerQuery::Totals(TotalsQuery::default());

        assert_eq!([9, 10].map(|it| query.for_protocol(it).is_some()), [false, true]);
    }

    #[test]
    fn only_a_link_with_protocol_10_gets_the_slots_as_a_bitmap() {
        let bare = NameQuery::new("public", None);
        let query = NameQuery { slots: Some(SlotSet::all(SlotCount::new(4))), ..bare.clone() };
        let sent = |protocol| {
            encode(&CatalogPeerQuery::names(query.clone()).for_protocol(protocol).expect("a query"))
        };

        assert_eq!(sent(9), encode(&(4_u32, &query)));
        assert_eq!(sent(10), encode(&(5_u32, vec![0b1111_u64], bare)));
    }
}
