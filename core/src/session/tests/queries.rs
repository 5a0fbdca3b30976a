//! Admin queries to a session core, and the limits on their cost.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::ConnectId;

use super::node::{TestSessionNode, ZONE, service};
use crate::limits;
use crate::query::address::AddressSearch;
use crate::query::{
    AdminCommand, CoreCounts, DataInfoIdRow, PageCursor, Query, QueryResult, ResultPage, Selection,
    SharedPublisher,
};
use crate::session::ClosedBy;
use crate::session::connection_side::queries::TransportInfo;

fn run_query(node: &TestSessionNode, query: &Query) -> QueryResult {
    let session = || node.session(0).query(query, |_| TransportInfo::default());
    let answer = node.engines[0].data().answer(query).or_else(session);
    answer.expect("a question for one of the roles")
}

/// The numbers of subscribers and configurators: the running totals, and the result of a scan.
fn subscriber_counts(node: &TestSessionNode) -> [[u64; 2]; 2] {
    let QueryResult::Counts(CoreCounts { subscribers, configurators, .. }) =
        run_query(node, &Query::Counts)
    else {
        panic!("counts are answered with counts");
    };
    [[subscribers, configurators], node.recount(0)]
}

#[test]
fn the_numbers_of_subscribers_are_kept_however_they_come_and_go() {
    let mut node = TestSessionNode::new(1);
    let clients: [ConnectId; 3] = std::array::from_fn(|_| node.open(0));
    for client in clients {
        node.subscribe(client, "s", "one");
        node.subscribe(client, "s", "two");
        node.subscribe(client, "s", "two");
        node.subscribe(client, "t", "three");
        node.configure(client, "c", "four");
    }
    assert_eq!(subscriber_counts(&node), [[9, 3]; 2], "after they have come");

    node.unsubscribe(clients[0], "s", "one");
    node.unsubscribe(clients[0], "s", "one");
    assert_eq!(subscriber_counts(&node), [[8, 3]; 2], "after one has left");

    node.close(clients[1], ClosedBy::Client);
    assert_eq!(subscriber_counts(&node), [[5, 2]; 2], "after a connection has ended");

    let off = node.session(0).peer(clients[2]).expect("a connection");
    node.send_to_all(|| {
        crate::session::Event::AdminCommand(AdminCommand::DropRegistrations(
            ClientSelector::by_connections([off]),
        ))
    });
    assert_eq!(subscriber_counts(&node), [[2, 1]; 2], "after one was taken off");

    node.configure(clients[2], "c", "four");
    assert_eq!(subscriber_counts(&node), [[2, 2]; 2], "after it has come again");
}

/// Queries the first core page by page, and returns the pages. Runs `meanwhile` between pages.
fn fetch_pages<T>(
    node: &mut TestSessionNode,
    query: impl Fn(PageCursor) -> Query,
    page_of: impl Fn(QueryResult) -> Option<ResultPage<T>>,
    mut meanwhile: impl FnMut(&mut TestSessionNode, usize),
) -> Vec<Vec<T>> {
    let mut pages = Vec::new();
    let mut after = PageCursor::Start;
    loop {
        let answer = run_query(node, &query(after));
        let page = page_of(answer).expect("the rows that were asked for");
        pages.push(page.rows);
        match page.next {
            Some(next) => after = next,
            None => return pages,
        }
        meanwhile(node, pages.len());
    }
}

fn publishers(answer: QueryResult) -> Option<ResultPage<SharedPublisher>> {
    match answer {
        QueryResult::Publishers(page) => Some(page),
        _ => None,
    }
}

fn ids(answer: QueryResult) -> Option<ResultPage<DataInfoIdRow>> {
    match answer {
        QueryResult::DataInfoIds(page) => Some(page),
        _ => None,
    }
}

/// Checks the registered and the stored publishers against the same expectation.
const LISTINGS: [fn(Selection, PageCursor) -> Query; 2] = [
    |selection, after| Query::Publishers { selection, after },
    |selection, after| Query::StoredPublishers { selection, after },
];

