//! The instance list of a service as Nacos clients see it. It is encoded once per version and
//! filter, and shared by all subscribers.

mod host_json;
mod hosts;
#[cfg(any(test, feature = "fixtures"))]
mod oracle;

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::names::{DataInfoId, Name, OwnerTag, RegisterId};

use super::instance::without_brackets;
use super::timers::HeartbeatTimer;
use super::{Instance, placeholder, repeat_of};

pub use hosts::{HostEntry, HostList};
#[cfg(any(test, feature = "fixtures"))]
pub use oracle::encode;

/// How long clients may cache a list, in milliseconds.
pub(crate) const CACHE_MS: u32 = 10_000;
/// Opens every service. `allIps` is the name that Nacos 3 has for `allIPs`.
const ALL_IPS_START: &[u8] = br#"{"allIps":false,"#;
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
    /// The selected clusters. An empty set selects all.
    fn cluster_set(&self) -> BTreeSet<&str> {
        let names = self.clusters.split(',').map(str::trim);
        names.filter(|_| !self.clusters.trim().is_empty()).collect()
    }
}

/// Whether the healthy share of the enabled instances is at or below the protect threshold, so that
/// all of them are reported as healthy.
pub fn is_protected(healthy: usize, enabled: usize, threshold: f64) -> bool {
    let least = threshold * enabled as f64;
    healthy < enabled && healthy as f64 <= least && least > 0.0
}

/// An instance in the list of a service.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NacosHost<'a> {
    /// The client's own id, or else the address, cluster and service joined by `#`.
    pub instance_id: String,
    /// IP address or host name.
    pub ip: Cow<'a, str>,
    pub port: u16,
    /// Relative share of the calls.
    pub weight: f64,
    /// Health after the protection threshold is applied.
    pub healthy: bool,
    enabled: bool,
    /// Whether the instance ends with its client.
    pub ephemeral: bool,
    /// Cluster within the service.
    pub cluster_name: Cow<'a, str>,
    /// `group@@service`.
    pub service_name: Cow<'a, str>,
    /// The publisher's keys and values.
    pub metadata: Cow<'a, super::MetadataMap>,
    instance_heart_beat_interval: u32,
    instance_heart_beat_time_out: u32,
    ip_delete_timeout: u32,
    instance_id_generator: Cow<'a, str>,
}

/// A place in a list. Of the registrations that have the same one, only the newest is listed. So a
/// registration never replaces that of another owner, or another instance of its own batch.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListPlace {
    host: String,
    port: u16,
    cluster: String,
    owner: Option<OwnerTag>,
    repeat: usize,
    is_placeholder: bool,
}

impl ListPlace {
    /// The place of an instance with this address and cluster.
    pub fn new(host: &str, port: u16, cluster: &str, register_id: &RegisterId) -> Self {
        Self {
            host: host.to_owned(),
            port,
            cluster: cluster.to_owned(),
            owner: register_id.owner_tag(),
            repeat: repeat_of(register_id),
            is_placeholder: placeholder::name_in(register_id).is_some(),
        }
    }

    /// Removes the placeholders whose address has another registration, under any key.
    pub fn drop_replaced<'a, T>(listed: &mut Vec<T>, place: impl Fn(&T) -> &'a Self) {
        if listed.iter().any(|it| place(it).is_placeholder) {
            let address = |it: &T| (&place(it).host, place(it).port);
            let own: BTreeSet<_> =
                listed.iter().filter(|it| !place(it).is_placeholder).map(address).collect();
            listed.retain(|it| !place(it).is_placeholder || !own.contains(&address(it)));
        }
    }
}

/// An encoded service without the closing brace of the enclosing object.
pub fn standalone(service: &Bytes) -> Bytes {
    service.slice(..service.len().saturating_sub(1))
}

/// An encoded service without its opening brace and `allIps`. The shared bytes are not copied.
pub(super) fn after_all_ips(service: &Bytes) -> Option<Bytes> {
    let rest = service.strip_prefix(ALL_IPS_START)?;
    Some(service.slice_ref(rest))
}

/// A copy of a service without `allIps`, for a client that cannot tell it from `allIPs`.
pub fn without_all_ips(service: &Bytes) -> Bytes {
    after_all_ips(service).map_or_else(|| service.clone(), |it| [b"{", &it[..]].concat().into())
}

/// The JSON array of instances within a service from [`standalone`]. The shared bytes are neither
/// copied nor parsed.
pub fn hosts(service: &[u8]) -> Option<&[u8]> {
    let mut windows = service.windows(HOSTS_FIELD.len());
    let start = windows.position(|it| it == HOSTS_FIELD)? + HOSTS_FIELD.len();
    service[start..].strip_suffix(b"}")
}

