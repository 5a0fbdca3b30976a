//! The options of `peak`.

use std::num::NonZero;
use std::path::PathBuf;

use clap::builder::Resettable;
use clap::{Arg, Args, Command, Id};

use super::run::Access;
use crate::load::workload::{PeakOperation, seconds};

const EXAMPLES: &str = "Examples:
  rollcall-bench peak --target n1,n2,n3 --name Nacos --warm-up 3m --json nacos.json
  rollcall-bench peak --target r1,r2,r3 --name Rollcall --beside nacos.json --svg peak.svg
  rollcall-bench peak --target n1,n2,n3 --operations register,query --services 10000

The exit code is 1 if a list was wrong or the run failed, and 2 for a wrong option.";

/// The shared options that have no effect on `peak`.
pub(crate) const IGNORED: [&str; 5] = ["spawn", "vs", "cores", "check", "bolt_port"];

/// Options of `peak`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Peak {
    /// The operations to measure, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_name = "LIST")]
    pub(crate) operations: Vec<PeakOperation>,
    /// Length of each operation's measurement, which is divided into --rounds.
    #[arg(long, default_value_t = 45.0, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) duration: f64,
    /// How long each operation runs before its measurement; a Java server needs minutes.
    #[arg(long, default_value_t = 5.0, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) warm_up: f64,
    /// A list is wrong if it lacks a change that was acknowledged this long ago.
    #[arg(long, default_value_t = 60.0, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) tolerance: f64,
    /// Number of client threads; by default one per CPU.
    #[arg(long, value_name = "N")]
    pub(crate) threads: Option<NonZero<u16>>,
    /// The name of the cluster in reports [default: the first host of --target].
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Show this run beside an earlier one, which `peak --json` has written.
    #[arg(long, value_name = "FILE")]
    pub(crate) beside: Option<PathBuf>,
    /// Write the plot as an SVG image.
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) sizes: PeakSizes,
    #[command(flatten)]
    pub(crate) access: Access,
}

/// The defaults follow the benchmarks that the Nacos project published for version 2.0.
#[derive(Debug, Args)]
#[command(next_help_heading = "Sizes")]
pub(crate) struct PeakSizes {
    /// Number of clients; raised to the providers or consumers of a service.
    #[arg(long, default_value = "100", value_name = "N", value_parser = count)]
    pub(crate) clients: NonZero<usize>,
    /// Overlapping calls of each client; an HTTP client has at most 4.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32))]
    pub(crate) calls: u8,
    /// Number of services for query.
    #[arg(long, default_value = "100000", value_name = "N", value_parser = count)]
    pub(crate) services: NonZero<usize>,
    /// Providers per service for query and push.
    #[arg(long, default_value = "10", value_name = "N", value_parser = count)]
    pub(crate) providers: NonZero<usize>,
    /// Number of services for register, with one provider each [default: --services times --providers].
    #[arg(long, value_name = "N", value_parser = count)]
    pub(crate) register_services: Option<NonZero<usize>>,
    /// Send the registrations of register over HTTP, where each is a lease.
    #[arg(long)]
    pub(crate) register_http: bool,
    /// Number of services for push; each has at most one undelivered change.
    #[arg(long, default_value = "2000", value_name = "N", value_parser = count)]
    pub(crate) push_services: NonZero<usize>,
    /// Consumers per service for push.
    #[arg(long, default_value = "5", value_name = "N", value_parser = count)]
    pub(crate) consumers: NonZero<usize>,
    /// Number of config entries.
    #[arg(long, default_value = "200", value_name = "N", value_parser = count)]
    pub(crate) configs: NonZero<usize>,
    /// Size of each config entry.
    #[arg(long, default_value_t = 5_120, value_name = "BYTES")]
    pub(crate) config_bytes: usize,
}

/// Makes the help of `peak` describe the shared options as they apply to it.
pub(crate) fn adapt_help(program: Command) -> Command {
    // An option of a subcommand replaces the global one with its id.
    let globals = Vec::from_iter(program.get_arguments().filter(|it| it.is_global_set()).cloned());
    let adapt = |option: Arg| match option.get_id().as_str() {
        "target" => option
            .help("The nodes of the running cluster, separated by commas")
            .conflicts_with(Resettable::<Id>::Reset),
        "rounds" => option.help("Number of rounds; the report has their medians"),
        id if IGNORED.contains(&id) => option.hide(true),
        _ => option,
    };
    program.mut_subcommand("peak", |peak| peak.args(globals).mut_args(adapt))
}

fn count(text: &str) -> Result<NonZero<usize>, &'static str> {
    text.parse().map_err(|_| "expected a whole number of at least 1")
}
