//! The holders of a credential. Each is opened, and then waits for its end or for the row's last change.

use std::any::Any;
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rollcall_tests::access::Key;
use rollcall_tests::events::SseStream;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cli, RawClient, Registration, config_store, eventually, http};
use serde_json::{Value as Json, json};

use super::site::Site;

pub(super) const FIRST_PROVIDER: &str = "10.0.0.1:1";
/// The provider that the last change of a row adds.
pub(super) const MARKER: &str = "10.0.0.2:2";
/// Of the holders that only repeat requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A lease that outlasts the test without a heartbeat.
const LONG_LEASE: &str = "metadata=%7B%22preserved.heart.beat.timeout%22:%223600000%22,%22preserved.ip.delete.timeout%22:%223600000%22%7D";

/// The addresses of a node, or of tunnels to it.
#[derive(Clone, Copy)]
pub(super) struct Ports {
    pub(super) bolt: SocketAddr,
    pub(super) grpc: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) admin: SocketAddr,
}

/// The forms in which clients present one credential.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) ports: Ports,
    pub(super) key: Option<Key>,
    pub(super) token: Option<String>,
    pub(super) cookie: Option<String>,
    /// Whether the ports are tunnels that present a certificate.
    pub(super) has_certificate: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    ConfigLongPoll,
    BlockingQuery,
    EventStream,
    HttpLease,
    /// A connection that has only read a config entry.
    GrpcCaller,
    GrpcProvider,
    GrpcSubscriber,
    GrpcListener,
    BoltPublisher,
    BoltSubscriber,
    SubscribeCommand,
    PublishCommand,
    /// A page that refreshes itself.
    ConsolePage,
}

#[derive(Debug)]
pub(super) enum Outcome {
    /// It was refused, closed or unlisted.
    Ended,
    /// It has received the last change.
    Served,
    Unexpected(#[expect(dead_code, reason = "failures print it")] String),
}

/// Blocks until a holder has its outcome.
pub(super) type Watch = Box<dyn FnOnce() -> Outcome + Send>;

/// The services and config entries of a row, and what must live until it ends.
pub(super) struct Stage {
    /// The service that holders subscribe to.
    pub(super) watched: String,
    /// The service that holders provide.
    pub(super) provided: String,
    /// A config entry that exists.
    pub(super) readable: String,
    /// The config entry that the last change creates.
    pub(super) awaited: String,
    pub(super) is_marked: Arc<AtomicBool>,
    observed: (SocketAddr, String),
    last_port: u16,
    kept: Vec<Box<dyn Any>>,
}

/// Providers that have registered with one secret, and will present another.
pub(super) struct MovingClients {
    grpc: NacosGrpcClient,
    bolt: RawClient,
    lease_port: u16,
}

/// Kills a command on drop.
struct Running(Child);

impl Holder {
    /// The holders that can use a credential.
    pub(super) fn of(access: &Access) -> impl Iterator<Item = Self> {
        use Holder::*;
        let has_secret = access.key.is_some() || access.has_certificate;
        let can_sign = access.has_certificate || access.signer().is_some();
        let groups: [(bool, &[Self]); 5] = [
            (access.is_client(), &[ConfigLongPoll, BlockingQuery, EventStream, HttpLease]),
            (access.is_client(), &[GrpcCaller, GrpcProvider, GrpcSubscriber, GrpcListener]),
            (can_sign, &[BoltPublisher, BoltSubscriber]),
            (has_secret, &[SubscribeCommand, PublishCommand]),
            (access.cookie.is_some(), &[ConsolePage]),
        ];
        groups.into_iter().filter(|(applies, _)| *applies).flat_map(|(_, it)| it).copied()
    }

    /// Whether a node knows it between two requests.
    pub(super) fn is_client(self) -> bool {
        self != Self::ConsolePage
    }
}

impl Access {
    fn is_client(&self) -> bool {
        self.token.is_some() || self.has_certificate
    }

    /// A password cannot sign.
    fn signer(&self) -> Option<&Key> {
        self.key.as_ref().filter(|it| !it.secret.contains("pass"))
    }

    fn token_header(&self) -> String {
        self.token.iter().map(|it| format!("Authorization: Bearer {it}\r\n")).collect()
    }

    /// `/v1` clients present the secret itself, if they have it.
    fn v1_header(&self) -> String {
        self.key.as_ref().map_or_else(|| self.token_header(), Key::bearer)
    }

    fn grpc(&self) -> NacosGrpcClient {
        let mut client = NacosGrpcClient::connect(self.ports.grpc);
        client.token.clone_from(&self.token);
        client
    }

