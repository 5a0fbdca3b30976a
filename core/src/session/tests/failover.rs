//! Failover to other data centers: which instances Nacos and JSON consumers get, and under which versions.

mod unseen;

use std::time::Duration;

use rollcall_meta_core::centers::{Center, CenterOptions};
use rollcall_meta_core::{MetaCommand, Switch};
use rollcall_protocol::json::JsonList;
use rollcall_protocol::model::names::{ConnectId, Scope};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::{InstanceFilter, ServiceSettings, ref_time};
use serde_json::Value;

use super::node::{TestSessionNode, ZONE, registration_info, service};
use super::overrides::offline;
use crate::limits;
use crate::query::topic::FOLLOWER_ZONE;
use crate::session::core_message::{Barrier, BarrierKind, BarrierResult, ListLookup, Projection};
use crate::session::request::ClientRequest;
use crate::session::{CenterList, CenterListState, ClosedBy, EmptyStart, Event, SessionOptions};

const SOON: Duration = Duration::from_millis(50);

/// A node with a Nacos and a JSON consumer of the service `s`.
struct Site {
    node: TestSessionNode,
    consumers: [ConnectId; 2],
    provider: ConnectId,
    /// The last `lastRefTime` and the last version that they received.
    times: [u64; 2],
}

impl Site {
    fn new(cores: u16, centers: &[&str]) -> Self {
        Self::on(TestSessionNode::new(cores), centers)
    }

    fn on(mut node: TestSessionNode, centers: &[&str]) -> Self {
        let (consumers, provider) = ([node.open(0), node.open(node.count() - 1)], node.open(0));
        let mut site = Self { node, consumers, provider, times: [0; 2] };
        for (center, rank) in centers.iter().zip(1..) {
            site.set(center, CenterOptions { failover: vec!["s".into()], rank, is_paused: false });
        }
        site
    }

    fn set(&mut self, center: &str, options: CenterOptions) {
        let data_info_id = Center::id(center);
        let stored = self.node.session(0).settings().provided(&data_info_id);
        let version = stored.map_or(1, |it| it.version + 1);
        let value = Center { options, ..Center::new(center.into(), vec!["a:1".into()]) }.value();
        self.apply(&MetaCommand::Put { data_info_id, version, value });
    }

    fn apply(&mut self, command: &MetaCommand) {
        self.node.send_to_all(|| Event::Meta(command.clone()));
        self.node.advance(SOON);
    }

    fn subscribe(&mut self) {
        let filter = InstanceFilter { clusters: "".into(), only_healthy: false, is_grouped: false };
        let [info, other] = ["nacos", "json"].map(|id| registration_info("s", id, 1, ZONE));
        let nacos = ClientRequest::Instances { info, filter, registers: true };
        self.node.request(self.consumers[0], nacos);
        self.node.request(self.consumers[1], ClientRequest::Json { info: other, registers: true });
        self.node.advance(SOON);
    }

    fn publish(&mut self, version: i64, text: &str) {
        self.node.publish(self.provider, "s", version, text);
        self.node.advance(SOON);
    }

    fn unpublish(&mut self, version: i64) {
        self.node.unpublish(self.provider, "s", version);
        self.node.advance(SOON);
    }

    fn deliver(&mut self, center: &str, version: u64, is_current: bool, texts: &[&str]) {
        let state = if is_current { CenterListState::Current } else { CenterListState::LastKnown };
        self.report(center, version, state, texts);
    }

    fn report(&mut self, center: &str, version: u64, state: CenterListState, texts: &[&str]) {
        let list = CenterList {
            center: center.into(),
            data_info_id: service("s"),
            version: DatumVersion::new(version),
            zones: vec![("there".to_owned(), texts.iter().copied().collect())],
            nacos_zones: None,
            state,
        };
        self.node.send(self.node.session(0).home(&service("s")).0, Event::FromCenter(list));
        self.node.advance(SOON);
    }

    /// The JSON list that a lookup gets while pushes are stopped.
    fn pinned(&mut self) -> Option<String> {
        let lookup = ListLookup {
            projection: Projection::Json,
            peer: "10.0.0.9:1".parse().unwrap(),
            app: "".into(),
            is_refresh: false,
            is_pinned: true,
        };
        let kind = BarrierKind::Lookup(Box::new(lookup));
        self.node.send(0, Event::Barrier(Barrier { number: 1, service: service("s"), kind }));
        self.node.advance(SOON);
        match self.node.barriers.pop().unwrap() {
            BarrierResult::Pinned(list) => Some(json_hosts(&list.body)),
            _ => None,
        }
    }

