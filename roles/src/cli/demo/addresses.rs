//! Finds addresses on which all default ports are free.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use rollcall_base::config::{Config, ListenOrOff};
use rollcall_base::output::report;
use rollcall_io::listener;

/// How many networks `127.0.N.0` are tried.
const NETWORKS_MAX: u8 = 16;

/// `count` consecutive addresses from `bind` on, or else anywhere on loopback.
pub(super) fn choose(bind: Option<IpAddr>, count: u8) -> Result<Vec<Ipv4Addr>, String> {
    match bind {
        Some(IpAddr::V4(first)) => return free_from(first, count),
        Some(other) => report(&format!("ignoring {other}: the demo needs an IPv4 address")),
        None => {}
    }
    free_from(Ipv4Addr::LOCALHOST, count).or_else(|why| {
        let mut others = (1..NETWORKS_MAX).map(|it| Ipv4Addr::new(127, 0, it, 1));
        let free = others.find_map(|first| free_from(first, count).ok()).ok_or(why)?;
        report(&format!(
            "another process has one of the default ports, so the demo uses {0}; pass --http {0} to commands",
            free[0]
        ));
        Ok(free)
    })
}

fn free_from(first: Ipv4Addr, count: u8) -> Result<Vec<Ipv4Addr>, String> {
    let addresses = consecutive(first, count).ok_or_else(|| {
        format!("--bind {first} leaves no room for {count} consecutive addresses; use a lower one")
    })?;
    addresses.iter().copied().try_for_each(check_ports)?;
    Ok(addresses)
}

/// `count` addresses starting at `first`, or `None` if they would overflow.
fn consecutive(first: Ipv4Addr, count: u8) -> Option<Vec<Ipv4Addr>> {
    let address = |more| u32::from(first).checked_add(more).map(Ipv4Addr::from);
    (0..u32::from(count)).map(address).collect()
}

/// Binds each port and connects to none. A node would start without its Nacos and DNS ports, but
/// the instructions name them.
fn check_ports(ip: Ipv4Addr) -> Result<(), String> {
    let config = Config::default();
    let in_use = |port| {
        format!(
            "{ip}:{port} is in use; stop the process that listens there (ss -ltunp), or choose another address with --bind"
        )
    };
    let port_of = |listen| match listen {
        ListenOrOff::At(listen) => Some(listen.port()),
        ListenOrOff::Off => None,
    };
    let optional =
        [config.nacos.http, config.nacos.grpc, config.dns.listen].into_iter().filter_map(port_of);
    let required = config.listeners().map(|(_, it)| it.port());
    for port in required.into_iter().chain(optional).chain([config.cluster.listen.port()]) {
        listener::check((ip, port).into()).map_err(|error| match error {
            listener::ListenError::InUse { .. } => in_use(port),
            other => other.to_string(),
        })?;
    }
    match port_of(config.dns.listen) {
        Some(port) if UdpSocket::bind((ip, port)).is_err() => Err(in_use(port)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_addresses_are_consecutive_and_do_not_wrap() {
        let two = vec![Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 0, 2)];

        assert_eq!(consecutive(Ipv4Addr::LOCALHOST, 2), Some(two));
        assert_eq!(consecutive(Ipv4Addr::from(u32::MAX), 2), None);
    }
}
