//! The container image, run with only the documented privileges.

use std::net::{Ipv4Addr, SocketAddr};

use rollcall_tests::container::{Container, Image};
use rollcall_tests::{RawClient, Registration, eventually, http};

const fn at(port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

#[test]
fn a_container_serves_with_few_privileges_stops_gracefully_and_keeps_its_lists() {
    serves_and_keeps_its_lists(Image::run, "io_uring");
}

#[test]
fn a_container_with_the_default_seccomp_profile_serves_on_epoll() {
    serves_and_keeps_its_lists(Image::run_with_default_profile, "epoll");
}

fn serves_and_keeps_its_lists(run: fn(&Image) -> Container<'_>, runtime: &str) {
    let image = Image::build();
    let service = Registration::new("service", "publisher");

    let container = run(&image);

    let mut publisher = RawClient::connect(at(9600));
    publisher.register_ok(&service.publish(Some(&["10.0.0.7:80".into()])));
    let mut subscriber = RawClient::connect(at(9600));
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["10.0.0.7:80"]);
    let shown = http::get(at(8848), "/v1/services/service").body;
    assert!(shown.contains("10.0.0.7"), "{shown}");
    let metrics = http::get(at(9603), "/metrics").body;
    let expected = format!("rollcall_runtime_info{{runtime=\"{runtime}\"}} 1");
    assert!(metrics.contains(&expected), "no {expected} in\n{metrics}");

    eventually("the health check passes", || image.try_podman("healthcheck run rollcall").is_ok());
    assert!(container.is_read_only());
    let rights = ["Uid", "CapBnd", "NoNewPrivs", "Seccomp"].map(|name| container.status(name));
    let few = ["65532\t65532\t65532\t65532", "0000000000000000", "1", "2"];
    assert_eq!(rights, few);
    assert_eq!(container.stop(), "0");

    let _next = run(&image);
    let mut subscriber = RawClient::connect(at(9600));
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["10.0.0.7:80"]);

    for line in ["add-key orders --anyway", "list"] {
        let ran = image.try_podman(&format!("exec rollcall /usr/bin/rollcall access {line}"));
        assert!(ran.expect("a command in the container is an administrator").contains("orders"));
    }
    assert_eq!(http::anonymous(at(9615), "GET", "/api/operators").status, 401);
}
