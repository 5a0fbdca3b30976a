//! The waiting requests of one class, and the order in which their sources are served.
//!
//! Each source stands in one of six lines. An SDK mostly waits for each response, so it has a single
//! request and stands in a short line. A client that floods has several, and stands behind its like.

use std::cell::OnceCell;
use std::collections::VecDeque;

use super::{AdmissionDecision, RequestSource, RequestTraits, WorkClass};
use crate::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::tables::{Seed, SeededMap};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Line {
    /// Sources with a deregistration, or with an overdue request that must not be refused.
    Urgent,
    /// Sources that had no waiting request before this one.
    Single,
    /// Those of them that have sent further requests. These could all expire before their source has reached
    /// the front of `Backlog`. So a few requests start from here.
    Burst,
    /// Those that have sent many, of which only the first starts from here. In long turns all requests expire
    /// together, so every client that floods comes here again and again.
    LongBurst,
    Backlog,
    /// Sources with only stale handshakes. They are served when no other waits, the newest first.
    Stale,
}

/// The order in which the first five lines are served. None can starve another.
const SCHEDULE: [Line; 9] = [
    Line::Urgent,
    Line::Single,
    Line::Burst,
    Line::Urgent,
    Line::Single,
    Line::Burst,
    Line::Urgent,
    Line::LongBurst,
    Line::Backlog,
];

#[derive(Debug)]
struct WaitingRequest<T> {
    request: T,
    arrived_at: Instant,
    traits: RequestTraits,
    /// The ring hash of the request's service, once the request has been decoded.
    ring_hash: OnceCell<Option<u64>>,
}

#[derive(Debug)]
struct SourceQueue<T> {
    requests: VecDeque<WaitingRequest<T>>,
    deregistrations: usize,
    /// Its transport has stopped reading, for these requests or for earlier ones of the same burst.
    was_paused: bool,
    line: Line,
    /// Identifies its entry in that line. Its entries with other tickets are outdated.
    ticket: u64,
}

/// The result of serving one source.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SourceVisit {
    pub(super) source: Option<RequestSource>,
    pub(super) started: u64,
    pub(super) refused: u64,
}

#[derive(Debug, Default)]
struct Lines {
    entries: [VecDeque<(RequestSource, u64)>; 6],
    last_ticket: u64,
    /// The position in `SCHEDULE`.
    cursor: usize,
}

