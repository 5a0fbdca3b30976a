//! Tests the writer and the listing together, on one meta state.

mod targets;

use std::net::IpAddr;
use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AdminRole, Pattern};
use rollcall_meta_core::{MetaCommand, MetaState, OffClient};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::probe::ProbeResult;
use rollcall_protocol::nacos::settings::{InstanceCheck, SettingsEdit};
use rollcall_protocol::nacos::{
    Instance, InstanceEdit, NacosService, PersistentInstance, ServiceSettings,
};
use rollcall_protocol::refusal::RefusalKind;

use super::*;
use crate::access::{Guard, Principal};
use crate::limits;
use crate::persistent::probes::{ClusterPorts, ProbeNetworks, ProbePolicy};

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 9));
const AT: &str = "10.0.0.7:80";

/// A standalone node.
#[derive(Default)]
struct Node {
    core: Core,
    writer: PersistentEditor,
    listing: PersistentListing,
}

#[derive(Default)]
struct Core {
    now: Instant,
    meta: MetaState,
}

impl ListingCore for Core {
    fn now(&self) -> Instant {
        self.now
    }

    fn meta(&self) -> &MetaState {
        &self.meta
    }

    fn has(&self, _: &DataInfoId) -> bool {
        true
    }

    fn serves(&self, _: &DataInfoId) -> bool {
        true
    }
}

impl Node {
    fn with_keys(names: &[&str]) -> Self {
        let mut node = Self::default();
        names.iter().for_each(|name| node.set_key(name, "shop", 1));
        node
    }

    fn put(&mut self, data_info_id: DataInfoId, value: &str) {
        let version = self.core.meta.provided(&data_info_id).map_or(1, |it| it.version + 1);
        self.apply(MetaCommand::Put { data_info_id, version, value: value.into() });
    }

    fn set_key(&mut self, name: &str, publishes: &str, born_ms: u64) {
        let publish = vec![Pattern::from(publishes)];
        let key = AccessKey::new(publish, Vec::new(), AdminRole::Nothing, born_ms);
        self.put(AccessKey::id(name), &key.value());
        self.writer.reload_keys(&self.core.meta);
        self.listing.advance(&self.core);
    }

    fn apply(&mut self, command: MetaCommand) {
        let applied = self.core.meta.apply(command).expect("a current version");
        if let Some(id) = applied.provided {
            self.listing.on_changed(&id, &self.core);
        }
    }

    fn step(
        &mut self,
        author: &Author,
        change: &PersistentUpdate,
    ) -> Result<WriteStep, RefusalKind> {
        let write =
            PersistentWrite { author: author.clone(), address: CLIENT, change: change.clone() };
        let step = self.writer.step(&write, &self.core.meta);
        step.map_err(|refusal| refusal.kind)
    }

    fn write(&mut self, author: &Author, change: &PersistentUpdate) -> Result<(), RefusalKind> {
        loop {
            match self.step(author, change)? {
                WriteStep::Prepare(command) => self.apply(command),
                WriteStep::Finish(command) => break self.apply(command),
                WriteStep::Done => break,
            }
        }
        Ok(())
    }

    fn store(&mut self, author: &Author, change: &PersistentUpdate) {
        assert_eq!(self.write(author, change), Ok(()));
    }

    /// Describes the effects so far. Every probe fails.
    fn effects(&mut self) -> Vec<String> {
        let changes = self.listing.changes.drain(..);
        let mut described = Vec::from_iter(changes.map(|(key, change)| describe(&key, &change)));
        for effect in std::mem::take(&mut self.listing.effects) {
            described.push(match effect {
                ListingEffect::Skipped(_, address, _) => format!("skip {address}"),
                ListingEffect::Probe(probe) => {
                    self.listing.on_probed(&probe, ProbeResult::Failed);
                    format!("probe {}{}", probe.address, probe.path.unwrap_or_default())
                }
                other => format!("{other:?}"),
            });
        }
        described
    }

