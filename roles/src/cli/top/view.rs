//! Computes the texts that `rollcall top` shows from two samples, independently of how they are
//! drawn.

use rollcall_base::admin_api::cluster::{NodeLoad, NodeStatus};
use rollcall_base::admin_api::services::BusyService;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::http::params::data_info_id;
use rollcall_cluster::stats::Stats;
use rollcall_console::{STAGES, figures};
use rollcall_core::query::contains_ignoring_case;
use rollcall_protocol::model::names::DataInfoId;

use super::sample::TopSample;
use crate::cli::status::ClusterStatus;

/// The options that the user sets with keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TopOptions {
    /// The id of the node whose load is shown, or `None` for the queried node.
    pub(super) node: Option<String>,
    /// Shows only services whose names contain this text.
    pub(super) search: String,
    /// Whether the user is typing that text.
    pub(super) is_typing: bool,
    pub(super) order: SortOrder,
}

/// The sort order of services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SortOrder {
    #[default]
    Changes,
    Publishers,
    Subscribers,
    Name,
}

impl SortOrder {
    /// The next order, wrapping around at the end.
    pub(super) fn next(self) -> Self {
        match self {
            Self::Changes => Self::Publishers,
            Self::Publishers => Self::Subscribers,
            Self::Subscribers => Self::Name,
            Self::Name => Self::Changes,
        }
    }

    fn sort(self, services: &mut [&BusyService]) {
        match self {
            // The node returns them in this order.
            Self::Changes => {}
            Self::Publishers => services.sort_by_key(|it| std::cmp::Reverse(it.publishers)),
            Self::Subscribers => services.sort_by_key(|it| std::cmp::Reverse(it.subscribers)),
            Self::Name => services.sort_by(|one, other| one.data_info_id.cmp(&other.data_info_id)),
        }
    }
}

/// The content of one screen.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct TopView {
    /// The name of the displayed node.
    pub(super) title: String,
    pub(super) about: String,
    /// The reasons why the cluster is degraded.
    pub(super) faults: Vec<String>,
    /// The node's counters: label, value and rate.
    pub(super) counts: Vec<[String; 3]>,
    /// The memory use by purpose, largest first.
    pub(super) memory: String,
    /// The period that the latencies cover.
    pub(super) latency_period: String,
    /// The push latencies: stage, median and 99th percentile.
    pub(super) latency: Vec<[String; 3]>,
    /// The utilization of each core, from 0 to 1.
    pub(super) cores: Vec<f64>,
    pub(super) nodes: Vec<NodeRow>,
    pub(super) order: SortOrder,
    pub(super) services: Vec<[String; 5]>,
    /// The key help; empty in text output.
    pub(super) keys: String,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NodeRow {
    pub(super) cells: [String; 7],
    /// Whether this is the node whose load is shown.
    pub(super) is_selected: bool,
    pub(super) is_unhealthy: bool,
}

impl TopView {
    /// The view of `now`, with rates since `before`. If `before` is missing, or from another node
    /// or an earlier incarnation, rates cover the time since the node started.
    pub(super) fn new(
        before: Option<&TopSample>,
        now: &TopSample,
        options: &TopOptions,
        last_error: Option<&StatusError>,
    ) -> Self {
        let is_earlier = |it: &&TopSample| it.node == now.node && it.load.up_ms < now.load.up_ms;
        let before = before.filter(is_earlier).map(|before| &before.load);
        let interval = StatsInterval::new(before, &now.load);
        let mut faults = now.status.faults();
        faults.extend(last_error.map(|error| format!("showing stale data: {error}")));
        let nodes = &now.status.nodes;
        let selected = now.node.as_deref().or(now.status.node.as_deref());
        Self {
            title: title(&now.status, selected),
            about: format!("up {}", figures::span(now.load.up_ms)),
            faults,
            counts: interval.counts(now.load.resident_bytes),
            memory: interval.memory(now.load.resident_bytes),
            latency_period: match before {
                Some(_) => format!("last {:.0} s", interval.seconds),
                None => "since start".to_owned(),
            },
            latency: interval.latency(),
            cores: interval.cores(&now.load),
            nodes: match now.status.cluster {
                // The nodes that are down come first, because a short terminal cuts the table.
                Some(_) => (now.status.absent.iter().chain(nodes))
                    .map(|it| node(&now.status, it, selected))
                    .collect(),
                None => Vec::new(),
            },
            order: options.order,
            services: services(now, options),
            keys: keys(options, nodes.len() > 1),
        }
    }
}

