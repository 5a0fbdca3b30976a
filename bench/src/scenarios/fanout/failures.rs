//! Tracks third-party servers that failed under a load, so that they skip larger loads.

use serde_json::json;

use super::FanoutLoad;
use super::rounds::OnFailure;
use crate::harness::interrupt;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::report::Report;

/// All failures of a run.
#[derive(Debug, Default)]
pub(super) struct Failures(Vec<Failure>);

/// A server's failure and the load that caused it.
#[derive(Debug)]
pub(super) struct Failure {
    kind: Kind,
    load: FanoutLoad,
    reason: String,
}

impl Failures {
    /// Returns the failure handler for a load. It records the failure of a third-party server and
    /// continues. Any other failure ends the run.
    pub(super) fn handler_for(&mut self, load: FanoutLoad) -> Box<OnFailure<'_>> {
        Box::new(move |kind, error| {
            interrupt::check()?;
            if !kind.is_peer() {
                return Err(error);
            }
            eprintln!("goes on without {}: {error}", kind.name());
            let reason = error.to_string();
            self.0.push(Failure { kind, load, reason });
            Ok(())
        })
    }

    /// Returns a server's failure under this load or a smaller one, if any.
    pub(super) fn find(&self, kind: Kind, load: FanoutLoad) -> Option<&Failure> {
        let is_it = |failure: &&Failure| failure.kind == kind && failure.load.is_within(load);
        self.0.iter().find(is_it)
    }

    /// Returns the options without the servers that failed under this load or a smaller one.
    pub(super) fn without_failed(&self, common: &CommonOptions, load: FanoutLoad) -> CommonOptions {
        let others = common.vs.iter().copied();
        CommonOptions {
            vs: others.filter(|&kind| self.find(kind, load).is_none()).collect(),
            ..common.clone()
        }
    }

    /// Reports the servers that have no results for this load.
    pub(super) fn write_rows(&self, common: &CommonOptions, load: FanoutLoad, report: &mut Report) {
        for failure in common.vs.iter().filter_map(|&kind| self.find(kind, load)) {
            let reason = if load.is_within(failure.load) {
                failure.reason.clone()
            } else {
                format!("not tried: it failed with {}", failure.load)
            };
            report.row(
                "fanout: servers of others that failed",
                json!({
                    "subscribers": load.subscribers,
                    "bytes": load.payload,
                    "server": failure.kind.name(),
                    "why": reason,
                }),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::super::RoundLength;
    use super::*;

    fn load(subscribers: usize, payload: usize) -> FanoutLoad {
        FanoutLoad { subscribers, payload, length: RoundLength::exactly(1) }
    }

    #[test]
    fn a_failed_server_skips_equal_and_larger_loads() {
        let mut failures = Failures::default();

        failures.handler_for(load(100, 1_000))(Kind::Redis, io::Error::other("full"))
            .expect("it goes on");

        let fails = |kind, load| failures.find(kind, load).is_some();
        assert!(fails(Kind::Redis, load(100, 1_000)));
        assert!(fails(Kind::Redis, load(200, 1_000)));
        assert!(!fails(Kind::Redis, load(200, 500)));
        assert!(!fails(Kind::Redis, load(50, 2_000)));
        assert!(!fails(Kind::Nats, load(200, 2_000)));
    }

    #[test]
    fn a_rollcall_failure_ends_the_run() {
        let mut failures = Failures::default();

        let ended =
            failures.handler_for(load(1, 1))(Kind::Rollcall, io::Error::other("a push was lost"));

        assert_eq!(ended.map_err(|error| error.to_string()), Err("a push was lost".to_owned()));
    }
}
