//! The timer that ends an override, in real time.

use std::time::{Duration, Instant};

use rollcall_tests::heartbeats::Heartbeats;
use rollcall_tests::{Cli, Registration, Rollcall, cpu, eventually};

#[test]
fn an_override_ends_a_minute_after_its_instance_unless_it_is_pinned_or_the_instance_returns() {
    let node = Rollcall::start(2);
    let [gone, pinned, returning] = ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80"];
    let provider = |address: &str| {
        let mut client = node.client();
        client.register_ok(&Registration::new("shop", address).publish(Some(&[address.into()])));
        client
    };
    let providers = [returning, pinned, gone].map(provider);
    for arguments in [&[returning][..], &[pinned, "--pin"], &[gone]] {
        Cli::line("instance offline shop").args(arguments).at(node.addresses.meta).ok();
    }
    let ends = || {
        let lines = node.logged("admin change").into_iter();
        let automatic = lines.filter(|line| line["right"] == "automatic");
        let parameters = automatic.map(|line| line["asked"].to_string());
        parameters.collect::<Vec<_>>()
    };

    let left_at = Instant::now();
    drop(providers);
    let returned = provider(returning);
    let _heartbeats = Heartbeats::start(&returned);
    cpu::release();
    std::thread::sleep(Duration::from_secs(55));
    eventually("an override ends", || !ends().is_empty());

    assert!(left_at.elapsed() >= Duration::from_secs(60));
    assert!(matches!(&ends()[..], [only] if only.contains(gone)));
    let _providers = [pinned, gone].map(provider);
    let mut subscriber = node.client();
    subscriber.register_ok(&Registration::new("shop", "s").subscribe("zone"));
    subscriber.list_of(&[gone]);
}
