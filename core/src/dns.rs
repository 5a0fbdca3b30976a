//! The DNS server of one core. It takes queries, lists and search results, and returns responses
//! and the subscriptions that it needs.

mod controls;
mod lists;
mod matches;
mod resolver;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use rollcall_protocol::dns::answer::{ClientZone, DnsAnswer};
use rollcall_protocol::dns::authority::DnsAuthority;
use rollcall_protocol::dns::question::{DnsQuestion, InvalidQuestion, QueryEcho};
use rollcall_protocol::dns::rate_limit::DnsRateLimiter;
use rollcall_protocol::dns::response::{DnsResponse, ResponseRoom, Section};
use rollcall_protocol::dns::search::{NameMatch, NameSearch};
use rollcall_protocol::dns::target::DnsTarget;
use rollcall_protocol::dns::zones::NetworkZones;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::tables::Seed;

use crate::limits;
use matches::MatchCache;
use resolver::{Awaited, Lookup, Resolution, Resolver};
use waiting::{Arrival, WaitingQueries, WaitingQuery};

pub use controls::DnsControls;
pub use lists::SubscriptionChange;
pub use resolver::DnsAccess;
pub use waiting::DnsClient;

/// How often old lists and overdue questions are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The configuration of the DNS server.
#[derive(Clone, Debug)]
pub struct DnsOptions {
    /// The suffix of every name that the server answers for.
    pub domain: Name,
    /// How long resolvers may cache an answer, in seconds.
    pub ttl_s: u32,
    /// Maps client addresses to zones.
    pub zones: NetworkZones,
    /// Whether a client gets only the providers of its own zone, if there are any.
    pub own_zone_only: bool,
    /// The number of UDP answers with records per second and client address; 0 means no limit.
    pub answers_per_second: u32,
}

/// What the front end must do after it has called the server.
#[derive(Debug)]
pub struct DnsOutput<R> {
    /// The subscriptions to begin and to end, in this order.
    pub subscriptions: Vec<SubscriptionChange>,
    /// The responses to questions that had to wait.
    pub responses: Vec<(R, Vec<u8>)>,
    /// The refused queries, to be counted and logged.
    pub refusals: Vec<(SocketAddr, Refusal)>,
}

/// The number of queries, by result.
#[derive(Clone, Copy, Debug, Default)]
pub struct DnsCounts {
    /// Answered in full, or refused.
    pub answered: u64,
    /// Answered without some records.
    pub truncated: u64,
    /// Not a valid question.
    pub malformed: u64,
    /// Answered with SERVFAIL.
    pub unanswered: u64,
}

/// Where the records of a name come from.
enum NameRecords {
    Apex,
    Address(IpAddr),
    Service(DataInfoId),
    NoRecords,
    NoName,
}

/// The DNS server of one core. `R` tells the front end where to send a deferred response.
#[derive(Debug)]
pub struct DnsServer<R> {
    /// The emergency controls that are in effect.
    pub controls: DnsControls,
    options: DnsOptions,
    authority: DnsAuthority,
    resolver: Resolver,
    waiting: WaitingQueries<R>,
    /// Limits the answers to each address, against amplification attacks with spoofed queries.
    answers_by_address: DnsRateLimiter,
    responses: Vec<(R, Vec<u8>)>,
    refusals: Vec<(SocketAddr, Refusal)>,
    counts: DnsCounts,
    swept_at: Instant,
}

impl<R> DnsServer<R> {
    /// Creates a server with empty caches.
    pub fn new(seed: Seed, options: DnsOptions) -> Self {
        Self {
            controls: DnsControls::default(),
            authority: DnsAuthority::new(&options.domain, options.ttl_s),
            resolver: Resolver::new(seed),
            waiting: WaitingQueries::new(),
            answers_by_address: DnsRateLimiter::new(seed, options.answers_per_second),
            responses: Vec::new(),
            refusals: Vec::new(),
            counts: DnsCounts::default(),
            swept_at: Instant::default(),
            options,
        }
    }

