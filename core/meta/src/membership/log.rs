//! The node's replica of the cluster state, and the choice of the source that feeds it.
//!
//! A meta node follows its own Raft member. While that has no leader or lags, for example because
//! its disk is full or frozen, the node also polls the other meta nodes, as a node without the meta
//! role does. Its data and session roles then carry on.
//!
//! A leader that has lost its majority keeps sending Raft heartbeats, but no summaries. It counts as lost
//! when those stop, unless a polled node names it.

use std::time::Duration;

use super::event::{Action, Source};
use super::steady_clock::SteadyTime;
use crate::cluster::{ClusterCommand, ClusterParameters, ClusterState, CommandResult};
use crate::consensus::{Leadership, LogIndex};
use crate::limits;
use rollcall_protocol::model::names::NodeId;

/// The applied log.
#[derive(Debug)]
pub(super) struct FollowedLog {
    me: NodeId,
    state: ClusterState,
    last_index: LogIndex,
    /// The index of the last command. A snapshot may be at a later index that other nodes skip.
    last_command: LogIndex,
    /// The cluster and generation that the links were told.
    announced: Option<(ClusterParameters, u32)>,
    /// `None` without the meta role.
    raft: Option<RaftProgress>,
    /// `None` while no meta node is polled.
    polling: Option<Polling>,
    leader_progress: Option<LeaderProgress>,
    /// What the cores were last told.
    may_be_behind: bool,
    /// When this node last had no leader.
    leaderless_at: SteadyTime,
    /// When it last applied a command.
    advanced_at: SteadyTime,
    /// Zero unless a node is starved of CPU.
    timeout_extension: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct RaftProgress {
    leadership: Leadership,
    index: LogIndex,
    /// The member may be frozen, so the leader that it names may have been replaced.
    is_suspect: bool,
    /// When it named that leader, or else when the leader last sent a summary.
    heard_at: SteadyTime,
    is_leader_silent: bool,
}

#[derive(Clone, Copy, Debug)]
struct Polling {
    leadership: Leadership,
    since: SteadyTime,
}

/// What the leader's summaries say about its log.
#[derive(Clone, Copy, Debug)]
struct LeaderProgress {
    leader: NodeId,
    heard_at: SteadyTime,
    /// The index in the latest summary.
    latest: LogIndex,
    /// An index that the leader has had since `target_at`. It is renewed when this node reaches it.
    target: LogIndex,
    target_at: SteadyTime,
}

impl FollowedLog {
    pub(super) fn new(me: NodeId, runs_raft: bool) -> Self {
        Self {
            me,
            state: ClusterState::default(),
            last_index: LogIndex::default(),
            last_command: LogIndex::default(),
            announced: None,
            raft: runs_raft.then(RaftProgress::default),
            polling: None,
            leader_progress: None,
            may_be_behind: false,
            leaderless_at: SteadyTime::default(),
            advanced_at: SteadyTime::default(),
            timeout_extension: Duration::ZERO,
        }
    }

    pub(super) fn state(&self) -> &ClusterState {
        &self.state
    }

    pub(super) fn last_index(&self) -> LogIndex {
        self.last_index
    }

    pub(super) fn last_command(&self) -> LogIndex {
        self.last_command
    }

    pub(super) fn set_timeout_extension(&mut self, extension: Duration) {
        self.timeout_extension = extension;
    }

    pub(super) fn set_runs_raft(&mut self, runs_raft: bool) {
        self.raft = runs_raft.then(|| self.raft.unwrap_or_default());
    }

    /// Moves on to a command's index. Returns `false` if the other source has delivered it already.
    pub(super) fn advance(&mut self, time: SteadyTime, source: Source, index: LogIndex) -> bool {
        self.record_progress(source, index);
        let is_new = index > self.last_index;
        if is_new {
            (self.last_index, self.last_command) = (index, index);
            self.advanced_at = time;
        }
        is_new
    }

    /// See [`ClusterState::assemble`].
    pub(super) fn assemble(&mut self, command: ClusterCommand) -> Option<ClusterCommand> {
        self.state.assemble(command).ok()?
    }

