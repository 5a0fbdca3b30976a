//! Keeps the placeholders in Rollcall: reads its lists, asks the mirror, and sends the leases.
//!
//! Thousands of renewals fall due together, and a switch changes every list. Each round does only a part of such work, so that
//! a provider that starts or stops meanwhile does not wait for all of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rollcall_base::admin_api::access::KeyDescription;
use rollcall_base::admin_api::history::ChangeHistory;
use rollcall_base::admin_api::instances::{InstanceJson, InstanceList};
use rollcall_base::admin_api::services::ServiceList;
use rollcall_base::admin_client::escaped;
use rollcall_base::config::MaskedString;
use rollcall_base::output::{report, warn};
use rollcall_core::limits;
use rollcall_core::migration::mirror::{ListedInstance, Mirror, MoveProgress, PlaceholderLease};
use rollcall_io::clock::Clock;
use rollcall_meta_core::auth::closed;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::nacos::placeholder::KEY;
use serde_json::Value;

use super::Fallible;
use super::catalog::{NacosCatalog, label};
use super::job::{ImportJob, in_parallel, in_parallel_for};
use super::response::decode;
use super::tally::ItemKind;
use super::target::{query, service_query};

/// The least age of the catalog that causes a warning.
const SLOW_AGE_MIN: Duration = Duration::from_secs(5);
/// For how long a round starts reads of changed lists.
const READ_TIME_MAX: Duration = Duration::from_secs(1);
/// For how long a round starts leases.
const SEND_TIME_MAX: Duration = Duration::from_secs(1);
/// The time between two searches for changed lists while leases are waiting. Each search lists all services.
const BUSY_SEARCH_INTERVAL: Duration = Duration::from_secs(4);
/// What each thousand placeholders add to a lease.
const RESERVE_PER_THOUSAND: Duration = Duration::from_secs(60);
/// With the longest grace period, a lease must not exceed an hour.
const RESERVE_MAX: Duration = Duration::from_secs(540);

pub(super) struct PlaceholderKeeper {
    mirror: Mirror,
    /// `NAME:SECRET` of that key, if the registry has keys.
    credential: Option<MaskedString>,
    /// When the key was last created.
    credential_at: Instant,
    /// Whether a node has refused it in the last round.
    is_credential_refused: AtomicBool,
    /// The version of each list that the mirror has seen.
    versions: BTreeMap<DataInfoId, String>,
    /// The changed lists that are still to be read, each with its version unless it is gone.
    unread: Vec<(DataInfoId, Option<String>)>,
    /// When they were found.
    searched_at: Instant,
    /// Since when every round has left leases unsent.
    behind_since: Option<Instant>,
    /// The time of each removal in the history that the mirror has seen.
    removals: BTreeMap<(DataInfoId, String), u64>,
    started_at: Instant,
    catalog_at: Option<Instant>,
    /// When the catalog was last too old, until the end of that is reported.
    slow_at: Option<Instant>,
}

impl PlaceholderKeeper {
    /// Takes over the placeholders that Rollcall has.
    pub(super) fn start(job: &ImportJob<'_>) -> Fallible<Self> {
        let mut keeper = Self {
            mirror: Mirror::new(job.args.grace),
            credential: None,
            credential_at: Instant::now(),
            is_credential_refused: AtomicBool::new(false),
            versions: BTreeMap::new(),
            unread: Vec::new(),
            searched_at: Instant::now(),
            behind_since: None,
            removals: BTreeMap::new(),
            started_at: Instant::now(),
            catalog_at: None,
            slow_at: None,
        };
        keeper.read_lists(job, true)?;
        Ok(keeper)
    }

    pub(super) fn has_placeholders(&self) -> bool {
        self.mirror.placeholder_count() > 0
    }

    pub(super) fn progress(&self) -> MoveProgress {
        self.mirror.progress()
    }

    /// Whether the last round has left work for the next.
    pub(super) fn has_backlog(&self) -> bool {
        self.behind_since.is_some() || !self.unread.is_empty()
    }

