//! The state that all nodes share: the admin settings, [access keys](auth) and [`membership`].
//!
//! The settings are switches, address lists, values for configurators, and config entries.
//! They change only through commands. Every node applies the same commands in the same order, and
//! so has the same state. This crate does not know whether one process or Raft orders them. In a
//! cluster, they are part of the replicated [`cluster`] state, behind the [`consensus`] interface.
//!
//! This crate may use only `rollcall-cluster` and `rollcall-protocol`, and no socket, clock or
//! randomness.
#![forbid(unsafe_code)]

pub mod address_lists;
pub mod auth;
pub mod balance;
pub mod bootstrap;
pub mod centers;
pub mod cluster;
pub mod cluster_settings;
pub mod config_store;
pub mod consensus;
mod difference;
pub mod drained;
mod file_format;
pub mod leases;
pub mod limits;
pub mod membership;
pub mod memory;
pub mod nacos_switches;
pub mod namespaces;
pub mod overrides;
mod permissions;
pub mod planner;
pub mod reports;
mod service_settings;
mod shared_map;
pub mod state;
pub mod stop;
pub mod time_scale;
pub mod upgrade;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use difference::SettingsDifference;
pub use file_format::FileFormat;
pub use state::{MetaState, UnfilteredConfigs};

use config_store::{
    BatchContext, ConfigBatch, ConfigCommand, ConfigKey, ConfigRefusal, ConfigResult, EntryLayout,
    HistoryCursor,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{DataInfoId, Name};

/// A change to the admin settings. Any timestamp is part of the command, so applying it is
/// deterministic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaCommand {
    /// Stores a value for configurators.
    Put {
        /// The value's id.
        data_info_id: DataInfoId,
        /// The version chosen by the caller. It must increase.
        version: i64,
        value: Arc<str>,
    },
    /// Removes a value. Configurators are notified that there is none.
    Remove {
        /// The value's id.
        data_info_id: DataInfoId,
        /// The version chosen by the caller. It must not be older than the value's.
        version: i64,
    },
    #[serde(rename = "Turn")]
    SetSwitch {
        switch: Switch,
        /// Its new position.
        on: bool,
        /// The version of the stored value, in Unix milliseconds. It is raised if it would not
        /// increase.
        version: i64,
    },
    /// Replaces the blacklist.
    Blacklist {
        /// The new lists.
        blacklist: Blacklist,
        /// The blacklist as the operator wrote it, which its configurators receive.
        text: Arc<str>,
        /// As for `SetSwitch`.
        version: i64,
    },
    /// Disables clients. Their registrations are removed, and new ones are ignored until the
    /// clients are enabled again.
    ClientsOff(Vec<OffClient>),
    /// Enables clients again.
    ClientsOpen(Vec<IpAddr>),
    /// Requests that all sessions stop, or cancels the request.
    Shutdown {
        /// Whether to stop.
        requested: bool,
    },
    /// Like `ClientsOff`, but a client may also be selected by application, since several may share
    /// an address.
    AppsOff(Vec<OffApp>),
    /// Enables the clients of these applications at these addresses again.
    AppsOpen(Vec<(IpAddr, Name)>),
    /// Sets the number of nodes that store each service.
    #[serde(rename = "Copies")]
    SetReplicas {
        /// The number of nodes, including the owner.
        copies: u8,
        /// As for `SetSwitch`.
        version: i64,
    },
    /// Changes config entries.
    Config(ConfigCommand),
    /// The `Config` commands that a node has collected.
    ConfigBatch(ConfigBatch),
    /// Upgrades the settings for good. They then have a history of config entries and higher
    /// limits, and take large commands in pieces. Only the first such command takes effect.
    Upgrade(HistoryCursor),
    /// A `ConfigBatch` whose changes enter the history. It needs upgraded settings.
    RecordedBatch(ConfigBatch, BatchContext),
    /// Like `Upgrade`, but also stores config entries as records for good, which gray versions
    /// need.
    UseRecords(HistoryCursor),
    /// Like `UseRecords`, but also allows drafts, percentages and approvals.
    UseExtendedRecords(HistoryCursor),
}

impl MetaCommand {
    /// The command that upgrades the settings, and gives their config entries at least this layout.
    pub fn upgrade_to(layout: EntryLayout, cursor: HistoryCursor) -> Self {
        match layout {
            EntryLayout::Legacy => Self::Upgrade(cursor),
            EntryLayout::Record => Self::UseRecords(cursor),
            EntryLayout::Extended => Self::UseExtendedRecords(cursor),
        }
    }

    /// Returns whether it is one of [those commands](Self::upgrade_to).
    pub fn is_upgrade(&self) -> bool {
        matches!(self, Self::Upgrade(_) | Self::UseRecords(_) | Self::UseExtendedRecords(_))
    }

    /// The layout that config entries have at least, once the command is applied.
    pub fn layout(&self) -> EntryLayout {
        match self {
            Self::UseRecords(_) => EntryLayout::Record,
            Self::UseExtendedRecords(_) => EntryLayout::Extended,
            _ => self.config_commands().iter().map(ConfigCommand::layout).max().unwrap_or_default(),
        }
    }

