//! Health probes of persistent instances: where they may go, when they are due, and what their
//! results mean.
//!
//! A client chooses the address and the request of a probe, but the node sends it, from a position
//! in the network that the client may not have. [`ProbePolicy`] keeps clients from using that.

mod health;
mod host_names;
mod node_ports;
mod policy;
mod schedule;
mod shares;
mod target;

pub(super) use health::ProbeHealth;
pub(super) use host_names::HostNames;
pub use node_ports::NodePorts;
pub use policy::{ClusterPorts, ProbeNetworks, ProbePolicy, SkipReason};
pub(super) use schedule::ProbeSchedule;
pub use shares::ProbeShares;
pub(super) use target::{ProbeTarget, WantedProbe};
