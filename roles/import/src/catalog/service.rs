//! Combines the overview of one service with its details.
//!
//! The overview alone decides which instances exist. It lacks the settings, and before Nacos 3 also the id of an instance and
//! whether it is ephemeral.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_protocol::nacos::settings::InstanceCheck;
use rollcall_protocol::nacos::tools::grouped_name;
use rollcall_protocol::nacos::{Instance, NacosService, ServiceSettings};
use serde::Deserialize;
use serde_json::Value;

use super::location::InstanceLocation;
use super::{SourceService, label};
use crate::Fallible;
use crate::job::ImportJob;
use crate::response::decode;
use crate::response::nacos::{
    CatalogInstances, CatalogSettings, ClusterHosts, HostRow, OverviewRow, SelectorKind,
};
use crate::routes::NacosRoute;
use crate::tally::ItemKind;

/// Minimum time between two reviews of a service.
const REVIEW_AGE_MIN: Duration = Duration::from_secs(5);

/// A service in the list of its namespace.
#[derive(Default, PartialEq)]
pub(super) struct ServiceOverview {
    pub(super) name: NacosService,
    metadata: Value,
    clusters: BTreeSet<String>,
    hosts: Vec<Instance>,
    /// Whether the hosts lack `ephemeral` and the id.
    is_abridged: bool,
    /// Why a host was left out.
    invalid: Option<String>,
}

/// The responses to the requests for one service.
pub(super) struct ServiceDetails {
    /// `None` if they were not due, or if the service is gone.
    pub(super) settings: Option<CatalogSettings>,
    pub(super) instances: Vec<Instance>,
}

/// What an abridged host lacks.
struct HostIdentity {
    id: Option<String>,
    is_ephemeral: bool,
}

#[derive(Default)]
pub(super) struct TrackedService {
    pub(super) current: Arc<SourceService>,
    overview: ServiceOverview,
    identities: BTreeMap<InstanceLocation, HostIdentity>,
    /// The clusters that have a host without an identity. Such a host counts as ephemeral.
    unresolved: BTreeSet<String>,
    /// Whether the settings were read since the overview last suggested a change.
    has_current_settings: bool,
    /// Whether the missing details have been requested.
    was_tried: bool,
    /// When the settings were last read, or a request failed.
    reviewed_at: Option<Instant>,
    unsupported: Vec<&'static str>,
    failure: Option<String>,
    has_failed_twice: bool,
}

impl ServiceOverview {
    pub(super) fn empty(name: NacosService) -> Self {
        Self { name, ..Self::default() }
    }

    /// A row of another shape is an error, because it would pass for a service without instances.
    pub(super) fn parse(namespace: &str, row: OverviewRow) -> Fallible<Self> {
        let mut overview = Self::empty(NacosService {
            namespace: namespace.to_owned(),
            group: row.group_name,
            name: row.service_name,
        });
        overview.metadata = row.metadata;
        for (cluster, listed) in &row.cluster_map {
            overview.clusters.insert(cluster.clone());
            for host in &decode::<ClusterHosts>(listed)?.hosts {
                let HostRow { ephemeral, valid, .. } = decode(host)?;
                overview.is_abridged |= ephemeral.is_null();
                match Instance::deserialize(host) {
                    Ok(instance) => overview.hosts.push(Instance {
                        cluster: cluster.clone(),
                        healthy: valid.0.unwrap_or(instance.healthy),
                        ..instance
                    }),
                    Err(error) => overview.invalid = Some(error.to_string()),
                }
            }
        }
        Ok(overview)
    }
}

impl TrackedService {
    pub(super) fn is_complete(&self) -> bool {
        self.has_current_settings && self.unresolved.is_empty()
    }

    pub(super) fn is_urgent(&self) -> bool {
        !self.is_complete() && !self.was_tried
    }

    /// Its place among the reviews, unless it is too early for one. Retries come first.
    pub(super) fn review_rank(&self, now: Instant) -> Option<(bool, Instant)> {
        let age_min = match self.has_failed_twice {
            true => limits::IMPORT_REVIEW_INTERVAL,
            false => REVIEW_AGE_MIN,
        };
        let at = self.reviewed_at.filter(|&at| now - at >= age_min && !self.is_urgent())?;
        Some((self.is_complete() && self.failure.is_none(), at))
    }

    pub(super) fn review_requests(&self) -> usize {
        1 + self.due_clusters().len()
    }

