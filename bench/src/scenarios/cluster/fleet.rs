//! Clients that publish, subscribe, reconnect after a disconnect, and verify the lists they
//! receive.

use std::io;
use std::time::{Duration, Instant};

use rollcall_core::protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_core::protocol::sofa::{Boxes, received_data};

use crate::harness::clients::{Address, Clients, FrameHandler};
use crate::harness::interrupt;
use crate::harness::passive_clients::is_accepted;
use crate::harness::timeline::Timeline;
use crate::harness::wire::{self, Registration};
use crate::report::{Plot, Report};
use crate::scenarios::storm::list::{ListChecker, data_id};

/// The time limit for all clients to receive all their lists.
const TIMEOUT: Duration = Duration::from_secs(90);
/// The delay before a client tries the next node after a failed connect.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Publishers per service.
const PUBLISHERS: usize = 20;
/// The heartbeat interval of idle clients.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
const SUBSCRIPTIONS: usize = 2;

/// Selects the server that a client connects to.
pub(super) trait ServerChooser {
    /// Returns the server for a client's next connection attempt.
    fn choose(&mut self, client: usize) -> Address;
}

/// All clients and their connections.
pub(super) struct Fleet {
    clients: Clients,
    state: FleetState,
    /// Pending connection attempts: due time, client index and number of earlier attempts.
    due: Vec<(Instant, usize, usize)>,
    beat_at: Instant,
}

struct FleetState {
    services: Vec<Service>,
    members: Vec<FleetClient>,
    /// The client index of each current or past connection.
    of_connection: Vec<usize>,
    /// Clients that have lost their connection.
    lost: Vec<usize>,
    acknowledgement: Vec<u8>,
    /// Whether setup is done, so that every list must be complete.
    is_complete: bool,
    faults: Faults,
    lists: Timeline,
    shorter: Timeline,
}

/// Counters of faults that no client may observe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Faults {
    /// Lists that lacked a publisher that never left.
    pub(super) shorter: usize,
    /// Pushes with a version below the client's last one, or below the highest seen before the
    /// nodes were killed.
    pub(super) version_regressions: usize,
    /// Refused registrations and misaddressed pushes.
    pub(super) wrong: usize,
}

struct Service {
    list: ListChecker,
    newest: i64,
    /// The lowest version that any client may receive.
    min_version: i64,
}

struct FleetClient {
    publishes: bool,
    /// The registration ids of its subscriptions.
    register_ids: [String; SUBSCRIPTIONS],
    versions: [i64; SUBSCRIPTIONS],
    answered: usize,
    complete: [bool; SUBSCRIPTIONS],
    /// When it had received all responses and lists since its last connect.
    served: Option<Instant>,
    /// The number of times it has lost its connection.
    disconnects: usize,
    connection: Option<usize>,
}

/// The timing of a mass reconnect.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReconnectTimes {
    /// When the last client connected.
    pub(super) connected: Instant,
    /// When the last client had received its lists.
    pub(super) served: Instant,
}

impl Fleet {
    /// Connects `count` clients to the nodes round-robin and waits until every list is complete.
    pub(super) fn connect(count: usize, nodes: &[Address]) -> io::Result<Self> {
        let services = (count / PUBLISHERS).max(1);
        let service = |service| Service {
            list: ListChecker::new(service, (count - service).div_ceil(services), &boxes(0)),
            newest: 0,
            min_version: 0,
        };
        let mut fleet = Self {
            clients: Clients::new()?,
            state: FleetState {
                services: (0..services).map(service).collect(),
                members: (0..count).map(|number| FleetClient::new(number, true)).collect(),
                of_connection: Vec::new(),
                lost: (0..count).collect(),
                acknowledgement: wire::acknowledgement(),
                is_complete: false,
                faults: Faults::default(),
                lists: Timeline::default(),
                shorter: Timeline::default(),
            },
            due: Vec::new(),
            beat_at: Instant::now(),
        };
        fleet.reconnect(nodes, Duration::ZERO, |_| Ok(true))?;
        fleet.state.is_complete = true;
        fleet.state.lists.begin();
        fleet.state.shorter.begin();
        Ok(fleet)
    }

    /// Makes the highest version seen so far the minimum for all later pushes.
    pub(super) fn remember_versions(&mut self) {
        let services = self.state.services.iter_mut();
        services.for_each(|service| service.min_version = service.newest);
    }

