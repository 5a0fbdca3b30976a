//! The cache of recently queried names: the service of each, its providers, and the encoded
//! answers.

use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{self, DataInfoId, RegisterId};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::protocol::dns::{
    Code, DnsAnswer, DnsProviders, Name, NameMatch, NameSearch, RecordType,
};
use rollcall_core::support::tables::{Seed, SeededMap};

use super::DnsOptions;

/// The cached names of one core, indexed by name and by subscription.
pub(super) struct DnsCache {
    by_name: SeededMap<Name, CachedName>,
    by_id: BTreeMap<RegisterId, Name>,
    last_id: u64,
    /// The last second in which a name was added, and the number of attempts in it.
    recent_additions: (u64, u32),
}

/// The cache entry of one name.
pub(super) struct CachedName {
    pub(super) service: DataInfoId,
    pub(super) id: RegisterId,
    queried_at: Instant,
    list: CachedList,
    /// Anonymous clients may subscribe to the service with exactly this name.
    is_allowed: bool,
    /// The encoded answers by record type and client zone, each with a counter that rotates its
    /// providers.
    answers: BTreeMap<(u16, Option<names::Name>), (DnsAnswer, usize)>,
    /// When the cluster was last searched for this name.
    searched_at: Option<Instant>,
}

enum CachedList {
    /// The first list has not arrived yet.
    Pending,
    /// No service has exactly this name, and the search for another match is pending.
    Searching,
    /// There is no such service. Longer names that end with this one may exist.
    Unknown {
        has_subdomains: bool,
    },
    /// The list as received. It is decoded for the first question.
    Encoded(Bytes),
    Decoded(DnsProviders),
}

impl DnsCache {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            by_name: seed.map(),
            by_id: BTreeMap::new(),
            last_id: 0,
            recent_additions: (0, 0),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn find(&mut self, name: &Name) -> Option<&mut CachedName> {
        self.by_name.get_mut(name)
    }

    /// Stores the newest list of a subscription, and returns the name it belongs to.
    pub(super) fn put(
        &mut self,
        id: &RegisterId,
        version: DatumVersion,
        json: Bytes,
    ) -> Option<Name> {
        let name = self.by_id.get(id)?;
        self.by_name.get_mut(name)?.put(version, json);
        Some(name.clone())
    }

    /// Whether another name may be added in this second. The limit exists because made-up names
    /// cause work on other nodes too.
    pub(super) fn may_add(&mut self, now: Instant) -> bool {
        let second = now.since(Instant::default()).as_secs();
        if self.recent_additions.0 != second {
            self.recent_additions = (second, 0);
        }
        self.recent_additions.1 += 1;
        self.recent_additions.1 <= limits::DNS_NEW_NAMES_PER_SECOND
    }

    /// Evicts a name if the cache is full: one without a list if possible, and the least recently
    /// queried first.
    pub(super) fn evict_if_full(&mut self) -> Option<CachedName> {
        if self.by_name.len() < limits::DNS_NAMES_MAX {
            return None;
        }
        let names = self.by_name.iter();
        let (least, _) = names.min_by_key(|(_, it)| (it.list.is_known(), it.queried_at))?;
        let least = least.clone();
        self.remove(&least)
    }

    pub(super) fn add(
        &mut self,
        now: Instant,
        name: Name,
        service: DataInfoId,
        is_allowed: bool,
    ) -> &CachedName {
        let cached = CachedName {
            service,
            id: self.next_id(&name),
            queried_at: now,
            list: if is_allowed {
                CachedList::Pending
            } else {
                CachedList::Searching
            },
            is_allowed,
            answers: BTreeMap::new(),
            searched_at: None,
        };
        self.by_name.entry(name).insert_entry(cached).into_mut()
    }

    fn next_id(&mut self, name: &Name) -> RegisterId {
        self.last_id += 1;
        let id = RegisterId::new(&self.last_id.to_string());
        self.by_id.insert(id.clone(), name.clone());
        id
    }

    fn remove(&mut self, name: &Name) -> Option<CachedName> {
        let cached = self.by_name.remove(name)?;
        self.by_id.remove(&cached.id);
        Some(cached)
    }

    /// Removes and returns the names that have not been queried for too long.
    pub(super) fn take_idle(&mut self, now: Instant) -> Vec<CachedName> {
        let names = self.by_name.iter();
        let idle = names.filter(|(_, it)| now.since(it.queried_at) >= limits::DNS_NAME_TTL);
        let idle: Vec<_> = idle.map(|(name, _)| name.clone()).collect();
        let idle = idle.iter();
        idle.filter_map(|name| self.remove(name)).collect()
    }

