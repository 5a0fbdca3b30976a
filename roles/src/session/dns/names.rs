//! The cache of recently queried names: the service of each, its providers, and the encoded
//! answers.

use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{self, DataInfoId, RegisterId};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::protocol::dns::{Answer, Code, Found, Name, Providers, RecordType, Sought};
use rollcall_core::support::tables::{Seed, Table};

use super::Rules;

/// The cached names of one core, indexed by name and by subscription.
pub(super) struct Names {
    by_name: Table<Name, Followed>,
    by_id: BTreeMap<RegisterId, Name>,
    last_id: u64,
    /// The last second in which a name was added, and the number of attempts in it.
    recent_additions: (u64, u32),
}

/// The cache entry of one name.
pub(super) struct Followed {
    pub(super) service: DataInfoId,
    pub(super) id: RegisterId,
    asked_at: Instant,
    list: List,
    /// Anonymous clients may subscribe to the service with exactly this name.
    is_allowed: bool,
    /// The encoded answers by record type and client zone, each with a counter that rotates its
    /// providers.
    answers: BTreeMap<(u16, Option<names::Name>), (Answer, usize)>,
    /// When the cluster was last searched for this name.
    sought_at: Option<Instant>,
}

enum List {
    /// The first list has not arrived yet.
    Awaited,
    /// No service has exactly this name, and the search for another match is pending.
    Sought,
    /// There is no such service. Longer names that end with this one may exist.
    Unknown {
        ends_others: bool,
    },
    /// The list as received. It is decoded for the first question.
    Unread(Bytes),
    Read(Providers),
}