/// The counters of a node at two moments.
struct StatsInterval {
    then: Stats,
    now: Stats,
    /// The CPU time of each core at the earlier moment.
    cpu_ms: Vec<u64>,
    seconds: f64,
}

impl StatsInterval {
    fn new(before: Option<&NodeLoad>, now: &NodeLoad) -> Self {
        let nothing = NodeLoad::default();
        let before = before.unwrap_or(&nothing);
        let sum = |load: &NodeLoad| {
            let mut sum = Stats::default();
            load.cores.iter().for_each(|core| sum.add(core));
            sum
        };
        Self {
            then: sum(before),
            now: sum(now),
            cpu_ms: before.cores.iter().map(|core| core.cpu_ms).collect(),
            seconds: now.up_ms.saturating_sub(before.up_ms).max(1) as f64 / 1_000.0,
        }
    }

    /// A counter's rate per second.
    fn rate(&self, counted: impl Fn(&Stats) -> u64) -> String {
        let count = counted(&self.now).saturating_sub(counted(&self.then));
        format!("{}/s", figures::rate(count as f64 / self.seconds))
    }

    fn counts(&self, resident_bytes: u64) -> Vec<[String; 3]> {
        let now = &self.now;
        let count = |name: &str, count, rate| [name.to_owned(), figures::count(count), rate];
        let published = self.rate(|it| it.requests_publish.saturating_add(it.requests_unpublish));
        let subscribed =
            self.rate(|it| it.requests_subscribe.saturating_add(it.requests_unsubscribe));
        let dns_queries = |it: &Stats| it.dns_answered.saturating_add(it.dns_truncated);
        let mut counts = vec![
            count("Bolt clients", now.connections_bolt, String::new()),
            count("Nacos clients", now.connections_nacos, String::new()),
            count("Publishers", now.publishers, format!("{published} registrations")),
            count("Subscribers", now.subscribers, format!("{subscribed} subscriptions")),
            count("Services", now.datums, format!("{} changes", self.rate(|it| it.datum_versions))),
            count(
                "In flight",
                now.pushes_in_flight,
                format!("{} pushes", self.rate(|it| it.pushes_sent)),
            ),
        ];
        if now.connections_v1 > 0 {
            counts.insert(2, count("/v1 clients", now.connections_v1, String::new()));
        }
        if dns_queries(now) > 0 {
            let queries = format!("{} queries", self.rate(dns_queries));
            counts.push(count("DNS names", now.dns_names, queries));
        }
        counts.push([
            "Memory".to_owned(),
            figures::bytes(resident_bytes),
            format!("{} registered", figures::bytes(now.published_bytes)),
        ]);
        counts
    }

    fn memory(&self, resident_bytes: u64) -> String {
        let mut kinds: Vec<_> = self.now.memory().collect();
        let accounted = kinds.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        kinds.push(("other", resident_bytes.saturating_sub(accounted)));
        kinds.retain(|(_, bytes)| *bytes > 0);
        kinds.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        let parts = kinds.iter().map(|(kind, bytes)| format!("{kind} {}", figures::bytes(*bytes)));
        parts.collect::<Vec<_>>().join(", ")
    }

    fn latency(&self) -> Vec<[String; 3]> {
        let stages = STAGES.iter().map(|(name, stage)| {
            let times = stage(&self.now).since(stage(&self.then));
            let [half, most] = [0.5, 0.99]
                .map(|part| times.quantile(part).map_or_else(|| "–".to_owned(), figures::latency));
            [(*name).to_owned(), half, most]
        });
        stages.collect()
    }

