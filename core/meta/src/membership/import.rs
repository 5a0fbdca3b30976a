//! Imports the admin settings of a node that ran standalone, before it joins.
//!
//! They are imported if the cluster has none of its own, or only a part of these, as after an
//! interrupted import. Otherwise the cluster's settings win, and the node keeps a backup.
//!
//! The node records its id for the time of the import. It then resumes after a restart whatever
//! others have written, and no node joins a new cluster that has only a part of the settings.

use super::Turn;
use super::event::{Action, Notice};
use super::proposals::Purpose;
use crate::cluster::{ClusterCommand, ClusterState};
use crate::cluster_settings::{first_user_id, importer_id, is_record};
use crate::state::{FIRST_USER_VERSION, Quota};
use crate::{MetaCommand, MetaState, UnfilteredConfigs};
use rollcall_protocol::model::names::DataInfoId;

#[derive(Debug)]
pub(super) struct SettingsImport {
    /// `None` when nothing is left to do.
    standalone: Option<MetaState>,
    /// A proposal has been committed, so this node knows all that the cluster had before it.
    is_up_to_date: bool,
    /// The number of commands in the last batch.
    lacking: Option<usize>,
    /// How many commands of that batch may not have been committed.
    unanswered: usize,
    /// The record of the import is being removed, or has been.
    is_ending: bool,
}

impl SettingsImport {
    pub(super) fn new(standalone: MetaState) -> Self {
        let is_empty = lacking(&standalone, &MetaState::default()).is_empty();
        Self {
            standalone: (!is_empty).then_some(standalone),
            is_up_to_date: false,
            lacking: None,
            unanswered: 0,
            is_ending: false,
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.standalone.is_some()
    }

    /// A command is known to be committed, whatever its result.
    pub(super) fn on_committed(&mut self) {
        self.is_up_to_date = true;
        self.unanswered = self.unanswered.saturating_sub(1);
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
        let was_interrupted = std::mem::take(&mut self.unanswered) > 0;
        let (me, importer) = (turn.me.id.0.to_string(), cluster.value(&importer_id()));
        let is_recorded = importer == Some(&me);
        let can_continue = match self.lacking {
            None => is_recorded || is_part_of(cluster, standalone),
            // The cluster refuses what is still lacking after a whole batch.
            Some(before) => was_interrupted || commands.len() < before,
        };
        let has_work = !commands.is_empty() && can_continue;
        if has_work || is_recorded {
            let is_beginning = self.lacking.is_none() || was_interrupted;
            self.is_ending |= !has_work;
            // A batch follows each change of the record, which takes the room of a value in a full store.
            let (lacking, batch) = if !has_work {
                (usize::MAX, vec![record(cluster, None)])
            } else if importer.is_none() && is_beginning && !self.is_ending {
                (usize::MAX, vec![record(cluster, Some(me))])
            } else {
                (commands.len(), commands)
            };
            (self.lacking, self.unanswered) = (Some(lacking), batch.len());
            let batch = batch.into_iter().map(ClusterCommand::Admin);
            turn.proposals.start(Purpose::Import, batch);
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

/// Whether the cluster has never served, and has only a part of the settings that it starts with.
pub(super) fn is_awaited(state: &ClusterState) -> bool {
    state.slots().is_none() && state.settings().value(&importer_id()).is_some()
}

/// The command that records the importing node, or that there is none.
fn record(settings: &MetaState, importer: Option<String>) -> MetaCommand {
    let data_info_id = importer_id();
    let stored = settings.provided(&data_info_id);
    let version = stored.map_or(1, |it| it.version.saturating_add(1));
    match importer.map(Into::into) {
        Some(value) => MetaCommand::Put { data_info_id, version, value },
        None => MetaCommand::Remove { data_info_id, version },
    }
}

/// The commands that add to `into` what it lacks of `from`. Each cluster has its own records,
/// except for that of the first user.
fn lacking(from: &MetaState, into: &MetaState) -> Vec<MetaCommand> {
    let mut commands = from.commands_to_import(into);
    let is_local = |id: &DataInfoId| is_record(id) && *id != first_user_id();
    commands.retain(|command| !command.value_id().is_some_and(is_local));
    commands.extend(first_user_changes(from, into));
    commands
}

/// Whether `whole` has all the settings of `part`, with the same values. An unchanged first user does
/// not count, because a new cluster creates it by itself.
fn is_part_of(part: &MetaState, whole: &MetaState) -> bool {
    let is_automatic = |id: &DataInfoId| is_record(id) || is_unchanged_first_user(part, id);
    let mut values = part.all_provided().filter(|(id, _)| !is_automatic(id));
    let mut entries = part.configs().iter_all();
    values.all(|(id, stored)| whole.provided(id).is_some_and(|it| it.value == stored.value))
        && entries.all(|entry| {
            let other = whole.configs().counterpart(entry);
            other.is_some_and(|it| it.md5() == entry.md5() && it.gray() == entry.gray())
        })
        && lacking(part, whole)
            .iter()
            .filter(|it| !it.value_id().is_some_and(is_automatic))
            .all(MetaCommand::is_upgrade)
}

/// Whether this id holds a first user that no operator has changed.
fn is_unchanged_first_user(settings: &MetaState, id: &DataInfoId) -> bool {
    Quota::of(id) == Quota::Keys
        && settings.provided(id).is_some_and(|it| it.version == FIRST_USER_VERSION)
}

/// The commands that repeat in `into` how operators have changed or removed its first user in `from`.
fn first_user_changes(from: &MetaState, into: &MetaState) -> Vec<MetaCommand> {
    let users = into.all_provided().filter(|(id, _)| is_unchanged_first_user(into, id));
    let changes = users.filter_map(|(id, _)| {
        let changed = from.provided(id).filter(|it| it.version > FIRST_USER_VERSION)?;
        let (data_info_id, version) = (id.clone(), changed.version);
        Some(match changed.value.clone() {
            Some(value) => MetaCommand::Put { data_info_id, version, value },
            None => MetaCommand::Remove { data_info_id, version },
        })
    });
    changes.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::AccessKey;
    use crate::auth::first_user::is_due;
    use crate::auth::first_user::tests::{after, create, put, record_user, remove};

    #[test]
    fn a_first_user_that_a_single_node_has_removed_stays_removed_in_its_cluster() {
        let standalone = after(vec![create(b'a'), record_user(), remove("nacos")]);
        assert!(SettingsImport::new(standalone.clone()).is_pending());

        for mut commands in [vec![], vec![create(b'b'), record_user()]] {
            let cluster = after(commands.clone());
            assert!(is_part_of(&cluster, &standalone));
            commands.extend(lacking(&standalone, &cluster));
            let imported = after(commands);

            assert!(!AccessKey::any_exists(&imported));
            assert!(!is_due(&imported, "nacos"));
        }
    }

    #[test]
    fn the_first_user_of_a_new_cluster_gives_way_to_the_settings_of_a_single_node() {
        for change in [put("nacos"), remove("nacos")] {
            let standalone = after(vec![create(b'a'), put("orders"), change]);
            let cluster = after(vec![create(b'b')]);

            assert!(is_part_of(&cluster, &standalone));
            let imported = after([vec![create(b'b')], lacking(&standalone, &cluster)].concat());

            assert_eq!(AccessKey::all(&imported), AccessKey::all(&standalone));
            assert!(lacking(&standalone, &imported).is_empty());
        }
        let standalone = after(vec![put("orders")]);
        assert!(is_part_of(&after(vec![create(b'b'), record_user()]), &standalone));
        assert!(!is_part_of(&after(vec![create(b'b'), put("nacos")]), &standalone));
    }
}