    /// The sorted effects of the next round of probes.
    fn round(&mut self) -> Vec<String> {
        let policy = ProbePolicy {
            networks: ProbeNetworks::default(),
            cluster: ClusterPorts { on_this_host: vec![NodeId(1)], ..ClusterPorts::default() },
        };
        self.effects();
        self.core.now = self.core.now + Duration::from_secs(5);
        self.listing.run_round(self.core.now, Some(&policy));
        let mut effects = self.effects();
        effects.sort();
        effects
    }
}

fn describe(instance: &InstanceKey, change: &InstanceChange) -> String {
    let is_owner = |name: &&str| {
        let grant = Author::grant(Some(&key(name)), &Guard::default(), &instance.service);
        grant.expect("there are no keys").owner_tag() == instance.register_id.owner_tag()
    };
    let name = ["a", "b"].into_iter().find(is_owner).unwrap_or("-");
    match change {
        InstanceChange::Registered(it) => {
            let text = it.boxes.texts().flatten().next().expect("a text");
            format!("publish {name} {}", text.to_string_lossy())
        }
        InstanceChange::Health(is_healthy, _) => format!("healthy {is_healthy}"),
        InstanceChange::ProbesEnded => "probes end".to_owned(),
        InstanceChange::Removed(Cause::Deregistered) => format!("unpublish {name}"),
        InstanceChange::Removed(_) => format!("expire {name}"),
    }
}

fn key(name: &str) -> Author {
    let principal = Principal::key(name, 1);
    Author { principal: Some(principal), ..Author::default() }
}

fn operator() -> Author {
    Author { is_operator: true, ..Author::default() }
}

fn local_to(node: u64) -> Author {
    Author { local_to: Some(NodeId(node)), ..Author::default() }
}

fn instance(text: &str) -> PersistentInstance {
    PersistentInstance {
        service: NacosService { name: "shop".to_owned(), ..NacosService::default() },
        instance: Instance::parse(text).expect(text),
    }
}

fn shop() -> DataInfoId {
    instance(AT).service.id()
}

fn register(text: &str) -> PersistentUpdate {
    PersistentUpdate::Register(instance(text))
}

fn deregister(text: &str) -> PersistentUpdate {
    PersistentUpdate::Deregister(instance(text))
}

fn check(check: InstanceCheck) -> PersistentUpdate {
    let edit =
        SettingsEdit { check: Some(("DEFAULT".to_owned(), check)), ..SettingsEdit::default() };
    PersistentUpdate::EditSettings(shop(), edit)
}

fn http_check(path: &str) -> PersistentUpdate {
    let path = path.to_owned();
    check(InstanceCheck::Http { path, port: None })
}

fn threshold(threshold: f64) -> PersistentUpdate {
    let edit = SettingsEdit { protect_threshold: Some(threshold), ..SettingsEdit::default() };
    PersistentUpdate::EditSettings(shop(), edit)
}

#[test]
fn each_key_has_its_own_instance_at_an_address() {
    let mut node = Node::with_keys(&["a", "b", ANONYMOUS]);
    let edit = InstanceEdit { healthy: Some(false), ..InstanceEdit::default() };
    let mark = PersistentUpdate::Edit(instance(AT), edit);
    node.store(&key("a"), &register(AT));

    for other in [key("b"), Author::default()] {
        assert_eq!(node.write(&other, &deregister(AT)), Err(RefusalKind::Denied));
        assert_eq!(node.write(&other, &mark), Err(RefusalKind::Denied));
    }
    node.store(&key("b"), &register("10.0.0.7:80?weight=0"));
    node.store(&key("b"), &deregister(AT));
    node.store(&key("b"), &register(AT));

    let expected = [
        "publish a 10.0.0.7:80",
        "publish b 10.0.0.7:80?weight=0",
        "unpublish b",
        "publish b 10.0.0.7:80",
    ];
    assert_eq!(node.effects(), expected);
    node.store(&operator(), &mark);
    assert_eq!(node.effects().len(), 2);
    node.store(&operator(), &deregister(AT));
    assert_eq!(node.effects(), ["unpublish a", "unpublish b"]);
}

