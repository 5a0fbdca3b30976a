//! `/metrics`: the counters of all cores in the Prometheus text format.
//!
//! Each metric appears as a total, and per core under a separate name, so that a sum over either is
//! correct. Histograms have buckets only in the total, and just a sum and count per core, which
//! keeps scrapes of many cores small.

pub mod centers;
mod cluster;
mod config_store;
mod links;
mod pressure;
#[cfg(test)]
mod reference;

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

use rollcall_base::auth::node_guard::NodeGuard;
use rollcall_cluster::stats::{Histogram, MetricFamily, MetricKind, MetricSample, Stats};
use rollcall_io::host;

use super::Role;
use super::faults::{self, Fault, FaultKind, HealthInputs};
use super::node::{ClusterFacts, NodeFacts, NodePhase};

/// The number of HTTP responses, by role and status.
pub type ResponseCounts = BTreeMap<(Role, u16), u64>;

/// The content type of a scrape.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Renders a scrape. `cores` is `None` if a core did not respond: partial sums would look like
/// counter resets.
pub fn exposition(
    cores: Option<&[Stats]>,
    facts: &NodeFacts,
    member: Option<&ClusterFacts>,
    push_stopped: bool,
    responses: &ResponseCounts,
    guard: &NodeGuard,
) -> String {
    let mut text = Exposition::default();
    node_metrics(&mut text, facts, push_stopped, responses);
    health_metrics(&mut text, facts);
    let inputs =
        HealthInputs { facts, cluster: member, is_push_stopped: push_stopped, silent: &[] };
    fault_metrics(&mut text, &faults::all(inputs));
    settings_metrics(&mut text, facts);
    config_store::write(&mut text, facts.configs);
    pressure::write(&mut text, facts.pressure);
    refusal_metrics(&mut text, guard);
    if let Some(cluster) = &facts.cluster {
        links::write(&mut text, cluster.link_table());
    }
    if let Some(member) = member {
        cluster::write(&mut text, facts, member);
    }
    if let Some(cores) = cores {
        core_metrics(&mut text, cores);
    }
    text.0
}

fn health_metrics(text: &mut Exposition, facts: &NodeFacts) {
    let is_ready = facts.phase == NodePhase::Serving && facts.unready_reason.is_none();
    let help = "1 while the node can serve clients, as `/readyz` reports on port 9603.";
    text.family("ready", help, "gauge");
    text.sample("ready", "", u8::from(is_ready));
    let help = "1 while the node is isolated from its cluster and serves its last known lists.";
    text.family("degraded_mode", help, "gauge");
    text.sample("degraded_mode", "", u8::from(facts.is_isolated));
}

fn fault_metrics(text: &mut Exposition, faults: &[Fault]) {
    let help =
        "1 while this node knows of no fault in its cluster, and `rollcall status` exits with 0.";
    text.family("healthy", help, "gauge");
    text.sample("healthy", "", u8::from(faults.is_empty()));
    let help = "The faults that `rollcall status` and the console report on this node, by kind.";
    text.family("faults", help, "gauge");
    for (kind, name) in FaultKind::ALL {
        let count = faults.iter().filter(|fault| fault.kind == kind).count();
        text.sample("faults", &format!("kind=\"{name}\""), count);
    }
}

fn core_metrics(text: &mut Exposition, cores: &[Stats]) {
    let mut total = Stats::default();
    for stats in cores {
        total.add(stats);
    }
    for family in Stats::NUMBERS {
        let kind = if family.kind == MetricKind::Counter { "counter" } else { "gauge" };
        text.family(family.name, family.help, kind);
        for sample in family.samples {
            text.sample(family.name, &labels(None, family, sample), (sample.read)(&total));
        }
        let per_core = format!("core_{}", family.name);
        text.family(&per_core, family.help, kind);
        for (core, stats) in cores.iter().enumerate() {
            for sample in family.samples {
                text.sample(&per_core, &labels(Some(core), family, sample), (sample.read)(stats));
            }
        }
    }
    for family in Stats::TIMES {
        times(text, family, &total, cores);
    }
}

