//! Instances that are serialized once, and the lists that are concatenated from them.

use crate::json;
use crate::model::names::DataInfoId;
use crate::model::publisher::Publisher;
use crate::nacos::{GROUP_SEPARATOR, Instance, Visibility};

use super::{CACHE_MS, InstanceFilter, ListPlace, ServiceInfo, host, is_protected};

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
        let service = grouped(service);
        let entries = publisher.boxes.texts().flatten().filter_map(|text| {
            let mut instance = Instance::parse(&text.to_string_lossy())?;
            if let Some(cluster) = visibility.cluster_of(&publisher.register_id, &publisher.zone) {
                instance.cluster = cluster;
            }
            let mut host = host(&instance, &service);
            let mut encode = |is_healthy| {
                host.healthy = is_healthy;
                let mut json = Vec::with_capacity(1024);
                json::append_element(&mut json, &host);
                json.into_boxed_slice()
            };
            let prefix =
                std::array::from_fn(|at| instance.ip.as_bytes().get(at).copied().unwrap_or(0));
            Some(Self {
                sort_prefix: u128::from_be_bytes(prefix),
                place: ListPlace::new(
                    &instance.ip,
                    instance.port,
                    &instance.cluster,
                    &publisher.register_id,
                ),
                recency: (publisher.precedence.stamp, publisher.precedence.timestamp),
                is_enabled: instance.enabled,
                healthy: encode(true),
                unhealthy: (!instance.healthy).then(|| encode(false)),
            })
        });
        entries.collect()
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
        all: impl Iterator<Item = &'a HostEntry>,
        filter: &'a InstanceFilter,
        protect_threshold: f64,
    ) -> Self {
        let clusters = filter.cluster_set();
        let selected =
            all.filter(|it| clusters.is_empty() || clusters.contains(&*it.place.cluster));
        let mut sorted = Vec::from_iter(selected.map(|it| (it.sort_prefix, it)));
        ListPlace::drop_replaced(&mut sorted, |&(_, it)| &it.place);
        sorted.sort_by(|(a, one), (b, other)| {
            (a, &one.place, &one.recency).cmp(&(b, &other.place, &other.recency))
        });
        let places = sorted.chunk_by(|(a, one), (b, other)| a == b && one.place == other.place);
        let newest = places.filter_map(|it| Some(it.last()?.1));
        let mut hosts = Vec::from_iter(newest.filter(|it| it.is_enabled));
        let healthy = hosts.iter().filter(|it| it.unhealthy.is_none()).count();
        let is_protected = is_protected(healthy, hosts.len(), protect_threshold);
        if filter.only_healthy && !is_protected {
            hosts.retain(|it| it.unhealthy.is_none());
        }
        Self { hosts, filter, is_protected }
    }

    /// Encodes the service, followed by the closing brace of the object whose last field it is.
    pub fn encode(&self, service: &DataInfoId, last_ref_time: u64) -> Vec<u8> {
        let grouped = self.filter.is_grouped.then(|| grouped(service));
        let info = ServiceInfo {
            name: grouped.as_deref().unwrap_or(service.data_id()),
            group_name: service.group(),
            clusters: &self.filter.clusters,
            cache_millis: CACHE_MS,
            last_ref_time,
            checksum: "",
            all_ips_of_2: false,
            all_ips: false,
            reach_protection_threshold: self.is_protected,
            valid: true,
            hosts: [(); 0],
        };
        let hosts = self.hosts.iter().map(|it| match &it.unhealthy {
            Some(json) if !self.is_protected => &**json,
            _ => &it.healthy,
        });
        json::with_elements(&info, hosts, b"}")
    }
}

fn grouped(service: &DataInfoId) -> String {
    format!("{}{GROUP_SEPARATOR}{}", service.group(), service.data_id())
}
