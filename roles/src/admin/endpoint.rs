//! What can be asked on the three ports: who answers each question, and what somebody must be able to do who asks for a change.

use rollcall_core::auth::Power;
use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::Switch;

use super::Role;
use super::api::clients::Turn;
use super::api::nacos::{Move, View};
use crate::admin::console::Page;

/// Who answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Endpoint {
    Health(Role),
    Alive,
    Ready(Role),
    Version,
    Metrics,
    Links,
    Cluster,
    Slot,
    Load,
    Busiest,
    Backup,
    Centers,
    Keys,
    Root,
    Console(Page),
    SignIn,
    SignOut,

    Servers,
    ServersJson,
    ServersWithWeight,
    ServersOfDataCenter,
    ServersAlive,
    ConnectionNumber,

    RegistrationsById,
    RegistrationsByConnection,
    SessionCount,
    SessionPushSwitch,
    SessionIds,
    SessionIdsChecksum,
    SessionIdsByCount,
    SessionPublishers,
    SessionServerList,
    Connections,
    ConnectionDetails,
    Nacos(View),

    Change(Change),
    ClientsOffQuery,
    ClientsOffOfZone,

    Datum,
    StoredByConnection,
    DatumCount,
    DatumSizes,
    DatumSummary,
    DatumIds,
    DataServerList,

    Nodes,
    Peers,
    MetaPushSwitch,
    RenewSwitches,
    DecisionMode,
    Provided,
    DataCenter,
    ShutdownQuery,
}

impl Endpoint {
    /// Whether it can be answered only once clients are served.
    pub(super) fn needs_cores(self) -> bool {
        !matches!(
            self,
            Self::Health(_)
                | Self::Alive
                | Self::Ready(_)
                | Self::Version
                | Self::Metrics
                | Self::Links
                | Self::Cluster
                | Self::Slot
                | Self::Root
| Self::Console(_)
                | Self::SignIn
                | Self::SignOut
                // Without them a cluster that lost its meta nodes could not begin to serve.
                | Self::Change(Change::BeginAnew | Change::ResetPeers | Change::RunMeta(_))
        )
    }
}

/// What operators change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Connections(Turn),
    ClientsHere(Turn),
    Clients(Turn),
    ClientsVersioned(Turn),
    ClientsOffBySide,
    Turn(&'static [Switch], bool),
    Node(NodeState),
    RunMeta(bool),
    BeginAnew,
    SetPeers,
    ResetPeers,
    RemovePeers,
    Copies,
    AddKey,
    RemoveKey,
    AddCenter,
    RemoveCenter,
    PutBack,
    Blacklist,
    Put,
    Remove,
    Shutdown,
    SendAway(Move),
}

impl Change {
    /// What somebody must be able to do who wants it.
    pub(super) fn needs(self) -> Power {
        match self {
            Self::RunMeta(_)
            | Self::BeginAnew
            | Self::SetPeers
            | Self::ResetPeers
            | Self::RemovePeers
            | Self::AddKey
            | Self::RemoveKey
            | Self::AddCenter
            | Self::RemoveCenter
            | Self::PutBack
            | Self::Shutdown => Power::Administer,
            Self::Connections(_)
            | Self::ClientsHere(_)
            | Self::Clients(_)
            | Self::ClientsVersioned(_)
            | Self::ClientsOffBySide
            | Self::Turn(..)
            | Self::Node(_)
            | Self::Copies
            | Self::Blacklist
            | Self::Put
            | Self::Remove
            | Self::SendAway(_) => Power::Operate,
        }
    }
}
