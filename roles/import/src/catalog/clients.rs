//! Reads what each client of Nacos has registered.
//!
//! These lists have only addresses, and cost a request per client. But they stay true while `pushEnabled=false` freezes the
//! catalog, and in Nacos 3 nothing else shows a namespace that was never created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_base::output::warn;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::namespace_name;
use rollcall_protocol::nacos::{Instance, NacosService};
use serde::Deserialize;

use super::location::InstanceLocation;
use super::{SourceService, label, unless_refused};
use crate::job::{ImportJob, in_parallel};
use crate::response::decode;
use crate::response::nacos::{HostRow, PublishedRow};
use crate::routes::NacosRoute;
use crate::{Fallible, StatusError};

/// A client connects before it registers, so a new one is read again after this time.
const STARTUP_TIME: Duration = Duration::from_secs(10);
/// The time between two searches for namespaces.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
const SEARCH_PACE: ClientPace = ClientPace { age_max: Duration::from_secs(60), reviews_max: 2 };
/// The name of the problem that the list of a client is refused.
pub(super) const UNREAD_CLIENTS: &str = "some clients";
const FROZEN: &str = "pushEnabled is false in Nacos, which freezes its lists";
const ADVICE: &str = "set it to true, and stop the UDP pushes with pushVersion=java:99.0.0 and the same for go, python, c and csharp";

/// When known clients are read again, and how many of them at a time.
#[derive(Clone, Copy)]
struct ClientPace {
    age_max: Duration,
    reviews_max: usize,
}

#[derive(Default)]
struct IndexedClient {
    published: Vec<(NacosService, Instance)>,
    read_at: Option<Instant>,
    needs_second_read: bool,
    /// Why its last read was refused. It keeps its earlier list.
    refusal: Option<String>,
}

#[derive(Default)]
pub(super) struct ClientIndex {
    clients: BTreeMap<String, IndexedClient>,
    /// Whether all clients of one list were read. A later client does not reset it, or stopped instances would come back.
    has_read_all: bool,
    searched_at: Option<Instant>,
    has_warned: bool,
    /// The instances that the frozen catalog lacks. Each has caused a warning.
    added: BTreeSet<String>,
}

impl ClientIndex {
    pub(super) fn services(&self) -> impl Iterator<Item = &NacosService> {
        self.clients.values().flat_map(|it| &it.published).map(|(name, _)| name)
    }

    pub(super) fn is_search_due(&self) -> bool {
        self.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL)
    }

    /// Adds the namespaces of new clients to the source. No request starts after the deadline.
    pub(super) fn search_namespaces(
        &mut self,
        job: &ImportJob<'_>,
        deadline: Option<Instant>,
    ) -> Fallible {
        let result = match job.source.find(NacosRoute::Clients, &[]) {
            Ok(Some(ids)) => self.refresh(job, ids, SEARCH_PACE, deadline),
            other => other.map(drop),
        };
        if !result.as_ref().is_err_and(StatusError::is_transient) {
            self.searched_at = Some(Instant::now());
        }
        result
    }

    /// Keeps the lists recent enough to correct a frozen catalog. No request starts after the deadline.
    pub(super) fn follow_instances(
        &mut self,
        job: &ImportJob<'_>,
        deadline: Option<Instant>,
    ) -> Fallible {
        let Some(ids) = job.source.find(NacosRoute::Clients, &[])? else {
            return Err(StatusError::Refused(format!("{FROZEN}; {ADVICE}")));
        };
        if !std::mem::replace(&mut self.has_warned, true) {
            warn(&format!(
                "{FROZEN}, so health, offline states, weights and metadata cannot be followed, and removals can be late; {ADVICE}"
            ));
        }
        let pace = ClientPace { age_max: job.args.grace / 3, reviews_max: usize::MAX };
        self.refresh(job, ids, pace, deadline)
    }

    fn refresh(
        &mut self,
        job: &ImportJob<'_>,
        ids: Vec<String>,
        pace: ClientPace,
        deadline: Option<Instant>,
    ) -> Fallible {
        let ids = BTreeSet::from_iter(ids);
        self.clients.retain(|id, _| ids.contains(id.as_str()));
        for id in ids {
            self.clients.entry(id).or_default();
        }
        let (due, mut result) = (self.due(Instant::now(), pace), Ok(()));
        let results = in_parallel(&due, |id| {
            job.check_running()?;
            let has_time = deadline.is_none_or(|at| Instant::now() < at);
            has_time.then(|| read_published(job, id)).transpose()
        });
        for (id, read) in results {
            match (read, self.clients.get_mut(id)) {
                (Ok(Some(published)), Some(client)) => {
                    for (name, _) in &published {
                        job.source.add_namespace(&name.namespace);
                    }
                    client.refusal = None;
                    client.needs_second_read = self.has_read_all && client.read_at.is_none();
                    (client.published, client.read_at) = (published, Some(Instant::now()));
                }
                (Err(error), Some(client)) if !error.is_transient() => {
                    client.refusal = Some(error.to_string());
                    (client.read_at, client.needs_second_read) = (Some(Instant::now()), true);
                }
                (Err(error), _) => result = Err(error),
                _ => {}
            }
        }
        self.has_read_all |=
            self.clients.values().all(|it| it.read_at.is_some() && it.refusal.is_none());
        let refusal = self.clients.values().find_map(|it| it.refusal.clone());
        result?;
        let read = refusal.map_or(Ok(()), |it| Err(StatusError::Refused(it)));
        unless_refused(job, UNREAD_CLIENTS, read).map(drop)
    }

    /// The new clients, and then those with the oldest lists.
    fn due(&self, now: Instant, pace: ClientPace) -> Vec<String> {
        let (mut due, mut reviews) = (Vec::new(), Vec::new());
        for (id, client) in &self.clients {
            match client.read_at {
                None => due.push(id.clone()),
                Some(at) if client.needs_second_read && now - at >= STARTUP_TIME => {
                    due.push(id.clone())
                }
                Some(at) if now - at >= pace.age_max => reviews.push((at, id)),
                Some(_) => {}
            }
        }
        reviews.sort();
        due.extend(reviews.into_iter().take(pace.reviews_max).map(|(_, id)| id.clone()));
        due
    }

    /// Gives the services of a frozen catalog the instances that the clients have.
    pub(super) fn correct_all(
        &mut self,
        services: &mut BTreeMap<DataInfoId, Arc<SourceService>>,
        unread_namespaces: &BTreeSet<String>,
    ) {
        let mut published = BTreeMap::<_, Vec<_>>::new();
        for (name, instance) in self.clients.values().flat_map(|it| &it.published) {
            published.entry(name.id()).or_default().push(instance);
        }
        let before = std::mem::take(&mut self.added);
        for (id, service) in services {
            if unread_namespaces.contains(&service.name.namespace) {
                continue;
            }
            let published = published.remove(id).unwrap_or_default();
            let instances = &mut Arc::make_mut(service).instances;
            for added in correct(instances, &published, self.has_read_all) {
                self.added.insert(format!(
                    "{} at {}:{}",
                    label(id),
                    added.ip_as_sent(),
                    added.port
                ));
            }
        }
        for name in self.added.difference(&before) {
            warn(&format!(
                "{name} is copied without its weight, metadata and offline state: {FROZEN}"
            ));
        }
    }
}

