//! A follower, and servers that answer its frames at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_meta_core::centers::Center;
use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::bolt::{self, Decoded, Frame, Head, Kind, Protocol};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{DataInfoId, Interner, Scope};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::{received_data, register_response};

use crate::follower::{DialId, Follower, FollowerEffect};
use crate::query::centers::CenterReport;
use crate::session::introduction::{Introduction, ServerStatus};
use crate::session::request::ClientRequest;
use crate::session::response::{ClientResponse, RegistrationKind, ReplyTo};
use crate::session::{CenterList, CenterListState, SessionOptions};

const START_MS: u64 = 1_800_000_000_000;
pub(super) const OWN_CLUSTER: u64 = 99;

pub(super) fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

/// The version of a list that was changed this many seconds after the start.
pub(super) fn version_at(seconds: i64) -> DatumVersion {
    DatumVersion::first_at(START_MS.saturating_add_signed(seconds * 1_000))
}

#[derive(Clone, Default)]
pub(super) struct Server {
    /// `None` if it ignores the request.
    pub(super) introduction: Option<Introduction>,
    /// The texts of each service. One that contains `=` starts with its zone.
    lists: BTreeMap<DataInfoId, (DatumVersion, Vec<String>)>,
    pub(super) denied: BTreeSet<DataInfoId>,
    pub(super) withholds_lists: bool,
    pub(super) is_silent: bool,
}

impl Server {
    /// A server without a cluster id is one of an earlier release.
    pub(super) fn new(name: &str, cluster: Option<u64>) -> Self {
        let status =
            cluster.map(|id| ServerStatus { cluster: Some(ClusterId(id)), ..Default::default() });
        let introduction = Some(Introduction { data_center: Some(name.into()), status });
        Self { introduction, ..Self::default() }
    }

    pub(super) fn with(mut self, name: &str, version: DatumVersion, texts: &[&str]) -> Self {
        self.lists.insert(service(name), (version, texts.iter().map(|&it| it.into()).collect()));
        self
    }

    pub(super) fn status(&mut self) -> &mut ServerStatus {
        self.introduction.as_mut().and_then(|it| it.status.as_mut()).expect("a status")
    }

    fn push(&self, service: &DataInfoId, scope: Scope, out: &mut Vec<u8>) {
        let unknown = (DatumVersion::UNKNOWN, Vec::new());
        let (version, texts) = self.lists.get(service).unwrap_or(&unknown);
        let mut zones = BTreeMap::<_, Vec<_>>::new();
        for (zone, text) in texts.iter().map(|it| it.split_once('=').unwrap_or(("z", it))) {
            zones.entry(zone).or_default().push(Boxes::from_text(text));
        }
        let version = version.wire();
        let prefix = received_data::Prefix {
            data_info_id: service,
            segment: "s",
            scope,
            version,
            local_zone: "z",
        };
        Head::request(Protocol::V1, 1, 1_000, received_data::CLASS).write(out, |out| {
            received_data::write_prefix(out, &prefix, std::iter::empty());
            out.extend(received_data::encode_body(
                zones.iter().map(|(zone, it)| (*zone, it.iter())),
            ));
        });
    }
}

struct Connection {
    address: String,
    subscriptions: BTreeMap<DataInfoId, Scope>,
}

pub(super) struct World {
    pub(super) follower: Follower,
    now: Now,
    pub(super) servers: BTreeMap<String, Server>,
    connections: BTreeMap<DialId, Connection>,
    /// All that the session has received.
    pub(super) lists: Vec<CenterList>,
    pub(super) logged: Vec<CenterReport>,
    /// The number of subscription requests.
    pub(super) requests: usize,
}

impl World {
    pub(super) fn new(options: &SessionOptions, keeps_connections: bool) -> Self {
        options.cluster.set(ClusterId(OWN_CLUSTER));
        Self {
            follower: Follower::new(options, keeps_connections, 1),
            now: Now { monotonic: Instant(0), wall_ms: START_MS },
            servers: BTreeMap::new(),
            connections: BTreeMap::new(),
            lists: Vec::new(),
            logged: Vec::new(),
            requests: 0,
        }
    }

