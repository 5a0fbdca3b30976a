//! Listeners on both loopback addresses. The host must have IPv6.

use std::net::SocketAddr;

use rollcall_tests::http::get;
use rollcall_tests::{Options, RawClient, Rollcall};

#[test]
fn both_loopbacks_answer_by_default() {
    let node = Rollcall::with(Options::cores(2).on_localhost());
    let at_six =
        |address: SocketAddr| SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, address.port()));

    let told = get(at_six(node.addresses.session), "/api/servers/query").body;

    assert_eq!(told, node.addresses.bolt.to_string(), "what Java can parse");
    let mut client = RawClient::connect(at_six(node.addresses.bolt));
    client.heartbeat();
}