#[test]
fn of_two_concurrent_first_registrations_only_one_takes_the_id() {
    let mut node = Node::with_keys(&["a", "b"]);
    let steps = ["a", "b"].map(|name| node.step(&key(name), &register(AT)));

    let results = steps.map(|step| match step {
        Ok(WriteStep::Prepare(command)) => node.core.meta.apply(command).is_ok(),
        other => panic!("{other:?}"),
    });

    assert_eq!(results, [true, false]);
}

#[test]
fn an_instance_is_listed_only_while_the_same_key_allows_it() {
    let mut node = Node::with_keys(&["a", "b"]);
    node.store(&key("a"), &register(AT));
    node.effects();

    node.set_key("b", "sho*", 1);
    node.set_key("a", "orders", 1);
    assert_eq!(node.effects(), ["expire a"]);
    node.set_key("a", "shop", 1);
    assert_eq!(node.effects(), ["publish a 10.0.0.7:80"]);
    node.set_key("a", "shop", 2);
    assert_eq!(node.effects(), ["expire a"]);

    node.store(&key("b"), &deregister(AT));
    assert_eq!(node.core.meta.value(&instance(AT).id(0)), None);
}

#[test]
fn an_instance_of_an_older_release_stays_listed_until_a_key_takes_it_over() {
    let mut node = Node::with_keys(&[]);
    let value = r#"{"group":"","service":"shop","instance":"10.0.0.7:80"}"#;
    node.put(instance(AT).id(0), value);
    node.store(&Author::default(), &register("10.0.0.8:80"));
    node.effects();

    node.set_key("a", "shop", 1);
    assert_eq!(node.effects(), ["expire -"]);
    assert_eq!(node.round(), ["probe 10.0.0.7:80"]);

    node.store(&key("a"), &register(AT));
    assert_eq!(node.effects(), ["publish a 10.0.0.7:80", "expire -"]);
    assert_eq!(node.core.meta.value(&instance(AT).id(1)), None);
}

#[test]
fn only_dormant_instances_make_room() {
    let mut node = Node::with_keys(&["a", "b"]);
    node.store(&key("a"), &register(AT));
    for number in 1..limits::NACOS_PERSISTENT_MAX {
        let service = DataInfoId::new(&number.to_string(), "", "");
        node.put(ServiceSettings::id(&service), "{}");
    }
    let (first, second) = (register("host:1"), register("host:2"));
    assert_eq!(node.write(&key("b"), &first), Err(RefusalKind::Busy));

    node.set_key("a", "orders", 1);

    assert_eq!(node.write(&key("b"), &first), Ok(()));
    assert_eq!(node.write(&key("b"), &second), Err(RefusalKind::Busy));
}

#[test]
fn a_disabled_client_stores_nothing() {
    let mut node = Node::with_keys(&[]);
    node.apply(MetaCommand::ClientsOff(vec![OffClient {
        ip: CLIENT,
        publishers: true,
        subscribers: false,
    }]));

    assert_eq!(node.write(&key("a"), &register(AT)), Err(RefusalKind::Denied));
}

#[test]
fn a_check_applies_to_the_instances_of_its_key_unless_an_operator_set_it() {
    let mut node = Node::with_keys(&["a", "b"]);
    node.store(&key("a"), &register("10.0.0.1:80"));
    node.store(&key("b"), &register("10.0.0.2:80"));

    node.store(&key("a"), &http_check("/a"));
    assert_eq!(node.round(), ["probe 10.0.0.1:80/a", "probe 10.0.0.2:80"]);
    node.store(&key("b"), &http_check("/b"));
    assert_eq!(node.round(), ["probe 10.0.0.1:80/a", "probe 10.0.0.2:80/b"]);
    node.store(&operator(), &http_check("/o"));
    assert_eq!(node.round(), ["probe 10.0.0.1:80/o", "probe 10.0.0.2:80/o"]);

    let removal = PersistentUpdate::RemoveSettings(shop());
    assert_eq!(node.write(&key("a"), &removal), Err(RefusalKind::Denied));
    let path = "/o".to_owned();
    let for_older_releases = node.core.meta.service_settings(&shop()).checks;
    assert_eq!(for_older_releases["DEFAULT"], InstanceCheck::Http { path, port: None });
}

