//! Command-line arguments: one subcommand per scenario.

pub(crate) mod peak;
pub(crate) mod roster;
pub(crate) mod run;

use std::path::PathBuf;

use clap::{Args as Group, Parser, Subcommand, ValueEnum};

use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;

/// Default size of a published value.
pub(crate) const TEXT_BYTES: usize = 64;

/// Load generator and benchmark suite for Rollcall.
#[derive(Debug, Parser)]
#[command(name = "rollcall-bench", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) scenario: Scenario,
    #[command(flatten)]
    pub(crate) common: CommonOptions,
}

/// The scenario to run.
#[derive(Debug, Subcommand)]
pub(crate) enum Scenario {
    /// Put a workload on a cluster, and check every list that its clients receive.
    Run(Box<run::Run>),
    /// Find the peak throughput of a running Rollcall or Nacos cluster, for six operations.
    Peak(Box<peak::Peak>),
    /// Show two JSON results of `run` or of `peak` side by side.
    Compare(run::Compare),
    /// Latency from one change until all subscribers have received it.
    Fanout(Fanout),
    /// Registration throughput, one at a time and pipelined.
    Publish(Publish),
    /// A burst of registrations from many connections at once.
    Burst(Burst),
    /// All clients of a deployment connect at once.
    Storm(Storm),
    /// Push latency while a service's publishers change at a fixed rate.
    Churn(Churn),
    /// Many idle clients, a rolling deployment and a few clients that never read.
    Mixed(Mixed),
    /// HTTP watchers and Rust clients, compared with Bolt clients.
    Followers(Followers),
    /// Up to ten million publishers and forty million subscriptions: memory, latency and restart
    /// time.
    #[command(alias = "box")]
    Capacity(Capacity),
    /// Registration and heartbeat latency during a continuous fan-out on the same core.
    Neighbours(Neighbours),
    /// Push latency while HTTP clients list all registrations in a loop.
    #[command(alias = "curious")]
    Listings(Listings),
    /// DNS query throughput and latency, compared with a UDP echo server.
    Dns(Dns),
    /// Push latency when some subscribers never read.
    #[command(alias = "deaf")]
    Stalled(Stalled),
    /// Two data-plane cores compared with one, sharing a single CPU.
    Cores(Cores),
    /// Peak throughput of one node with 1, 2, 4 and more data-plane cores, each on its own CPU.
    #[command(alias = "apart")]
    Scaling(Scaling),
    /// Journal overhead and recovery time after a kill.
    Journal(Journal),
    /// Measure all single-node performance goals in one run.
    Goals(Goals),
    /// Measure all cluster performance goals, under load and with node failures.
    Cluster(Cluster),
    /// Memory used by idle clients, and after they disconnect.
    Idle(Idle),
    /// Nacos clients: pushes, registrations, heartbeats and memory, optionally compared with
    /// r-nacos. With --target, loads any Nacos server.
    Nacos(Nacos),
    /// CPU time of a fuzzy watch and of an MCP query, optionally compared with a running Nacos 3.
    Nacos3(Nacos3),
    /// Latency from a change of a config entry to its listeners, compared with a naming push
    /// and a commit, on one node and on three.
    Config(ConfigStoreArgs),
    /// Run a baseline server; started by the scenarios.
    #[command(hide = true)]
    Yardstick {
        /// The baseline server to run.
        kind: Kind,
    },
}

impl Args {
    /// Refuses a `--target` that the scenario would ignore.
    pub(crate) fn check_target(&self) -> Result<(), &'static str> {
        use Scenario::{Burst, Churn, Fanout, Mixed, Nacos, Neighbours, Peak, Publish, Run, Storm};
        match (&self.scenario, self.common.target.len()) {
            (_, 0) | (Run(_) | Peak(_) | Churn(_) | Mixed(_), _) => Ok(()),
            (Fanout(_) | Publish(_) | Burst(_) | Storm(_) | Neighbours(_) | Nacos(_), count) => {
                (count == 1).then_some(()).ok_or(
                    "this scenario takes one --target; use `rollcall-bench run` for a cluster",
                )
            }
            _ => Err(
                "this command does not take --target; use `rollcall-bench run` for a running server",
            ),
        }
    }
}

/// Options of `fanout`.
#[derive(Debug, Group)]
pub(crate) struct Fanout {
    /// Subscriber counts to measure; each subscriber has its own connection.
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1_000, 9_000])]
    pub(crate) subscribers: Vec<usize>,
    /// Sizes of the published value, in bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [128, 1 << 10, 64 << 10])]
    pub(crate) payload: Vec<usize>,
    /// Changes per round; by default enough for about 20,000 deliveries.
    #[arg(long)]
    pub(crate) changes: Option<usize>,
}