/// The size of all waiting requests.
#[derive(Debug, Default)]
struct WaitingTotals {
    requests: usize,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct WaitingRequests<T> {
    sources: SeededMap<RequestSource, SourceQueue<T>>,
    /// Until when the requests of a source belong to a burst that was paused. Its queue can run empty
    /// while the end of the burst is still in its socket. An entry is removed when its connection closes.
    paused_bursts: SeededMap<RequestSource, Instant>,
    lines: Lines,
    totals: WaitingTotals,
}

impl<T> WaitingRequests<T> {
    pub(super) fn new(seed: Seed) -> Self {
        Self {
            sources: seed.map(),
            paused_bursts: seed.map(),
            lines: Lines::default(),
            totals: WaitingTotals::default(),
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.totals.requests == 0
    }

    pub(super) fn len(&self) -> usize {
        self.totals.requests
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.totals.bytes
    }

    pub(super) fn len_of(&self, source: RequestSource) -> usize {
        self.sources.get(&source).map_or(0, |it| it.requests.len())
    }

    /// Whether a request arrived before this time.
    pub(super) fn has_waited_since(&self, time: Instant) -> bool {
        let sources = self.lines.entries.iter().flatten();
        let mut oldest =
            sources.filter_map(|(source, _)| self.sources.get(source)?.requests.front());
        oldest.any(|it| it.arrived_at < time)
    }

    /// Marks a source as paused if this many of its requests wait. Returns whether it did.
    pub(super) fn pause_at(&mut self, now: Instant, source: RequestSource, len: usize) -> bool {
        let Some(queue) = self.sources.get_mut(&source).filter(|it| it.requests.len() >= len)
        else {
            return false;
        };
        queue.was_paused = true;
        if queue.requests.len() >= limits::ADMISSION_WAITING_PER_CONNECTION_MAX {
            self.paused_bursts.insert(source, now + limits::ADMISSION_PAUSED_BURST_TTL);
        }
        true
    }

    pub(super) fn push(&mut self, now: Instant, traits: RequestTraits, request: T) {
        let queue = self.sources.entry(traits.source).or_insert_with(|| SourceQueue {
            requests: VecDeque::new(),
            deregistrations: 0,
            was_paused: self.paused_bursts.get(&traits.source).is_some_and(|&until| now < until),
            line: Line::Single,
            ticket: 0,
        });
        if traits.is_deregistration && queue.line != Line::Urgent {
            self.lines.join(Line::Urgent, traits.source, queue);
        } else if queue.requests.is_empty() || queue.line == Line::Stale {
            self.lines.join(Line::Single, traits.source, queue);
        }
        queue.deregistrations += usize::from(traits.is_deregistration);
        self.totals.requests += 1;
        self.totals.bytes += traits.bytes + limits::ADMISSION_REQUEST_OVERHEAD_BYTES;
        // Bounded by `AdmissionControl::hold`, which limits the bytes of all classes.
        queue.requests.push_back(WaitingRequest {
            request,
            arrived_at: now,
            traits,
            ring_hash: OnceCell::new(),
        });
    }

    /// Starts up to `room` requests of the next source. Those that arrived before `cutoff` are stale.
    pub(super) fn visit_next(
        &mut self,
        room: u64,
        cutoff: Instant,
        out: &mut Vec<AdmissionDecision<T>>,
    ) -> SourceVisit {
        while let Some((source, ticket)) = self.lines.pop() {
            let Some(queue) = self.sources.get_mut(&source).filter(|it| it.ticket == ticket) else {
                self.lines.repeat();
                continue;
            };
            if queue.line != Line::Stale && queue.has_only_stale_handshakes(cutoff) {
                self.lines.join(Line::Stale, source, queue);
                self.lines.repeat();
                continue;
            }
            let is_short = queue.requests.len() <= limits::ADMISSION_SHORT_BURST_MAX;
            if queue.line == Line::Single && queue.requests.len() > 1 {
                self.lines.join(
                    if is_short { Line::Burst } else { Line::LongBurst },
                    source,
                    queue,
                );
                self.lines.repeat();
                continue;
            }
            let is_short_burst = queue.line == Line::Burst && is_short;
            let room = match queue.line {
                Line::Burst | Line::LongBurst if !is_short_burst => 1,
                _ => room.min(limits::ADMISSION_STARTS_PER_CLIENT as u64),
            };
            let visit = queue.serve(room, cutoff, &mut self.totals, out);
            if queue.requests.is_empty() {
                self.sources.remove(&source);
            } else if queue.deregistrations > 0 {
                self.lines.join(Line::Urgent, source, queue);
            } else if is_short_burst {
                self.lines.join(Line::Burst, source, queue);
            } else {
                self.lines.join(Line::Backlog, source, queue);
            }
            return SourceVisit { source: Some(source), ..visit };
        }
        SourceVisit::default()
    }

    /// Starts up to `room` requests whose services `may_start` selects, and returns their number. Those for one
    /// service keep their order, provided that `may_start` selects no service that it has once declined.
    pub(super) fn start_selected(
        &mut self,
        room: u64,
        mut ring_hash_of: impl FnMut(&T) -> Option<u64>,
        mut may_start: impl FnMut(u64) -> bool,
        out: &mut Vec<AdmissionDecision<T>>,
    ) -> u64 {
        let (mut started, mut decodes_left) = (0, room * limits::ADMISSION_DECODES_PER_START);
        for (source, ticket) in self.lines.entries.iter().flatten() {
            let Some(queue) = self.sources.get_mut(source).filter(|it| it.ticket == *ticket) else {
                continue;
            };
            let mut index = 0;
            while let Some(waiting) = queue.requests.get(index) {
                if started == room || decodes_left == 0 {
                    return started;
                }
                let ring_hash = *waiting.ring_hash.get_or_init(|| {
                    decodes_left -= 1;
                    ring_hash_of(&waiting.request)
                });
                match ring_hash.map(&mut may_start) {
                    Some(true) => {
                        started += 1;
                        out.extend(
                            queue.take(index, &mut self.totals).map(AdmissionDecision::Start),
                        );
                    }
                    Some(false) => index += 1,
                    // Any later request may be for the same instance.
                    None => break,
                }
            }
            if queue.requests.is_empty() {
                self.sources.remove(source);
            }
        }
        started
    }

    /// Refuses the requests that arrived before `cutoff`, and returns their number. One that must not be
    /// refused makes its source urgent instead. `on_late` gets the sources of both.
    pub(super) fn expire(
        &mut self,
        cutoff: Instant,
        out: &mut Vec<AdmissionDecision<T>>,
        mut on_late: impl FnMut(RequestSource),
    ) -> u64 {
        let mut refused = 0;
        for (source, ticket) in std::mem::take(&mut self.lines.entries).into_iter().flatten() {
            let Some(queue) = self.sources.get_mut(&source).filter(|it| it.ticket == ticket) else {
                continue;
            };
            if queue.requests.front().is_some_and(|it| it.arrived_at < cutoff) {
                on_late(source);
            }
            let mut line = queue.line;
            while !queue.was_paused
                && let Some(oldest) = queue.requests.front().filter(|it| it.arrived_at < cutoff)
            {
                if !oldest.traits.is_refusable {
                    line = Line::Urgent;
                    break;
                }
                refused += 1;
                out.extend(queue.take(0, &mut self.totals).map(AdmissionDecision::Refuse));
            }
            if queue.requests.is_empty() {
                self.sources.remove(&source);
            } else {
                self.lines.join(line, source, queue);
            }
        }
        refused
    }

    /// Drops one request. Returns false if it is not waiting.
    pub(super) fn remove(&mut self, source: RequestSource, arrived_at: Instant, request: &T) -> bool
    where
        T: PartialEq,
    {
        let Some(queue) = self.sources.get_mut(&source) else {
            return false;
        };
        let first = queue.requests.partition_point(|it| it.arrived_at < arrived_at);
        let mut of_turn =
            queue.requests.range(first..).take_while(|it| it.arrived_at == arrived_at);
        let Some(offset) = of_turn.position(|it| it.request == *request) else {
            return false;
        };
        queue.take(first + offset, &mut self.totals);
        if queue.requests.is_empty() {
            self.sources.remove(&source);
        }
        true
    }

    /// Drops the requests of a source, and returns the deregistrations among them.
    pub(super) fn remove_source(&mut self, source: RequestSource) -> Vec<T> {
        self.paused_bursts.remove(&source);
        let mut deregistrations = Vec::new();
        if let Some(mut queue) = self.sources.remove(&source) {
            while let Some(is_kept) = queue.requests.front().map(|it| it.traits.is_deregistration) {
                deregistrations.extend(queue.take(0, &mut self.totals).filter(|_| is_kept));
            }
        }
        deregistrations
    }
}

impl<T> SourceQueue<T> {
    fn has_only_stale_handshakes(&self, cutoff: Instant) -> bool {
        self.requests
            .back()
            .is_some_and(|it| it.traits.class == WorkClass::Handshake && it.arrived_at < cutoff)
    }

