//! Config entries are durable, consistent and available as the guarantees state, whatever fails.

mod bounds;
mod history;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_tests::cluster::leader;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{Cluster, Options, Rollcall, eventually};
use serde_json::{Value as Json, json};

const CONFLICT: u16 = 409;
const UNCHANGED: &str = "rollcall_config_writes_total{result=\"unchanged\"}";

fn write(at: SocketAddr, data_id: &str, body: &Json) -> Reply {
    let path = format!("/api/config/set?dataId={data_id}");
    http::post(at, &path, &body.to_string())
}

fn try_set(node: &Rollcall, data_id: &str, content: &str) -> Reply {
    write(node.addresses.meta, data_id, &json!({ "content": content }))
}

/// Writes an entry, and tries again if a loaded machine has caused an election.
fn set(node: &Rollcall, data_id: &str, content: &str) {
    eventually("the entry is stored", || try_set(node, data_id, content).status == 200);
}

fn read(at: SocketAddr, data_id: &str) -> Json {
    http::get(at, &format!("/api/config?dataId={data_id}")).json()
}

fn content(node: &Rollcall, data_id: &str) -> Json {
    read(node.addresses.meta, data_id)["content"].take()
}

fn session_node(cluster: &Cluster) -> Rollcall {
    Rollcall::with(cluster.non_meta_options("session").set("node.roles", "session"))
}

#[test]
fn a_single_node_keeps_acknowledged_entries_through_a_kill_and_brings_them_into_its_cluster() {
    let cluster = Cluster::new();
    let directory = cluster.data_dir(0);
    let mut node = Rollcall::on(Options::cores(1), &directory);
    let (at, large) = (node.addresses.meta, "x".repeat(limits::CONFIG_OLDER_CONTENT_BYTES_MAX));
    set(&node, "large", &large);
    thread::scope(|scope| {
        for number in 0..32 {
            let body = json!({ "content": format!("secret-{number}") });
            scope.spawn(move || assert_eq!(write(at, &format!("e{number}"), &body).status, 200));
        }
    });
    assert_eq!(http::post(at, "/api/config/delete?dataId=e0", "{}").status, 200);
    node.kill_now();

    node.restart();
    // This also waits for the rows that the burst has deferred, which change the file.
    assert_eq!(history::actions(&node, "e0"), ["delete", "create"]);
    let file = || std::fs::read(directory.join("operators.redb")).expect("the settings file");
    let before = file();
    set(&node, "e7", "secret-7");
    assert_eq!(node.metric(UNCHANGED), 1);
    assert!(before == file(), "an unchanged entry was written");
    assert!(!node.log().concat().contains("secret-"));
    node.stop();

    let options = cluster.options(0).set("cluster.meta", cluster.peer_addresses[0]);
    let founder = Rollcall::on(options.set("nacos.config_api", false), &directory);
    assert_eq!(founder.metric("rollcall_config_entries"), 32);
    assert!(content(&founder, "large") == *large);
    assert_eq!(content(&founder, "e31"), "secret-31");
    assert_eq!(history::actions(&founder, "e0"), ["delete", "create"]);
    let refused = try_set(&founder, "e31", "other");
    assert!(refused.body.contains("[nacos] config_api is false"), "{refused:?}");
}

/// The words that clients have tried to append to one entry with compare-and-set.
#[derive(Default)]
struct Race {
    acknowledged: AtomicUsize,
    is_over: AtomicBool,
}

impl Race {
    /// Appends unique words through a node. Returns each with the status of its response.
    fn run(&self, client: usize, at: SocketAddr) -> Vec<(String, u16)> {
        let words = (0..).map(|number| format!("{client}-{number}"));
        let words = words.take_while(|_| !self.is_over.load(Ordering::SeqCst));
        let append = |word: String| {
            let seen = read(at, "shared");
            let content = format!("{} {word}", seen["content"].as_str().expect("the entry"));
            let body = json!({ "content": content, "ifMd5": seen["md5"] });
            let status = write(at, "shared", &body).status;
            if status == 200 {
                let own = read(at, "shared")["content"].take();
                assert!(own.as_str().is_some_and(|it| it.starts_with(&content)));
                self.acknowledged.fetch_add(1, Ordering::SeqCst);
            }
            (word, status)
        };
        words.map(append).collect()
    }

    fn wait_for_more(&self) {
        let count = || self.acknowledged.load(Ordering::SeqCst);
        let goal = count() + 15;
        eventually("writes succeed", || count() >= goal);
    }
}

/// Ends the race, also if the test fails.
struct Finish<'a>(&'a Race);

impl Drop for Finish<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::SeqCst);
    }
}

