//! Tests of the listener table against a real store.

mod percentages;

use std::time::Duration;

use rollcall_meta_core::config_store::{
    BETA, ConfigCommand, ConfigCondition, GrayChange, GrayRule, HistoryCursor,
};
use rollcall_meta_core::{MetaCommand, MetaState, UnfilteredConfigs};
use rollcall_protocol::nacos::config_store::{ConfigName, ListenedConfig};

use super::*;
use crate::access::tests::{caller, guard};
use crate::config_store::key_of;
use crate::config_store::tests::{name, put, reader};

const CLIENT: ListenerId = ListenerId::Poll(0);

#[derive(Default)]
struct World {
    table: ConfigListeners,
    state: MetaState,
    guard: Guard,
    now: Instant,
}

impl World {
    /// Writes an entry, or removes it if the content is empty, without telling the table.
    fn write(&mut self, data_id: &str, content: &str) -> ConfigKey {
        let key = key_of(&name(data_id, "")).expect("a valid name");
        let removal = ConfigCommand::Remove { key: key.clone() };
        let command = put(data_id, content, "").unwrap_or(removal);
        self.state.apply(MetaCommand::Config(command)).expect("there is room");
        key
    }

    fn change(&mut self, data_id: &str, content: &str) {
        let key = self.write(data_id, content);
        self.table.on_change(&key, self.state.configs());
    }

    fn md5(&self, name: &ConfigName) -> String {
        let key = key_of(name).expect("a valid name");
        md5_for(&client(""), self.state.configs().versions(&key)).to_owned()
    }

    fn listen(
        &mut self,
        id: ListenerId,
        listened: &[ListenedConfig],
    ) -> Result<Vec<ConfigName>, Refusal> {
        let store = self.state.configs();
        let request =
            ListenRequest::new(&caller("app", 1), &client(""), listened, &self.guard, store)?;
        self.table.listen(id, &request, store)?;
        Ok(self.table.changes_for(&request))
    }

    fn allow(&mut self, pattern: &str) {
        self.guard = guard(&[("app", reader(pattern))]);
        self.table.on_keys_changed(&self.guard);
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        self.table.handle_timeout(self.now);
    }

    fn deliver(&mut self) -> Vec<(ListenerId, Notification)> {
        let mut sent = Vec::new();
        for id in self.table.take_ready() {
            while let Some(notification) = self.table.next_notification(id, self.now) {
                sent.push((id, notification));
            }
        }
        sent
    }

    fn read(&mut self, name: &ConfigName) {
        let md5 = self.md5(name);
        self.table.on_read(CLIENT, name, &md5, self.state.configs());
    }

    /// Acknowledges the notifications that are due after `time`, and returns their number.
    fn acknowledge_after(&mut self, time: Duration) -> usize {
        self.pass(time);
        let sent = self.deliver();
        for (id, notification) in &sent {
            self.table.on_acknowledged(*id, notification.number);
        }
        sent.len()
    }

    fn deliver_names(&mut self) -> Vec<ConfigName> {
        self.deliver().iter().map(|(_, it)| it.key.name()).collect()
    }
}

/// A client that declares this address.
fn client(address: &str) -> GrayClient {
    GrayClient::new([10, 9, 9, 9].into(), address, "")
}

fn absent(data_id: &str, tenant: &str) -> ListenedConfig {
    ListenedConfig { name: name(data_id, tenant), md5: String::new() }
}

#[test]
fn a_planned_change_of_the_keys_names_only_the_listens_that_it_ends() {
    let mut world = World::default();
    world.allow("*");
    world.listen(CLIENT, &[absent("a", ""), absent("b", "")]).expect("allowed");
    let losses = |world: &World, pattern: &str| {
        let (rows, _) = world.table.poll_access(&guard(&[("app", reader(pattern))]), 0);
        (rows[0].loss.clone(), rows[0].loss_count)
    };
    let entry = key_of(&name("b", "")).expect("a valid name").to_string();

    assert_eq!(losses(&world, "*"), (None, 0));
    assert_eq!(losses(&world, "a"), (Some(AccessLoss::Listen(entry)), 1));
    world.allow("a");
    assert_eq!(losses(&world, "a"), (None, 0));
}

