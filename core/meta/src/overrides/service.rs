//! The overrides of one service, parsed and indexed by address, and their effect on its list.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::boxes::BoxEdit;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;

use super::record::{Override, Scope};

/// The overrides of one service.
#[derive(Clone, Debug)]
pub struct ServiceOverrides {
    service: DataInfoId,
    by_address: BTreeMap<InstanceAddress, Arc<Override>>,
    metadata_bytes: usize,
}

impl ServiceOverrides {
    /// A service without overrides.
    pub fn new(service: DataInfoId) -> Self {
        Self { service, by_address: BTreeMap::new(), metadata_bytes: 0 }
    }

    pub(crate) fn service(&self) -> &DataInfoId {
        &self.service
    }

    /// Whether the service has no override.
    pub fn is_empty(&self) -> bool {
        self.by_address.is_empty()
    }

    /// What the overrides add to a list that has each address once.
    pub fn metadata_bytes(&self) -> usize {
        self.metadata_bytes
    }

    /// Replaces the override of an address. An empty one removes it.
    pub fn set(&mut self, address: InstanceAddress, stored: Override) {
        self.metadata_bytes += stored.metadata_bytes();
        let replaced = if stored.is_empty() {
            self.by_address.remove(&address)
        } else {
            self.by_address.insert(address, Arc::new(stored))
        };
        self.metadata_bytes -= replaced.map_or(0, |it| it.metadata_bytes());
    }

    /// Returns the publishers with their texts edited. Returns `None` as soon as the texts have
    /// grown by more than `growth_max`.
    pub fn apply(
        &self,
        publishers: &[Arc<Publisher>],
        includes_metadata: bool,
        growth_max: usize,
    ) -> Option<Vec<Arc<Publisher>>> {
        let mut growth = 0;
        let edited = publishers.iter().map(|publisher| {
            let boxes = publisher.boxes.edited(|text| {
                let address = InstanceAddress::of_text(&text.to_string_lossy());
                let stored = address.and_then(|address| self.by_address.get(&address));
                let entry = stored.and_then(|it| it.applying_to(Scope::of_publisher(publisher)));
                let Some(entry) = entry.filter(|_| growth <= growth_max) else {
                    return BoxEdit::Keep;
                };
                let units: Vec<_> = text.utf16().collect();
                let Some(edited) = entry.edits.apply(&units, includes_metadata) else {
                    return BoxEdit::Keep;
                };
                growth += edited.len().saturating_sub(units.len());
                BoxEdit::Replace(edited)
            });
            (growth <= growth_max).then(|| match boxes {
                Some(boxes) => Arc::new(publisher.with_boxes(boxes)),
                None => Arc::clone(publisher),
            })
        });
        edited.collect()
    }

    pub(super) fn get(&self, address: &InstanceAddress) -> Option<&Override> {
        self.shared(address).map(Arc::as_ref)
    }

    /// The override of an address. Every change replaces the record.
    pub fn shared(&self, address: &InstanceAddress) -> Option<&Arc<Override>> {
        self.by_address.get(address)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&InstanceAddress, &Override)> {
        self.by_address.iter().map(|(address, it)| (address, &**it))
    }
}
