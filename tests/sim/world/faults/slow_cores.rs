//! Cores whose turns take time.
//!
//! A turn lasts in proportion to its work. Its output leaves when it ends, and until then the core reads
//! nothing, answers no probe and sends no link heartbeat. In other worlds a turn takes no time.

use std::cell::Cell;
use std::time::Duration;

use rollcall_cluster::admission::AdmissionControl;
use rollcall_cluster::peer_message::PeerPayload;
use rollcall_core::worker::{ChannelInput, CoreSample, SiblingMessage, TurnKind, WorkerMachine};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::CoreId;

use super::restarts::publishers_in;
use crate::world::cores::ClientInput;
use crate::world::host::SimHost;
use crate::world::nodes::SimWorld;

/// The work of reading any input. With three copies, all steps of a registration add up to about 60.
pub(in crate::world) const INPUT_WORK: u32 = 2;
/// The further work of a request that starts.
pub(in crate::world) const START_WORK: u32 = 24;
/// The further work of a request that is refused.
pub(in crate::world) const REFUSAL_WORK: u32 = 1;
/// The work of finding the service of a waiting request.
pub(in crate::world) const DECODE_WORK: u32 = 8;
/// The further work for each publisher in a peer's message.
const PUBLISHER_WORK: u32 = 10;

/// The CPU of one core.
#[derive(Default)]
pub(in crate::world) struct SlowCore {
    time_per_work: Duration,
    /// When the current turn began. `None` between turns.
    pub(in crate::world) busy_since: Option<Instant>,
    /// When the current or the last turn ends.
    free_at: Cell<Instant>,
    /// Set while the turns read no client, because they follow a long one.
    serves_peers_until: Option<Instant>,
    /// The length of the last turn, for which input has waited.
    input_lag: Duration,
    /// Whether the core has run out of work since the last probe.
    has_idled: bool,
    /// The requests that the current turn refuses.
    pub(in crate::world) refused: Vec<ClientInput>,
}

impl SlowCore {
    /// Returns the kind of the turn, and whether the core has slept before it.
    pub(in crate::world) fn begin_turn(
        &mut self,
        now: Instant,
        previous_tick: Instant,
        admission: &AdmissionControl<ClientInput>,
    ) -> (TurnKind, bool) {
        let serves_peers = self.serves_peers_until.is_some();
        let had_work =
            serves_peers || admission.next_timeout().is_some_and(|at| at <= previous_tick);
        let has_slept = self.free_at.get() <= previous_tick && !had_work;
        self.has_idled |= has_slept;
        // The work is counted from within the past tick, so that rounding to ticks wastes no CPU time.
        self.free_at.update(|at| at.max(previous_tick));
        self.busy_since = Some(now);
        (if serves_peers { TurnKind::PeersOnly } else { TurnKind::Normal }, has_slept)
    }

    pub(in crate::world) fn measure(&mut self, sample: &mut CoreSample) {
        sample.http_lag = self.input_lag;
        sample.was_starved =
            Some(!std::mem::take(&mut self.has_idled) && self.busy_since.is_some());
    }
}

impl SimHost<'_> {
    /// Lengthens the turn of a slow core.
    pub(in crate::world) fn spend(&self, work: u32) {
        if let Some(slow) = &self.state().slow {
            slow.free_at.update(|at| at + slow.time_per_work * work);
        }
    }

    pub(in crate::world) fn spend_on_channel_input(&self, input: &ChannelInput) {
        if self.state().slow.is_some() {
            self.spend(work_of(input));
        }
    }

    /// Asks the machine whether the next turn serves only peers, and returns the answer.
    pub(in crate::world) fn plan_peer_turn(
        &mut self,
        machine: &WorkerMachine<ClientInput>,
    ) -> bool {
        let Some(slow) = &self.state().slow else {
            return false;
        };
        let until = match slow.serves_peers_until {
            Some(until) => (self.world.now.monotonic < until && machine.has_peer_backlog(self))
                .then_some(until),
            None => machine.peer_turns_until(self),
        };
        self.state_mut().slow.as_mut().expect("it is slow").serves_peers_until = until;
        until.is_some()
    }
}

fn work_of(input: &ChannelInput) -> u32 {
    let ChannelInput::Sibling(_, SiblingMessage::FromNode(_, message)) = input else {
        return INPUT_WORK;
    };
    let publishers = match &message.content {
        PeerPayload::RetainedEntries { entries, .. } => entries.len(),
        content => publishers_in(content),
    };
    INPUT_WORK + PUBLISHER_WORK * publishers as u32
}

impl SimWorld {
    /// Gives a running process a CPU quota, which its cores share equally.
    pub(in crate::world) fn limit_cpu(&mut self, node: usize, work_per_second: u32) {
        let workers = &mut self.process_mut(node).workers;
        let time_per_work = Duration::from_secs(workers.len() as u64) / work_per_second;
        for worker in workers {
            let idle = || Box::new(SlowCore { has_idled: true, ..SlowCore::default() });
            worker.slow.get_or_insert_with(idle).time_per_work = time_per_work;
        }
    }

    /// Since when the core that accepts the links of this core of a peer has been in one turn.
    pub(in crate::world) fn busy_since(&self, node: usize, core: CoreId) -> Option<Instant> {
        let process = self.processes[node].as_ref()?;
        process.workers[process.core_for(core).index()].slow.as_ref()?.busy_since
    }

    /// Returns whether a core has done the work of its turn. If so, its refusals leave.
    pub(in crate::world) fn try_finish_work(&mut self, node: usize, core: CoreId) -> bool {
        let now = self.now.monotonic;
        let Some(slow) = &mut self.core_mut(node, core).slow else {
            return true;
        };
        if now < slow.free_at.get() {
            return false;
        }
        slow.input_lag = now.since(slow.busy_since.take().unwrap_or(now));
        for request in std::mem::take(&mut slow.refused) {
            self.send_refusal(node, &request);
        }
        true
    }
}