    /// Appends the response to a query to `out`. If the query must wait, `reply_to` is called, and
    /// the response appears in a later output.
    pub fn on_query(
        &mut self,
        now: Instant,
        access: DnsAccess<'_>,
        (client, bytes): (DnsClient, &[u8]),
        reply_to: impl FnOnce() -> R,
        out: &mut Vec<u8>,
    ) {
        let address = client.peer.ip();
        // Neither a TCP connection nor a loopback address can be spoofed by a remote host.
        let room = if client.is_tcp {
            ResponseRoom::Stream
        } else if address.is_loopback() || self.answers_by_address.allow(now, address) {
            ResponseRoom::Datagram
        } else {
            ResponseRoom::Throttled
        };
        let arrival = Arrival { at: now, client, room };
        match self.respond(now, access, arrival, bytes, out) {
            Ok(()) => {}
            Err(cause) if self.waiting.has_room_for(client.peer) => {
                let query = WaitingQuery { arrival, bytes: bytes.into(), reply_to: reply_to() };
                self.waiting.push(cause, query);
            }
            Err(_) => {
                let reason = "too many queries for uncached names are waiting";
                self.fail(arrival, bytes, Refusal::new(RefusalKind::Busy, reason), out);
            }
        }
        self.resolver.lists.trim(now);
    }

    /// Starts the lookup for a query that is queued behind another on a TCP connection.
    pub fn prefetch(
        &mut self,
        now: Instant,
        access: DnsAccess<'_>,
        client: DnsClient,
        bytes: &[u8],
    ) {
        if let Ok(question) = DnsQuestion::parse(bytes)
            && let Err(Awaited::Search(search)) = self.look_up(now, access, client, &question)
        {
            self.resolver.search_in_background(search);
        }
        self.resolver.lists.trim(now);
    }

    /// Stores the newest list of a subscription, and answers the questions that wait for it.
    pub fn on_list(
        &mut self,
        now: Instant,
        access: DnsAccess<'_>,
        id: &RegisterId,
        version: DatumVersion,
        json: Bytes,
    ) {
        if let Some(service) = self.resolver.lists.service_of(id) {
            self.resolver.lists.on_list(&service, version, json);
            let queries = self.waiting.take(&Awaited::List(service));
            self.retry(now, access, queries);
        }
    }

    /// Forgets a subscription that was refused, and fails the questions that wait for it.
    pub fn on_subscription_failed(&mut self, id: &RegisterId, refusal: &Refusal) {
        if let Some(service) = self.resolver.lists.service_of(id) {
            self.resolver.lists.remove(&service);
            let queries = self.waiting.take(&Awaited::List(service));
            self.fail_waiting(queries, refusal);
        }
    }

    /// Forgets the search results, which leave out what clients could not see at the time.
    pub fn on_access_changed(&mut self) {
        self.resolver.matches = MatchCache::default();
    }

    /// Starts over after all subscriptions have ended.
    pub fn on_subscriptions_closed(&mut self, now: Instant, access: DnsAccess<'_>) {
        self.resolver.lists.clear();
        let queries = self.waiting.take_if(|_| true);
        self.retry(now, access, queries);
    }

    /// Whether [`Self::next_searches`] would return any.
    pub fn has_searches(&self) -> bool {
        self.waiting.has_searches() || !self.resolver.background_searches.is_empty()
    }

    /// The next batch of names to search the cluster for.
    pub fn next_searches(&self) -> Vec<NameSearch> {
        let mut seen = BTreeSet::new();
        let searches = self.waiting.searches().chain(&self.resolver.background_searches);
        let batch = searches.filter(|search| seen.insert(*search));
        batch.take(limits::DNS_SEARCH_NAMES_MAX).cloned().collect()
    }

    /// Takes the results of a batch of searches. `None` means that a node did not respond.
    pub fn on_matches(
        &mut self,
        now: Instant,
        access: DnsAccess<'_>,
        searches: Vec<NameSearch>,
        found: Option<Vec<NameMatch>>,
    ) {
        self.resolver.on_matches(now, &searches, found);
        for search in searches {
            let queries = self.waiting.take(&Awaited::Search(search));
            self.retry(now, access, queries);
        }
    }

