//! Matches the instances in different lists of Nacos.

use rollcall_protocol::nacos::Instance;

/// What identifies an instance of a service in every list of Nacos.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InstanceLocation {
    cluster: String,
    ip: String,
    port: u16,
}

impl InstanceLocation {
    pub(super) fn of(instance: &Instance) -> Self {
        Self { cluster: instance.cluster.clone(), ip: instance.ip.clone(), port: instance.port }
    }
}
