//! The calls that are answered with a list.
//!
//! Each waits for the next list of its own subscription, and a query subscribes until then. A barrier
//! goes ahead of the subscription, and gives the lowest version that includes what this node has
//! acknowledged. A list that comes too early is skipped, and asked for again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::{InstanceFilter, ref_time};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::tables::{Seed, SeededMap};
use smallvec::SmallVec;

use super::connection::{Connections, SubscriptionId};
use super::liveness::not_ready;
use super::requests::Outcome;
use super::{ClientKind, Reply, TableHost, VirtualConnections};
use crate::access::list_times::ListTimes;
use crate::access::{Grant, ListFormat};
use crate::limits;
use crate::sdk_answers;
use crate::session::Event;
use crate::session::core_message::{
    Barrier, BarrierKind, Fallback, ListRead, Projection, ReadKind,
};

/// Which lists of its subscription a call wants pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListCallKind {
    /// None. A query may have a filter that the client's cache does not expect.
    Query,
    /// Those after the response.
    Poll,
    /// All. After a reconnect, the client discards the response and relies on the push.
    Subscribe,
    /// All. The call is answered when the subscription is accepted, and only delays the first push.
    Watch { is_long_poll: bool },
}

/// A list for the calls of a subscription.
#[derive(Clone, Copy)]
pub(super) struct OfferedList<'a> {
    pub(super) json: &'a Bytes,
    /// The `lastRefTime` to send in place of its own.
    pub(super) ref_time: Option<u64>,
    pub(super) version: DatumVersion,
    /// The version since which the list is unchanged.
    pub(super) changed: DatumVersion,
}

/// The calls in progress, by the number of their request. The clients' concurrent calls bound them.
pub(super) struct ListCalls<C> {
    calls: SeededMap<u32, ListCall<C>>,
    /// When the accepted calls are checked next.
    checks: VecDeque<(Instant, u32)>,
    /// The subscribe calls that have ended without the owner's confirmation.
    unconfirmed: BTreeMap<u32, ListCall<C>>,
}

pub(super) struct ListCall<C> {
    /// `None` once it is answered.
    call: Option<C>,
    pub(super) kind: ListCallKind,
    pub(super) connection: ConnectId,
    pub(super) grant: Grant,
    pub(super) name: RegisterId,
    format: ListFormat,
    /// Whether the session has accepted its subscription.
    pub(super) is_accepted: bool,
    /// The lowest version that it takes. `None` until the barrier has passed.
    floor: Option<DatumVersion>,
    /// The version of the last list that it did not take.
    skipped: Option<DatumVersion>,
    /// When the session accepted its subscription.
    accepted_at: Instant,
    /// Which other copies its last check asked for.
    fallback: Option<Fallback>,
}

impl<C> ListCall<C> {
    pub(super) fn projection(&self) -> Projection {
        projection_of(&self.format)
    }

    /// The times of the subscription, if this is a subscribe call.
    fn times<'a, P>(&self, connections: &'a mut Connections<P>) -> Option<&'a mut ListTimes> {
        if self.kind != ListCallKind::Subscribe {
            return None;
        }
        connections.get_mut(self.connection)?.grants.times_mut(self.grant.service(), &self.name)
    }
}

impl<C> ListCalls<C> {
    pub(super) fn new(seed: Seed) -> Self {
        Self { calls: seed.map(), checks: VecDeque::new(), unconfirmed: BTreeMap::new() }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.checks.front().map(|&(at, _)| at)
    }

    pub(super) fn get(&self, number: u32) -> Option<&ListCall<C>> {
        self.calls.get(&number)
    }

    pub(super) fn is_query(&self, number: u32) -> bool {
        self.calls.get(&number).is_some_and(|it| it.kind == ListCallKind::Query)
    }

    fn check_later(&mut self, now: Instant, number: u32) {
        // Bounded by the calls of one interval.
        self.checks.push_back((now + limits::LIST_CALL_CHECK_INTERVAL, number));
    }
}