#[test]
fn a_change_is_reported_in_each_spelling_and_only_if_the_content_differs() {
    let mut world = World::default();
    let mut listened = [absent("a", "public"), absent("a", ""), absent("a", "dev")];
    listened[0].md5 = "d41d8cd98f00b204e9800998ecf8427e".to_owned();
    assert_eq!(world.listen(CLIENT, &listened), Ok(Vec::new()));

    world.change("a", "1");

    let sent = world.deliver();
    let names: Vec<_> = sent.iter().map(|(_, it)| it.key.name()).collect();
    assert_eq!(names, [name("a", "public"), name("a", "")]);
    assert_eq!(world.listen(CLIENT, &listened), Ok(names));
    for (id, notification) in sent {
        world.table.on_acknowledged(id, notification.number);
        world.read(&notification.key.name());
    }
    world.change("a", "1");
    world.table.on_replaced(world.state.configs());
    world.pass(limits::CONFIG_NOTIFY_TIMEOUT_MAX);
    assert_eq!(world.deliver(), []);
}

#[test]
fn changes_are_merged_until_the_acknowledgement_and_retries_back_off() {
    let mut world = World::default();
    world.listen(CLIENT, &[absent("a", "")]).expect("allowed");
    world.change("a", "1");
    let first = world.deliver().remove(0).1;

    (2..100).for_each(|it| world.change("a", &it.to_string()));
    assert_eq!(world.deliver(), []);
    world.table.on_acknowledged(CLIENT, first.number);
    assert_eq!(world.deliver().len(), 1);

    let retries = [1, 2, 3, 4].map(|_| {
        world.pass(limits::CONFIG_NOTIFY_TIMEOUT);
        world.deliver().iter().filter(|(_, it)| it.is_retry).count()
    });
    assert_eq!(retries, [1, 0, 1, 0]);
}

#[test]
fn an_acknowledged_notification_is_repeated_until_the_client_listens_with_the_new_content() {
    let (mut world, mut listened) = (World::default(), [absent("a", "")]);
    world.listen(CLIENT, &listened).expect("allowed");
    for content in ["1", "2"] {
        world.change("a", content);
        assert_eq!(world.acknowledge_after(Duration::ZERO), 1);
    }
    world.listen(CLIENT, &listened).expect("allowed");
    assert_eq!(world.acknowledge_after(limits::CONFIG_NOTIFY_TIMEOUT), 1);

    listened[0].md5 = world.md5(&name("a", ""));
    world.listen(CLIENT, &listened).expect("allowed");

    assert_eq!(world.acknowledge_after(limits::CONFIG_NOTIFY_TIMEOUT_MAX), 0);
}

#[test]
fn repeats_end_with_a_read_of_the_new_content_or_at_their_limit() {
    for (content, repeats) in [("new", 0), ("old", limits::CONFIG_NOTIFY_REPEATS_MAX)] {
        let (mut world, name) = (World::default(), name("a", ""));
        world.listen(CLIENT, &[absent("a", "")]).expect("allowed");
        world.change("a", content);
        let md5 = world.md5(&name);
        world.change("a", "new");
        let sent = world.deliver().remove(0).1;

        world.table.on_read(CLIENT, &name, &md5, world.state.configs());
        world.table.on_acknowledged(CLIENT, sent.number);

        let counts = (0..20).map(|_| world.acknowledge_after(limits::CONFIG_NOTIFY_TIMEOUT_MAX));
        assert_eq!(counts.sum::<usize>(), repeats as usize, "{content}");
    }
}

