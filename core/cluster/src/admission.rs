//! Admission control: decides which requests a core starts, which wait, and which it refuses.
//!
//! A core that starts everything in overload answers everything too late. So it starts only what it can
//! finish soon, and keeps the rest undecoded in a queue. No rate is configured: two measured times
//! decide how much may start.
//!
//! - The length of the last turn limits the starts of the next (`turn_budget`). Everything that bypasses
//!   admission therefore comes first: links, health checks, renewals and pushes.
//! - The time that other nodes take to finish this core's writes limits how many are in progress (`window`).
//!
//! If a single peer keeps the window full, the registrations that would not wait for it overtake the others
//! (`peer_demand`).
//!
//! Clients take turns in the queue (`waiting`). A request is refused late, because an early refusal
//! would only cause an early retry.
//!
//! New connections wait in a queue of their port, until the clients before them are served (`handshakes`).
//!
//! In each turn, the driver calls [`AdmissionControl::begin_turn`], passes each request to
//! [`AdmissionControl::try_start`] or else to [`AdmissionControl::hold`], and then carries out the
//! decisions of [`AdmissionControl::release`] and [`AdmissionControl::overtake`].
//!
//! `core/src/worker/admission.rs` and `roles/session/src/admission.rs` hold and refuse the requests.
//! `io/src/net/input_lag.rs` and `io/src/http/pacing.rs` measure the input that waits unread.

pub mod connections;
mod handshakes;
mod late_clients;
mod peer_demand;
mod request;
mod turn_budget;
mod waiting;
mod window;

use std::collections::VecDeque;
use std::time::Duration;

use crate::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::tables::Seed;

pub use handshakes::HandshakeQueue;
use late_clients::LateClients;
pub use peer_demand::{PeerDemand, PeerDemands};
pub use request::{AdmissionDecision, RequestSource, RequestTraits, WorkClass};
use turn_budget::TurnBudget;
use waiting::WaitingRequests;
use window::ProgressWindow;
pub use window::WorkProgress;

/// The message of a refusal.
pub const OVERLOADED: &str = "this node is overloaded; retry";

/// What a driver knows about its core at the start of a turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct TurnConditions {
    /// The core ran out of work after its previous turn.
    pub has_slept: bool,
    /// How long its sockets have had unread input without a break.
    pub input_lag: Duration,
    /// Long responses or pushes wait for a later turn to be sent.
    pub has_deferred_sends: bool,
    /// A peer has missed a heartbeat. Unconfirmed registrations then wait for a failover, not for a busy owner.
    pub has_silent_peer: bool,
    /// A node is starved of CPU. A silent peer may then be merely busy, and more work would make it busier.
    pub has_slow_node: bool,
    /// The registrations that this core has sent to their owners.
    pub registrations: WorkProgress,
    /// The writes that it has passed to Raft.
    pub stored_writes: WorkProgress,
}

/// What has happened to the requests that could not start at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdmissionCounts {
    /// The requests that have had to wait.
    pub delayed: u64,
    /// The requests that were refused, in the order of [`WorkClass::ALL`].
    pub refused: [u64; WorkClass::ALL.len()],
    /// When the last one was refused.
    pub refused_at: Option<Instant>,
    /// Rises while registrations are refused or wait past their deadline, unless their client floods. It
    /// also rises while new connections wait that long.
    pub late_registrations: u64,
}

impl AdmissionCounts {
    /// The sum of the counts of two queues.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            delayed: self.delayed + other.delayed,
            refused: std::array::from_fn(|class| self.refused[class] + other.refused[class]),
            refused_at: self.refused_at.max(other.refused_at),
            late_registrations: self.late_registrations + other.late_registrations,
        }
    }
}

