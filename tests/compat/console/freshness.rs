//! A page updates itself or says when it was made, and its totals agree with those of other pages.

use rollcall_tests::browser::Browser;
use rollcall_tests::cluster::kill_together;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Registration, Text};
use serde_json::json;

use super::visit::Visit;

#[test]
fn the_list_of_services_drops_a_dead_provider_while_the_cursor_is_in_the_filter() {
    let visit = &mut Visit::start();
    let (mut provider, values) = (visit.node.client(), [Text::from("10.0.0.1:80")]);
    provider.register_ok(&Registration::new("com.example.Shop", "serves").publish(Some(&values)));
    visit.open("services");
    visit.browser.wait_for("tbody", "1 of 1");
    visit.browser.fill("Name contains", "");

    drop(provider);

    visit.browser.wait_for("main", "No services are registered");
    assert_eq!(
        visit.browser.evaluate("document.activeElement.labels[0].textContent"),
        "Name contains"
    );
    visit.open("configs");
    visit.browser.wait_for("header", "as of");
}

#[test]
fn the_totals_count_stored_instances_and_each_instance_of_a_connection() {
    let visit = &mut Visit::start();
    let port = visit.node.addresses.meta.port();
    for number in 0..7 {
        let instance =
            format!("serviceName=s{number}&ip=127.0.0.1&port={port}&ephemeral={}", number < 4);
        visit.nacos("POST", &format!("ns/instance?{instance}"));
    }

    let mut client = NacosGrpcClient::connect(visit.node.nacos_grpc());
    for number in 7..12 {
        let reply = client.register(&format!("s{number}"), &json!({"ip": "127.1.0.1", "port": 80}));
        assert_eq!(reply["resultCode"], 200, "{reply}");
    }

    visit.open("services");
    visit.browser.wait_for(".totals", "12 publishers");
    visit.open("");
    for total in ["Publishers", "Services"] {
        visit.browser.wait_for(&format!(".tiles > :has-text('{total}') dd"), "12");
    }
    visit.open("connections");
    visit.browser.screenshot("connections");
    let counts = "[...document.querySelectorAll('tbody [data-label=publishers]')].map(it => +it.textContent).sort()";
    assert_eq!(visit.browser.evaluate(counts), json!([5]), "a lease is no connection");
}

#[test]
fn a_replica_is_no_further_publisher_and_the_slots_are_unknown_without_a_majority() {
    let mut browser = Browser::start();
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    browser.open(&format!("http://{}/console", nodes[0].addresses.meta));
    browser.wait_for("main", "All slots are balanced and in sync");
    let (mut provider, values) = (nodes[0].client(), [Text::from("10.0.0.1:80")]);
    provider.register_ok(&Registration::new("com.example.Shop", "serves").publish(Some(&values)));
    browser.wait_for(".tiles > :has-text('Services') dd", "1");
    assert_eq!(browser.count(".tiles > :has-text('Publishers') dd:text-is('1')", ""), 1);

    kill_together(&mut nodes[1..]);

    browser.wait_for("main", "The state of the slots is unknown");
    assert_eq!(browser.count("main", "balanced and in sync"), 0);
    browser.screenshot("no-majority");
}
