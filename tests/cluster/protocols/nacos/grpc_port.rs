//! The warning that SDKs will not find the gRPC port.

use std::net::Ipv4Addr;

use rollcall_tests::addresses::free_port;
use rollcall_tests::{Cli, Options, Rollcall, eventually};

const WARNING: &str = "is not where Nacos SDKs look for it";

#[test]
fn the_log_status_and_check_config_warn_of_a_misplaced_grpc_port() {
    // The address differs, so the warning does not depend on which ports are free.
    let grpc = free_port(Ipv4Addr::new(127, 0, 0, 2));
    let node = Rollcall::with(Options::cores(1).with_nacos().set("nacos.grpc", grpc));
    let has_warning = |cli: Cli| {
        let output = cli.output();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains(WARNING)
    };

    eventually("the warning is logged", || node.log().concat().contains(WARNING));
    assert!(has_warning(Cli::line("status").at(node.addresses.session)));
    assert!(has_warning(Cli::line("check-config").env("ROLLCALL__NACOS__HTTP", "localhost:18848")));
}