/// The admission control of one core. `T` is a waiting request, which it never looks at.
#[derive(Debug)]
pub struct AdmissionControl<T> {
    now: Instant,
    budget: TurnBudget,
    registrations: ProgressWindow,
    stored_writes: ProgressWindow,
    /// How many more requests of each class may start in this turn, if the budget allows.
    room: [u64; WorkClass::ALL.len()],
    sends_deferred_since: Option<Instant>,
    waiting: [WaitingRequests<T>; WorkClass::ALL.len()],
    late_clients: LateClients,
    /// The clients that have connected last, and when.
    newcomers: VecDeque<(Instant, RequestSource)>,
    /// When a request last found the queue empty.
    waiting_since: Instant,
    bytes_max: usize,
    /// The class whose requests start next.
    next_class: usize,
    checks_at: Instant,
    has_slept: bool,
    overtakes_at: Instant,
    /// How many more registrations may overtake although a lagging peer stores a copy of them.
    copies_left: u64,
    counts: AdmissionCounts,
}

impl<T> AdmissionControl<T> {
    /// Creates the control of an idle core. Its waiting requests may take `bytes_max` of memory.
    pub fn new(seed: Seed, bytes_max: usize) -> Self {
        Self {
            now: Instant::default(),
            budget: TurnBudget::default(),
            registrations: ProgressWindow::new(
                limits::ADMISSION_REGISTRATION_TIME,
                limits::ADMISSION_REGISTRATIONS_MIN,
            ),
            stored_writes: ProgressWindow::new(
                limits::ADMISSION_STORED_WRITE_TIME,
                limits::ADMISSION_STORED_WRITES_MIN,
            ),
            room: [u64::MAX; _],
            sends_deferred_since: None,
            waiting: std::array::from_fn(|_| WaitingRequests::new(seed)),
            late_clients: LateClients::new(seed),
            newcomers: VecDeque::new(),
            waiting_since: Instant::default(),
            bytes_max,
            next_class: 0,
            checks_at: Instant::default(),
            has_slept: false,
            overtakes_at: Instant::default(),
            copies_left: limits::ADMISSION_COPIES_MAX,
            counts: AdmissionCounts::default(),
        }
    }

    /// Sets how much may start in the turn that begins at `now`.
    #[inline]
    pub fn begin_turn(&mut self, now: Instant, conditions: &TurnConditions) {
        let previous = std::mem::replace(&mut self.now, now);
        self.has_slept = conditions.has_slept;
        if self.budget.is_used() {
            self.budget.adjust(now.since(previous), self.is_behind(), conditions);
        } else if conditions.has_slept {
            self.budget.on_slept();
        }
        self.sends_deferred_since =
            conditions.has_deferred_sends.then(|| self.sends_deferred_since.unwrap_or(now));
        let are_sends_behind = self
            .sends_deferred_since
            .is_some_and(|at| now >= at + limits::ADMISSION_SOCKET_LAG_MAX);
        self.registrations.has_slow_node = conditions.has_slow_node;
        let mut registrations = self.registrations.room(now, conditions.registrations);
        if self.would_confirm_late(conditions.registrations) {
            registrations = registrations.min(limits::ADMISSION_STARTS_MIN);
        } else if self.is_shedding() {
            registrations = registrations.min(self.registrations.batch_max);
        }

        self.room[WorkClass::Read.index()] = if are_sends_behind { 1 } else { u64::MAX };
        let awaits_failover = conditions.has_silent_peer && !conditions.has_slow_node;
        self.room[WorkClass::Registration.index()] =
            if awaits_failover { u64::MAX } else { registrations };
        self.room[WorkClass::StoredWrite.index()] =
            self.stored_writes.room(now, conditions.stored_writes);
    }

    /// Whether a driver may treat the turn at `now` as part of the previous one, and omit [`Self::begin_turn`].
    /// That spares a lightly loaded core, whose turns are short and many.
    #[inline]
    pub fn can_extend_turn(&self, now: Instant) -> bool {
        now < self.now + limits::ADMISSION_TURN_MIN
            && self.budget.is_barely_used()
            && !self.has_waiting()
    }

    /// Whether a turn at `now` that sends long responses counts as part of the turn that started their requests.
    /// A core that sheds load would otherwise take those requests for cheap, and start more than it can send in time.
    pub fn awaits_sends(&self, now: Instant) -> bool {
        self.is_shedding() && now < self.now + limits::ADMISSION_WAIT_MAX_WHEN_SHEDDING
    }

    /// The time of the current turn.
    pub fn turn_began_at(&self) -> Instant {
        self.now
    }

