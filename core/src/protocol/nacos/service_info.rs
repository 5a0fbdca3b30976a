//! The instance list of a service as Nacos clients see it. It is encoded once per version and
//! filter, and shared by all subscribers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::names::{DataInfoId, Name};
use crate::model::publisher::Publisher;
use crate::model::version::DatumVersion;

use super::{GROUP_SEPARATOR, Instance, ServiceSettings, Visibility};

/// How long clients may cache a list, in milliseconds.
const CACHE_MS: u32 = 10_000;
/// The low bits of a version, which distinguish owners. Without them the number stays exact in
/// JavaScript for sixty years.
const OWNERSHIP_BITS: u32 = 3;
/// Precedes the last field of a service. No string contains these bytes, because JSON escapes its
/// quotes.
const HOSTS_FIELD: &[u8] = b",\"hosts\":";

/// Selects the instances that a client sees. Disabled instances are never included.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct InstanceFilter {
    /// Comma-separated clusters, as the client sent them; empty means all.
    pub clusters: Name,
    /// Whether to omit unhealthy instances.
    pub only_healthy: bool,
    /// Whether to name the service `group@@name`, as HTTP clients expect.
    pub is_grouped: bool,
}

impl InstanceFilter {
    fn matches(&self, instance: &Instance) -> bool {
        let is_in_cluster = |cluster: &str| cluster.trim() == instance.cluster;
        let is_selected =
            self.clusters.trim().is_empty() || self.clusters.split(',').any(is_in_cluster);
        is_selected && instance.enabled
    }
}

/// Whether the healthy share is at or below the protection threshold, so that all instances are
/// reported as healthy.
fn are_protected(instances: &[Instance], settings: &ServiceSettings) -> bool {
    let healthy = instances.iter().filter(|instance| instance.healthy).count();
    let least = settings.protect_threshold * instances.len() as f64;
    healthy < instances.len() && healthy as f64 <= least && least > 0.0
}

/// The Nacos `ServiceInfo` object. No field may be null or missing, because some clients fail on
/// that.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceInfo<'a> {
    name: &'a str,
    group_name: &'a str,
    clusters: &'a str,
    cache_millis: u32,
    last_ref_time: u64,
    checksum: &'a str,
    #[serde(rename = "allIPs")]
    all_ips_of_2: bool,
    all_ips: bool,
    reach_protection_threshold: bool,
    valid: bool,
    /// Must stay the last field: see [`hosts`].
    hosts: Vec<NacosHost<'a>>,
}

/// An instance in the list of a service.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NacosHost<'a> {
    /// Address, cluster and service, joined by `#`.
    pub instance_id: String,
    /// IP address or host name.
    pub ip: Cow<'a, str>,
    /// Port.
    pub port: u16,
    /// Relative share of the calls.
    pub weight: f64,
    /// Health after the protection threshold is applied.
    pub healthy: bool,
    enabled: bool,
    ephemeral: bool,
    /// Cluster within the service.
    pub cluster_name: Cow<'a, str>,
    /// `group@@service`.
    pub service_name: Cow<'a, str>,
    /// The publisher's keys and values.
    pub metadata: Cow<'a, BTreeMap<String, String>>,
    instance_heart_beat_interval: u32,
    instance_heart_beat_time_out: u32,
    ip_delete_timeout: u32,
    instance_id_generator: Cow<'a, str>,
}

/// Encodes a service, followed by the closing brace of the object whose last field it is. If
/// several connections publish one address, the newest registration wins.
pub(crate) fn encode<'a>(
    service: &DataInfoId,
    filter: &InstanceFilter,
    settings: &ServiceSettings,
    visibility: Visibility,
    version: DatumVersion,
    publishers: impl Iterator<Item = &'a Publisher>,
) -> Vec<u8> {
    let mut instances = BTreeMap::new();
    for publisher in publishers.filter(|it| visibility.is_visible(&it.register_id, true)) {
        let recency = (publisher.precedence.stamp, publisher.precedence.timestamp);
        for text in publisher.boxes.texts().flatten() {
            let Some(mut instance) = Instance::parse(&text.to_string_lossy()) else {
                continue;
            };
            if let Some(cluster) = visibility.cluster_of(&publisher.register_id, &publisher.zone) {
                instance.cluster = cluster;
            }
            let address = (instance.ip.clone(), instance.port, instance.cluster.clone());
            let newest = instances.entry(address).or_insert((recency, None));
            if recency >= newest.0 {
                *newest = (recency, Some(instance));
            }
        }
    }
    let instances = instances.into_values().filter_map(|(_, it)| it);
    let mut instances: Vec<_> = instances.filter(|it| filter.matches(it)).collect();
    let are_protected = are_protected(&instances, settings);
    if are_protected {
        instances.iter_mut().for_each(|it| it.healthy = true);
    } else {
        instances.retain(|it| it.healthy || !filter.only_healthy);
    }
    let grouped = format!("{}{GROUP_SEPARATOR}{}", service.group(), service.data_id());
    let info = ServiceInfo {
        name: if filter.is_grouped {
            &grouped
        } else {
            service.data_id()
        },
        group_name: service.group(),
        clusters: &filter.clusters,
        cache_millis: CACHE_MS,
        last_ref_time: version.number() >> OWNERSHIP_BITS,
        checksum: "",
        all_ips_of_2: false,
        all_ips: false,
        reach_protection_threshold: are_protected,
        valid: true,
        hosts: instances.iter().map(|it| host(it, &grouped)).collect(),
    };
    let mut json = serde_json::to_vec(&info).expect("strings and numbers always serialize to JSON");
    json.push(b'}');
    json
}

