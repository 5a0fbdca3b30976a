//! Reads the services of Nacos. Only its catalog has the disabled instances and the true health.
//!
//! One request per namespace, the overview, has all instances. The details of a service are read when it is new or has changed,
//! and otherwise at a fixed rate, so neither the load on Nacos nor the age of the lists grows with the number of services.

mod clients;
mod location;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::{grouped_name, namespace_name};
use rollcall_protocol::nacos::{Instance, NacosService, ServiceSettings};
use serde_json::Value;

use super::Fallible;
use super::job::{ImportJob, in_parallel};
use super::response::decode;
use super::response::nacos::{NamespaceRow, OverviewRow, PushSwitch};
use super::routes::NacosRoute;
use super::tally::ItemKind;
use clients::{ClientIndex, UNREAD_CLIENTS};
use service::{ServiceOverview, TrackedService};

/// The time between two rounds, for each request that every round sends.
const PAUSE_PER_REQUEST: Duration = Duration::from_millis(167);
/// The time between two rounds, for each instance in the overviews.
const PAUSE_PER_INSTANCE: Duration = Duration::from_micros(200);
/// The number of instances above which rounds get no rarer.
const PACED_INSTANCES_MAX: usize = 15_000;
/// The rate of requests for services that show no change.
const REVIEWS_PER_SECOND: f64 = 4.0;
/// For how long a round starts requests for details, or for clients. The first round has no limit.
const STEP_TIME_MAX: Duration = Duration::from_secs(1);
/// The age at which the first round reads its overviews again.
const FIRST_OVERVIEW_AGE_MAX: Duration = Duration::from_secs(5);
/// How long the catalog may stay frozen after the pushes are turned on.
const THAW_TIME: Duration = Duration::from_secs(5);
/// A major version that no client has. As `pushVersion`, it ends the UDP pushes.
const UNREACHED_VERSION: u32 = 99;

/// The state of Nacos after one round.
pub(super) struct NacosCatalog {
    /// When the overviews arrived.
    pub(super) read_at: Instant,
    /// The rows of the created namespaces.
    pub(super) namespaces: Vec<NamespaceRow>,
    pub(super) services: BTreeMap<DataInfoId, Arc<SourceService>>,
    /// The namespaces that this round could not list. They keep the services of earlier rounds.
    pub(super) unread_namespaces: BTreeSet<String>,
    /// Whether every service could be read, so that what is missing was removed.
    pub(super) is_complete: bool,
    /// Whether Nacos has stopped updating its catalog, so that only addresses can be followed.
    pub(super) is_frozen: bool,
    /// Whether Nacos sends lists to 1.x clients, which accept them even after they have moved.
    pub(super) has_udp_pushes: bool,
    /// Whether a restarted command is still reading the details. Persistent instances can then pass for ephemeral ones.
    pub(super) is_preliminary: bool,
}

#[derive(Clone, Default)]
pub(super) struct SourceService {
    pub(super) name: NacosService,
    /// `None` until they have been read.
    pub(super) settings: Option<ServiceSettings>,
    pub(super) instances: Vec<Instance>,
    /// Whether its details have been read since it last changed.
    pub(super) is_complete: bool,
}

#[derive(Default)]
pub(super) struct CatalogReader {
    services: BTreeMap<DataInfoId, TrackedService>,
    unread_namespaces: BTreeSet<String>,
    clients: ClientIndex,
    /// The last switches that could be read.
    switches: Value,
    /// When the catalog was last found frozen, until it has thawed.
    frozen_at: Option<Instant>,
    reviewed_at: Option<Instant>,
    due_at: Option<Instant>,
    has_read_all: bool,
    /// Whether the first details are spread over several rounds, until all have been requested.
    is_resuming: bool,
}

/// The name of a service in messages.
pub(super) fn label(id: &DataInfoId) -> String {
    format!("{}/{}", namespace_name(id.instance_id()), grouped_name(id))
}

impl NacosCatalog {
    /// Whether the namespace of a service was listed.
    pub(super) fn has_namespace_of(&self, id: &DataInfoId) -> bool {
        !self.unread_namespaces.contains(namespace_name(id.instance_id()))
    }
}