    /// Lets only `count` more handshakes start until the next call.
    pub fn limit_handshakes(&mut self, count: u64) {
        self.room[WorkClass::Handshake.index()] = count;
    }

    /// Whether a request may start at once. If so, it counts as started.
    #[inline]
    pub fn try_start(&mut self, class: WorkClass) -> bool {
        self.budget.on_arrival();
        let may_start = self.waiting[class.index()].is_empty() && self.room_for(class) > 0;
        if may_start {
            self.on_started(class, 1);
        }
        may_start
    }

    /// Whether a request is refused because it has waited for too long before it was read. A read never is,
    /// because its refusal would cost about as much as its response.
    pub fn refuse_if_late(&mut self, traits: RequestTraits, unread_for: Duration) -> bool {
        let is_late = traits.is_refusable
            && traits.class != WorkClass::Read
            && unread_for >= self.wait_max().min(self.deadline());
        if is_late {
            self.refuse(traits);
        }
        is_late
    }

    /// Queues a request that may not start yet. Returns it if there is no memory for it, and counts it as refused.
    pub fn hold(&mut self, now: Instant, traits: RequestTraits, request: T) -> Result<(), T> {
        // The last quarter is left to the clients that do not flood, and to those that would not retry.
        let needs_reserve =
            !traits.is_refusable && traits.bytes <= limits::ADMISSION_RESERVED_REQUEST_BYTES_MAX;
        let is_dispensable = || !needs_reserve && self.waiting_of(traits.source, traits.class) > 0;
        let bytes = self.waiting_bytes();
        if bytes >= self.bytes_max || bytes >= self.bytes_max / 4 * 3 && is_dispensable() {
            self.refuse(traits);
            return Err(request);
        }
        if bytes == 0 {
            self.waiting_since = now;
        }
        self.counts.delayed += 1;
        self.waiting[traits.class.index()].push(now, traits, request);
        Ok(())
    }

    /// Whether a transport must stop reading from a client until one of its requests has left the queue.
    /// That slows the client down, so its requests are not refused for their wait.
    pub fn try_pause(&mut self, source: RequestSource, class: WorkClass) -> bool {
        let is_short_of_memory = self.waiting_bytes() >= self.bytes_max / 4 * 3;
        let waiting_max =
            if is_short_of_memory { 1 } else { limits::ADMISSION_WAITING_PER_CONNECTION_MAX };
        self.waiting[class.index()].pause_at(self.now, source, waiting_max)
    }

    /// Appends the waiting requests that start in this turn, and those that are refused.
    pub fn release(&mut self, out: &mut Vec<AdmissionDecision<T>>) {
        if self.checks_at <= self.now {
            self.checks_at = self.now + limits::ADMISSION_CHECK_INTERVAL;
            self.late_clients.expire(self.now);
            let are_connections_late = self.waiting[WorkClass::Handshake.index()]
                .has_waited_since(self.now - limits::ADMISSION_WAIT_MAX);
            self.counts.late_registrations += u64::from(are_connections_late);
            for class in WorkClass::ALL {
                let cutoff = match class {
                    WorkClass::Handshake => self.now - limits::ADMISSION_HANDSHAKE_WAIT_MAX,
                    WorkClass::Read
                        if self.is_shedding()
                            && self.budget.turn_length > limits::ADMISSION_TURN =>
                    {
                        self.now - limits::ADMISSION_READ_DEADLINE_IN_LONG_TURNS
                    }
                    _ => self.now - self.deadline(),
                };
                let refused = self.waiting[class.index()].expire(cutoff, out, |source| {
                    if class == WorkClass::Registration
                        && self.late_clients.on_late(self.now, source)
                    {
                        self.counts.late_registrations += 1;
                    }
                });
                self.on_refused(class, refused);
            }
        }
        let wait_max = self.wait_max();
        while let Some(class) = self.next_startable() {
            self.next_class = class.index() + 1;
            let (room, cutoff) = match class {
                WorkClass::Handshake => (1, self.now - limits::ADMISSION_HANDSHAKE_STALE_AFTER),
                _ => (self.room_for(class), self.now - wait_max),
            };
            let visit = self.waiting[class.index()].visit_next(room, cutoff, out);
            self.on_started(class, visit.started);
            self.on_refused(class, visit.refused);
            if let (WorkClass::Registration, Some(source)) = (class, visit.source) {
                self.late_clients.on_started(source, visit.started);
                if visit.refused > 0 {
                    self.on_late_registration(source);
                }
                let earned = visit.started * limits::ADMISSION_COPIES_PER_START;
                self.copies_left = limits::ADMISSION_COPIES_MAX.min(self.copies_left + earned);
            }
        }
    }

