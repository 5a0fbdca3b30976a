//! Holds back the start of a cluster node whose data directory comes from a release without a common
//! link protocol, until the cluster can form again.
//!
//! The wait comes before the directory is locked or opened, so the previous release can still start on
//! it. The node only answers handshakes, and tells operators what to do.

mod meta_nodes;
mod status_port;

use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::ControlFlow;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rollcall_base::auth::keys;
use rollcall_base::config::Config;
use rollcall_base::host;
use rollcall_base::process::systemd;
use rollcall_cluster::link::{Advertised, NodeIdentity, ProtocolRange, Roles};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::signal::Signals;
use rollcall_io::executor::{self, WakeHandle, rt};
use rollcall_io::host::random;
use rollcall_io::http::{HttpLimits, HttpListener, HttpServer};
use rollcall_io::links::{LinkEndpoint, PeerListener};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::RaftFile;

use crate::core_plan::assign_cores;
use crate::error::StartError;
use crate::membership::node_id;
use crate::ports::BoundPorts;
use crate::protocol_file;

use meta_nodes::MetaNodes;
use status_port::StatusPort;

/// Returns once the node may open its data directory. Breaks if a signal has stopped it.
pub(crate) fn wait(
    config: &Config,
    control: &WakeHandle,
    signals: Signals,
) -> Result<ControlFlow<(), Signals>, StartError> {
    let directory = &config.node.data_dir;
    if !config.cluster.is_enabled()
        || !directory.join(node_id::FILE).exists()
        || protocol_file::is_supported(directory)
    {
        return Ok(ControlFlow::Continue(signals));
    }
    let Some(node) = node_id::load(directory).map_err(StartError::unavailable)? else {
        return Ok(ControlFlow::Continue(signals));
    };
    let mut config = config.clone();
    keys::keep_undecoded_secret(&mut config, directory, true).map_err(StartError::unavailable)?;
    let cores = assign_cores(&config)?.len();
    let mut ports = BoundPorts::bind(&config, cores).map_err(StartError::unavailable)?;
    // A refused connection sends a client to another node.
    ports.close_client_listeners();
    let local = LinkEndpoint::new(
        identity(&config, node),
        config.cluster.secret.clone(),
        ports.tls.links(),
    );
    let links = ports.links.unwrap_or_default();
    let handles: Result<Vec<_>, _> = links.iter().map(TcpListener::try_clone).collect();
    let handles = handles.map_err(StartError::unavailable)?;
    let http = ports.http.into_iter().flat_map(|(_, listeners)| listeners).collect();
    let runtime = host::select_runtime(&config.node, cores).map_err(StartError::unavailable)?;
    let waited = executor::run_control(control, |_| {
        drop(runtime);
        serve(config, local, links, http, signals)
    });
    // An accept that the executor has left would keep the port.
    for handle in handles {
        TcpStream::from(OwnedFd::from(handle))
            .shutdown(Shutdown::Both)
            .map_err(StartError::unavailable)?;
    }
    waited.map_err(StartError::unavailable)?
}

fn identity(config: &Config, node: NodeId) -> NodeIdentity {
    let meta = config.cluster.own().is_some() || RaftFile::exists_in(&config.node.data_dir);
    NodeIdentity {
        cluster: config.cluster.name().into(),
        cluster_id: None,
        generation: 0,
        node,
        name: config.node.name().into(),
        incarnation: random(),
        roles: Roles { meta, ..config.node.roles },
        protocols: ProtocolRange::SUPPORTED,
        advertised: Advertised { links: config.cluster.advertised().into(), clients: None },
    }
}

async fn serve(
    config: Config,
    local: Arc<LinkEndpoint>,
    links: Vec<TcpListener>,
    http: Vec<HttpListener>,
    mut signals: Signals,
) -> Result<ControlFlow<(), Signals>, StartError> {
    PeerListener::open(&local, links).map_err(StartError::unavailable)?;
    let meta_nodes = MetaNodes::watch(local, &config.cluster);
    let http_limits = HttpLimits::default().with_connections(host::http_connections());
    let server = HttpServer::start(http, http_limits, StatusPort(Rc::clone(&meta_nodes)));
    let server = server.map_err(StartError::unavailable)?;
    let mut logged_at = Clock::monotonic();
    let mut is_stopped = false;
    while !is_stopped && let Some(advice) = meta_nodes.advice() {
        if Clock::monotonic().since(logged_at) >= limits::META_SYNC_LOG_INTERVAL {
            logged_at = Clock::monotonic();
            tracing::warn!(target: "rollcall::node", why = %advice, "waiting for the upgrade of the cluster");
            systemd::still_starting(&advice, 2 * limits::META_SYNC_LOG_INTERVAL);
        }
        rt::sleep(limits::UPGRADE_POLL_INTERVAL).await;
        is_stopped = signals.take().is_some();
    }
    meta_nodes.stop();
    if !is_stopped {
        tracing::info!(target: "rollcall::node", "upgrading the data directory; the previous release cannot use it again");
        rt::sleep(limits::UPGRADE_LINGER).await;
    }
    server.stop(Duration::ZERO).await;
    Ok(if is_stopped { ControlFlow::Break(()) } else { ControlFlow::Continue(signals) })
}