    /// A batch of the names that await a search.
    pub(super) fn pending_searches(&self) -> Vec<(Name, NameSearch)> {
        let names = self.by_name.iter();
        let searches = names.filter(|(_, it)| it.needs_search());
        let searches = searches.map(|(name, it)| (name.clone(), NameSearch::of(&it.service)));
        searches.take(limits::DNS_SEARCH_NAMES_MAX).collect()
    }

    /// Stores the result of a search. If it found a service, returns the old and the new
    /// subscription.
    pub(super) fn on_search_result(
        &mut self,
        now: Instant,
        name: &Name,
        found: NameMatch,
    ) -> Option<[(DataInfoId, RegisterId); 2]> {
        self.by_name.get(name)?;
        let id = self.next_id(name);
        let cached = self.by_name.get_mut(name)?;
        cached.searched_at = Some(now);
        match found.service {
            Some(service) => {
                cached.list = CachedList::Pending;
                let service = std::mem::replace(&mut cached.service, service);
                let previous_id = std::mem::replace(&mut cached.id, id);
                self.by_id.remove(&previous_id);
                Some([
                    (service, previous_id),
                    (cached.service.clone(), cached.id.clone()),
                ])
            }
            None => {
                self.by_id.remove(&id);
                let has_subdomains = found.has_subdomains;
                cached.list = CachedList::Unknown { has_subdomains };
                None
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.by_name.clear();
        self.by_id.clear();
    }
}

impl CachedName {
    fn put(&mut self, version: DatumVersion, json: Bytes) {
        self.answers.clear();
        self.list = if version > DatumVersion::UNKNOWN {
            CachedList::Encoded(json)
        } else if self.searched_at.is_none() {
            CachedList::Searching
        } else {
            CachedList::Unknown {
                has_subdomains: false,
            }
        };
    }

    /// Records a query. An unknown name is searched again after a while, because its service may
    /// have appeared.
    pub(super) fn on_query(&mut self, now: Instant) {
        self.queried_at = now;
        let searched_at = self
            .searched_at
            .filter(|_| matches!(self.list, CachedList::Unknown { .. }));
        if searched_at.is_some_and(|at| now.since(at) >= limits::DNS_SEARCH_RETRY) {
            self.list = CachedList::Searching;
            self.answers.clear();
        }
    }

    /// Whether the name awaits a search.
    pub(super) fn needs_search(&self) -> bool {
        matches!(self.list, CachedList::Searching)
    }

    /// The answer for a client in `zone`, and the rotation to apply. Returns `None` before the
    /// first list.
    pub(super) fn answer(
        &mut self,
        kind: RecordType,
        zone: Option<&names::Name>,
        options: &DnsOptions,
    ) -> Option<(&DnsAnswer, usize)> {
        let Self {
            list,
            is_allowed,
            answers,
            ..
        } = self;
        if matches!(list, CachedList::Pending | CachedList::Searching) {
            return None;
        }
        let key = (u16::from(DnsAnswer::cache_type(kind)), zone.cloned());
        let encode = || match list {
            CachedList::Unknown { .. } if !*is_allowed => (DnsAnswer::error(Code::Refused), 0),
            list => (list.answer(kind, zone.map(|zone| &**zone), options), 0),
        };
        let (answer, rotation) = answers.entry(key).or_insert_with(encode);
        *rotation = rotation.wrapping_add(1);
        Some((answer, *rotation))
    }
}

impl CachedList {
    fn is_known(&self) -> bool {
        matches!(self, Self::Encoded(_) | Self::Decoded(_))
    }

    fn answer(&mut self, kind: RecordType, zone: Option<&str>, options: &DnsOptions) -> DnsAnswer {
        if let Self::Encoded(json) = self {
            let Some(providers) = DnsProviders::decode(json) else {
                return DnsAnswer::error(Code::ServFail);
            };
            *self = Self::Decoded(providers);
        }
        match self {
            Self::Decoded(providers) => {
                let [near, mut far] = providers.by_distance(zone);
                if options.own_zone_only && !near.is_empty() {
                    far.clear();
                }
                DnsAnswer::for_providers(kind, [&near, &far], &options.authority)
            }
            Self::Unknown {
                has_subdomains: true,
            } => DnsAnswer::no_data(&options.authority),
            _ => DnsAnswer::no_name(&options.authority),
        }
    }
}
