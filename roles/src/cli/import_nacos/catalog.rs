//! Reads the services of Nacos. Only its catalog has the disabled instances and the true health.
//!
//! One request per namespace shows which services have changed, and only those are read in full.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use rollcall_core::limits;
use rollcall_core::migration::ledger::fingerprint;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::settings::InstanceCheck;
use rollcall_core::protocol::nacos::tools::{grouped_name, namespace_name};
use rollcall_core::protocol::nacos::{Instance, NacosService, ServiceSettings};
use serde::Deserialize;
use serde_json::Value;

use super::Fallible;
use super::job::{ImportJob, in_parallel, rows, text};
use super::tally::{CopyOutcome, ItemKind};

/// The state of Nacos after one round.
pub(super) struct NacosCatalog {
    pub(super) read_at: Instant,
    /// The rows of the created namespaces.
    pub(super) namespaces: Vec<Value>,
    pub(super) services: BTreeMap<DataInfoId, Arc<SourceService>>,
    /// Whether every service could be read, so that what is missing was removed.
    pub(super) is_complete: bool,
}

pub(super) struct SourceService {
    pub(super) name: NacosService,
    pub(super) settings: ServiceSettings,
    pub(super) instances: Vec<Instance>,
    stamp: u64,
    read_at: Instant,
}

/// A service in the list of its namespace.
struct ServiceOverview {
    name: NacosService,
    clusters: Vec<String>,
    stamp: u64,
}

/// The name of a service in messages.
pub(super) fn label(id: &DataInfoId) -> String {
    format!("{}/{}", namespace_name(id.instance_id()), grouped_name(id))
}

impl NacosCatalog {
    pub(super) fn read(job: &ImportJob<'_>, previous: Option<&Self>) -> Fallible<Self> {
        job.source.check()?;
        let namespaces = job.source.namespaces()?;
        let (mut services, mut done) = (BTreeMap::new(), 0);
        let (mut overviews, mut failures) = (Vec::new(), Vec::new());
        for (namespace, listed) in in_parallel(&Vec::from_iter(namespaces.ids), |it| list(job, it))
        {
            // A namespace that cannot be listed keeps its services.
            let kept = previous
                .filter(|_| listed.is_err())
                .into_iter()
                .flat_map(|it| &it.services);
            let kept = kept.filter(|(_, it)| it.name.namespace == *namespace);
            services.extend(kept.map(|(id, it)| (id.clone(), Arc::clone(it))));
            failures.push((
                format!("{namespace}/*"),
                listed.map(|it| overviews.extend(it)).err(),
            ));
        }
        let known = |it: &ServiceOverview| previous?.services.get(&it.name.id());

        for batch in overviews.chunks(10 * limits::IMPORT_BATCH_ITEMS) {
            for (overview, read) in in_parallel(batch, |it| it.read(job, known(it))) {
                let (id, service) = (overview.name.id(), read.as_ref().ok().or(known(overview)));
                services.extend(service.map(|it| (id.clone(), Arc::clone(it))));
                match read {
                    Err(error) if error.is_transient() => return Err(error),
                    // Its last instance may have left since the list was read.
                    Err(_)
                        if known(overview).is_some_and(|it| {
                            it.read_at.elapsed() < 2 * limits::IMPORT_REVIEW_INTERVAL
                        }) => {}
                    read => failures.push((label(&id), read.err())),
                }
            }
            done += batch.len();
            if previous.is_none() {
                job.tally.progress("services", done, overviews.len());
            }
        }
        job.source.check()?;
        let is_complete = failures.iter().all(|(_, error)| error.is_none());
        for (name, error) in failures {
            match error {
                Some(error) => {
                    job.tally
                        .record(ItemKind::Live, &name, CopyOutcome::of(Err(error))?)
                }
                None => job.tally.forget(ItemKind::Live, &name),
            }
        }
        Ok(Self {
            read_at: Instant::now(),
            namespaces: namespaces.created,
            services,
            is_complete,
        })
    }
}

