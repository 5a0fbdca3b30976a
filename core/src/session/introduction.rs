//! How a server introduces itself to the follower of another data center.
//!
//! The exchange is Bolt's `SyncConfig`, whose first segment is the name of the data center on every
//! server. A follower marks its request with [`FOLLOWER_ZONE`]. From 0.11.0, the response to such a
//! request also has a [`ServerStatus`], as JSON in its `message`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::bolt::{Frame, Head, Kind, Protocol};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::Name;
use rollcall_protocol::sofa::{
    SyncConfigRequest, SyncConfigResponse, sync_config_request, sync_config_response,
};
use serde::{Deserialize, Serialize};

use crate::limits;
use crate::query::topic::FOLLOWER_ZONE;

/// The id of a follower's request. The ids of its subscriptions count up from 1.
const REQUEST_ID: u32 = i32::MAX.cast_unsigned();

/// The id of this node's cluster, which all cores share. A standalone node is a cluster of its own.
#[derive(Clone, Debug, Default)]
pub struct SharedClusterId(Arc<AtomicU64>);

impl SharedClusterId {
    /// The id, or `None` until the node has joined a cluster.
    pub fn get(&self) -> Option<ClusterId> {
        Some(ClusterId(self.0.load(Relaxed))).filter(|it| it.0 != 0)
    }

    pub fn set(&self, cluster: ClusterId) {
        self.0.store(cluster.0.max(1), Relaxed);
    }
}

/// The server's cluster, and all that keeps the lists of this connection from being current.
/// The field names are frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStatus {
    /// `None` until the node has joined a cluster.
    pub cluster: Option<ClusterId>,
    /// Bolt subscribers do not see Nacos instances.
    pub hides_nacos: bool,
    /// The node is cut off from its cluster.
    pub is_degraded: bool,
    /// Pushes to the follower's address are stopped.
    pub is_push_stopped: bool,
    /// The follower is blacklisted or disabled, and gets empty lists.
    pub is_blocked: bool,
    /// A change of the access keys has ended a subscription of this connection.
    pub has_revoked: bool,
}

/// A server's response to a follower.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Introduction {
    /// `None` if the server did not name one.
    pub data_center: Option<Name>,
    /// `None` for SOFARegistry, and for Rollcall before 0.11.0.
    pub status: Option<ServerStatus>,
}

impl Introduction {
    /// Appends a follower's request frame.
    pub fn write_request(out: &mut Vec<u8>) {
        let request = SyncConfigRequest { data_center: None, zone: Some(FOLLOWER_ZONE.into()) };
        let timeout_ms =
            i32::try_from(limits::CENTER_IDENTITY_TIMEOUT.as_millis()).unwrap_or(i32::MAX);
        let head = Head::request(Protocol::V1, REQUEST_ID, timeout_ms, sync_config_request::CLASS);
        head.write(out, |out| request.encode(out));
    }

    /// Reads the response to that request. Returns `None` for any other frame. An error response
    /// gives an introduction without content.
    pub fn read(frame: &Frame<'_>) -> Option<Self> {
        if !matches!(frame.kind, Kind::Response { .. }) || frame.request_id != REQUEST_ID {
            return None;
        }
        let is_expected = frame.class == sync_config_response::CLASS.as_bytes();
        let response = SyncConfigResponse::decode(frame.content).ok().filter(|_| is_expected);
        let SyncConfigResponse { available_segments, message, .. } = response.unwrap_or_default();
        let name = available_segments.first().filter(|it| it.len() <= limits::NAME_BYTES_MAX);
        Some(Self {
            data_center: name.map(|it| it.as_str().into()),
            status: message.and_then(|it| serde_json::from_str(&it).ok()),
        })
    }

    /// Appends the content of the response.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let response = SyncConfigResponse {
            retry_interval_ms: 0,
            success: true,
            message: self.status.and_then(|it| serde_json::to_string(&it).ok()),
            available_segments: self.data_center.iter().map(ToString::to_string).collect(),
        };
        response.encode(out);
    }

    /// The id of the server's cluster, if it has reported one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.status?.cluster
    }

    /// Fails if the server should know its cluster, but does not yet.
    pub fn check_joined(&self) -> Result<(), Message> {
        match self.status {
            Some(ServerStatus { cluster: None, .. }) => {
                Err(message!("center_not_joined", "the node has not joined its cluster"))
            }
            _ => Ok(()),
        }
    }
}
