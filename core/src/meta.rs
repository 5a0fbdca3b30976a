//! What operators told the registry: switches, lists of addresses, values for configurators.
//!
//! It changes by commands only. Every holder applies the same commands in the same order and so holds the same state; who
//! puts them in order (one process, or Raft) is not known here. In a cluster they are part of what all meta nodes hold ([`cluster`]), behind
//! the seam to whatever orders it ([`consensus`]).

pub mod balance;
pub mod centers;
pub mod cluster;
pub mod consensus;
mod difference;
pub mod drained;
pub mod founding;
pub mod leases;
pub mod planner;
pub mod reports;
mod service_settings;
pub mod state;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use difference::Difference;
pub use state::MetaState;

use crate::model::clients::Clients;
use crate::model::names::{DataInfoId, Name};

/// One change of the operators' data. Whatever depends on the clock comes inside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaCommand {
    /// Store a value for configurators.
    Put {
        /// Whose value.
        data_info_id: DataInfoId,
        /// Given by the caller; must grow.
        version: i64,
        /// The value.
        value: Arc<str>,
    },
    /// Remove a value; configurators are told that there is none.
    Remove {
        /// Whose value.
        data_info_id: DataInfoId,
        /// Given by the caller; must not be older than the value's.
        version: i64,
    },
    /// Turn a switch.
    Turn {
        /// Which.
        switch: Switch,
        /// How.
        on: bool,
        /// Milliseconds since 1970, as the version of the stored value; raised if it would not grow.
        version: i64,
    },
    /// Replace the blacklist.
    Blacklist {
        /// The new lists.
        blacklist: Blacklist,
        /// The same as the operator wrote it, which is what configurators of it see.
        text: Arc<str>,
        /// As for `Turn`.
        version: i64,
    },
    /// Take clients off: what they registered goes, and what they register counts for nothing until they are on again.
    ClientsOff(Vec<OffClient>),
    /// Take clients on again.
    ClientsOpen(Vec<IpAddr>),
    /// Ask all sessions to stop, or take that back.
    Shutdown {
        /// Whether to stop.
        requested: bool,
    },
    /// As `ClientsOff`, of clients that may be named by their application, too: an address may be that of many.
    AppsOff(Vec<OffApp>),
    /// Take the clients of these applications at these addresses on again.
    AppsOpen(Vec<(IpAddr, Name)>),
    /// Keep each service on so many nodes.
    Copies {
        /// How many, the owner among them.
        copies: u8,
        /// As for `Turn`.
        version: i64,
    },
}

impl MetaCommand {
    /// Whether what the clients whom it is about have registered goes.
    pub fn takes_off(&self) -> bool {
        matches!(
            self,
            Self::ClientsOff(_) | Self::AppsOff(_) | Self::Blacklist { .. }
        )
    }

    /// Whose value it stores or removes, if that is all it does.
    pub fn stored(&self) -> Option<&DataInfoId> {
        match self {
            Self::Put { data_info_id, .. } | Self::Remove { data_info_id, .. } => {
                Some(data_info_id)
            }
            _ => None,
        }
    }

    /// Whom it is about, if it is about clients.
    pub fn whom(&self) -> Option<Clients> {
        match self {
            Self::ClientsOff(clients) => Some(Clients::at(clients.iter().map(|it| it.ip))),
            Self::ClientsOpen(ips) => Some(Clients::at(ips.iter().copied())),
            Self::AppsOff(clients) => Some(clients.iter().map(OffApp::named).collect()),
            Self::AppsOpen(apps) => Some(Clients::of_apps(apps.iter().cloned())),
            Self::Blacklist { blacklist, .. } => {
                let both = blacklist.publishers.union(&blacklist.subscribers);
                Some(Clients::at(both.copied()))
            }
            Self::Put { .. }
            | Self::Remove { .. }
            | Self::Turn { .. }
            | Self::Shutdown { .. }
            | Self::Copies { .. } => None,
        }
    }
}

/// A value that is on or off, kept as text under a reserved id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Switch {
    /// Stop pushing.
    StopPush,
    /// Sessions renew what they published: they tell owners on other nodes now and then what these should hold. Off stops that.
    SessionRenew,
    /// Data servers expire what was not renewed: what session nodes had published that are down. Off keeps it.
    DatumExpire,
    /// Slots go to the nodes that should have them. Off has them stay where they are.
    SlotMoves,
}

