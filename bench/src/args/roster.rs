//! Selects the servers of a run: those requested, minus those not installed, which the report
//! lists.

use std::io;

use clap::ValueEnum;
use serde_json::json;

use crate::args::{Args, Scenario};
use crate::harness::kind::Kind;
use crate::harness::options::Common;
use crate::harness::peer_server::installed;
use crate::report::Report;

/// The servers of a run.
#[derive(Debug)]
pub(crate) struct Roster {
    /// The common options, with only the installed servers in `vs`.
    pub(crate) common: Common,
    /// Third-party servers, each with its version or the reason it is missing.
    peers: Vec<(Kind, Result<String, String>)>,
}

impl Roster {
    /// Checks every requested server. Fails if the scenario cannot measure one of them, or if the
    /// first is not installed.
    pub(crate) fn of(args: &Args) -> io::Result<Self> {
        let mut common = args.common.clone();
        let first = common.target.is_none().then_some(common.spawn);
        let asked = || first.into_iter().chain(args.common.vs.iter().copied());
        if !matches!(
            args.scenario,
            Scenario::Fanout(_) | Scenario::Goals(_) | Scenario::Nacos(_)
        ) {
            asked().try_for_each(must_speak_bolt)?;
        }
        let mut peers = Vec::new();
        for kind in asked().filter(|kind| kind.is_peer()) {
            let found = installed(kind)?;
            if let Err(why) = &found {
                eprintln!("{}: {why}", kind.name());
                if first == Some(kind) {
                    return Err(io::Error::other(format!("{}: {why}", kind.name())));
                }
                common.vs.retain(|other| *other != kind);
            }
            peers.push((kind, found));
        }
        Ok(Self { common, peers })
    }

    /// Reports each third-party server: its version, its guarantees and whether it is installed.
    pub(crate) fn tell(&self, report: &mut Report) {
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
                    "delivers": kind.delivers(),
                    "keeps": kind.keeps(),
                }),
            );
        }
    }
}

fn must_speak_bolt(kind: Kind) -> io::Result<()> {
    if kind.speaks_bolt() {
        return Ok(());
    }
    let possible = Kind::value_variants().iter();
    let possible = possible.filter(|kind| kind.speaks_bolt());
    let names: Vec<_> = possible.map(|kind| kind.name()).collect();
    Err(io::Error::other(format!(
        "{} speaks another protocol, so that only fanout can measure it; this scenario measures {}",
        kind.name(),
        names.join(", ")
    )))
}