    /// Returns whether all instances of Nacos were sent.
    pub(super) fn round(
        &mut self,
        job: &ImportJob<'_>,
        catalog: Option<&NacosCatalog>,
    ) -> Fallible<bool> {
        // Renewals go on while the lists cannot be read.
        let read = self.read_lists(job, false);
        if job.source.leads_to_rollcall() {
            // The address of Nacos was switched, so its clients are on their way.
            self.mirror.on_nacos(Clock::monotonic(), &BTreeMap::new());
        } else if let Some(catalog) = catalog {
            self.on_catalog(job, catalog);
            self.report_age(job, catalog.read_at.elapsed());
        } else {
            self.report_age(job, self.started_at.elapsed());
        }
        let mut due = self.mirror.due(Clock::monotonic());
        add_reserve(&mut due, self.mirror.placeholder_count());
        let batch = &due[..due.len().min(limits::PLACEHOLDER_REQUESTS_PER_ROUND)];
        let mut started = self.behind_since.take().unwrap_or_else(Instant::now);
        let before = self.progress();
        let sent = self.send_first(job, batch);
        let read = read.and(self.confirm_losses(job, &before));
        let has_sent_all = sent? == due.len();
        if started.elapsed() > job.args.grace / 2 {
            started = Instant::now();
            warn(
                "renewing the placeholders takes over half of the grace period; give Rollcall and this command more CPU, or use a longer --grace",
            );
        }
        self.behind_since = (!has_sent_all).then_some(started);
        read.map(|()| catalog.is_some() && has_sent_all)
    }

