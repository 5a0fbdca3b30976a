//! The options of `run` and `compare`.

use std::fmt;
use std::num::NonZero;
use std::path::PathBuf;

use clap::Args;

use crate::load::workload::{Preset, Workload};

const EXAMPLES: &str = "Examples:
  rollcall-bench run                 start three local nodes, and load them for 30 s
  rollcall-bench run --failover      the same, while one node is killed and restarted
  rollcall-bench run deploy --target n1,n2,n3 --html deploy.html
  rollcall-bench run --ramp --operation query --target n1,n2,n3
  rollcall-bench run --workload shop.toml --target n1,n2,n3 --tls-ca nodes-ca.pem

The exit code is 1 if a list was wrong or the run failed, and 2 for a wrong option or workload.";

/// Options of `run`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Run {
    /// A predefined workload; --workload and flags override its values.
    pub(crate) preset: Option<Preset>,
    /// A TOML file with the workload flags as keys, such as change_rate = 50.
    #[arg(long = "workload", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Number of client threads; by default one per CPU.
    #[arg(long, value_name = "N")]
    pub(crate) threads: Option<NonZero<u16>>,
    /// Number of local nodes to start without --target [default: 3].
    #[arg(long, value_name = "N", conflicts_with = "target", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) nodes: Option<u8>,
    /// Kill the local Raft leader after a quarter of the duration, start it again after half, and run until it has its slots again.
    #[arg(long)]
    pub(crate) failover: bool,
    /// Write the plot of --ramp, answered against offered, as an SVG image.
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) access: Access,
    #[command(flatten)]
    pub(crate) workload: Workload,
}

/// How to reach the nodes of `--target`.
#[derive(Args)]
#[command(next_help_heading = "Target")]
pub(crate) struct Access {
    /// An access key, or a Nacos user with its password.
    #[arg(long, value_name = "NAME:SECRET", env = "ROLLCALL_BENCH_KEY", hide_env_values = true)]
    pub(crate) key: Option<String>,
    /// Use TLS, and trust the certificate authorities in this PEM file.
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// A client certificate.
    #[arg(long, value_name = "FILE", requires = "tls_ca", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Use this namespace instead of a new one; the names in it are still unique to the run.
    #[arg(long, value_parser = namespace)]
    pub(crate) namespace: Option<String>,
    /// The Bolt port [default: 9600, or the target's port if all clients use Bolt].
    #[arg(long, value_name = "PORT")]
    pub(crate) bolt_port: Option<u16>,
    /// The Nacos gRPC port [default: 1000 above the target's port, which is the HTTP port, 8848].
    #[arg(long, value_name = "PORT")]
    pub(crate) grpc_port: Option<u16>,
    /// The port of Rollcall's metrics, for the servers' CPU time and memory; 0 turns that off.
    #[arg(long, value_name = "PORT", default_value_t = 9603)]
    pub(crate) metrics_port: u16,
    /// The servers' process ids, to read those from this host instead.
    #[arg(long = "pid", value_name = "PID", value_delimiter = ',', value_parser = pid)]
    pub(crate) pids: Vec<u32>,
}

/// Leaves out the key.
impl fmt::Debug for Access {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Access").finish_non_exhaustive()
    }
}

/// Options of `compare`.
#[derive(Debug, Args)]
pub(crate) struct Compare {
    /// A file that `run --json` or `peak --json` has written.
    pub(crate) a: PathBuf,
    /// Another one.
    pub(crate) b: PathBuf,
    /// Write the plot of two peaks or two ramps as an SVG image; ramps are named after their files.
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
}

fn namespace(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=64).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
    is_valid.then(|| text.to_owned()).ok_or("expected 1 to 64 letters, digits, - and _")
}

fn pid(text: &str) -> Result<u32, &'static str> {
    let exists = |&pid: &u32| crate::harness::process::resident_kib(pid) > 0;
    text.parse().ok().filter(exists).ok_or("no such process on this host")
}
