//! `rollcall publish`: keeps a provider registered, and reports when it is not.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};

use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{report, warn};
use rollcall_io::executor::signal;
use rollcall_io::host::process_group::SignalForwarder;
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;

use super::{Nodes, RETRY_DELAY, path};
use crate::cli::admin_commands::escaped;
use crate::cli::args::ServiceName;
use crate::cli::client::CommandClient;

/// The lease of a provider, in seconds.
const TTL_S: u64 = 10;
/// The interval between lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// How long a node may take to renew a lease. Two silent nodes leave time for a third.
const RENEW_TIMEOUT: Duration = Duration::from_secs(3);

/// Keeps a provider registered while `command` runs in a shell, or until this process is stopped. Returns the command's exit code.
///
/// A failed renewal never stops the command, which is usually a server at work. It is reported at once and retried. If a node refused a
/// request, the result is that error, unless the command has a failure of its own to report.
pub fn publish(
    mut nodes: Nodes,
    service: &ServiceName,
    provider: &str,
    command: Option<String>,
) -> Result<i32, StatusError> {
    if service.instance_id() == PUBLIC_NAMESPACE {
        warn(
            "Nacos clients do not see the instance id public; for the default namespace, use --namespace public",
        );
    }
    let suffix = format!("/{}", escaped(provider));
    let renew_path = path(service, &suffix, &format!("&ttl={TTL_S}"));
    let renew =
        |node: &CommandClient| node.confirmed(&node.request("PUT", &renew_path, "")?).map(drop);
    let (sender, ended) = mpsc::sync_channel(1);
    let forwarder =
        command.as_ref().map(|_| SignalForwarder::catch()).transpose().map_err(failed)?;
    if forwarder.is_none() {
        let sender = sender.clone();
        signal::on_stop(move || drop(sender.send(Ok(0)))).map_err(failed)?;
    }
    if nodes.count() > 1 {
        nodes.set_timeout(RENEW_TIMEOUT);
    }
    // Each renewal would repeat the warnings of the registration.
    nodes.request(|node| {
        let response = node.send("PUT", &renew_path, "")?;
        node.confirmed(&node.accept_and_warn(response, &renew_path)?).map(drop)
    })?;
    nodes.set_timeout(RENEW_TIMEOUT);
    report(&format!("registered {provider} for {} at {}", service.service, nodes.current()));
    if let Some((forwarder, command)) = forwarder.zip(command) {
        thread::spawn(move || drop(sender.send(forwarder.run(&command).map(exit_code))));
    }
    let mut lease = Lease::new(Instant::now());
    let code = loop {
        match ended.recv_timeout(lease.next_attempt_in()) {
            Err(RecvTimeoutError::Timeout) => {
                let outcome = nodes.request(renew);
                lease.record(outcome, Instant::now()).iter().for_each(|line| report(line));
            }
            Err(RecvTimeoutError::Disconnected) => break Ok(0),
            Ok(code) => break code,
        }
    };
    let refusal = withdraw(&mut nodes, &path(service, &suffix, "")).err();
    let code = code.map_err(|error| {
        StatusError::Refused(format!("cannot run the --while command with sh: {error}"))
    })?;
    match refusal.or(lease.refusal) {
        Some(refusal) if code == 0 => return Err(refusal),
        Some(refusal) => refusal.lines().iter().for_each(|line| report(line)),
        None => {}
    }
    Ok(code)
}

/// As in a shell, a command that a signal ended has the code 128 plus the number of that signal.
fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or(128 + status.signal().unwrap_or_default())
}

/// Deregisters a provider. A node that is down refuses nothing: the lease expires by itself.
fn withdraw(nodes: &mut Nodes, path: &str) -> Result<(), StatusError> {
    let consequence = format!("the provider was not deregistered; it expires within {TTL_S} s");
    let withdrawn = nodes.request(|node| match node.send("DELETE", path, "")? {
        // The node restarted, or the lease has expired: there is nothing left to remove.
        response if response.status == 404 => Ok(()),
        response => node.confirmed(&response.accept(node, path)?).map(drop),
    });
    match withdrawn {
        Err(error)
            if matches!(error, StatusError::Unreached(..))
                || error.is_transient() && nodes.count() > 1 =>
        {
            report(&format!("{error}; {consequence}"));
        }
        Err(error) => return Err(error.with_consequence(&consequence)),
        Ok(()) => {}
    }
    Ok(())
}

/// The outcome of a provider's lease renewals so far.
struct Lease {
    renewed_at: Instant,
    /// The failure that was reported last, while renewals fail.
    failure: Option<String>,
    is_expired: bool,
    /// The last refusal, which decides the exit code.
    refusal: Option<StatusError>,
}

impl Lease {
    fn new(now: Instant) -> Self {
        Self { renewed_at: now, failure: None, is_expired: false, refusal: None }
    }

    fn next_attempt_in(&self) -> Duration {
        match self.failure {
            Some(_) if self.refusal.is_none() => RETRY_DELAY,
            _ => RENEW_INTERVAL,
        }
    }

    /// Returns what to report: a failure that differs from the previous one, the expiry, and the recovery.
    fn record(&mut self, outcome: Result<(), StatusError>, now: Instant) -> Vec<String> {
        let failure = outcome.as_ref().err().map(StatusError::to_string);
        let is_expired = now.duration_since(self.renewed_at).as_secs() >= TTL_S;
        let mut lines = Vec::new();
        if let Some(why) = failure.as_ref().filter(|_| failure != self.failure) {
            lines.push(format!("cannot renew the registration: {why} (retrying)"));
        }
        if is_expired && !self.is_expired {
            lines.push(format!(
                "the provider is not registered: its lease was not renewed for {TTL_S} s"
            ));
        }
        match outcome {
            Ok(()) if is_expired => lines.push("the provider is registered again".to_owned()),
            Ok(()) if self.failure.is_some() => lines.push("renewed the registration".to_owned()),
            Err(refusal) if !refusal.is_transient() => {
                let consequence =
                    "a renewal was refused, so the provider may not have been listed all the time";
                self.refusal = Some(refusal.with_consequence(consequence));
            }
            _ => {}
        }
        if failure.is_none() {
            self.renewed_at = now;
        }
        self.is_expired = is_expired && failure.is_some();
        self.failure = failure;
        lines
    }
}

fn failed(error: io::Error) -> StatusError {
    StatusError::Refused(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_the_expiry_and_the_recovery_are_each_reported_once() {
        let start = Instant::now();
        let mut lease = Lease::new(start);

        for (second, is_renewed, expected) in [
            (3, true, ""),
            (6, false, "cannot renew the registration: down (retrying)"),
            (7, true, "renewed the registration"),
            (10, false, "cannot renew the registration: down (retrying)"),
            (16, false, ""),
            (17, false, "the provider is not registered: its lease was not renewed for 10 s"),
            (18, false, ""),
            (19, true, "the provider is registered again"),
            (22, true, ""),
        ] {
            let outcome = is_renewed.then_some(()).ok_or(StatusError::Unavailable("down".into()));

            let lines = lease.record(outcome, start + Duration::from_secs(second));

            assert_eq!(lines.concat(), expected, "second {second}");
        }
        assert!(lease.refusal.is_none());
    }
}
