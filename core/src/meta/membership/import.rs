//! Imports the admin settings of a node that ran standalone, before it joins.
//!
//! They are imported if the cluster has none of its own, or only a part of these, as after an
//! interrupted import. Otherwise the cluster's settings win, and the node keeps a backup. A node
//! with configuration entries waits until all nodes of the cluster support them.

use super::Turn;
use super::event::{Action, Notice};
use super::proposals::{Proposals, Purpose};
use crate::meta::cluster::{ClusterCommand, ClusterRefusal, CommandResult};
use crate::meta::cluster_settings::is_record;
use crate::meta::config::ConfigRefusal;
use crate::meta::{MetaCommand, MetaRefusal, MetaState};

#[derive(Debug)]
pub(super) struct SettingsImport {
    /// `None` when nothing is left to do.
    standalone: Option<MetaState>,
    /// A proposal has been committed, so this node knows all that the cluster had before it.
    is_up_to_date: bool,
    /// The number of commands in the last batch.
    lacking: Option<usize>,
    /// A command of that batch may not have been committed.
    was_interrupted: bool,
    /// The last logged reason why the cluster takes no configuration entries yet.
    obstacle: Option<ClusterRefusal>,
}

impl SettingsImport {
    pub(super) fn new(standalone: MetaState) -> Self {
        let is_empty = lacking(&standalone, &MetaState::default()).is_empty();
        Self {
            standalone: (!is_empty).then_some(standalone),
            is_up_to_date: false,
            lacking: None,
            was_interrupted: false,
            obstacle: None,
        }
    }

    /// `result` is `None` if the command is not known to be committed.
    pub(super) fn on_result(
        &mut self,
        result: Option<CommandResult>,
        proposals: &mut Proposals,
        out: &mut Vec<Action>,
    ) {
        match result {
            None => self.was_interrupted = true,
            Some(Err(refusal)) if is_temporary(&refusal) => {
                self.was_interrupted = true;
                proposals.cancel(Purpose::Import);
                if self.obstacle.replace(refusal.clone()).as_ref() != Some(&refusal) {
                    out.push(Action::Log(Notice::Refused(refusal)));
                }
            }
            Some(_) => self.is_up_to_date = true,
        }
    }

    /// Returns whether the import is over.
    pub(super) fn advance(&mut self, turn: &mut Turn<'_>) -> bool {
        let Some(standalone) = &self.standalone else {
            return true;
        };
        let is_founded = turn.has_leader() && turn.state().parameters().is_some();
        if !is_founded || !turn.proposals.is_idle(Purpose::Import) {
            return false;
        }
        if !self.is_up_to_date {
            // This incarnation is not a member yet, so the command changes nothing.
            let (id, incarnation) = (turn.me.id, turn.me.incarnation);
            let barrier = ClusterCommand::NodeLeft { id, incarnation };
            turn.proposals.start(Purpose::Import, [barrier]);
            return false;
        }
        let cluster = turn.state().settings();
        let commands = lacking(standalone, cluster);
        let was_interrupted = std::mem::take(&mut self.was_interrupted);
        let can_continue = match self.lacking {
            None => is_part_of(cluster, standalone),
            // The cluster refuses what is still lacking after a whole batch.
            Some(before) => was_interrupted || commands.len() < before,
        };
        if !commands.is_empty() && can_continue {
            self.lacking = Some(commands.len());
            let commands = commands.into_iter().map(ClusterCommand::Admin);
            turn.proposals.start(Purpose::Import, commands);
            return false;
        }
        if !commands.is_empty() || self.lacking.is_none() && !can_continue {
            turn.out.push(Action::BackUpSettings);
        } else if self.lacking.is_some() {
            turn.notify(Notice::Imported);
        }
        self.standalone = None;
        true
    }
}

fn is_temporary(refusal: &ClusterRefusal) -> bool {
    use ConfigRefusal::NotSupportedByAllNodes;
    matches!(
        refusal,
        ClusterRefusal::Admin(MetaRefusal::Config(NotSupportedByAllNodes { .. }))
    )
}

/// The commands that add to `into` what it lacks of `from`. Each cluster has its own records.
fn lacking(from: &MetaState, into: &MetaState) -> Vec<MetaCommand> {
    let mut commands = from.commands_to_import(into);
    commands.retain(|command| !command.value_id().is_some_and(is_record));
    commands
}

/// Whether `whole` has all the settings of `part`, with the same values.
fn is_part_of(part: &MetaState, whole: &MetaState) -> bool {
    let mut values = part.all_provided().filter(|(id, _)| !is_record(id));
    let mut entries = part.configs().iter();
    values.all(|(id, stored)| {
        whole
            .provided(id)
            .is_some_and(|it| it.value == stored.value)
    }) && entries.all(|entry| {
        let other = whole.configs().get(entry.key());
        other.is_some_and(|it| it.md5() == entry.md5())
    }) && lacking(part, whole).is_empty()
}