    /// Adds `count` subscribe-only clients, which connect like freshly started processes.
    pub(super) fn add_subscribers(&mut self, count: usize) {
        let members = &mut self.state.members;
        let first = members.len();
        members.extend((first..first + count).map(|number| FleetClient::new(number, false)));
        self.state.lost.extend(first..first + count);
    }

    /// Waits until `count` clients have lost their connection.
    pub(super) fn await_disconnects(&mut self, count: usize) -> io::Result<()> {
        let state = &mut self.state;
        let have_lost = |state: &FleetState| state.lost.len() >= count;
        if self.clients.poll_until(TIMEOUT, state, have_lost)? {
            Ok(())
        } else {
            Err(io::Error::other("connections outlive their node"))
        }
    }

    /// Reconnects all disconnected clients, spread over `within`, trying the nodes round-robin.
    /// Calls `meanwhile` on every iteration, and returns once that reports it is done and all
    /// clients have their lists.
    pub(super) fn reconnect(
        &mut self,
        nodes: &[Address],
        within: Duration,
        mut meanwhile: impl FnMut(&mut Self) -> io::Result<bool>,
    ) -> io::Result<ReconnectTimes> {
        let end = Instant::now() + TIMEOUT;
        let mut connected = Instant::now();
        loop {
            let is_done = meanwhile(self)?;
            self.clients.poll(Duration::from_millis(1), &mut self.state)?;
            let now = Instant::now();
            for member in std::mem::take(&mut self.state.lost) {
                self.due.push((now + reconnect_delay(member, within), member, 0));
            }
            if self.connect_due(now, |member, tries| nodes[(member + tries) % nodes.len()])? {
                connected = Instant::now();
            }
            let served = self.state.members.iter().map(|member| member.served);
            if let (true, Some(served)) = (is_done, served.collect::<Option<Vec<_>>>()) {
                let served = served.into_iter().max().unwrap_or(now);
                return Ok(ReconnectTimes { connected, served });
            }
            if now > end {
                let without = self.state.members.iter().filter(|it| it.served.is_none());
                let without = without.count();
                return Err(io::Error::other(format!(
                    "{without} clients have not all their lists after {TIMEOUT:?}, {} of them no connection; {:?}",
                    self.due.len(),
                    self.state.faults
                )));
            }
        }
    }

    /// Reconnects disconnected clients immediately to a server from `servers`, until `is_done`
    /// returns true.
    pub(super) fn run_until<S: ServerChooser>(
        &mut self,
        servers: &mut S,
        mut is_done: impl FnMut(&mut S) -> io::Result<bool>,
    ) -> io::Result<()> {
        while !is_done(servers)? {
            self.poll(Duration::from_millis(1))?;
            let now = Instant::now();
            let lost = std::mem::take(&mut self.state.lost);
            self.due.extend(lost.into_iter().map(|lost| (now, lost, 0)));
            self.connect_due(now, |member, _| servers.choose(member))?;
        }
        Ok(())
    }

    /// Handles input, waiting up to `wait` if there is none, and sends heartbeats when due.
    pub(super) fn poll(&mut self, wait: Duration) -> io::Result<()> {
        interrupt::check()?;
        self.clients.poll(wait, &mut self.state)?;
        if self.beat_at.elapsed() >= HEARTBEAT_INTERVAL {
            self.beat_at = Instant::now();
            self.send_heartbeats()?;
        }
        Ok(())
    }

    fn send_heartbeats(&mut self) -> io::Result<()> {
        let mut heartbeat = Vec::new();
        wire::heartbeat(1, &mut heartbeat);
        let connections = self.state.members.iter().filter_map(|it| it.connection);
        for connection in connections {
            self.clients.send(connection, &heartbeat)?;
        }
        Ok(())
    }

    /// Returns the number of lost connections of each client.
    pub(super) fn disconnects(&self) -> Vec<usize> {
        self.state.members.iter().map(|member| member.disconnects).collect()
    }

    /// Plots the rate of received lists since setup, with `events` as markers.
    pub(super) fn draw(&self, title: &str, events: &[(Instant, String)], report: &mut Report) {
        let lists = self.state.lists.rates("lists shown");
        let shorter = self.state.shorter.rates("lists that lacked a publisher");
        let title_of_plot = "Lists that clients were shown".to_owned();
        let plot = Plot::over_time(title_of_plot, "a second", vec![lists, shorter]);
        report.plot(title, plot.with_events(events));
    }

    /// Returns the fault counters and resets them.
    pub(super) fn take_faults(&mut self) -> Faults {
        std::mem::take(&mut self.state.faults)
    }