    /// The lists since the last call, as `host@center` of each usable instance. Both consumers must
    /// have got the same ones, with rising times.
    fn lists(&mut self) -> Vec<String> {
        let mut lists = [Vec::new(), Vec::new()];
        for (connection, push) in std::mem::take(&mut self.node.json_pushes) {
            let index = usize::from(connection == self.consumers[1]);
            let (time, list) = match index {
                0 => (ref_time::read(&push.body).unwrap(), nacos_hosts(&push.body)),
                _ => (push.version.number(), json_hosts(&push.body)),
            };
            assert!(time > self.times[index] || self.times[index] == 0, "{list} at {time}");
            self.times[index] = time;
            lists[index].push(list);
        }
        let [mut nacos, mut json] = lists;
        [&mut nacos, &mut json].into_iter().for_each(Vec::dedup);
        assert_eq!(nacos, json);
        nacos
    }

    fn followed(&self) -> Vec<&str> {
        self.node.followed.iter().map(|(center, _)| &**center).collect()
    }
}

fn nacos_hosts(body: &[u8]) -> String {
    let list: Value = serde_json::from_slice(&body[..body.len() - 1]).unwrap();
    let hosts = list["hosts"].as_array().unwrap().iter().filter(|it| it["healthy"] == true);
    let hosts = hosts.map(|it| match it["metadata"]["rollcall.center"].as_str() {
        Some(center) => format!("{}@{center}", it["ip"].as_str().unwrap()),
        None => it["ip"].as_str().unwrap().to_owned(),
    });
    Vec::from_iter(hosts).join(" ")
}

fn json_hosts(body: &[u8]) -> String {
    let providers = JsonList::decode(body).unwrap().providers.into_iter();
    let hosts = providers.map(|it| it.value.replace(":1?rollcall.center=", "@").replace(":1", ""));
    Vec::from_iter(hosts).join(" ")
}

/// A site whose consumers have the local instance `a`, while the west has `w`.
fn serving(cores: u16) -> Site {
    let mut site = Site::new(cores, &["west"]);
    site.publish(1, "a:1");
    site.subscribe();
    site.deliver("west", 70, true, &["w:1"]);
    assert_eq!(site.lists(), ["a"]);
    site
}

#[test]
fn consumers_go_to_the_other_center_and_return_without_an_empty_list() {
    for cores in [1, 2, 3] {
        let mut site = serving(cores);
        let bolt = site.node.open(0);
        site.node.subscribe(bolt, "s", "follower");

        site.deliver("west", 71, true, &["w:1", "x:1"]);
        assert_eq!(site.lists(), [""; 0], "a remote change costs local consumers nothing");
        site.node.settle();
        site.unpublish(2);
        assert_eq!(site.lists(), ["w@west x@west"]);
        assert_eq!(site.node.stats().services_failed_over, 1);
        site.deliver("west", 72, true, &["x:1"]);
        assert_eq!(site.lists(), ["x@west"]);
        let bolt_lists = site.node.delivered();
        assert!(!bolt_lists.is_empty() && bolt_lists.iter().all(|it| it.zones.is_empty()));
        site.publish(3, "b:1");

        assert_eq!(site.lists(), ["b"]);
        let stats = site.node.stats();
        assert_eq!((stats.services_failed_over, stats.failovers), (0, 1));
    }
}

#[test]
fn the_first_list_of_a_service_that_only_runs_elsewhere_has_its_instances_and_a_real_version() {
    let mut site = Site::new(2, &["west"]);
    site.subscribe();
    assert_eq!(site.lists(), [""; 0]);

    site.deliver("west", 70, true, &["w:1"]);

    assert_eq!(site.lists(), ["w@west"]);
    assert!(DatumVersion::new(site.times[1]).issued_ms().is_some());
}

