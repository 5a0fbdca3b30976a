//! Cores whose turns take time, with the production admission control in front of their engines.
//!
//! A turn lasts in proportion to its work. Its output leaves when it ends, and until then the core reads
//! nothing, answers no probe and sends no link heartbeat. In other worlds a turn takes no time.

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_core::admission::{
    AdmissionControl, AdmissionDecision, RequestSource, RequestTraits, TurnConditions, WorkClass,
};
use rollcall_core::cluster::link::PeerSilence;
use rollcall_core::cluster::load::{CoreLoadMeter, LoadSigns};
use rollcall_core::cluster::peer_message::PeerPayload;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, DataInfoId};
use rollcall_core::session::{self, Session, request::ClientRequest};

use super::nodes::ClusterWorld;
use super::omissions::OmittedRule;
use super::restarts::publishers_in;
use super::workers::CoreInput;

/// The work of reading any input. With three copies, all steps of a registration add up to about 60.
const INPUT_WORK: u32 = 2;
/// The further work of a request that starts.
const START_WORK: u32 = 24;
/// The further work of a request that is refused.
const REFUSAL_WORK: u32 = 1;
/// The work of finding the service of a waiting request.
const DECODE_WORK: u32 = 8;
/// The further work for each publisher in a peer's message.
const PUBLISHER_WORK: u32 = 10;
const REQUEST_BYTES: usize = 1 << 10;

/// The CPU and the admission control of one core.
pub(super) struct SlowCore {
    admission: AdmissionControl<CoreInput>,
    time_per_work: Duration,
    /// When the current turn began. `None` between turns.
    busy_since: Option<Instant>,
    /// When the current or the last turn ends.
    free_at: Instant,
    /// Whether the next turn reads no client, because it follows a long one.
    serves_only_peers: bool,
    /// The requests that such a turn has left in their sockets.
    unread: Vec<CoreInput>,
    /// The length of the last turn, for which input has waited.
    pub(super) input_lag: Duration,
    /// Whether the core has run out of work since the last probe.
    has_idled: bool,
    has_silent_peer: bool,
    pub(super) has_slow_node: bool,
    meter: CoreLoadMeter,
    /// The requests that the current turn refuses.
    refused: Vec<CoreInput>,
}

impl SlowCore {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.serves_only_peers
            || !self.unread.is_empty()
            || self.admission.next_timeout().is_some_and(|at| at <= now)
    }

    /// Returns the signs of overload since the last probe.
    pub(super) fn on_probed(&mut self, links: &[PeerSilence], peers: usize) -> LoadSigns {
        let active = links.iter().filter(|it| it.silent_for <= limits::ADMISSION_PEER_SILENCE);
        self.has_silent_peer = BTreeSet::from_iter(active.map(|it| it.node)).len() < peers;
        LoadSigns {
            is_slow: !std::mem::take(&mut self.has_idled) && self.busy_since.is_some(),
            ..self.meter.sample(self.admission.counts(), self.input_lag)
        }
    }

    fn spend(&mut self, work: u32) {
        self.free_at = self.free_at + self.time_per_work * work;
    }

    fn carry_out(&mut self, decision: AdmissionDecision<CoreInput>, admitted: &mut Vec<CoreInput>) {
        match decision {
            AdmissionDecision::Start(request) => {
                self.spend(START_WORK);
                admitted.push(request);
            }
            AdmissionDecision::Refuse(request) => {
                self.spend(REFUSAL_WORK);
                self.refused.push(request);
            }
        }
    }
}

/// The work of an input, apart from starting or refusing a request.
fn work_of(input: &CoreInput) -> u32 {
    let CoreInput::FromNode(_, message) = input else {
        return INPUT_WORK;
    };
    let publishers = match &message.content {
        PeerPayload::RetainedEntries { entries, .. } => entries.len(),
        content => publishers_in(content),
    };
    INPUT_WORK + PUBLISHER_WORK * publishers as u32
}

/// The service of a waiting request, unless that has come over HTTP.
fn service_of(input: &CoreInput) -> Option<&DataInfoId> {
    match input {
        CoreInput::Session(session::Event::Request { request, .. }) => request.data_info_id(),
        CoreInput::Gateway(input) => input.grpc_service(),
        _ => None,
    }
}

impl ClusterWorld {
    /// Gives a running process a CPU quota, which its cores share equally.
    pub(super) fn limit_cpu(&mut self, node: usize, work_per_second: u32) {
        let (now, seed) = (self.now.monotonic, self.hash_seed);
        let workers = &mut self.process_mut(node).workers;
        let time_per_work = Duration::from_secs(workers.len() as u64) / work_per_second;
        for worker in workers {
            if let Some(slow) = &mut worker.slow {
                slow.time_per_work = time_per_work;
                continue;
            }
            worker.slow = Some(Box::new(SlowCore {
                admission: AdmissionControl::new(seed, limits::PARTIAL_BYTES_PER_CORE_MAX / 2),
                time_per_work,
                busy_since: None,
                free_at: now,
                serves_only_peers: false,
                unread: Vec::new(),
                input_lag: Duration::ZERO,
                has_idled: true,
                has_silent_peer: false,
                has_slow_node: false,
                meter: CoreLoadMeter::default(),
                refused: Vec::new(),
            }));
        }
    }