    /// A review includes persistent instances, since an ephemeral one can take their address between two overviews.
    fn due_clusters(&self) -> BTreeSet<&String> {
        let is_reviewed = self.overview.is_abridged && !self.is_urgent();
        let instances = self.current.instances.iter();
        let reviewed = instances.filter(|it| is_reviewed && !it.ephemeral);
        reviewed.map(|it| &it.cluster).chain(&self.unresolved).collect()
    }

    /// Returns whether it differs from the last one.
    pub(super) fn on_overview(&mut self, overview: ServiceOverview) -> bool {
        if overview == self.overview {
            return false;
        }
        self.has_current_settings &= overview.metadata == self.overview.metadata
            && overview.clusters.is_subset(&self.overview.clusters);
        (self.overview, self.was_tried) = (overview, false);
        self.rebuild();
        true
    }

    pub(super) fn read_details(&self, job: &ImportJob<'_>) -> Fallible<ServiceDetails> {
        let grouped = grouped_name(&self.overview.name.id());
        let namespace = ("namespaceId", &*self.overview.name.namespace);
        let service = ("serviceName", &*grouped);
        let settings = match self.is_urgent() && self.has_current_settings {
            true => None,
            false => job.source.get(NacosRoute::Settings, &[namespace, service])?,
        };
        let mut instances = Vec::new();
        for cluster in self.due_clusters() {
            let pairs = [namespace, service, ("clusterName", cluster.as_str())];
            let listed = job.source.get_all(NacosRoute::Instances, &pairs)?;
            if let Some(CatalogInstances { list }) = listed {
                // The overview reports the invalid ones.
                instances.extend(list.iter().flat_map(Instance::deserialize));
            }
        }
        Ok(ServiceDetails { settings, instances })
    }

    pub(super) fn on_details(&mut self, now: Instant, read: Fallible<ServiceDetails>) {
        // New hosts alone must not postpone the review of the settings.
        if !self.is_urgent() || !self.has_current_settings || read.is_err() {
            self.reviewed_at = Some(now);
        }
        let is_retry = std::mem::replace(&mut self.was_tried, true);
        let failure = match read.map(|it| self.apply(it)) {
            Err(error) => Some(error.to_string()),
            Ok(()) if is_retry && !self.is_complete() => {
                Some("Nacos lists them, but does not return their details".to_owned())
            }
            Ok(()) => None,
        };
        self.has_failed_twice = failure.is_some() && self.failure.is_some();
        self.failure = failure;
    }

    fn apply(&mut self, details: ServiceDetails) {
        if let Some(detail) = &details.settings {
            let (settings, unsupported) = settings_in(detail);
            Arc::make_mut(&mut self.current).settings = Some(settings);
            (self.unsupported, self.has_current_settings) = (unsupported, true);
        }
        for instance in details.instances {
            let location = InstanceLocation::of(&instance);
            let identity = HostIdentity { id: instance.id, is_ephemeral: instance.ephemeral };
            self.identities.insert(location, identity);
        }
        self.rebuild();
    }

    fn rebuild(&mut self) {
        let grouped = grouped_name(&self.overview.name.id());
        let mut instances = self.overview.hosts.clone();
        let locations = BTreeSet::from_iter(instances.iter().map(InstanceLocation::of));
        self.identities.retain(|it, _| self.overview.is_abridged && locations.contains(it));
        self.unresolved.clear();
        for instance in &mut instances {
            if let Some(identity) = self.identities.get(&InstanceLocation::of(instance)) {
                (instance.id, instance.ephemeral) = (identity.id.clone(), identity.is_ephemeral);
            } else if self.overview.is_abridged {
                self.unresolved.insert(instance.cluster.clone());
            }
            // Rollcall generates the same id.
            instance.id = instance.id.take().filter(|id| *id != instance.id_in(&grouped));
        }
        instances.sort_by_cached_key(Instance::to_string);
        self.current = Arc::new(SourceService {
            name: self.overview.name.clone(),
            settings: self.current.settings.clone(),
            is_complete: self.is_complete(),
            instances,
        });
    }

    /// After the first round, a single failure is no problem: the service may have gone since its overview was read.
    pub(super) fn report_problems(&self, job: &ImportJob<'_>, is_first_round: bool) {
        let name = label(&self.overview.name.id());
        if is_first_round || self.has_failed_twice || self.failure.is_none() {
            job.tally.set_problem(ItemKind::Live, &name, self.failure.as_ref());
        }
        let part = format!("{name}, in part");
        job.tally.set_problem(ItemKind::Live, &part, self.overview.invalid.as_ref());
        let why = (!self.unsupported.is_empty())
            .then(|| format!("not supported: {}", self.unsupported.join(", ")));
        job.tally.set_problem(ItemKind::Settings, &part, why);
    }

