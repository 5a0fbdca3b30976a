//! The names of the services that run in the data centers to which services may fail over.
//!
//! A subscription needs the exact name of a service. DNS searches and lists of services have none,
//! so they use `/v1/catalog` at a center's discovery addresses. It names only the services with
//! providers there, so no name passes through a third center. The names are fetched on demand and
//! now and then, and stay in use while the center is unreachable.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use rollcall_base::admin_api::services::CatalogEntry;
use rollcall_base::admin_client::AdminClient;
use rollcall_core::access::check_service;
use rollcall_core::limits;
use rollcall_core::session::{ListFinding, SoughtList};
use rollcall_io::executor::rt;
use rollcall_io::log_limit::LogLimiter;
use rollcall_meta_core::auth::Pattern;
use rollcall_meta_core::centers::{Center, is_discovery};
use rollcall_protocol::dns::NameSearch;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Name};

use crate::node::AdminNode;
use crate::queries::failovers;

const CATALOG_PATH: &str = "/v1/catalog";
/// How often a lookup checks whether the requests have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often a center that does not list its services is logged.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(600);
/// The memory of a name, apart from its text.
const NAME_OVERHEAD_BYTES: usize = 64;

/// What this node knows of the services in other data centers.
#[derive(Default)]
pub struct RemoteNames(RefCell<BTreeMap<Name, Rc<CenterNames>>>);

/// The result of a lookup.
#[derive(Default)]
pub(crate) struct KnownNames {
    by_center: Vec<Rc<[DataInfoId]>>,
    /// The first request to a center has not ended yet.
    pub(super) is_pending: bool,
    /// The names of a center are unknown or outdated.
    pub(crate) is_partial: bool,
    /// The failover patterns of the centers whose last request got no answer, in lower case.
    unreachable: Vec<Pattern>,
}

struct CenterNames {
    center: Center,
    /// Those that are selected for failover. `None` until the center has listed them.
    names: RefCell<Option<Rc<[DataInfoId]>>>,
    /// When they are requested without a lookup.
    idle_until: Cell<Instant>,
    /// When the next request is due. `None` until the first has ended.
    expires_at: Cell<Option<Instant>>,
    /// A request is in progress. There is at most one, and it has a thread.
    is_fetching: Cell<bool>,
    /// Selects the discovery address, which changes after each failure.
    failures: Cell<usize>,
    has_failed: Cell<bool>,
    /// That failure may end by itself, unlike a refusal.
    is_unreachable: Cell<bool>,
    failure_log: LogLimiter,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FetchCause {
    Lookup,
    /// The next lookup does not rely on the result, unless its own request fails.
    Timer,
}

impl KnownNames {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &DataInfoId> {
        self.by_center.iter().flat_map(|it| it.iter())
    }

    /// Whether an unreachable center may have a service that the search would find.
    pub(super) fn may_lack(&self, search: &NameSearch) -> bool {
        self.unreachable.iter().any(|pattern| match search {
            NameSearch::IgnoringCase(it) => {
                let names = [it.data_id(), it.instance_id(), it.group()].map(str::to_lowercase);
                pattern.covers_names(names.each_ref().map(String::as_str))
            }
            NameSearch::Hash(_) => true,
        })
    }
}

impl RemoteNames {
    /// The selected services of all centers. It waits a moment for those whose names are outdated,
    /// unless their last request has failed.
    pub(crate) async fn look_up(&self, node: &Rc<dyn AdminNode>) -> KnownNames {
        let centers = self.configure(Center::for_failover(&node.meta()));
        centers.iter().for_each(|it| it.refresh(node, FetchCause::Lookup));
        let is_awaited = |it: &Rc<CenterNames>| it.is_fetching.get() && !it.has_failed.get();
        let until = node.monotonic() + limits::CENTER_NAMES_WAIT;
        while centers.iter().any(is_awaited) && node.monotonic() < until {
            rt::sleep(POLL_INTERVAL).await;
        }
        let unreachable = centers.iter().filter(|it| it.is_unreachable.get());
        let patterns = unreachable.flat_map(|it| &it.center.options.failover);
        KnownNames {
            by_center: centers.iter().filter_map(|it| it.names.borrow().clone()).collect(),
            unreachable: patterns
                .map(|it| Pattern::from(&*it.to_string().to_lowercase()))
                .collect(),
            is_pending: centers.iter().any(|it| is_awaited(it) && it.expires_at.get().is_none()),
            is_partial: centers.iter().any(|it| it.has_failed.get() || it.is_fetching.get()),
        }
    }

    /// Requests the names now and then, so that they are known when a link fails. It never returns.
    pub async fn keep_known(&self, node: Rc<dyn AdminNode>) {
        loop {
            for center in self.configure(Center::for_failover(&node.meta())) {
                if center.idle_until.get() <= node.monotonic() {
                    center.refresh(&node, FetchCause::Timer);
                }
            }
            rt::sleep(limits::CENTER_NAMES_IDLE_INTERVAL).await;
        }
    }

