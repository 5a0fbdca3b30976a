//! Listeners on both loopback addresses. The host must have IPv6.

use std::net::SocketAddr;

use rollcall_tests::http::get;
use rollcall_tests::{Options, RawClient, Rollcall};

#[test]
fn a_node_listens_on_ipv4_and_ipv6_loopback_by_default() {
    let node = Rollcall::with(Options::cores(2).on_localhost());
    let at_six =
        |address: SocketAddr| SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, address.port()));

    let told = get(at_six(node.addresses.session), "/api/servers/query").body;

    assert_eq!(told, node.addresses.bolt.to_string(), "Java needs the IPv4 address");
    let mut client = RawClient::connect(at_six(node.addresses.bolt));
    client.heartbeat();
}
