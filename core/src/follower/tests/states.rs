//! When a list is current, refused or stale, and how it becomes current again.

use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::MemoryBudget;

use super::world::{Server, World, service, version_at};
use crate::limits;
use crate::session::introduction::ServerStatus;
use crate::session::{CenterListState, SessionOptions};

fn west(cluster: Option<u64>) -> Server {
    Server::new("west", cluster).with("s", version_at(-10), &["x"])
}

#[test]
fn a_quiet_list_costs_no_requests_and_a_repeated_follow_is_answered() {
    let mut world = World::following(west(Some(1)));
    world.pass(120);
    assert_eq!((world.lists.len(), world.requests, world.logged.len()), (1, 1, 0));

    world.follow("west", "s");

    assert_eq!((world.lists.len(), world.requests, world.shown()), (2, 1, "x".into()));
}

#[test]
fn a_closed_connection_changes_nothing_if_the_next_one_confirms_the_list() {
    let mut world = World::following(west(Some(1)));

    world.replace("a", Some(west(Some(1))));
    world.pass(10);

    assert_eq!((world.lists.len(), world.requests, world.logged.len()), (1, 2, 0));
}

#[test]
fn an_unreachable_center_has_stale_lists_with_a_cause_and_an_age_and_is_logged_once() {
    let mut world = World::following(west(Some(1)));

    world.replace("a", None);
    world.pass(1);
    assert_eq!(world.shown(), "x?");
    world.follow("west", "other");
    assert_eq!(world.shown_in("west", "other"), "?");
    assert_eq!(world.latest("west", "other").version, DatumVersion::UNKNOWN);
    world.pass(60);

    let report = world.report("west");
    let problem = report.problem.expect("a problem");
    assert_eq!(
        (report.stale, report.is_connected, &*problem.cause),
        (2, false, "unreachable: no route")
    );
    assert_eq!((problem.age_ms / 1_000, problem.service), (60, None));
    world.replace("a", Some(west(Some(1))));
    world.pass(6);
    assert_eq!((world.shown(), world.report("west").current), ("x".into(), 2));
    assert_eq!(world.logged.iter().filter(|it| it.problem.is_none()).count(), 1);
    assert_eq!(world.logged.len(), 2);
}

#[test]
fn a_silent_link_is_noticed_within_15_seconds() {
    let mut world = World::following(west(Some(1)));
    world.pass(1);

    world.server("a").is_silent = true;
    world.pass(15);

    assert_eq!(world.shown(), "x?");
    assert_eq!(world.cause("west"), "unreachable: the server does not respond");
}

#[test]
fn a_revoked_subscription_is_refused_until_the_permission_returns() {
    for (cluster, seconds) in [(Some(1), 4), (None, 25)] {
        let mut world = World::following(west(cluster));
        world.follow("west", "other");

        world.server("a").denied.insert(service("s"));
        cluster.inspect(|_| world.server("a").status().has_revoked = true);
        world.pass(seconds);

        let report = world.report("west");
        assert_eq!((world.shown(), report.refused, report.current), ("x?".into(), 1, 1));
        assert_eq!(report.problem.and_then(|it| it.service), Some(service("s")));
        assert!(world.cause("west").ends_with("permission denied"));
        world.pass(100);
        *world.server("a") = west(cluster).with("s", version_at(100), &["y"]);
        world.pass(6);
        assert_eq!((world.shown(), world.cause("west")), ("y".into(), String::new()));
    }
}

#[test]
fn the_status_of_a_server_decides_for_all_lists() {
    type Switch = fn(&mut ServerStatus) -> &mut bool;
    let switches: [(Switch, &str); 3] = [
        (|it| &mut it.is_push_stopped, "stopped pushes"),
        (|it| &mut it.is_blocked, "blacklisted"),
        (|it| &mut it.is_degraded, "cut off"),
    ];
    for (switch, cause) in switches {
        let mut world = World::following(west(Some(1)));

        *switch(world.server("a").status()) = true;
        world.pass(3);
        assert!(world.cause("west").contains(cause));
        world.pass(60);
        assert_eq!((world.shown(), world.lists.len()), ("x?".into(), 2));
        *switch(world.server("a").status()) = false;
        world.pass(4);

        assert_eq!((world.shown(), world.cause("west")), ("x".into(), String::new()));
    }
}

