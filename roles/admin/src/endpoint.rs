//! Identifies the handler of each route, and the admin role that each change requires.

use rollcall_core::auth::{AdminRole, Permission};
use rollcall_core::cluster::slots::NodeState;
use rollcall_core::meta::Switch;

use super::Role;

/// The handler of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Endpoint {
    Health(Role),
    Alive,
    Ready(Role),
    Replicated,
    Version,
    Metrics,
    Links,
    Cluster,
    Slot,
    Load,
    Busiest,
    Search(Listing),
    Backup,
    Centers,
    TimeScale,
    Keys,
    NacosTokens,
    Instances,
    Overrides,
    History,
    Subscribers,
    Config(ConfigRead),
    /// Shows what a form of the console would change.
    ConfigReview,
    Root,
    Console(ConsolePage),
    SignIn,
    SignOut,

    Change(AdminChange),
    ClientsOffQuery,
    ClientsOffByZone,

    Discovery(DiscoveryEndpoint),
    Session(SessionEndpoint),
    Data(DataEndpoint),
    Meta(MetaEndpoint),
}

impl Endpoint {
    /// The permission for configuration entries that admits a caller without the route's role. The
    /// handler checks it for each entry.
    pub(super) fn config_permission(self) -> Option<Permission> {
        match self {
            Self::Config(_) => Some(Permission::ReadConfig),
            Self::ConfigReview | Self::Change(AdminChange::Config(_)) => {
                Some(Permission::WriteConfig)
            }
            _ => None,
        }
    }

    /// Whether the handler needs the caller's rights to configuration entries.
    pub(super) fn uses_configs(self) -> bool {
        self.config_permission().is_some()
            || matches!(self, Self::Backup | Self::Console(ConsolePage::Config(_)))
    }

    /// Whether the endpoint is unavailable while the node is starting.
    pub(super) fn needs_cores(self) -> bool {
        !matches!(
            self,
            Self::Health(_)
                | Self::Alive
                | Self::Ready(_)
                | Self::Replicated
                | Self::Version
                | Self::Metrics
                | Self::Links
                | Self::Cluster
                | Self::Slot
                // A node that restarts without a leader has its saved entries.
                | Self::Config(ConfigRead::Entry)
                | Self::Root
                | Self::Console(_)
                | Self::SignIn
                | Self::SignOut
                // A cluster that lost its meta nodes needs these to start serving.
                | Self::Change(AdminChange::Recover | AdminChange::ResetPeers | AdminChange::RunMeta(_))
        )
    }
}

/// What a cluster-wide search lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Services,
    Registrations,
    Clients,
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
    ZonePublishers,
    ClientServices,
    CheckVersion,
    ServerList,
    Nacos(NacosView),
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
pub(super) enum AdminChange {
    Connections(ClientAction),
    LocalClients(ClientAction),
    ZoneClients(ClientAction),
    Clients(PersistentChange),
    ClientsVersioned(PersistentChange),
    GrayOpen,
    SetSwitches(&'static [Switch], bool),
    Node(NodeState),
    ForgetNode,
    RunMeta(bool),
    Recover,
    SetPeers,
    ResetPeers,
    RemovePeers,
    ReplicaCount,
    TimeScale,
    Key(KeyAction),
    AddCenter,
    RemoveCenter,
    Restore,
    Blacklist,
    Put,
    Remove,
    Shutdown,
    MoveClients(NacosMove),
    Override(OverrideAction),
    Config(ConfigAction),
}

impl AdminChange {
    /// The admin role that the change requires.
    pub(super) fn required_role(self) -> AdminRole {
        match self {
            Self::RunMeta(_)
            | Self::Recover
            | Self::SetPeers
            | Self::ResetPeers
            | Self::RemovePeers
            | Self::Key(_)
            | Self::AddCenter
            | Self::RemoveCenter
            | Self::Restore
            | Self::Config(_)
            | Self::Shutdown => AdminRole::Administer,
            Self::Connections(_)
            | Self::LocalClients(_)
            | Self::Clients(_)
            | Self::ClientsVersioned(_)
            | Self::ZoneClients(_)
            | Self::GrayOpen
            | Self::SetSwitches(..)
            | Self::Node(_)
            | Self::ForgetNode
            | Self::ReplicaCount
            | Self::TimeScale
            | Self::Blacklist
            | Self::Put
            | Self::Remove
            | Self::Override(_)
            | Self::MoveClients(_) => AdminRole::Operate,
        }
    }
}

/// A change of the access keys, or of the tokens that stand for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyAction {
    Add,
    Remove,
    Rotate,
    Import,
    AcceptNacosTokens,
    RefuseNacosTokens,
}

