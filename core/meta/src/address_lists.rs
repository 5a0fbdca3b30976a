//! Two lists of client addresses that refine other admin settings. Each is stored as an ordinary
//! value, `{"ips":["10.0.0.7"]}`, which is the form that SOFARegistry 6.x gives the first.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{MetaCommand, MetaState, reserved};
use crate::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::DataInfoId;

/// A stored list of client addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressList {
    /// Clients that receive pushes although pushes are stopped.
    GrayOpen,
    /// Clients that stay connected when they are enabled, and so do not register again.
    Reduced,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredList {
    #[serde(default)]
    ips: Option<Vec<IpAddr>>,
}

impl AddressList {
    /// Both lists.
    pub const ALL: [Self; 2] = [Self::GrayOpen, Self::Reduced];

    /// Returns the id under which the list is stored.
    pub fn id(self) -> DataInfoId {
        reserved(match self {
            Self::GrayOpen => "session.push.switch.gray.open",
            Self::Reduced => "registry.client.reduce.list",
        })
    }

    /// Returns the addresses, oldest first. An invalid value counts as an empty list.
    pub fn read(self, settings: &MetaState) -> Vec<IpAddr> {
        let stored = settings.provided(&self.id());
        let text = stored.and_then(|stored| stored.value.as_deref());
        text.and_then(|text| Self::parse(text).ok()).unwrap_or_default()
    }

    /// Parses a stored list. A blank text is an empty list. The error completes "the list …".
    pub fn parse(text: &str) -> Result<Vec<IpAddr>, Message> {
        if text.trim().is_empty() {
            return Ok(Vec::new());
        }
        let stored: StoredList = serde_json::from_str(text).map_err(|error| {
            message!(
                "address_list_invalid",
                "must be {\"ips\":[…]} with IP addresses: {error}",
                error
            )
        })?;
        let (ips, limit) = (stored.ips.unwrap_or_default(), limits::ADDRESS_LIST_MAX);
        if ips.len() > limit {
            return Err(message!(
                "address_list_too_long",
                "must have at most {limit} addresses",
                limit
            ));
        }
        Ok(ips.iter().map(IpAddr::to_canonical).collect())
    }

    /// Returns the command that replaces the list, or `None` if it already has these addresses.
    /// Beyond the limit, the oldest are dropped.
    ///
    /// The command has the next version, so it is refused if another change comes first.
    pub fn replace(self, settings: &MetaState, mut ips: Vec<IpAddr>) -> Option<MetaCommand> {
        ips.drain(..ips.len().saturating_sub(limits::ADDRESS_LIST_MAX));
        if self.read(settings) == ips {
            return None;
        }
        let data_info_id = self.id();
        let stored = settings.provided(&data_info_id);
        let value = serde_json::to_string(&StoredList { ips: Some(ips) });
        Some(MetaCommand::Put {
            data_info_id,
            version: stored.map_or(1, |stored| stored.version.saturating_add(1)),
            value: value.expect("addresses always serialize").into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(number: usize) -> IpAddr {
        let number = u32::try_from(number).expect("a small number");
        IpAddr::from(number.to_be_bytes())
    }

    #[test]
    fn the_forms_of_sofaregistry_are_read_and_others_are_refused() {
        for empty in ["", " ", "{}", r#"{"ips":null}"#, r#"{"ips":[]}"#] {
            assert_eq!(AddressList::parse(empty), Ok(Vec::new()), "{empty}");
        }
        let mapped = r#"{"ips":["::ffff:0.0.0.7"]}"#;
        assert_eq!(AddressList::parse(mapped), Ok(vec![ip(7)]));
        for invalid in ["7", r#"{"ips":["host"]}"#, r#"{"ip":["0.0.0.7"]}"#] {
            assert!(AddressList::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn of_two_concurrent_changes_the_second_is_refused() {
        let (list, mut settings) = (AddressList::Reduced, MetaState::default());
        assert_eq!(list.replace(&settings, Vec::new()), None);
        let [first, second] = [1, 2].map(|it| list.replace(&settings, vec![ip(it)]));

        assert!(settings.apply(first.expect("a change")).is_ok());
        assert!(settings.apply(second.expect("a change")).is_err());

        assert_eq!(list.read(&settings), [ip(1)]);
    }

    #[test]
    fn a_full_list_drops_its_oldest_addresses() {
        let (list, mut settings) = (AddressList::Reduced, MetaState::default());
        let ips: Vec<_> = (0..=limits::ADDRESS_LIST_MAX).map(ip).collect();

        let command = list.replace(&settings, ips.clone()).expect("a change");
        settings.apply(command).expect("there is room");

        assert_eq!(list.read(&settings), ips[1..]);
    }
}
