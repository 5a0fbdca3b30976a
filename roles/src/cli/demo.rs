//! `rollcall demo`: runs local nodes with config entries, and providers that start, stop and crash.
//!
//! The demo contacts only the session HTTP port of a node that it started. A node does not run
//! without that port, so no other registry can receive the invented data.

mod addresses;
mod processes;

use std::fmt::Display;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr};
use std::process::Stdio;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config::Config;
use rollcall_base::output::Output;
use rollcall_io::executor::signal;

use crate::cli::admin_commands::escaped;
use crate::cli::args::Flags;
use crate::cli::client::CommandClient;
use crate::cli::connect;
use crate::cli::error::Error;
use processes::{DemoNodes, Process, rollcall};

const SERVICES: [&str; 3] = ["com.example.Orders", "com.example.Payments", "com.example.Search"];
const PROVIDERS: usize = 9;
/// The config entries, each with its content up to a number that changes.
const ENTRIES: [(&str, &str); 2] =
    [("orders.yaml", "timeout-ms: "), ("payments.properties", "batch.size=")];
/// The number of steps between two changes of an entry.
const STEPS_PER_ENTRY: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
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

/// The running demo. The subscribers are dropped before the nodes.
struct Demo {
    /// Which providers renew their leases.
    is_running: [bool; PROVIDERS],
    consumers: Vec<Process>,
    nodes: DemoNodes,
    /// The client of the first node.
    client: CommandClient,
}

/// The address that `--bind` asks for, or else a loopback address from the other settings. Those
/// may describe another registry, so they need not be valid.
pub fn requested_address(flags: Flags) -> Result<Option<IpAddr>, Error> {
    let by_flag = Config::load_for_command(None, [], flags.clone().values())?.node.bind;
    let configured = connect::load_for_command(flags).ok().and_then(|it| it.node.bind);
    Ok(by_flag.or(configured.filter(IpAddr::is_loopback)))
}

/// Runs the demo until a stop signal. The nodes use the default ports on consecutive addresses,
/// starting at `bind` or at a free loopback address.
pub fn run(bind: Option<IpAddr>, nodes: u8) -> Result<(), Error> {
    let (sender, events) = mpsc::sync_channel(SERVICES.len());
    let by_signal = sender.clone();
    signal::on_stop(move || drop(by_signal.send(DemoEvent::Stop))).map_err(failed)?;
    let addresses = addresses::choose(bind, nodes.max(1)).map_err(failed)?;
    Output::line(format!("Starting {} …", count(addresses.len(), "node"))).print()?;
    let mut demo = Demo {
        is_running: [false; PROVIDERS],
        consumers: Vec::new(),
        nodes: DemoNodes::start(&addresses).map_err(failed)?,
        client: CommandClient::anonymous(format!("{}:9603", addresses[0]), None),
    };
    let until = Instant::now() + START_TIMEOUT;
    while !demo.nodes.have_started() || demo.client.request("GET", "/readyz", "").is_err() {
        if events.recv_timeout(POLL_INTERVAL).is_ok() {
            return Ok(());
        }
        demo.nodes.check_running(addresses.len()).map_err(failed)?;
        if Instant::now() > until {
            return Err(failed("the nodes did not become ready in time").into());
        }
    }
    demo.consume(&sender)?;
    let entries = (0..ENTRIES.len()).map(|change| outcome(demo.set_entry(change)));
    let text = Output::local_text(&instructions(&addresses, &demo.nodes.token));
    entries.fold(text, Output::then).print()?;
    demo.play(&events)
}

