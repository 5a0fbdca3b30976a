//! Decides whether this node can serve: its cores make progress, it is a member with the current
//! slot table, and its data links work.
//!
//! A node that is still joining does not count a peer as ready until its links to that peer work. The peer may be
//! dead, and not removed yet.

use std::mem::discriminant;
use std::time::Duration;

use super::absent::AbsentNode;
use super::cores::CoreWatch;
use super::event::{Action, LocalStatus, Notice};
use super::links::LinkWatch;
use super::reach::{ReachWatch, serving_peers};
use super::report::SilentPeer;
use super::room::NoRoom;
use super::steady_clock::{SteadyTime, Streak};
use super::verdict::{ClientPolicy, ClusterView, Contact, PeerView, Verdict};
use super::{Turn, import};
use crate::limits;
use rollcall_cluster::link::PeerSilence;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{CoreId, NodeId};

/// Why a node cannot serve.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum Problem {
    /// The node has just joined, or has no slot table yet.
    Joining,
    /// A data core does not answer probes.
    CoreStalled(CoreId),
    /// The meta nodes were replaced by those of another cluster.
    ForeignCluster,
    /// The node has no leader, and lacks a data node that the slot table names.
    Isolated,
    /// The node does not receive or apply the leader's commands.
    Lagging,
    /// The data links to these nodes do not work.
    LinksDown(String),
    /// The node is not in the member list.
    Removed,
    /// No member has the data role.
    NoDataNode,
    /// The cluster is new, and would not survive the loss of a node yet.
    Founding,
    /// The cluster is new, and a node has not finished importing the settings that it had on its own.
    Importing,
    /// The cluster is too large for the node to join.
    NoRoom(NoRoom),
}

impl ToMessage for Problem {
    fn to_message(&self) -> Message {
        match self {
            Self::Joining => message!("health_joining", "joining the cluster"),
            Self::CoreStalled(it) => message!(
                "health_core_stalled",
                "core {core} makes no progress; restart the node if this lasts",
                core = it.0
            ),
            Self::ForeignCluster => message!(
                "health_foreign_cluster",
                "the meta nodes belong to another cluster, probably because they lost their data; restart this node to join that cluster, then restore the operator settings from a backup"
            ),
            Self::Isolated => message!(
                "health_isolated",
                "isolated: no Raft leader and no link to some data nodes; serving the last known lists in degraded mode"
            ),
            Self::Lagging => message!(
                "health_lagging",
                "the slot table is out of date: this node does not keep up with the Raft log"
            ),
            Self::LinksDown(nodes) => message!(
                "health_links_down",
                "no working data link with {nodes}; check the firewall, and that all nodes can reach each other's advertised cluster address",
                nodes
            ),
            Self::Removed => message!("health_removed", "removed from the cluster; rejoining"),
            Self::NoDataNode => message!("health_no_data_node", "no data node is up"),
            Self::Founding => message!(
                "health_founding",
                "the cluster is new, and its slots are being replicated"
            ),
            Self::Importing => message!(
                "health_importing",
                "waiting for a former single node to copy its settings into the cluster; start that node if it is down"
            ),
            Self::NoRoom(cause) => {
                message!("health_no_room", "no room in the cluster: {cause}", cause)
            }
        }
    }
}

impl Problem {
    /// Whether this is an ordinary step of joining, and no fault.
    pub(super) fn is_routine(&self) -> bool {
        matches!(self, Self::Joining | Self::Removed | Self::Founding)
    }
}

/// This node's health.
#[derive(Debug)]
pub(super) struct Health {
    cores: CoreWatch,
    links: LinkWatch,
    pub(super) reach: ReachWatch,
    /// Why this process, which has not been a member, may not join.
    pub(super) no_room: Option<NoRoom>,
    status: LocalStatus,
    setting_differences: Vec<Message>,
    problem: Option<Problem>,
    /// The kind of problem that was logged last.
    logged: Option<Problem>,
    verdict: Verdict,
    /// The cluster is new, and waits for its first replicas.
    awaits_replicas: bool,
    /// All links have worked since the node last joined or was isolated.
    are_links_verified: bool,
    /// The node was removed while it served clients, and its links have not all worked since.
    is_rejoining: bool,
    /// The peers that the node had no links with when it was removed, until its links work again.
    removed_for: Option<String>,
    /// When the links are probed next, while they are not verified.
    reprobe_at: Option<SteadyTime>,
    /// After an outage, links count as faulty only from this time, by which they have been redialed.
    faults_count_from: SteadyTime,
    /// The part of a link's silence that a lack of CPU explains.
    timeout_extension: Duration,
    without_leader: Streak,
    unready: Streak,
    importing: Streak,
}