#[test]
fn compare_and_set_has_one_winner_through_a_leader_kill() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let mut first_leader = nodes.remove(leader(&nodes));
    nodes.push(session_node(&cluster));
    nodes.iter().for_each(|node| set(node, "shared", "start"));

    let race = Race::default();
    let attempts: Vec<_> = thread::scope(|scope| {
        let (race, finish) = (&race, Finish(&race));
        let targets = nodes.iter().chain(&nodes).map(|node| node.addresses.meta);
        let start = |(client, at)| scope.spawn(move || race.run(client, at));
        let clients: Vec<_> = targets.enumerate().map(start).collect();
        race.wait_for_more();
        first_leader.kill_now();
        race.wait_for_more();
        drop(finish);
        clients.into_iter().flat_map(|it| it.join().expect("a client")).collect()
    });
    nodes.iter().for_each(|node| set(node, "end", "reached"));
    let last = content(&nodes[2], "shared");
    let words: BTreeSet<_> = last.as_str().expect("the entry").split(' ').collect();
    for (word, status) in attempts.iter().filter(|(_, it)| [200, CONFLICT].contains(it)) {
        assert_eq!(words.contains(word.as_str()), *status == 200, "{word}");
    }
    assert_eq!(content(&nodes[1], "shared"), last);
}

#[test]
fn entries_stay_readable_without_a_leader() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let mut first_leader = nodes.remove(leader(&nodes));
    nodes.push(session_node(&cluster));
    set(&nodes[2], "shared", "first");
    nodes.iter().for_each(|node| set(node, "shared", "last"));

    first_leader.kill_now();
    nodes[0].kill_now();
    eventually("there is no leader", || nodes[1].metric("rollcall_raft_has_leader") == 0);
    assert_eq!([&nodes[1], &nodes[2]].map(|it| content(it, "shared")), ["last", "last"]);
    // Not even an unchanged value is acknowledged, because this replica may be behind.
    assert_eq!(try_set(&nodes[1], "shared", "last").status, 503);
    nodes[2].kill_now();
    let options = cluster.non_meta_options("session").set("node.roles", "session");
    let restarted = Rollcall::start_unjoined_on(options, nodes[2].data_dir());
    assert_eq!(content(&restarted, "shared"), "last");
}

/// Starts the only meta node of a cluster, and a session node.
fn meta_and_session_nodes(cluster: &Cluster) -> (Rollcall, Rollcall) {
    let meta_list = |options: Options| options.set("cluster.meta", cluster.peer_addresses[0]);
    let meta = Rollcall::with(meta_list(cluster.options(0)));
    let options = cluster.non_meta_options("session").set("node.roles", "session");
    (meta, Rollcall::with(meta_list(options)))
}

#[test]
fn an_unchanged_value_costs_no_log_entry() {
    let cluster = Cluster::new();
    let (meta, session) = meta_and_session_nodes(&cluster);
    set(&session, "a", "one");
    let md5 = read(session.addresses.meta, "a")["md5"].take();

    // The node's own commands, such as its join, may still be entering the log.
    eventually("no write is logged", || {
        let before = meta.metric("rollcall_raft_written");
        let started_at = Instant::now();
        // The metric is refreshed once a second.
        while started_at.elapsed() < Duration::from_millis(1_500) {
            set(&meta, "a", "one");
            set(&session, "large", &"x".repeat(limits::COMMAND_PIECE_BYTES));
            write(session.addresses.meta, "a", &json!({ "content": "one", "ifMd5": md5 }));
        }
        meta.metric("rollcall_raft_written") == before
    });
    assert!(session.metric(UNCHANGED) > 0);
}

#[test]
fn a_stale_node_loses_no_write() {
    let cluster = Cluster::new();
    let (meta, session) = meta_and_session_nodes(&cluster);
    set(&session, "a", "one");

    freeze(session.pid());
    set(&meta, "a", "two");
    thread::scope(|scope| {
        let at = session.addresses.meta;
        let stale = move || write(at, "a", &json!({ "content": "one" })).status == 200;
        scope.spawn(move || eventually("the entry is stored", stale));
        signal(session.pid(), "CONT");
    });
    assert_eq!([&meta, &session].map(|it| content(it, "a")), ["one", "one"]);
}

#[test]
fn nodes_catch_up_with_a_large_store_whose_log_was_compacted_by_size() {
    const ENTRIES: usize = 20;
    const WRITES: usize = (limits::RAFT_LOG_BYTES_MAX >> 20) + ENTRIES / 2;
    let value =
        |number: usize| format!("{number:016}").repeat(limits::CONFIG_OLDER_CONTENT_BYTES_MAX / 16);
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let writer = nodes.remove(leader(&nodes));
    nodes[0].kill_now();

    // The first write is accepted, because the leader has seen the release of the node that is down.
    for number in 0..WRITES {
        set(&writer, &format!("e{}", number % ENTRIES), &value(number));
    }
    nodes[0].restart();
    nodes.push(session_node(&cluster));

    for node in &nodes {
        set(node, "end", "reached");
        assert_eq!(node.metric("rollcall_config_bytes"), (ENTRIES << 20) as u64 + 7);
        let last = WRITES - 1;
        assert!(content(node, &format!("e{}", last % ENTRIES)) == *value(last));
        eventually("the node has fetched the versions that it missed", || {
            history::actions(node, "e0").len() == WRITES.div_ceil(ENTRIES)
        });
    }
}