#[test]
fn a_listen_without_permission_is_silent_until_the_permission_returns() {
    let mut world = World::default();
    world.allow("a");
    world.change("b", "1");
    let denied = world.listen(CLIENT, &[absent("b", ""), absent("?", "")]);
    assert_eq!(denied.map_err(|it| it.kind), Err(RefusalKind::Denied));
    assert_eq!(world.table.listen_count(), 0);
    let mixed = [absent("a", ""), absent("b", ""), absent("?", "")];
    assert_eq!(world.listen(CLIENT, &mixed), Ok(Vec::new()));

    ["a", "b"].into_iter().for_each(|it| world.change(it, "2"));
    assert_eq!(world.deliver_names(), [name("a", "")]);

    world.allow("b");
    world.change("a", "3");
    world.pass(limits::CONFIG_NOTIFY_TIMEOUT);
    assert_eq!(world.deliver_names(), [name("b", "")]);
}

#[test]
fn before_the_first_entry_a_listen_without_permission_is_accepted_and_stays_silent() {
    let mut world = World::default();
    world.allow("other");
    assert_eq!(world.listen(CLIENT, &[absent("a", "")]), Ok(Vec::new()));

    world.change("a", "1");
    assert_eq!(world.deliver(), []);
    assert!(world.listen(CLIENT, &[absent("a", "")]).is_err());

    world.allow("a");
    assert_eq!(world.deliver_names(), [name("a", "")]);
}

#[test]
fn listens_are_limited_per_client_and_per_core() {
    let mut world = World::default();
    let batch = |first: usize| {
        let numbers = first..first + limits::CONFIG_LISTENS_PER_CLIENT_MAX;
        Vec::from_iter(numbers.map(|it| absent(&it.to_string(), "")))
    };
    for _ in 0..2 {
        world.listen(CLIENT, &batch(0)).expect("there is room");
    }
    let refused = world.listen(CLIENT, &[absent("more", "")]);
    assert_eq!(refused.map_err(|it| it.kind), Err(RefusalKind::TooLarge));

    let refusal = (1..100).find_map(|number| {
        let listened = batch(world.table.listen_count());
        world.listen(ListenerId::Poll(number), &listened).err()
    });

    assert_eq!(refusal.map(|it| it.kind), Some(RefusalKind::Busy));
    assert!(world.table.topics.len() <= limits::CONFIG_LISTENED_KEYS_PER_CORE_MAX);
}

/// Clients that fetch an entry when a notification arrives, on a network that loses and reorders.
#[derive(Default)]
struct Fleet {
    world: World,
    /// The MD5 that each client has of each entry that it listens to.
    known: BTreeMap<(ListenerId, ListenKey), String>,
    notifications: Vec<(ListenerId, Notification)>,
    acknowledgements: Vec<(ListenerId, u64)>,
}

impl Fleet {
    fn step(&mut self, mut below: impl FnMut(usize) -> usize) {
        let id = ListenerId::Poll(below(4) as u64);
        let data_id = ["a", "b", "c"][below(3)];
        let name = name(data_id, ["", "public"][below(2)]);
        let key = ListenKey::of(&ConfigStore::default(), &name).expect("a valid name");
        let content = ["", "1", "2", "3"][below(4)];
        match below(20) {
            0..4 => self.listen(id, key),
            4..8 => self.world.change(data_id, content),
            8 => {
                self.world.write(data_id, content);
                self.world.table.on_replaced(self.world.state.configs());
            }
            9 => {
                self.world.table.unlisten(id, &key);
                self.known.remove(&(id, key));
            }
            10 if below(4) == 0 => {
                self.world.table.close(id);
                self.known.retain(|(owner, _), _| *owner != id);
            }
            11 => self.world.pass(Duration::from_secs(below(10) as u64)),
            12..16 if !self.notifications.is_empty() => {
                let (id, sent) = self.notifications.swap_remove(below(self.notifications.len()));
                match below(4) {
                    0 => {}
                    // The client acknowledges it, and forgets it.
                    1 => self.acknowledgements.push((id, sent.number)),
                    _ => self.receive(id, sent),
                }
            }
            16.. if !self.acknowledgements.is_empty() => {
                let index = below(self.acknowledgements.len());
                let (id, number) = self.acknowledgements.swap_remove(index);
                if below(4) > 0 {
                    self.world.table.on_acknowledged(id, number);
                }
            }
            _ => {}
        }
        self.notifications.extend(self.world.deliver());
    }

