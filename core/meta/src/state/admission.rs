//! The limits that a command must meet before it is proposed.
//!
//! `apply` limits the number of entries, removals included, and the total size of the values. These
//! checks limit the rest of each entry, so the whole state stays within
//! [`limits::SETTINGS_BYTES_MAX`] however many proposals are in flight. They are not part of `apply`,
//! which must accept whatever an earlier release has put in a log.

use super::MetaState;
use crate::{Blacklist, MetaCommand, limits};
use rollcall_protocol::list_size::json_bytes;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;

/// The request that restores one value from a backup, without the value and its id.
const RESTORE_REQUEST: &str = r#"{"values":[{"dataId":"","instanceId":"","group":"","data":""}]}"#;

/// A part of a command that is too large to store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub struct OversizedSetting {
    what: Message,
    bytes: usize,
    limit: usize,
}

impl MetaState {
    /// Checks a command before it is proposed. A command that removes something always passes.
    pub fn admit(&self, command: &MetaCommand) -> Result<(), OversizedSetting> {
        match command {
            MetaCommand::Put { data_info_id: id, value, .. } => {
                // An id that is stored already takes no further room.
                if self.provided(id).is_none() {
                    check(message!("part_id", "id"), id.len(), limits::PROVIDED_ID_BYTES_MAX)?;
                }
                check_restorable(id, value)
            }
            MetaCommand::Blacklist { text, .. } => {
                check_restorable(&Blacklist::data_info_id(), text)
            }
            MetaCommand::AppsOff(clients) => {
                let mut apps = clients.iter().filter_map(|off| off.app.as_ref());
                apps.try_for_each(|app| {
                    check(
                        message!("part_app", "application name"),
                        app.len(),
                        limits::NAME_BYTES_MAX,
                    )
                })
            }
            // `apply` has all limits of config entries.
            MetaCommand::Config(_)
            | MetaCommand::ConfigBatch(_)
            | MetaCommand::RecordedBatch(..)
            | MetaCommand::Upgrade(_)
            | MetaCommand::UseRecords(_)
            | MetaCommand::UseExtendedRecords(_)
            | MetaCommand::Remove { .. }
            | MetaCommand::SetSwitch { .. }
            | MetaCommand::ClientsOff(_)
            | MetaCommand::ClientsOpen(_)
            | MetaCommand::AppsOpen(_)
            | MetaCommand::Shutdown { .. }
            | MetaCommand::SetReplicas { .. } => Ok(()),
        }
    }
}

/// Checks that the value fits in one request of a restore.
fn check_restorable(id: &DataInfoId, value: &str) -> Result<(), OversizedSetting> {
    let texts = [id.data_id(), id.instance_id(), id.group(), value];
    let bytes = texts.into_iter().map(json_bytes).sum();
    let limit = limits::HTTP_BODY_BYTES_MAX - RESTORE_REQUEST.len();
    check(message!("part_value", "JSON-encoded value and id"), bytes, limit)
}

fn check(what: Message, bytes: usize, limit: usize) -> Result<(), OversizedSetting> {
    if bytes > limit {
        return Err(OversizedSetting { what, bytes, limit });
    }
    Ok(())
}

impl ToMessage for OversizedSetting {
    fn to_message(&self) -> Message {
        let Self { what, bytes, limit } = self;
        message!(
            "setting_too_large",
            "{what} of {bytes} bytes is too large to store: limit is {limit}",
            what,
            bytes,
            limit
        )
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;
    use crate::{OffApp, OffClient};

    fn id(number: usize, bytes: usize) -> DataInfoId {
        let name = format!("{number:05}") + &"n".repeat(bytes - 7);
        DataInfoId::new(&name, "i", "g")
    }

    fn put(id: &DataInfoId, version: i64, value: &str) -> MetaCommand {
        MetaCommand::Put { data_info_id: id.clone(), version, value: value.into() }
    }

    fn remove(id: &DataInfoId, version: i64) -> MetaCommand {
        MetaCommand::Remove { data_info_id: id.clone(), version }
    }

    fn disable(app_bytes: usize) -> MetaCommand {
        MetaCommand::AppsOff(vec![OffApp {
            app: Some("a".repeat(app_bytes).into()),
            client: OffClient {
                ip: Ipv6Addr::LOCALHOST.into(),
                publishers: true,
                subscribers: true,
            },
        }])
    }

    fn commit(state: &mut MetaState, command: MetaCommand) {
        state.admit(&command).expect("within the limits");
        state.apply(command).expect("there is room");
    }

    fn encoded_bytes(state: &MetaState) -> usize {
        bincode::serialize(state).expect("a state").len()
    }

    #[test]
    fn an_entry_takes_no_more_room_than_the_limits_assume() {
        let mut state = MetaState::default();
        let empty = encoded_bytes(&state);

        commit(&mut state, put(&id(0, limits::PROVIDED_ID_BYTES_MAX), 1, ""));
        let with_value = encoded_bytes(&state);
        commit(&mut state, disable(limits::NAME_BYTES_MAX));

        let overhead = limits::SETTING_OVERHEAD_BYTES;
        assert!(with_value - empty <= limits::PROVIDED_ID_BYTES_MAX + overhead);
        assert!(encoded_bytes(&state) - with_value <= limits::NAME_BYTES_MAX + overhead);
    }

    #[test]
    fn long_ids_and_application_names_are_refused() {
        let state = MetaState::default();
        let long = id(0, limits::PROVIDED_ID_BYTES_MAX + 1);

        let refusal = state.admit(&put(&long, 1, "")).expect_err("a long id");

        let message = "id of 10241 bytes is too large to store: limit is 10240";
        assert_eq!(refusal.to_string(), message);
        assert!(state.admit(&disable(limits::NAME_BYTES_MAX + 1)).is_err());
    }

    #[test]
    fn a_long_id_from_an_earlier_release_can_be_changed_and_removed() {
        let mut state = MetaState::default();
        let long = id(0, 2 * limits::PROVIDED_ID_BYTES_MAX);
        state.apply(put(&long, 1, "old")).expect("there is room");

        commit(&mut state, put(&long, 2, "new"));
        commit(&mut state, remove(&long, 2));
    }

    #[test]
    fn removed_ids_count_as_entries_and_give_way_to_new_ones() {
        let mut state = MetaState::default();

        for number in 0..limits::PROVIDED_VALUES_MAX + 100 {
            commit(&mut state, put(&id(number, 10), 1, "x"));
            commit(&mut state, remove(&id(number, 10), 1));
        }

        assert_eq!(state.all_provided().count(), limits::PROVIDED_VALUES_MAX);
    }

    #[test]
    fn a_value_is_admitted_exactly_if_its_backup_fits_in_a_request() {
        let id = id(0, 10);
        let request_bytes = |data: &str| {
            let value = serde_json::json!({"dataId": id.data_id(), "instanceId": "i", "group": "g", "data": data});
            serde_json::json!({"values": [value]}).to_string().len()
        };
        let mut value: String = (0..=255_u8).map(char::from).collect();
        value += &"x".repeat(limits::HTTP_BODY_BYTES_MAX - request_bytes(&value));
        let state = MetaState::default();

        assert_eq!(state.admit(&put(&id, 1, &value)), Ok(()));
        assert!(state.admit(&put(&id, 1, &(value + "x"))).is_err());
    }
}
