//! Settles the scale of `lastRefTime` before a node first joins a cluster.
//!
//! A node with a new data directory gives a cluster that has no slot table yet the real time. A
//! node that served the legacy scale on its own may bring clients, so it takes the cluster to that.

use super::Turn;
use super::proposals::Purpose;
use super::steady_clock::Streak;
use crate::cluster::ClusterCommand;
use crate::{MetaState, limits, time_scale};
use rollcall_protocol::nacos::ref_time::TimeScale;

#[derive(Debug)]
pub(super) struct ScaleHandover {
    /// The node's own scale. `None` when nothing is left to do.
    own: Option<TimeScale>,
    /// A proposal has been committed, so this node knows all that the cluster had before it.
    is_up_to_date: bool,
    /// How often the cluster has refused the value, for example because its store is full.
    refusals: u8,
    unsettled: Streak,
}

impl ScaleHandover {
    pub(super) fn new(standalone: &MetaState) -> Self {
        Self {
            own: time_scale::stored(standalone),
            is_up_to_date: false,
            refusals: 0,
            unsettled: Streak::default(),
        }
    }

    /// `is_accepted` is `None` if the proposal may not have been committed.
    pub(super) fn on_result(&mut self, is_accepted: Option<bool>) {
        self.is_up_to_date |= is_accepted.is_some();
        self.refusals += u8::from(is_accepted == Some(false));
    }

    /// Returns whether the node may join.
    pub(super) fn advance(&mut self, turn: &mut Turn<'_>) -> bool {
        let Some(own) = self.own else {
            return true;
        };
        let state = turn.state();
        let is_founded = turn.has_leader() && state.parameters().is_some();
        if !is_founded || !turn.proposals.is_idle(Purpose::TimeScale) {
            return false;
        }
        let stored = time_scale::stored(state.settings());
        let is_settled = match own {
            TimeScale::Milliseconds => stored.is_some() || state.slots().is_some(),
            TimeScale::Legacy => self.is_up_to_date && stored == Some(own),
        };
        // The second refusal is not that of a race with another node.
        if is_settled || self.refusals >= 2 {
            self.own = None;
            return true;
        }
        // All nodes of a new cluster have the same value, so the leader's proposal is usually enough.
        self.unsettled.update(turn.time, true);
        if own == TimeScale::Milliseconds
            && turn.log.followed_leader().is_some()
            && !self.unsettled.has_lasted(turn.time, limits::SETTING_REPORTS_TIMEOUT)
        {
            return false;
        }
        let command = if self.is_up_to_date {
            ClusterCommand::Admin(time_scale::command(state.settings(), own))
        } else {
            // This incarnation is not a member yet, so the command changes nothing.
            let (id, incarnation) = (turn.me.id, turn.me.incarnation);
            ClusterCommand::NodeLeft { id, incarnation }
        };
        turn.proposals.start(Purpose::TimeScale, [command]);
        false
    }
}