fn node_metrics(
    text: &mut Exposition,
    facts: &NodeFacts,
    push_stopped: bool,
    responses: &ResponseCounts,
) {
    text.family("build_info", "Always 1. The label gives the Rollcall version.", "gauge");
    text.sample("build_info", concat!("version=\"", env!("CARGO_PKG_VERSION"), "\""), 1);
    let help = "Always 1. The label names the I/O runtime in use: io_uring or epoll.";
    text.family("runtime_info", help, "gauge");
    text.sample("runtime_info", &format!("runtime=\"{}\"", facts.runtime), 1);
    text.family("start_time_seconds", "Process start time as a Unix timestamp.", "gauge");
    text.sample("start_time_seconds", "", seconds(facts.started_ms.saturating_mul(1_000_000)));
    if let Some(expires_ms) = facts.tls_expires_ms {
        text.family(
            "tls_certificate_ends_seconds",
            "Expiry time of the node's TLS certificate as a Unix timestamp. Present only with a certificate.",
            "gauge",
        );
        text.sample("tls_certificate_ends_seconds", "", expires_ms / 1000);
    }
    if let Some(bytes) = host::resident_bytes() {
        text.family("resident_bytes", "Resident memory of the process.", "gauge");
        text.sample("resident_bytes", "", bytes);
    }
    text.family("cores", "Number of data cores (worker threads).", "gauge");
    text.sample("cores", "", facts.cores);
    text.family(
        "draining",
        "1 while the node is stopping and moving its clients to other nodes.",
        "gauge",
    );
    text.sample("draining", "", u8::from(facts.phase == NodePhase::Draining));
    text.family("push_stopped", "1 while pushes are stopped by an operator.", "gauge");
    text.sample("push_stopped", "", u8::from(push_stopped));
    text.family(
        "http_requests_total",
        "Admin and discovery HTTP requests, by role and status code.",
        "counter",
    );
    for ((role, status), count) in responses {
        let labels = format!("role=\"{}\",status=\"{status}\"", role.as_str());
        text.sample("http_requests_total", &labels, count);
    }
}

fn refusal_metrics(text: &mut Exposition, guard: &NodeGuard) {
    let help = "Requests that were refused, by protocol and kind of refusal.";
    text.family("requests_refused_total", help, "counter");
    for (protocol, kind, count) in guard.counts() {
        let (protocol, kind) = (protocol.as_str(), kind.as_str());
        let labels = format!("protocol=\"{protocol}\",kind=\"{kind}\"");
        text.sample("requests_refused_total", &labels, count);
    }
}

fn settings_metrics(text: &mut Exposition, facts: &NodeFacts) {
    let help =
        "Changes of stored values, persistent instances or client lists that exceeded a limit.";
    text.family("settings_refused_total", help, "counter");
    text.sample("settings_refused_total", "", facts.refused_settings);
}

fn times(text: &mut Exposition, family: &MetricFamily<Histogram>, total: &Stats, cores: &[Stats]) {
    text.family(family.name, family.help, "histogram");
    for sample in family.samples {
        let labels = labels(None, family, sample);
        let histogram = (sample.read)(total);
        let bounds =
            Histogram::BOUNDS.iter().map(|&bound| seconds(bound)).chain(["+Inf".to_owned()]);
        for (bound, count) in bounds.zip(histogram.cumulative()) {
            text.sample(
                &format!("{}_bucket", family.name),
                &format!("{labels},le=\"{bound}\""),
                count,
            );
        }
        text.sum_and_count(family.name, &labels, histogram);
    }
    let per_core = format!("core_{}", family.name);
    text.family(&per_core, family.help, "summary");
    for (core, stats) in cores.iter().enumerate() {
        for sample in family.samples {
            text.sum_and_count(
                &per_core,
                &labels(Some(core), family, sample),
                (sample.read)(stats),
            );
        }
    }
}

fn labels<R>(core: Option<usize>, family: &MetricFamily<R>, sample: &MetricSample<R>) -> String {
    let core = core.map(|core| format!("core=\"{core}\""));
    let own = family.label.map(|label| format!("{label}=\"{}\"", sample.value));
    core.into_iter().chain(own).collect::<Vec<_>>().join(",")
}

