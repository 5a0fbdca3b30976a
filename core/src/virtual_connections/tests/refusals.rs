//! A refused registration changes nothing, and a replacement may use the room of what it replaces.

use rollcall_protocol::support::budget::MemoryBudget;

use super::*;

const LIMIT_BYTES: usize = 20_000;

/// Hosts, each with the length of its metadata.
type Batch<'a> = &'a [(&'a str, usize)];

fn sized(&(host, bytes): &(&str, usize)) -> Instance {
    Instance::parse(&format!("{host}:1?k={}", "v".repeat(bytes))).unwrap()
}

/// A node with a small list, and one with little memory.
fn small_nodes() -> [Node; 2] {
    let mut short = TestSetup { list_bytes_max: LIMIT_BYTES, ..TestSetup::default() };
    short.session.list_bytes_max = LIMIT_BYTES;
    let mut small = TestSetup::default();
    small.session.memory = MemoryBudget::new(LIMIT_BYTES);
    [Node::with_setup(&short), Node::with_setup(&small)]
}

impl Node {
    fn client(&mut self) -> ConnectId {
        self.table.open_grpc(PEER, PEER)
    }

    fn send(&mut self, id: ConnectId, batch: Batch<'_>) {
        let instances = Vec::from_iter(batch.iter().map(sized));
        self.table.set_instances(id, &grant(Permission::Publish, "a"), &instances, "set");
    }

    fn accepts(&mut self, id: ConnectId, batch: Batch<'_>) -> bool {
        self.send(id, batch);
        let responses = self.run(80);
        assert_eq!(responses.len(), 1);
        responses == ["set Done"]
    }

    /// Registers instances until one is refused, and returns their connections.
    fn fill(&mut self) -> Vec<ConnectId> {
        let fillers = (0..100).map_while(|number| {
            let id = self.client();
            self.accepts(id, &[(&format!("filler{number}"), 1)]).then_some(id)
        });
        fillers.collect()
    }

    #[track_caller]
    fn assert_lists(&self, batch: Batch<'_>) {
        let datum = self.engine.data().datum(read("a").service()).unwrap();
        let texts = datum.publishers().iter().flat_map(|it| it.boxes.texts().flatten());
        let texts = texts.map(|it| it.to_string_lossy().to_string());
        let mut listed = Vec::from_iter(texts.filter(|it| !it.contains("filler")));
        listed.sort();
        assert_eq!(listed, Vec::from_iter(batch.iter().map(|it| sized(it).to_string())));
    }
}

#[test]
fn a_refused_call_leaves_the_previous_instances_also_when_there_is_room_again() {
    let previous = [("a", 100), ("b", 100)];
    let refused: [Batch<'_>; 5] = [
        &[("c", 3_000)],
        &[("a", 3_000)],
        &[("c", 100), ("d", 100), ("e", 100)],
        &[("a", 100), ("b", 100), ("c", 100)],
        &[("a", 1), ("b", 101), ("c", 3_000)],
    ];
    for mut node in small_nodes() {
        let id = node.client();
        assert!(node.accepts(id, &previous));
        let fillers = node.fill();

        for batch in refused {
            assert!(!node.accepts(id, batch), "{batch:?}");
            node.assert_lists(&previous);
        }

        fillers.into_iter().for_each(|it| node.table.on_closed(it, SocketEndedBy::Peer));
        node.run(3_000);
        node.assert_lists(&previous);
    }
}

#[test]
fn a_replacement_uses_the_room_of_what_it_replaces() {
    let batches: [Batch<'_>; 5] = [
        &[("c", 900), ("d", 900)],
        &[("b", 900), ("d", 900)],
        &[("b", 1_700), ("d", 100)],
        &[("d", 2_000)],
        &[("e", 2_010)],
    ];
    for mut node in small_nodes() {
        let id = node.client();
        assert!(node.accepts(id, &[("a", 900), ("b", 900)]));
        node.fill();

        for batch in batches {
            assert!(node.accepts(id, batch), "{batch:?}");
            node.assert_lists(batch);
        }
    }
}

#[test]
fn of_overlapping_calls_the_last_accepted_one_counts() {
    let (small, large) = (1, 2 * LIMIT_BYTES);
    let calls: [Batch<'_>; 6] = [
        &[],
        &[("a", small)],
        &[("a", large)],
        &[("b", small)],
        &[("a", 2), ("b", 2)],
        &[("a", 3), ("c", large)],
    ];
    for mut node in small_nodes() {
        let id = node.client();
        for number in 0..calls.len().pow(3) {
            let series = [calls[1], calls[number % 6], calls[number / 6 % 6], calls[number / 36]];
            node.table.mark_active(id);
            series.iter().for_each(|batch| node.send(id, batch));

            assert_eq!(node.run(200).len(), series.len());
            let fits = |batch: &Batch<'_>| batch.iter().all(|it| it.1 < large);
            node.assert_lists(series.into_iter().rfind(fits).unwrap());
        }
    }
}

#[test]
fn a_full_list_is_served_although_another_connection_keeps_the_replaced_instance() {
    let [mut node, _] = small_nodes();
    let (keeper, mover) = (node.client(), node.client());
    assert!(node.accepts(keeper, &[("a", 20)]) && node.accepts(mover, &[("a", 20)]));
    node.fill();

    node.accepts(mover, &[("b", 20)]);

    node.table.query(keeper, &read("a"), all(), "query");
    assert!(node.run(50)[0].starts_with("query ["));
}

#[test]
fn a_deregistration_succeeds_although_the_claim_behind_it_does_not_fit() {
    let [mut node, _] = small_nodes();
    let older = node.client();
    assert!(node.accepts(older, &[("a", 1)]));
    let newer = node.client();
    assert!(node.accepts(newer, &[("a", 1)]));
    node.send(older, &[("a", LIMIT_BYTES)]);
    assert!(node.run(80).is_empty());

    node.send(newer, &[]);

    let responses = node.run(80);
    assert!(
        matches!(&responses[..], [done, refused] if done == "set Done" && refused.starts_with("set: ")),
        "{responses:?}"
    );
}

#[test]
fn a_batch_stores_only_its_changed_instances_in_any_order() {
    let mut node = Node::new();
    let id = node.client();
    assert!(node.accepts(id, &[("a", 5), ("b", 5), ("c", 5)]));
    let batches: [(Batch<'_>, usize); 6] = [
        (&[("c", 5), ("a", 5), ("b", 5)], 0),
        (&[("a", 5), ("b", 1), ("c", 5)], 1),
        (&[("a", 9), ("b", 1), ("c", 5)], 1),
        (&[("d", 5), ("a", 9), ("b", 1), ("c", 5)], 1),
        (&[("a", 9), ("b", 1), ("c", 5), ("e", 50)], 1),
        (&[("a", 9), ("c", 5)], 0),
    ];
    for (batch, changed) in batches {
        let sent_ms = node.engine.now().wall_ms;

        assert!(node.accepts(id, batch));

        let mut sorted = batch.to_vec();
        sorted.sort_unstable();
        node.assert_lists(&sorted);
        let datum = node.engine.data().datum(read("a").service()).unwrap();
        let stored = datum.publishers().iter().filter(|it| it.registered.wall_ms() >= sent_ms);
        assert_eq!(stored.count(), changed, "{batch:?}");
    }
}

#[test]
fn a_growing_batch_that_keeps_an_instance_uses_the_room_of_one_that_it_drops() {
    let [mut node, _] = small_nodes();
    let id = node.client();
    assert!(node.accepts(id, &[("a", 1), ("b", 3_000)]));
    let filler = node.fill()[0];
    assert!(node.accepts(filler, &[]));
    let refused = node.engine.session().refresh_stats().responses_refused;

    assert!(node.accepts(id, &[("a", 1), ("c", 3_001)]));

    node.assert_lists(&[("a", 1), ("c", 3_001)]);
    assert_eq!(node.engine.session().refresh_stats().responses_refused, refused);
    assert!(!node.accepts(id, &[("a", 1), ("d", 9_000)]));
    assert_eq!(node.engine.session().refresh_stats().responses_refused, refused + 1);
}

/// A provider of `a` and `b`, and a subscriber that has their list.
fn watched_provider(node: &mut Node) -> ConnectId {
    let (provider, subscriber) = (node.client(), node.client());
    assert!(node.accepts(provider, &[("a", 1), ("b", 1)]));
    node.table.subscribe(subscriber, &read("a"), all(), "list");
    assert_eq!(node.run(4_000), ["list [ab]", "push [ab]"]);
    provider
}

#[test]
fn no_subscriber_sees_a_part_of_a_refused_batch() {
    for mut node in small_nodes() {
        let provider = watched_provider(&mut node);

        node.send(provider, &[("a", 1), ("b", 2), ("c", 1), ("d", LIMIT_BYTES)]);

        let seen = node.run(1_000);
        assert!(matches!(&seen[..], [refusal] if refusal.starts_with("set: ")), "{seen:?}");
    }
}

#[test]
fn a_subscriber_goes_from_the_old_instances_to_the_new_ones_in_one_push() {
    let mut node = Node::new();
    let provider = watched_provider(&mut node);

    node.send(provider, &[("a", 1), ("c", 1), ("d", 1)]);

    assert_eq!(node.run(1_000), ["push [acd]", "set Done"]);
}

#[test]
fn instances_move_to_another_generation_of_their_key_only_with_an_accepted_call() {
    let send = |node: &mut Node, id, generation, batch: Batch<'_>| {
        let (caller, list) = (crate::access::tests::caller("k", generation), read("a"));
        let grant = Guard::default().authorize(&caller, Permission::Publish, list.service());
        let instances = Vec::from_iter(batch.iter().map(sized));
        node.table.set_instances(id, &grant.unwrap(), &instances, "set");
        node.run(80) == ["set Done"]
    };
    for count in [1, 2] {
        let [mut node, _] = small_nodes();
        let (id, previous) = (node.client(), &[("a", 1), ("b", 1)][..count]);
        assert!(send(&mut node, id, 1, previous));

        assert!(!send(&mut node, id, 2, &[("a", LIMIT_BYTES), ("b", 2)][..count]));
        node.assert_lists(previous);

        let next = &[("a", 2), ("b", 2)][..count];
        assert!(send(&mut node, id, 2, next));
        node.assert_lists(next);
        assert!(send(&mut node, id, 2, &[("c", 1)]));
        node.assert_lists(&[("c", 1)]);
    }
}