    fn registration(&self, service: &str, id: &str) -> Registration {
        let registration = Registration::new(service, id);
        match self.signer() {
            Some(key) => registration.signed(key),
            None => registration,
        }
    }

    /// Sends a request to the Nacos port. Returns `None` if the connection closes without a response.
    fn send(&self, line: &str, headers: &str) -> Option<http::Reply> {
        http::try_exchange(self.ports.http, &request(line, headers, ""))
    }

    fn read_config(&self, entry: &str) -> Option<http::Reply> {
        let (path, group) = (config_store::V1, config_store::GROUP);
        self.send(&format!("GET {path}?dataId={entry}&group={group}"), &self.token_header())
    }

    fn is_signed_in(&self) -> bool {
        let cookie = self.cookie.as_ref().expect("a cookie");
        let headers = format!("User-Agent: Mozilla/5.0\r\nCookie: {cookie}\r\n");
        let page = http::request_with(self.ports.admin, "GET", "/console/services", &headers);
        page.status == 200 && page.body.contains("Sign out")
    }

    /// A revoked certificate gets no response.
    fn outcome_of_refusal(&self, reply: Option<http::Reply>) -> Outcome {
        match reply {
            None if self.has_certificate => Outcome::Ended,
            Some(reply) if reply.status == 403 => Outcome::Ended,
            reply => Outcome::Unexpected(format!("{reply:?}")),
        }
    }
}

impl Stage {
    pub(super) fn new(site: &Site, row: &str) -> Self {
        let [watched, provided, readable, awaited] =
            ["watched", "provided", "readable", "awaited"].map(|it| format!("{row}-{it}"));
        let (observed, is_marked) = (site.observed(&provided), Arc::default());
        Self {
            watched,
            provided,
            readable,
            awaited,
            is_marked,
            observed,
            last_port: 0,
            kept: Vec::new(),
        }
    }

    /// Waits until the holders' node has the credential and the entry.
    pub(super) fn wait_until_accepted(&self, access: &Access) {
        eventually("the credential is accepted", || match access.is_client() {
            true => access.read_config(&self.readable).is_some_and(|it| it.status == 200),
            false => access.is_signed_in(),
        });
    }

    pub(super) fn open(&mut self, holder: Holder, access: &Access) -> Watch {
        match holder {
            Holder::ConfigLongPoll => self.long_poll(access.clone()),
            Holder::BlockingQuery => self.blocking_query(access.clone()),
            Holder::EventStream => self.event_stream(access),
            Holder::GrpcCaller => self.grpc_caller(access),
            Holder::GrpcSubscriber => self.grpc_subscriber(access),
            Holder::GrpcListener => self.grpc_listener(access),
            Holder::BoltSubscriber => self.bolt_subscriber(access),
            Holder::SubscribeCommand => self.subscribe_command(access),
            Holder::ConsolePage => {
                let access = access.clone();
                self.repeat(move || (!access.is_signed_in()).then_some(Outcome::Ended))
            }
            Holder::HttpLease => self.provide(|stage, port| stage.lease(access, port)).1,
            Holder::GrpcProvider => self.keep_providing(|it, port| it.grpc_provider(access, port)),
            Holder::BoltPublisher => self.keep_providing(|it, port| it.bolt_provider(access, port)),
            Holder::PublishCommand => self.keep_providing(|stage, port| {
                let line = format!("publish {} {}", stage.provided, address(port));
                Running(command(&line, access).piped().command().spawn().expect("the binary runs"))
            }),
        }
    }

    pub(super) fn open_moving(&mut self, access: &Access) -> (MovingClients, [(Holder, Watch); 3]) {
        let (grpc, of_grpc) = self.provide(|stage, port| stage.grpc_provider(access, port));
        let (bolt, of_bolt) = self.provide(|stage, port| stage.bolt_provider(access, port));
        let ((), of_lease) = self.provide(|stage, port| stage.lease(access, port));
        let watches = [
            (Holder::GrpcProvider, of_grpc),
            (Holder::BoltPublisher, of_bolt),
            (Holder::HttpLease, of_lease),
        ];
        (MovingClients { grpc, bolt, lease_port: self.last_port }, watches)
    }

    /// The connections present the secret in a call about something else, and the lease in its renewal.
    pub(super) fn move_to(&mut self, mut clients: MovingClients, next: &Access) {
        clients.grpc.token.clone_from(&next.token);
        assert_eq!(self.query(&mut clients.grpc)["resultCode"], 200);
        clients.bolt.register_ok(&next.registration(&self.watched, "s").subscribe("global"));
        let (service, port) = (&self.provided, clients.lease_port);
        let beat =
            format!("PUT /nacos/v1/ns/instance/beat?serviceName={service}&ip=10.0.1.1&port={port}");
        let reply = next.send(&beat, &next.token_header()).expect("a response");
        assert_eq!(reply.json()["code"], 10_200, "{reply:?}");
        self.kept.push(Box::new(clients));
    }

