//! Chooses the address and the request of an instance's next probe.
//!
//! A host name may have several addresses, which consumers try in turn. So do the probes, and the instance
//! has failed a probe only when all addresses have.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::model::probe::ProbeResult;
use rollcall_protocol::nacos::settings::InstanceCheck;

use super::policy::{ProbePolicy, SkipReason};

/// What clients have asked for, and from which hosts.
#[derive(Clone, Copy)]
pub(in crate::persistent) struct WantedProbe<'a> {
    /// The port of the instance.
    pub(in crate::persistent) port: u16,
    /// The node on whose host the instance was registered.
    pub(in crate::persistent) local_to: Option<NodeId>,
    /// The check of its cluster, and the node on whose host that was set.
    pub(in crate::persistent) check: Option<(&'a InstanceCheck, Option<NodeId>)>,
}

impl<'a> WantedProbe<'a> {
    /// The socket and the HTTP path of a probe of this address.
    fn at(
        self,
        ip: IpAddr,
        policy: &ProbePolicy,
    ) -> Result<(SocketAddr, Option<&'a str>), SkipReason> {
        let checked = self.check.and_then(|(check, _)| check.port());
        let mut address = SocketAddr::new(ip, checked.map_or(self.port, u16::from));
        policy.check(address, self.local_to)?;
        // The author of a check chooses the port and the request, and so needs the right to the address too.
        match self.check.filter(|&(_, local_to)| policy.check(address, local_to).is_ok()) {
            Some((InstanceCheck::Http { path, .. }, _)) => Ok((address, Some(path))),
            Some(_) => Ok((address, None)),
            None => {
                address.set_port(self.port);
                policy.check(address, self.local_to).map(|()| (address, None))
            }
        }
    }
}

/// Which address of one instance is probed.
#[derive(Debug)]
pub(in crate::persistent) struct ProbeTarget {
    /// The host under which the instance is scheduled. It is unspecified until a name is resolved.
    pub(in crate::persistent) host: IpAddr,
    /// Selects the address. It advances after each failure.
    turn: usize,
    /// The number of addresses that may be probed.
    count: usize,
    /// How many of them have failed since the last result.
    failed: usize,
}

impl ProbeTarget {
    pub(in crate::persistent) fn new(host: &str) -> Self {
        let host =
            host.parse().map_or(Ipv4Addr::UNSPECIFIED.into(), |it: IpAddr| it.to_canonical());
        Self { host, turn: 0, count: 1, failed: 0 }
    }

    /// The socket and the HTTP path of the next probe.
    pub(in crate::persistent) fn choose<'a>(
        &mut self,
        addresses: &[IpAddr],
        wanted: WantedProbe<'a>,
        policy: &ProbePolicy,
    ) -> Result<(SocketAddr, Option<&'a str>), SkipReason> {
        let mut all = addresses.iter().map(|&ip| wanted.at(ip, policy));
        let allowed = Vec::from_iter(all.clone().flatten());
        self.count = allowed.len().max(1);
        match allowed.get(self.turn % self.count) {
            Some(&probe) => Ok(probe),
            None => all.next().unwrap_or(Err(SkipReason::Unresolved)),
        }
    }

    /// Returns whether this is the result of the instance. Otherwise another address must be probed first.
    pub(in crate::persistent) fn on_result(&mut self, result: ProbeResult) -> bool {
        if result != ProbeResult::Passed {
            (self.turn, self.failed) = (self.turn.wrapping_add(1), self.failed + 1);
            if self.failed < self.count {
                return false;
            }
        }
        self.failed = 0;
        true
    }
}