/// Corrects a frozen list, and returns the instances that it lacked. Only complete knowledge of the clients removes any.
fn correct<'a>(
    frozen: &'a mut Vec<Instance>,
    published: &[&Instance],
    is_complete: bool,
) -> &'a [Instance] {
    let living = BTreeSet::from_iter(published.iter().copied().map(InstanceLocation::of));
    frozen.retain(|it| !is_complete || living.contains(&InstanceLocation::of(it)));
    let mut listed = BTreeSet::from_iter(frozen.iter().map(InstanceLocation::of));
    let kept = frozen.len();
    let added = published.iter().copied().filter(|it| listed.insert(InstanceLocation::of(it)));
    frozen.extend(added.cloned());
    &frozen[kept..]
}

fn read_published(job: &ImportJob<'_>, id: &str) -> Fallible<Vec<(NacosService, Instance)>> {
    match job.source.get(NacosRoute::Published, &[("clientId", id)])? {
        None => Ok(Vec::new()),
        Some(listed) => published_in(id, listed),
    }
}

fn published_in(id: &str, listed: Vec<PublishedRow>) -> Fallible<Vec<(NacosService, Instance)>> {
    let mut published = Vec::new();
    for row in listed {
        let name = NacosService {
            namespace: namespace_name(&row.namespace).to_owned(),
            group: row.group,
            name: row.service_name,
        };
        decode::<HostRow>(&row.registered_instance)?;
        // An address that Rollcall cannot list must not hold up the others.
        if let Ok(mut instance) = Instance::deserialize(&row.registered_instance) {
            instance.ephemeral = !id.ends_with("#false");
            published.push((name, instance));
        }
    }
    Ok(published)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::response::sample;

    #[test]
    fn a_frozen_list_follows_the_clients_and_keeps_its_metadata() {
        let [stays, bare, stops, starts] =
            ["10.0.0.1:80?v=2", "10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"]
                .map(|it| Instance::parse(it).expect("a valid sample"));
        for (is_complete, expected) in
            [(true, vec![&stays, &starts]), (false, vec![&stays, &stops, &starts])]
        {
            let mut frozen = vec![stays.clone(), stops.clone()];

            let added = correct(&mut frozen, &[&bare, &starts, &starts], is_complete);

            assert_eq!(Vec::from_iter(added), [&starts]);
            assert_eq!(Vec::from_iter(&frozen), expected);
        }
    }

    #[test]
    fn the_id_of_a_client_shows_whether_its_instances_are_persistent() {
        let instance = json!({"ip": "10.0.0.1", "port": 80, "cluster": "east"});
        let listed = json!([{"namespace": "prod", "group": "G", "serviceName": "db", "registeredInstance": instance}]);
        for (id, is_ephemeral) in [("10.0.0.1:80#false", false), ("17_10.0.0.1_5000", true)] {
            let (_, instance) =
                published_in(id, sample(listed.clone())).expect("a valid sample").remove(0);
            assert_eq!((&*instance.cluster, instance.ephemeral), ("east", is_ephemeral));
        }
    }
}