impl Health {
    pub(super) fn new(cores: u16) -> Self {
        Self {
            cores: CoreWatch::new(cores),
            links: LinkWatch::default(),
            reach: ReachWatch::default(),
            no_room: None,
            status: LocalStatus::default(),
            setting_differences: Vec::new(),
            problem: Some(Problem::Joining),
            logged: None,
            verdict: Verdict::Unready(ClientPolicy::Keep),
            awaits_replicas: false,
            are_links_verified: false,
            is_rejoining: false,
            removed_for: None,
            reprobe_at: None,
            faults_count_from: SteadyTime::default(),
            timeout_extension: Duration::ZERO,
            without_leader: Streak::default(),
            unready: Streak::default(),
            importing: Streak::default(),
        }
    }

    pub(super) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }

    pub(super) fn is_isolated(&self) -> bool {
        matches!(self.verdict, Verdict::Isolated(_))
    }

    pub(super) fn verdict(&self) -> Verdict {
        self.verdict
    }

    /// Whether all sessions would reach a slot that moves to this node.
    pub(super) fn is_linked(&self, time: SteadyTime) -> bool {
        self.are_links_verified && self.links.have_all_dialed(time)
    }

    /// Whether this node takes clients although its links to another keep failing, or has just been removed for that.
    pub(super) fn delays_registrations(&self, turn: &Turn<'_>) -> bool {
        let are_links_down = matches!(self.problem, Some(Problem::LinksDown(_)));
        let is_delaying = if turn.is_member() {
            (self.is_rejoining || are_links_down)
                && !self.faulty_peers(turn.time, limits::LINK_SUSPECT_AFTER).is_empty()
        } else {
            are_links_down && !self.has_been_unready(turn.time, limits::LINK_SUSPECT_AFTER)
        };
        turn.me.roles.session && is_delaying
    }

    pub(super) fn status(&self) -> &LocalStatus {
        &self.status
    }

    pub(super) fn setting_differences(&self) -> &[Message] {
        &self.setting_differences
    }

    pub(super) fn next_timeout(&self) -> Option<SteadyTime> {
        self.reprobe_at
    }

    pub(super) fn has_been_unready(&self, time: SteadyTime, duration: Duration) -> bool {
        self.unready.has_lasted(time, duration)
    }

    /// The peers whose links have missed several heartbeats.
    pub(super) fn unlinked_peers(&self, time: SteadyTime) -> Vec<NodeId> {
        self.links.unlinked(time)
    }

    /// The peers from which no data link has received anything for at least this long.
    pub(super) fn peers_without_contact(&self, at_least: Duration) -> Vec<NodeId> {
        self.links.without_contact(at_least)
    }

    /// The peers that have been silent for at least this long, not counting an outage or a lack of CPU.
    pub(super) fn faulty_peers(&self, time: SteadyTime, at_least: Duration) -> Vec<SilentPeer> {
        let mut peers = self.links.silent(time, at_least);
        peers.retain_mut(|peer| {
            peer.silent_for = peer
                .silent_for
                .saturating_sub(self.timeout_extension)
                .min(time.since(self.faults_count_from));
            peer.silent_for >= at_least
        });
        peers
    }

    /// Whether links have failed while this node ran, for about as long as the leader tolerates. The
    /// other end may have heard its last heartbeat earlier.
    pub(super) fn has_link_fault(&self, time: SteadyTime) -> bool {
        let duration = limits::LINK_FAULT_TIMEOUT - 2 * limits::LINK_CHECK_INTERVAL;
        !self.is_unfit() && !self.faulty_peers(time, duration).is_empty()
    }

    /// Whether the cluster is better off without this node. For broken links the leader decides,
    /// because both ends see the same fault.
    pub(super) fn should_leave(&self, turn: &Turn<'_>) -> bool {
        self.is_unfit() && turn.is_replaceable(turn.me)
    }

    fn is_unfit(&self) -> bool {
        matches!(self.problem, Some(Problem::CoreStalled(_) | Problem::Lagging))
    }

    pub(super) fn set_timeout_extension(&mut self, extension: Duration) {
        self.timeout_extension = extension;
        self.cores.set_timeout_extension(extension);
    }

    pub(super) fn set_awaits_replicas(&mut self, awaits_replicas: bool) {
        self.awaits_replicas = awaits_replicas;
    }

    /// Returns whether the status has changed.
    pub(super) fn set_status(&mut self, status: LocalStatus) -> bool {
        std::mem::replace(&mut self.status, status) != self.status
    }

    /// Returns whether the reply may have made the node ready.
    pub(super) fn on_probed(
        &mut self,
        time: SteadyTime,
        core: CoreId,
        links: &[PeerSilence],
    ) -> bool {
        self.cores.on_reply(core);
        self.links.on_probed(time, core, links);
        self.problem.is_some()
    }

    /// Probes the cores when that is due, and updates the verdict. `is_ready` is the leader's view of a peer.
    pub(super) fn check(
        &mut self,
        turn: &mut Turn<'_>,
        has_table: bool,
        absent: &[AbsentNode],
        is_ready: impl Fn(NodeId) -> bool,
    ) {
        let time = turn.time;
        self.note_leader(turn);
        if !has_table {
            self.importing.update(time, import::is_awaited(turn.state()));
            let is_slow = self.importing.has_lasted(time, limits::SLOW_IMPORT_AFTER);
            let problem = self.foreign_cluster(time).or(is_slow.then_some(Problem::Importing));
            let problem = problem.or_else(|| self.no_room.clone().map(Problem::NoRoom));
            self.problem = Some(problem.unwrap_or(Problem::Joining));
            return self.log_change(turn);
        }
        if self.links.update(time, turn.me, turn.state()) {
            self.are_links_verified = false;
        }
        self.verify_links(turn);
        self.probe_cores(turn);
        if turn.is_tick {
            self.compare_settings(turn);
        }
        let (fault, silent) = (self.find_fault(turn), self.links.unlinked(time));
        // The end of an isolation withdraws the claims of the clients that have left. Under the old slot table, an owner
        // on this side would push its lists without them.
        let is_leaderless = self.without_leader.has_lasted(time, limits::LINK_SUSPECT_AFTER)
            || self.is_isolated() && turn.log.may_be_behind();
        self.reach.probe(turn, if is_leaderless { &silent } else { &[] });
        let is_better = |node| {
            turn.has_leader() && is_ready(node) && !self.may_share_fault(time, fault.as_ref(), node)
        };
        let peers = self.reach.peers(turn, &silent, absent, is_better);
        // Links to a majority do not end an isolation. Only their leader does.
        let is_electing = !self.is_isolated()
            && !self.without_leader.has_lasted(time, limits::SLOW_ELECTION_MAX)
            && self.reach.has_links_to_majority(turn, absent);
        let view = ClusterView {
            roles: turn.me.roles,
            has_fault: fault.is_some(),
            reaches_majority: !is_leaderless || is_electing,
            majority_may_be_up: self.reach.majority_may_be_up(turn, absent),
            has_waited: self.reach.has_waited(turn, &self.links) || self.is_isolated(),
            peers: &peers,
        };
        self.conclude(turn, view.verdict(), fault);
    }

    /// Replaces [`Self::check`] while the node serves its saved data. It has no data links, and the slots
    /// that it had belong to its previous process.
    pub(super) fn check_alone(&mut self, turn: &mut Turn<'_>) {
        self.note_leader(turn);
        self.probe_cores(turn);
        let silent = Vec::from_iter(serving_peers(turn).map(|it| it.id));
        self.reach.probe(turn, &silent);
        let roles = turn.me.roles;
        let mut peers = self.reach.peers(turn, &silent, &[], |_| false);
        peers.push(PeerView { roles, is_member: true, is_ready: false, contact: Contact::Down });
        let view = ClusterView {
            roles,
            has_fault: true,
            reaches_majority: false,
            majority_may_be_up: self.reach.majority_may_be_up(turn, &[]),
            has_waited: true,
            peers: &peers,
        };
        let fault = self.find_fault(turn);
        self.conclude(turn, view.verdict(), fault);
    }

    /// Whether a peer may be no better than this node, although the leader does not list it as unready.
    fn may_share_fault(&self, time: SteadyTime, fault: Option<&Problem>, node: NodeId) -> bool {
        match fault {
            Some(Problem::Founding) => true,
            // A joining node may only be waiting for this peer. A dead member sends no reports.
            Some(Problem::Joining) => {
                self.links.is_watched(node)
                    && !self.links.is_working(time, node, limits::LINK_SUSPECT_AFTER)
            }
            _ => false,
        }
    }

    fn conclude(&mut self, turn: &mut Turn<'_>, verdict: Verdict, fault: Option<Problem>) {
        self.verdict = verdict;
        self.problem = match fault {
            // These name the remedy. Any other fault follows from the isolation.
            Some(Problem::CoreStalled(_) | Problem::ForeignCluster | Problem::NoDataNode) => fault,
            _ if self.is_isolated() => Some(Problem::Isolated),
            _ => fault,
        };
        self.unready.update(turn.time, matches!(verdict, Verdict::Unready(_)));
        self.log_change(turn);
    }

    fn note_leader(&mut self, turn: &Turn<'_>) {
        self.without_leader.update(turn.time, !turn.has_leader());
        if self.without_leader.has_lasted(turn.time, limits::LINK_SUSPECT_AFTER) {
            self.faults_count_from = turn.time + limits::LINK_RETRY_MAX;
        }
    }

    fn verify_links(&mut self, turn: &Turn<'_>) {
        let are_working = self.links.are_all_working(turn.time, limits::LINK_SUSPECT_AFTER);
        if self.is_isolated() {
            self.are_links_verified = false;
        } else if !turn.is_member() {
            self.is_rejoining |= self.are_links_verified;
            if self.removed_for.is_none()
                && self.problem != Some(Problem::Removed)
                && self.has_link_fault(turn.time)
            {
                self.removed_for =
                    Some(names(turn, &self.links.silent(turn.time, limits::LINK_SUSPECT_AFTER)));
            }
        } else if are_working {
            self.are_links_verified = true;
            self.is_rejoining = false;
            self.removed_for = None;
        }
    }

    fn probe_cores(&mut self, turn: &mut Turn<'_>) {
        let is_verifying = !self.is_linked(turn.time)
            && turn.is_member()
            && turn.has_leader()
            && turn.has_data_node();
        let is_due = is_verifying && self.reprobe_at.is_none_or(|at| at <= turn.time);
        if turn.is_tick || is_due {
            let cores = self.cores.probe(turn.now).into_iter();
            turn.out.extend(cores.map(Action::ProbeCore));
            self.reprobe_at = Some(turn.time + limits::LINK_VERIFY_INTERVAL);
        }
        self.reprobe_at = self.reprobe_at.filter(|_| is_verifying);
    }

    fn compare_settings(&mut self, turn: &mut Turn<'_>) {
        let differences = turn.settings.differences(turn.me.roles, turn.state().settings());
        for difference in &differences {
            if !self.setting_differences.contains(difference) {
                turn.notify(Notice::SettingDiffers(difference.to_string()));
            }
        }
        self.setting_differences = differences;
    }

    fn foreign_cluster(&self, time: SteadyTime) -> Option<Problem> {
        let is_leaderless = self.without_leader.has_lasted(time, Duration::ZERO);
        (self.status.has_foreign_meta_nodes && is_leaderless).then_some(Problem::ForeignCluster)
    }

    /// What keeps this node from serving, apart from isolation.
    fn find_fault(&mut self, turn: &Turn<'_>) -> Option<Problem> {
        let time = turn.time;
        if let Some(core) = self.cores.stalled(turn.now) {
            return Some(Problem::CoreStalled(core));
        }
        if let Some(problem) = self.foreign_cluster(time) {
            return Some(problem);
        }
        if turn.has_leader() && turn.log.is_outdated(time) {
            return Some(Problem::Lagging);
        }
        if let Some(peers) = &self.removed_for {
            return Some(Problem::LinksDown(peers.clone()));
        }
        if !turn.is_member() {
            return Some(Problem::Removed);
        }
        if turn.me.roles.session && !turn.has_data_node() {
            return Some(Problem::NoDataNode);
        }
        // Without a leader, broken links count only toward isolation.
        if self.without_leader.has_lasted(time, limits::ISOLATION_TIMEOUT) {
            return None;
        }
        let silent = self.faulty_peers(time, limits::LINK_UNREADY_TIMEOUT);
        if !silent.is_empty() {
            return Some(Problem::LinksDown(names(turn, &silent)));
        }
        if !self.are_links_verified {
            return Some(Problem::Joining);
        }
        self.awaits_replicas.then_some(Problem::Founding)
    }

    fn log_change(&mut self, turn: &mut Turn<'_>) {
        let is_logged =
            self.problem.as_ref().map(discriminant) == self.logged.as_ref().map(discriminant);
        // Joining and an ordinary rejoin have log lines of their own.
        if is_logged || self.problem.as_ref().is_some_and(Problem::is_routine) {
            return;
        }
        self.logged.clone_from(&self.problem);
        turn.notify(self.problem.clone().map_or(Notice::Recovered, Notice::Unready));
    }
}

/// The names and addresses of the first few peers.
fn names(turn: &Turn<'_>, peers: &[SilentPeer]) -> String {
    let nodes = peers.iter().filter_map(|peer| turn.state().node(peer.node));
    let mut labels: Vec<_> = nodes.take(3).map(|node| node.label()).collect();
    if peers.len() > labels.len() {
        labels.push(format!("{} more", peers.len() - labels.len()));
    }
    labels.join(", ")
}
