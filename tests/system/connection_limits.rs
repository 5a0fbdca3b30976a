//! The connection limit per address, which does not apply to loopback.

use std::net::SocketAddr;

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Network, Options, Rollcall, eventually};
use serde_json::json;

#[test]
fn a_nacos_connection_over_the_limit_of_its_address_is_reset() {
    let network = Network::of(1);
    let grpc = SocketAddr::from((network.hosts[0].ip, 9848));
    let options = Options::cores(1).on_host(&network.hosts[0]);
    let options = options.set("session.connections_per_ip_max", 2);
    let _node = Rollcall::with(options.set("nacos.grpc", grpc));
    let registered = || {
        let mut client = NacosGrpcClient::try_connect(grpc)?;
        client.open_stream();
        client.set_up("shop");
        let response = client.register("shop", &json!({"ip": "10.0.0.1", "port": 80}));
        assert!(response.is_null() || response["success"] == true);
        (!response.is_null()).then_some(client)
    };
    let admitted = [registered(), registered()];
    assert!(admitted.iter().all(Option::is_some));

    assert!(registered().is_none());

    drop(admitted);
    eventually("there is room again", || registered().is_some());
}
