//! An index of awaited publishers by content and origin. A restarted client process registers the
//! same strings under a new id, and the index finds the entry that it replaces.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::model::names::{Name, RegisterId};
use crate::model::publisher::Publisher;

/// The client's address and zone, and a fingerprint of the strings. If all match, the strings are
/// compared.
type PredecessorKey = (IpAddr, Name, u32);

/// The awaited publishers of one datum.
#[derive(Debug)]
pub(super) struct PredecessorIndex(BTreeMap<PredecessorKey, Vec<RegisterId>>);

impl PredecessorIndex {
    pub(super) fn new<'a>(awaited: impl Iterator<Item = &'a Arc<Publisher>>) -> Self {
        let mut index = BTreeMap::<_, Vec<_>>::new();
        for publisher in awaited {
            let ids = index.entry(key(publisher)).or_default();
            ids.push(publisher.register_id.clone());
        }
        Self(index)
    }

    /// Finds a publisher with the same content and address that is still awaited.
    pub(super) fn find<'a>(
        &mut self,
        publisher: &Publisher,
        find: impl Fn(&RegisterId) -> Option<&'a Arc<Publisher>>,
    ) -> Option<RegisterId> {
        let ids = self.0.get_mut(&key(publisher))?;
        while let Some(id) = ids.last() {
            let matches = |listed: &Arc<Publisher>| {
                listed.awaits_client() && listed.looks_the_same_as(publisher)
            };
            if find(id).is_some_and(matches) {
                return Some(id.clone());
            }
            ids.pop();
        }
        None
    }
}

fn key(publisher: &Publisher) -> PredecessorKey {
    let ip = publisher.address.ip().to_canonical();
    (
        ip,
        Name::clone(&publisher.zone),
        publisher.boxes.fingerprint(),
    )
}
