//! The log lines of the membership machine.

use rollcall_meta_core::cluster::NodeRecord;
use rollcall_meta_core::membership::Notice;

/// Logs a notice. `version` is that of the cluster state.
pub(super) fn log(notice: &Notice, version: u64) {
    let id = |node: &NodeRecord| format!("{:016x}", node.id.0);
    match notice {
        Notice::Joined(node) => {
            tracing::info!(target: "rollcall::cluster::member", node = %node.name, roles = %node.roles, address = &*node.advertised.links, "node joined the cluster");
        }
        Notice::Left(node) => {
            tracing::info!(target: "rollcall::cluster::member", node = id(node), name = &*node.name, address = &*node.advertised.links, "node left the cluster");
        }
        Notice::InSync => {
            tracing::info!(target: "rollcall::cluster::membership", epoch = version, "in sync with the cluster");
        }
        Notice::Refused(refused) => {
            tracing::error!(target: "rollcall::cluster::membership", %refused, "the cluster refused this node; retrying");
        }
        Notice::Imported => {
            tracing::info!(target: "rollcall::cluster::membership", "imported this node's standalone operator settings into the cluster");
        }
        Notice::RemovingUnresponsive(node) => {
            tracing::warn!(target: "rollcall::cluster::membership", node = id(node), name = &*node.name, address = &*node.advertised.links, "node is unresponsive; removing it from the cluster");
        }
        Notice::RemovingUnreachable(node) => {
            tracing::warn!(target: "rollcall::cluster::membership", node = id(node), name = &*node.name, address = &*node.advertised.links, "the data links of a node do not work; removing it from the cluster");
        }
        Notice::Unready(why) => {
            tracing::error!(target: "rollcall::cluster::membership", %why, "this node is not ready");
        }
        Notice::Recovered => {
            tracing::info!(target: "rollcall::cluster::membership", "this node can serve again");
        }
        Notice::SettingDiffers(why) => {
            tracing::warn!(target: "rollcall::cluster::membership", why, "a cluster-wide setting differs on this node");
        }
    }
}

pub(super) fn log_recovery(generation: u32) {
    tracing::warn!(
        target: "rollcall::cluster::member",
        generation,
        "the cluster was recovered from one meta node; switching to its generation"
    );
}

pub(super) fn log_rejoin() {
    tracing::warn!(
        target: "rollcall::cluster::membership",
        "the cluster declared this node dead; rejoining with a new incarnation"
    );
}

pub(super) fn log_evacuation() {
    tracing::warn!(target: "rollcall::cluster::clients", "asking all clients to move to other nodes");
}