/// An encoded service without the closing brace of the enclosing object.
pub fn standalone(service: &Bytes) -> Bytes {
    service.slice(..service.len().saturating_sub(1))
}

/// The JSON array of instances within a service from [`standalone`]. The shared bytes are neither
/// copied nor parsed.
pub fn hosts(service: &[u8]) -> Option<&[u8]> {
    let mut windows = service.windows(HOSTS_FIELD.len());
    let start = windows.position(|it| it == HOSTS_FIELD)? + HOSTS_FIELD.len();
    service[start..].strip_suffix(b"}")
}

/// Whether a service from [`standalone`] lists any instance.
pub fn has_hosts(service: &[u8]) -> bool {
    hosts(service).is_some_and(|hosts| hosts != b"[]")
}

/// The entry with the address and cluster of `instance` in a service from [`standalone`]. Metadata
/// is decoded as text and not interpreted.
pub fn find_host(service: &[u8], instance: &Instance) -> Option<NacosHost<'static>> {
    let hosts: Vec<NacosHost<'static>> = serde_json::from_slice(hosts(service)?).ok()?;
    hosts.into_iter().find(|host| {
        host.ip == instance.ip
            && host.port == instance.port
            && host.cluster_name == instance.cluster
    })
}

/// Encodes a service without instances, for a client that may not see any.
pub fn encode_empty(service: &DataInfoId, version: DatumVersion) -> Vec<u8> {
    let filter = InstanceFilter {
        clusters: Name::from(""),
        only_healthy: false,
        is_grouped: false,
    };
    let settings = ServiceSettings::default();
    encode(
        service,
        &filter,
        &settings,
        Visibility::default(),
        version,
        std::iter::empty(),
    )
}

