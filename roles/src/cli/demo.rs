//! `rollcall demo`: runs local nodes, and providers that start, stop and crash.
//!
//! Each is a child process of this program with an ordinary command line, so everything in the demo
//! can be repeated by hand.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_io::host::random_bytes;
use rollcall_io::signal;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::output::Output;
use crate::cli::status::StatusError;

const SERVICES: [&str; 3] = [
    "com.example.Orders",
    "com.example.Payments",
    "com.example.Search",
];
const PROVIDERS: usize = 9;
const SECRET_FILE: &str = "secret";
/// The interval at which a provider starts, stops or crashes.
const STEP: Duration = Duration::from_secs(2);
/// How long the nodes may take to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// An event between two steps.
enum DemoEvent {
    /// A subscriber of this service printed this line.
    Received(&'static str, String),
    /// A stop signal arrived.
    Stop,
}

/// A child process that is terminated when dropped.
struct Process(Child);

impl Process {
    fn start(words: &[&str], configure: impl Fn(&mut Command)) -> Result<Self, StatusError> {
        let program = std::env::current_exe().map_err(failed)?;
        let mut command = Command::new(program);
        command.args(words).stdin(Stdio::null());
        // These settings are meant for another registry.
        for name in [
            "CONFIG",
            "HTTP",
            "_ADMIN__TOKEN",
            "_ADMIN__TOKEN_FILE",
            "_CLUSTER__SECRET",
        ] {
            command.env_remove(format!("ROLLCALL_{name}"));
        }
        configure(&mut command);
        command.spawn().map(Self).map_err(failed)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        let _ = self.0.wait();
    }
}

/// The demo's processes. The nodes are dropped after the clients, so that providers can deregister.
struct Demo {
    /// The running providers, by number.
    providers: [Option<Process>; PROVIDERS],
    consumers: Vec<Process>,
    _nodes: Vec<Process>,
    /// The address of the client HTTP API.
    http: String,
    _folder: TempDir,
}

/// Runs the demo until a stop signal. The nodes use the default ports on consecutive addresses,
/// starting at `bind` or loopback.
pub fn run(bind: Option<IpAddr>, nodes: u8) -> Result<(), Error> {
    let first = match bind {
        Some(IpAddr::V4(first)) => first,
        _ => Ipv4Addr::LOCALHOST,
    };
    let (sender, events) = mpsc::sync_channel(SERVICES.len());
    let by_signal = sender.clone();
    signal::on_stop(move || drop(by_signal.send(DemoEvent::Stop))).map_err(failed)?;
    let addresses = consecutive(first, nodes.max(1)).ok_or_else(|| {
        StatusError::Refused(format!(
            "--bind {first} leaves no room for {nodes} consecutive addresses; use a lower one"
        ))
    })?;
    Output::line(format!("Starting {} …", count(addresses.len(), "node"))).print()?;
    let token = random_secret();
    let mut demo = Demo::start(&addresses, &token)?;
    demo.consume(&sender)?;
    Output::local_text(&instructions(&addresses, &token)).print()?;
    demo.play(&events)
}

/// `count` addresses starting at `first`, or `None` if they would overflow.
fn consecutive(first: Ipv4Addr, count: u8) -> Option<Vec<Ipv4Addr>> {
    let address = |more| u32::from(first).checked_add(more).map(Ipv4Addr::from);
    (0..u32::from(count)).map(address).collect()
}

fn random_secret() -> String {
    let bytes = random_bytes::<16>();
    bytes.map(|byte| format!("{byte:02x}")).concat()
}

/// Writes the cluster secret. Without one, a cluster has no access keys, and no node accepts the
/// sign-in of another.
fn write_secret(folder: &Path) -> std::io::Result<()> {
    let mut options = OpenOptions::new();
    let options = options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(folder.join(SECRET_FILE))?;
    file.write_all(random_secret().as_bytes())
}

impl Demo {
    fn start(addresses: &[Ipv4Addr], token: &str) -> Result<Self, StatusError> {
        let folder = tempfile::tempdir().map_err(failed)?;
        write_secret(folder.path()).map_err(failed)?;
        let list = addresses.iter().map(Ipv4Addr::to_string);
        let list = list.collect::<Vec<_>>().join(",");
        let start = |address: &Ipv4Addr| node(*address, &list, folder.path(), token);
        let mut nodes: Vec<_> = addresses.iter().map(start).collect::<Result<_, _>>()?;
        let until = Instant::now() + START_TIMEOUT;
        for (address, node) in addresses.iter().zip(&mut nodes) {
            let client = CommandClient::anonymous(format!("{address}:9615"), None);
            while client.request("GET", "/readyz", "").is_err() {
                let has_ended = node.0.try_wait().map_err(failed)?.is_some();
                if has_ended || Instant::now() > until {
                    let log = fs::read_to_string(log_of(*address, folder.path()));
                    let last = log.unwrap_or_default();
                    let last = last
                        .lines()
                        .last()
                        .unwrap_or("it did not become ready in time");
                    return Err(StatusError::Refused(format!(
                        "the demo node at {address} failed to start: {last}"
                    )));
                }
                thread::sleep(Duration::from_millis(50));
            }
        }
        Ok(Self {
            providers: [const { None }; PROVIDERS],
            consumers: Vec::new(),
            _nodes: nodes,
            http: format!("{}:8848", addresses[0]),
            _folder: folder,
        })
    }