    pub(super) fn apply(&mut self, command: ClusterCommand) -> CommandResult {
        self.state.apply(command)
    }

    /// Installs a snapshot, unless it is outdated. Returns the previous state.
    pub(super) fn install(
        &mut self,
        source: Source,
        index: LogIndex,
        state: ClusterState,
    ) -> Option<ClusterState> {
        self.record_progress(source, index);
        (index >= self.last_index).then(|| {
            self.last_index = index;
            std::mem::replace(&mut self.state, state)
        })
    }

    fn record_progress(&mut self, source: Source, index: LogIndex) {
        if let (Source::Raft, Some(raft)) = (source, &mut self.raft) {
            raft.index = raft.index.max(index);
        }
    }

    pub(super) fn set_leadership(
        &mut self,
        time: SteadyTime,
        source: Source,
        leadership: Leadership,
    ) {
        match (source, &mut self.raft, &mut self.polling) {
            (Source::Raft, Some(raft), _) => {
                *raft = RaftProgress {
                    leadership,
                    index: raft.index,
                    heard_at: time,
                    ..RaftProgress::default()
                };
            }
            // Another node may not know yet that this one has stepped down.
            (Source::Links, _, Some(polling)) if leadership == Leadership::Follower(self.me) => {
                polling.leadership = Leadership::NoLeader;
            }
            (Source::Links, _, Some(polling)) => polling.leadership = leadership,
            _ => {}
        }
    }

    /// The leader that this node's Raft member names, if it can be trusted.
    pub(super) fn raft_leader(&self) -> Option<NodeId> {
        self.leader_in(
            self.raft.filter(|raft| !raft.is_suspect && !raft.is_leader_silent)?.leadership,
        )
    }

    pub(super) fn leadership(&self) -> Leadership {
        let is_lost =
            self.source() == Source::Raft && self.raft.is_some_and(|it| it.is_leader_silent);
        if is_lost { Leadership::NoLeader } else { self.named_leadership() }
    }

    /// The node that gets this one's renewals and reports. A silent leader still does, because it may only be slow.
    pub(super) fn followed_leader(&self) -> Option<NodeId> {
        self.leader_in(self.named_leadership()).filter(|&leader| leader != self.me)
    }

    fn named_leadership(&self) -> Leadership {
        match (self.source(), self.polling) {
            (Source::Links, Some(polling)) => polling.leadership,
            _ => self.raft.map_or(Leadership::NoLeader, |raft| raft.leadership),
        }
    }

    pub(super) fn leader_in(&self, leadership: Leadership) -> Option<NodeId> {
        match leadership {
            Leadership::NoLeader => None,
            Leadership::Follower(leader) => Some(leader),
            Leadership::Leader { .. } => Some(self.me),
        }
    }

    /// The source that knows the leader best.
    pub(super) fn source(&self) -> Source {
        let Some(raft) = self.raft else {
            return Source::Links;
        };
        let is_lost = raft.is_suspect || raft.leadership == Leadership::NoLeader;
        let is_polled = |polling: Polling| polling.leadership != Leadership::NoLeader;
        if is_lost && self.polling.is_some_and(is_polled) { Source::Links } else { Source::Raft }
    }

    /// Records the last command that the leader has applied.
    pub(super) fn on_leader_progress(&mut self, time: SteadyTime, leader: NodeId, index: LogIndex) {
        if let Some(raft) =
            self.raft.as_mut().filter(|it| it.leadership == Leadership::Follower(leader))
        {
            (raft.heard_at, raft.is_leader_silent) = (time, false);
        }
        let pending = self.leader_progress.filter(|it| it.target > self.last_index);
        self.leader_progress = Some(LeaderProgress {
            leader,
            heard_at: time,
            latest: index,
            target: pending.map_or(index, |it| it.target),
            target_at: pending.map_or(time, |it| it.target_at),
        });
    }

    /// How long this node has lacked a command that the leader has applied.
    pub(super) fn lag(&self, time: SteadyTime) -> Duration {
        let pending = self.leader_progress.filter(|it| it.target > self.last_index);
        pending.map_or(Duration::ZERO, |it| time.since(it.target_at))
    }

