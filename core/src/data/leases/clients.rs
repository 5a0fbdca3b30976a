//! Counts the clients of leases toward the limits of the node and of their address. All services of one Nacos instance are one client.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use rollcall_cluster::admission::connections::{Admission, AdmissionError, ConnectionlessPermit};

use crate::access::cut_offs::LeaseClientId;

/// The clients of the leases that a shard serves.
#[derive(Debug, Default)]
pub(super) struct LeaseClients {
    pub(super) admission: Option<Arc<Admission>>,
    /// The number of leases of each.
    counted: BTreeMap<LeaseClientId, (usize, ConnectionlessPermit)>,
}

impl LeaseClients {
    /// Counts another lease of a client, unless its address has too many clients.
    pub(super) fn add(&mut self, client: LeaseClientId, ip: IpAddr) -> Result<(), AdmissionError> {
        match (self.counted.entry(client), &self.admission) {
            (Entry::Occupied(entry), _) => entry.into_mut().0 += 1,
            (Entry::Vacant(entry), Some(admission)) => {
                let permit = ConnectionlessPermit::acquire(admission, Some(ip), false)?;
                entry.insert((1, permit));
            }
            (Entry::Vacant(_), None) => {}
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, client: LeaseClientId) {
        if let Entry::Occupied(mut entry) = self.counted.entry(client) {
            entry.get_mut().0 -= 1;
            if entry.get().0 == 0 {
                entry.remove();
            }
        }
    }
}