    /// Returns whether the command is about config entries.
    pub fn is_config(&self) -> bool {
        matches!(self, Self::Config(_) | Self::ConfigBatch(_) | Self::RecordedBatch(..))
    }

    /// The format of the files that store the command.
    pub fn file_format(&self) -> FileFormat {
        match self {
            _ if self.layout() == EntryLayout::Extended => FileFormat::ExtendedRecords,
            _ if self.layout() == EntryLayout::Record => FileFormat::Records,
            Self::Upgrade(_) | Self::RecordedBatch(..) => FileFormat::Upgraded,
            Self::Config(command) if command.needs_upgrade() => FileFormat::Upgraded,
            Self::Config(_) | Self::ConfigBatch(_) => FileFormat::Configs,
            _ => FileFormat::Settings,
        }
    }

    /// The batch of writes to config entries, if the command is one.
    pub fn config_batch(&self) -> Option<(&ConfigBatch, Option<&BatchContext>)> {
        match self {
            Self::ConfigBatch(batch) => Some((batch, None)),
            Self::RecordedBatch(batch, context) => Some((batch, Some(context))),
            _ => None,
        }
    }

    /// Whether the command would hold up heartbeats on a slow link, unless it is sent in pieces.
    pub fn is_large(&self) -> bool {
        bincode::serialized_size(self)
            .is_ok_and(|bytes| bytes > crate::limits::COMMAND_PIECE_BYTES as u64)
    }

    /// Returns the keys of the config entries that the command may change.
    pub fn config_keys(&self) -> Vec<ConfigKey> {
        self.config_commands().iter().flat_map(ConfigCommand::keys).cloned().collect()
    }

    fn config_commands(&self) -> &[ConfigCommand] {
        match self {
            Self::Config(command) => std::slice::from_ref(command),
            Self::ConfigBatch(batch) | Self::RecordedBatch(batch, _) => &batch.commands,
            _ => &[],
        }
    }

    /// Returns whether the command removes the registrations of the affected clients.
    pub fn removes_registrations(&self) -> bool {
        matches!(self, Self::ClientsOff(_) | Self::AppsOff(_) | Self::Blacklist { .. })
    }

    /// Returns the value's id if the command only stores or removes a value.
    pub fn value_id(&self) -> Option<&DataInfoId> {
        match self {
            Self::Put { data_info_id, .. } | Self::Remove { data_info_id, .. } => {
                Some(data_info_id)
            }
            _ => None,
        }
    }

    /// Returns the affected clients, if the command is about clients.
    pub fn affected_clients(&self) -> Option<ClientSelector> {
        match self {
            Self::ClientsOff(clients) => {
                Some(ClientSelector::by_addresses(clients.iter().map(|it| it.ip)))
            }
            Self::ClientsOpen(ips) => Some(ClientSelector::by_addresses(ips.iter().copied())),
            Self::AppsOff(clients) => Some(clients.iter().map(OffApp::selector_entry).collect()),
            Self::AppsOpen(apps) => Some(ClientSelector::by_apps(apps.iter().cloned())),
            Self::Blacklist { blacklist, .. } => {
                let both = blacklist.publishers.union(&blacklist.subscribers);
                Some(ClientSelector::by_addresses(both.copied()))
            }
            Self::Put { .. }
            | Self::Remove { .. }
            | Self::SetSwitch { .. }
            | Self::Shutdown { .. }
            | Self::SetReplicas { .. }
            | Self::Config(_)
            | Self::ConfigBatch(_)
            | Self::Upgrade(_)
            | Self::UseRecords(_)
            | Self::UseExtendedRecords(_)
            | Self::RecordedBatch(..) => None,
        }
    }
}

/// A boolean setting, stored as text under a reserved id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Switch {
    /// Stops all pushes.
    StopPush,
    /// Sessions periodically send digests of their publishers to owners on other nodes. Off stops
    /// the digests.
    SessionRenew,
    /// Owners expire the publishers of session nodes that are down. Off retains them.
    DatumExpire,
    /// Slots are rebalanced toward their target nodes. Off pauses rebalancing.
    SlotMoves,
}

impl Switch {
    /// All switches.
    pub const ALL: [Self; 4] =
        [Self::StopPush, Self::SessionRenew, Self::DatumExpire, Self::SlotMoves];

    /// Returns the id under which the switch is stored.
    pub fn data_info_id(self) -> DataInfoId {
        reserved(match self {
            Self::StopPush => "session.stop.push.data.switch",
            Self::SessionRenew => "session.enable.datum.renew.switch",
            Self::DatumExpire => "data.enable.datum.expire.switch",
            Self::SlotMoves => "data.enable.slot.moves.switch",
        })
    }
}

/// The addresses that may not publish or subscribe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blacklist {
    /// Addresses whose publishers are refused.
    pub publishers: BTreeSet<IpAddr>,
    /// Addresses whose subscribers receive nothing.
    pub subscribers: BTreeSet<IpAddr>,
}

