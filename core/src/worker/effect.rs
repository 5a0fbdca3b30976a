//! The actions of a worker machine that return nothing and are not on the path of every request.

use std::sync::Arc;
use std::time::Duration;

use rollcall_meta_core::centers::Center;
use rollcall_meta_core::config_store::ConfigStore;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::ConnectId;

use super::messages::{ClusterTopology, Ticket};
use crate::access::Guard;
use crate::engine::FederationEffect;
use crate::persistent::ListingEffect;
use crate::query::Query;
use crate::virtual_connections::ConnectionChange;

/// What a machine asks its host to do.
#[derive(Debug)]
pub enum WorkerEffect<'a> {
    /// Restart the idle timers of the sockets, because the core has stalled for this long.
    Stalled(Duration),
    /// Do the periodic work of the front ends.
    Sweep,
    /// Count and log the start or the end of a virtual connection.
    Connection(ConnectionChange),

    /// Use the node labels of this topology, whose table the engine is about to get.
    Labels(&'a ClusterTopology),
    /// The engine has this table. Keep links to the peers, unless the table is a saved one.
    Topology(&'a Arc<ClusterTopology>),
    /// Check further requests against these keys, and review the logins of open connections.
    Keys(&'a Guard),
    /// Serve these config entries.
    Configs(&'a Arc<ConfigStore>),
    /// Read the stored settings of the front ends again.
    SettingsChanged,
    /// Keep connections to these data centers.
    Centers(Vec<Center>),
    /// Change a subscription in another data center.
    Federation(FederationEffect),

    /// Close the listeners, because the node is stopping.
    StopAccepting,
    /// End all long polls for config entries.
    EndConfigPolls,
    CloseBolt(ConnectId, SocketEndedBy),
    /// Ask a gRPC client to reconnect to another node.
    Redirect {
        /// The client's connection.
        id: ConnectId,
        /// The host of that node.
        host: &'a str,
        /// Its Nacos port.
        port: &'a str,
    },

    /// Start a probe of a persistent instance, or log something about one.
    Listing(ListingEffect),
    /// Find out which addresses may be probed. Exactly one [`super::ProbeEvent::Policy`] must
    /// follow.
    FetchProbePolicy,

    /// Take the recorded history from the shard.
    FlushHistory,
    /// Send the answer to an admin query to the control executor.
    Answer(Ticket, &'a Query),
}