    /// Starts a subscriber for each service.
    fn consume(&mut self, sender: &SyncSender<DemoEvent>) -> Result<(), StatusError> {
        for service in SERVICES {
            let words = ["subscribe", service, "--http", &self.http];
            let mut consumer = Process::start(&words, |command| {
                command.stdout(Stdio::piped()).stderr(Stdio::null());
            })?;
            let (sender, output) = (sender.clone(), consumer.0.stdout.take());
            let lines = output.map(BufReader::new).into_iter();
            let lines = lines.flat_map(BufRead::lines).map_while(Result::ok);
            thread::spawn(move || {
                lines
                    .map(|line| sender.send(DemoEvent::Received(service, line)))
                    .all(|output| output.is_ok())
            });
            self.consumers.push(consumer);
        }
        Ok(())
    }

    fn play(&mut self, events: &Receiver<DemoEvent>) -> Result<(), Error> {
        for step in 0.. {
            self.step(step)?.print()?;
            let until = Instant::now() + STEP;
            loop {
                let left = until.saturating_duration_since(Instant::now());
                match events.recv_timeout(left) {
                    Ok(DemoEvent::Received(service, what)) => {
                        line(service, &format!("  subscribers receive  {what}")).print()?;
                    }
                    Ok(DemoEvent::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
                    Err(RecvTimeoutError::Timeout) => break,
                }
            }
        }
        Ok(())
    }

    /// Starts, stops or crashes the next provider, and returns a line that describes it.
    fn step(&mut self, step: usize) -> Result<Output, StatusError> {
        let number = step * 4 % PROVIDERS;
        let (service, port) = (SERVICES[number % SERVICES.len()], 8080 + number);
        let provider = format!("127.0.0.1:{port}");
        let action = match self.providers[number].take() {
            None => {
                let words = ["publish", service, &provider, "--http", &self.http];
                let silent = |command: &mut Command| {
                    command.stdout(Stdio::null()).stderr(Stdio::null());
                };
                self.providers[number] = Some(Process::start(&words, silent)?);
                "registers"
            }
            Some(mut running) if step.is_multiple_of(2) => {
                running.0.kill().map_err(failed)?;
                "crashes; its lease expires within 10 s"
            }
            Some(_running) => "deregisters",
        };
        Ok(line(service, &format!("{provider} {action}")))
    }
}

fn node(address: Ipv4Addr, all: &str, folder: &Path, token: &str) -> Result<Process, StatusError> {
    let (at, data) = (address.to_string(), folder.join(address.to_string()));
    let secret = folder.join(SECRET_FILE);
    let (data, secret) = (data.to_string_lossy(), secret.to_string_lossy());
    let mut words = vec!["serve", "--bind", &at, "--data-dir", &data];
    words.extend(["--drain-ms", "0", "--log-format", "human"]);
    if all.contains(',') {
        // The nodes share one machine, so each gets one core.
        words.extend(["--meta", all, "--node-name", &at, "--cores", "1"]);
        words.extend(["--cluster", "demo", "--cluster-secret-file", &secret]);
    }
    let log = File::create(log_of(address, folder)).map_err(failed)?;
    let log = &log;
    Process::start(&words, |command| {
        // A browser needs the token. Commands on this host work without it.
        command.env("ROLLCALL__ADMIN__TOKEN", token);
        command.env("ROLLCALL__ADMIN__TRUST_LOOPBACK", "true");
        command.stdout(Stdio::null());
        command.stderr(log.try_clone().map_or_else(|_| Stdio::null(), Stdio::from));
    })
}

fn log_of(address: Ipv4Addr, folder: &Path) -> PathBuf {
    folder.join(format!("{address}.log"))
}

fn instructions(addresses: &[Ipv4Addr], token: &str) -> String {
    let (first, last, service) = (addresses[0], addresses[addresses.len() - 1], SERVICES[0]);
    format!(
        "
The demo runs {} and {PROVIDERS} providers that start, stop and crash. Press Ctrl-C to stop it.

Open the console in a browser:

    http://{first}:9603/console

To make changes there, sign in with this admin token:

    {token}

Try these commands in another shell:

    rollcall subscribe {service} --http {last}:8848
    curl {last}:8848/v1/services/{service}
    rollcall publish {service} 10.0.0.7:80 --http {first}:8848
    dig @{first} -p 9653 {service}.rollcall SRV
    rollcall status --http {first}:9615

Point SOFARegistry clients at {first}:9603 and Nacos clients at {first}:8848.

",
        count(addresses.len(), "node")
    )
}

fn count(number: usize, what: &str) -> String {
    match number {
        1 => format!("one {what}"),
        _ => format!("{number} {what}s"),
    }
}

fn line(service: &str, what: &str) -> Output {
    Output::line(format!("{service:<22}{what}"))
}

fn failed(error: std::io::Error) -> StatusError {
    StatusError::Refused(format!("cannot run the demo: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_addresses_are_consecutive_and_do_not_wrap() {
        let two = vec![Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 0, 2)];

        assert_eq!(consecutive(Ipv4Addr::LOCALHOST, 2), Some(two));
        assert_eq!(consecutive(Ipv4Addr::from(u32::MAX), 2), None);
    }
}
