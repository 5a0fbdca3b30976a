//! A session's view of a datum. It applies the owner's changes, and tracks the version at which
//! each zone last changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::cluster::exchange::DatumChange;
use crate::limits;
use crate::meta::MetaState;
use crate::model::names::{DataInfoId, Name};
use crate::model::publisher::{Publisher, Publishers, Zone};
use crate::model::version::DatumVersion;
use crate::protocol::json;
use crate::protocol::nacos::{ServiceSettings, Visibility, service_info};
use crate::protocol::sofa::received_data;
use crate::query::topic::Projection;

/// The session's replica of a datum.
#[derive(Debug)]
pub(in crate::session) struct DatumView {
    pub(in crate::session) version: DatumVersion,
    pub(in crate::session) publishers: Publishers,
    /// This is a degraded list that has only local publishers, because no other list is known.
    pub(in crate::session) is_partial: bool,
    /// The version of the zones that are not in `zone_versions`.
    base: DatumVersion,
    zone_versions: BTreeMap<Name, DatumVersion>,
}

impl DatumView {
    /// Creates a view from a snapshot.
    pub(super) fn new(version: DatumVersion, publishers: Vec<Arc<Publisher>>) -> Self {
        Self::of_list(version, publishers.into_iter().collect(), false)
    }

    /// Creates a view of a list in which every zone has this version.
    pub(super) fn of_list(version: DatumVersion, publishers: Publishers, is_partial: bool) -> Self {
        Self {
            version,
            publishers,
            is_partial,
            base: version,
            zone_versions: BTreeMap::new(),
        }
    }

    /// Gives every zone the current version, so that all are pushed.
    pub(super) fn renew_zones(&mut self) {
        self.zone_versions.clear();
        self.base = self.version;
    }

    /// All publishers.
    pub(super) fn publishers(&self) -> Vec<Arc<Publisher>> {
        self.publishers.iter().map(Arc::clone).collect()
    }

    /// Advances the view to version `to`.
    pub(super) fn apply(&mut self, to: DatumVersion, changes: &[DatumChange]) {
        for change in changes {
            let previous = match change {
                DatumChange::Put(publisher) => {
                    self.zone_versions.insert(Name::clone(&publisher.zone), to);
                    self.publishers.put(Arc::clone(publisher))
                }
                DatumChange::Removed(register_id) => self.publishers.remove(register_id),
            };
            if let Some(previous) = previous {
                self.zone_versions.insert(Name::clone(&previous.zone), to);
            }
        }
        self.version = to;
        if self.zone_versions.len() > 2 * limits::ZONES_PER_DATUM_MAX {
            // Forget the zones that came and went, at the cost of one extra push per zone.
            self.renew_zones();
        }
    }

    /// The version of the last change that affected this projection.
    pub(super) fn projection_version(&self, projection: &Projection) -> DatumVersion {
        match projection {
            Projection::Zone(zone) | Projection::Compressed(Some(zone)) => {
                self.zone_versions.get(zone).copied().unwrap_or(self.base)
            }
            Projection::All
            | Projection::Compressed(None)
            | Projection::Center(_)
            | Projection::Instances(_)
            | Projection::Json
            | Projection::Empty
            | Projection::Config => self.version,
        }
    }

    /// Encodes the uncompressed body of a projection, using the operator settings of the service.
    pub(super) fn encode(
        &self,
        service: &DataInfoId,
        projection: &Projection,
        visibility: Visibility,
        meta: &MetaState,
    ) -> Bytes {
        Bytes::from(match projection {
            Projection::Zone(zone) | Projection::Compressed(Some(zone)) => {
                encode_zones(self.publishers.zone(zone).into_iter(), visibility)
            }
            Projection::All | Projection::Compressed(None) | Projection::Center(_) => {
                encode_zones(self.publishers.zones().iter(), visibility)
            }
            Projection::Instances(filter) => {
                let publishers = self.publishers.iter().map(Arc::as_ref);
                let settings = ServiceSettings::load(service, meta);
                service_info::encode(
                    service,
                    filter,
                    &settings,
                    visibility,
                    self.version,
                    publishers,
                )
            }
            Projection::Json => {
                let publishers = self.publishers.iter().map(Arc::as_ref);
                let visible = publishers.filter(|it| visibility.is_visible(&it.register_id, false));
                json::encode(service, self.version, visible)
            }
            Projection::Empty | Projection::Config => encode_zones(std::iter::empty(), visibility),
        })
    }
}

/// The `data` map of a push.
fn encode_zones<'a>(
    zones: impl Iterator<Item = &'a Zone> + Clone,
    visibility: Visibility,
) -> Vec<u8> {
    let zones = zones.map(|zone| {
        let visible = zone.iter();
        let visible =
            visible.filter(move |publisher| visibility.is_visible(&publisher.register_id, false));
        (&**zone.name(), visible.map(|publisher| &publisher.boxes))
    });
    received_data::encode_body(zones)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::names::RegisterId;

    const INITIAL: DatumVersion = DatumVersion::new(7);
    const CHANGED: DatumVersion = DatumVersion::new(8);

    fn zone(name: &str) -> Projection {
        Projection::Zone(Name::from(name))
    }

    fn removed(number: u64) -> DatumChange {
        DatumChange::Removed(RegisterId::new(&number.to_string()))
    }

    #[test]
    fn removing_an_unknown_publisher_changes_no_zone() {
        let mut view = DatumView::new(INITIAL, Vec::new());

        view.apply(CHANGED, &[removed(1)]);

        assert_eq!(view.projection_version(&Projection::All), CHANGED);
        assert_eq!(view.projection_version(&zone("one")), INITIAL);
    }

    #[test]
    fn zones_beyond_a_bound_are_forgotten_and_count_as_changed() {
        let mut view = DatumView::new(INITIAL, Vec::new());
        for number in 0..=2 * limits::ZONES_PER_DATUM_MAX {
            view.zone_versions
                .insert(Name::from(number.to_string().as_str()), INITIAL);
        }

        view.apply(CHANGED, &[]);

        assert!(view.zone_versions.is_empty());
        assert_eq!(view.projection_version(&zone("0")), CHANGED);
    }
}
