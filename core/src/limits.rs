//! Every limit and timeout in Rollcall, each with its reason. Relations between them are checked at
//! compile time. A limit is defined in the lowest crate that uses it, and re-exported here.
//!
//! A "turn" is one iteration of a core's event loop.

mod admin;
mod catalog;
mod config_store_api;
mod data;
mod leases;
mod migration;
mod nacos_3;
mod persistent;
mod session;

pub use rollcall_client_core::limits::*;
pub use rollcall_meta_core::limits::*;

pub use admin::*;
pub use catalog::*;
pub use config_store_api::*;
pub use data::*;
pub use leases::*;
pub use migration::*;
pub use nacos_3::*;
pub use persistent::*;
pub use session::*;

const _: () = {
    assert!(GRPC_RESPONSE_BYTES_MAX < GRPC_MESSAGE_BYTES_MAX);
    assert!(GRPC_MESSAGE_BYTES_MAX < PARTIAL_BYTES_PER_CORE_MAX);
    assert!(HTTP_HEAD_BYTES_MAX >= 8 << 10, "hyper needs a buffer of at least 8 KiB");
    assert!(QUOTA_INSTANCES.count <= REGISTRATIONS_PER_CONNECTION_MAX);
    assert!(HTTP_BODY_BYTES_MAX < PROVIDED_BYTES_MAX);
    assert!(NACOS_PERSISTENT_INSTANCE_BYTES_MAX + 2 * NAME_BYTES_MAX <= PROVIDED_ID_BYTES_MAX);
    assert!(
        6 * CLIENTS_OFF_BATCH_MAX * (NAME_BYTES_MAX + SETTING_OVERHEAD_BYTES) < HTTP_BODY_BYTES_MAX
    );
    assert!(CLUSTER_STATE_BYTES_MAX <= STATE_TRANSFER_BYTES_MAX);
    assert!(CLUSTER_STATE_BYTES_MAX <= RAFT_SNAPSHOT_BYTES_MAX);
    assert!(2 * CONFIG_BATCH_BYTES_MAX < LINK_FRAME_BYTES_MAX);
    assert!(2 * CONFIG_COMMAND_BYTES_MAX < UPLOADS_BYTES_MAX);
    assert!(COMMAND_PIECE_BYTES < RAFT_APPEND_BYTES_MAX);
    assert!(2 * STATE_PIECE_BYTES_MAX < LINK_FRAME_BYTES_MAX);
    assert!(META_POLL_TIMEOUT.as_millis() < META_POLL_SILENCE_MAX.as_millis());
    assert!(PROPOSALS_IN_FLIGHT_MAX < CONSENSUS_EVENTS_MAX);
    assert!(HTTP_ORDINARY_MAX < HTTP_CONNECTIONS_MAX);
    assert!(HTTP_ORDINARY_PER_ADDRESS_MAX < HTTP_CONNECTIONS_PER_ADDRESS_MAX);
    assert!(REGISTRATION_RESPONSE_TIMEOUT.as_secs() < CLIENT_RESPONSE_TIMEOUT.as_secs());
    assert!(CATCH_UP_QUIET.as_millis() < CATCH_UP_MAX.as_millis());
    assert!(CATCH_UP_MAX.as_secs() < GRACE.as_secs());
    assert!(PUSH_TIMEOUT.as_secs() < WRITE_STALL_MAX.as_secs());
    assert!(CLIENT_ACK_DELAY_MAX.as_millis() < PUSH_TIMEOUT.as_millis());
    assert!(TOMBSTONE_TTL.as_secs() > IDLE_CLOSE.as_secs() + GRACE.as_secs());
    assert!(RECEIVE_BYTES_PER_TURN_MAX < FRAME_BYTES_MAX);
    assert!(FRAME_BYTES_MAX < PARTIAL_BYTES_PER_CORE_MAX);
    assert!(NAME_BYTES_MAX < FRAME_BYTES_MAX);
    assert!(SEND_QUEUE_BYTES_MAX + FRAME_BYTES_MAX <= SEND_QUEUE_CLOSE_BYTES);
    assert!(SEND_QUEUE_CLOSE_BYTES < SEND_QUEUE_BYTES_PER_CORE_MAX);
    assert!(CONNECTIONS_PER_CORE_MAX < 1 << 24);
    assert!(RECEIVE_BUFFERS.is_power_of_two());
    assert!(RING_COMPLETIONS >= 4 * RING_SUBMISSIONS);
    assert!(SEND_PARTS_MAX >= 2);
    assert!(LINK_HELLO_BYTES_MAX > 5 * NAME_BYTES_MAX);
    assert!(LINK_FRAME_BYTES_MAX < LINK_QUEUE_BYTES_MAX);
    assert!(3 * LINK_CHECK_INTERVAL.as_millis() < LINK_STALL_TIMEOUT.as_millis());
    assert!(2 * LEASE_RENEW_INTERVAL.as_millis() < LEASE_TTL.as_millis());
    assert!(DNS_TEXT_BYTES_MAX + DNS_TEXT_BYTES_MAX.div_ceil(255) + 300 < 1 << 16);
    assert!(SLOTS.is_power_of_two());
    assert!(SLOTS as usize >= CORES_MAX);
};