    fn cores(&self, now: &NodeLoad) -> Vec<f64> {
        let before = self.cpu_ms.iter().copied().chain(std::iter::repeat(0));
        let worked = now.cores.iter().zip(before).map(|(core, before)| {
            let seconds = core.cpu_ms.saturating_sub(before) as f64 / 1_000.0;
            (seconds / self.seconds).min(1.0)
        });
        worked.collect()
    }
}

fn title(status: &ClusterStatus, selected: Option<&str>) -> String {
    let node = status.nodes.iter().find(|it| Some(&*it.id) == selected);
    match (&status.cluster, node) {
        (Some(cluster), Some(node)) => format!("{} in cluster {cluster}", node.label()),
        (Some(cluster), None) => cluster.clone(),
        (None, _) => "standalone node".to_owned(),
    }
}

fn node(status: &ClusterStatus, node: &NodeStatus, selected: Option<&str>) -> NodeRow {
    let held = node.slots.as_ref();
    let counts = node.counts.as_ref();
    let count = |number: Option<u64>| number.map_or_else(|| "–".to_owned(), figures::count);
    let state = match (node.state.as_str(), held) {
        (state, _) if state != "up" => state,
        (_, Some(held)) if held.leaving && held.total() > 0 => "draining",
        (_, Some(held)) if held.leaving => "drained",
        _ => status.raft_role(node),
    };
    let state = match status.raft_role(node) {
        "leader" if node.state != "up" => format!("leader, {state}"),
        _ => state.to_owned(),
    };
    NodeRow {
        cells: [
            node.label(),
            state,
            count(held.map(|held| held.owned)),
            count(held.map(|held| held.copied)),
            count(counts.map(|counts| counts.clients)),
            count(counts.map(|counts| counts.publishers)),
            count(counts.map(|counts| counts.subscribers)),
        ],
        is_selected: Some(&*node.id) == selected,
        is_unhealthy: node.state != "up",
    }
}

fn services(now: &TopSample, options: &TopOptions) -> Vec<[String; 5]> {
    let all = now.busiest.services.iter();
    let mut matching: Vec<_> = all
        .filter(|it| contains_ignoring_case(&name_of(&it.data_info_id), &options.search))
        .collect();
    options.order.sort(&mut matching);
    let rows = matching.into_iter().map(|it| {
        [
            name_of(&it.data_info_id),
            figures::rate(it.changes_per_second),
            figures::count(it.publishers),
            figures::count(it.subscribers),
            figures::ago(it.changed_ms_ago, 0),
        ]
    });
    rows.collect()
}

/// A service's name, with its group and tenant unless they are the defaults.
fn name_of(id: &str) -> String {
    let Ok(id) = data_info_id("id", id) else {
        return id.to_owned();
    };
    let usual = DataInfoId::new("", "", "");
    let mut name = id.data_id().to_owned();
    let others = [(id.group(), usual.group()), (id.instance_id(), usual.instance_id())];
    for (part, _) in others.iter().filter(|(part, usual)| part != usual) {
        name.push_str(&format!(" ({part})"));
    }
    name
}

fn keys(options: &TopOptions, has_others: bool) -> String {
    if options.is_typing {
        return format!("Search services: “{}”   Enter: apply   Esc: clear", options.search);
    }
    let by = match options.order.next() {
        SortOrder::Changes => "changes",
        SortOrder::Publishers => "publishers",
        SortOrder::Subscribers => "subscribers",
        SortOrder::Name => "name",
    };
    let next = if has_others { "   n: next node" } else { "" };
    let named = match &*options.search {
        "" => "/: search".to_owned(),
        named => format!("/: search (“{named}”)"),
    };
    format!("q: quit   s: sort by {by}   {named}{next}")
}

#[cfg(test)]
pub(super) mod tests {
    use rollcall_base::admin_api::services::BusiestServices;
    use serde_json::json;

    use super::*;
    use crate::cli::status::tests::status_with;