/// Options of `publish`.
#[derive(Debug, Group)]
pub(crate) struct Publish {
    /// Number of connections, each with its own publishers.
    #[arg(long, default_value_t = 64)]
    pub(crate) connections: usize,
    /// Registrations in flight per connection.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 32])]
    pub(crate) outstanding: Vec<usize>,
    /// Size of each published value, in bytes.
    #[arg(long, default_value_t = TEXT_BYTES)]
    pub(crate) payload: usize,
    /// Duration of a round, in milliseconds.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) round_ms: u64,
    /// Add one connection that subscribes to every service.
    #[arg(long)]
    pub(crate) subscriber: bool,
    /// Publish to every service from each connection, instead of one service per connection.
    #[arg(long)]
    pub(crate) spread: bool,
    /// Give each publisher a random value, so that values have nothing in common that an encoding
    /// could leave out.
    #[arg(long)]
    pub(crate) random: bool,
}

/// Options of `burst`.
#[derive(Debug, Group)]
pub(crate) struct Burst {
    /// Number of connections.
    #[arg(long, default_value_t = 64)]
    pub(crate) connections: usize,
    /// Registrations per connection.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) registrations: usize,
}

/// Options of `idle`.
#[derive(Debug, Group)]
pub(crate) struct Idle {
    /// Connection counts to measure, in ascending order; each connection has one subscription.
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000])]
    pub(crate) connections: Vec<usize>,
    /// Number of publishers, 1,000 per connection.
    #[arg(long, default_value_t = 0)]
    pub(crate) publishers: usize,
    /// Seconds between the clients disconnecting and the last memory reading.
    #[arg(long, default_value_t = 60)]
    pub(crate) after_s: u64,
    /// Idle time before reading the server's memory or CPU time, in milliseconds.
    #[arg(long, default_value_t = 5_000)]
    pub(crate) rest_ms: u64,
}

/// Options of `nacos`.
#[derive(Debug, Group)]
pub(crate) struct Nacos {
    /// Number of subscribers in the fan-out.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) subscribers: usize,
    /// Size of the published value, in bytes.
    #[arg(long, default_value_t = 1 << 10)]
    pub(crate) payload: usize,
    /// Number of connections that send registrations or heartbeats.
    #[arg(long, default_value_t = 64)]
    pub(crate) connections: usize,
    /// Duration of a round, in milliseconds.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) round_ms: u64,
    /// Number of idle clients.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) idle: usize,
    /// Idle time before reading the server's memory, in milliseconds.
    #[arg(long, default_value_t = 2_000)]
    pub(crate) rest_ms: u64,
    /// Also measure how soon an unresponsive client is removed (takes about 30 seconds).
    #[arg(long)]
    pub(crate) frozen: bool,
    /// The HTTP port of the server whose gRPC address --target gives; by default the two ports are
    /// 1000 apart, and --target may name either.
    #[arg(long, value_name = "PORT")]
    pub(crate) http_port: Option<u16>,
}

/// Options of `nacos3`.
#[derive(Debug, Group)]
pub(crate) struct Nacos3 {
    /// Number of services in a first sync.
    #[arg(long, default_value_t = 5_000)]
    pub(crate) names: usize,
    /// Number of watchers of a change; each has its own gRPC connection.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) watchers: usize,
    /// Number of MCP queries in a sample.
    #[arg(long, default_value_t = 2_000)]
    pub(crate) queries: usize,
    /// Number of samples of each figure.
    #[arg(long, default_value_t = 15)]
    pub(crate) samples: usize,
    /// The gRPC address of a Nacos 3 on this host.
    #[arg(long, requires = "peer_pid")]
    pub(crate) peer: Option<std::net::SocketAddr>,
    /// The process id of that Nacos.
    #[arg(long, requires = "peer")]
    pub(crate) peer_pid: Option<u32>,
}

/// Options of `config`.
#[derive(Debug, Group)]
pub(crate) struct ConfigStoreArgs {
    /// Number of listeners; each has its own gRPC connection.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) listeners: usize,
    /// Size of the content, and of the instance's metadata, in bytes.
    #[arg(long, default_value_t = 1 << 10)]
    pub(crate) payload: usize,
    /// Number of measured changes of each kind.
    #[arg(long, default_value_t = 45)]
    pub(crate) changes: usize,
}

