//! Decides which addresses a node may probe for a client.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use rollcall_protocol::model::names::NodeId;
use rollcall_protocol::support::networks::Networks;

use super::node_ports::NodePorts;

/// The networks to which probes are restricted. Without any, they may go to all networks.
pub type ProbeNetworks = Networks;

/// Where the nodes of the cluster are, as seen from one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterPorts {
    /// The listening sockets of all nodes.
    pub ports: NodePorts,
    /// This node, and the nodes that share its loopback interface.
    pub on_this_host: Vec<NodeId>,
}

/// Why an instance is not probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// The target is a listener of a node.
    #[error("it is a port of a registry node")]
    NodePort,
    /// Only this host or its link can reach the target, and the client is elsewhere.
    #[error("it is a loopback or link-local address, and its client is not on this host")]
    NotLocal,
    /// The target is a multicast or broadcast address.
    #[error("it is a multicast or broadcast address")]
    NotUnicast,
    /// The operator has restricted probes to other networks.
    #[error("it is outside [nacos] probe_networks")]
    OutsideNetworks,
    /// This node has never found an address of the target. Consumers may use other name servers.
    #[error("its host name has no address")]
    Unresolved,
}

/// The rules for the probes of one node.
#[derive(Clone, Debug)]
pub struct ProbePolicy {
    /// The configured restriction.
    pub networks: ProbeNetworks,
    /// The nodes.
    pub cluster: ClusterPorts,
}

impl ProbePolicy {
    /// Checks a probe of `target` for a client that is on the host of the node `local_to`, or on no
    /// node's host.
    pub fn check(&self, target: SocketAddr, local_to: Option<NodeId>) -> Result<(), SkipReason> {
        let ip = target.ip().to_canonical();
        let is_local = local_to.is_some_and(|node| self.cluster.on_this_host.contains(&node));
        for ip in [Some(ip), embedded_ipv4(ip)].into_iter().flatten() {
            if self.cluster.ports.contains(ip, target.port()) {
                return Err(SkipReason::NodePort);
            }
            if ip.is_multicast() || ip == Ipv4Addr::BROADCAST {
                return Err(SkipReason::NotUnicast);
            }
            if is_host_or_link_scoped(ip) && !is_local {
                return Err(SkipReason::NotLocal);
            }
        }
        let is_listed = self.networks.is_empty() || self.networks.contains(ip);
        is_listed.then_some(()).ok_or(SkipReason::OutsideNetworks)
    }
}

fn is_host_or_link_scoped(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local() || ip.octets()[0] == 0,
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local() || ip.is_unspecified(),
    }
}

/// The IPv4 address to which a tunnel or a translator delivers the packets for an IPv6 address.
fn embedded_ipv4(ip: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(ip) = ip else {
        return None;
    };
    let (high, low) = match ip.segments() {
        _ if ip.is_loopback() || ip.is_unspecified() => return None,
        // IPv4-compatible (RFC 4291), IPv4-translated (RFC 2765), NAT64 (RFC 6052, RFC 8215) and
        // 6to4 (RFC 3056).
        [0, 0, 0, 0, 0 | 0xffff, 0, high, low]
        | [0x64, 0xff9b, 0 | 1, 0, 0, 0, high, low]
        | [0x2002, high, low, ..] => (high, low),
        _ => return None,
    };
    Some(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Option<NodeId> = Some(NodeId(1));
    const ANOTHER_HOST: Option<NodeId> = Some(NodeId(2));

    fn socket(text: &str) -> SocketAddr {
        text.parse().expect(text)
    }

    fn policy(networks: &[&str]) -> ProbePolicy {
        let listeners = ["0.0.0.0:9603", "127.0.0.1:9615"].map(socket);
        let interfaces = ["10.0.0.1:0", "[fd00::1]:0"].map(|it| socket(it).ip());
        let mut ports = NodePorts::of_node(&listeners, &interfaces);
        ports.merge(&NodePorts::of_node(&[socket("10.0.0.2:7000")], &[]));
        ProbePolicy {
            networks: ProbeNetworks::parse(networks.iter().copied()).expect("networks"),
            cluster: ClusterPorts { ports, on_this_host: vec![NodeId(1)] },
        }
    }

    #[test]
    fn no_client_gets_a_port_of_a_node_probed() {
        for target in [
            "10.0.0.1:9603",
            "[fd00::1]:9603",
            "127.9.9.9:9603",
            "[::1]:9603",
            "127.0.0.1:9615",
            "[::ffff:127.0.0.1]:9615",
            "0.0.0.0:9615",
            "[::]:9615",
            "[::ffff:0.0.0.0]:9615",
            "10.0.0.2:7000",
            "[64:ff9b::10.0.0.2]:7000",
        ] {
            let checked = policy(&[]).check(socket(target), HERE);
            assert_eq!(checked, Err(SkipReason::NodePort), "{target}");
        }
        for target in ["10.0.0.1:80", "10.0.0.3:9603", "127.0.0.2:9615"] {
            assert_eq!(policy(&[]).check(socket(target), HERE), Ok(()), "{target}");
        }
    }

    #[test]
    fn local_addresses_are_probed_only_for_a_client_on_this_host() {
        for target in [
            "127.0.0.1:80",
            "127.255.0.3:80",
            "0.0.0.0:80",
            "0.1.2.3:80",
            "169.254.7.7:80",
            "[::1]:80",
            "[::]:80",
            "[fe80::7]:80",
            "[febf::7]:80",
            "[::ffff:127.0.0.1]:80",
            "[::ffff:a9fe:707]:80",
            "[::127.0.0.1]:80",
            "[::ffff:0:127.0.0.1]:80",
            "[64:ff9b::169.254.7.7]:80",
            "[2002:7f00:1::]:80",
        ] {
            let check = |local_to| policy(&[]).check(socket(target), local_to);
            assert_eq!(check(HERE), Ok(()), "{target}");
            assert_eq!(check(None), Err(SkipReason::NotLocal), "{target}");
            assert_eq!(check(ANOTHER_HOST), Err(SkipReason::NotLocal), "{target}");
        }
        assert_eq!(policy(&[]).check(socket("10.0.0.7:80"), None), Ok(()));
    }

    #[test]
    fn networks_restrict_probes_and_allow_nothing_more() {
        let policy = policy(&["10.0.0.9/24", "127.0.0.1", "224.0.0.0/4"]);

        for (target, local_to, checked) in [
            ("10.0.0.7:80", None, Ok(())),
            ("[::ffff:10.0.0.7]:80", None, Ok(())),
            ("10.0.1.7:80", HERE, Err(SkipReason::OutsideNetworks)),
            ("127.0.0.2:80", HERE, Err(SkipReason::OutsideNetworks)),
            ("127.0.0.1:80", None, Err(SkipReason::NotLocal)),
            ("10.0.0.1:9603", HERE, Err(SkipReason::NodePort)),
            ("224.0.0.1:80", HERE, Err(SkipReason::NotUnicast)),
        ] {
            assert_eq!(policy.check(socket(target), local_to), checked, "{target}");
        }
        assert_eq!(ProbeNetworks::parse(["10.0.0.0/33"].into_iter()), None);
    }
}