    /// Whether this node lags too far to serve. Commits wait only for a majority, so a slow node can fall
    /// behind without any fault.
    pub(super) fn is_outdated(&self, time: SteadyTime) -> bool {
        let timeout = limits::TABLE_LAG_MAX + self.timeout_extension;
        let is_only_slow =
            !self.timeout_extension.is_zero() && time.since(self.advanced_at) < timeout;
        let lag_max = if is_only_slow { limits::LOAD_TABLE_LAG_MAX } else { timeout };
        self.lag(time) >= lag_max
    }

    pub(super) fn may_be_behind(&self) -> bool {
        self.may_be_behind
    }

    /// Tells the cores whether other nodes may have had newer settings for longer than a round trip.
    /// A node that was behind must first reach an index that its leader has reported since.
    pub(super) fn check_currency(&mut self, time: SteadyTime, out: &mut Vec<Action>) {
        let is_current = match self.leadership() {
            Leadership::NoLeader => {
                self.leaderless_at = time;
                false
            }
            Leadership::Leader { .. } => true,
            Leadership::Follower(leader) if self.may_be_behind => {
                self.leader_progress.is_some_and(|it| {
                    it.leader == leader
                        && it.heard_at >= self.leaderless_at
                        && it.latest <= self.last_index
                })
            }
            Leadership::Follower(_) => self.lag(time) < limits::LEASE_RENEW_INTERVAL,
        };
        if self.may_be_behind == is_current {
            self.may_be_behind = !is_current;
            out.push(Action::SetBehind(self.may_be_behind));
        }
    }

    /// Starts or stops polling other meta nodes, and tells the links which cluster this is.
    pub(super) fn select_source(
        &mut self,
        time: SteadyTime,
        is_in_sync: bool,
        out: &mut Vec<Action>,
    ) {
        let cluster = self.state.parameters();
        let cluster = cluster.map(|parameters| (parameters, self.state.generation()));
        if std::mem::replace(&mut self.announced, cluster) != cluster {
            out.extend(cluster.map(|(it, generation)| Action::SetCluster(it, generation)));
        }
        if let Some(raft) = &mut self.raft {
            raft.is_leader_silent = matches!(raft.leadership, Leadership::Follower(_))
                && time.since(raft.heard_at) >= limits::LEADER_SILENCE_MAX + self.timeout_extension;
        }
        let is_needed = self.raft.is_none_or(|raft| match self.polling {
            None => is_in_sync && self.is_failing(time, raft),
            Some(polling) => !self.has_caught_up(time, raft, polling),
        });
        let is_failing = self.raft.is_some_and(|raft| self.is_failing(time, raft));
        if let Some(raft) = &mut self.raft {
            raft.is_suspect = is_needed && (raft.is_suspect || is_failing);
        }
        if is_needed && self.polling.is_none() {
            self.polling = Some(Polling { leadership: Leadership::NoLeader, since: time });
            out.push(Action::StartFollowing(self.last_index));
        } else if !is_needed && self.polling.take().is_some() {
            out.push(Action::StopFollowing);
        }
    }

    fn is_failing(&self, time: SteadyTime, raft: RaftProgress) -> bool {
        match raft.leadership {
            Leadership::NoLeader => true,
            Leadership::Leader { .. } => false,
            // A frozen member may still name a leader that has been replaced.
            Leadership::Follower(_) => {
                raft.is_leader_silent
                    || self.lag(time) >= limits::RAFT_LAG_MAX + self.timeout_extension
            }
        }
    }

    fn has_caught_up(&self, time: SteadyTime, raft: RaftProgress, polling: Polling) -> bool {
        let agrees = [raft.leadership, Leadership::NoLeader].contains(&polling.leadership);
        let follows = agrees
            && raft.index >= self.last_command
            && time.since(polling.since) >= limits::RAFT_LAG_MAX
            && !self.is_failing(time, raft);
        follows || matches!(raft.leadership, Leadership::Leader { .. })
    }
}