#[test]
fn a_threshold_belongs_to_the_key_that_set_it_while_that_may_publish() {
    let mut node = Node::with_keys(&[]);
    node.store(&operator(), &threshold(0.1));
    ["a", "b"].iter().for_each(|name| node.set_key(name, "shop", 1));

    node.store(&key("a"), &threshold(0.5));

    assert_eq!(node.write(&key("b"), &threshold(0.0)), Err(RefusalKind::Denied));
    node.store(&key("b"), &threshold(0.5));
    node.set_key("a", "orders", 1);
    node.store(&key("b"), &threshold(0.25));
    let settings = node.core.meta.service_settings(&shop());
    assert_eq!(settings.protect_threshold, 0.25);
}

#[test]
fn loopback_gets_a_request_only_if_registrant_and_author_are_on_this_host() {
    let mut node = Node::with_keys(&[]);
    for (port, author) in [(1, local_to(1)), (2, local_to(2)), (3, Author::default())] {
        node.store(&author, &register(&format!("127.0.0.1:{port}")));
    }

    node.store(&local_to(1), &http_check("/a"));
    let expected = ["healthy true", "probe 127.0.0.1:1/a", "skip 127.0.0.1:2", "skip 127.0.0.1:3"];
    assert_eq!(node.round(), expected);
    node.store(&Author::default(), &http_check("/a"));
    assert_eq!(node.round(), ["healthy true", "probe 127.0.0.1:1"]);
}

#[test]
fn failed_probes_make_an_instance_unhealthy_until_they_are_turned_off() {
    let mut node = Node::with_keys(&[]);
    node.store(&Author::default(), &register(AT));

    for _ in 0..limits::NACOS_HEALTH_CHECK_THRESHOLD {
        assert_eq!(node.round(), ["probe 10.0.0.7:80"]);
    }

    assert_eq!(node.effects(), ["healthy false"]);
    node.store(&Author::default(), &check(InstanceCheck::None));
    assert_eq!(node.round(), ["healthy true"]);
}

#[test]
fn a_replaced_state_keeps_an_instance_that_has_another_id_there() {
    for numbers in [[0, 1], [1, 0]] {
        let [mut node, other] = numbers.map(|number| {
            let mut node = Node::with_keys(&[]);
            node.store(&Author::default(), &register("unchanged:80"));
            node.put(instance(AT).id(number), &instance(AT).value(None::<&Author>));
            node
        });
        node.effects();

        node.listing.on_replaced(&node.core.meta, &other.core.meta);
        node.listing.advance(&other.core);

        let effects = node.effects();
        assert_eq!(effects.last().expect("a change"), "publish - 10.0.0.7:80");
        assert!(!effects.concat().contains("unchanged"));
    }
}

#[test]
fn a_deregistration_without_a_cluster_finds_the_own_instance_at_its_address_in_any_cluster() {
    let mut node = Node::with_keys(&["a", "b"]);
    for address in [AT, "110.0.0.7:80", "10.0.0.7:8080"] {
        let mut persistent = instance(address);
        persistent.instance.cluster = "east".to_owned();
        node.store(&key("a"), &PersistentUpdate::Register(persistent));
    }
    node.effects();
    let mut of_other_service = instance(AT);
    of_other_service.service.name = "cart".to_owned();

    node.store(&operator(), &PersistentUpdate::Deregister(of_other_service));
    assert_eq!(node.write(&key("b"), &deregister(AT)), Err(RefusalKind::Denied));
    assert!(node.effects().is_empty());

    node.store(&key("a"), &deregister(AT));
    assert_eq!(node.effects(), ["unpublish a"]);
}

fn in_cluster(cluster: &str) -> PersistentInstance {
    let mut persistent = instance(AT);
    persistent.instance.cluster = cluster.to_owned();
    persistent
}

fn stored_clusters(node: &Node) -> Vec<String> {
    let ids = node.core.meta.values_in(PersistentInstance::STORAGE_GROUP);
    let clusters = ids.filter_map(|(id, _)| id.data_id().split('#').nth(2));
    let mut clusters: Vec<_> = clusters.map(str::to_owned).collect();
    clusters.sort();
    clusters
}

