//! The services that one core subscribes to for DNS clients, with their providers and encoded
//! answers. Their number and their memory are bounded.

use std::collections::BTreeMap;

use bytes::Bytes;
use hickory_proto::rr::RecordType;
use rollcall_protocol::dns::answer::{ClientZone, DnsAnswer};
use rollcall_protocol::dns::authority::DnsAuthority;
use rollcall_protocol::dns::providers::DnsProviders;
use rollcall_protocol::dns::response::DnsResponse;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

use crate::limits;

/// A subscription to the JSON list of a service that must begin or end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionChange {
    pub service: DataInfoId,
    /// The id of the subscription. It is never reused.
    pub id: RegisterId,
    /// Whether the subscription begins.
    pub is_subscribed: bool,
}

/// What is known about a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListStatus {
    NotSubscribed,
    /// The first list has not arrived yet.
    Pending,
    /// The registry does not know the service.
    Unknown,
    /// The session sends no list, because it is too large.
    TooLarge,
    Empty,
    HasProviders,
}

/// The subscribed services of one core.
#[derive(Debug)]
pub(super) struct ListCache {
    seed: Seed,
    by_service: BTreeMap<DataInfoId, CachedList>,
    by_id: BTreeMap<RegisterId, DataInfoId>,
    /// The pending and unknown services, the oldest first. They are bounded separately, so that
    /// made-up names do not evict real ones.
    unknown: BTreeMap<u64, DataInfoId>,
    last_number: u64,
    /// The sums of these fields over all lists.
    json_bytes: usize,
    decoded_bytes: usize,
    /// The changes that the front end has yet to make.
    pub(super) changes: Vec<SubscriptionChange>,
}

#[derive(Debug)]
struct CachedList {
    /// The number of the subscription.
    number: u64,
    subscribed_at: Instant,
    queried_at: Instant,
    state: ListState,
    /// The size of the list that the session holds for the subscription.
    json_bytes: usize,
    /// The size of the providers and their answers.
    decoded_bytes: usize,
    /// Set once the subscription has ended to save memory. The providers are served until then.
    expires_at: Option<Instant>,
}

#[derive(Debug)]
enum ListState {
    Pending,
    Unknown,
    /// The list as received. It is decoded for the first question.
    Encoded(Bytes),
    Decoded(Box<DecodedList>),
    TooLarge,
}

#[derive(Debug)]
struct DecodedList {
    providers: DnsProviders,
    /// The answers by record type and client zone. The configuration bounds the zones.
    answers: Vec<(RecordType, Option<Box<str>>, DnsAnswer)>,
}

