//! Refuses to start in a cluster that is too old to join, while the older release can still take the
//! data directory back.
//!
//! The check runs only before the first start on a directory. A restart therefore never waits for it,
//! and no stray node of an older release can prevent one.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rollcall_base::auth::keys;
use rollcall_base::config::Config;
use rollcall_base::tls::NodeTls;
use rollcall_core::cluster::link::{Advertised, NodeIdentity, OlderCluster, ProtocolRange};
use rollcall_core::model::names::NodeId;
use rollcall_io::file::{DataDirectory, replace};
use rollcall_io::host::random;
use rollcall_io::links::{LinkEndpoint, identify_dialer, identify_peers};
use rollcall_io::listener;

use super::StartError;
use super::membership::node_id;

/// Checks the releases of the cluster's running nodes. It only reads the data directory.
pub(super) fn check(config: &Config) -> Result<(), StartError> {
    if !config.cluster.is_enabled() || has_passed(&config.node.data_dir).unwrap_or(false) {
        return Ok(());
    }
    let peers = find_peers(config).map_err(StartError::unavailable)?;
    OlderCluster::check(&peers).map_err(StartError::unavailable)
}

/// Records that the process that has locked the directory needs no further check.
pub(super) fn mark_passed(config: &Config, directory: &DataDirectory) {
    if config.cluster.is_enabled() {
        // After a failure, the next start repeats the check.
        let _ = replace(&directory.path().join(marker_name()), b"");
    }
}

/// The name has the lowest supported protocol, so a release that raises it checks again.
fn marker_name() -> String {
    format!("protocol-{}.checked", ProtocolRange::SUPPORTED.lowest)
}

/// An older release locks the directory without renewing the marker, so a rollback invalidates it.
fn has_passed(directory: &Path) -> io::Result<bool> {
    let marked_at = fs::metadata(directory.join(marker_name()))?.modified()?;
    Ok(marked_at >= DataDirectory::last_locked_at(directory)?)
}

/// Dials the other meta nodes. The only meta node of a cluster waits for a member to dial it instead.
fn find_peers(config: &Config) -> io::Result<Vec<NodeIdentity>> {
    let is_member = config.node.data_dir.join(node_id::FILE).exists();
    let local = temporary_endpoint(config, is_member)?;
    let others: Vec<_> = config.cluster.others().collect();
    if !others.is_empty() {
        return identify_peers(local, others);
    }
    if !is_member {
        return Ok(Vec::new());
    }
    let mut port =
        listener::bind_all(config.cluster.listen.first(), 1).map_err(io::Error::other)?;
    identify_dialer(local, port.listeners.remove(0)).map(Vec::from_iter)
}

/// An endpoint that completes the handshake with every release. It has a random id, so that no peer
/// concludes that this node is back.
fn temporary_endpoint(config: &Config, is_member: bool) -> io::Result<Arc<LinkEndpoint>> {
    let cluster = &config.cluster;
    let identity = NodeIdentity {
        cluster: cluster.name().into(),
        cluster_id: None,
        generation: 0,
        node: NodeId(random()),
        name: config.node.name().into(),
        incarnation: random(),
        roles: config.node.roles,
        protocols: ProtocolRange { lowest: 1, ..ProtocolRange::SUPPORTED },
        advertised: Advertised { links: cluster.advertised().into(), clients: None },
    };
    let secret = keys::cluster_secret(cluster, &config.node.data_dir, is_member);
    let tls = NodeTls::read(&config.tls).map_err(io::Error::other)?;
    Ok(LinkEndpoint::new(identity, secret, tls.links()))
}