    /// Reads the lists of newly lost instances at once. During a switch, a client may have arrived in a list that is still unread.
    fn confirm_losses(&mut self, job: &ImportJob<'_>, before: &MoveProgress) -> Fallible {
        let services = services_with_new_losses(before, &self.progress());
        for (id, listed) in in_parallel(&services, |id| read_list(job, id)) {
            // A service whose name Rollcall refuses has no list.
            match listed {
                Ok(listed) => drop(self.mirror.on_rollcall(Clock::monotonic(), id, &listed)),
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn on_catalog(&mut self, job: &ImportJob<'_>, catalog: &NacosCatalog) {
        if self.catalog_at.replace(catalog.read_at) == Some(catalog.read_at) {
            return;
        }
        let lists = catalog.services.iter().map(|(id, it)| (id, &it.instances[..]));
        // The time since Nacos sent the lists is part of the grace period, but must leave the clients time to move.
        let listed_at = Clock::monotonic() - catalog.read_at.elapsed().min(job.args.grace / 10);
        self.mirror
            .on_partial_nacos(listed_at, &lists.collect(), |id| catalog.has_namespace_of(id));
    }

    /// Warns once of a slow Nacos, although each of its lists is recent when it arrives.
    fn report_age(&mut self, job: &ImportJob<'_>, age: Duration) {
        let age_max = (job.args.grace / 3).max(SLOW_AGE_MIN);
        if age > age_max {
            if self.slow_at.replace(Instant::now()).is_none() {
                warn(&format!(
                    "Nacos is slow or unreachable: no list has been read for {} s, so the placeholders stay",
                    age.as_secs()
                ));
            }
        } else if self.slow_at.take_if(|at| at.elapsed() > 2 * age_max).is_some() {
            report("the lists of Nacos arrive in time again");
        }
    }

    /// Sends as many leases as a round has time for, and returns their number.
    fn send_first(&mut self, job: &ImportJob<'_>, leases: &[PlaceholderLease]) -> Fallible<usize> {
        // The key may have been removed or replaced. A new one needs time to reach all nodes.
        let was_refused = std::mem::take(self.is_credential_refused.get_mut());
        if was_refused && self.credential_at.elapsed() >= limits::IMPORT_SHORT_TIMEOUT {
            self.credential = None;
        }
        let is_closed = || -> Fallible<bool> {
            Ok(!job.target.keys()?.is_empty()
                || was_refused && job.target.values()?.contains_key(&closed::record_id()))
        };
        if self.credential.is_none() && !leases.is_empty() && is_closed()? {
            let key =
                job.target.post(&format!("/api/access/add?name={KEY}&publish=*"), &Value::Null)?;
            let key: KeyDescription = decode(&key)?;
            self.credential_at = Instant::now();
            self.credential =
                Some(MaskedString::new(format!("{KEY}:{}", key.secret_key.unwrap_or_default())));
            report(&format!(
                "the placeholders belong to the access key {KEY}; remove it after the migration"
            ));
        }
        let now = Clock::monotonic();
        let results = in_parallel_for(SEND_TIME_MAX, leases, |it| self.send(job, it));
        let mut result = Ok(results.len());
        for (lease, sent) in results {
            match sent {
                Ok(Err(error)) | Err(error) if error.is_transient() => result = Err(error),
                sent => {
                    self.mirror.on_sent(now, lease);
                    let name = format!(
                        "{} at {}:{}",
                        label(&lease.service),
                        lease.instance.ip,
                        lease.instance.port
                    );
                    job.tally.set_problem(
                        ItemKind::Live,
                        &name,
                        sent.flatten().err().filter(|_| !lease.is_last()),
                    );
                }
            }
        }
        result
    }

    /// The outer error means that no node responds. The inner one concerns this lease, and must not hold up the others.
    fn send(&self, job: &ImportJob<'_>, lease: &PlaceholderLease) -> Fallible<Fallible> {
        let (id, ttl) = (&lease.service, lease.ttl.as_secs().to_string());
        let parameters =
            query(&[("instanceId", id.instance_id()), ("group", id.group()), ("ttl", &ttl)]);
        let path =
            format!("/v1/services/{}/{}?{parameters}", escaped(id.data_id()), escaped(&lease.name));
        let has_response = std::cell::Cell::new(false);
        let sent = job.target.request(limits::IMPORT_SHORT_TIMEOUT, |node| {
            let mut node = node.clone();
            if let Some(credential) = &self.credential {
                node.token = Some(credential.clone());
            }
            let response = node.send("PUT", &path, &lease.instance.to_string())?;
            has_response.set(true);
            if matches!(response.status, 401 | 403) {
                self.is_credential_refused.store(true, Ordering::SeqCst);
            }
            response.accept(&node, &path).map(drop)
        });
        if has_response.get() { Ok(sent) } else { sent.map(Ok) }
    }

    fn find_changed_lists(&mut self, job: &ImportJob<'_>) -> Fallible {
        let listing: ServiceList = job.target.get("/api/services?sort=name")?;
        let services = listing.services.iter();
        let current: BTreeMap<_, _> = services.map(|it| (it.id(), it.version.clone())).collect();
        let changed = current
            .keys()
            .chain(self.versions.keys())
            .filter(|id| current.get(id) != self.versions.get(id));
        self.unread = BTreeSet::from_iter(changed)
            .into_iter()
            .map(|id| (id.clone(), current.get(id).cloned()))
            .collect();
        Ok(())
    }

    /// Shows the mirror the next lists that have changed, or all lists if it `adopts` their placeholders.
    fn read_lists(&mut self, job: &ImportJob<'_>, adopts: bool) -> Fallible {
        if self.unread.is_empty() {
            if self.behind_since.is_some() && self.searched_at.elapsed() < BUSY_SEARCH_INTERVAL {
                return Ok(());
            }
            self.find_changed_lists(job)?;
            self.searched_at = Instant::now();
        }
        // A node writes its history with a delay, so a removal can appear after the change of its list.
        if adopts || self.has_placeholders() {
            self.read_removals(job, if adopts { "60s" } else { "10s" });
        }
        let time_max = if adopts { Duration::MAX } else { READ_TIME_MAX };
        let results = in_parallel_for(time_max, &self.unread, |(id, _)| read_list(job, id));
        let (count, mut result) = (results.len(), Ok(()));
        for ((id, version), listed) in results {
            let Ok(listed) = listed.map_err(|error| result = Err(error)) else {
                continue;
            };
            if adopts {
                self.mirror.adopt(Clock::monotonic(), id, &listed);
            }
            for (address, weight) in self.mirror.on_rollcall(Clock::monotonic(), id, &listed) {
                warn(&format!(
                    "{} at {address} had the weight {weight} in Nacos; set it with `rollcall instance weight`",
                    label(id)
                ));
            }
            match version {
                Some(version) => self.versions.insert(id.clone(), version.clone()),
                None => self.versions.remove(id),
            };
        }
        // A list that failed keeps its old version, so it is found again.
        self.unread.drain(..count);
        result
    }

    /// Finds the clients that came and went between two rounds or two runs. Without the history, their placeholders expire.
    fn read_removals(&mut self, job: &ImportJob<'_>, since: &str) {
        let Ok(ChangeHistory { entries, .. }) =
            job.target.get(&format!("/api/history?since={since}"))
        else {
            return;
        };
        let before = std::mem::take(&mut self.removals);
        for entry in entries {
            let at = (entry.id(), entry.address);
            match (&*entry.change, &*entry.cause) {
                // No placeholder ends in these ways.
                ("removed", "deregistered" | "connection closed") => {
                    self.removals.insert(at, entry.time_ms)
                }
                ("added", _) => self.removals.remove(&at),
                _ => None,
            };
        }
        for ((id, address), _) in
            self.removals.iter().filter(|(at, time)| before.get(at) != Some(time))
        {
            if let Ok(address) = address.parse() {
                self.mirror.on_stopped(Clock::monotonic(), id, address);
            }
        }
    }
}

fn services_with_new_losses(before: &MoveProgress, after: &MoveProgress) -> Vec<DataInfoId> {
    let added = after.lost.iter().filter(|it| before.lost.binary_search(it).is_err());
    let mut services = Vec::from_iter(added.map(|(id, _)| id.clone()));
    services.dedup();
    services
}

/// Lengthens the leases of a large registry, so that living providers stay listed while a busy host is behind with renewals.
/// A stopped provider does not wait for this time, because its last lease stays short.
fn add_reserve(leases: &mut [PlaceholderLease], placeholders: usize) {
    let reserve = RESERVE_PER_THOUSAND.mul_f64((placeholders / 1_000) as f64);
    for lease in leases.iter_mut().filter(|it| !it.is_last()) {
        lease.ttl += reserve.min(RESERVE_MAX);
    }
}

pub(super) fn read_served(
    job: &ImportJob<'_>,
    id: &DataInfoId,
) -> Fallible<Vec<InstanceJson<'static>>> {
    let listed: InstanceList<'_> =
        job.target.get(&format!("/api/instances?{}", service_query(id)))?;
    Ok(listed.instances)
}

pub(super) fn read_list(job: &ImportJob<'_>, id: &DataInfoId) -> Fallible<Vec<ListedInstance>> {
    let served = read_served(job, id)?;
    let instances = served.iter().filter_map(|it| {
        Some(ListedInstance {
            placeholder: it.placeholder.as_deref().map(str::to_owned),
            instance: Instance::parse(&it.value)?,
        })
    });
    Ok(instances.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_service_with_a_new_loss_is_read_again_and_only_once() {
        let id = |name| DataInfoId::new(name, "", "");
        let lost = |name, address: &str| (id(name), address.parse().expect("an address"));
        let before =
            MoveProgress { lost: vec![lost("cart", "10.0.0.7:80")], ..MoveProgress::default() };
        let mut after = before.clone();
        after.lost.extend([lost("shop", "10.0.0.7:80"), lost("shop", "10.0.0.8:80")]);
        assert_eq!(services_with_new_losses(&before, &after), [id("shop")]);
    }

    #[test]
    fn many_placeholders_lengthen_every_lease_but_the_last() {
        let longest = limits::PLACEHOLDER_GRACE_MAX + limits::PLACEHOLDER_RENEWAL_MAX;
        for (placeholders, ttl, expected) in
            [(999, 80, 80), (5_000, 80, 380), (5_000, 1, 1), (1_000_000, longest.as_secs(), 3_560)]
        {
            let mut leases = [PlaceholderLease {
                service: DataInfoId::new("shop", "", ""),
                name: "placeholder".to_owned(),
                instance: Instance::parse("10.0.0.7:80").expect("an instance"),
                ttl: Duration::from_secs(ttl),
            }];
            add_reserve(&mut leases, placeholders);
            assert_eq!(leases[0].ttl.as_secs(), expected);
        }
    }
}