impl<H: TableHost> VirtualConnections<H> {
    /// Subscribes a gRPC client and returns the current list, even if an overlapping call unsubscribes.
    pub fn subscribe(
        &mut self,
        id: ConnectId,
        grant: &Grant,
        filter: InstanceFilter,
        call: H::Call,
    ) {
        let name = self.subscription_name(id, &filter.clusters);
        self.begin_list_call(
            id,
            grant,
            name,
            ListFormat::Instances(filter),
            ListCallKind::Subscribe,
            call,
        );
    }

    /// Ends such a subscription.
    pub fn unsubscribe(&mut self, id: ConnectId, service: &DataInfoId, clusters: &str) {
        self.remove_subscription(id, service, &self.subscription_name(id, clusters));
    }

    /// Subscribes to the lists of the `/v1` API. All of them are pushed, the first one too.
    pub fn watch(&mut self, id: ConnectId, grant: &Grant, name: RegisterId, call: H::Call) {
        self.begin_list_call(
            id,
            grant,
            name,
            ListFormat::Json,
            ListCallKind::Watch { is_long_poll: false },
            call,
        );
    }

    /// Like [`Self::watch`], for a client that has a list and waits for a change. Its first list is paced too.
    pub fn long_poll(&mut self, id: ConnectId, grant: &Grant, name: RegisterId, call: H::Call) {
        self.begin_list_call(
            id,
            grant,
            name,
            ListFormat::Json,
            ListCallKind::Watch { is_long_poll: true },
            call,
        );
    }

    pub(super) fn subscription_name(&self, id: ConnectId, clusters: &str) -> RegisterId {
        RegisterId::new(&format!("{}#{clusters}", self.name_of(id)))
    }

    pub(super) fn begin_list_call(
        &mut self,
        id: ConnectId,
        grant: &Grant,
        name: RegisterId,
        format: ListFormat,
        kind: ListCallKind,
        call: H::Call,
    ) {
        // The call of an HTTP client that has disconnected is bounded by nothing else.
        if self.connections.get(id).is_some_and(|it| {
            it.kind == ClientKind::Poller && it.calls.len() >= limits::POLLS_PER_ADDRESS_MAX
        }) {
            let message = "too many lookups from this client address are waiting; retry";
            return self.respond(call, Err(Refusal::new(RefusalKind::Busy, message)));
        }
        let number = self.next_number();
        self.connections.send(id, Event::Barrier(barrier(number, grant, &format, kind, None)));
        if let Err(reason) = self.add_subscription(id, number, grant, &name, format.clone()) {
            return self.respond(call, Err(reason.into()));
        }
        if let Some(connection) = self.connections.get_mut(id) {
            connection.calls.insert(((grant.service().clone(), name.clone()), number));
        }
        if kind == ListCallKind::Subscribe {
            self.renew_ref_time(id, grant.service(), &name);
        }
        let call = ListCall {
            call: Some(call),
            kind,
            connection: id,
            grant: grant.clone(),
            name,
            format,
            is_accepted: false,
            floor: None,
            skipped: None,
            accepted_at: self.now.monotonic,
            fallback: None,
        };
        self.lists.calls.insert(number, call);
    }

    /// Handles the session's answer to request `number`, if that belongs to a call.
    pub(super) fn on_subscribed(&mut self, number: u32, outcome: Outcome) {
        let Some(call) = self.lists.calls.get_mut(&number) else {
            return;
        };
        if let Err(reason) = outcome {
            return self.fail_list_call(number, reason.into());
        }
        (call.is_accepted, call.accepted_at) = (true, self.now.monotonic);
        if let Some(call) = call.call.take_if(|_| matches!(call.kind, ListCallKind::Watch { .. })) {
            self.respond(call, Ok(Reply::Done));
        }
        self.lists.check_later(self.now.monotonic, number);
    }