fn names(pages: &[Vec<SharedPublisher>]) -> Vec<String> {
    let rows = pages.iter().flatten();
    let mut names: Vec<_> = rows
        .map(|row| format!("{} {}", row.data_info_id.data_id(), row.publisher.register_id))
        .collect();
    names.sort_unstable();
    names
}

fn of_connection(node: &TestSessionNode, connect_id: ConnectId) -> Selection {
    let peer = node.session(0).peer(connect_id).expect("a connection");
    Selection::Connections(Arc::new([peer].into()))
}

#[test]
fn a_stable_publisher_is_listed_once_while_others_change() {
    for listing in LISTINGS {
        let mut node = TestSessionNode::new(1);
        let client = node.open(0);
        for number in 0..700 {
            let (service, id) = (format!("stays-{}", number % 70), format!("pub-{number}"));
            node.publish_as(&id, ZONE, client, &service, 1, "here");
            node.publish(client, &format!("goes-{number}"), 1, "for now");
        }

        let query = |after| listing(Selection::All, after);
        let returned = fetch_pages(&mut node, query, publishers, |node, page| {
            for number in page * 100..page * 100 + 100 {
                node.unpublish(client, &format!("goes-{number}"), 2);
                node.publish(client, &format!("comes-{number}"), 1, "later");
            }
        });

        let stayed = names(&returned).into_iter().filter(|name| name.starts_with("stays"));
        let mut expected: Vec<_> =
            (0..700).map(|number| format!("stays-{} pub-{number}", number % 70)).collect();
        expected.sort_unstable();
        assert_eq!(stayed.collect::<Vec<_>>(), expected);
        assert!(returned.iter().all(|rows| rows.len() <= limits::QUERY_ROWS_MAX));
    }
}

#[test]
fn a_service_with_many_publishers_is_paged() {
    for listing in LISTINGS {
        let mut node = TestSessionNode::new(1);
        let client = node.open(0);
        for number in 0..1_000 {
            let zone = format!("zone-{}", number % 3);
            node.publish_as(&format!("pub-{number}"), &zone, client, "s", 1, "here");
        }
        for of in [Selection::All, Selection::DataInfoId(service("s"))] {
            let query = |after| listing(of.clone(), after);

            let returned = fetch_pages(&mut node, query, publishers, |_, _| {});

            let mut expected: Vec<_> = (0..1_000).map(|number| format!("s pub-{number}")).collect();
            expected.sort_unstable();
            assert_eq!(names(&returned), expected);
            assert!(returned.iter().all(|rows| rows.len() <= limits::QUERY_ROWS_MAX));
        }
    }
}

#[test]
fn no_publisher_is_missed_when_the_table_grows_between_pages() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    for number in 0..600 {
        node.publish_as(&format!("pub-{number}"), ZONE, client, "s", 1, "here");
    }

    let query = |after| Query::Publishers { selection: Selection::DataInfoId(service("s")), after };
    let returned = fetch_pages(&mut node, query, publishers, |node, page| {
        if page == 1 {
            for number in 600..1_200 {
                node.publish_as(&format!("pub-{number}"), ZONE, client, "s", 1, "later");
            }
        }
    });

    let returned: BTreeSet<_> = names(&returned).into_iter().collect();
    for number in 0..600 {
        assert!(returned.contains(&format!("s pub-{number}")), "{number}");
    }
}

#[test]
fn a_page_scans_a_bounded_number_of_entries() {
    for listing in LISTINGS {
        let mut node = TestSessionNode::new(1);
        let (many, few, none) = (node.open(0), node.open(0), node.open(0));
        for number in 0..9_000 {
            node.publish(many, &format!("service-{number}"), 1, "here");
        }
        node.publish(few, "few", 1, "here");

        for (of, rows) in [(few, 1), (none, 0)] {
            let of = of_connection(&node, of);
            let query = |after| listing(of.clone(), after);

            let returned = fetch_pages(&mut node, query, publishers, |_, _| {});

            assert_eq!(returned.iter().map(Vec::len).sum::<usize>(), rows);
            assert!(returned.len() > 9_000 / limits::QUERY_SCAN_ENTRIES_MAX, "{}", returned.len());
        }
    }
}

