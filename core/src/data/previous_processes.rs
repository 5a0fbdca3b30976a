//! An index of awaited publishers by content and origin. A restarted client process registers the
//! same strings under a new id, and the index finds the entry that it replaces.
//!
//! It replaces only an entry of the same owner, or one whose id reveals none.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use rollcall_protocol::model::names::{Name, OwnerTag, RegisterId};
use rollcall_protocol::model::publisher::Publisher;

/// The owner, the client's address and zone, and a fingerprint of the strings. If all match, the
/// strings are compared.
type PredecessorKey = (Option<OwnerTag>, IpAddr, Name, u32);

/// The awaited publishers of one datum.
#[derive(Debug)]
pub(super) struct PredecessorIndex(BTreeMap<PredecessorKey, Vec<RegisterId>>);

impl PredecessorIndex {
    pub(super) fn new<'a>(awaited: impl Iterator<Item = &'a Arc<Publisher>>) -> Self {
        let mut index = BTreeMap::<_, Vec<_>>::new();
        for publisher in awaited {
            let ids = index.entry(key(publisher.register_id.owner_tag(), publisher)).or_default();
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
        let mut owners = publisher.register_id.owner_tag().map(Some).into_iter().chain([None]);
        owners.find_map(|owner| self.find_of(owner, publisher, &find))
    }

    fn find_of<'a>(
        &mut self,
        owner: Option<OwnerTag>,
        publisher: &Publisher,
        find: impl Fn(&RegisterId) -> Option<&'a Arc<Publisher>>,
    ) -> Option<RegisterId> {
        let ids = self.0.get_mut(&key(owner, publisher))?;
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

fn key(owner: Option<OwnerTag>, publisher: &Publisher) -> PredecessorKey {
    let ip = publisher.address.ip().to_canonical();
    (owner, ip, Name::clone(&publisher.zone), publisher.boxes.fingerprint())
}