    /// Describes each request of an ended credential that is not refused. "Not found" would make an SDK erase its saved config.
    pub(super) fn wrong_refusals(&self, access: &Access) -> Vec<String> {
        let mut wrong = Vec::new();
        if access.cookie.is_some() && access.is_signed_in() {
            wrong.push("the cookie works".to_owned());
        }
        if !access.is_client() {
            return wrong;
        }
        let mut entry = config_store::name(&self.readable);
        entry["content"] = "overwritten".into();
        let mut client = access.grpc();
        for (call, response) in [
            ("read", self.query(&mut client)),
            ("write", client.call("ConfigPublishRequest", &entry)),
            ("register", client.register(&self.provided, &json!({"ip": "10.0.9.9", "port": 9}))),
        ] {
            if response["errorCode"] != 403 && !(access.has_certificate && response.is_null()) {
                wrong.push(format!("a gRPC {call} gets {response}"));
            }
        }
        let list = access.send(&format!("GET /v1/services/{}", self.watched), &access.v1_header());
        for reply in [access.read_config(&self.readable), list] {
            if let outcome @ Outcome::Unexpected(_) = access.outcome_of_refusal(reply) {
                wrong.push(format!("an HTTP read gets {outcome:?}"));
            }
        }
        wrong
    }

    fn long_poll(&self, access: Access) -> Watch {
        let headers = format!("Long-Pulling-Timeout: 120000\r\n{}", access.token_header());
        let line = format!("POST {}", config_store::LISTENER);
        let poll = request(&line, &headers, &config_store::poll_form(&[&self.awaited]));
        let (entry, held) = (self.awaited.clone(), http::begin(access.ports.http, poll.as_bytes()));
        Box::new(move || match response(held) {
            Some(reply) if reply.status == 200 && reply.body.contains(&entry) => Outcome::Served,
            reply => access.outcome_of_refusal(reply),
        })
    }

    fn blocking_query(&self, access: Access) -> Watch {
        let line = format!("GET /v1/services/{}", self.watched);
        let mut version = Json::Null;
        eventually("the first provider is listed", || {
            let list = access.send(&line, &access.v1_header()).expect("a response");
            version = list.json()["version"].take();
            list.body.contains(FIRST_PROVIDER)
        });
        let line = format!("{line}?wait=60&after={}", version.as_str().expect("a version"));
        let query = request(&line, &access.v1_header(), "");
        let held = http::begin(access.ports.http, query.as_bytes());
        Box::new(move || match response(held) {
            Some(reply) if reply.body.contains(MARKER) => Outcome::Served,
            reply => access.outcome_of_refusal(reply),
        })
    }

    fn event_stream(&self, access: &Access) -> Watch {
        let headers = format!("Accept: text/event-stream\r\n{}", access.v1_header());
        let head = request(&format!("GET /v1/services/{}", self.watched), &headers, "");
        let socket = http::begin(access.ports.admin, head.as_bytes());
        let mut lines = BufReader::new(socket).lines().map_while(Result::ok);
        assert!(lines.any(|it| it.contains(FIRST_PROVIDER)), "the stream has no first list");
        Box::new(move || served_if(lines.any(|it| it.contains(MARKER))))
    }

    fn query(&self, client: &mut NacosGrpcClient) -> Json {
        client.call("ConfigQueryRequest", &config_store::name(&self.readable))
    }

    fn grpc_caller(&self, access: &Access) -> Watch {
        let (mut client, entry) = (access.grpc(), config_store::name(&self.readable));
        assert_eq!(self.query(&mut client)["content"], "first");
        self.repeat(move || match client.call("ConfigQueryRequest", &entry) {
            response if response["content"] == "first" => None,
            response if response.is_null() || response["errorCode"] == 403 => Some(Outcome::Ended),
            response => Some(Outcome::Unexpected(response.to_string())),
        })
    }

    fn grpc_subscriber(&self, access: &Access) -> Watch {
        let mut client = access.grpc();
        assert_eq!(client.subscribe(&self.watched)["resultCode"], 200);
        Box::new(move || {
            let mut pushes = std::iter::from_fn(|| client.next_push());
            served_if(pushes.any(|it| it["hosts"].as_array().is_some_and(|it| it.len() == 2)))
        })
    }