    /// Removes old lists and fails overdue questions, if that is due.
    pub fn on_timeout(&mut self, now: Instant) {
        if now.since(self.swept_at) < SWEEP_INTERVAL {
            return;
        }
        self.swept_at = now;
        self.resolver.lists.remove_old(now);
        self.resolver.matches.remove_old(now);
        let overdue = self.waiting.take_if(|it| now.since(it.at) >= limits::DNS_WAIT_TIMEOUT);
        let reason = "the cluster did not resolve the name in time";
        self.fail_waiting(overdue, &Refusal::new(RefusalKind::Unavailable, reason));
    }

    /// When [`Self::on_timeout`] is due.
    pub fn next_timeout(&self) -> Option<Instant> {
        let Resolver { lists, matches, .. } = &self.resolver;
        let is_idle = lists.len() == 0 && matches.is_empty() && self.waiting.is_empty();
        (!is_idle).then(|| self.swept_at + SWEEP_INTERVAL)
    }

    /// Takes what the calls so far require of the front end.
    pub fn take_output(&mut self) -> DnsOutput<R> {
        DnsOutput {
            subscriptions: std::mem::take(&mut self.resolver.lists.changes),
            responses: std::mem::take(&mut self.responses),
            refusals: std::mem::take(&mut self.refusals),
        }
    }

    /// The counters of the queries so far.
    pub fn counts(&self) -> DnsCounts {
        self.counts
    }

    /// The number of cached services, including unknown ones.
    pub fn cached_names(&self) -> usize {
        self.resolver.lists.len()
    }

    /// Answers queries that were waiting, or queues them for the next step of their lookup.
    fn retry(&mut self, now: Instant, access: DnsAccess<'_>, queries: Vec<WaitingQuery<R>>) {
        for query in queries {
            let mut out = Vec::new();
            match self.respond(now, access, query.arrival, &query.bytes, &mut out) {
                Ok(()) => self.responses.push((query.reply_to, out)),
                Err(cause) => self.waiting.push(cause, query),
            }
        }
        self.resolver.lists.trim(now);
    }

