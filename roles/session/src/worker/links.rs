//! Starts and measures the links of a data core to other nodes.

use std::sync::Arc;

use rollcall_core::worker::{ClusterTopology, CoreSample};
use rollcall_io::executor::WakeHandle;
use rollcall_io::links::{LinkEndpoint, PeerMessenger};
use rollcall_io::net::TransportKind;
use rollcall_protocol::model::names::CoreId;
use rollcall_protocol::support::budget::MemoryCharge;

/// A core's links to other nodes.
pub struct CoreLinks {
    local: Arc<LinkEndpoint>,
    transport: TransportKind,
    wake_handle: WakeHandle,
    /// The memory of the send queues.
    charge: MemoryCharge,
    /// Started with the first slot table, because earlier messages could not be handled.
    pub(super) messenger: Option<PeerMessenger>,
}

impl CoreLinks {
    /// `wake_handle` wakes the core when a message arrives.
    pub fn new(
        local: Arc<LinkEndpoint>,
        transport: TransportKind,
        wake_handle: WakeHandle,
        charge: MemoryCharge,
    ) -> Self {
        Self { local, transport, wake_handle, charge, messenger: None }
    }

    /// Keeps links from `core`, one of this node's `cores`, to the listed peers.
    pub(super) fn set_peers(&mut self, core: CoreId, cores: u16, topology: &ClusterTopology) {
        if self.messenger.is_none() {
            match PeerMessenger::start(
                &self.local,
                core,
                cores,
                self.transport,
                self.wake_handle.clone(),
            ) {
                Ok(messenger) => self.messenger = Some(messenger),
                Err(error) => {
                    tracing::error!(target: "rollcall::driver::neighbours", core = core.0, %error, "cannot start peer links; retrying with the next slot table");
                }
            }
        }
        if let Some(messenger) = &mut self.messenger {
            messenger.set_peers(topology.peers.iter().cloned());
        }
    }

    /// Adds the state of the links to a sample, and charges their memory to the node.
    pub(super) fn measure(&mut self, sample: &mut CoreSample) {
        if let Some(messenger) = &self.messenger {
            sample.silences = messenger.silences();
            sample.peers = messenger.peer_ids().collect();
            self.charge.set(messenger.memory_bytes());
        }
    }
}