    /// After [`Self::release`], appends the waiting registrations that only a lagging peer holds up, although
    /// their confirmations would not wait for it.
    ///
    /// `ring_hash_of` decodes a request to find its service, so only a core with time to spare does this.
    pub fn overtake<P: PeerDemands>(
        &mut self,
        find_peer: impl FnOnce() -> Option<P>,
        ring_hash_of: impl FnMut(&T) -> Option<u64>,
        out: &mut Vec<AdmissionDecision<T>>,
    ) {
        let waiting = &mut self.waiting[WorkClass::Registration.index()];
        let room = self.budget.left().min(limits::ADMISSION_OVERTAKES_MAX);
        if waiting.is_empty() || !self.has_slept || room == 0 || self.now < self.overtakes_at {
            return;
        }
        self.overtakes_at = self.now + limits::ADMISSION_CHECK_INTERVAL;
        let Some(peer) = find_peer() else {
            return;
        };
        let may_start = |ring_hash| match peer.demand_of(ring_hash) {
            PeerDemand::Nothing => true,
            PeerDemand::Copy if self.copies_left > 0 => {
                self.copies_left -= 1;
                true
            }
            PeerDemand::Copy | PeerDemand::TooMuch => false,
        };
        let started = waiting.start_selected(room, ring_hash_of, may_start, out);
        self.budget.spend(started);
        self.registrations.disregard(started);
    }

    /// Records that a client has connected.
    pub fn on_opened(&mut self, source: RequestSource) {
        self.newcomers.truncate(limits::NEWCOMERS_MAX - 1);
        // Bounded by the truncation.
        self.newcomers.push_front((self.now, source));
    }

    /// How many of the clients that have just connected have waiting requests, or are about to repeat a refused
    /// registration. The count stops at [`limits::UNSERVED_NEWCOMERS_MAX`].
    #[inline]
    pub fn unserved_newcomers(&self) -> u64 {
        if self.has_waiting() || self.is_shedding() { self.count_unserved_newcomers() } else { 0 }
    }

    fn count_unserved_newcomers(&self) -> u64 {
        let retried_until = self.now - limits::HANDSHAKE_CLIENT_TIMEOUT;
        let is_unserved = |source| {
            self.waiting_of(source, WorkClass::Registration) > 0
                || self.waiting_of(source, WorkClass::Read) > 0
                || self.late_clients.was_late_since(retried_until, source)
        };
        let recent =
            self.newcomers.iter().take_while(|&&(at, _)| self.now < at + limits::NEWCOMER_TIME);
        let unserved = recent.filter(|&&(_, source)| is_unserved(source));
        unserved.take(limits::UNSERVED_NEWCOMERS_MAX as usize).count() as u64
    }

    /// Drops the waiting requests of a client that has disconnected. Returns its deregistrations, which
    /// the driver must start before it handles the close.
    pub fn on_closed(&mut self, source: RequestSource) -> Vec<T> {
        self.waiting.iter_mut().flat_map(|it| it.remove_source(source)).collect()
    }

    /// Drops the handshake of a client that has disconnected. After a long wait, it counts as refused.
    pub fn withdraw_handshake(&mut self, source: RequestSource, held_at: Instant, request: &T)
    where
        T: PartialEq,
    {
        let was_waiting =
            self.waiting[WorkClass::Handshake.index()].remove(source, held_at, request);
        if was_waiting && self.now >= held_at + limits::ADMISSION_WAIT_MAX {
            self.on_refused(WorkClass::Handshake, 1);
        }
    }