impl Names {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            by_name: seed.table(),
            by_id: BTreeMap::new(),
            last_id: 0,
            recent_additions: (0, 0),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn find(&mut self, name: &Name) -> Option<&mut Followed> {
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
    pub(super) fn may_grow(&mut self, now: Instant) -> bool {
        let second = now.since(Instant::default()).as_secs();
        if self.recent_additions.0 != second {
            self.recent_additions = (second, 0);
        }
        self.recent_additions.1 += 1;
        self.recent_additions.1 <= limits::DNS_NEW_NAMES_PER_SECOND
    }

    /// Evicts a name if the cache is full: one without a list if possible, and the least recently
    /// queried first.
    pub(super) fn make_room(&mut self) -> Option<Followed> {
        if self.by_name.len() < limits::DNS_NAMES_MAX {
            return None;
        }
        let names = self.by_name.iter();
        let (least, _) = names.min_by_key(|(_, it)| (it.list.is_known(), it.asked_at))?;
        let least = least.clone();
        self.remove(&least)
    }

    pub(super) fn add(
        &mut self,
        now: Instant,
        name: Name,
        service: DataInfoId,
        is_allowed: bool,
    ) -> &Followed {
        let followed = Followed {
            service,
            id: self.next_id(&name),
            asked_at: now,
            list: if is_allowed {
                List::Awaited
            } else {
                List::Sought
            },
            is_allowed,
            answers: BTreeMap::new(),
            sought_at: None,
        };
        self.by_name.entry(name).insert_entry(followed).into_mut()
    }

    fn next_id(&mut self, name: &Name) -> RegisterId {
        self.last_id += 1;
        let id = RegisterId::new(&self.last_id.to_string());
        self.by_id.insert(id.clone(), name.clone());
        id
    }

    fn remove(&mut self, name: &Name) -> Option<Followed> {
        let followed = self.by_name.remove(name)?;
        self.by_id.remove(&followed.id);
        Some(followed)
    }

    /// Removes and returns the names that have not been queried for too long.
    pub(super) fn take_forgotten(&mut self, now: Instant) -> Vec<Followed> {
        let names = self.by_name.iter();
        let forgotten = names.filter(|(_, it)| now.since(it.asked_at) >= limits::DNS_ASKED_MAX);
        let forgotten: Vec<_> = forgotten.map(|(name, _)| name.clone()).collect();
        let forgotten = forgotten.iter();
        forgotten.filter_map(|name| self.remove(name)).collect()
    }

    /// A batch of the names that await a search.
    pub(super) fn sought(&self) -> Vec<(Name, Sought)> {
        let names = self.by_name.iter();
        let sought = names.filter(|(_, it)| it.is_sought());
        let sought = sought.map(|(name, it)| (name.clone(), Sought::of(&it.service)));
        sought.take(limits::DNS_SOUGHT_MAX).collect()
    }

    /// Stores the result of a search. If it found a service, returns the old and the new
    /// subscription.
    pub(super) fn found(
        &mut self,
        now: Instant,
        name: &Name,
        found: Found,
    ) -> Option<[(DataInfoId, RegisterId); 2]> {
        self.by_name.get(name)?;
        let id = self.next_id(name);
        let followed = self.by_name.get_mut(name)?;
        followed.sought_at = Some(now);
        match found.service {
            Some(service) => {
                followed.list = List::Awaited;
                let service = std::mem::replace(&mut followed.service, service);
                let former = std::mem::replace(&mut followed.id, id);
                self.by_id.remove(&former);
                Some([
                    (service, former),
                    (followed.service.clone(), followed.id.clone()),
                ])
            }
            None => {
                self.by_id.remove(&id);
                let ends_others = found.ends_others;
                followed.list = List::Unknown { ends_others };
                None
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.by_name.clear();
        self.by_id.clear();
    }
}

impl Followed {
    fn put(&mut self, version: DatumVersion, json: Bytes) {
        self.answers.clear();
        self.list = if version > DatumVersion::NOTHING_KNOWN {
            List::Unread(json)
        } else if self.sought_at.is_none() {
            List::Sought
        } else {
            List::Unknown { ends_others: false }
        };
    }

    /// Records a query. An unknown name is searched again after a while, because its service may
    /// have appeared.
    pub(super) fn be_asked(&mut self, now: Instant) {
        self.asked_at = now;
        let sought_at = self
            .sought_at
            .filter(|_| matches!(self.list, List::Unknown { .. }));
        if sought_at.is_some_and(|at| now.since(at) >= limits::DNS_SOUGHT_AGAIN) {
            self.list = List::Sought;
            self.answers.clear();
        }
    }

    /// Whether the name awaits a search.
    pub(super) fn is_sought(&self) -> bool {
        matches!(self.list, List::Sought)
    }

    /// The answer for a client in `zone`, and the rotation to apply. Returns `None` before the
    /// first list.
    pub(super) fn answer(
        &mut self,
        kind: RecordType,
        zone: Option<&names::Name>,
        rules: &Rules,
    ) -> Option<(&Answer, usize)> {
        let Self {
            list,
            is_allowed,
            answers,
            ..
        } = self;
        if matches!(list, List::Awaited | List::Sought) {
            return None;
        }
        let key = (u16::from(Answer::kind_of(kind)), zone.cloned());
        let made = || match list {
            List::Unknown { .. } if !*is_allowed => (Answer::refused(Code::Refused), 0),
            list => (list.tell(kind, zone.map(|zone| &**zone), rules), 0),
        };
        let (answer, turn) = answers.entry(key).or_insert_with(made);
        *turn = turn.wrapping_add(1);
        Some((answer, *turn))
    }
}

impl List {
    fn is_known(&self) -> bool {
        matches!(self, Self::Unread(_) | Self::Read(_))
    }

    fn tell(&mut self, kind: RecordType, zone: Option<&str>, rules: &Rules) -> Answer {
        if let Self::Unread(json) = self {
            let Some(providers) = Providers::read(json) else {
                return Answer::refused(Code::ServFail);
            };
            *self = Self::Read(providers);
        }
        match self {
            Self::Read(providers) => {
                let [near, mut far] = providers.by_distance(zone);
                if rules.own_zone_only && !near.is_empty() {
                    far.clear();
                }
                Answer::of_providers(kind, [&near, &far], &rules.terms)
            }
            Self::Unknown { ends_others: true } => Answer::nothing(&rules.terms),
            _ => Answer::no_name(&rules.terms),
        }
    }
}
