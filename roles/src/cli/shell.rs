//! `rollcall publish`, `subscribe` and `list`: a registry client for the shell, over the `/v1` HTTP
//! API.

use std::collections::BTreeSet;
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Duration;

use rollcall_io::signal;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;

use crate::cli::admin_commands::escaped;
use crate::cli::args::ServiceArgs;
use crate::cli::output::report;
use crate::cli::status::StatusError;
use crate::runtime::admin_client::AdminClient;

/// The lease of a provider, in seconds.
const TTL_S: u64 = 10;
/// The interval between lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// The delay before an unreachable node is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The long-poll wait in seconds, which is shorter than the request timeout.
const WAIT_S: u64 = 4;

/// A version of a service's provider list.
#[derive(Debug, Deserialize)]
pub struct ParsedProviderList {
    version: String,
    providers: Vec<ParsedProvider>,
}

#[derive(Debug, Deserialize)]
struct ParsedProvider {
    value: String,
}

impl ParsedProviderList {
    /// The distinct published values.
    pub fn values(&self) -> BTreeSet<String> {
        let values = self.providers.iter().map(|provider| provider.value.clone());
        values.collect()
    }
}

/// The reason for ending a registration.
enum StopReason {
    /// A stop signal arrived.
    Signal,
    /// The `--while` command exited.
    Command(std::io::Result<ExitStatus>),
}

impl AdminClient {
    /// Keeps a provider registered while `command` runs in a shell, or until this process is stopped. Returns the command's exit status.
    ///
    /// A failed renewal never stops the command, which is usually a server at work. It is reported at once and retried. If the node refused a
    /// request, the result is that error, unless the command has a failure of its own to report.
    pub fn provide(
        &self,
        service: &ServiceArgs,
        provider: &str,
        command: Option<&str>,
    ) -> Result<Option<ExitStatus>, StatusError> {
        let provider = format!("/{}", escaped(provider));
        let renew_path = path(service, &provider, &format!("&ttl={TTL_S}"));
        let (sender, receiver) = mpsc::sync_channel(1);
        let by_signal = sender.clone();
        signal::on_stop(move || drop(by_signal.send(StopReason::Signal))).map_err(failed)?;
        self.send_confirmed("PUT", &renew_path)?;
        let pid = command.map(|command| run(command, sender)).transpose()?;
        let mut renewals = Renewals::default();
        let status = loop {
            match receiver.recv_timeout(RENEW_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {
                    renewals.record(self.send_confirmed("PUT", &renew_path))
                }
                Ok(StopReason::Command(status)) => break Some(status.map_err(failed)?),
                Ok(StopReason::Signal) if let Some(pid) = pid => {
                    // The command may have exited already.
                    let _ = kill_process(pid, Signal::TERM);
                }
                Ok(StopReason::Signal) | Err(RecvTimeoutError::Disconnected) => break None,
            }
        };
        let refusal = self.withdraw(&path(service, &provider, "")).err();
        match refusal.or(renewals.refusal) {
            Some(refusal) if status.is_none_or(|it| it.success()) => return Err(refusal),
            Some(refusal) => refusal.lines().iter().for_each(|line| report(line)),
            None => {}
        }
        Ok(status)
    }

    /// Deregisters a provider. A node that is down refuses nothing: the lease expires by itself.
    fn withdraw(&self, path: &str) -> Result<(), StatusError> {
        let consequence = format!("the provider was not deregistered; it expires within {TTL_S} s");
        let withdrawn = match self.send("DELETE", path, "") {
            // The node restarted, or the lease has expired: there is nothing left to remove.
            Ok(response) if response.status == 404 => return Ok(()),
            Err(error @ StatusError::Unreached(..)) => {
                report(&format!("{error}; {consequence}"));
                return Ok(());
            }
            response => response.and_then(|it| self.confirmed(&it.accept(self, path)?)),
        };
        withdrawn
            .map(drop)
            .map_err(|error| error.with_consequence(&consequence))
    }

    /// The current providers of a service.
    pub fn providers(&self, service: &ServiceArgs) -> Result<ParsedProviderList, StatusError> {
        self.request_json("GET", &path(service, "", ""), "")
    }

    /// The next list that differs from a known one. The request is retried while the node is down or unavailable; a refusal is an error.
    pub fn next_providers(
        &self,
        service: &ServiceArgs,
        previous: &ParsedProviderList,
    ) -> Result<ParsedProviderList, StatusError> {
        let after = format!("&wait={WAIT_S}&after={}", escaped(&previous.version));
        let path = path(service, "", &after);
        let mut is_retrying = false;
        loop {
            let list = match self.send("GET", &path, "") {
                Ok(response) if response.status == 304 => {
                    is_retrying = false;
                    continue;
                }
                response => response.and_then(|it| self.parse(&it.accept(self, &path)?)),
            };
            match list {
                Err(error) if error.is_transient() && !is_retrying => {
                    report(&format!("{error} (retrying)"))
                }
                Err(error) if error.is_transient() => {}
                list => return list,
            }
            is_retrying = true;
            thread::sleep(RETRY_DELAY);
        }
    }

    /// The names of all services of a group.
    pub fn services(&self, group: &str) -> Result<Vec<String>, StatusError> {
        let group = escaped(group);
        self.request_json("GET", &format!("/v1/services?group={group}"), "")
    }

    fn send_confirmed(&self, method: &str, path: &str) -> Result<(), StatusError> {
        self.confirmed(&self.request(method, path, "")?).map(drop)
    }
}

/// The outcome of a provider's lease renewals so far.
#[derive(Default)]
struct Renewals {
    /// The failure that was reported last, while renewals fail.
    reported: Option<String>,
    /// The last refusal, which decides the exit code.
    refusal: Option<StatusError>,
}

impl Renewals {
    /// Reports a failure that differs from the previous one, and the first success after a failure.
    fn record(&mut self, outcome: Result<(), StatusError>) {
        let failure = outcome.as_ref().err().map(StatusError::to_string);
        match &failure {
            _ if failure == self.reported => {}
            Some(why) => report(&format!("cannot renew the registration: {why} (retrying)")),
            None => report("renewed the registration"),
        }
        self.reported = failure;
        if let Some(refusal) = outcome.err().filter(|error| !error.is_transient()) {
            let consequence =
                "a renewal was refused, so the provider may not have been listed all the time";
            self.refusal = Some(refusal.with_consequence(consequence));
        }
    }
}

fn path(service: &ServiceArgs, suffix: &str, more: &str) -> String {
    let name = &service.name;
    let [name, group, instance_id] =
        [&name.service, &name.group, &name.instance_id].map(|part| escaped(part));
    format!("/v1/services/{name}{suffix}?group={group}&instanceId={instance_id}{more}")
}

/// Starts a shell command and reports its exit on the channel.
fn run(command: &str, sender: SyncSender<StopReason>) -> Result<Pid, StatusError> {
    let child = Command::new("sh").args(["-c", command]).spawn();
    let mut child: Child = child.map_err(|error| {
        StatusError::Refused(format!("cannot run the --while command with sh: {error}"))
    })?;
    let pid = Pid::from_child(&child);
    thread::spawn(move || drop(sender.send(StopReason::Command(child.wait()))));
    Ok(pid)
}

fn failed(error: std::io::Error) -> StatusError {
    StatusError::Refused(error.to_string())
}
