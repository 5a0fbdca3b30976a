//! The addresses of this host's network interfaces. A client that reaches one address can reach the
//! others of that interface.

use std::net::IpAddr;

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;

/// The addresses of all interfaces. Empty if the lookup fails.
pub fn all_addresses() -> Vec<IpAddr> {
    let all = getifaddrs().into_iter().flatten();
    all.filter_map(|one| ip_of(&one.address?)).collect()
}

/// All addresses of the interface that has `ip`, including `ip`. Empty if no interface has it or
/// the lookup fails.
pub fn addresses_of_interface(ip: IpAddr) -> Vec<IpAddr> {
    let Ok(all) = getifaddrs() else {
        return Vec::new();
    };
    let all: Vec<(String, IpAddr)> =
        all.filter_map(|one| Some((one.interface_name, ip_of(&one.address?)?))).collect();
    let interfaces: Vec<&str> = all
        .iter()
        .filter(|(_, candidate)| *candidate == ip)
        .map(|(interface, _)| interface.as_str())
        .collect();
    all.iter()
        .filter(|(interface, _)| interfaces.contains(&interface.as_str()))
        .map(|(_, address)| *address)
        .collect()
}

fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let four = address.as_sockaddr_in().map(|four| IpAddr::from(four.ip().to_be_bytes()));
    four.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn the_loopback_interface_has_only_loopback_addresses() {
        let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);

        assert!(addresses_of_interface(loopback).contains(&loopback));
        assert!(addresses_of_interface(loopback).iter().all(IpAddr::is_loopback));
    }

    #[test]
    fn a_remote_address_has_no_interface() {
        let remote = "192.0.2.1".parse().expect("an address");

        assert_eq!(addresses_of_interface(remote), Vec::<IpAddr>::new());
    }
}