#[test]
fn heartbeats_do_not_keep_the_list_of_a_server_without_a_status_current() {
    let mut world = World::following(west(None));
    world.pass(60);
    assert_eq!(world.lists.len(), 1);

    world.server("a").withholds_lists = true;
    world.pass(28);
    assert_eq!(
        (world.shown(), world.cause("west")),
        ("x?".into(), "it has not sent the list".into())
    );
    let requests = world.requests;
    world.pass(120);
    assert!((2..30).contains(&(world.requests - requests)), "retries back off");
    world.server("a").withholds_lists = false;
    world.pass(16);

    assert_eq!(world.shown(), "x");
}

#[test]
fn a_list_without_memory_is_fetched_again_when_there_is_room() {
    let options =
        SessionOptions { memory: MemoryBudget::new(1 << 20), ..SessionOptions::default() };
    let (mut world, long) = (World::new(&options, false), "l".repeat(700 << 10));
    world.servers.insert("a".into(), west(Some(1)).with("other", version_at(-5), &[&long]));
    world.configure(&[("west", "a", -100)]);
    world.follow("west", "other");
    world.follow("west", "s");

    world.change("a", "s", version_at(0), &[&long]);
    assert_eq!((world.shown(), world.follower.dropped_lists()), ("x?".into(), 1));
    assert_eq!(world.report("west").refused, 1);
    world.unfollow("west", "other");
    world.pass(3);

    assert!(world.shown() == long);
}

#[test]
fn only_one_core_connects_without_lists_and_other_servers_are_used_at_once() {
    for keeps_connections in [true, false] {
        let mut world = World::new(&SessionOptions::default(), keeps_connections);
        world.servers.extend(["a", "b"].map(|it| (it.to_owned(), west(Some(1)))));
        world.configure(&[("west", "a", -100)]);
        assert_eq!(world.report("west").is_connected, keeps_connections);
        world.follow("west", "s");
        assert_eq!(world.connected(), ["a"]);

        world.configure(&[("west", "b", -100)]);
        assert_eq!(world.connected(), ["b"]);
        world.unfollow("west", "s");
        assert_eq!(world.connected().len(), usize::from(keeps_connections));
        world.configure(&[]);

        assert_eq!((world.connected().len(), world.follower.next_timeout()), (0, None));
    }
}

#[test]
fn all_lists_of_a_server_without_a_status_are_audited_in_turn() {
    let mut world = World::following(west(None));
    let now = world.now();
    (0..600).for_each(|it| world.follower.follow(now, &"west".into(), service(&it.to_string())));
    world.pass(5);
    assert_eq!(world.report("west").current, 601);

    world.server("a").withholds_lists = true;
    world.pass(27);

    assert_eq!(world.report("west").stale, 601);
}

#[test]
fn a_dead_address_fails_no_list_while_another_is_untried() {
    for servers in ["a,b", "b,a", "a,b,c", "b,c,a", "c,a,b"] {
        let mut world = World::new(&SessionOptions::default(), false);
        world.servers.extend(["a", "c"].map(|it| (it.into(), west(Some(1)))));
        world.server("c").is_silent = true;
        world.configure(&[("west", servers, 0)]);

        world.follow("west", "s");
        world.pass(8);

        assert_eq!((world.lists.len(), world.shown()), (1, "x".into()), "{servers}");
    }
}

#[test]
fn a_first_request_that_is_lost_with_its_server_waits_for_a_few_more() {
    for (losses, reports) in [(1, 1), (limits::CENTER_ATTEMPTS_MAX, 2)] {
        let mut world = World::following(west(Some(1)));
        world.lists.clear();
        world.server("a").withholds_lists = true;
        world.follow("west", "t");

        for left in (0..losses).rev() {
            let mut server = west(Some(1));
            server.withholds_lists = left > 0;
            world.replace("a", Some(server));
            world.pass(3);
        }

        let lists = world.lists.iter().filter(|it| it.data_info_id == service("t"));
        assert_eq!(
            (lists.count(), world.latest("west", "t").state),
            (reports, CenterListState::Current)
        );
    }
}