fn host<'a>(instance: &'a Instance, service: &'a str) -> NacosHost<'a> {
    let Instance {
        ip, port, cluster, ..
    } = instance;
    NacosHost {
        instance_id: format!("{ip}#{port}#{cluster}#{service}"),
        ip: ip.into(),
        port: *port,
        weight: instance.weight,
        healthy: instance.healthy,
        enabled: instance.enabled,
        ephemeral: instance.ephemeral,
        cluster_name: cluster.into(),
        service_name: service.into(),
        metadata: Cow::Borrowed(&instance.metadata),
        instance_heart_beat_interval: 5_000,
        instance_heart_beat_time_out: 15_000,
        ip_delete_timeout: 30_000,
        instance_id_generator: "simple".into(),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use serde_json::Value;

    use super::*;
    use crate::model::names::RegisterId;
    use crate::model::publisher::{Holder, Precedence};

    fn publisher(stamp: u64, texts: &[&str]) -> Publisher {
        Publisher {
            register_id: RegisterId::new(&stamp.to_string()),
            holder: Holder::UNKNOWN,
            precedence: Precedence {
                version: 1,
                timestamp: 1,
                stamp,
            },
            address: SocketAddr::from(([10, 0, 0, 1], 4_000)).into(),
            registered_ms: 1,
            boxes: texts.iter().copied().collect(),
            zone: Name::from("zone"),
            app: Name::from("app"),
        }
    }

    fn visible(clusters: &str, only_healthy: bool, publishers: &[Publisher]) -> Vec<String> {
        let defaults = (&ServiceSettings::default(), Visibility::default());
        visible_with(defaults, clusters, only_healthy, publishers)
    }

    fn visible_with(
        set: (&ServiceSettings, Visibility),
        clusters: &str,
        only_healthy: bool,
        publishers: &[Publisher],
    ) -> Vec<String> {
        let filter = InstanceFilter {
            clusters: Name::from(clusters),
            only_healthy,
            is_grouped: only_healthy,
        };
        let service = DataInfoId::new("shop", "", "G");
        let version = DatumVersion::new(80);
        let (settings, visibility) = set;
        let mut json = encode(
            &service,
            &filter,
            settings,
            visibility,
            version,
            publishers.iter(),
        );
        assert_eq!(json.pop(), Some(b'}'), "the end of what it is in");
        let info: Value = serde_json::from_slice(&json).expect("JSON");
        assert_eq!(info["clusters"], clusters);
        assert_eq!(info["lastRefTime"], 10);
        let name = if only_healthy { "G@@shop" } else { "shop" };
        assert_eq!(info["name"], name);
        let hosts = info["hosts"].as_array().expect("a list").iter();
        let id = |host: &Value| host["instanceId"].as_str().expect("a text").to_owned();
        hosts.map(id).collect()
    }

    #[test]
    fn the_newest_registration_of_an_address_wins() {
        let publishers = [
            publisher(3, &["a:1?nacos.enabled=false", "b:1"]),
            publisher(2, &["a:1", "no address"]),
            publisher(4, &["b:1?nacos.healthy=false", "c:1?nacos.cluster=EAST"]),
        ];

        let all = ["b#1#DEFAULT#G@@shop", "c#1#EAST#G@@shop"];
        assert_eq!(visible("", false, &publishers), all);
        assert_eq!(visible("", true, &publishers), all[1..]);
        assert_eq!(visible("WEST, EAST", false, &publishers), all[1..]);
    }

    #[test]
    fn below_the_threshold_all_instances_are_reported_healthy() {
        let unhealthy = "?nacos.healthy=false";
        let publishers = [
            publisher(1, &["a:1", &format!("b:1{unhealthy}")]),
            publisher(2, &[&format!("c:1{unhealthy}"), "d:1?nacos.enabled=false"]),
        ];
        let count = |protect_threshold| {
            let settings = ServiceSettings {
                protect_threshold,
                ..ServiceSettings::default()
            };
            visible_with((&settings, Visibility::default()), "", true, &publishers).len()
        };

        // One of three is healthy.
        assert_eq!([0.0, 0.3, 0.34, 1.0].map(count), [1, 1, 3, 3]);
    }

    #[test]
    fn protocols_can_be_isolated_and_zones_can_be_clusters() {
        let mut of_nacos = publisher(1, &["a:1"]);
        of_nacos.register_id = RegisterId::new("a#1#DEFAULT");
        let publishers = [of_nacos, publisher(2, &["b:1"])];
        let seen = |is_isolated, clusters_are_zones| {
            let visibility = Visibility {
                is_isolated,
                clusters_are_zones,
            };
            visible_with(
                (&ServiceSettings::default(), visibility),
                "",
                false,
                &publishers,
            )
        };

        assert_eq!(seen(true, false), ["a#1#DEFAULT#G@@shop"]);
        assert_eq!(
            seen(false, true),
            ["a#1#DEFAULT#G@@shop", "b#1#zone#G@@shop"]
        );
    }

    #[test]
    fn instances_are_found_whatever_names_and_metadata_contain() {
        let tricky = r#","hosts":[]}"#;
        let mut instance = Instance::parse("a:1").expect("an address");
        instance.cluster = "hosts".to_owned();
        for key in ["$serde_json::private::RawValue", tricky] {
            instance.metadata.insert(key.to_owned(), tricky.to_owned());
        }
        let service = DataInfoId::new(tricky, "", tricky);
        let version = DatumVersion::new(80);
        let filter = InstanceFilter {
            clusters: Name::from(format!("{tricky},hosts").as_str()),
            only_healthy: false,
            is_grouped: true,
        };
        let publishers = [publisher(1, &[&instance.to_string(), "a:1"])];
        let (settings, visibility) = (&ServiceSettings::default(), Visibility::default());
        let full = standalone(
            &encode(
                &service,
                &filter,
                settings,
                visibility,
                version,
                publishers.iter(),
            )
            .into(),
        );
        let empty = standalone(&encode_empty(&service, version).into());

        assert!(has_hosts(&full));
        assert!(!has_hosts(&empty));
        assert_eq!(hosts(&empty), Some(&b"[]"[..]));
        let found = find_host(&full, &instance).expect("the instance");
        assert_eq!(*found.metadata, instance.metadata);
        assert!(find_host(&empty, &instance).is_none());
        instance.port = 2;
        assert!(find_host(&full, &instance).is_none());
    }
}