/// Nanoseconds as seconds without rounding and without trailing zeros.
fn seconds(nanos: u64) -> String {
    let text = format!("{}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A scrape being written. Adds the `rollcall_` prefix to every name.
#[derive(Default)]
struct Exposition(String);

impl Exposition {
    fn family(&mut self, name: &str, help: &str, kind: &str) {
        let help = help.trim();
        self.line(format_args!("# HELP rollcall_{name} {help}\n# TYPE rollcall_{name} {kind}"));
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        match labels {
            "" => self.line(format_args!("rollcall_{name} {value}")),
            labels => self.line(format_args!("rollcall_{name}{{{labels}}} {value}")),
        }
    }

    fn sum_and_count(&mut self, name: &str, labels: &str, histogram: &Histogram) {
        self.sample(&format!("{name}_sum"), labels, seconds(histogram.sum_nanos()));
        self.sample(&format!("{name}_count"), labels, histogram.count());
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{line}").expect("writing to a String cannot fail");
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rollcall_base::process::release::Release;
    use rollcall_cluster::link::Roles;

    use super::*;
    use crate::DiscoveryPreference;

    pub(crate) fn facts() -> NodeFacts {
        NodeFacts {
            cores: 2,
            phase: NodePhase::Serving,
            roles: Roles::ALL,
            data_center: "DefaultDataCenter".into(),
            cluster_id: Default::default(),
            zone: "DEFAULT_ZONE".into(),
            bolt: "127.0.0.1:9600".parse().expect("an address"),
            nacos: None,
            advertise: None,
            nacos_port: None,
            started_ms: 1_500,
            degraded_reasons: Vec::new(),
            unready_reason: None,
            is_isolated: false,
            warnings: [].into(),
            runtime: "io_uring",
            release: Release::parse(env!("CARGO_PKG_VERSION")),
            preference: DiscoveryPreference::default(),
            peers: Vec::new(),
            raft: None,
            cluster: None,
            tls_expires_ms: None,
            history: None,
            listings: crate::fake::listing_memory(),
            pressure: Default::default(),
            refused_settings: 0,
            sofa_format: rollcall_base::config::SofaFormat::V5,
            trust: None,
            keys: Default::default(),
            configs: Default::default(),
        }
    }

    fn scrape() -> String {
        let mut one = Stats { publishers: 3, closed_idle: 1, ..Stats::default() };
        one.push_total.record(1_500_000);
        let mut other = Stats { publishers: 4, ..Stats::default() };
        other.push_total.record(10);
        let responses = BTreeMap::from([((Role::Session, 200), 7)]);
        exposition(Some(&[one, other]), &facts(), None, false, &responses, &NodeGuard::default())
    }

    #[test]
    fn totals_and_cores_have_names_of_their_own() {
        let text = scrape();

        for line in [
            "rollcall_publishers 7",
            "rollcall_core_publishers{core=\"0\"} 3",
            "rollcall_core_publishers{core=\"1\"} 4",
            "rollcall_connections_closed_total{reason=\"idle\"} 1",
            "rollcall_core_connections_closed_total{core=\"1\",reason=\"idle\"} 0",
            "rollcall_start_time_seconds 1.5",
            "rollcall_runtime_info{runtime=\"io_uring\"} 1",
            "rollcall_http_requests_total{role=\"session\",status=\"200\"} 7",
        ] {
            assert!(text.lines().any(|actual| actual == line), "{line}");
        }
    }

    #[test]
    fn a_histogram_is_cumulative_and_ends_in_everything() {
        let text = scrape();

        for line in [
            "rollcall_push_latency_seconds_bucket{stage=\"total\",le=\"0.000001\"} 1",
            "rollcall_push_latency_seconds_bucket{stage=\"total\",le=\"0.001\"} 1",
            "rollcall_push_latency_seconds_bucket{stage=\"total\",le=\"0.002\"} 2",
            "rollcall_push_latency_seconds_bucket{stage=\"total\",le=\"+Inf\"} 2",
            "rollcall_push_latency_seconds_sum{stage=\"total\"} 0.00150001",
            "rollcall_push_latency_seconds_count{stage=\"total\"} 2",
            "rollcall_core_push_latency_seconds_count{core=\"1\",stage=\"total\"} 1",
        ] {
            assert!(text.lines().any(|actual| actual == line), "{line}\n{text}");
        }
    }

    #[test]
    fn every_family_is_declared_once_before_its_samples_and_no_sample_comes_twice() {
        let text = scrape();
        let mut families = BTreeMap::new();
        let mut samples = BTreeSet::new();
        let mut current = String::new();

        for line in text.lines() {
            if let Some(help) = line.strip_prefix("# HELP ") {
                let (name, help) = help.split_once(' ').expect("a help text");
                assert!(help.ends_with('.') && !help.starts_with(' '), "{line}");
                current = name.to_owned();
                continue;
            }
            if let Some(kind) = line.strip_prefix("# TYPE ") {
                let (name, kind) = kind.split_once(' ').expect("a type");
                assert_eq!(name, current, "HELP and TYPE belong together");
                assert!(families.insert(name.to_owned(), kind.to_owned()).is_none(), "{line}");
                continue;
            }
            let (sample, value) = line.rsplit_once(' ').expect("a sample");
            let name = sample.split('{').next().expect("a name");
            let suffixes: &[&str] = match families[&current].as_str() {
                "histogram" => &["_bucket", "_sum", "_count"],
                "summary" => &["_sum", "_count"],
                _ => &[""],
            };
            assert!(
                suffixes.iter().any(|suffix| name == format!("{current}{suffix}")),
                "{line} in {current}"
            );
            assert!(samples.insert(sample.to_owned()), "{line}");
            value.parse::<f64>().expect("a number");
        }

        assert!(families.len() > 60, "{}", families.len());
        assert!(text.ends_with('\n'));
    }
}