    /// A sample from a two-node cluster after `seconds` of uptime, in which only the second core
    /// has counted anything.
    pub(in crate::cli::top) fn facts(seconds: u64, counted: u64) -> TopSample {
        let counts = json!({"clients": 3, "publishers": 2, "subscribers": 1});
        let status = json!({"node": "01", "healthy": false, "faults": ["node n2 (b:1) is not responding"], "leader": "02",
            "raft": {"term": 1, "written": 1, "applied": 1, "voters": ["01", "02"], "addresses": {}}, "nodes": [
            {"id": "01", "name": "n1", "state": "up", "address": "a:1", "roles": "session,data,meta", "version": "1", "counts": counts,
                "slots": {"owned": 8192, "copied": 8192, "leaving": false}},
            {"id": "02", "name": "n2", "state": "unresponsive", "address": "b:1", "roles": "meta", "version": "1", "leads": true, "counts": null}]});
        let mut busy = Stats {
            cpu_ms: counted * 5,
            requests_publish: counted,
            connections_bolt: 3,
            publishers: 1_234,
            memory_publishers: 15 << 20,
            ..Stats::default()
        };
        (0..counted).for_each(|_| busy.push_total.record(900_000));
        let service = |name: &str, changes_per_second, publishers| BusyService {
            data_info_id: format!("{name}#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP"),
            changes_per_second,
            changed_ms_ago: 2_500,
            publishers,
            subscribers: 7,
        };
        TopSample {
            status: status_with(status),
            node: None,
            load: NodeLoad {
                up_ms: seconds * 1_000,
                resident_bytes: 20 << 20,
                cores: vec![Stats::default(), busy],
            },
            busiest: BusiestServices {
                services: vec![
                    service("com.example.Orders", 12.5, 3),
                    service("com.example.Search", 0.0, 40),
                ],
                silent: Vec::new(),
            },
        }
    }

    fn row<'a>(rows: &'a [[String; 3]], name: &str) -> &'a [String; 3] {
        let row = rows.iter().find(|row| row[0] == name);
        row.unwrap_or_else(|| panic!("no {name} in {rows:?}"))
    }

    #[test]
    fn rates_cover_the_time_between_two_samples() {
        let (before, now) = (facts(10, 100), facts(12, 300));

        let view = TopView::new(Some(&before), &now, &TopOptions::default(), None);

        assert_eq!(row(&view.counts, "Publishers")[1..], ["1,234", "100/s registrations"]);
        assert_eq!(row(&view.latency, STAGES[4].0)[1..], ["1 ms", "1 ms"]);
        assert_eq!(row(&view.latency, STAGES[2].0)[1..], ["–", "–"]);
        assert_eq!(view.cores, [0.0, 0.5]);
        assert_eq!((&*view.title, &*view.latency_period), ("n1 (a:1) in cluster prod", "last 2 s"));
    }

    #[test]
    fn after_a_restart_all_since_the_start_counts() {
        let (before, now) = (facts(60, 5_000), facts(10, 100));

        let view = TopView::new(Some(&before), &now, &TopOptions::default(), None);

        assert_eq!(row(&view.counts, "Publishers")[2], "10/s registrations");
        assert_eq!(view.latency_period, "since start");
    }

    #[test]
    fn services_are_sorted_and_searched() {
        let now = facts(10, 1);
        let names = |order, named: &str| {
            let named = named.to_owned();
            let options = TopOptions { order, search: named, ..TopOptions::default() };
            let view = TopView::new(None, &now, &options, None);
            view.services.into_iter().map(|row| row[0].clone()).collect::<Vec<_>>()
        };

        let [orders, search] = ["com.example.Orders", "com.example.Search"];
        assert_eq!(names(SortOrder::Changes, ""), [orders, search]);
        assert_eq!(names(SortOrder::Publishers, ""), [search, orders]);
        assert_eq!(names(SortOrder::Name, "order"), [orders]);
    }

    #[test]
    fn an_unresponsive_node_is_marked_and_node_selection_wraps() {
        let now = facts(10, 1);

        let view = TopView::new(None, &now, &TopOptions::default(), None);

        assert!(view.nodes[0].is_selected && view.nodes[1].is_unhealthy);
        let second = now.node_after(None);
        assert_eq!(second.as_deref(), Some("02"));
        assert_eq!(now.node_after(second.as_deref()).as_deref(), Some("01"));
    }
}