    /// Follows the service `s` in `west`, whose only server has the address `a`.
    pub(super) fn following(server: Server) -> Self {
        let mut world = Self::new(&SessionOptions::default(), true);
        world.servers.insert("a".into(), server);
        world.configure(&[("west", "a", -1_000)]);
        world.follow("west", "s");
        world.pass(2);
        world
    }

    /// Sets the name, servers and time of change of each data center.
    pub(super) fn configure(&mut self, centers: &[(&str, &str, i64)]) {
        let centers = centers.iter().map(|&(name, servers, seconds)| Center {
            changed_ms: START_MS.saturating_add_signed(seconds * 1_000),
            ..Center::parse(name, servers)
        });
        self.follower.set_centers(self.now, centers.collect());
        self.run();
    }

    pub(super) fn follow(&mut self, center: &str, name: &str) {
        self.follower.follow(self.now, &center.into(), service(name));
        self.run();
    }

    pub(super) fn unfollow(&mut self, center: &str, name: &str) {
        self.follower.unfollow(self.now, &center.into(), &service(name));
        self.run();
    }

    pub(super) fn server(&mut self, address: &str) -> &mut Server {
        self.servers.get_mut(address).expect("a server")
    }

    /// Closes the connections to an address, and puts another server there, or none.
    pub(super) fn replace(&mut self, address: &str, server: Option<Server>) {
        self.servers.remove(address);
        self.servers.extend(server.map(|it| (address.to_owned(), it)));
        for (dial, _) in self.connections.extract_if(.., |_, it| it.address == address) {
            self.follower.on_closed(self.now, dial, "closed");
        }
        self.run();
    }

    /// Changes a list, and pushes it to its subscribers.
    pub(super) fn change(
        &mut self,
        address: &str,
        name: &str,
        version: DatumVersion,
        texts: &[&str],
    ) {
        let server = self.server(address).clone().with(name, version, texts);
        for (dial, connection) in self.connections.iter().filter(|it| it.1.address == address) {
            if let Some(scope) = connection.subscriptions.get(&service(name)) {
                let mut bytes = Vec::new();
                server.push(&service(name), *scope, &mut bytes);
                self.follower.on_received(self.now, *dial, &bytes);
            }
        }
        *self.server(address) = server;
        self.run();
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        let end = self.now.monotonic + Duration::from_secs(seconds);
        while self.now.monotonic < end {
            self.now.monotonic = self.now.monotonic + Duration::from_millis(50);
            self.now.wall_ms += 50;
            if self.follower.next_timeout().is_some_and(|at| at <= self.now.monotonic) {
                self.follower.handle_timeout(self.now);
                self.run();
            }
        }
    }

    pub(super) fn now(&self) -> Now {
        self.now
    }

    pub(super) fn connected(&self) -> Vec<&str> {
        self.connections.values().map(|it| it.address.as_str()).collect()
    }

    pub(super) fn report(&self, center: &str) -> CenterReport {
        let reports = self.follower.reports(self.now.monotonic);
        reports.into_iter().find(|it| &*it.name == center).expect("a configured center")
    }

    pub(super) fn cause(&self, center: &str) -> String {
        self.report(center).problem.map(|it| it.cause.into()).unwrap_or_default()
    }

    pub(super) fn latest(&self, center: &str, name: &str) -> &CenterList {
        let mut lists = self.lists.iter().rev();
        lists.find(|it| &*it.center == center && it.data_info_id == service(name)).expect("a list")
    }

    /// The sorted texts of a list, with a `?` at the end unless it is current.
    pub(super) fn shown_in(&self, center: &str, name: &str) -> String {
        let list = self.latest(center, name);
        format!(
            "{}{}",
            texts(&list.zones),
            if list.state == CenterListState::Current { "" } else { "?" }
        )
    }

    pub(super) fn shown(&self) -> String {
        self.shown_in("west", "s")
    }

    pub(super) fn version(&self) -> DatumVersion {
        self.latest("west", "s").version
    }