    /// What this cluster knows of these services, each in a data center. No center is waited for.
    pub async fn seek(
        &self,
        node: Rc<dyn AdminNode>,
        sought: Vec<(Name, DataInfoId)>,
    ) -> Vec<SoughtList> {
        let centers = self.configure(Center::for_failover(&node.meta()));
        centers.iter().for_each(|it| it.refresh(&node, FetchCause::Lookup));
        let served = failovers::served_by_others(&*node, &sought).await;
        let services = BTreeSet::from_iter(sought.iter().map(|(_, service)| service));
        let named = BTreeMap::from_iter(centers.iter().filter_map(|it| {
            let names = it.names.borrow();
            let named = names.as_ref()?.iter().filter(|it| services.contains(it));
            Some((&it.center.name, Vec::from_iter(named.cloned())))
        }));
        let lists = sought.into_iter().zip(served).map(|((center, service), served)| {
            let finding = match (served, named.get(&center)) {
                (Some(publishers), _) => ListFinding::Served(publishers),
                (None, Some(named)) if named.contains(&service) => ListFinding::Named,
                (None, Some(_)) => ListFinding::NotNamed,
                (None, None) => ListFinding::Nothing,
            };
            SoughtList { center, service, finding }
        });
        lists.collect()
    }

    /// Forgets the names of the centers that were removed, paused or changed.
    fn configure(&self, centers: Vec<Center>) -> Vec<Rc<CenterNames>> {
        let mut earlier = self.0.take();
        let current = Vec::from_iter(centers.into_iter().map(|center| {
            let same = earlier.remove(&center.name).filter(|it| it.center == center);
            same.unwrap_or_else(|| Rc::new(CenterNames::new(center)))
        }));
        self.0.replace(current.iter().map(|it| (it.center.name.clone(), Rc::clone(it))).collect());
        current
    }
}

impl CenterNames {
    fn new(center: Center) -> Self {
        Self {
            has_failed: Cell::new(!center.servers.iter().any(|it| is_discovery(it))),
            center,
            names: RefCell::default(),
            idle_until: Cell::default(),
            is_unreachable: Cell::default(),
            expires_at: Cell::default(),
            is_fetching: Cell::default(),
            failures: Cell::default(),
            failure_log: LogLimiter::new(1, FAILURE_LOG_INTERVAL),
        }
    }

    /// Starts a request if the names are outdated.
    fn refresh(self: &Rc<Self>, node: &Rc<dyn AdminNode>, cause: FetchCause) {
        let started_at = node.monotonic();
        if self.expires_at.get().is_some_and(|at| started_at < at) || self.is_fetching.replace(true)
        {
            return;
        }
        let (this, node) = (Rc::clone(self), Rc::clone(node));
        rt::spawn(async move {
            let names = this.fetch(&*node).await;
            this.has_failed.set(names.is_none());
            let now = node.monotonic();
            if let Some(names) = names {
                this.names.replace(Some(names.into()));
                this.idle_until.set(now + now.since(started_at) * limits::CENTER_NAMES_IDLE_FACTOR);
            }
            let ttl = now.since(started_at) * limits::CENTER_NAMES_TTL_FACTOR;
            let ttl = ttl.clamp(limits::CENTER_NAMES_TTL_MIN, limits::CENTER_NAMES_TTL_MAX);
            this.expires_at.set(Some(if cause == FetchCause::Lookup { now + ttl } else { now }));
            this.is_fetching.set(false);
        });
    }

    /// Tries each discovery address once, starting with the last one that has responded.
    async fn fetch(&self, node: &dyn AdminNode) -> Option<Vec<DataInfoId>> {
        let servers = Vec::from_iter(self.center.servers.iter().filter(|it| is_discovery(it)));
        let (mut last_error, mut is_refused) = (None, false);
        for _ in 0..servers.len() {
            let server = servers[self.failures.get() % servers.len()].to_string();
            let mut client = AdminClient::anonymous(server, node.facts().trust.as_deref().cloned());
            client.timeout = Some(limits::CENTER_LOOKUP_TIMEOUT);
            let center = self.center.clone();
            let request = move || {
                let entries = client.request_json("GET", CATALOG_PATH, "");
                entries
                    .map(|it| select(&center, it))
                    .map_err(|it| (it.is_transient(), it.to_string()))
            };
            match rt::on_thread(request).await? {
                Ok(names) => {
                    self.is_unreachable.set(false);
                    return Some(names);
                }
                Err((is_transient, error)) => {
                    is_refused |= !is_transient;
                    last_error = Some(error);
                }
            }
            self.failures.update(|it| it.wrapping_add(1));
        }
        self.is_unreachable.set(last_error.is_some() && !is_refused);
        if let Some(why) = last_error.filter(|_| self.failure_log.allow().is_some()) {
            let center = &*self.center.name;
            tracing::warn!(target: "rollcall::centers", center, why, "cannot list the services of a remote data center; using their last known names");
        }
        None
    }
}

/// The valid names that may fail over to a center, up to the size limit.
fn select(center: &Center, entries: Vec<CatalogEntry>) -> Vec<DataInfoId> {
    let ids =
        entries.into_iter().map(|it| DataInfoId::new(&it.service, &it.instance_id, &it.group));
    let mut bytes = 0;
    ids.filter(|id| check_service(id).is_ok() && center.is_failover_for(id))
        .take_while(|id| {
            bytes += NAME_OVERHEAD_BYTES + id.len();
            bytes <= limits::CENTER_NAMES_BYTES_MAX
        })
        .collect()
}