impl CatalogReader {
    /// A reader whose first lists do not wait for all details, because consumers already depend on the placeholders.
    pub(super) fn resuming() -> Self {
        Self { is_resuming: true, ..Self::default() }
    }

    pub(super) fn is_due(&self) -> bool {
        self.due_at.is_none_or(|at| at <= Instant::now())
    }

    /// Runs a round. The first one reads the details of every service, unless the reader is resuming.
    pub(super) fn read(&mut self, job: &ImportJob<'_>) -> Fallible<Arc<NacosCatalog>> {
        if !self.has_read_all {
            job.source.check()?;
        }
        let mut read = self.round(job);
        let is_old = |it: &NacosCatalog| it.read_at.elapsed() > FIRST_OVERVIEW_AGE_MAX;
        if !self.has_read_all && read.as_ref().is_ok_and(is_old) {
            read = self.round(job);
        }
        if let Err(error) = job.source.check() {
            if job.source.leads_to_rollcall() {
                self.forget_all(job);
            }
            return Err(error);
        }
        self.has_read_all |= read.is_ok();
        read.map(Arc::new)
    }

    /// Drops what may have come from Rollcall itself.
    fn forget_all(&mut self, job: &ImportJob<'_>) {
        for service in self.services.values() {
            service.forget_problems(job);
        }
        for namespace in &self.unread_namespaces {
            job.tally.forget(ItemKind::Live, &format!("{namespace}/*"));
        }
        *self = Self::default();
    }

    fn round(&mut self, job: &ImportJob<'_>) -> Fallible<NacosCatalog> {
        let (started, version) = (Instant::now(), job.source.major_version()?);
        self.read_switches(job)?;
        let is_frozen = version >= 2 && is_push_disabled(&self.switches);
        self.read_clients(job, is_frozen)?;

        let namespaces = job.source.namespaces()?;
        let ids = Vec::from_iter(namespaces.ids);
        let instances = self.services.values().map(|it| it.current.instances.len());
        self.due_at = Some(started + round_interval(ids.len(), instances.sum()));
        self.read_overviews(job, &ids)?;
        let read_at = Instant::now();
        self.read_details(job)?;
        self.is_resuming &= self.services.values().any(TrackedService::is_urgent);

        let mut services =
            self.services.iter().map(|(id, it)| (id.clone(), Arc::clone(&it.current))).collect();
        if self.frozen_at.is_some() {
            self.clients.correct_all(&mut services, &self.unread_namespaces);
        }
        Ok(NacosCatalog {
            read_at,
            namespaces: namespaces.created,
            services,
            unread_namespaces: self.unread_namespaces.clone(),
            is_complete: self.unread_namespaces.is_empty()
                && self.services.values().all(TrackedService::is_complete),
            is_frozen,
            has_udp_pushes: !job.source.lacks_udp() && has_udp_pushes(&self.switches, version),
            is_preliminary: self.is_resuming,
        })
    }

    fn step_deadline(&self) -> Option<Instant> {
        self.has_read_all.then(|| Instant::now() + STEP_TIME_MAX)
    }

    fn details_deadline(&self) -> Option<Instant> {
        (self.has_read_all || self.is_resuming).then(|| Instant::now() + STEP_TIME_MAX)
    }

    fn read_switches(&mut self, job: &ImportJob<'_>) -> Fallible {
        let read = job
            .source
            .get(NacosRoute::Switches, &[])
            .and_then(|it| decode::<PushSwitch>(&it).map(|_| it));
        if let Some(switches) = unless_refused(job, "a catalog that may be frozen", read)? {
            self.switches = switches;
        }
        Ok(())
    }