    /// Returns false if there is no such call.
    pub(super) fn set_floor(
        &mut self,
        number: u32,
        version: DatumVersion,
        is_confirmed: bool,
    ) -> bool {
        // This node's own version proves nothing then. The call asks again at its next check.
        if self.may_be_deposed() {
            return self.lists.calls.contains_key(&number);
        }
        if is_confirmed {
            self.resume_unconfirmed(number, version);
        }
        let Some(call) = self.lists.calls.get_mut(&number) else {
            return false;
        };
        call.floor = Some(call.floor.map_or(version, |it| it.min(version)));
        if let Some(times) = call.times(&mut self.connections) {
            times.is_confirmed = is_confirmed && call.floor == Some(version);
        }
        if call.skipped >= call.floor {
            self.ask_again(number);
        }
        true
    }

    /// Repeats the barriers of the subscriptions that still lack the owner's confirmation.
    pub(super) fn check_unconfirmed(&mut self) {
        self.lists.unconfirmed.retain(|&number, call| {
            let times = call.times(&mut self.connections);
            let is_waiting = times.is_some_and(|it| !it.is_confirmed && it.barrier == number);
            if is_waiting {
                self.barriers.push(barrier(number, &call.grant, &call.format, call.kind, None));
            }
            is_waiting
        });
    }

    /// Has the confirmed list pushed, because the client may have discarded the unconfirmed one.
    fn resume_unconfirmed(&mut self, number: u32, version: DatumVersion) {
        let Some(call) = self.lists.unconfirmed.remove(&number) else {
            return;
        };
        let Some(times) = call.times(&mut self.connections) else {
            return;
        };
        times.is_confirmed = true;
        if times.has_list()
            && let Some(connection) = self.connections.open_mut(call.connection)
        {
            let accepted_at = self.now.monotonic;
            connection.calls.insert(((call.grant.service().clone(), call.name.clone()), number));
            self.lists
                .calls
                .insert(number, ListCall { skipped: Some(version), accepted_at, ..call });
            self.lists.check_later(accepted_at, number);
        }
    }

    pub(super) fn ask_again(&mut self, number: u32) {
        if let Some(call) = self.lists.calls.get_mut(&number)
            && call.skipped.take().is_some()
        {
            let (id, grant, name) = (call.connection, call.grant.clone(), call.name.clone());
            self.push_again(id, grant.service(), &name);
        }
    }

    /// Answers the calls that wait for this list, and returns whether it must be pushed too. Every
    /// call takes a list that `is_final`.
    pub(super) fn offer_list(
        &mut self,
        id: ConnectId,
        subscription: SubscriptionId,
        offered: OfferedList<'_>,
        is_final: bool,
    ) -> bool {
        let OfferedList { json: list, version, changed, .. } = offered;
        let numbers = self.calls_of(id, &subscription);
        let (mut is_pushed, mut is_stored) = (numbers.is_empty(), false);
        let redates = !numbers.is_empty() && sdk_answers::redates_lists(self.sdk_of(id));
        for number in numbers {
            if self.spares_poller(id) && version.is_partial(self.now) {
                self.fail_list_call(number, not_ready());
            }
            let Some(call) = self.lists.calls.get_mut(&number) else {
                continue;
            };
            if !is_final && call.floor.is_none_or(|floor| version < floor) {
                call.skipped = Some(version);
                continue;
            }
            let subscribes = call.kind == ListCallKind::Subscribe;
            // A push must follow, because the client may have stopped waiting for the response. For an
            // SDK that warns of equal times, that push comes later and has the higher time.
            let precedes_push = subscribes && redates && call.call.is_some();
            is_stored |= subscribes;
            is_pushed |=
                subscribes && !precedes_push || matches!(call.kind, ListCallKind::Watch { .. });
            let Some(ListCall { call: Some(call), kind, format, .. }) = self.end_list_call(number)
            else {
                continue;
            };
            let reply = match (kind, format) {
                // It may be older than the client's list, and must not overtake that.
                (ListCallKind::Query, ListFormat::Instances(filter)) => {
                    self.query_reply(id, &subscription.0, &filter, list.clone(), false)
                }
                _ if precedes_push && offered.ref_time.is_none() => Reply::with_time(
                    list.clone(),
                    ref_time::read(list).map(|it| it.saturating_sub(1)),
                ),
                _ => Reply::with_time(list.clone(), offered.ref_time),
            };
            self.count_traffic(id, ClientTraffic::sent(list.len()));
            self.respond(call, (!list.is_empty()).then_some(reply).ok_or_else(too_large));
        }
        if let Some(connection) = self.connections.get_mut(id).filter(|_| is_pushed || is_stored) {
            let (now, repeats) = (self.now.monotonic, &mut connection.repeats);
            if is_pushed {
                repeats.on_list(now, subscription, changed, is_stored);
            } else {
                repeats.on_response_without_push(now, subscription, changed);
            }
        }
        is_pushed
    }