    /// Appends the response to a query, or returns what the query must wait for.
    fn respond(
        &mut self,
        now: Instant,
        access: DnsAccess<'_>,
        arrival: Arrival,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Awaited> {
        let question = match DnsQuestion::parse(bytes) {
            Ok(question) => question,
            Err(invalid) => {
                self.reject(arrival, invalid, out);
                return Ok(());
            }
        };
        match self.look_up(now, access, arrival.client, &question)? {
            Ok(records) => self.answer(arrival, &question, &records, out),
            Err(refusal)
                if matches!(refusal.kind, RefusalKind::TooLarge | RefusalKind::Unavailable) =>
            {
                self.fail(arrival, bytes, refusal, out)
            }
            Err(refusal) => self.deny(arrival, question.echo, refusal, out),
        }
        Ok(())
    }

    /// Finds the records of a name, or the reason to refuse the question, unless it must wait.
    fn look_up(
        &mut self,
        now: Instant,
        access: DnsAccess<'_>,
        client: DnsClient,
        question: &DnsQuestion<'_>,
    ) -> Result<Result<NameRecords, Refusal>, Awaited> {
        let Some(labels) = question.labels_in(&self.options.domain) else {
            let reason = format!("the name is outside the domain {}", self.options.domain);
            return Ok(Err(Refusal::new(RefusalKind::NotFound, reason)));
        };
        let (readings, is_always_present) = match DnsTarget::parse(&labels) {
            DnsTarget::Domain => return Ok(Ok(NameRecords::Apex)),
            DnsTarget::Address(address) => return Ok(Ok(NameRecords::Address(address))),
            DnsTarget::Services { readings, is_always_present } => (readings, is_always_present),
        };
        let client = client.peer.ip();
        if self.controls.is_blocked(client) {
            return Ok(Ok(NameRecords::NoRecords));
        }
        Ok(match self.resolver.resolve(Lookup { now, client, access }, &readings) {
            Resolution::Waiting(cause) => return Err(cause),
            Resolution::Service(service) => Ok(NameRecords::Service(service)),
            Resolution::TooLarge => {
                let reason = "the list of this service exceeds [session] list_bytes_max";
                Err(Refusal::new(RefusalKind::TooLarge, reason))
            }
            Resolution::Uncertain if !is_always_present => {
                let reason = "another data center may have the name, and is unreachable";
                Err(Refusal::new(RefusalKind::Unavailable, reason))
            }
            Resolution::NoName if !is_always_present => Ok(NameRecords::NoName),
            Resolution::Denied(refusal) if !is_always_present => Err(refusal),
            _ => Ok(NameRecords::NoRecords),
        })
    }

    fn answer(
        &mut self,
        arrival: Arrival,
        question: &DnsQuestion<'_>,
        records: &NameRecords,
        out: &mut Vec<u8>,
    ) {
        let (kind, client) = (question.kind, arrival.client);
        let mut response = DnsResponse::new(question.echo, arrival.room, out);
        let has_records = match records {
            NameRecords::Apex => self.authority.put_apex(kind, client.server, &mut response),
            NameRecords::Address(address) => {
                self.authority.put_address(kind, *address, &mut response)
            }
            NameRecords::Service(service) => self.put_service(service, kind, client, &mut response),
            NameRecords::NoRecords | NameRecords::NoName => false,
        };
        if !has_records {
            self.authority.put_soa(Section::Authority, client.server, &mut response);
        }
        let is_complete = response.finish(match records {
            NameRecords::NoName => ResponseCode::NXDomain,
            _ => ResponseCode::NoError,
        });
        self.count_answer(arrival, is_complete);
    }

    /// Adds the records of a service. Returns false if it has none of this type.
    fn put_service(
        &mut self,
        service: &DataInfoId,
        kind: RecordType,
        client: DnsClient,
        response: &mut DnsResponse<'_>,
    ) -> bool {
        if kind == RecordType::ANY {
            self.authority.put_any(response);
            return true;
        }
        let zone = ClientZone {
            name: self.options.zones.zone_of(client.peer.ip()).map(|zone| &**zone),
            is_exclusive: self.options.own_zone_only,
        };
        let lists = &mut self.resolver.lists;
        DnsAnswer::has_type(kind)
            && lists.put_records(service, kind, zone, &self.authority, response)
    }

    fn count_answer(&mut self, arrival: Arrival, is_complete: bool) {
        if is_complete {
            self.counts.answered += 1;
        } else {
            self.counts.truncated += 1;
        }
        if arrival.room == ResponseRoom::Throttled {
            let limit = self.options.answers_per_second;
            let reason =
                format!("too many UDP queries from this address: limit is {limit} per second");
            let refusal = Refusal::new(RefusalKind::Throttled, reason);
            self.refusals.push((arrival.client.peer, refusal));
        }
    }

    /// Responds to a message that is not a valid question, if it gets a response at all.
    fn reject(&mut self, arrival: Arrival, invalid: InvalidQuestion<'_>, out: &mut Vec<u8>) {
        self.counts.malformed += 1;
        let reason = match invalid {
            InvalidQuestion::Ignore => "the message is not a query",
            InvalidQuestion::Respond(echo, error) => {
                DnsResponse::new(echo, arrival.room, out).finish(error.code);
                error.reason
            }
        };
        let refusal = Refusal::new(RefusalKind::Malformed, reason);
        self.refusals.push((arrival.client.peer, refusal));
    }

    /// Responds with REFUSED.
    fn deny(&mut self, arrival: Arrival, echo: QueryEcho<'_>, refusal: Refusal, out: &mut Vec<u8>) {
        self.counts.answered += 1;
        DnsResponse::new(echo, arrival.room, out).finish(ResponseCode::Refused);
        self.refusals.push((arrival.client.peer, refusal));
    }

    /// Responds with SERVFAIL to a valid question, so that the resolver tries another server.
    fn fail(&mut self, arrival: Arrival, bytes: &[u8], refusal: Refusal, out: &mut Vec<u8>) {
        self.counts.unanswered += 1;
        if let Ok(question) = DnsQuestion::parse(bytes) {
            DnsResponse::new(question.echo, arrival.room, out).finish(ResponseCode::ServFail);
        }
        self.refusals.push((arrival.client.peer, refusal));
    }

    fn fail_waiting(&mut self, queries: Vec<WaitingQuery<R>>, refusal: &Refusal) {
        for query in queries {
            let mut out = Vec::new();
            self.fail(query.arrival, &query.bytes, refusal.clone(), &mut out);
            self.responses.push((query.reply_to, out));
        }
    }
}