    /// Since when the core that accepts the links of this core of a peer has been in one turn.
    pub(super) fn busy_since(&self, node: usize, core: CoreId) -> Option<Instant> {
        let process = self.processes[node].as_ref()?;
        process.workers[process.core_for(core).index()].slow.as_ref()?.busy_since
    }

    /// Begins the turn of a slow core, and replaces its input with what it handles in this turn.
    pub(super) fn admit_input(&mut self, node: usize, core: CoreId, inbox: &mut Vec<CoreInput>) {
        let (now, previous_tick) = (self.now.monotonic, self.now.monotonic - self.step);
        let worker = self.process_mut(node).worker(core);
        let Some(mut slow) = worker.slow.take() else {
            return;
        };
        let conditions = TurnConditions {
            has_slept: slow.free_at <= previous_tick && !slow.is_due(previous_tick),
            has_silent_peer: slow.has_silent_peer,
            has_slow_node: slow.has_slow_node,
            registrations: worker.engine.peek_session().registration_progress(),
            ..TurnConditions::default()
        };
        slow.has_idled |= conditions.has_slept;
        // The work is counted from within the past tick, so that rounding to ticks wastes no CPU time.
        slow.free_at = slow.free_at.max(previous_tick);
        slow.busy_since = Some(now);

        if std::mem::take(&mut slow.serves_only_peers) {
            slow.unread.extend(inbox.extract_if(.., |it| self.traits_of(it).is_some()));
            slow.spend(inbox.iter().map(work_of).sum());
        } else {
            inbox.splice(..0, slow.unread.drain(..));
            slow.admission.begin_turn(now, &conditions);
            let session = self.process(node).workers[core.index()].engine.peek_session();
            self.admit_requests(&mut slow, session, inbox);
            slow.serves_only_peers = slow.free_at.since(now) >= limits::PEER_TURN_AFTER;
        }
        self.log(|| {
            let (length, waiting) = (slow.free_at.since(now), slow.admission.waiting_count());
            let (node, handled, refused) = (node + 1, inbox.len(), slow.refused.len());
            format!("n{node} {core:?} takes {length:?}: {handled} handled, {refused} refused, {waiting} waiting, {conditions:?}")
        });
        self.process_mut(node).worker(core).slow = Some(slow);
        self.check_start_order(node, inbox);
    }

    fn admit_requests(&self, slow: &mut SlowCore, session: &Session, inbox: &mut Vec<CoreInput>) {
        let now = self.now.monotonic;
        let starts_all = self.omitted == Some(OmittedRule::AdmissionControlled);
        for input in std::mem::take(inbox) {
            slow.spend(work_of(&input));
            let Some(traits) = self.traits_of(&input) else {
                inbox.push(input);
                continue;
            };
            if starts_all || slow.admission.try_start(traits.class) {
                slow.carry_out(AdmissionDecision::Start(input), inbox);
            } else if let Err(input) = slow.admission.hold(now, traits, input) {
                slow.carry_out(AdmissionDecision::Refuse(input), inbox);
            }
        }
        let mut decisions = Vec::new();
        slow.admission.release(&mut decisions);
        let mut decodes = 0;
        let decode = |input: &CoreInput| {
            decodes += 1;
            service_of(input).map(DataInfoId::ring_hash)
        };

        slow.admission.overtake(|| session.lagging_peer(), decode, &mut decisions);

        slow.spend(decodes * DECODE_WORK);
        for decision in decisions {
            slow.carry_out(decision, inbox);
        }
    }

    /// Ends the turn of a slow core if its time has passed. Returns whether the core is free.
    pub(super) fn try_end_turn(&mut self, node: usize, core: CoreId) -> bool {
        let now = self.now.monotonic;
        let slow = self.process_mut(node).worker(core).slow.as_mut();
        let Some(slow) = slow.filter(|it| it.busy_since.is_some()) else {
            return true;
        };
        if now < slow.free_at {
            return false;
        }
        slow.input_lag = now.since(slow.busy_since.take().unwrap_or(now));
        for request in std::mem::take(&mut slow.refused) {
            self.load.tally.shed += 1;
            match request {
                // The other Bolt clients repeat a request on a timer, with or without a response.
                CoreInput::Session(session::Event::Request { connect_id, reply_to, .. }) => {
                    self.load.on_response(now, (node, connect_id), reply_to, false);
                }
                CoreInput::Gateway(input) => self.fleet.shed(&input),
                _ => unreachable!("only requests are refused"),
            }
        }
        self.end_turn(node, core);
        true
    }

    /// Classifies an input as the front ends do. `None` if it bypasses admission control.
    fn traits_of(&self, input: &CoreInput) -> Option<RequestTraits> {
        let (connect_id, request) = match input {
            CoreInput::Session(session::Event::Request { connect_id, request, .. }) => {
                (*connect_id, request)
            }
            CoreInput::Gateway(input) => return self.fleet.traits_of(input, REQUEST_BYTES),
            _ => return None,
        };
        let is_write = matches!(request, ClientRequest::Publisher { .. });
        Some(RequestTraits {
            source: RequestSource::Connection(connect_id),
            class: if is_write { WorkClass::Registration } else { WorkClass::Read },
            is_deregistration: matches!(request, ClientRequest::Publisher { boxes: None, .. }),
            // The simulated subscribers send each request only once.
            is_refusable: is_write,
            bytes: REQUEST_BYTES,
        })
    }
}