impl Blacklist {
    /// Returns the id under which the blacklist's text is stored.
    pub fn data_info_id() -> DataInfoId {
        reserved("session.blacklist.data")
    }
}

/// Returns the id under which the replica count is stored.
pub fn replicas_id() -> DataInfoId {
    reserved("data.slot.copies")
}

/// Returns the reserved id of one of the registry's own settings.
fn reserved(name: &str) -> DataInfoId {
    DataInfoId::new(name, "9600", "CONFIG")
}

/// A client address that an operator disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffClient {
    /// The client's address.
    pub ip: IpAddr,
    /// Whether its publishers are ignored.
    pub publishers: bool,
    /// Whether its subscribers receive nothing.
    pub subscribers: bool,
}

/// A disabled client, identified by its application if others share its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffApp {
    /// The application, or `None` for all clients at the address.
    pub app: Option<Name>,
    /// The address, and which registrations are disabled.
    pub client: OffClient,
}

impl OffApp {
    pub(crate) fn selector_entry(&self) -> (IpAddr, Option<Name>) {
        (self.client.ip, self.app.clone())
    }
}

/// The kind of registration that an address list applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Side")]
pub enum RegistrationSide {
    Publisher,
    Subscriber,
}

/// The result of an accepted command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedCommand {
    /// The resulting version of the affected value or client list.
    pub version: i64,
    /// The stored value that changed. Its configurators must be notified.
    pub provided: Option<DataInfoId>,
    /// What else the sessions must do.
    pub effect: Effect,
}

impl AppliedCommand {
    /// The result of commands about config entries.
    pub fn of_configs(results: Arc<[ConfigResult]>) -> Self {
        Self { version: 0, provided: None, effect: Effect::Configs(results) }
    }

    /// The result of each command about config entries.
    pub fn config_results(&self) -> &[ConfigResult] {
        match &self.effect {
            Effect::Configs(results) => results,
            _ => &[],
        }
    }

    /// The number of config entries that were added, changed or removed.
    pub fn changed_configs(&self) -> usize {
        self.config_results().iter().flatten().sum()
    }
}

/// What sessions must do after a command, besides pushing a changed value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    Nothing,
    /// Stop pushing.
    PushStopped,
    /// Resume pushing, starting with what subscribers missed.
    PushResumed,
    /// Recheck which clients may publish and subscribe.
    BlacklistChanged,
    /// Remove the registrations of these clients.
    ClientsOff {
        /// The clients whose publishers are removed.
        publishers: ClientSelector,
        /// The clients whose subscribers are removed.
        subscribers: ClientSelector,
    },
    /// Close the connections of these clients, so that they register again.
    ClientsOpened(ClientSelector),
    /// Stop the sessions.
    Shutdown,
    /// Nothing. Holds the result of each command about config entries.
    Configs(Arc<[ConfigResult]>),
}

/// Why a command was refused. The state is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum MetaRefusal {
    /// The stored value is at least as new.
    NotNewer {
        /// The stored version.
        held: i64,
        /// The version in the command.
        given: i64,
    },
    /// The maximum number of values is reached.
    TooManyValues {
        /// The maximum number of values.
        limit: usize,
    },
    /// The values would exceed their total size limit.
    TooManyBytes {
        /// The limit in bytes.
        limit: usize,
    },
    /// A list of addresses would be too long.
    TooManyAddresses {
        /// The maximum number of addresses.
        limit: usize,
    },
    /// The id belongs to a registry setting, which has its own command.
    Reserved {
        /// The reserved id.
        data_info_id: DataInfoId,
    },
    /// Sessions may stop only while pushes are stopped, so that clients do not see each other
    /// disappear.
    NotStopped,
    /// A command about config entries was refused.
    Config(ConfigRefusal),
    /// A quota is full. Only upgraded settings return it.
    Full(state::StorageFull),
}

impl ToMessage for MetaRefusal {
    fn to_message(&self) -> Message {
        match self {
            Self::NotNewer { held, given } => {
                message!("value_outdated", "version {given} is not newer than {held}", given, held)
            }
            Self::TooManyValues { limit } => message!(
                "stored_value_limit",
                "the limit of {limit} stored values is reached",
                limit
            ),
            Self::TooManyBytes { limit } => message!(
                "stored_bytes_limit",
                "the stored values would exceed the limit of {limit} bytes",
                limit
            ),
            Self::TooManyAddresses { limit } => message!(
                "address_list_limit",
                "the list would exceed the limit of {limit} addresses",
                limit
            ),
            Self::Reserved { data_info_id } => message!(
                "value_reserved",
                "{data_info_id} is a reserved setting: change it through its own endpoint",
                data_info_id
            ),
            Self::NotStopped => message!(
                "pushes_enabled",
                "pushes are still enabled: stop them first with /stopPushDataSwitch/open"
            ),
            Self::Config(cause) => cause.to_message(),
            Self::Full(cause) => cause.to_message(),
        }
    }
}