/// What to do with the override of an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverrideAction {
    /// Changes the fields in a JSON body.
    Set,
    /// Changes the fields in a form of the console.
    SetFromForm,
    Lift,
}

/// A read of configuration entries through the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigRead {
    Entry,
    List,
    Export,
    History,
    Version,
    Listeners,
}

/// A change of configuration entries, through the API or a form of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigAction {
    Set,
    Delete,
    Import,
    Rollback,
    SetFromForm,
    DeleteFromForm,
    RollbackFromForm,
}

/// A page of the console about configuration entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigPage {
    List,
    Show,
    Edit,
    Delete,
    History,
    Version,
    Rollback,
    Listeners,
}

/// Whether to disable or enable clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAction {
    Disable,
    Enable,
}

/// A change of the stored list of disabled clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PersistentChange {
    Disable,
    /// Disables the publishers of each client, its subscribers, or both.
    DisableBySide,
    /// Enables clients and closes their connections, so that they register again.
    Enable,
    /// Enables clients and leaves their connections open.
    Reduce,
}

/// A read-only endpoint of the Nacos admin API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NacosView {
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
pub(super) enum NacosMove {
    /// Those above a given count.
    DownTo,
    /// One client.
    One,
    /// Those above this node's share.
    ToShare,
}

/// A page or asset of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsolePage {
    Overview,
    Services,
    Service,
    History,
    Instance,
    InstanceOffline,
    Config(ConfigPage),
    Connections,
    Operators,
    Confirm(ConsoleAction),
    SignIn,
    Asset(ConsoleAsset),
}

/// The console's paths for instances and configuration entries.
pub(super) mod console_path {
    /// The page of one instance. A POST changes its override.
    pub(crate) const INSTANCE: &str = "/console/instance";
    /// The page that confirms taking an instance offline.
    pub(crate) const OFFLINE: &str = "/console/instance/offline";
    /// A POST lifts the override.
    pub(crate) const LIFT: &str = "/console/instance/lift";
    pub(crate) const CONFIGS: &str = "/console/configs";
    pub(crate) const CONFIG: &str = "/console/config";
    /// The form for an entry. A POST saves it.
    pub(crate) const CONFIG_EDIT: &str = "/console/config/edit";
    /// The page that confirms a deletion. A POST performs it.
    pub(crate) const CONFIG_DELETE: &str = "/console/config/delete";
    /// A POST of the form shows what saving it would change.
    pub(crate) const CONFIG_REVIEW: &str = "/console/config/review";
    pub(crate) const CONFIG_HISTORY: &str = "/console/config/history";
    pub(crate) const CONFIG_VERSION: &str = "/console/config/version";
    /// The page that confirms a rollback. A POST performs it.
    pub(crate) const CONFIG_ROLLBACK: &str = "/console/config/rollback";
    pub(crate) const CONFIG_LISTENERS: &str = "/console/config/listeners";
}

/// A static file of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsoleAsset {
    Style,
    Script,
    Icon,
}

/// An admin action that the console offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsoleAction {
    /// Ignores the clients' registrations until they are enabled again.
    DisableClients,
    EnableClients,
    StopPushing,
    ResumePushing,
    /// Pauses rebalancing.
    PauseMoves,
    ResumeMoves,
}

impl ConsoleAction {
    /// The path of both the confirmation page (GET) and the action (POST).
    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::DisableClients => "/console/clients/off",
            Self::EnableClients => "/console/clients/on",
            Self::StopPushing => "/console/pushing/stop",
            Self::ResumePushing => "/console/pushing/resume",
            Self::PauseMoves => "/console/moves/pause",
            Self::ResumeMoves => "/console/moves/resume",
        }
    }
}