impl Switch {
    /// All of them.
    pub const ALL: [Self; 4] = [
        Self::StopPush,
        Self::SessionRenew,
        Self::DatumExpire,
        Self::SlotMoves,
    ];

    /// Where its value is stored.
    pub fn data_info_id(self) -> DataInfoId {
        reserved(match self {
            Self::StopPush => "session.stop.push.data.switch",
            Self::SessionRenew => "session.enable.datum.renew.switch",
            Self::DatumExpire => "data.enable.datum.expire.switch",
            Self::SlotMoves => "data.enable.slot.moves.switch",
        })
    }
}

/// Who may not publish or subscribe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blacklist {
    /// Clients whose publishers are not taken.
    pub publishers: BTreeSet<IpAddr>,
    /// Clients whose subscribers get nothing.
    pub subscribers: BTreeSet<IpAddr>,
}

impl Blacklist {
    /// Where its text is stored.
    pub fn data_info_id() -> DataInfoId {
        reserved("session.blacklist.data")
    }
}

/// Where the number of copies is stored.
pub fn copies_id() -> DataInfoId {
    reserved("data.slot.copies")
}

/// The id of a setting of the registry itself among the stored values.
fn reserved(name: &str) -> DataInfoId {
    DataInfoId::new(name, "9600", "CONFIG")
}

/// A client that an operator took off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffClient {
    /// Its address.
    pub ip: IpAddr,
    /// Whether its publishers count for nothing.
    pub publishers: bool,
    /// Whether its subscribers get nothing.
    pub subscribers: bool,
}

/// A client that an operator took off, named by its application if others share its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffApp {
    /// The application; `None` means all at the address.
    pub app: Option<Name>,
    /// Its address, and what of it is off.
    pub client: OffClient,
}

impl OffApp {
    pub(crate) fn named(&self) -> (IpAddr, Option<Name>) {
        (self.client.ip, self.app.clone())
    }
}

/// The two sides that a list of addresses may be about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Side {
    /// Who publishes.
    Publisher,
    /// Who subscribes.
    Subscriber,
}

/// A command that was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The version that the touched value, or list of clients, has.
    pub version: i64,
    /// The stored value that changed: its configurators are to be told.
    pub provided: Option<DataInfoId>,
    /// What else the sessions have to do.
    pub effect: Effect,
}

/// What a command means for the sessions beyond a changed value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Nothing.
    Nothing,
    /// Push no more.
    PushStopped,
    /// Push again, and first what subscribers missed.
    PushResumed,
    /// Look again at who may publish and subscribe.
    BlacklistChanged,
    /// Drop what these clients registered.
    ClientsOff {
        /// Whose publishers go.
        publishers: Clients,
        /// Whose subscribers go.
        subscribers: Clients,
    },
    /// Close the connections of these clients, so that they register again.
    ClientsOpened(Clients),
    /// Stop the sessions.
    Shutdown,
}

/// Why a command was not taken; the state is as before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The value held is as new or newer.
    #[error("version {given} is not newer than {held}")]
    NotNewer {
        /// The version held.
        held: i64,
        /// The version given.
        given: i64,
    },
    /// There are as many values as may be.
    #[error("the limit of {limit} stored values is reached")]
    TooManyValues {
        /// How many may be.
        limit: usize,
    },
    /// The values together would be too long.
    #[error("the stored values would exceed the limit of {limit} bytes")]
    TooManyBytes {
        /// How long they may be.
        limit: usize,
    },
    /// A list of addresses would be too long.
    #[error("the list would exceed the limit of {limit} addresses")]
    TooManyAddresses {
        /// How long it may be.
        limit: usize,
    },
    /// Settings of the registry are changed by their own commands.
    #[error("{data_info_id} is a reserved setting: change it through its own endpoint")]
    Reserved {
        /// The setting.
        data_info_id: DataInfoId,
    },
    /// Sessions are stopped only while pushing is stopped, so that clients do not see each other go.
    #[error("pushes are still enabled: stop pushing first")]
    NotStopped,
}
