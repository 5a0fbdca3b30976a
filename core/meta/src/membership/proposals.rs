//! The machine's own proposals. Those of one purpose are committed in order; different purposes run
//! concurrently.
//!
//! Nothing is retried here. A command that was lost leaves the state unchanged, so the part that
//! proposed it finds it due again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::event::{Action, Source};
use super::steady_clock::SteadyTime;
use crate::FileFormat;
use crate::cluster::ClusterCommand;
use crate::consensus::ProposalId;
use crate::limits;

/// The reason for a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Import,
    TimeScale,
    Join,
    Leave,
    AnnounceStop,
    Report,
    Remove,
    Plan,
    Round,
    RecordSettings,
    RecordAbsent,
}

impl Purpose {
    /// How many commands may be in flight, with this one. Those with config entries are large.
    fn window(self, command: &ClusterCommand) -> usize {
        match self {
            Self::Import if command.file_format() == FileFormat::Settings => {
                limits::IMPORT_COMMANDS_IN_FLIGHT_MAX
            }
            _ => 1,
        }
    }

    /// The pause after a batch, so that failures do not spin and new slot tables stay rare.
    fn pause(self) -> Duration {
        match self {
            Self::Remove => Duration::ZERO,
            Self::Import | Self::TimeScale | Self::Join | Self::Leave => limits::PROPOSAL_RETRY,
            _ => limits::TABLE_INTERVAL_MIN,
        }
    }
}

/// The batches that are being committed.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    batches: BTreeMap<Purpose, Batch>,
    last_id: u64,
}

#[derive(Debug)]
struct Batch {
    /// Bounded by the slots, the nodes or the admin settings that the batch is about.
    queued: VecDeque<ClusterCommand>,
    in_flight: BTreeMap<ProposalId, (Source, SteadyTime)>,
    /// When the pause after the batch ends.
    ends_at: Option<SteadyTime>,
}

impl Proposals {
    pub(super) fn next_id(&mut self) -> ProposalId {
        self.last_id += 1;
        ProposalId(self.last_id)
    }

    /// Whether a batch of this purpose may start.
    pub(super) fn is_idle(&self, purpose: Purpose) -> bool {
        !self.batches.contains_key(&purpose)
    }

    /// Starts a batch, unless it is empty or one of this purpose is running.
    pub(super) fn start(
        &mut self,
        purpose: Purpose,
        commands: impl IntoIterator<Item = ClusterCommand>,
    ) {
        let queued: VecDeque<_> = commands.into_iter().collect();
        if !queued.is_empty() {
            self.batches.entry(purpose).or_insert(Batch {
                queued,
                in_flight: BTreeMap::new(),
                ends_at: None,
            });
        }
    }

    /// Drops the commands of a batch that have not been sent.
    pub(super) fn cancel(&mut self, purpose: Purpose) {
        if let Some(batch) = self.batches.get_mut(&purpose) {
            batch.queued.clear();
        }
    }

    /// Returns the purpose of a proposal, unless it is the driver's or was given up.
    pub(super) fn on_result(&mut self, proposal: ProposalId) -> Option<Purpose> {
        let mut batches = self.batches.iter_mut();
        batches.find_map(|(&purpose, batch)| batch.in_flight.remove(&proposal).map(|_| purpose))
    }

    /// Gives up the proposals that may never get a result, and ends the finished batches.
    pub(super) fn expire(&mut self, time: SteadyTime, source: Source) {
        self.batches.retain(|purpose, batch| {
            batch.in_flight.retain(|_, (sent_to, sent_at)| {
                *sent_to == source && time.since(*sent_at) < limits::PROPOSAL_TIMEOUT
            });
            let is_done = batch.queued.is_empty() && batch.in_flight.is_empty();
            !is_done || time < *batch.ends_at.get_or_insert(time + purpose.pause())
        });
    }

    /// Proposes the commands whose turn has come.
    pub(super) fn send(&mut self, time: SteadyTime, source: Source, out: &mut Vec<Action>) {
        for (purpose, batch) in &mut self.batches {
            while let Some(next) = batch.queued.front()
                && batch.in_flight.len() < purpose.window(next)
                && let Some(command) = batch.queued.pop_front()
            {
                self.last_id += 1;
                let proposal = ProposalId(self.last_id);
                batch.in_flight.insert(proposal, (source, time));
                out.push(Action::Propose { source, proposal, command });
            }
        }
    }

    pub(super) fn next_timeout(&self) -> Option<SteadyTime> {
        self.batches.values().filter_map(|batch| batch.ends_at).min()
    }
}
