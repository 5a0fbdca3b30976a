//! Selects the servers of a run: those requested, minus those not installed, which the report
//! lists.

use std::io;

use clap::ValueEnum;
use serde_json::json;

use crate::args::{Args, Scenario};
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::peer_server::installed;
use crate::report::Report;

/// The servers of a run.
#[derive(Debug)]
pub(crate) struct ServerSelection {
    /// The common options, with only the installed servers in `vs`.
    pub(crate) common: CommonOptions,
    /// Third-party servers, each with its version or the reason it is missing.
    peers: Vec<(Kind, Result<String, String>)>,
}

impl ServerSelection {
    /// Checks every requested server. Fails if the scenario cannot measure one of them, or if the
    /// first is not installed.
    pub(crate) fn new(args: &Args) -> io::Result<Self> {
        let mut common = args.common.clone();
        let first = common.target.is_empty().then_some(common.spawn);
        let requested = || first.into_iter().chain(args.common.vs.iter().copied());
        if !matches!(args.scenario, Scenario::Fanout(_) | Scenario::Goals(_) | Scenario::Nacos(_)) {
            requested().try_for_each(require_bolt)?;
        }
        let mut peers = Vec::new();
        for kind in requested().filter(|kind| kind.is_peer()) {
            let found = installed(kind)?;
            if let Err(reason) = &found {
                eprintln!("{}: {reason}", kind.name());
                if first == Some(kind) {
                    return Err(io::Error::other(format!("{}: {reason}", kind.name())));
                }
                common.vs.retain(|other| *other != kind);
            }
            peers.push((kind, found));
        }
        Ok(Self { common, peers })
    }

    /// Reports each third-party server: its version, its guarantees and whether it is installed.
    pub(crate) fn report_peers(&self, report: &mut Report) {
        for (kind, found) in &self.peers {
            let version = match found {
                Ok(version) | Err(version) => version,
            };
            report.row(
                "peers: servers of others",
                json!({
                    "server": kind.name(),
                    "version": version,
                    "installed": found.is_ok(),
                    "delivers": kind.delivery(),
                    "keeps": kind.durability(),
                }),
            );
        }
    }
}

fn require_bolt(kind: Kind) -> io::Result<()> {
    if kind.uses_bolt() {
        return Ok(());
    }
    let possible = Kind::value_variants().iter();
    let possible = possible.filter(|kind| kind.uses_bolt());
    let names: Vec<_> = possible.map(|kind| kind.name()).collect();
    Err(io::Error::other(format!(
        "{} speaks another protocol, so that only fanout can measure it; this scenario measures {}",
        kind.name(),
        names.join(", ")
    )))
}