    fn read_clients(&mut self, job: &ImportJob<'_>, is_frozen: bool) -> Fallible {
        if is_frozen && self.frozen_at.replace(Instant::now()).is_none() {
            // What the search for namespaces has read is too old to correct a list.
            self.clients = ClientIndex::default();
        }
        self.frozen_at = self.frozen_at.filter(|at| at.elapsed() < THAW_TIME);
        let deadline = self.step_deadline();
        if self.frozen_at.is_some() {
            return self.clients.follow_instances(job, deadline);
        }
        if job.source.namespaces()?.has_all_used {
            job.tally.forget(ItemKind::Live, UNREAD_CLIENTS);
        } else if self.clients.is_search_due() {
            let read = self.clients.search_namespaces(job, deadline);
            unless_refused(job, "namespaces that were never created", read)?;
        }
        Ok(())
    }

    fn read_overviews(&mut self, job: &ImportJob<'_>, namespaces: &[String]) -> Fallible {
        let mut overviews = BTreeMap::new();
        for (namespace, read) in in_parallel(namespaces, |it| list(job, it)) {
            if let Some(listed) = unless_refused(job, &format!("{namespace}/*"), read)? {
                overviews.extend(listed.into_iter().map(|it| (it.name.id(), it)));
                self.unread_namespaces.remove(namespace);
            } else {
                self.unread_namespaces.insert(namespace.clone());
            }
        }
        let is_unread = |name: &NacosService| self.unread_namespaces.contains(&name.namespace);
        if self.frozen_at.is_some() {
            for name in self.clients.services().filter(|it| !is_unread(it)) {
                overviews.entry(name.id()).or_insert_with(|| ServiceOverview::empty(name.clone()));
            }
        }
        self.services.retain(|id, it| {
            let stays = overviews.contains_key(id) || is_unread(&it.current.name);
            if !stays {
                it.forget_problems(job);
            }
            stays
        });
        for (id, overview) in overviews {
            let service = self.services.entry(id).or_default();
            if service.on_overview(overview) {
                service.report_problems(job, false);
            }
        }
        Ok(())
    }

    fn read_details(&mut self, job: &ImportJob<'_>) -> Fallible {
        let (due, deadline) = (self.due_services(Instant::now()), self.details_deadline());
        let mut done = 0;
        for batch in due.chunks(10 * limits::IMPORT_BATCH_ITEMS) {
            let results = in_parallel(batch, |id| {
                job.check_running()?;
                let has_time = deadline.is_none_or(|at| Instant::now() < at);
                let service = self.services.get(id).filter(|_| has_time);
                service.map(|it| it.read_details(job)).transpose()
            });
            for (id, read) in results {
                match (read.transpose(), self.services.get_mut(id)) {
                    (Some(Err(error)), _)
                        if job.is_stopping() || (error.is_transient() && !self.has_read_all) =>
                    {
                        return Err(error);
                    }
                    (Some(read), Some(service)) => {
                        service.on_details(Instant::now(), read);
                        service.report_problems(job, !self.has_read_all);
                    }
                    _ => {}
                }
            }
            done += batch.len();
            if deadline.is_none() {
                job.tally.progress("services", done, due.len());
            }
        }
        Ok(())
    }

    /// The services that lack details, and then as many reviews as the rate allows.
    fn due_services(&mut self, now: Instant) -> Vec<DataInfoId> {
        let urgent = self.services.iter().filter(|(_, it)| it.is_urgent());
        let mut due = Vec::from_iter(urgent.map(|(id, _)| id.clone()));
        let elapsed = now - self.reviewed_at.replace(now).unwrap_or(now);
        let earned = (elapsed.as_secs_f64() * REVIEWS_PER_SECOND) as usize;
        let mut requests = earned.min(limits::IMPORT_REQUESTS_MAX);
        let services = self.services.iter();
        let mut reviews =
            Vec::from_iter(services.filter_map(|(id, it)| Some((it.review_rank(now)?, id, it))));
        reviews.sort_by_key(|(rank, ..)| *rank);
        for (_, id, service) in reviews {
            if requests == 0 {
                break;
            }
            requests = requests.saturating_sub(service.review_requests());
            due.push(id.clone());
        }
        due
    }
}