    fn listen(&mut self, id: ListenerId, key: ListenKey) {
        let name = key.name();
        let current = self.world.md5(&name);
        let known = self.known.entry((id, key)).or_default();
        let md5 = known.clone();
        let changed = self.world.listen(id, &[ListenedConfig { name, md5 }]);
        if !changed.expect("allowed").is_empty() {
            *known = current;
        }
    }

    fn receive(&mut self, id: ListenerId, notification: Notification) {
        let current = self.world.md5(&notification.key.name());
        if let Some(known) = self.known.get_mut(&(id, notification.key)) {
            *known = current;
        }
        self.acknowledgements.push((id, notification.number));
    }
}

#[test]
fn every_listener_ends_with_the_last_change_whatever_is_lost() {
    for seed in 1..=500_u64 {
        let (mut fleet, mut random) = (Fleet::default(), seed);
        let mut below = |bound: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 33) as usize % bound
        };
        (0..300).for_each(|_| fleet.step(&mut below));

        fleet.world.pass(limits::CONFIG_NOTIFY_TIMEOUT_MAX);
        for (id, notification) in fleet.world.deliver() {
            fleet.receive(id, notification);
        }

        for ((id, key), known) in &fleet.known {
            assert_eq!(*known, fleet.world.md5(&key.name()), "seed {seed}: {id:?} {key:?}");
        }
        let table = &mut fleet.world.table;
        assert_eq!(table.listen_count(), fleet.known.len(), "seed {seed}");
        (0..4).for_each(|number| table.close(ListenerId::Poll(number)));
        assert!(table.topics.is_empty() && table.listeners.is_empty(), "seed {seed}");
    }
}

#[test]
fn a_node_that_may_be_behind_reports_no_change_until_it_has_caught_up() {
    let mut world = World::default();
    world.change("changed", "old");
    world.table.set_behind(true);
    let mut listened = ["changed", "created", "same"].map(|it| absent(it, ""));
    for newer in &mut listened[..2] {
        newer.md5 = "22af645d1859cb5ca6da0c484f1f37ea".to_owned();
    }

    assert_eq!(world.listen(CLIENT, &listened), Ok(Vec::new()));
    world.change("changed", "still old");
    world.pass(limits::CONFIG_NOTIFY_TIMEOUT_MAX);
    assert_eq!(world.deliver(), []);
    assert_eq!(world.table.next_notification(CLIENT, world.now), None);

    world.table.set_behind(false);
    assert_eq!(world.deliver_names(), [name("changed", ""), name("created", "")]);
}

#[test]
fn the_listeners_of_an_entry_are_listed_in_slices() {
    let mut world = World::default();
    for poll in 0..230 {
        world.listen(ListenerId::Poll(poll), &[absent("a", "")]).expect("there is room");
    }
    let key = key_of(&name("a", "")).expect("a valid name");

    let sample = ListenerQuery::sample(&key);
    for (skipped, examined, rows) in
        [(0, 200, 200), (0, 999, 201), (200, 200, 30), (usize::MAX, 1, 0)]
    {
        let query = ListenerQuery { skipped, examined, ..sample.clone() };
        let slice = world.table.list(&query, |_, _| {});
        assert_eq!((slice.count, slice.listeners.len()), (230, rows));
    }
    let last = world.table.list(&sample, |_, _| {}).listeners.pop().expect("a row");
    let query = ListenerQuery { after: Some((last.state, last.address)), ..sample };
    assert_eq!(world.table.list(&query, |_, _| {}).listeners, []);
}

