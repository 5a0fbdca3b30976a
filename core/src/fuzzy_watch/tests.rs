//! Compares a client that applies its messages as the Java SDK does with the names that exist.

use rollcall_meta_core::config_store::{ConfigAttributes, ConfigEntry, ConfigKey};
use rollcall_protocol::model::names::{CoreId, DEFAULT_INSTANCE_ID, mix};

use super::*;
use crate::access::tests::{caller, guard, key};

const CLIENT: ConnectId = ConnectId { core: CoreId(0), slot: 0, generation: 0 };
const GROUPS: [&str; 3] = ["G", "GH", "H"];
const NAMES: [&str; 5] = ["a", "ab", "abc", "b", "cab"];

struct World {
    kind: WatchKind,
    table: FuzzyWatchers,
    guard: Guard,
    names: BTreeSet<[&'static str; 2]>,
    pattern: WatchPattern,
    received: BTreeSet<String>,
    has_finished: bool,
}

impl World {
    fn new(kind: WatchKind, pattern: &str) -> Self {
        let pattern = WatchPattern::parse(pattern).expect("a pattern");
        let (table, guard, names, received) = Default::default();
        Self { kind, table, guard, names, pattern, received, has_finished: false }
    }

    fn watch(&mut self) -> Result<(), Refusal> {
        let (kind, pattern, received) = (self.kind, self.pattern.clone(), self.received.clone());
        let request = WatchRequest {
            kind,
            pattern,
            is_cancellation: false,
            received,
            is_first: !self.has_finished,
        };
        let namespace = if kind == WatchKind::Service { DEFAULT_INSTANCE_ID } else { "public" };
        self.list();
        let grant = self.guard.config_grant(&caller("app", 1));
        self.table.watch(CLIENT, (&self.guard, grant), namespace, request).map(|()| self.list())
    }

    fn list(&mut self) {
        let services =
            self.names.iter().map(|[group, name]| ByName(DataInfoId::new(name, "", group)));
        self.table.set_services(&DEFAULT_INSTANCE_ID.into(), services.collect());
        self.table.begin_poll();
        self.table.end_poll(&DEFAULT_INSTANCE_ID.into());
        let entries = self.names.iter().map(|[group, name]| {
            let key = ConfigKey::new("", group, name).expect("a key");
            Arc::new(
                ConfigEntry::new(key, "x".into(), ConfigAttributes::default(), 1)
                    .expect("an entry"),
            )
        });
        self.table.set_configs(&Arc::new(entries.collect()));
    }

