//! The load generator. It starts a server or uses a running one, drives it with the real client
//! protocol over real sockets, and reports the results.
//!
//! `run` and `peak` put a workload on a cluster. In the other scenarios, the server and the clients run on separate CPUs. Compared servers are measured in alternating
//! rounds of one run. The program exits with an error if a result is unreliable.

mod args;
mod harness;
mod load;
mod peers;
mod report;
mod scenarios;
mod yardstick;

use std::io;
use std::process::ExitCode;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches};
use rollcall_features as _;

use args::roster::ServerSelection;
use args::{Args, Scenario};
use harness::host::CpuLayout;
use harness::options::CommonOptions;
use harness::steal_time::StealTime;
use report::Report;

fn main() -> ExitCode {
    let matches = args::peak::adapt_help(Args::command()).get_matches();
    let mut args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if matches!(args.scenario, Scenario::Goals(_)) && args.common.vs.is_empty() {
        args.common.vs = scenarios::goals::PEERS.to_vec();
    }
    let is_flag = |id: &str| {
        matches
            .subcommand()
            .is_some_and(|(_, it)| it.value_source(id) == Some(ValueSource::CommandLine))
    };
    exit(match (args.check_target(), &args.scenario) {
        (Err(why), _) => return usage_error(why),
        (_, Scenario::Run(options)) => {
            match scenarios::run::workload(&args.common, options, is_flag) {
                Ok(workload) => scenarios::run::run(&args.common, options, workload),
                Err(why) => return usage_error(&why),
            }
        }
        (_, Scenario::Peak(options)) => {
            match scenarios::peak::workloads(&args.common, options, is_flag) {
                Ok(workloads) => scenarios::peak::run(&args.common, options, workloads),
                Err(why) => return usage_error(&why),
            }
        }
        (_, Scenario::Compare(options)) if scenarios::peak::is_result(&options.a) => {
            scenarios::peak::compare(&args.common, options).map(|()| true)
        }
        (_, Scenario::Compare(options)) => {
            scenarios::run::compare(&args.common, options).map(|()| true)
        }
        (_, &Scenario::Yardstick { kind }) => yardstick::run(kind).map(|()| true),
        _ => measure(&args),
    })
}

fn usage_error(why: &str) -> ExitCode {
    eprintln!("rollcall-bench: {why}");
    ExitCode::from(2)
}

/// Runs a scenario and writes the report. Returns whether the result is valid.
fn measure(args: &Args) -> io::Result<bool> {
    harness::interrupt::listen()?;
    let roster = ServerSelection::new(args)?;
    let common = &roster.common;
    let layout = CpuLayout::of_this_host()?;
    let priority = harness::host::raise_priority();
    let descriptors = harness::host::raise_descriptors();
    let environment = harness::host::environment(layout, &priority, descriptors);
    harness::host::pin(layout.client)?;
    let mut report = Report::new(environment, common.check);
    harness::host::warn(layout, &mut report);
    let steal = StealTime::now();
    if let Err(error) = run(&args.scenario, common, layout, &mut report) {
        // Partial measurements are still reported, but marked invalid.
        report.problem(format!("the run ended early: {error}"));
    }
    roster.report_peers(&mut report);
    report.set_environment("load_average_after", harness::host::load_average());
    report.set_environment("stolen_percent", steal.percent_since().into());
    steal.note_if_high("the whole run", &mut report);
    report.print();
    if let Some(path) = &common.json {
        report.write_json(path)?;
    }
    if let Some(path) = &common.html {
        report.write_html(path)?;
    }
    Ok(report.is_valid())
}

fn run(
    scenario: &Scenario,
    common: &CommonOptions,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    match scenario {
        Scenario::Fanout(options) => scenarios::fanout::run(common, options, layout, report),
        Scenario::Publish(options) => scenarios::publish::run(common, options, layout, report),
        Scenario::Burst(options) => scenarios::burst::run(common, options, layout, report),
        Scenario::Storm(options) => scenarios::storm::run(common, options, layout, report),
        Scenario::Churn(options) => scenarios::workloads::churn(common, options, layout, report),
        Scenario::Mixed(options) => scenarios::workloads::mixed(common, options, layout, report),
        Scenario::Idle(options) => scenarios::idle::run(common, options, layout, report),
        Scenario::Nacos(options) => scenarios::nacos::run(common, options, layout, report),
        Scenario::Nacos3(options) => scenarios::nacos_3::run(common, options, layout, report),
        Scenario::Config(options) => scenarios::config_store::run(common, options, layout, report),
        Scenario::Followers(options) => scenarios::followers::run(common, options, layout, report),
        Scenario::Capacity(options) => scenarios::capacity::run(common, options, layout, report),
        Scenario::Neighbours(options) => {
            scenarios::neighbours::run(common, options, layout, report)
        }
        Scenario::Listings(options) => scenarios::listings::run(common, options, layout, report),
        Scenario::Dns(options) => scenarios::dns::run(common, options, layout, report),
        Scenario::Stalled(options) => scenarios::stalled::run(common, options, layout, report),
        Scenario::Cores(options) => scenarios::cores::run(common, options, layout, report),
        Scenario::Scaling(options) => {
            report.set_environment("pinning", "see server_cpus and client_cpus".into());
            scenarios::scaling::run(common, options, layout, report)
        }
        Scenario::Journal(options) => scenarios::journal::run(common, options, layout, report),
        Scenario::Cluster(options) => scenarios::cluster::run(common, options, layout, report),
        Scenario::Goals(options) => scenarios::goals::run(common, options, layout, report),
        Scenario::Run(_)
        | Scenario::Peak(_)
        | Scenario::Compare(_)
        | Scenario::Yardstick { .. } => {
            unreachable!("they have no such report")
        }
    }
}

fn exit(done: io::Result<bool>) -> ExitCode {
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("rollcall-bench: {error}");
            ExitCode::FAILURE
        }
    }
}