#[test]
fn unhealthy_disabled_and_offline_instances_do_not_count_on_either_side() {
    let mut site = serving(2);
    let settings = ServiceSettings { protect_threshold: 0.9, ..ServiceSettings::default() };
    let data_info_id = ServiceSettings::id(&service("s"));
    site.apply(&MetaCommand::Put { data_info_id, version: 1, value: settings.value() });
    site.lists();

    for (version, state) in [(2, "nacos.healthy=false"), (4, "nacos.enabled=false")] {
        site.publish(version, &format!("a:1?{state}"));
        site.publish(version + 1, "a:1");
        assert_eq!(site.lists(), ["w@west", "a"]);
    }
    site.deliver("west", 71, true, &["w:1", "x:1"]);
    for (address, expected) in [("a:1", "w@west x@west"), ("w:1", "x@west"), ("x:1", "")] {
        site.apply(&offline(address));
        assert_eq!(site.lists(), [expected]);
    }
}

#[test]
fn the_first_center_with_instances_is_used_and_a_current_list_before_a_last_known_one() {
    let mut site = Site::new(1, &["west", "north"]);
    site.subscribe();
    site.deliver("north", 60, true, &["n:1"]);
    assert_eq!(site.lists(), [""; 0], "the preferred center has yet to answer");

    for (center, version, is_current, texts, expected) in [
        ("west", 70, true, &["w:1"][..], "w@west"),
        ("west", 70, false, &["w:1"], "n@north"),
        ("north", 61, true, &[], "w@west"),
        ("west", 71, true, &[], ""),
    ] {
        site.deliver(center, version, is_current, texts);
        assert_eq!(site.lists(), [expected]);
    }
}

#[test]
fn a_change_of_the_options_applies_to_running_consumers() {
    let mut site = Site::new(2, &[]);
    site.set("west", CenterOptions { failover: vec!["other".into()], ..CenterOptions::default() });
    site.subscribe();
    assert_eq!((site.lists(), site.followed()), (vec![String::new()], vec![]));
    let all = CenterOptions { failover: vec!["*".into()], ..CenterOptions::default() };

    site.set("west", all.clone());
    site.deliver("west", 70, true, &["w:1"]);
    assert_eq!(site.lists(), ["w@west"]);
    site.set("west", CenterOptions { is_paused: true, ..all });

    assert_eq!((site.lists(), site.followed()), (vec![String::new()], vec![]));
}

#[test]
fn a_remote_list_is_followed_until_neither_a_failover_nor_a_bolt_subscriber_needs_it() {
    for bolt_leaves_first in [false, true] {
        let mut site = serving(1);
        let bolt = site.node.open(0);
        site.node.subscribe_in(Scope::Global, ZONE, bolt, "s", "global");
        site.node.settle();

        if bolt_leaves_first {
            site.node.close(bolt, ClosedBy::Client);
        } else {
            site.set("west", CenterOptions::default());
        }
        site.node.advance(2 * limits::IDLE_INTEREST_TTL);
        assert_eq!(site.followed(), ["west"]);
        for connection in site.consumers.into_iter().chain((!bolt_leaves_first).then_some(bolt)) {
            site.node.close(connection, ClosedBy::Client);
        }
        site.node.advance(2 * limits::IDLE_INTEREST_TTL);

        assert_eq!(site.followed(), [""; 0]);
    }
}

#[test]
fn after_a_start_without_a_journal_an_unknown_service_waits_for_its_providers() {
    for returns in [false, true] {
        let (at_ms, return_grace) = (TestSessionNode::new(1).now.wall_ms, Duration::from_secs(40));
        let empty_start = Some(EmptyStart { at_ms, return_grace });
        let options = SessionOptions { empty_start, ..SessionOptions::default() };
        let mut site = Site::on(TestSessionNode::with_options(1, &options), &["west"]);
        site.subscribe();
        site.deliver("west", 70, true, &["w:1"]);

        site.node.advance(return_grace - Duration::from_secs(1));
        assert_eq!(site.lists(), [""]);
        assert_eq!(site.node.version("s"), DatumVersion::UNKNOWN.wire(), "consumers ignore it");
        if returns {
            site.publish(1, "a:1");
        }
        site.node.advance(Duration::from_secs(2));

        assert_eq!(site.lists(), [if returns { "a" } else { "w@west" }]);
    }
}