#[test]
fn selecting_many_connections_takes_one_scan() {
    for listing in LISTINGS {
        let mut node = TestSessionNode::new(1);
        let clients: Vec<_> = (0..100).map(|_| node.open(0)).collect();
        for (number, &client) in clients.iter().cycle().take(1_000).enumerate() {
            node.publish(client, &format!("service-{number}"), 1, "here");
        }
        let walk = |node: &mut TestSessionNode, of: Selection| {
            let query = |after| listing(of.clone(), after);
            fetch_pages(node, query, publishers, |_, _| {})
        };
        let peers = clients.iter().map(|&client| node.session(0).peer(client));
        let peers: BTreeSet<_> = peers.map(|peer| peer.expect("a connection")).collect();

        let all = walk(&mut node, Selection::All);
        let of_each = walk(&mut node, Selection::Connections(Arc::new(peers)));

        assert_eq!(names(&of_each), names(&all));
        assert_eq!(of_each.len(), all.len());
    }
}

#[test]
fn a_search_by_address_returns_only_its_rows_and_reads_a_limited_size_for_each_page() {
    let padding = "x".repeat(limits::QUERY_SLICE_BYTES_MAX / 2);
    for listing in LISTINGS {
        let mut node = TestSessionNode::new(1);
        let client = node.open(0);
        for number in 0..6 {
            let text = format!("198.18.0.{number}:80?a={padding}");
            node.publish(client, &format!("service-{number}"), 1, &text);
        }
        let peer = node.session(0).peer(client).expect("a connection").to_string();

        for (search, count) in [("198.18.0.3", 1), ("198.18.0.3:81", 0), (&*peer, 6)] {
            let of = Selection::Address(Arc::new(AddressSearch::new(search)));
            let query = |after| listing(of.clone(), after);
            let returned = fetch_pages(&mut node, query, publishers, |_, _| {});

            assert_eq!(names(&returned).len(), count, "{search}");
            assert!(returned.len() >= 3, "{search}");
        }
    }
}

#[test]
fn a_page_ends_with_the_row_that_reaches_the_byte_limit() {
    let text = "x".repeat(limits::QUERY_SLICE_BYTES_MAX / 2);
    for listing in LISTINGS {
        let mut node = TestSessionNode::new(1);
        let client = node.open(0);
        for number in 0..6 {
            let (service, id) = (format!("service-{}", number % 2), format!("pub-{number}"));
            node.publish_as(&id, ZONE, client, &service, 1, &text);
        }

        let query = |after| listing(Selection::All, after);
        let returned = fetch_pages(&mut node, query, publishers, |_, _| {});

        let with_rows = returned.iter().map(Vec::len).filter(|&rows| rows > 0);
        assert_eq!(with_rows.collect::<Vec<_>>(), [2, 2, 2]);
        assert_eq!(names(&returned).len(), 6);
    }
}

#[test]
fn an_id_comes_once_whether_it_is_published_or_watched() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    for number in 0..400 {
        if number % 2 == 0 {
            node.publish(client, &format!("service-{number}"), 1, "here");
        }
        if number % 3 == 0 {
            node.subscribe(client, &format!("service-{number}"), "sub");
        }
    }

    let query = |after| Query::DataInfoIds { after };
    let returned = fetch_pages(&mut node, query, ids, |_, _| {});

    let mut returned: Vec<_> = returned.into_iter().flatten().collect();
    returned.sort_by_key(|row| row.data_info_id.data_id().to_owned());
    let in_use = (0..400).filter(|number| number % 2 == 0 || number % 3 == 0);
    let mut expected: Vec<_> = in_use
        .map(|number| DataInfoIdRow {
            data_info_id: service(&format!("service-{number}")),
            publishers: u64::from(number % 2 == 0),
        })
        .collect();
    expected.sort_by_key(|row| row.data_info_id.data_id().to_owned());
    assert_eq!(returned, expected);
}

