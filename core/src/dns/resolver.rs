//! Finds the service that a name refers to.
//!
//! ```text
//! name ──► subscribe to its exact spelling ──► providers
//!                      └── none ──► search the cluster in any case ──► subscribe ──► providers
//! ```
//!
//! A subscription is cheap and follows changes at once, but finds only one spelling. A search finds
//! all, but scans every service. Lists are cached by service and search results by lower-case name,
//! so no spelling decides what another one gets. A client that has used up its share of
//! subscriptions is served by the search alone.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rollcall_protocol::dns::rate_limit::{DnsRateLimiter, RateWindow};
use rollcall_protocol::dns::search::{NameMatch, NameSearch};
use rollcall_protocol::dns::target::ServiceName;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::refusal::Refusal;
use rollcall_protocol::support::tables::Seed;

use super::lists::{ListCache, ListStatus};
use super::matches::MatchCache;
use crate::limits;

/// Checks whether DNS clients may see a service. It is asked for every question, so a lost
/// permission takes effect at once.
pub type DnsAccess<'a> = &'a dyn Fn(&DataInfoId) -> Result<(), Refusal>;

/// What a question waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Awaited {
    List(DataInfoId),
    Search(NameSearch),
}

/// The outcome of a lookup.
#[derive(Debug)]
pub(super) enum Resolution {
    /// The name refers to this service, whose providers are cached.
    Service(DataInfoId),
    /// The name exists, but has no records.
    NoRecords,
    NoName,
    /// This cluster lacks the name, and another data center cannot be asked.
    Uncertain,
    /// The client may not see a service with this name. Whether one exists makes no difference.
    Denied(Refusal),
    /// The service's list is too large for the session to send.
    TooLarge,
    Waiting(Awaited),
}

/// The time and the client of a lookup.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    pub(super) now: Instant,
    pub(super) client: IpAddr,
    pub(super) access: DnsAccess<'a>,
}

/// The cached lists and search results of one core.
#[derive(Debug)]
pub(super) struct Resolver {
    pub(super) lists: ListCache,
    pub(super) matches: MatchCache,
    /// The searches for which no question waits.
    pub(super) background_searches: BTreeSet<NameSearch>,
    /// When the last search failed, unless one has succeeded since.
    search_failed_at: Option<Instant>,
    /// Count the subscriptions to spellings that may not exist.
    new_names_by_address: DnsRateLimiter,
    new_names: RateWindow,
}

