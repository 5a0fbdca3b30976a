//! Scripted scenarios with recorded traces. Each file holds the commands and what the clients
//! received.
//!
//! Lines that start with `#` are comments, lines that start with `>` are commands, and all others
//! are the trace. `ROLLCALL_REWRITE=1` records the trace again.

use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rollcall_core::data::journal::Durability;
use rollcall_core::session::ClosedBy;
use rollcall_protocol::model::names::Scope;
use rollcall_protocol::support::tables::Seed;

use super::client::{ClientPublisher, ClientSubscriber, SendState, SimClient};
use super::workload::ZoneName;
use super::{WorldSize, invariants};
use crate::world::TICK;
use crate::world::nodes::SimWorld;

/// Runs the script in this file and compares the trace with the recorded one.
pub(crate) fn check(path: &Path) {
    let written = std::fs::read_to_string(path).expect("a script");
    let mut script = ScriptRun::new();
    for line in written.lines() {
        script.line(line);
    }
    script.end();
    if std::env::var_os("ROLLCALL_REWRITE").is_some() {
        std::fs::write(path, &script.text).expect("the script can be written");
        return;
    }
    assert_eq!(script.text, written, "{}", path.display());
}

struct ScriptRun {
    world: SimWorld,
    text: String,
}

impl ScriptRun {
    fn new() -> Self {
        let mut world =
            SimWorld::churning(1, WorldSize { nodes: 1, cores: 2 }, Durability::Off, Seed(1));
        world.start_nodes();
        world.churn.script_trace = Some(Vec::new());
        Self { world, text: String::new() }
    }

    fn line(&mut self, line: &str) {
        if line.starts_with('#') || line.is_empty() {
            writeln!(self.text, "{line}").expect("memory");
        }
        let Some(command) = line.strip_prefix("> ") else {
            return;
        };
        writeln!(self.text, "{line}").expect("memory");
        let words: Vec<&str> = command.split_whitespace().collect();
        self.perform(&words);
        for entry in self.world.churn.script_trace.iter_mut().flat_map(|script| script.drain(..)) {
            writeln!(self.text, "{entry}").expect("memory");
        }
    }

    fn end(&mut self) {
        assert_eq!(invariants::check_quiet(&self.world), Ok(()), "{}", self.text);
    }

    fn perform(&mut self, words: &[&str]) {
        match *words {
            ["client", name] => self.client(name),
            ["connect", name, core] => {
                let core = core.parse().expect("a core");
                self.world.connect_client(client(name), 0, core);
            }
            ["publish", name, register_id, zone] => self.publish(name, register_id, zone),
            ["republish", name, register_id, text] => {
                let one = self.publishing(name, register_id);
                one.text = text.to_owned();
                one.version += 1;
                one.state = SendState::Due;
            }
            ["unpublish", name, register_id] => {
                let one = self.publishing(name, register_id);
                one.is_registered = false;
                one.version += 1;
                one.state = SendState::Due;
            }
            ["subscribe", name, register_id, scope, zone] => {
                self.subscribe(name, register_id, scope, zone);
            }
            ["leave", name, ms, by] => {
                let noticed = Duration::from_millis(ms.parse().expect("milliseconds"));
                self.world.abandon_connection(client(name), noticed, parse_ended_by(by));
            }
            ["kill", name] => {
                self.world.abandon_connection(client(name), Duration::ZERO, ClosedBy::Client);
                self.world.churn.clients[client(name)].is_alive = false;
            }
            ["end", name, by] => {
                let key = self.world.churn.clients[client(name)].connection;
                self.world.end_connection(key.expect("it is connected"), parse_ended_by(by));
            }
            ["run", ms] => {
                let ms: u64 = ms.parse().expect("milliseconds");
                for _ in 0..ms.div_ceil(10) {
                    assert_eq!(self.world.tick(TICK), Ok(()));
                }
            }
            _ => panic!("no such command: {words:?}"),
        }
    }

    fn client(&mut self, name: &str) {
        assert_eq!(client(name), self.world.churn.clients.len(), "clients are numbered");
        let number = u16::try_from(client(name)).expect("few clients");
        self.world.churn.clients.push(SimClient {
            clock_offset_ms: 0,
            renews_timestamps: true,
            peer: SocketAddr::from(([10, 0, 0, 1], 10_000 + number)),
            is_alive: true,
            connection: None,
            reconnects_at: self.world.now.monotonic,
            one_at_a_time: false,
            publishers: Vec::new(),
            subscribers: Vec::new(),
        });
    }

    fn publish(&mut self, name: &str, register_id: &str, zone: &str) {
        self.world.churn.clients[client(name)].publishers.push(ClientPublisher {
            timestamp: 0,
            service: service(register_id),
            register_id: register_id.to_owned(),
            zone: known_zone(zone),
            version: 1,
            text: "one".to_owned(),
            is_registered: true,
            state: SendState::Due,
            acknowledged: None,
        });
    }

    fn publishing(&mut self, name: &str, register_id: &str) -> &mut ClientPublisher {
        let mut publishers = self.world.churn.clients[client(name)].publishers.iter_mut();
        let one = publishers.find(|one| one.register_id == register_id);
        one.expect("it is published")
    }

    fn subscribe(&mut self, name: &str, register_id: &str, scope: &str, zone: &str) {
        self.world.churn.clients[client(name)].subscribers.push(ClientSubscriber {
            service: service(register_id),
            register_id: register_id.to_owned(),
            zone: known_zone(zone),
            scope: Scope::from_wire(Some(scope)),
            is_registered: true,
            state: SendState::Due,
            held: None,
        });
    }
}

/// `c3` is the fourth client.
fn client(name: &str) -> usize {
    let number = name.strip_prefix('c').and_then(|number| number.parse().ok());
    number.expect("a client is named c and its number")
}

/// `p1@2.c0` belongs to service 2.
pub(super) fn service(register_id: &str) -> usize {
    let (_, rest) = register_id.split_once('@').expect("name@service.client");
    let (service, _) = rest.split_once('.').expect("name@service.client");
    service.parse().expect("a number")
}

fn known_zone(zone: &str) -> ZoneName {
    match zone {
        "zone-a" => "zone-a",
        "zone-b" => "zone-b",
        _ => panic!("no such zone: {zone}"),
    }
}

fn parse_ended_by(by: &str) -> ClosedBy {
    match by {
        "peer" => ClosedBy::Client,
        "silence" => ClosedBy::IdleTimeout,
        "us" => ClosedBy::Server,
        _ => panic!("nobody ends connections so: {by}"),
    }
}
