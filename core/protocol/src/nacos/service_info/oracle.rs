//! Encodes a whole list in one pass. Tests compare the incremental encoder with it.

use std::collections::BTreeMap;

use serde::Serializer;
use serde::ser::SerializeSeq;

use super::*;
use crate::model::publisher::Publisher;
use crate::nacos::instance::InstanceText;
use crate::nacos::{GROUP_SEPARATOR, Visibility};

/// The Nacos `ServiceInfo` object.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceInfo<'a, H> {
    all_ips: bool,
    name: &'a str,
    group_name: &'a str,
    clusters: &'a str,
    cache_millis: u32,
    last_ref_time: u64,
    checksum: &'a str,
    #[serde(rename = "allIPs")]
    all_ips_of_2: bool,
    reach_protection_threshold: bool,
    valid: bool,
    hosts: H,
}

/// A published value that may appear in a list. Its metadata is parsed only while it is written.
struct Candidate<'a> {
    text: Cow<'a, str>,
    cluster: String,
    is_enabled: bool,
    is_healthy: bool,
}

/// The instances of a service, which are serialized one at a time.
struct Hosts<'a> {
    candidates: &'a [Candidate<'a>],
    /// `group@@service`.
    service: &'a str,
    are_protected: bool,
}

impl Serialize for Hosts<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(None)?;
        for candidate in self.candidates {
            if let Some(mut instance) = Instance::parse(&candidate.text) {
                instance.cluster.clone_from(&candidate.cluster);
                instance.healthy |= self.are_protected;
                list.serialize_element(&host(&instance, self.service))?;
            }
        }
        list.end()
    }
}

/// The instances of a list, ordered by address.
fn candidates<'a>(
    visibility: Visibility,
    publishers: impl Iterator<Item = &'a Publisher>,
) -> Vec<Candidate<'a>> {
    let mut by_address = BTreeMap::new();
    for publisher in publishers.filter(|it| visibility.is_visible(&it.register_id, true)) {
        let recency = (publisher.precedence.stamp, publisher.precedence.timestamp);
        for text in publisher.boxes.texts().flatten() {
            let text = text.to_string_lossy();
            let Some(parsed) = InstanceText::parse(&text) else {
                continue;
            };
            let cluster = visibility
                .cluster_of(&publisher.register_id, &publisher.zone)
                .unwrap_or_else(|| parsed.cluster());
            let address =
                ListPlace::new(parsed.host, parsed.port, &cluster, &publisher.register_id);
            let (is_enabled, is_healthy) = (parsed.is_enabled(), parsed.is_healthy());
            let newest = by_address.entry(address).or_insert((recency, None));
            if recency >= newest.0 {
                let candidate = Candidate { text, cluster, is_enabled, is_healthy };
                *newest = (recency, Some(candidate));
            }
        }
    }
    by_address.into_values().filter_map(|(_, it)| it).collect()
}

/// Encodes a service, followed by the closing brace of the object whose last field it is.
pub fn encode<'a>(
    service: &DataInfoId,
    filter: &InstanceFilter,
    protect_threshold: f64,
    visibility: Visibility,
    last_ref_time: u64,
    publishers: impl Iterator<Item = &'a Publisher>,
) -> Vec<u8> {
    let mut candidates = candidates(visibility, publishers);
    let clusters = filter.cluster_set();
    candidates
        .retain(|it| it.is_enabled && (clusters.is_empty() || clusters.contains(&*it.cluster)));
    let healthy = candidates.iter().filter(|it| it.is_healthy).count();
    let are_protected = is_protected(healthy, candidates.len(), protect_threshold);
    candidates.retain(|it| it.is_healthy || are_protected || !filter.only_healthy);
    let grouped = format!("{}{GROUP_SEPARATOR}{}", service.group(), service.data_id());
    let info = ServiceInfo {
        name: if filter.is_grouped { &grouped } else { service.data_id() },
        group_name: service.group(),
        clusters: &filter.clusters,
        cache_millis: CACHE_MS,
        last_ref_time,
        checksum: "",
        all_ips_of_2: false,
        all_ips: false,
        reach_protection_threshold: are_protected,
        valid: true,
        hosts: Hosts { candidates: &candidates, service: &grouped, are_protected },
    };
    let mut json = serde_json::to_vec(&info).expect("strings and numbers always serialize to JSON");
    json.push(b'}');
    json
}