#[test]
fn a_lookup_gets_the_remote_list_while_pushes_are_stopped() {
    let mut site = serving(1);
    site.unpublish(2);
    site.apply(&MetaCommand::SetSwitch { switch: Switch::StopPush, on: true, version: 1 });
    site.deliver("west", 71, true, &["x:1"]);

    assert_eq!(site.pinned().unwrap(), "w@west");
}

#[test]
fn a_remote_version_without_a_change_renews_nothing() {
    let mut site = serving(1);
    site.unpublish(2);
    let version = site.node.version("s");

    site.deliver("west", 71, true, &["w:1"]);

    assert_eq!(site.node.version("s"), version);
}

#[test]
fn a_version_that_had_remote_instances_is_not_served_without_them() {
    for is_paused in [false, true] {
        let mut site = serving(1);
        site.unpublish(2);
        site.lists();
        site.consumers.into_iter().for_each(|it| site.node.close(it, ClosedBy::Client));
        site.node.advance(2 * limits::IDLE_INTEREST_TTL);
        let failover = vec!["s".into()];
        site.set("west", CenterOptions { failover, rank: 1, is_paused });

        site.consumers = [(); 2].map(|()| site.node.open(0));
        site.subscribe();
        site.deliver("west", 71, true, &[]);

        assert_eq!(site.lists(), [""]);
    }
}

#[test]
fn an_empty_list_gets_a_version_because_another_process_may_have_served_remote_instances() {
    let mut site = Site::new(1, &["west"]);
    site.publish(1, "a:1");
    site.unpublish(2);
    let version = site.node.version("s");
    site.subscribe();

    site.node.advance(2 * limits::FAILOVER_ANSWER_TIMEOUT);
    assert_eq!(site.lists(), [""; 0], "it would replace the remote list that a consumer holds");
    site.deliver("west", 70, true, &[]);

    assert_eq!(site.node.json_pushes.len(), 2);
    assert_eq!(site.lists(), [""]);
    assert!(site.times[1] > version.cast_unsigned());
}

#[test]
fn instances_that_only_the_remote_threshold_keeps_are_for_bolt_subscribers() {
    let mut site = serving(1);
    let [follower, global] = [(); 2].map(|()| site.node.open(0));
    let settings = ServiceSettings { protect_threshold: 0.5, ..ServiceSettings::default() };
    let data_info_id = ServiceSettings::id(&service("s"));
    site.apply(&MetaCommand::Put { data_info_id, version: 1, value: settings.value() });
    site.deliver("west", 71, true, &["w:1?nacos.healthy=false"]);
    site.publish(2, "a:1?nacos.healthy=false");

    site.node.subscribe_in(Scope::Zone, FOLLOWER_ZONE, follower, "s", "follower");
    assert_eq!(site.node.delivered()[0].texts(), ["a:1?nacos.healthy=false"]);
    site.node.subscribe_in(Scope::Global, ZONE, global, "s", "global");
    site.node.settle();
    site.deliver("west", 71, true, &["w:1?nacos.healthy=false"]);

    assert_eq!(site.node.delivered()[0].zones["there"], ["w:1"]);
    assert_eq!(site.lists().pop().unwrap(), "a");
}

#[test]
fn a_service_that_gets_its_first_version_does_not_wait_for_a_silent_center_again() {
    let mut site = Site::new(1, &["west", "north"]);
    site.subscribe();
    site.deliver("north", 60, true, &["n:1"]);

    site.node.advance(limits::FAILOVER_ANSWER_TIMEOUT);

    assert_eq!(site.lists(), ["n@north"]);
}

#[test]
fn a_first_list_has_a_later_millisecond_than_the_version_that_another_node_has_served() {
    let mut site = Site::new(1, &["west"]);
    site.node.publish(site.provider, "s", 1, "a:1");
    site.node.unpublish(site.provider, "s", 2);
    let served = DatumVersion::new(site.node.version("s").cast_unsigned());
    // Versions are ahead of the clock, as after a restart.
    site.node.now.wall_ms -= 10_000;
    site.subscribe();

    site.deliver("west", 70, true, &["w:1"]);

    let latest = site.node.json_pushes.iter().rev().find(|it| it.0 == site.consumers[0]);
    assert!(latest.unwrap().1.version.issued_ms() > served.issued_ms());
}
