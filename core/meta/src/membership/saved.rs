//! Decides when a node that has restarted without a majority serves its saved data.
//!
//! Its sessions get the last slot table of its own Raft log. That table does not list this
//! incarnation, so all slots are degraded. The node stays isolated until it has joined.

use std::sync::Arc;
use std::time::Duration;

use super::event::Action;
use super::lifecycle::Phase;
use super::steady_clock::Streak;
use super::{Turn, import};
use crate::limits;

#[derive(Debug)]
pub(super) struct SavedData {
    is_recent: bool,
    without_leader: Streak,
    is_served: bool,
}

impl SavedData {
    pub(super) fn new(downtime: Duration) -> Self {
        Self {
            is_recent: downtime <= limits::SAVED_DATA_AGE_MAX,
            without_leader: Streak::default(),
            is_served: false,
        }
    }

    pub(super) fn is_served(&self) -> bool {
        self.is_served
    }

    pub(super) fn update(&mut self, turn: &mut Turn<'_>, phase: Phase, has_table: bool) {
        if has_table {
            if std::mem::take(&mut self.is_served) {
                turn.out.push(Action::SetUnreachable(Vec::new()));
            }
            return;
        }
        self.without_leader.update(turn.time, !turn.has_leader());
        let is_due = self.without_leader.has_lasted(turn.time, limits::SAVED_DATA_DELAY);
        if is_due
            && phase == Phase::Joining
            && !self.is_served()
            && self.is_usable(turn)
            && let Some(table) = turn.state().slots()
        {
            let nodes = table.nodes().iter().map(|node| node.id);
            let peers: Vec<_> = nodes.filter(|&node| node != turn.me.id).collect();
            turn.out.push(Action::InstallSavedTable(Arc::new(table.clone())));
            turn.out.push(Action::SetUnreachable(peers));
            self.is_served = true;
        }
    }

    /// A node that has left the member list knows that the cluster went on without it.
    fn is_usable(&self, turn: &Turn<'_>) -> bool {
        let (me, state) = (turn.me, turn.state());
        let was_member = state.node(me.id).is_some_and(|it| it.roles.data) && !turn.is_member();
        let has_lists = me.roles.data && me.has_previous_data && self.is_recent;
        me.roles.session && has_lists && was_member && !import::is_awaited(state)
    }
}