/// Options of `followers`.
#[derive(Debug, Group)]
pub(crate) struct Followers {
    /// Number of subscribers in the fan-out.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) subscribers: usize,
    /// Size of the published value, in bytes.
    #[arg(long, default_value_t = 128)]
    pub(crate) payload: usize,
    /// Number of idle watchers; the limit is 10,000 connections per address, including the
    /// publisher.
    #[arg(long, default_value_t = 9_900)]
    pub(crate) idle: usize,
    /// Idle time before reading the server's memory, in milliseconds.
    #[arg(long, default_value_t = 2_000)]
    pub(crate) rest_ms: u64,
}

/// Options of `capacity`.
#[derive(Debug, Group)]
pub(crate) struct Capacity {
    /// Divide the full size by this number; 1 needs 16 GiB. The default is 8, or the largest size that fits this host.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=2_000))]
    pub(crate) part: Option<u16>,
    /// Idle time before reading the server's memory, in milliseconds; freed memory returns to the
    /// kernel within 10 s.
    #[arg(long, default_value_t = 12_000)]
    pub(crate) rest_ms: u64,
}

/// Options of `dns`.
#[derive(Debug, Group)]
pub(crate) struct Dns {
    /// Queries in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 32, 128])]
    pub(crate) outstanding: Vec<usize>,
    /// Number of providers of the queried service.
    #[arg(long, default_value_t = 5)]
    pub(crate) providers: u8,
    /// Duration of a round, in milliseconds.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) round_ms: u64,
}

/// Options of `storm`.
#[derive(Debug, Group)]
pub(crate) struct Storm {
    /// Number of clients; each connects, publishes once and subscribes twice.
    #[arg(long, default_value_t = 8_000)]
    pub(crate) clients: usize,
    /// Publishers per service.
    #[arg(long, default_value_t = 20)]
    pub(crate) publishers: usize,
}

/// Options of `churn`.
#[derive(Debug, Group)]
pub(crate) struct Churn {
    /// Number of publishers of the service.
    #[arg(long, default_value_t = 100)]
    pub(crate) publishers: usize,
    /// Number of subscribers of the service.
    #[arg(long, default_value_t = 20)]
    pub(crate) subscribers: usize,
    /// Changes per second.
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1_000])]
    pub(crate) rate: Vec<u64>,
    /// Total duration of all rounds at each rate, in seconds.
    #[arg(long, default_value_t = 5)]
    pub(crate) seconds: u64,
}

/// Options of `mixed`.
#[derive(Debug, Group)]
pub(crate) struct Mixed {
    /// Number of clients, 50 per service, each with one publisher and one subscription.
    #[arg(long, default_value_t = 9_000)]
    pub(crate) clients: usize,
    /// Client restarts per second.
    #[arg(long, default_value_t = 100)]
    pub(crate) deploys: usize,
    /// Percentage of clients that never read.
    #[arg(long, value_name = "PERCENT", default_value_t = 1)]
    pub(crate) stalled_percent: usize,
    /// Duration of the run, in seconds.
    #[arg(long, default_value_t = 10)]
    pub(crate) seconds: u64,
}

/// Options of `neighbours`.
#[derive(Debug, Group)]
pub(crate) struct Neighbours {
    /// Number of subscribers in the fan-out.
    #[arg(long, default_value_t = 9_000)]
    pub(crate) subscribers: usize,
    /// Size of the published value, in bytes.
    #[arg(long, default_value_t = 1 << 10)]
    pub(crate) payload: usize,
    /// Publishers of 1,700 bytes in a long list that is pushed to 100 subscribers on every change;
    /// 0 skips this phase.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) listed: usize,
    /// Measured registrations per second; heartbeats are sent at the same rate.
    #[arg(long, default_value_t = 250)]
    pub(crate) rate: u32,
    /// Duration under load, in milliseconds; a baseline of a quarter of this runs first.
    #[arg(long, default_value_t = 8_000)]
    pub(crate) load_ms: u64,
}

/// Options of `listings`.
#[derive(Debug, Group)]
pub(crate) struct Listings {
    /// Number of publishers that the queries list.
    #[arg(long, default_value_t = 300_000)]
    pub(crate) publishers: usize,
    /// Number of services that the publishers are spread over.
    #[arg(long, default_value_t = 100_000)]
    pub(crate) services: usize,
    /// Number of HTTP clients that list everything in a loop.
    #[arg(long, value_name = "READERS", default_value_t = 8)]
    pub(crate) readers: usize,
    /// Load the console's front page once a second per HTTP client, instead of listing everything.
    #[arg(long)]
    pub(crate) console: bool,
    /// Changes per second, each pushed to one subscriber.
    #[arg(long, default_value_t = 250)]
    pub(crate) rate: u32,
    /// Duration with queries, in milliseconds; a baseline of a quarter of this runs first.
    #[arg(long, default_value_t = 8_000)]
    pub(crate) load_ms: u64,
}