    /// No list will come for the calls of a subscription that has ended, so they become queries.
    pub(super) fn on_unsubscribed(&mut self, id: ConnectId, subscription: &SubscriptionId) {
        for number in self.calls_of(id, subscription) {
            match self.end_list_call(number) {
                Some(ListCall {
                    call: Some(call),
                    format: ListFormat::Instances(filter),
                    grant,
                    kind,
                    ..
                }) => {
                    if kind == ListCallKind::Subscribe
                        && let Some(connection) = self.connections.get_mut(id)
                    {
                        connection
                            .repeats
                            .on_unknown_response(self.now.monotonic, subscription.clone());
                    }
                    self.query(id, &grant, filter, call);
                }
                Some(ListCall { call: Some(call), .. }) => self.respond(call, Ok(Reply::Done)),
                _ => {}
            }
        }
    }

    pub(super) fn handle_list_timeouts(&mut self) {
        let now = self.now.monotonic;
        while let Some((_, number)) = self.lists.checks.pop_front_if(|(at, _)| *at <= now) {
            let Some(call) = self.lists.calls.get_mut(&number) else {
                continue;
            };
            // A stall restarts the wait, because the list may be among the unread input.
            let stalled_at = self.condition.stalled_at.unwrap_or_default();
            let waited = now.since(call.accepted_at.max(stalled_at));
            // A late check must not skip the attempt with the last known list.
            let has_list_to_take =
                call.skipped.is_some() && call.floor != Some(DatumVersion::new(0));
            if waited >= limits::NACOS_LIST_TIMEOUT && !has_list_to_take {
                self.answer_without_list(number);
                self.end_list_call(number);
                continue;
            }
            if waited >= limits::READ_BARRIER_TIMEOUT {
                // The owner is out of reach, and the last known list is the best there is.
                call.floor = Some(DatumVersion::new(0));
                if let Some(times) = call.times(&mut self.connections) {
                    times.is_confirmed = false;
                }
            } else {
                call.fallback = match call.fallback {
                    None => {
                        (waited >= limits::COPY_REQUEST_AFTER).then_some(Fallback::FirstReplica)
                    }
                    Some(_) => Some(Fallback::AnyCopy),
                };
                // The request for the version may be lost, or a new owner may have a lower one.
                let barrier = barrier(number, &call.grant, &call.format, call.kind, call.fallback);
                self.connections.send(call.connection, Event::Barrier(barrier));
            }
            // A client that is behind with its pushes gets only first lists.
            self.ask_again(number);
            self.lists.check_later(now, number);
            if self.follows_missed_list(number) {
                self.answer_without_list(number);
            }
        }
    }

