//! The difference between two states of the admin settings, for a node that receives a snapshot
//! instead of the commands.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{Effect, MetaState, OffApp, OffClient};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{DataInfoId, Name};

/// What sessions must do to move from one state of the admin settings to another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsDifference {
    /// The values whose configurators must be notified.
    pub provided: Vec<DataInfoId>,
    /// The other effects.
    pub effects: Vec<Effect>,
}

impl MetaState {
    /// Returns the difference from this state to `after`. It omits the config entries, which
    /// are too many to compare on a data core.
    pub fn difference(&self, after: &Self) -> SettingsDifference {
        let mut effects = Vec::new();
        match (self.is_push_stopped(), after.is_push_stopped()) {
            (false, true) => effects.push(Effect::PushStopped),
            (true, false) => effects.push(Effect::PushResumed),
            _ => {}
        }
        if self.blacklist() != after.blacklist() {
            effects.push(Effect::BlacklistChanged);
        }
        let (publishers, subscribers) = (
            newly_disabled(self, after, |it| it.publishers),
            newly_disabled(self, after, |it| it.subscribers),
        );
        if !publishers.is_empty() || !subscribers.is_empty() {
            effects.push(Effect::ClientsOff { publishers, subscribers });
        }
        let mut opened = newly_disabled(after, self, |it| it.publishers);
        opened.add(newly_disabled(after, self, |it| it.subscribers));
        if !opened.is_empty() {
            effects.push(Effect::ClientsOpened(opened));
        }
        SettingsDifference { provided: provided(self, after), effects }
    }
}

/// Returns the ids of the values that were added, removed or changed.
fn provided(before: &MetaState, after: &MetaState) -> Vec<DataInfoId> {
    let (mut changed, mut added) = (Vec::new(), Vec::new());
    let mut after = after.provided.iter().peekable();
    for (id, old) in &before.provided {
        added.extend(std::iter::from_fn(|| after.next_if(|(other, _)| *other < id)));
        if after.next_if(|(other, _)| *other == id).is_none_or(|(_, new)| new != old) {
            changed.push(id.clone());
        }
    }
    changed.extend(added.into_iter().chain(after).map(|(id, _)| id.clone()));
    changed
}

type Off<'a> = BTreeMap<(IpAddr, Option<&'a Name>), OffClient>;

fn off(state: &MetaState) -> Off<'_> {
    let whole = state.clients_off().map(|it| (None, it));
    let apps = state.apps_off().map(|(app, it)| (Some(app), it));
    let all = whole.chain(apps);
    all.map(|(app, it)| ((it.client.ip, app), it.client)).collect()
}

/// Returns the clients that have this kind of registration disabled in `after` but not in `before`.
fn newly_disabled(
    before: &MetaState,
    after: &MetaState,
    side: fn(&OffClient) -> bool,
) -> ClientSelector {
    let old = off(before);
    let current = off(after);
    let new =
        current.iter().filter(|(key, client)| side(client) && !old.get(key).is_some_and(side));
    let named = new.map(|((_, app), client)| {
        let app = app.cloned();
        let client = *client;
        OffApp { app, client }.selector_entry()
    });
    named.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Blacklist, MetaCommand, Switch};

    fn client(last: u8) -> OffClient {
        OffClient { ip: [10, 0, 0, last].into(), publishers: true, subscribers: false }
    }

    fn after(commands: Vec<MetaCommand>) -> MetaState {
        let mut state = MetaState::default();
        for command in commands {
            state.apply(command).expect("a good command");
        }
        state
    }

    fn put(name: &str, version: i64) -> MetaCommand {
        MetaCommand::Put { data_info_id: DataInfoId::new(name, "", ""), version, value: "x".into() }
    }

    #[test]
    fn equal_states_differ_in_nothing() {
        let state = after(vec![put("a", 1), MetaCommand::ClientsOff(vec![client(1)])]);

        assert_eq!(state.difference(&state.clone()), SettingsDifference::default());
    }

    #[test]
    fn additions_and_removals_are_reported() {
        let before = after(vec![
            put("same", 1),
            put("newer", 1),
            MetaCommand::ClientsOff(vec![client(1), client(2)]),
        ]);
        let blacklist =
            Blacklist { publishers: [[10, 0, 0, 9].into()].into(), ..Blacklist::default() };
        let later = after(vec![
            put("same", 1),
            put("newer", 2),
            MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 1 },
            MetaCommand::Blacklist { blacklist, text: "{}".into(), version: 1 },
            MetaCommand::ClientsOff(vec![client(2), client(3)]),
        ]);

        let SettingsDifference { provided, effects } = before.difference(&later);

        let newer = DataInfoId::new("newer", "", "");
        assert!(provided.contains(&newer), "{provided:?}");
        assert!(!provided.contains(&DataInfoId::new("same", "", "")));
        assert!(effects.contains(&Effect::PushStopped));
        assert!(effects.contains(&Effect::BlacklistChanged));
        let at = |last| ClientSelector::by_addresses([IpAddr::from([10, 0, 0, last])]);
        assert!(effects.contains(&Effect::ClientsOff {
            publishers: at(3),
            subscribers: ClientSelector::default()
        }));
        assert!(effects.contains(&Effect::ClientsOpened(at(1))));
    }
}