/// Options of `stalled`.
#[derive(Debug, Group)]
pub(crate) struct Stalled {
    /// Total number of subscribers.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) subscribers: usize,
    /// Percentage of subscribers that never read.
    #[arg(long, value_name = "PERCENT", default_value_t = 1)]
    pub(crate) stalled_percent: usize,
    /// Size of the published value, in bytes.
    #[arg(long, default_value_t = 1 << 10)]
    pub(crate) payload: usize,
    /// Changes per round.
    #[arg(long, default_value_t = 40)]
    pub(crate) changes: usize,
}

/// Options of `cores`.
#[derive(Debug, Group)]
pub(crate) struct Cores {
    /// Number of connections that register.
    #[arg(long, default_value_t = 64)]
    pub(crate) connections: usize,
    /// Registrations in flight per connection.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 32])]
    pub(crate) outstanding: Vec<usize>,
    /// Number of subscribers in the fan-out.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) subscribers: usize,
    /// Size of the published value, in bytes.
    #[arg(long, default_value_t = 1 << 10)]
    pub(crate) payload: usize,
    /// Duration of a registration round, in milliseconds.
    #[arg(long, default_value_t = 200)]
    pub(crate) round_ms: u64,
}

/// Options of `scaling`.
#[derive(Debug, Group)]
pub(crate) struct Scaling {
    /// Numbers of data-plane cores to compare with one; by default they double up to half of the CPUs.
    #[arg(long, value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) core_counts: Vec<u16>,
    /// The loads to measure.
    #[arg(long, value_delimiter = ',', default_value = "registrations,queries,pushes,bolt")]
    pub(crate) loads: Vec<ScalingLoad>,
    /// Write the plot against linear scaling as an SVG image.
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    /// Number of connections, split between the load generator's threads; by default 64 per core.
    #[arg(long)]
    pub(crate) connections: Option<usize>,
    /// Bolt registrations in flight per connection.
    #[arg(long, default_value_t = 32)]
    pub(crate) outstanding: usize,
    /// Duration of a round, in milliseconds.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) round_ms: u64,
}

/// A load of `scaling`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ScalingLoad {
    /// Nacos gRPC registrations.
    Registrations,
    /// Nacos gRPC queries of lists with ten instances.
    Queries,
    /// Nacos gRPC pushes of such lists, to ten subscribers each.
    Pushes,
    /// Pipelined Bolt registrations.
    Bolt,
}

impl ScalingLoad {
    /// Its name in `--loads` and in the report.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Registrations => "registrations",
            Self::Queries => "queries",
            Self::Pushes => "pushes",
            Self::Bolt => "bolt",
        }
    }
}

/// Options of `journal`.
#[derive(Debug, Group)]
pub(crate) struct Journal {
    /// Number of connections that register.
    #[arg(long, default_value_t = 64)]
    pub(crate) connections: usize,
    /// Duration of a registration round, in milliseconds.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) round_ms: u64,
    /// Number of subscribers in the fan-out.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) subscribers: usize,
    /// Size of the published value, in bytes.
    #[arg(long, default_value_t = 1 << 10)]
    pub(crate) payload: usize,
    /// Number of publishers on the server that is killed.
    #[arg(long, default_value_t = 100_000)]
    pub(crate) publishers: usize,
}

/// Options of `goals`.
#[derive(Debug, Group)]
pub(crate) struct Goals {
    /// Use much smaller sizes: checks that every goal can be measured, but the results are not
    /// meaningful.
    #[arg(long)]
    pub(crate) short: bool,
}

/// Options of `cluster`.
#[derive(Debug, Group)]
pub(crate) struct Cluster {
    /// Use much smaller sizes: checks that every goal can be measured, but the results are not
    /// meaningful.
    #[arg(long)]
    pub(crate) short: bool,
    /// Run only the steps whose name contains one of these strings.
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Vec<String>,
    /// Seconds of full load while elections are counted; the goal is defined for 600.
    #[arg(long, default_value_t = 30)]
    pub(crate) load_s: u64,
    /// Seconds without any meta node; the goal is defined for 600.
    #[arg(long, default_value_t = 30)]
    pub(crate) leaderless_s: u64,
    /// Number of times that all nodes are killed.
    #[arg(long, default_value_t = 20)]
    pub(crate) restarts: usize,
}
