//! Instances that are serialized once, and the lists that are concatenated from them.

use smallvec::SmallVec;

use crate::json::{append_text, append_value, with_elements};
use crate::model::names::DataInfoId;
use crate::model::publisher::Publisher;
use crate::nacos::Visibility;
use crate::nacos::instance::InstanceText;

use super::host_json::{HostJson, MetadataPair, append_grouped};
use super::{ALL_IPS_START, CACHE_MS, HOSTS_FIELD, InstanceFilter, ListPlace, is_protected};

/// Room for the JSON of a usual instance without its metadata, or of a service without its instances.
const USUAL_JSON_BYTES: usize = 768;

/// One instance, with all that decides whether and where it is listed.
#[derive(Debug)]
pub struct HostEntry {
    /// The start of the host, which decides most comparisons of places.
    sort_prefix: u128,
    place: ListPlace,
    recency: (u64, i64),
    is_enabled: bool,
    /// Its JSON as a healthy instance, and a comma.
    healthy: Box<[u8]>,
    /// The same as an unhealthy one, if it is that.
    unhealthy: Option<Box<[u8]>>,
}

impl HostEntry {
    /// The instances of a publisher.
    pub fn all_of(
        publisher: &Publisher,
        service: &DataInfoId,
        visibility: Visibility,
    ) -> Box<[Self]> {
        // Most publishers have one box. The count in a damaged record must not size an allocation.
        let mut entries = Vec::with_capacity(publisher.boxes.count().min(1));
        for text in publisher.boxes.texts().flatten() {
            entries.extend(Self::parse(&text.to_string_lossy(), publisher, service, visibility));
        }
        entries.into_boxed_slice()
    }

    fn parse(
        text: &str,
        publisher: &Publisher,
        service: &DataInfoId,
        visibility: Visibility,
    ) -> Option<Self> {
        let address = InstanceText::parse(text)?;
        let mut metadata = SmallVec::<MetadataPair<'_>, 32>::new();
        let mut fields = address.fields(|key, value| metadata.push((key, value)));
        metadata.sort_by(|one, other| one.0.cmp(&other.0));
        if let Some(cluster) = visibility.cluster_of(&publisher.register_id, &publisher.zone) {
            fields.cluster = cluster.into();
        }
        let host = HostJson { service, address, fields: &fields, metadata: metadata.as_slice() };
        let mut scratch = Vec::with_capacity(USUAL_JSON_BYTES + 2 * text.len());
        let prefix =
            std::array::from_fn(|at| address.host.as_bytes().get(at).copied().unwrap_or(0));
        Some(Self {
            sort_prefix: u128::from_be_bytes(prefix),
            place: ListPlace::new(
                address.host,
                address.port,
                &fields.cluster,
                &publisher.register_id,
            ),
            recency: (publisher.precedence.stamp, publisher.precedence.timestamp),
            is_enabled: fields.enabled,
            healthy: host.encode(true, &mut scratch),
            unhealthy: (!fields.healthy).then(|| host.encode(false, &mut scratch)),
        })
    }

    /// The memory that the entry takes.
    pub fn memory_bytes(&self) -> usize {
        let json = self.healthy.len() + self.unhealthy.as_ref().map_or(0, |it| it.len());
        size_of::<Self>() + self.place.host.len() + self.place.cluster.len() + json
    }
}

/// The instances that pass a filter, ordered by address.
pub struct HostList<'a> {
    hosts: Vec<&'a HostEntry>,
    filter: &'a InstanceFilter,
    is_protected: bool,
}

impl<'a> HostList<'a> {
    /// Selects the entries that a subscriber with this filter sees.
    pub fn select(
        all: impl Iterator<Item = &'a HostEntry> + Clone,
        filter: &'a InstanceFilter,
        protect_threshold: f64,
    ) -> Self {
        let clusters = filter.cluster_set();
        let mut sorted: Vec<(u128, &HostEntry)> = Vec::with_capacity(all.clone().count());
        let selected =
            all.filter(|it| clusters.is_empty() || clusters.contains(&*it.place.cluster));
        sorted.extend(selected.map(|it| (it.sort_prefix, it)));
        ListPlace::drop_replaced(&mut sorted, |&(_, it)| &it.place);
        sorted.sort_by(|(a, one), (b, other)| {
            (a, &one.place, &one.recency).cmp(&(b, &other.place, &other.recency))
        });
        let places = sorted.chunk_by(|(a, one), (b, other)| a == b && one.place == other.place);
        let newest = places.filter_map(|it| Some(it.last()?.1));
        let mut hosts: Vec<&HostEntry> = Vec::with_capacity(sorted.len());
        hosts.extend(newest.filter(|it| it.is_enabled));
        let healthy = hosts.iter().filter(|it| it.unhealthy.is_none()).count();
        let is_protected = is_protected(healthy, hosts.len(), protect_threshold);
        if filter.only_healthy && !is_protected {
            hosts.retain(|it| it.unhealthy.is_none());
        }
        Self { hosts, filter, is_protected }
    }

    /// Encodes the service, followed by the closing brace of the object whose last field it is.
    pub fn encode(&self, service: &DataInfoId, last_ref_time: u64) -> Vec<u8> {
        // No field may be null or missing, because some clients fail on that.
        let mut head = Vec::with_capacity(USUAL_JSON_BYTES);
        head.extend_from_slice(ALL_IPS_START);
        head.extend_from_slice(br#""name":""#);
        match self.filter.is_grouped {
            true => append_grouped(&mut head, service),
            false => append_text(&mut head, service.data_id()),
        }
        head.extend_from_slice(br#"","groupName":""#);
        append_text(&mut head, service.group());
        head.extend_from_slice(br#"","clusters":""#);
        append_text(&mut head, &self.filter.clusters);
        head.extend_from_slice(br#"","cacheMillis":"#);
        append_value(&mut head, &CACHE_MS);
        head.extend_from_slice(br#","lastRefTime":"#);
        append_value(&mut head, &last_ref_time);
        head.extend_from_slice(br#","checksum":"","allIPs":false,"reachProtectionThreshold":"#);
        append_value(&mut head, &self.is_protected);
        head.extend_from_slice(br#","valid":true"#);
        head.extend_from_slice(HOSTS_FIELD);
        head.push(b'[');
        let hosts = self.hosts.iter().map(|it| match &it.unhealthy {
            Some(json) if !self.is_protected => &**json,
            _ => &it.healthy,
        });
        with_elements(&head, hosts, b"]}}")
    }
}