#[test]
fn only_the_listeners_whose_version_differs_are_notified_of_a_gray_release() {
    let mut world = World::default();
    world
        .state
        .apply(MetaCommand::UseRecords(HistoryCursor { history: 1, last_id: 0 }))
        .expect("records");
    let key = world.write("a", "old");
    let listened = [ListenedConfig { name: name("a", ""), md5: world.md5(&name("a", "")) }];
    for number in 1..=3 {
        let (store, client) = (world.state.configs(), client(&format!("10.0.0.{number}")));
        let request =
            ListenRequest::new(&caller("app", 1), &client, &listened, &world.guard, store);
        world
            .table
            .listen(ListenerId::Poll(number), &request.expect("valid"), store)
            .expect("room");
    }
    let entry =
        ConfigEntry::new(key.clone(), "new".into(), Default::default(), 1).expect("an entry");
    let entry = Arc::new(entry.with_gray(GrayRule::beta("10.0.0.1,10.0.0.9").ok()));
    let change = |change| ConfigCommand::Gray {
        key: key.clone(),
        name: BETA.into(),
        expected: ConfigCondition::Any,
        change,
    };

    for (command, notified, of_beta) in [
        (ConfigCommand::Put { entry, expected: ConfigCondition::Any }, 1, 1),
        (change(GrayChange::Widen { addresses: "10.0.0.2".into() }), 2, 2),
        (change(GrayChange::Promote { replaced: ConfigCondition::Any, at_ms: 2 }), 3, 0),
    ] {
        world.state.apply(MetaCommand::Config(command)).expect("room");
        world.table.on_change(&key, world.state.configs());

        let sent: Vec<_> = world.deliver().into_iter().map(|(id, _)| id).collect();
        assert_eq!(sent, [ListenerId::Poll(notified)]);
        let list = world.table.list(&ListenerQuery::sample(&key), |_, _| {});
        assert_eq!(list.listeners.iter().filter(|it| it.gray == BETA).count(), of_beta);
        assert_eq!(
            (list.gray.counts.values().sum::<usize>(), list.gray.beta_addresses.len()),
            (of_beta, of_beta)
        );
    }
}

#[test]
fn a_client_that_declares_its_address_after_it_listens_is_notified_of_its_beta() {
    let mut world = World::default();
    world
        .state
        .apply(MetaCommand::UseRecords(HistoryCursor { history: 1, last_id: 0 }))
        .expect("records");
    let key = key_of(&name("a", "")).expect("a valid name");
    let entry = ConfigEntry::new(key, "new".into(), Default::default(), 1).expect("an entry");
    let entry = Arc::new(entry.with_gray(GrayRule::beta("10.0.0.1").ok()));
    world
        .state
        .apply(MetaCommand::Config(ConfigCommand::Put { entry, expected: ConfigCondition::Any }))
        .expect("room");
    assert_eq!(world.listen(CLIENT, &[absent("a", "")]), Ok(Vec::new()));

    for (address, notified) in [("10.0.0.2", 0), ("10.0.0.1", 1)] {
        world.table.set_client(CLIENT, &client(address));
        assert_eq!(world.deliver().len(), notified);
    }
}

#[test]
fn the_statuses_of_many_listeners_come_in_slices_and_show_who_has_the_content() {
    let mut world = World::default();
    let (key, count) = (world.write("a", "1"), limits::QUERY_SCAN_ENTRIES_MAX);
    let md5 = world.md5(&name("a", ""));
    let listened = ["a", "b"].map(|it| ListenedConfig { name: name(it, ""), md5: md5.clone() });
    for number in 0..count as u64 {
        world.listen(ListenerId::Poll(number), &listened).expect("there is room");
    }
    let all = |world: &World, selection: &ListenSelection| {
        let first = world.table.statuses(selection, None);
        assert!(first.last.is_some() || first.rows.is_empty());
        let next = |it: &ListenSlice| it.last.map(|_| world.table.statuses(selection, it.last));
        Vec::from_iter(std::iter::successors(Some(first), next).flat_map(|it| it.rows))
    };
    let entry = ListenSelection::Entry(key);

    let rows = all(&world, &entry);

    assert!(rows.len() == count && rows.iter().all(|it| *it.md5 == *md5));
    assert_eq!(all(&world, &ListenSelection::Address(rows[0].address.clone())).len(), 2 * count);
    assert_eq!(all(&world, &ListenSelection::Address("elsewhere".into())), []);
    world.change("a", "2");
    assert!(all(&world, &entry).iter().all(|it| it.md5.is_empty()));
}
