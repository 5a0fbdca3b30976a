//! A session's view of a datum. It applies the owner's changes, and tracks the version at which
//! each zone last changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::exchange::Change;
use crate::limits;
use crate::meta::MetaState;
use crate::model::names::{DataInfoId, Name};
use crate::model::publisher::{Publisher, Publishers, Zone};
use crate::model::version::DatumVersion;
use crate::protocol::json;
use crate::protocol::nacos::{Settings, Worlds, service_info};
use crate::protocol::sofa::received_data;
use crate::query::topic::Slice;

/// The session's replica of a datum.
#[derive(Debug)]
pub(super) struct View {
    pub(super) version: DatumVersion,
    pub(super) publishers: Publishers,
    /// The version of the zones that are not in `zone_versions`.
    base: DatumVersion,
    zone_versions: BTreeMap<Name, DatumVersion>,
}

impl View {
    /// Creates a view from a snapshot.
    pub(super) fn new(version: DatumVersion, publishers: Vec<Arc<Publisher>>) -> Self {
        Self {
            version,
            publishers: publishers.into_iter().collect(),
            base: version,
            zone_versions: BTreeMap::new(),
        }
    }

    /// All publishers.
    pub(super) fn publishers(&self) -> Vec<Arc<Publisher>> {
        self.publishers.iter().map(Arc::clone).collect()
    }

    /// Advances the view to version `to`.
    pub(super) fn apply(&mut self, to: DatumVersion, changes: &[Change]) {
        for change in changes {
            let former = match change {
                Change::Put(publisher) => {
                    self.zone_versions.insert(Name::clone(&publisher.zone), to);
                    self.publishers.put(Arc::clone(publisher))
                }
                Change::Removed(register_id) => self.publishers.remove(register_id),
            };
            if let Some(former) = former {
                self.zone_versions.insert(Name::clone(&former.zone), to);
            }
        }
        self.version = to;
        if self.zone_versions.len() > 2 * limits::ZONES_PER_DATUM_MAX {
            // Forget the zones that came and went, at the cost of one extra push per zone.
            self.zone_versions.clear();
            self.base = to;
        }
    }

    /// The version of the last change that affected this projection.
    pub(super) fn slice_version(&self, slice: &Slice) -> DatumVersion {
        match slice {
            Slice::Zone(zone) | Slice::Packed(Some(zone)) => {
                self.zone_versions.get(zone).copied().unwrap_or(self.base)
            }
            Slice::All
            | Slice::Packed(None)
            | Slice::Center(_)
            | Slice::Instances(_)
            | Slice::Plain
            | Slice::Nothing
            | Slice::Config => self.version,
        }
    }

    /// Encodes the uncompressed body of a projection, using the operator settings of the service.
    pub(super) fn encode(
        &self,
        service: &DataInfoId,
        slice: &Slice,
        worlds: Worlds,
        operators: &MetaState,
    ) -> Bytes {
        Bytes::from(match slice {
            Slice::Zone(zone) | Slice::Packed(Some(zone)) => {
                encode_zones(self.publishers.zone(zone).into_iter(), worlds)
            }
            Slice::All | Slice::Packed(None) | Slice::Center(_) => {
                encode_zones(self.publishers.zones().iter(), worlds)
            }
            Slice::Instances(wanted) => {
                let publishers = self.publishers.iter().map(Arc::as_ref);
                let settings = Settings::of(service, operators);
                let set = (&settings, worlds);
                service_info::encode(service, wanted, set, self.version, publishers)
            }
            Slice::Plain => {
                let publishers = self.publishers.iter().map(Arc::as_ref);
                let seen = publishers.filter(|it| worlds.show(&it.register_id, false));
                json::encode(service, self.version, seen)
            }
            Slice::Nothing | Slice::Config => encode_zones(std::iter::empty(), worlds),
        })
    }
}

/// The `data` map of a push.
fn encode_zones<'a>(zones: impl Iterator<Item = &'a Zone> + Clone, worlds: Worlds) -> Vec<u8> {
    let zones = zones.map(|zone| {
        let seen = zone.iter();
        let seen = seen.filter(move |publisher| worlds.show(&publisher.register_id, false));
        (&**zone.name(), seen.map(|publisher| &publisher.boxes))
    });
    received_data::encode_body(zones)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::names::RegisterId;

    const BEGUN: DatumVersion = DatumVersion::new(7);
    const CHANGED: DatumVersion = DatumVersion::new(8);

    fn zone(name: &str) -> Slice {
        Slice::Zone(Name::from(name))
    }

    fn gone(number: u64) -> Change {
        Change::Removed(RegisterId::new(&number.to_string()))
    }

    #[test]
    fn whoever_is_not_there_changes_no_zone_by_going() {
        let mut view = View::new(BEGUN, Vec::new());

        view.apply(CHANGED, &[gone(1)]);

        assert_eq!(view.slice_version(&Slice::All), CHANGED);
        assert_eq!(view.slice_version(&zone("one")), BEGUN);
    }

    #[test]
    fn zones_beyond_a_bound_are_forgotten_and_count_as_changed() {
        let mut view = View::new(BEGUN, Vec::new());
        for number in 0..=2 * limits::ZONES_PER_DATUM_MAX {
            view.zone_versions
                .insert(Name::from(number.to_string().as_str()), BEGUN);
        }

        view.apply(CHANGED, &[]);

        assert!(view.zone_versions.is_empty());
        assert_eq!(view.slice_version(&zone("0")), CHANGED);
    }
}
