//! Third-party clients deliver any string unchanged.

use rollcall_tests::text::hard_strings;
use rollcall_tests::{ClientKind, Rollcall, SimClient, Text};

fn strings_of_any_utf_16_arrive_in_order_as_they_were_sent(cores: usize) {
    let node = Rollcall::start(cores);
    let mut observer = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    for kind in [ClientKind::Java("5.4.2"), ClientKind::Java("6.3.0"), ClientKind::Node] {
        let service = format!("hard strings of {kind:?}");
        let mut publisher = SimClient::connected_to(kind, &node);
        observer.subscribe(&service, service.as_str(), "zone");

        publisher.publish("service", service.as_str(), &hard_strings());

        let list = observer
            .lists_until(&service, |seen| !seen.zones.is_empty())
            .pop()
            .expect("the last one");
        assert_eq!(list.zones["DEFAULT_ZONE"], hard_strings(), "{kind:?}");
    }
}
on_one_and_two_cores!(strings_of_any_utf_16_arrive_in_order_as_they_were_sent);

fn a_publisher_without_strings_leaves_its_zone_with_an_empty_list(cores: usize) {
    let node = Rollcall::start(cores);
    for kind in [ClientKind::Java("5.4.2"), ClientKind::Java("6.5.6"), ClientKind::Node] {
        let service = format!("no strings of {kind:?}");
        let mut client = SimClient::connected_to(kind, &node);
        client.subscribe("list", service.as_str(), "zone");
        assert!(client.list("list").zones.is_empty());

        client.publish("service", service.as_str(), &[]);

        let lists = client.lists_until("list", |seen| seen.zones.contains_key("DEFAULT_ZONE"));
        assert!(lists.last().expect("the last one").strings().is_empty());
        client.unregister("service");
        client.lists_until("list", |seen| seen.zones.is_empty());
    }
}
on_one_and_two_cores!(a_publisher_without_strings_leaves_its_zone_with_an_empty_list);

fn a_megabyte_of_text_arrives(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    client.subscribe("list", "large", "zone");
    let large = [Text::from("x".repeat(1 << 20)), Text::from("漢".repeat((1 << 20) / 3))];

    client.publish("service", "large", &large);

    client.lists_until_strings("list", &large);
}
on_one_and_two_cores!(a_megabyte_of_text_arrives);
