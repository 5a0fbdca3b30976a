//! Encodes a list for one projection: with its overrides, without the instances that its consumers
//! must not call, and within the size limit.

use std::sync::Arc;

use crate::meta::overrides::ServiceOverrides;
use crate::meta::{MetaState, time_scale};
use crate::model::names::DataInfoId;
use crate::model::publisher::{Publisher, Zone};
use crate::protocol::instance_text::available;
use crate::protocol::json;
use crate::protocol::list_size::{Encoding, ListScale};
use crate::protocol::nacos::{ServiceSettings, Visibility, service_info};
use crate::protocol::sofa::received_data;
use crate::query::topic::Projection;
use crate::session::options::SessionOptions;
use crate::session::service_side::overrides::HomeOverrides;

use super::view::DatumView;

/// Everything besides the publishers that decides the content of lists.
#[derive(Clone, Copy)]
pub(in crate::session::service_side) struct ListRules<'a> {
    pub(in crate::session::service_side) options: &'a SessionOptions,
    pub(in crate::session::service_side) meta: &'a MetaState,
    /// `None` for the lists of another data center, which has applied its own overrides.
    pub(in crate::session::service_side) overrides: Option<&'a HomeOverrides>,
}

/// Encodes the lists of one service.
pub(super) struct ListEncoder<'a> {
    service: &'a DataInfoId,
    visibility: Visibility,
    bytes_max: usize,
    meta: &'a MetaState,
    overrides: Option<&'a ServiceOverrides>,
}

impl<'a> ListEncoder<'a> {
    pub(super) fn new(rules: ListRules<'a>, service: &'a DataInfoId) -> Self {
        Self {
            service,
            visibility: rules.options.visibility,
            bytes_max: rules.options.list_bytes_max,
            meta: rules.meta,
            overrides: rules.overrides.and_then(|overrides| overrides.of(service)),
        }
    }

    /// Encodes the uncompressed body of a projection.
    ///
    /// A JSON or Nacos list above the limit is not built, and its body has no bytes at all. Owners
    /// refuse such a list, but may have stored it under a higher limit.
    pub(super) fn encode(&self, view: &DatumView, projection: &Projection) -> Vec<u8> {
        let zones = match projection {
            Projection::Zone(zone) | Projection::Compressed(Some(zone), _) => view
                .publishers
                .zone(zone)
                .map_or(&[][..], std::slice::from_ref),
            Projection::Empty | Projection::Config => &[],
            _ => view.publishers.zones(),
        };
        let encoding = match projection {
            Projection::Json => Encoding::Json,
            Projection::Instances(_) => Encoding::Nacos,
            _ if self.overrides.is_none() && !view.has_unavailable() => {
                return encode_zones(zones, self.visibility);
            }
            _ => Encoding::Bolt,
        };
        let listed = self.listed(view, zones, projection, encoding);
        let publishers = listed.iter().map(Arc::as_ref);
        let (service, version) = (self.service, view.version);
        match projection {
            _ if encoding == Encoding::Bolt => {
                let zones = listed.chunk_by(|one, other| one.zone == other.zone);
                let zones = zones.map(|zone| (&*zone[0].zone, zone.iter().map(|it| &it.boxes)));
                received_data::encode_body(zones)
            }
            _ if !self.fits(encoding, &listed) => Vec::new(),
            Projection::Instances(filter) => {
                let (threshold, visibility) = (self.protect_threshold(), self.visibility);
                let time = time_scale::current(self.meta).ref_time(version);
                service_info::encode(service, filter, threshold, visibility, time, publishers)
            }
            _ => json::encode(service, version, publishers),
        }
    }

    /// The publishers that the consumers of a projection get, in the order of their zones.
    fn listed(
        &self,
        view: &DatumView,
        zones: &[Zone],
        projection: &Projection,
        encoding: Encoding,
    ) -> Vec<Arc<Publisher>> {
        let is_nacos = encoding == Encoding::Nacos;
        let publishers = zones.iter().flat_map(Zone::iter);
        let visible = publishers.filter(|it| self.visibility.is_visible(&it.register_id, is_nacos));
        let mut listed: Vec<_> = visible.cloned().collect();
        if let Some(overrides) = self.overrides {
            // Owners reserve room for the metadata of an override once. If repeated addresses
            // multiply it beyond the limit, the states and weights still apply.
            let edited = overrides.apply(&listed, true, self.bytes_max);
            let edited = edited.filter(|it| self.fits(encoding, it));
            let edited = edited.or_else(|| overrides.apply(&listed, false, usize::MAX));
            listed = edited.unwrap_or(listed);
        }
        match projection {
            // Nacos lists have fields for the state of an instance.
            Projection::Instances(_) => listed,
            _ if self.overrides.is_none() && !view.has_unavailable() => listed,
            Projection::Center(_) => available(listed, 0.0),
            _ => available(listed, self.protect_threshold()),
        }
    }

    fn fits(&self, encoding: Encoding, publishers: &[Arc<Publisher>]) -> bool {
        let publishers = publishers.iter().map(Arc::as_ref);
        ListScale::new(self.service).fits(encoding, publishers, self.bytes_max)
    }

    fn protect_threshold(&self) -> f64 {
        ServiceSettings::load(self.service, self.meta).protect_threshold
    }
}

/// The `data` map of a push.
fn encode_zones(zones: &[Zone], visibility: Visibility) -> Vec<u8> {
    let zones = zones.iter().map(|zone| {
        let visible = zone.iter();
        let visible =
            visible.filter(move |publisher| visibility.is_visible(&publisher.register_id, false));
        (&**zone.name(), visible.map(|publisher| &publisher.boxes))
    });
    received_data::encode_body(zones)
}