#[test]
fn a_registration_in_another_cluster_replaces_only_the_own_instance_and_leaves_no_gap() {
    let mut node = Node::with_keys(&["a", "b"]);
    node.store(&key("a"), &PersistentUpdate::Register(in_cluster("east")));
    node.store(&key("b"), &PersistentUpdate::Register(in_cluster("north")));
    node.effects();

    node.store(&key("a"), &register(AT));

    assert_eq!(node.effects(), ["publish a 10.0.0.7:80", "expire a"]);
    assert_eq!(stored_clusters(&node), ["DEFAULT", "north"]);
    node.store(&key("a"), &PersistentUpdate::Deregister(in_cluster("north")));
    assert_eq!(node.effects(), ["unpublish a"]);
}

#[test]
fn an_address_that_an_older_release_stored_in_several_clusters_stays_until_its_next_write() {
    for (change, left) in [
        (PersistentUpdate::Register(in_cluster("east")), &["east"][..]),
        (PersistentUpdate::Deregister(in_cluster("east")), &[]),
    ] {
        let mut node = Node::with_keys(&[]);
        for stored in ["east", "north", "west"].map(in_cluster) {
            node.put(stored.id(0), &stored.value(None::<&Author>));
        }
        assert_eq!(node.effects().len(), 3);

        node.store(&Author::default(), &change);

        assert_eq!(stored_clusters(&node), left);
    }
}

#[test]
fn concurrent_registrations_in_two_clusters_leave_one_instance() {
    for clusters in [["east", "west"], ["west", "east"]] {
        let mut node = Node::with_keys(&["a"]);
        let mut open = Vec::from(clusters.map(|it| PersistentUpdate::Register(in_cluster(it))));

        for _ in 0..8 {
            let steps: Vec<_> = open.iter().map(|it| node.step(&key("a"), it)).collect();
            let mut steps = steps.into_iter();
            open.retain(|_| match steps.next().unwrap().unwrap() {
                WriteStep::Prepare(command) => {
                    drop(node.core.meta.apply(command));
                    true
                }
                WriteStep::Finish(command) => node.core.meta.apply(command).is_err(),
                WriteStep::Done => false,
            });
            assert!(!stored_clusters(&node).is_empty());
        }

        assert_eq!((open.len(), stored_clusters(&node).len()), (0, 1));
    }
}

#[test]
fn many_instances_are_reloaded_in_slices_and_none_is_missed() {
    let (mut node, count) = (Node::with_keys(&["a"]), 3 * limits::STORED_RELOAD_SLICE_MAX);
    let finish = |node: &mut Node| {
        while node.listing.is_busy() {
            node.listing.advance(&node.core);
        }
        node.effects().len()
    };
    (1..=count).for_each(|port| node.store(&key("a"), &register(&format!("host:{port}"))));
    assert_eq!(node.core.meta.ids_at_address(&instance("host:1")).count(), 1);
    node.set_key("b", "shop", 1);
    assert!(!node.listing.is_busy());
    node.set_key("a", "orders", 1);
    assert_eq!(finish(&mut node), 2 * count);

    // The key returns when a reload has passed some of its instances.
    node.set_key("c", "shop", 1);
    node.set_key("a", "shop", 1);

    assert_eq!(node.effects().len(), count / 3);
    assert_eq!(finish(&mut node), count / 3 * 2);
    let before = std::mem::take(&mut node.core.meta);
    node.listing.on_replaced(&before, &node.core.meta);
    assert_eq!(finish(&mut node), count);
    assert!(node.listing.is_empty());
}

#[test]
fn a_change_of_health_fits_in_a_full_quota() {
    let (mut node, author) = (Node::default(), Author::default());
    node.store(&author, &register(AT));
    let filler = "x".repeat(crate::limits::NACOS_PERSISTENT_BYTES_MAX / 90 * 96);
    node.put(DataInfoId::new("filler", "", "NACOS_NAMESPACE"), &filler);

    assert_eq!(node.write(&author, &register(&format!("{AT}?k=v"))), Err(RefusalKind::Busy));
    node.store(&author, &register(&format!("{AT}?nacos.healthy=false")));
    node.store(&author, &register(AT));
}