fn list(job: &ImportJob<'_>, namespace: &str) -> Fallible<Vec<ServiceOverview>> {
    let listed = job.source.get_all(
        "ns/catalog/services",
        &[("withInstances", "true"), ("namespaceId", namespace)],
    )?;
    let overviews = rows(&listed)?.iter().map(|row| ServiceOverview {
        name: NacosService {
            namespace: namespace.to_owned(),
            group: text(&row["groupName"]).to_owned(),
            name: text(&row["serviceName"]).to_owned(),
        },
        clusters: row["clusterMap"]
            .as_object()
            .into_iter()
            .flat_map(|it| it.keys().cloned())
            .collect(),
        stamp: fingerprint(&[&row.to_string()]),
    });
    Ok(overviews.collect())
}

impl ServiceOverview {
    fn read(
        &self,
        job: &ImportJob<'_>,
        known: Option<&Arc<SourceService>>,
    ) -> Fallible<Arc<SourceService>> {
        let (id, known) = (self.name.id(), known.filter(|it| it.stamp == self.stamp));
        let grouped = grouped_name(&id);
        let names = [
            ("namespaceId", &*self.name.namespace),
            ("serviceName", &*grouped),
        ];
        if let Some(known) =
            known.filter(|it| it.read_at.elapsed() < limits::IMPORT_REVIEW_INTERVAL)
        {
            return Ok(Arc::clone(known));
        }
        let instances = self.read_instances(job, names)?;
        let (settings, unsupported) = settings_in(&job.source.get("ns/catalog/service", &names)?);
        let why =
            (!unsupported.is_empty()).then(|| format!("not supported: {}", unsupported.join(", ")));
        job.tally
            .set_problem(ItemKind::Settings, &format!("{}, in part", label(&id)), why);
        Ok(Arc::new(SourceService {
            name: self.name.clone(),
            settings,
            instances,
            stamp: self.stamp,
            read_at: Instant::now(),
        }))
    }

    fn read_instances(
        &self,
        job: &ImportJob<'_>,
        [namespace, service]: [(&str, &str); 2],
    ) -> Fallible<Vec<Instance>> {
        let (mut instances, mut invalid) = (Vec::new(), None);
        for cluster in &self.clusters {
            let listed = job.source.get_all(
                "ns/catalog/instances",
                &[namespace, service, ("clusterName", cluster)],
            )?;
            for row in rows(&listed["list"])? {
                match Instance::deserialize(row) {
                    Ok(mut instance) => {
                        // Rollcall generates the same id.
                        instance.id = instance
                            .id
                            .take()
                            .filter(|id| *id != instance.id_in(service.1));
                        instances.push(instance);
                    }
                    Err(error) => invalid = Some(error),
                }
            }
        }
        job.tally.set_problem(
            ItemKind::Live,
            &format!("{}, in part", label(&self.name.id())),
            invalid,
        );
        instances.sort_by_cached_key(Instance::to_string);
        Ok(instances)
    }
}

/// The settings in the detail of a service, and what they leave out.
fn settings_in(detail: &Value) -> (ServiceSettings, Vec<&'static str>) {
    let (service, mut unsupported) = (&detail["service"], Vec::new());
    let metadata = service["metadata"].as_object().into_iter().flatten();
    let mut settings = ServiceSettings {
        protect_threshold: service["protectThreshold"]
            .as_f64()
            .unwrap_or_default()
            .clamp(0.0, 1.0),
        metadata: metadata
            .map(|(key, value)| (key.clone(), text(value).to_owned()))
            .collect(),
        checks: BTreeMap::new(),
    };
    if !["", "none"].contains(&text(&service["selector"]["type"])) {
        unsupported.push("the selector");
    }
    for cluster in detail["clusters"].as_array().into_iter().flatten() {
        let checker = &cluster["healthChecker"];
        let is_plain = cluster["useIPPort4Check"] != false && text(&checker["headers"]).is_empty();
        match InstanceCheck::parse(&checker.to_string()) {
            Ok(InstanceCheck::Tcp) if is_plain => {}
            Ok(check) if is_plain || check == InstanceCheck::None => drop(settings.checks.insert(text(&cluster["name"]).to_owned(), check)),
            _ => unsupported.push("the type, port or headers of a health check, which becomes a TCP check of the instance's port"),
        }
        if cluster["metadata"]
            .as_object()
            .is_some_and(|it| !it.is_empty())
        {
            unsupported.push("the metadata of a cluster");
        }
    }
    (settings, unsupported)
}