    /// Makes the connection attempts that are due. Returns whether any succeeded.
    fn connect_due(
        &mut self,
        now: Instant,
        mut choose_server: impl FnMut(usize, usize) -> Address,
    ) -> io::Result<bool> {
        let mut any = false;
        for (at, member, tries) in std::mem::take(&mut self.due) {
            if at > now {
                self.due.push((at, member, tries));
                continue;
            }
            match self.clients.connect(choose_server(member, tries), 1) {
                Ok(connection) => {
                    any = true;
                    debug_assert_eq!(connection.start, self.state.of_connection.len());
                    self.state.of_connection.push(member);
                    self.state.members[member].connection = Some(connection.start);
                    let frames = self.state.registrations(member);
                    self.clients.register(connection.start, &frames)?;
                }
                Err(error) if is_unreachable(&error) => {
                    self.due.push((now + RETRY_DELAY, member, tries + 1))
                }
                Err(error) => return Err(error),
            }
        }
        Ok(any)
    }
}

/// Returns a client's reconnect delay: evenly distributed, in scrambled order.
fn reconnect_delay(member: usize, within: Duration) -> Duration {
    let share = member * 7_919 % 1_000;
    within * u32::try_from(share).expect("a share of a thousand") / 1_000
}

fn is_unreachable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset)
}

/// Returns a client's published value. All values have the same length.
fn boxes(client: usize) -> Boxes {
    let text = format!("10.0.0.1:12200?client={client:08}");
    [text.as_str()].into_iter().collect()
}

impl FleetClient {
    fn new(number: usize, publishes: bool) -> Self {
        Self {
            publishes,
            register_ids: [2, 3].map(|kind| wire::register_id(kind, number)),
            versions: [0; SUBSCRIPTIONS],
            answered: 0,
            complete: [false; SUBSCRIPTIONS],
            served: None,
            disconnects: 0,
            connection: None,
        }
    }

    fn is_served(&self) -> bool {
        let sent = SUBSCRIPTIONS + usize::from(self.publishes);
        self.answered == sent && self.complete.iter().all(|complete| *complete)
    }
}

impl FleetState {
    /// Encodes the registrations that a client sends after every connect.
    fn registrations(&self, number: usize) -> Vec<u8> {
        let member = &self.members[number];
        let registration = |service: usize, register_id: &str| Registration {
            data_id: data_id(service % self.services.len()),
            register_id: register_id.to_owned(),
            version: 1,
        };
        let mut frames = Vec::new();
        if member.publishes {
            let registration = registration(number, &wire::register_id(1, number));
            registration.publish(1, &boxes(number), &mut frames);
        }
        for (index, register_id) in member.register_ids.iter().enumerate() {
            registration(number + index, register_id).subscribe(2, &mut frames);
        }
        frames
    }

    fn on_push(&mut self, number: usize, content: &[u8]) {
        let member = &mut self.members[number];
        for (index, register_id) in member.register_ids.iter().enumerate() {
            let of = (number + index) % self.services.len();
            let service = &mut self.services[of];
            let Some(push) = service.list.check(content, register_id) else {
                continue;
            };
            let least = service.min_version.max(member.versions[index]);
            self.faults.version_regressions += usize::from(push.version < least);
            self.lists.record(Instant::now(), 0);
            if self.is_complete && !push.is_complete {
                self.faults.shorter += 1;
                self.shorter.record(Instant::now(), 0);
            }
            service.newest = service.newest.max(push.version);
            member.versions[index] = push.version.max(least);
            member.complete[index] = push.is_complete;
            return;
        }
        self.faults.wrong += 1;
    }

    fn update_served(&mut self, number: usize) {
        let member = &mut self.members[number];
        if member.served.is_none() && member.is_served() {
            member.served = Some(Instant::now());
        }
    }
}

impl FrameHandler for FleetState {
    fn on_frame(&mut self, connection: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        let number = self.of_connection[connection];
        match frame.kind {
            FrameKind::Request { .. } if frame.class == received_data::CLASS.as_bytes() => {
                self.on_push(number, frame.content);
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            }
            FrameKind::HeartbeatAck { .. } => {}
            FrameKind::Response { .. } if is_accepted(frame) => self.members[number].answered += 1,
            _ => self.faults.wrong += 1,
        }
        self.update_served(number);
    }

    fn on_close(&mut self, connection: usize) {
        let number = self.of_connection[connection];
        let member = &mut self.members[number];
        member.answered = 0;
        member.complete = [false; SUBSCRIPTIONS];
        member.served = None;
        member.disconnects += 1;
        member.connection = None;
        self.lost.push(number);
    }
}