/// The instances of a service from [`standalone`]. Metadata is decoded as text and not interpreted.
pub fn parse_hosts(service: &[u8]) -> Option<Vec<NacosHost<'static>>> {
    serde_json::from_slice(hosts(service)?).ok()
}

/// The one of them with the address and cluster of `instance`.
pub fn find_host(service: &[u8], instance: &Instance) -> Option<NacosHost<'static>> {
    parse_hosts(service)?.into_iter().find(|host| {
        without_brackets(&host.ip) == instance.ip
            && host.port == instance.port
            && host.cluster_name == instance.cluster
    })
}

/// Encodes a service without instances, for a client that may not see any.
///
/// Clients store a list under its name and clusters, so these follow the filter.
pub fn encode_empty(service: &DataInfoId, filter: &InstanceFilter, last_ref_time: u64) -> Vec<u8> {
    HostList::select([].iter(), filter, 0.0).encode(service, last_ref_time)
}

/// An instance as it appears in lists. `service` is `group@@name`.
pub fn host<'a>(instance: &'a Instance, service: &'a str) -> NacosHost<'a> {
    let milliseconds = |it: HeartbeatTimer| it.milliseconds(instance.metadata.get(it.key()));
    NacosHost {
        instance_id: instance.id_in(service),
        ip: instance.ip_as_sent(),
        port: instance.port,
        weight: instance.weight,
        healthy: instance.healthy,
        enabled: instance.enabled,
        ephemeral: instance.ephemeral,
        cluster_name: instance.cluster.as_str().into(),
        service_name: service.into(),
        metadata: Cow::Borrowed(&instance.metadata),
        instance_heart_beat_interval: milliseconds(HeartbeatTimer::Interval),
        instance_heart_beat_time_out: milliseconds(HeartbeatTimer::Unhealthy),
        ip_delete_timeout: milliseconds(HeartbeatTimer::Removed),
        instance_id_generator: "simple".into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::model::boxes::Boxes;
    use crate::model::names::RegistrationOwner;
    use crate::model::publisher::Publisher;
    use crate::nacos::{Visibility, repeated_register_id};

    fn publisher(stamp: u64, texts: &[&str]) -> Publisher {
        Publisher {
            register_id: RegisterId::new(&stamp.to_string()),
            ..Publisher::sample(texts).restamped(stamp)
        }
    }

    fn visible(clusters: &str, only_healthy: bool, publishers: &[Publisher]) -> Vec<String> {
        let defaults = (0.0, Visibility::default());
        visible_with(defaults, clusters, only_healthy, publishers)
    }

    fn visible_with(
        set: (f64, Visibility),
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
        let last_ref_time = 10;
        let (threshold, visibility) = set;
        let mut json =
            encode(&service, &filter, threshold, visibility, last_ref_time, publishers.iter());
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

    /// Parameters that are escaped, invalid, repeated or out of order.
    const ODD_PARAMETERS: [&str; 19] = [
        "",
        "b=2&a=1&b=3&&=&c&%62=4",
        "q\"=\\&line=%0A%00%1F%7F\t&服务=é😀\u{2028}",
        "%FF=%C3&%=%2&k=a=b?c://d",
        "a-key-that-is-longer-than-a-vector-register=and-a-value-that-ends-with-a-quote\"",
        "weight=0.0000001",
        "weight=-0&weight=NaN",
        "weight=1e4&%77eight=2",
        "nacos.cluster=%22E%5C",
        "nacos.cluster=",
        "nacos.id=%22%01",
        "nacos.id",
        "nacos.brackets=true",
        "nacos.healthy=%66alse",
        "nacos.enabled=false",
        "nacos.ephemeral=false&nacos.other=1",
        "preserved.heart.beat.interval=7&preserved.ip.delete.timeout=99999999999",
        "preserved.heart.beat.interval=0&preserved.heart.beat.timeout=0",
        "%70reserved.heart.beat.timeout=+8&preserved.ip.delete.timeout=x",
    ];

    #[test]
    fn odd_and_escaped_instances_have_the_bytes_that_serde_writes() {
        let many = String::from_iter((0..40).map(|it| format!("k{}={it}&", it * 7 % 30)));
        let pairs = ODD_PARAMETERS.iter().flat_map(|a| ODD_PARAMETERS.map(|b| format!("{a}&{b}")));
        for (case, query) in pairs.chain([many]).enumerate() {
            let texts = ["10.0.0.7:80", "[fe80::1]:0", "bolt://é\\\u{1}:65535/a:1", "no address"]
                .map(|it| format!("{it}?{query}"));
            let publisher = publisher(1, &texts.each_ref().map(String::as_str));
            let name = ["shop", "\"店\\\n"][case % 2];
            let service = DataInfoId::new(name, "", name);
            let filter = InstanceFilter {
                clusters: Name::from(["", "", "DEFAULT,\"E\\"][case % 3]),
                only_healthy: case % 5 == 1,
                is_grouped: case % 4 < 2,
            };
            let visibility = Visibility { is_isolated: false, clusters_are_zones: case % 7 == 1 };
            let entries = HostEntry::all_of(&publisher, &service, visibility);
            for threshold in [0.0, 1.0] {
                let all = std::iter::once(&publisher);
                let expected = encode(&service, &filter, threshold, visibility, u64::MAX, all);

                let list = HostList::select(entries.iter(), &filter, threshold);

                let written = list.encode(&service, u64::MAX);
                assert_eq!(String::from_utf8(written), String::from_utf8(expected), "{query}");
            }
        }
    }

    #[test]
    fn a_record_with_a_wrong_count_lists_the_instances_that_it_has() {
        let mut damaged = publisher(1, &["a:1"]);
        damaged.boxes = Boxes::new(u32::MAX, damaged.boxes.bytes());
        let service = DataInfoId::new("shop", "", "G");

        assert_eq!(HostEntry::all_of(&damaged, &service, Visibility::default()).len(), 1);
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
    fn a_newer_registration_does_not_hide_that_of_another_key() {
        let of_key = |key, stamp, text| {
            let mut publisher = publisher(stamp, &[text]);
            publisher.register_id =
                publisher.register_id.scoped_to(Some(RegistrationOwner::new(key, None)));
            publisher
        };
        let publishers = [
            of_key("one", 1, "a:1"),
            of_key("one", 2, "a:1"),
            of_key("other", 3, "a:1?nacos.enabled=false"),
            publisher(4, &["a:1?nacos.enabled=false"]),
        ];

        assert_eq!(visible("", false, &publishers), ["a#1#DEFAULT#G@@shop"]);
    }

    #[test]
    fn a_batch_may_have_one_address_several_times() {
        let instance = Instance::parse("a:1").expect("an address");
        let publishers = [0, 1].map(|repeat| Publisher {
            register_id: repeated_register_id(&instance, repeat),
            ..publisher(1, &[&format!("a:1?nacos.id={repeat}")])
        });

        assert_eq!(visible("", false, &publishers), ["0", "1"]);
    }

    #[test]
    fn below_the_threshold_all_instances_are_reported_healthy() {
        let unhealthy = "?nacos.healthy=false";
        let publishers = [
            publisher(1, &["a:1", &format!("b:1{unhealthy}")]),
            publisher(2, &[&format!("c:1{unhealthy}"), "d:1?nacos.enabled=false"]),
        ];
        let count = |protect_threshold| {
            visible_with((protect_threshold, Visibility::default()), "", true, &publishers).len()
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
            let visibility = Visibility { is_isolated, clusters_are_zones };
            visible_with((0.0, visibility), "", false, &publishers)
        };

        assert_eq!(seen(true, false), ["a#1#DEFAULT#G@@shop"]);
        assert_eq!(seen(false, true), ["a#1#DEFAULT#G@@shop", "b#1#zone#G@@shop"]);
    }

    #[test]
    fn instances_are_found_whatever_names_and_metadata_contain() {
        let tricky = r#","hosts":[]}"#;
        let mut instance = Instance::parse("a:1").expect("an address");
        instance.cluster = "hosts".to_owned();
        for key in ["$serde_json::private::RawValue", tricky] {
            instance.metadata.extend([(key, tricky)]);
        }
        let service = DataInfoId::new(tricky, "", tricky);
        let last_ref_time = 10;
        let filter = InstanceFilter {
            clusters: Name::from(format!("{tricky},hosts").as_str()),
            only_healthy: false,
            is_grouped: true,
        };
        let publishers = [publisher(1, &[&instance.to_string(), "a:1"])];
        let visibility = Visibility::default();
        let full = standalone(
            &encode(&service, &filter, 0.0, visibility, last_ref_time, publishers.iter()).into(),
        );
        let empty = standalone(&encode_empty(&service, &filter, last_ref_time).into());

        assert_eq!(hosts(&empty), Some(&b"[]"[..]));
        let found = find_host(&full, &instance).expect("the instance");
        assert_eq!(*found.metadata, instance.metadata);
        assert!(find_host(&empty, &instance).is_none());
        instance.port = 2;
        assert!(find_host(&full, &instance).is_none());
    }
}