impl Demo {
    /// Starts a subscriber for each service.
    fn consume(&mut self, sender: &SyncSender<DemoEvent>) -> Result<(), StatusError> {
        for service in SERVICES {
            let consumer = rollcall(&["subscribe", service, "--http", &self.client.address])
                .and_then(|mut it| it.stdout(Stdio::piped()).spawn());
            let mut consumer = Process(consumer.map_err(failed)?);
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
            outcome(self.step(step)).print()?;
            let until = Instant::now() + STEP;
            while Instant::now() < until {
                match events.recv_timeout(POLL_INTERVAL) {
                    Ok(DemoEvent::Received(service, what)) => {
                        line(service, &format!("  subscribers receive  {what}")).print()?;
                    }
                    Ok(DemoEvent::Stop) | Err(RecvTimeoutError::Disconnected) => return Ok(()),
                    Err(RecvTimeoutError::Timeout) => {}
                }
                if let Err(why) = self.nodes.check_running(1) {
                    self.consumers.clear();
                    // Ctrl-C reaches the nodes too.
                    let mut rest = std::iter::from_fn(|| events.recv_timeout(STEP).ok());
                    let is_stopped = rest.any(|it| matches!(it, DemoEvent::Stop));
                    return if is_stopped { Ok(()) } else { Err(failed(why).into()) };
                }
            }
        }
        Ok(())
    }

    /// Starts, stops or crashes the next provider, renews the others, and describes what changed.
    fn step(&mut self, step: usize) -> Result<Output, StatusError> {
        let number = step * 4 % PROVIDERS;
        self.is_running[number] = !self.is_running[number];
        let action = if self.is_running[number] {
            "registers"
        } else if step.is_multiple_of(2) {
            "crashes; its lease expires within 10 s"
        } else {
            self.client.request("DELETE", &provider_path(number), "")?;
            "deregisters"
        };
        for number in (0..PROVIDERS).filter(|it| self.is_running[*it]) {
            self.client.request("PUT", &(provider_path(number) + "?ttl=10"), "")?;
        }
        let (service, address) = provider(number);
        let output = line(service, &format!("{address} {action}"));
        if !(step + 1).is_multiple_of(STEPS_PER_ENTRY) {
            return Ok(output);
        }
        Ok(output.then(self.set_entry(ENTRIES.len() + step / STEPS_PER_ENTRY)?))
    }

    /// Writes the next entry in turn.
    fn set_entry(&self, change: usize) -> Result<Output, StatusError> {
        let (name, key) = ENTRIES[change % ENTRIES.len()];
        let content = format!("{key}{}", 100 * (1 + change % 9));
        let command = rollcall(&["config", "set", name, &content, "--http", &self.client.address]);
        let status = command.and_then(|mut it| it.status()).map_err(failed)?;
        if !status.success() {
            return Err(StatusError::Refused(format!("cannot write {name}")));
        }
        Ok(line(name, &format!("config entry is set to  {content}")))
    }
}

/// The service and the address of a provider.
fn provider(number: usize) -> (&'static str, String) {
    (SERVICES[number % SERVICES.len()], format!("127.0.0.1:{}", 8080 + number))
}

/// The path of a provider, whose parameters are its metadata.
fn provider_path(number: usize) -> String {
    let (service, address) = provider(number);
    let metadata = if number < PROVIDERS - SERVICES.len() {
        "version=1.4&track=stable"
    } else {
        "version=1.5&track=canary"
    };
    format!("/v1/services/{service}/{}", escaped(&format!("{address}?{metadata}")))
}

/// A failed request does not end the demo: its user may have stopped a node or added a key.
fn outcome(result: Result<Output, StatusError>) -> Output {
    result.unwrap_or_else(|error| Output::line(format!("A request failed: {error}")))
}

fn instructions(addresses: &[Ipv4Addr], token: &str) -> String {
    let (first, last, service) = (addresses[0], addresses[addresses.len() - 1], SERVICES[0]);
    let (entry, _) = ENTRIES[0];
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
    rollcall instance list {service} --http {first}:9603
    rollcall config get {entry} --http {last}:9603
    rollcall config history {entry} --http {first}:9603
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

fn failed(error: impl Display) -> StatusError {
    StatusError::Refused(format!("cannot run the demo: {error}"))
}
