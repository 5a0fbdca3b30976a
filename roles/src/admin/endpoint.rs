//! Identifies the handler of each route, and the admin role that each change requires.

use rollcall_core::auth::Power;
use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::Switch;

use super::Role;

/// The handler of a route.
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

    Change(Change),
    ClientsOffQuery,
    ClientsOffOfZone,

    Discovery(DiscoveryEndpoint),
    Session(SessionEndpoint),
    Data(DataEndpoint),
    Meta(MetaEndpoint),
}

impl Endpoint {
    /// Whether the endpoint is unavailable while the node is starting.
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
                // A cluster that lost its meta nodes needs these to start serving.
                | Self::Change(Change::BeginAnew | Change::ResetPeers | Change::RunMeta(_))
        )
    }
}

/// The endpoints from which clients get the list of session servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiscoveryEndpoint {
    Servers,
    ServersJson,
    ServersWithWeight,
    ServersOfDataCenter,
    ServersAlive,
    ConnectionNumber,
}

/// The read-only endpoints of the session port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionEndpoint {
    RegistrationsById,
    RegistrationsByConnection,
    Count,
    PushSwitch,
    Ids,
    IdsChecksum,
    IdsByCount,
    Publishers,
    ServerList,
    Nacos(View),
    Connections,
    ConnectionDetails,
}

/// The read-only endpoints of the data port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataEndpoint {
    Datum,
    StoredByConnection,
    DatumCount,
    DatumSizes,
    DatumSummary,
    DatumIds,
    ServerList,
}

/// The read-only endpoints of the meta port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetaEndpoint {
    Nodes,
    Peers,
    PushSwitch,
    RenewSwitches,
    DecisionMode,
    Provided,
    DataCenter,
    ShutdownQuery,
}

/// An endpoint that changes something.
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
    /// The admin role that the change requires.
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

/// Whether to disable or enable clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Off,
    On,
}

/// A read-only endpoint of the Nacos admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum View {
    /// The details of this node's connections.
    Current,
    /// The number of clients on each node.
    Cluster,
    /// The connection ids.
    Clients,
    /// One connection.
    Client,
    /// The instances that a client registered.
    PublishedBy,
    /// The services that a client subscribes to.
    SubscribedBy,
    /// The clients that registered instances of a service.
    PublishersOf,
    /// The clients that subscribe to a service.
    SubscribersOf,
}

/// Which clients to move to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    /// Those above a given count.
    DownTo,
    /// One client.
    One,
    /// Those above this node's share.
    ToShare,
}

/// A page or asset of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Page {
    Overview,
    Services,
    Service,
    Connections,
    Operators,
    Ask(Deed),
    SignIn,
    File(File),
}

/// A static file of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum File {
    Style,
    Script,
    Icon,
}

/// An admin action that the console offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deed {
    /// Ignores the clients' registrations until they are enabled again.
    TakeOff,
    TakeOn,
    StopPushing,
    PushAgain,
    /// Pauses rebalancing.
    PauseMoves,
    ResumeMoves,
}

impl Deed {
    /// The path of both the confirmation page (GET) and the action (POST).
    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::TakeOff => "/console/clients/off",
            Self::TakeOn => "/console/clients/on",
            Self::StopPushing => "/console/pushing/stop",
            Self::PushAgain => "/console/pushing/resume",
            Self::PauseMoves => "/console/moves/pause",
            Self::ResumeMoves => "/console/moves/resume",
        }
    }
}