    fn serve(
        &mut self,
        room: u64,
        cutoff: Instant,
        totals: &mut WaitingTotals,
        out: &mut Vec<AdmissionDecision<T>>,
    ) -> SourceVisit {
        let mut visit = SourceVisit::default();
        while visit.started < room
            && let Some(oldest) = self.requests.front()
        {
            let RequestTraits { source, class, is_refusable, is_deregistration, .. } =
                oldest.traits;
            let is_stale = oldest.arrived_at < cutoff
                && is_refusable
                && !is_deregistration
                && !self.was_paused;
            let is_unordered = matches!(
                (source, class),
                (RequestSource::Address(_), WorkClass::Read | WorkClass::Handshake)
            );
            if is_stale && !is_unordered {
                visit.refused += 1;
                out.extend(self.take(0, totals).map(AdmissionDecision::Refuse));
                continue;
            }
            // Stale requests that are skipped wait for their deadline, which delays their retries.
            let index = if is_stale { self.requests.len() - 1 } else { 0 };
            visit.started += 1;
            out.extend(self.take(index, totals).map(AdmissionDecision::Start));
        }
        visit
    }

    fn take(&mut self, index: usize, totals: &mut WaitingTotals) -> Option<T> {
        let WaitingRequest { request, traits, .. } = self.requests.remove(index)?;
        self.deregistrations -= usize::from(traits.is_deregistration);
        totals.requests -= 1;
        totals.bytes -= traits.bytes + limits::ADMISSION_REQUEST_OVERHEAD_BYTES;
        Some(request)
    }
}

impl Lines {
    fn join<T>(&mut self, line: Line, source: RequestSource, queue: &mut SourceQueue<T>) {
        self.last_ticket += 1;
        queue.line = line;
        queue.ticket = self.last_ticket;
        // Bounded by the requests of one check interval: each check drops the outdated entries.
        self.entries[line as usize].push_back((source, self.last_ticket));
    }

    fn pop(&mut self) -> Option<(RequestSource, u64)> {
        let scheduled = (0..SCHEDULE.len()).find_map(|_| {
            let line = SCHEDULE[self.cursor];
            self.cursor = (self.cursor + 1) % SCHEDULE.len();
            self.entries[line as usize].pop_front()
        });
        scheduled.or_else(|| self.entries[Line::Stale as usize].pop_back())
    }

    /// Gives the line of the last entry another turn, because that entry was not served.
    fn repeat(&mut self) {
        self.cursor = (self.cursor + SCHEDULE.len() - 1) % SCHEDULE.len();
    }
}