    /// Unsupported settings stay a problem: Nacos drops a service once its providers have moved to Rollcall.
    pub(super) fn forget_problems(&self, job: &ImportJob<'_>) {
        let name = label(&self.overview.name.id());
        job.tally.forget(ItemKind::Live, &name);
        job.tally.forget(ItemKind::Live, &format!("{name}, in part"));
    }
}

/// The settings in the detail of a service, and what they leave out.
fn settings_in(detail: &CatalogSettings) -> (ServiceSettings, Vec<&'static str>) {
    let (service, mut unsupported) = (&detail.service, Vec::new());
    let metadata = service.metadata.0.iter().flatten();
    let mut settings = ServiceSettings {
        protect_threshold: service.protect_threshold.0.unwrap_or_default().clamp(0.0, 1.0),
        metadata: metadata
            .map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned()))
            .collect(),
        checks: BTreeMap::new(),
    };
    if decode::<SelectorKind>(&service.selector).is_ok_and(|it| !matches!(&*it.kind, "" | "none")) {
        unsupported.push("the selector");
    }
    for cluster in detail.clusters.iter().flatten() {
        let mut checker = cluster.health_checker.clone();
        if let Some(fields) = checker.as_object_mut() {
            // Nacos stores it, and expects 200 regardless.
            fields.remove("expectedResponseCode");
        }
        let port = cluster.check_port.0.and_then(|it| u16::try_from(it).ok()?.try_into().ok());
        let port = port.filter(|_| cluster.uses_instance_port.0 == Some(false));
        let check = InstanceCheck::parse(&checker.to_string(), port).unwrap_or_else(|_| {
            unsupported.push("the type or headers of a health check, which becomes a TCP check");
            InstanceCheck::Tcp { port }
        });
        if check != InstanceCheck::DEFAULT {
            settings.checks.insert(cluster.name.to_string(), check);
        }
        if cluster.metadata.0.as_ref().is_some_and(|it| !it.is_empty()) {
            unsupported.push("the metadata of a cluster");
        }
    }
    (settings, unsupported)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::response::sample;

    fn overview(clusters: Value) -> Fallible<ServiceOverview> {
        let row = json!({"serviceName": "db", "groupName": "G", "clusterMap": clusters});
        ServiceOverview::parse("prod", decode(&row)?)
    }

    fn show(service: &mut TrackedService, ports: &[u16], is_valid: bool) {
        let hosts = ports.iter().map(|it| json!({"ip": "10.0.0.1", "port": it, "valid": is_valid}));
        service.on_overview(
            overview(json!({"east": {"hosts": Vec::from_iter(hosts)}})).expect("a valid sample"),
        );
    }

    #[test]
    fn only_a_new_host_needs_a_request() {
        let mut service = TrackedService::default();
        show(&mut service, &[1, 2], true);
        let mut instances = service.current.instances.clone();
        instances[0].ephemeral = false;
        let settings = sample(json!({"service": {}}));
        service.on_details(Instant::now(), Ok(ServiceDetails { settings, instances }));

        show(&mut service, &[1], false);

        let listed = service.current.instances.iter();
        let listed = Vec::from_iter(listed.map(|it| (&*it.cluster, it.healthy, it.ephemeral)));
        assert_eq!(listed, [("east", false, false)]);
        assert!(service.is_complete());
        show(&mut service, &[1, 2], false);
        assert!(service.is_urgent());
    }

    #[test]
    fn failed_details_keep_the_instances_and_are_read_again() {
        let (mut service, now) = (TrackedService::default(), Instant::now());
        show(&mut service, &[1], true);

        service.on_details(now, Err(crate::StatusError::Refused("no".to_owned())));

        assert_eq!(service.current.instances.len(), 1);
        assert!(!service.is_complete() && !service.is_urgent());
        assert_eq!(service.review_rank(now + REVIEW_AGE_MIN), Some((false, now)));
    }

    #[test]
    fn a_garbled_row_is_not_an_empty_service() {
        for clusters in [Value::Null, json!({"east": {}}), json!({"east": {"hosts": [7]}})] {
            assert!(overview(clusters).is_err());
        }
        assert!(overview(json!({})).is_ok());
    }
}
