//! What can be asked on the three ports: who answers each question, and what somebody must be able to do who asks for a change.

use rollcall_core::auth::Power;
use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::Switch;

use super::Role;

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

    Change(Change),
    ClientsOffQuery,
    ClientsOffOfZone,

    Discovery(DiscoveryEndpoint),
    Session(SessionEndpoint),
    Data(DataEndpoint),
    Meta(MetaEndpoint),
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

/// Off or on again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Off,
    On,
}

/// What is to be seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum View {
    /// The connections of this node, with all that is known of each.
    Current,
    /// How many clients each node has.
    Cluster,
    /// The connections by name.
    Clients,
    /// One of them.
    Client,
    /// What it has registered.
    PublishedBy,
    /// What it follows.
    SubscribedBy,
    /// Who has registered instances of a service.
    PublishersOf,
    /// Who follows it.
    SubscribersOf,
}

/// Which clients are to go to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    /// As many as this node has above a number.
    DownTo,
    /// One.
    One,
    /// As many as this node has above its share.
    ToShare,
}

/// What can be looked at.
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

/// What pages need beside themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum File {
    Style,
    Script,
    Icon,
}

/// Something that can be done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deed {
    /// Clients register nothing that counts, until they are taken on.
    TakeOff,
    TakeOn,
    StopPushing,
    PushAgain,
    /// Slots stay where they are.
    PauseMoves,
    ResumeMoves,
}

impl Deed {
    /// Where it is asked for, and then done.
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
