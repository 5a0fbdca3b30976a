//! Copies one state of the admin settings into another with ordinary commands, so that a standalone
//! node's settings of any size can seed its cluster.

use super::{MetaState, ON, OffSince, Provided, is_reserved};
use crate::config_store::ConfigCommand;
use crate::limits;
use crate::{Blacklist, MetaCommand, OffApp, Switch};
use rollcall_protocol::model::names::{DataInfoId, Name};

impl MetaState {
    /// Returns the commands that add to `into` the settings of this state that it lacks. The list
    /// is empty once they are applied.
    ///
    /// Whatever `into` has set or removed stays as it is, and settings that exceed its limits are
    /// left out. Removals and a request to shut down are not copied.
    pub fn commands_to_import(&self, into: &Self) -> Vec<MetaCommand> {
        let lacking = self.all_provided().filter(|(id, _)| into.provided(id).is_none());
        let mut commands: Vec<_> =
            lacking.filter_map(|(id, provided)| self.command_to_store(id, provided)).collect();
        // Switches and the replica count are accepted beyond the limits, so they come after the
        // values, whose room they would take.
        commands.sort_by_key(|command| {
            matches!(command, MetaCommand::SetSwitch { .. } | MetaCommand::SetReplicas { .. })
        });
        let clients = self.clients_lacking_in(into);
        let batches = clients.chunks(limits::CLIENTS_OFF_BATCH_MAX);
        commands.extend(batches.map(|batch| MetaCommand::AppsOff(batch.to_vec())));
        let entries = self.configs.iter_all();
        let entries = entries.filter(|entry| into.configs.counterpart(entry).is_none());
        let batches = ConfigCommand::put_all(entries.cloned(), false);
        commands.extend(batches.into_iter().map(MetaCommand::Config));
        let layout = self.configs.layout();
        if let Some(cursor) = self.configs.cursor()
            && (layout > into.configs.layout() || !into.is_upgraded)
        {
            commands.insert(0, MetaCommand::upgrade_to(layout, cursor));
        }
        let mut after = into.clone();
        commands.retain(|command| after.apply(command.clone()).is_ok());
        commands
    }

    /// The command that stores a value of this state. `None` for a removal.
    fn command_to_store(&self, id: &DataInfoId, provided: &Provided) -> Option<MetaCommand> {
        let (version, value) = (provided.version, provided.value.clone()?);
        if !is_reserved(id) {
            return Some(MetaCommand::Put { data_info_id: id.clone(), version, value });
        }
        let mut switches = Switch::ALL.into_iter();
        if let Some(switch) = switches.find(|switch| switch.data_info_id() == *id) {
            return Some(MetaCommand::SetSwitch { switch, on: &*value == ON, version });
        }
        if *id == Blacklist::data_info_id() {
            return Some(MetaCommand::Blacklist {
                blacklist: self.blacklist.clone(),
                text: value,
                version,
            });
        }
        let copies = self.replicas()?;
        Some(MetaCommand::SetReplicas { copies, version })
    }

    fn clients_lacking_in(&self, into: &Self) -> Vec<OffApp> {
        let entry =
            |app: Option<&Name>, off: &OffSince| OffApp { app: app.cloned(), client: off.client };
        let addresses = self.clients_off().map(|off| entry(None, off));
        let apps = self.apps_off().map(|(app, off)| entry(Some(app), off));
        let all = addresses.chain(apps);
        all.filter(|off| into.stored_off(off).is_none()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;
    use crate::UnfilteredConfigs;
    use crate::config_store;
    use crate::{OffClient, RegistrationSide};

    fn id(name: &str) -> DataInfoId {
        DataInfoId::new(name, "", "")
    }

    fn put(name: &str, value: &str) -> MetaCommand {
        MetaCommand::Put { data_info_id: id(name), version: 7, value: value.into() }
    }

    fn remove(name: &str) -> MetaCommand {
        MetaCommand::Remove { data_info_id: id(name), version: 7 }
    }

    fn stop_push() -> MetaCommand {
        MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 3 }
    }

    fn off(number: u32) -> OffApp {
        OffApp {
            app: number.is_multiple_of(2).then(|| "shop".into()),
            client: OffClient {
                ip: Ipv4Addr::from(number).into(),
                publishers: true,
                subscribers: false,
            },
        }
    }

    fn after(mut state: MetaState, commands: impl IntoIterator<Item = MetaCommand>) -> MetaState {
        for command in commands {
            state.apply(command).expect("an accepted command");
        }
        state
    }

    #[test]
    fn every_kind_of_setting_is_imported_wherever_an_import_was_interrupted() {
        let banned = IpAddr::from([10, 0, 0, 9]);
        let clients: Vec<_> = (0..600).map(off).collect();
        let commands = [
            put("a", "1"),
            stop_push(),
            MetaCommand::SetReplicas { copies: 2, version: 4 },
            MetaCommand::Blacklist {
                blacklist: Blacklist { publishers: [banned].into(), ..Blacklist::default() },
                text: "{}".into(),
                version: 5,
            },
            MetaCommand::AppsOff(clients.clone()),
            MetaCommand::Config(config_store::tests::put("a", &"1".repeat(600_000))),
            MetaCommand::Config(config_store::tests::put("b", &"2".repeat(600_000))),
        ];
        let standalone = after(MetaState::default(), commands);
        let all = standalone.commands_to_import(&MetaState::default());

        for done in 0..=all.len() {
            let partial = after(MetaState::default(), all[..done].iter().cloned());
            let rest = standalone.commands_to_import(&partial);
            assert_eq!(rest, all[done..]);
            let cluster = after(partial, rest);

            assert!(cluster.all_provided().eq(standalone.all_provided()));
            assert_eq!(cluster.configs(), standalone.configs());
            assert!(cluster.is_push_stopped());
            assert!(cluster.is_blacklisted(RegistrationSide::Publisher, banned));
            assert!(clients.iter().all(|off| cluster.is_off(off)));
        }
    }

    #[test]
    fn what_either_side_removed_or_the_cluster_set_is_not_imported() {
        let values = ["set", "removed", "own", "new"].map(|name| put(name, "standalone"));
        let standalone = after(after(MetaState::default(), values), [remove("own")]);
        let changes = [put("set", "x"), put("removed", "x"), remove("removed")];
        let cluster = after(MetaState::default(), changes);

        let commands = standalone.commands_to_import(&cluster);

        assert_eq!(commands, [put("new", "standalone")]);
    }

    #[test]
    fn a_full_store_is_imported_whole_and_a_full_cluster_ends_the_import() {
        let values = (0..limits::PROVIDED_VALUES_MAX).map(|number| put(&number.to_string(), ""));
        let full = after(MetaState::default(), values.chain([stop_push()]));
        let other = after(MetaState::default(), [put("other", "")]);

        let commands = full.commands_to_import(&MetaState::default());

        assert_eq!(after(MetaState::default(), commands), full);
        assert_eq!(other.commands_to_import(&full), []);
    }
}