    /// When the next turn must begin, unless progress or a request causes one earlier.
    #[inline]
    pub fn next_timeout(&self) -> Option<Instant> {
        if !self.has_waiting() {
            return None;
        }
        let needs_only_a_turn = |class: WorkClass| {
            let has_room = self.room[class.index()] > 0 || class == WorkClass::Read;
            has_room && !self.waiting[class.index()].is_empty()
        };
        Some(if WorkClass::ALL.into_iter().any(needs_only_a_turn) {
            self.now
        } else {
            self.checks_at
        })
    }

    /// Whether any request waits.
    #[inline]
    pub fn has_waiting(&self) -> bool {
        self.waiting_bytes() > 0
    }

    /// The number of waiting requests.
    pub fn waiting_count(&self) -> usize {
        self.waiting.iter().map(WaitingRequests::len).sum()
    }

    /// Their memory.
    #[inline]
    pub fn waiting_bytes(&self) -> usize {
        self.waiting.iter().map(WaitingRequests::bytes).sum()
    }

    /// The counts since the start.
    pub fn counts(&self) -> AdmissionCounts {
        self.counts
    }

    fn is_shedding(&self) -> bool {
        self.counts.refused_at.is_some_and(|at| {
            self.now < at + self.budget.turn_length + limits::ADMISSION_SHEDDING_PERIOD
        })
    }

    /// A registration that waits for another core takes three turns: unread, started and confirmed. If that
    /// outlasts its client, it only lengthens the turns for which the registrations of other cores wait.
    fn would_confirm_late(&self, registrations: WorkProgress) -> bool {
        self.budget.turn_length > limits::ADMISSION_TURN_MAX
            && self.is_shedding()
            && registrations.started > registrations.finished
    }

    fn is_behind(&self) -> bool {
        self.is_shedding()
            || self.has_waiting()
                && self.now >= self.waiting_since + limits::ADMISSION_TURN_WHEN_BEHIND
    }

    /// The wait after which a request does not start any more.
    fn wait_max(&self) -> Duration {
        if self.is_shedding() {
            limits::ADMISSION_WAIT_MAX_WHEN_SHEDDING
        } else {
            limits::ADMISSION_WAIT_MAX
        }
    }

    /// The wait after which a request is refused. One long turn does not make a core begin to shed load.
    fn deadline(&self) -> Duration {
        let turn = if self.is_shedding() {
            self.budget.turn_length.max(limits::ADMISSION_TURN_WHEN_BEHIND)
        } else {
            self.budget.turn_length.min(limits::ADMISSION_TURN_WHEN_BEHIND)
        };
        limits::ADMISSION_REFUSAL_TIME.saturating_sub(3 * turn).min(limits::ADMISSION_DEADLINE)
    }

    fn waiting_of(&self, source: RequestSource, class: WorkClass) -> usize {
        self.waiting[class.index()].len_of(source)
    }

    fn next_startable(&self) -> Option<WorkClass> {
        let classes = WorkClass::ALL.into_iter().cycle().skip(self.next_class);
        classes
            .take(WorkClass::ALL.len())
            .find(|&class| !self.waiting[class.index()].is_empty() && self.room_for(class) > 0)
    }

    #[inline]
    fn room_for(&self, class: WorkClass) -> u64 {
        self.room[class.index()].min(self.budget.left().div_ceil(class.cost()))
    }

    #[inline]
    fn on_started(&mut self, class: WorkClass, count: u64) {
        self.room[class.index()] -= count;
        self.budget.spend(count * class.cost());
    }

    fn refuse(&mut self, traits: RequestTraits) {
        self.on_refused(traits.class, 1);
        if traits.class == WorkClass::Registration {
            self.on_late_registration(traits.source);
        }
    }

    fn on_late_registration(&mut self, source: RequestSource) {
        self.counts.late_registrations += u64::from(self.late_clients.on_late(self.now, source));
    }

    fn on_refused(&mut self, class: WorkClass, count: u64) {
        if count > 0 {
            self.counts.refused[class.index()] += count;
            self.counts.refused_at = Some(self.now);
        }
    }
}

#[cfg(test)]
mod tests;