    /// A notification before the last change is no end, so the cell fails.
    fn grpc_listener(&self, access: &Access) -> Watch {
        let mut client = access.grpc();
        assert_eq!(config_store::listen(&mut client, &[&self.awaited])["resultCode"], 200);
        Box::new(move || served_if(client.next_notification().is_some()))
    }

    fn bolt_subscriber(&self, access: &Access) -> Watch {
        let mut client = RawClient::connect(access.ports.bolt);
        client.register_ok(&access.registration(&self.watched, "s").subscribe("global"));
        Box::new(move || {
            let mut lists = std::iter::from_fn(|| client.list_or_close());
            served_if(lists.any(|it| it.strings().contains(&MARKER.into())))
        })
    }

    /// Its next line is the marker, or says that it has lost its subscription.
    fn subscribe_command(&mut self, access: &Access) -> Watch {
        let (output, input) = std::io::pipe().expect("a pipe");
        let mut command = command(&format!("subscribe {}", self.watched), access).command();
        command.stdout(input.try_clone().expect("a descriptor")).stderr(input);
        self.kept.push(Box::new(Running(command.spawn().expect("the binary runs"))));
        drop(command);
        let mut lines = BufReader::new(output).lines().map_while(Result::ok);
        assert!(lines.any(|it| it.contains(FIRST_PROVIDER)), "the command prints no first list");
        Box::new(move || served_if(lines.next().is_some_and(|it| it.contains(MARKER))))
    }

    /// Repeats a request until it has an outcome, or has succeeded after the last change.
    fn repeat(&self, mut attempt: impl FnMut() -> Option<Outcome> + Send + 'static) -> Watch {
        let is_marked = Arc::clone(&self.is_marked);
        Box::new(move || {
            loop {
                let is_last = is_marked.load(Ordering::SeqCst);
                if let Some(outcome) = attempt().or(is_last.then_some(Outcome::Served)) {
                    return outcome;
                }
                thread::sleep(POLL_INTERVAL);
            }
        })
    }

    /// Registers a provider. It ends with the first list of another node that lacks it.
    fn provide<T>(&mut self, register: impl FnOnce(&Self, u16) -> T) -> (T, Watch) {
        self.last_port += 1;
        let (client, provider) = (register(self, self.last_port), address(self.last_port));
        let has = |list: &[&str], address: &str| {
            list.iter().any(|it| it.split('?').next() == Some(address))
        };
        let mut lists = SseStream::subscribe(self.observed.0, &self.observed.1);
        while !has(&lists.next(), &provider) {}
        let watch = move || loop {
            let list = lists.next();
            if !has(&list, &provider) || has(&list, MARKER) {
                return served_if(has(&list, &provider));
            }
        };
        (client, Box::new(watch))
    }

    fn keep_providing<T: 'static>(&mut self, register: impl FnOnce(&Self, u16) -> T) -> Watch {
        let (client, watch) = self.provide(register);
        self.kept.push(Box::new(client));
        watch
    }

    fn lease(&self, access: &Access, port: u16) {
        let service = &self.provided;
        let line = format!(
            "POST /nacos/v1/ns/instance?serviceName={service}&ip=10.0.1.1&port={port}&{LONG_LEASE}"
        );
        assert_eq!(access.send(&line, &access.token_header()).map(|it| it.status), Some(200));
    }

    fn grpc_provider(&self, access: &Access, port: u16) -> NacosGrpcClient {
        let (mut client, instance) = (access.grpc(), json!({"ip": "10.0.1.1", "port": port}));
        assert_eq!(client.register(&self.provided, &instance)["resultCode"], 200);
        client
    }

    fn bolt_provider(&self, access: &Access, port: u16) -> RawClient {
        let (mut client, provider) = (RawClient::connect(access.ports.bolt), address(port));
        let registration = access.registration(&self.provided, &provider);
        client.register_ok(&registration.publish(Some(&[provider.as_str().into()])));
        client
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn served_if(is_served: bool) -> Outcome {
    if is_served { Outcome::Served } else { Outcome::Ended }
}

fn address(port: u16) -> String {
    format!("10.0.1.1:{port}")
}

fn command(line: &str, access: &Access) -> Cli {
    Cli::line(line).at(access.ports.admin).key(access.key.as_ref())
}

/// `line` is the method and the path.
fn request(line: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
    )
}

/// The status and the body, or `None` if the connection closes without a response.
fn response(mut socket: impl Read) -> Option<http::Reply> {
    let mut text = String::new();
    // A reset also ends the response.
    let _ = socket.read_to_string(&mut text);
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head[9..12].parse().expect("a status");
    Some(http::Reply { status, headers: Vec::new(), body: body.to_owned() })
}
