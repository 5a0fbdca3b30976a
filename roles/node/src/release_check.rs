//! Refuses to start in a cluster that is too old to join, while the older release can still take the
//! data directory back.
//!
//! The check runs until the node has joined its cluster once. A later restart never waits for it, and no
//! stray node of an older release can prevent one.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io};

use rollcall_base::auth::keys;
use rollcall_base::config::Config;
use rollcall_base::tls::NodeTls;
use rollcall_cluster::link::{Advertised, NodeIdentity, OlderCluster, ProtocolRange};
use rollcall_io::executor::rt;
use rollcall_io::executor::signal::Signals;
use rollcall_io::file::{DataDirectory, LockError, replace};
use rollcall_io::host::random;
use rollcall_io::links::{LinkEndpoint, identify_peers};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::{RaftFile, last_state};

use super::membership::{ClusterMember, node_id};
use crate::error::StartError;

/// Checks the releases of the cluster's running nodes. It only reads the data directory, and breaks if a
/// signal stops the node meanwhile.
pub(super) fn check(config: &Config, signals: &mut Signals) -> Result<ControlFlow<()>, StartError> {
    let directory = &config.node.data_dir;
    if !config.cluster.is_enabled() || has_joined(directory) {
        return Ok(ControlFlow::Continue(()));
    }
    let mut addresses: Vec<_> = config.cluster.others().collect();
    if addresses.is_empty() && RaftFile::exists_in(directory) {
        // The only meta node has no peers in its configuration. The start reports damaged files.
        addresses = stored_peers(directory).unwrap_or_default();
    }
    let peers = temporary_endpoint(config)
        .and_then(|local| identify_peers(local, addresses, || signals.take().is_some()))
        .map_err(StartError::unavailable)?;
    match peers {
        Some(peers) => {
            OlderCluster::check(&peers).map(ControlFlow::Continue).map_err(StartError::unavailable)
        }
        None => Ok(ControlFlow::Break(())),
    }
}

/// Locks the data directory. A valid marker is renewed, so that it stays newer than the lock.
pub(super) fn lock_directory(config: &Config) -> Result<DataDirectory, LockError> {
    let path = &config.node.data_dir;
    let keeps_marker = config.cluster.is_enabled() && has_joined(path);
    let directory = DataDirectory::lock(path)?;
    if keeps_marker {
        write_marker(path);
    }
    Ok(directory)
}

/// Writes the marker once the node is a member. Silent peers and failed handshakes prove nothing.
pub(super) async fn mark_when_joined(member: Rc<ClusterMember>, directory: PathBuf) {
    member.wait_joined().await;
    let _ = rt::spawn_blocking(move || write_marker(&directory)).await;
}

fn write_marker(directory: &Path) {
    // After a failure, the next start repeats the check.
    let _ = replace(&directory.join(marker_name()), b"");
}

/// The name has the lowest supported protocol, so a release that raises it checks again.
fn marker_name() -> String {
    format!("protocol-{}.checked", ProtocolRange::SUPPORTED.lowest)
}

/// An older release locks the directory without renewing the marker, so a rollback invalidates it.
fn has_joined(directory: &Path) -> bool {
    let marked_at = fs::metadata(directory.join(marker_name())).and_then(|it| it.modified());
    matches!((marked_at, DataDirectory::last_locked_at(directory)), (Ok(marked), Ok(locked)) if marked >= locked)
}

/// The addresses of the other members, from a copy of the Raft file.
fn stored_peers(directory: &Path) -> Option<Vec<String>> {
    let copy = copy_files(directory).ok()?;
    let me = node_id::load_or_create(copy.path(), true).ok()?;
    let state = last_state(&RaftFile::open(copy.path(), me.0).ok()?)?;
    Some(
        state
            .nodes()
            .filter(|node| node.id != me)
            .map(|node| node.advertised.links.to_string())
            .collect(),
    )
}

/// An endpoint that completes the handshake with every release. It has a random id, so that no peer
/// concludes that this node is back.
fn temporary_endpoint(config: &Config) -> io::Result<Arc<LinkEndpoint>> {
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
    let is_member = config.node.data_dir.join(node_id::FILE).exists();
    let secret = keys::cluster_secret(cluster, &config.node.data_dir, is_member);
    let tls = NodeTls::read(&config.tls).map_err(io::Error::other)?;
    Ok(LinkEndpoint::new(identity, secret, tls.links()))
}

/// Copies the files of a data directory without the journal, because opening a database may change it.
pub(super) fn copy_files(directory: &Path) -> io::Result<tempfile::TempDir> {
    let copy = tempfile::tempdir()?;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        let is_state = path.extension().is_none_or(|it| it == "redb" || it == "root");
        if is_state && path.is_file() {
            fs::copy(path, copy.path().join(entry.file_name()))?;
        }
    }
    Ok(copy)
}