fn list(job: &ImportJob<'_>, namespace: &str) -> Fallible<Vec<ServiceOverview>> {
    let listed: Vec<OverviewRow> =
        job.source.get_all(NacosRoute::Overview, &[("namespaceId", namespace)])?;
    listed.into_iter().map(|row| ServiceOverview::parse(namespace, row)).collect()
}

/// Records a refusal as a problem of the instances of `name`. An unavailable server ends the round.
pub(super) fn unless_refused<T>(
    job: &ImportJob<'_>,
    name: &str,
    read: Fallible<T>,
) -> Fallible<Option<T>> {
    match read {
        Err(error) if error.is_transient() => Err(error),
        read => {
            if read.is_err() {
                // A refusal by Rollcall, after a switch of the address, is not a problem of the copy.
                job.source.check()?;
            }
            job.tally.set_problem(ItemKind::Live, name, read.as_ref().err());
            Ok(read.ok())
        }
    }
}

fn is_push_disabled(switches: &Value) -> bool {
    decode::<PushSwitch>(switches).is_ok_and(|it| !it.push_enabled)
}

/// Besides the overviews, a round reads the switches and the state.
fn round_interval(namespaces: usize, instances: usize) -> Duration {
    let for_requests = PAUSE_PER_REQUEST.mul_f64((namespaces + 2) as f64);
    for_requests.max(PAUSE_PER_INSTANCE.mul_f64(instances.min(PACED_INSTANCES_MAX) as f64))
}

fn has_udp_pushes(switches: &Value, version: u32) -> bool {
    let is_reached = |(name, value): (&String, &Value)| {
        let major = value.as_str().and_then(|it| it.split('.').next()?.parse::<u32>().ok());
        // Nacos 1 has no way to change the version for C#.
        let is_fixed = version < 2 && name == "pushCSharpVersion";
        name.starts_with("push")
            && name.contains("Version")
            && !is_fixed
            && major.is_some_and(|it| it < UNREACHED_VERSION)
    };
    !is_push_disabled(switches) && switches.as_object().into_iter().flatten().any(is_reached)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::response::sample;

    #[test]
    fn a_restart_waits_for_all_clients_but_not_for_all_details() {
        assert!(CatalogReader::default().details_deadline().is_none());
        assert!(CatalogReader::resuming().details_deadline().is_some());
        assert!(CatalogReader::resuming().step_deadline().is_none());
    }

    #[test]
    fn udp_pushes_go_on_while_a_client_reaches_one_of_the_versions() {
        for (switches, version, expected) in [
            (json!({"pushJavaVersion": "99.0.0", "pushGoVersion": "0.1.0"}), 2, true),
            (json!({"pushEnabled": false, "pushGoVersion": "0.1.0"}), 2, false),
            (json!({"pushVersionOfGo": "0.1.0"}), 3, true),
            (json!({"pushVersionOfGo": "99.0.0"}), 3, false),
            (json!({"pushCSharpVersion": "0.9.0"}), 2, true),
            (json!({"pushCSharpVersion": "0.9.0"}), 1, false),
        ] {
            assert_eq!(has_udp_pushes(&switches, version), expected, "{switches}");
        }
    }

    #[test]
    fn unchanged_services_are_reviewed_in_turn_at_a_fixed_rate() {
        let (mut reader, start) = (CatalogReader::default(), Instant::now());
        for number in 0..100 {
            let id = DataInfoId::new(&number.to_string(), "", "");
            reader.services.insert(id, TrackedService::default());
        }
        let mut round = |second| {
            let now = start + Duration::from_secs(second);
            let due = reader.due_services(now);
            for id in &due {
                let details = service::ServiceDetails {
                    settings: sample(json!({"service": {}})),
                    instances: Vec::new(),
                };
                reader
                    .services
                    .get_mut(id)
                    .expect("a tracked service")
                    .on_details(now, Ok(details));
            }
            due
        };
        assert_eq!(round(0).len(), 100);
        assert_eq!(round(4).len(), 0);

        let rounds = Vec::from_iter((5..30).map(round));

        assert!(rounds.iter().all(|it| it.len() == 4));
        assert_eq!(BTreeSet::from_iter(rounds.concat()).len(), 100);
    }
}