impl ListCache {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            seed,
            by_service: BTreeMap::new(),
            by_id: BTreeMap::new(),
            unknown: BTreeMap::new(),
            last_number: 0,
            json_bytes: 0,
            decoded_bytes: 0,
            changes: Vec::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_service.len()
    }

    /// The memory of all lists, providers and answers.
    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        self.json_bytes + self.decoded_bytes
    }

    /// Records a query for a service, and returns what is known about it.
    pub(super) fn query(&mut self, now: Instant, service: &DataInfoId) -> ListStatus {
        let Some(list) = self.by_service.get_mut(service) else {
            return ListStatus::NotSubscribed;
        };
        list.queried_at = now;
        self.decoded_bytes += list.decode(self.seed);
        match &list.state {
            ListState::Pending | ListState::Encoded(_) => ListStatus::Pending,
            ListState::Unknown => ListStatus::Unknown,
            ListState::TooLarge => ListStatus::TooLarge,
            ListState::Decoded(list) if list.providers.has_entries => ListStatus::HasProviders,
            ListState::Decoded(_) => ListStatus::Empty,
        }
    }

    /// Adds the records of a service that was just queried. Returns false if it has none of this
    /// type.
    pub(super) fn put_records(
        &mut self,
        service: &DataInfoId,
        kind: RecordType,
        zone: ClientZone<'_>,
        authority: &DnsAuthority,
        response: &mut DnsResponse<'_>,
    ) -> bool {
        let Some(list) = self.by_service.get_mut(service) else {
            return false;
        };
        let ListState::Decoded(decoded) = &mut list.state else {
            return false;
        };
        let mut answers = decoded.answers.iter_mut();
        if let Some((.., answer)) = answers.find(|it| it.0 == kind && it.1.as_deref() == zone.name)
        {
            return answer.put(response);
        }
        let mut answer = DnsAnswer::encode(kind, &decoded.providers, zone, authority);
        let has_records = answer.put(response);
        list.decoded_bytes += answer.heap_bytes();
        self.decoded_bytes += answer.heap_bytes();
        decoded.answers.push((kind, zone.name.map(Box::from), answer));
        has_records
    }

    /// Subscribes to a service that is not subscribed.
    pub(super) fn subscribe(&mut self, now: Instant, service: &DataInfoId) {
        self.last_number += 1;
        let list = CachedList {
            number: self.last_number,
            subscribed_at: now,
            queried_at: now,
            state: ListState::Pending,
            json_bytes: 0,
            decoded_bytes: 0,
            expires_at: None,
        };
        self.by_id.insert(list.id(), service.clone());
        self.unknown.insert(list.number, service.clone());
        self.changes.push(SubscriptionChange {
            service: service.clone(),
            id: list.id(),
            is_subscribed: true,
        });
        self.by_service.insert(service.clone(), list);
    }

    /// The service of a subscription that has not ended.
    pub(super) fn service_of(&self, id: &RegisterId) -> Option<DataInfoId> {
        self.by_id.get(id).cloned()
    }

    /// Stores the newest list of a service.
    pub(super) fn on_list(&mut self, service: &DataInfoId, version: DatumVersion, json: Bytes) {
        let Some(list) = self.by_service.get_mut(service) else {
            return;
        };
        self.decoded_bytes -= std::mem::take(&mut list.decoded_bytes);
        self.json_bytes -= std::mem::take(&mut list.json_bytes);
        if version > DatumVersion::UNKNOWN {
            self.unknown.remove(&list.number);
            self.json_bytes += json.len();
            list.json_bytes = json.len();
            list.state = ListState::Encoded(json);
        } else {
            self.unknown.insert(list.number, service.clone());
            list.state = ListState::Unknown;
        }
    }

    /// Restores the limits. Call it once the questions at hand are answered.
    pub(super) fn trim(&mut self, now: Instant) {
        while self.unknown.len() > limits::DNS_UNKNOWN_NAMES_MAX
            && let Some((_, oldest)) = self.unknown.pop_first()
        {
            self.remove(&oldest);
        }
        while self.len() - self.unknown.len() > limits::DNS_NAMES_MAX
            && let Some(least_used) = self.known_with_most(|it| now.since(it.queried_at))
        {
            self.remove(&least_used);
        }
        // Large and idle lists give way, so that one of them cannot displace many small ones.
        let waste = |bytes: usize, list: &CachedList| {
            bytes as u64 * (now.since(list.queried_at).as_secs() + 1)
        };
        while self.json_bytes > limits::DNS_LISTS_BYTES_MAX
            && let Some(largest) = self.known_with_most(|it| waste(it.json_bytes, it))
        {
            self.detach(now, &largest);
        }
        while self.decoded_bytes > limits::DNS_DECODED_BYTES_MAX
            && let Some(largest) = self.known_with_most(|it| waste(it.decoded_bytes, it))
        {
            self.remove(&largest);
        }
    }

    fn known_with_most<K: Ord>(&self, measure: impl Fn(&CachedList) -> K) -> Option<DataInfoId> {
        let known = self.by_service.iter().filter(|(_, it)| it.is_known());
        let (service, _) = known.max_by_key(|(_, it)| measure(it))?;
        Some(service.clone())
    }

    /// Ends the subscription to a service, but keeps its providers for a while. Otherwise every
    /// query would fetch the list again.
    fn detach(&mut self, now: Instant, service: &DataInfoId) {
        if let Some(list) = self.by_service.get_mut(service) {
            self.decoded_bytes += list.decode(self.seed);
            self.json_bytes -= std::mem::take(&mut list.json_bytes);
            list.expires_at = Some(now + limits::DNS_DETACHED_TTL);
            let id = list.id();
            self.unsubscribe(id);
        }
    }

    fn unsubscribe(&mut self, id: RegisterId) {
        if let Some(service) = self.by_id.remove(&id) {
            self.changes.push(SubscriptionChange { service, id, is_subscribed: false });
        }
    }

    pub(super) fn remove(&mut self, service: &DataInfoId) {
        if let Some(list) = self.by_service.remove(service) {
            self.unknown.remove(&list.number);
            self.json_bytes -= list.json_bytes;
            self.decoded_bytes -= list.decoded_bytes;
            self.unsubscribe(list.id());
        }
    }

    /// Removes the services that are idle or expired, or whose first list never came.
    pub(super) fn remove_old(&mut self, now: Instant) {
        let old: Vec<_> = self
            .by_service
            .iter()
            .filter(|(_, it)| it.is_old(now))
            .map(|(service, _)| service.clone())
            .collect();
        old.iter().for_each(|service| self.remove(service));
    }

    /// Forgets all services, after their subscriptions have ended together.
    pub(super) fn clear(&mut self) {
        *self = Self { last_number: self.last_number, ..Self::new(self.seed) };
    }
}

impl CachedList {
    fn id(&self) -> RegisterId {
        RegisterId::new(&self.number.to_string())
    }

    fn is_known(&self) -> bool {
        !matches!(self.state, ListState::Pending | ListState::Unknown)
    }

    fn is_old(&self, now: Instant) -> bool {
        let is_lost = matches!(self.state, ListState::Pending)
            && now.since(self.subscribed_at) >= limits::DNS_FIRST_LIST_TIMEOUT;
        let is_idle = now.since(self.queried_at) >= limits::DNS_NAME_TTL;
        is_lost || is_idle || self.expires_at.is_some_and(|at| at <= now)
    }

    /// Decodes the list if it is encoded, and returns the memory that this adds.
    fn decode(&mut self, seed: Seed) -> usize {
        let ListState::Encoded(json) = &self.state else {
            return 0;
        };
        let providers = DnsProviders::decode(json, seed);
        self.decoded_bytes = providers.as_ref().map_or(0, DnsProviders::heap_bytes);
        // An empty body stands for a list beyond the session's limit.
        self.state = providers.map_or(ListState::TooLarge, |providers| {
            let answers = Vec::new();
            ListState::Decoded(Box::new(DecodedList { providers, answers }))
        });
        self.decoded_bytes
    }
}