    /// Whether a subscription holds up a client whose previous one has just waited in vain.
    fn follows_missed_list(&self, number: u32) -> bool {
        let call = self.lists.calls.get(&number).filter(|it| it.kind == ListCallKind::Subscribe);
        call.and_then(|it| self.connections.get(it.connection))
            .filter(|it| sdk_answers::shortens_waits(it.sdk))
            .and_then(|it| it.list_missed_at)
            .is_some_and(|at| self.now.monotonic.since(at) < limits::NACOS_LIST_TIMEOUT)
    }

    /// Refuses a call. Its subscription stays, and the list is pushed when it is known.
    fn answer_without_list(&mut self, number: u32) {
        let Some(waiting) = self.lists.calls.get_mut(&number) else {
            return;
        };
        let Some(call) = waiting.call.take() else {
            return;
        };
        if waiting.kind == ListCallKind::Subscribe
            && let Some(connection) = self.connections.get_mut(waiting.connection)
        {
            connection.list_missed_at = Some(self.now.monotonic);
        }
        let message = "instance list not available yet; retry";
        self.respond(call, Err(Refusal::new(RefusalKind::Unavailable, message)));
    }

    pub(super) fn fail_list_call(&mut self, number: u32, refusal: Refusal) {
        if let Some(call) = self.end_list_call(number).and_then(|it| it.call) {
            self.respond(call, Err(refusal));
        }
    }

    fn end_list_call(&mut self, number: u32) -> Option<ListCall<H::Call>> {
        let ListCalls { calls, checks, unconfirmed } = &mut self.lists;
        let call = calls.remove(&number)?;
        while checks.pop_front_if(|(_, it)| !calls.contains_key(it)).is_some() {}
        if let Some(times) = call.times(&mut self.connections).filter(|it| !it.is_confirmed) {
            times.barrier = number;
            let (grant, name, format) =
                (call.grant.clone(), call.name.clone(), call.format.clone());
            let ended =
                ListCall { call: None, grant, name, format, floor: None, fallback: None, ..call };
            // Bounded by the subscriptions, and the calls since the last check.
            unconfirmed.insert(number, ended);
        }
        let service = call.grant.service();
        if let Some(connection) = self.connections.get_mut(call.connection) {
            connection.calls.remove(&((service.clone(), call.name.clone()), number));
            if connection.calls.is_empty() {
                // An emptied set keeps a node, and most connections are idle.
                connection.calls = BTreeSet::new();
            }
        }
        if call.kind == ListCallKind::Query {
            self.remove_subscription(call.connection, service, &call.name);
        }
        Some(call)
    }

    fn calls_of(&self, id: ConnectId, subscription: &SubscriptionId) -> SmallVec<u32, 4> {
        let Some(connection) = self.connections.get(id).filter(|it| !it.calls.is_empty()) else {
            return SmallVec::new();
        };
        let calls =
            connection.calls.range((subscription.clone(), 0)..=(subscription.clone(), u32::MAX));
        calls.map(|&(_, number)| number).collect()
    }
}

fn barrier(
    number: u32,
    grant: &Grant,
    format: &ListFormat,
    kind: ListCallKind,
    fallback: Option<Fallback>,
) -> Barrier {
    let projection = projection_of(format);
    let kind = match kind {
        ListCallKind::Subscribe => ReadKind::Subscription,
        ListCallKind::Watch { is_long_poll: true } => ReadKind::LongPoll,
        ListCallKind::Query | ListCallKind::Poll | ListCallKind::Watch { .. } => ReadKind::Query,
    };
    Barrier {
        number,
        service: grant.service().clone(),
        kind: BarrierKind::Read(ListRead { projection, kind, fallback }),
    }
}

fn projection_of(format: &ListFormat) -> Projection {
    match format {
        ListFormat::Json => Projection::Json,
        ListFormat::Instances(filter) => Projection::Instances(filter.clone()),
    }
}

fn too_large() -> Refusal {
    let message = "the list of this service exceeds [session] list_bytes_max";
    Refusal::new(RefusalKind::Unavailable, message)
}