impl Resolver {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            lists: ListCache::new(seed),
            matches: MatchCache::default(),
            background_searches: BTreeSet::new(),
            search_failed_at: None,
            new_names_by_address: DnsRateLimiter::new(seed, limits::DNS_NEW_NAMES_PER_ADDRESS),
            new_names: RateWindow::default(),
        }
    }

    /// Looks up the readings of a name in order, until one has providers.
    pub(super) fn resolve(&mut self, lookup: Lookup<'_>, readings: &[ServiceName]) -> Resolution {
        let mut negative = None;
        for name in readings {
            match self.resolve_reading(lookup, name) {
                Resolution::Service(_) if name.is_parent => negative = Some(Resolution::NoRecords),
                Resolution::NoRecords => negative = Some(Resolution::NoRecords),
                missing @ (Resolution::NoName | Resolution::Uncertain | Resolution::Denied(_)) => {
                    negative = negative.or(Some(missing))
                }
                found => return found,
            }
        }
        negative.unwrap_or(Resolution::NoName)
    }

    fn resolve_reading(&mut self, lookup: Lookup<'_>, name: &ServiceName) -> Resolution {
        let (now, spelled) = (lookup.now, &name.spelled);
        let denial = (lookup.access)(spelled).err();
        let exact = (denial.is_none() && !name.is_hash).then(|| self.lists.query(now, spelled));
        if let Some(resolution) = exact.and_then(|status| Resolution::of(status, spelled)) {
            return resolution;
        }
        let search = name.search();
        let is_visible = |service: &DataInfoId| (lookup.access)(service).is_ok();
        let cached = self.matches.get_mut(&search).map(|it| &*it);
        let age = cached.map_or(Duration::MAX, |it| now.since(it.searched_at));
        let is_incomplete = cached.is_some_and(|it| it.found.is_incomplete);
        let service = cached.and_then(|it| choose(name, &it.found, is_visible));
        // Only a recent search can tell that the exact spelling has no publishers. They may all be
        // disabled, and then another spelling must not stand in.
        let is_empty = exact == Some(ListStatus::Empty);
        let service =
            service.filter(|it| !is_empty || it == spelled || age < limits::DNS_SEARCH_RETRY);
        let mut is_present = is_empty || cached.is_some_and(|it| it.found.is_present(is_visible));
        if exact == Some(ListStatus::NotSubscribed)
            && service.as_ref() != Some(spelled)
            && self.may_try_spelling(lookup, &search)
        {
            return self.subscribe(now, spelled);
        }
        if let Some(service) = service {
            let status = self.lists.query(now, &service);
            if status == ListStatus::NotSubscribed {
                return self.subscribe(now, &service);
            }
            if let Some(resolution) = Resolution::of(status, &service) {
                if age >= limits::DNS_MATCH_REFRESH {
                    self.search_in_background(search);
                }
                return resolution;
            }
            is_present |= status == ListStatus::Empty;
        }
        // A name that is known to exist need not wait for a search that is likely to fail.
        let failed_at = self.search_failed_at.filter(|_| is_present);
        let is_search_failing =
            failed_at.is_some_and(|at| now.since(at) < limits::DNS_SEARCH_RETRY);
        if age >= limits::DNS_SEARCH_RETRY && !is_search_failing {
            return Resolution::Waiting(Awaited::Search(search));
        }
        if age >= limits::DNS_MISS_REFRESH {
            self.search_in_background(search);
        }
        match denial {
            _ if is_present => Resolution::NoRecords,
            Some(denial) => Resolution::Denied(denial),
            None if is_incomplete => Resolution::Uncertain,
            None => Resolution::NoName,
        }
    }

    /// Whether to subscribe to a spelling that may not exist. Each such subscription costs work on
    /// another core or node.
    fn may_try_spelling(&mut self, lookup: Lookup<'_>, search: &NameSearch) -> bool {
        let (now, second) = (lookup.now, Duration::from_secs(1));
        // A resolver that randomizes the case sends a new spelling of a known name every time.
        let known = self.matches.get_mut(search).filter(|it| it.found.is_hit());
        let (limit, period) = (limits::DNS_NEW_SPELLINGS_MAX, limits::DNS_SEARCH_RETRY);
        known.is_none_or(|it| it.spellings.allow(now, limit, period))
            && self.new_names_by_address.allow(now, lookup.client)
            && self.new_names.allow(now, limits::DNS_NEW_NAMES_PER_SECOND, second)
    }

    fn subscribe(&mut self, now: Instant, service: &DataInfoId) -> Resolution {
        self.lists.subscribe(now, service);
        Resolution::Waiting(Awaited::List(service.clone()))
    }

    /// Adds a search to the next batch that has room. If none has, a later question asks again.
    pub(super) fn search_in_background(&mut self, search: NameSearch) {
        if self.background_searches.len() < limits::DNS_SEARCH_NAMES_MAX {
            self.background_searches.insert(search);
        }
    }

    /// Stores the results of a batch of searches. `None` means that a node did not respond.
    pub(super) fn on_matches(
        &mut self,
        now: Instant,
        searches: &[NameSearch],
        found: Option<Vec<NameMatch>>,
    ) {
        self.search_failed_at = found.is_none().then_some(now);
        for (search, found) in searches.iter().zip(found.unwrap_or_default()) {
            self.matches.insert(now, search.clone(), found);
        }
        for search in searches {
            self.background_searches.remove(search);
        }
    }
}

impl Resolution {
    /// The outcome that a subscribed service decides, unless it has no providers.
    fn of(status: ListStatus, service: &DataInfoId) -> Option<Self> {
        match status {
            ListStatus::HasProviders => Some(Self::Service(service.clone())),
            ListStatus::Pending => Some(Self::Waiting(Awaited::List(service.clone()))),
            ListStatus::TooLarge => Some(Self::TooLarge),
            ListStatus::NotSubscribed | ListStatus::Unknown | ListStatus::Empty => None,
        }
    }
}

/// The service that a name selects among those found: the exact spelling, or else the preferred one.
fn choose(
    name: &ServiceName,
    found: &NameMatch,
    is_visible: impl Fn(&DataInfoId) -> bool,
) -> Option<DataInfoId> {
    let services = found.services();
    let admitted = services.filter(|it| name.admits(it) && is_visible(it));
    admitted.min_by_key(|it| **it != name.spelled).cloned()
}
