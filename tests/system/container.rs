//! The image for containers, with no more rights than its page gives it.

use std::net::{Ipv4Addr, SocketAddr};

use rollcall_tests::container::Image;
use rollcall_tests::{RawClient, Registration, http};

const fn at(port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

#[test]
fn a_container_serves_with_few_rights_ends_in_order_and_keeps_its_lists_on_the_volume() {
    let image = Image::built();
    let service = Registration::new("service", "publisher");

    let container = image.run();

    let mut publisher = RawClient::connect(at(9600));
    publisher.register_well(&service.publish(Some(&["10.0.0.7:80".into()])));
    let mut subscriber = RawClient::connect(at(9600));
    subscriber.register_well(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["10.0.0.7:80"]);
    let shown = http::get(at(8848), "/v1/services/service").body;
    assert!(shown.contains("10.0.0.7"), "{shown}");

    assert!(container.is_read_only());
    let rights = ["Uid", "CapBnd", "NoNewPrivs", "Seccomp"].map(|name| container.status(name));
    let few = ["65532\t65532\t65532\t65532", "0000000000000000", "1", "2"];
    assert_eq!(rights, few);
    assert_eq!(container.stop(), "0");

    let _next = image.run();
    let mut subscriber = RawClient::connect(at(9600));
    subscriber.register_well(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["10.0.0.7:80"]);
}