    fn run(&mut self) {
        while let effects = self.follower.take_effects()
            && !effects.is_empty()
        {
            effects.into_iter().for_each(|effect| self.perform(effect));
        }
        while let Some(list) = self.follower.next_list() {
            let is_same =
                |it: &&CenterList| it.center == list.center && it.data_info_id == list.data_info_id;
            if let Some(former) = self.lists.iter().rev().find(is_same) {
                let is_unchanged =
                    former.version == list.version && texts(&former.zones) == texts(&list.zones);
                assert!(former.version < list.version || is_unchanged, "{former:?}, then {list:?}");
            }
            self.lists.push(list);
        }
        assert_eq!(self.follower.check_invariants(), Ok(()));
        assert!(self.follower.next_timeout().is_none_or(|at| at > self.now.monotonic));
    }

    fn perform(&mut self, effect: FollowerEffect) {
        match effect {
            FollowerEffect::Connect { dial, address, .. }
                if self.servers.contains_key(&*address) =>
            {
                let connection =
                    Connection { address: address.into(), subscriptions: BTreeMap::new() };
                self.connections.insert(dial, connection);
                self.follower.on_connected(self.now, dial);
            }
            FollowerEffect::Connect { dial, .. } => {
                self.follower.on_closed(self.now, dial, "no route")
            }
            FollowerEffect::Close(dial) => drop(self.connections.remove(&dial)),
            FollowerEffect::Changed(report) => self.logged.push(report),
            FollowerEffect::Send(dial, bytes) => {
                let (mut rest, mut response) = (&bytes[..], Vec::new());
                while let Ok(Decoded::Frame { frame, len }) = bolt::decode(rest) {
                    self.answer(dial, &frame, &mut response);
                    rest = &rest[len..];
                }
                // Frames arrive in pieces.
                for piece in response.chunks(response.len() / 2 + 1) {
                    self.follower.on_received(self.now, dial, piece);
                }
            }
        }
    }

    fn answer(&mut self, dial: DialId, frame: &Frame<'_>, out: &mut Vec<u8>) {
        let Some(connection) = self.connections.get_mut(&dial) else {
            return;
        };
        let server = self.servers.get_mut(&connection.address).expect("a server");
        match frame.kind {
            _ if server.is_silent => return,
            Kind::Heartbeat { .. } => return bolt::write_heartbeat_ack(out, frame),
            Kind::Response { .. } => return,
            _ => {}
        }
        let reply_to = ReplyTo { codec: frame.codec, ..ReplyTo::from_id(frame.request_id) };
        let mut names = Interner::new(rollcall_protocol::support::tables::Seed(1));
        match ClientRequest::decode(frame, &mut names, "z").expect("a request") {
            ClientRequest::Introduce => {
                if let Some(introduction) = &mut server.introduction {
                    ClientResponse::Introduction(Box::new(introduction.clone()))
                        .encode(reply_to, out);
                    introduction.status.iter_mut().for_each(|it| it.has_revoked = false);
                }
            }
            ClientRequest::Subscriber { info, scope, registers, .. } => {
                self.requests += 1;
                connection.subscriptions.remove(&info.data_info_id);
                if registers && server.denied.contains(&info.data_info_id) {
                    return register_response::write_retry(out, frame, "permission denied");
                }
                let (kind, register_id, version) =
                    (RegistrationKind::Subscriber, info.register_id, info.version);
                ClientResponse::Registered { kind, register_id, version }.encode(reply_to, out);
                if registers && !server.withholds_lists {
                    server.push(&info.data_info_id, scope, out);
                    connection.subscriptions.insert(info.data_info_id, scope);
                }
            }
            other => panic!("unexpected {other:?}"),
        }
    }
}

pub(super) fn texts(zones: &[(String, Boxes)]) -> String {
    let texts = zones.iter().flat_map(|(_, boxes)| boxes.texts().flatten());
    let mut texts: Vec<_> = texts.map(|it| it.to_string_lossy().into_owned()).collect();
    texts.sort();
    texts.join(" ")
}