    fn toggle(&mut self, name: [&'static str; 2]) {
        let exists = self.names.insert(name) || !self.names.remove(&name);
        match self.kind {
            WatchKind::Service => {
                self.table.set_service(&DataInfoId::new(name[1], "", name[0]), exists)
            }
            WatchKind::Config => self.list(),
        }
    }

    fn receive(&mut self, count: usize) {
        for message in
            std::iter::from_fn(|| self.table.next_message((CLIENT, self.kind))).take(count)
        {
            match message {
                WatchMessage::Sync(batch) if batch.keys.is_empty() => self.has_finished = true,
                WatchMessage::Sync(batch) => self.received.extend(batch.keys),
                WatchMessage::Change(key, true) => drop(self.received.insert(key.to_string())),
                WatchMessage::Change(key, false) => drop(self.received.remove(&*key)),
            }
        }
    }

    fn allow(&mut self, pattern: &str) {
        self.guard = guard(&[(
            "app",
            key(&[], &[pattern], 1).with_config(vec![pattern.into()], Vec::new()),
        )]);
        self.table.set_keys(&self.guard);
    }

    fn seen(&mut self) -> Vec<&str> {
        self.receive(usize::MAX);
        self.received.iter().filter_map(|it| Some(self.kind.parts_of(it)?[1])).collect()
    }
}

#[test]
fn a_watcher_ends_with_the_matching_names_through_changes_slow_reads_and_reconnects() {
    let parts = ["*", "G", "G*", "*H"]
        .into_iter()
        .flat_map(|it| ["*", "ab", "ab*", "*b", "*a*", "a*c"].map(|name| (it, name)));
    for (seed, (group, name)) in (0..).zip(parts) {
        for kind in [WatchKind::Service, WatchKind::Config] {
            let mut world = World::new(kind, &format!("public>>{group}>>{name}"));
            for random in (0..120).map(|it| mix(seed << 32 | it) as usize) {
                match random % 8 {
                    0 => world.table.close(CLIENT),
                    1 => world.watch().expect("room"),
                    2 | 3 => world.receive(random / 8 % 4),
                    _ => world.toggle([GROUPS[random / 8 % 3], NAMES[random / 64 % 5]]),
                }
            }
            if !world.table.has_watchers(kind) {
                world.watch().expect("room");
            }
            world.receive(usize::MAX);

            let matching = world.names.iter().filter(|it| world.pattern.matches(**it));
            assert_eq!(
                world.received,
                matching.map(|it| kind.key("public", *it)).collect(),
                "{kind:?} {}",
                world.pattern
            );
            assert!(world.has_finished);
            world.table.close(CLIENT);
            assert!(
                world.table.patterns.is_empty()
                    && world.table.watchers.is_empty()
                    && world.table.names.services.is_empty()
            );
        }
    }
}

#[test]
fn a_client_that_is_ahead_of_the_core_is_told_of_no_removal() {
    let mut world = World::new(WatchKind::Service, "public>>*>>*");
    world.watch().expect("room");
    world.received.insert("public@@G@@a".to_owned());
    let (kind, pattern, received) = (world.kind, world.pattern.clone(), world.received.clone());
    let request = WatchRequest { kind, pattern, is_cancellation: false, received, is_first: false };
    let grant = world.guard.config_grant(&caller("app", 1));

    world.table.begin_poll();
    world.table.watch(CLIENT, (&world.guard, grant), DEFAULT_INSTANCE_ID, request).expect("room");
    world.table.end_poll(&DEFAULT_INSTANCE_ID.into());
    assert_eq!(world.seen(), ["a"]);

    world.list();
    assert_eq!(world.seen(), [""; 0]);
}

#[test]
fn patterns_match_as_in_the_sdk() {
    for (pattern, expected) in
        [("ab", "ab"), ("ab*", "ab abc"), ("*b", "ab b cab"), ("*a*", "a ab abc cab"), ("a*c", "")]
    {
        let pattern = WatchPattern::parse(&format!("public>>*>>{pattern}")).expect("a pattern");
        assert_eq!(
            Vec::from_iter(NAMES.into_iter().filter(|it| pattern.matches(["G", it]))).join(" "),
            expected
        );
    }
    assert_eq!(["a>>b", "a>>>>c", "a>>b>>c>>d"].map(WatchPattern::parse), [None, None, None]);
}

#[test]
fn a_watcher_learns_only_names_that_it_may_read_and_takes_no_lost_permission_for_a_removal() {
    for kind in [WatchKind::Service, WatchKind::Config] {
        let mut world = World::new(kind, "public>>G>>*");
        world.names.extend([["G", "a"], ["G", "b"]]);
        world.allow("*#@#elsewhere");
        assert_eq!(world.watch().map_err(|it| it.kind), Err(RefusalKind::Denied));

        world.allow("a*");
        world.watch().expect("a permission");
        world.toggle(["G", "cab"]);
        assert_eq!(world.seen(), ["a"]);

        world.allow("*b");
        world.watch().expect("a permission");
        assert_eq!(world.seen(), ["a", "b", "cab"]);
    }
}

#[test]
fn a_watcher_that_reads_nothing_holds_a_bounded_number_of_changes() {
    let mut world = World::new(WatchKind::Service, "public>>*>>*");
    world.watch().expect("room");

    for number in 0..=limits::FUZZY_CHANGES_PER_CLIENT_MAX {
        assert!(!world.table.has_overflowed((CLIENT, WatchKind::Service)));
        world.table.set_service(&DataInfoId::new(&number.to_string(), "", ""), true);
    }

    assert!(world.table.has_overflowed((CLIENT, WatchKind::Service)));
}