#[test]
fn every_subscribed_service_is_listed_with_its_client_count() {
    let mut node = TestSessionNode::new(1);
    let clients: Vec<_> = (0..3).map(|_| node.open(0)).collect();
    let services: Vec<_> = (0..2_100).map(|number| format!("s{number}")).collect();
    for (index, name) in services.iter().enumerate() {
        let some = &clients[..1 + index % 3];
        some.iter().for_each(|&client| node.subscribe(client, name, "one"));
    }
    node.configure(clients[0], "c", "one");

    let query = |after| Query::Subscribed { after };
    let page_of = |answer| match answer {
        QueryResult::Subscribed(page) => Some(page),
        _ => None,
    };
    let rows = fetch_pages(&mut node, query, page_of, |_, _| {}).concat();

    let returned: std::collections::BTreeMap<_, _> =
        rows.iter().map(|row| (row.data_info_id.data_id(), row.clients)).collect();
    assert_eq!((rows.len(), returned.len()), (2_100, 2_100));
    assert_eq!([returned["s0"], returned["s1"], returned["s2"]], [1, 2, 3]);
}

#[test]
fn clients_of_selected_services_are_counted_by_topic() {
    let mut node = TestSessionNode::new(1);
    for number in 0..3 {
        let client = node.open(0);
        node.subscribe(client, "s", "one");
        node.configure(client, "s", "two");
        node.subscribe(client, &format!("other-{number}"), "three");
    }

    let services = ["s", "nobody's"].map(service).into();
    let QueryResult::Topics(topics) = run_query(&node, &Query::Topics { services }) else {
        panic!("parts are answered with parts");
    };
    let topics = topics.into();
    let QueryResult::Subscribed(returned) = run_query(&node, &Query::SubscribedTo { topics })
    else {
        panic!("it is told who subscribes");
    };

    let returned = returned.rows.iter().map(|row| (&row.data_info_id, row.clients));
    assert!(returned.eq([(&service("s"), 3)]));
}

#[test]
fn subscribers_and_connections_are_paged() {
    let mut node = TestSessionNode::new(1);
    let clients: Vec<_> = (0..600).map(|_| node.open(0)).collect();
    for &client in &clients {
        node.subscribe(client, "s", "one");
        node.subscribe(client, "s", "two");
        node.configure(client, "c", "three");
    }
    let subscribers = |of: Selection, node: &mut TestSessionNode| {
        let query = |after| Query::Subscribers { selection: of.clone(), after };
        let page_of = |answer| match answer {
            QueryResult::Subscribers(page) => Some(page),
            _ => None,
        };
        fetch_pages(node, query, page_of, |_, _| {}).concat().len()
    };

    assert_eq!(subscribers(Selection::All, &mut node), 1_200);
    assert_eq!(subscribers(Selection::DataInfoId(service("s")), &mut node), 1_200);
    assert_eq!(subscribers(Selection::DataInfoId(service("c")), &mut node), 0);
    let of = of_connection(&node, clients[7]);
    assert_eq!(subscribers(of, &mut node), 2);

    let address = node.session(0).peer(clients[7]);
    let connections = |address, node: &mut TestSessionNode| {
        let query = |after| Query::Connections { address, after };
        let page_of = |answer| match answer {
            QueryResult::Connections(page) => Some(page),
            _ => None,
        };
        fetch_pages(node, query, page_of, |_, _| {}).concat()
    };
    assert_eq!(connections(None, &mut node).len(), 600);
    let one = connections(address, &mut node);
    assert_eq!(
        one.iter().map(|row| (row.subscribers, row.configurators)).collect::<Vec<_>>(),
        [(2, 1)]
    );
}
