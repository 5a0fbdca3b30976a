//! One raw client for every way into the registry. Its matches are exhaustive, so a new protocol or action does not compile without its row.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use rollcall_core::access::Protocol;
use rollcall_tests::access::Key;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{RawClient, Registration, Text, WAIT_TIMEOUT, http};
use serde_json::{Value as Json, json};

/// A protocol, with the port or the kind of registration where it has several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Bolt,
    Grpc { is_persistent: bool },
    NacosHttp { prefix: &'static str, is_persistent: bool },
    V1 { on_admin_port: bool },
    Dns,
    Admin,
}

impl Entry {
    pub(super) fn all() -> impl Iterator<Item = (Protocol, Self)> {
        let with_protocol =
            |protocol| Self::of(protocol).into_iter().map(move |entry| (protocol, entry));
        Protocol::ALL.into_iter().flat_map(with_protocol)
    }

    fn of(protocol: Protocol) -> Vec<Self> {
        let nacos_http = |prefix, is_persistent| Self::NacosHttp { prefix, is_persistent };
        match protocol {
            Protocol::Bolt => vec![Self::Bolt],
            Protocol::NacosGrpc => {
                [false, true].map(|is_persistent| Self::Grpc { is_persistent }).into()
            }
            Protocol::NacosHttp => vec![
                nacos_http("/nacos/v1/ns", false),
                nacos_http("/nacos/v1/ns", true),
                nacos_http("/nacos/v2/ns", false),
            ],
            Protocol::V1 => [false, true].map(|on_admin_port| Self::V1 { on_admin_port }).into(),
            Protocol::Dns => vec![Self::Dns],
            Protocol::Admin => vec![Self::Admin],
        }
    }

    pub(super) fn supports(self, action: Action) -> bool {
        match (self, action) {
            (Self::Bolt, Action::List | Action::Disable | Action::Enable)
            | (Self::Grpc { .. }, Action::Disable | Action::Enable) => false,
            (Self::Bolt | Self::Grpc { .. } | Self::NacosHttp { .. } | Self::V1 { .. }, _) => true,
            (Self::Dns, _) => action == Action::Read,
            (Self::Admin, _) => matches!(action, Action::Disable | Action::Enable),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Publish,
    /// Registers the address as disabled and without weight.
    PublishDisabled,
    Unpublish,
    Read,
    /// Lists the names of all services.
    List,
    /// Sets an override.
    Disable,
    Enable,
}

/// The addresses of a node, or of tunnels to it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    pub bolt: SocketAddr,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub admin: SocketAddr,
    pub dns: SocketAddr,
}

/// What an action is about. The provider's host is the loopback address.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub service: &'a str,
    pub port: u16,
    /// The value of one metadata key.
    pub note: &'a str,
}

impl<'a> Target<'a> {
    pub(super) fn new(service: &'a str, port: u16) -> Self {
        Self { service, port, note: "none" }
    }

    fn address(self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn value(self, action: Action) -> String {
        let disabled =
            if action == Action::PublishDisabled { "&weight=0&nacos.enabled=false" } else { "" };
        format!("{}?note={}{disabled}", self.address(), self.note)
    }
}

/// The response as text, or the refusal.
pub(super) type Outcome = Result<String, String>;

/// Everything that a watcher has received.
pub(super) type Received = Arc<Mutex<String>>;

/// One identity at one entry. Its connection stays open until it is dropped.
pub(super) struct Client {
    entry: Entry,
    ports: Ports,
    key: Option<Key>,
    bolt: Option<RawClient>,
    grpc: Option<NacosGrpcClient>,
    version: i64,
}

impl Client {
    pub(super) fn new(entry: Entry, ports: Ports, key: Option<&Key>) -> Self {
        Self { entry, ports, key: key.cloned(), bolt: None, grpc: None, version: 0 }
    }

    pub(super) fn perform(&mut self, action: Action, target: Target<'_>) -> Outcome {
        assert!(self.entry.supports(action), "{:?} has no {action:?}", self.entry);
        match self.entry {
            Entry::Bolt => self.on_bolt(action, target),
            Entry::Grpc { is_persistent } => self.on_grpc(action, target, is_persistent),
            Entry::NacosHttp { prefix, is_persistent } => {
                self.on_nacos_http(action, target, prefix, is_persistent)
            }
            Entry::V1 { .. } => self.on_v1(action, target),
            Entry::Dns => self.on_dns(target),
            Entry::Admin => self.on_admin(action, target),
        }
    }

    /// Performs an action that must succeed.
    pub(super) fn perform_ok(&mut self, action: Action, target: Target<'_>) -> String {
        let outcome = self.perform(action, target);
        outcome.unwrap_or_else(|refusal| {
            panic!("{:?} {action:?} {}: {refusal}", self.entry, target.service)
        })
    }

    /// Subscribes, and collects the pushes until the connection ends. Returns `None` if the entry has no pushes.
    pub(super) fn watch(mut self, service: &str) -> Option<Received> {
        let mut next: Box<dyn FnMut() -> Option<String> + Send> = match self.entry {
            Entry::Bolt => {
                let request = self.registration(service, "watcher").subscribe("global");
                let mut client = RawClient::connect(self.ports.bolt);
                client.register_ok(&request);
                Box::new(move || Some(format!("{:?}", client.list_or_close()?.strings())))
            }
            Entry::Grpc { .. } => {
                assert_eq!(self.grpc().expect("a login").subscribe(service)["resultCode"], 200);
                let client = self.grpc.take()?;
                Box::new(move || Some(client.next_push()?.to_string()))
            }
            Entry::V1 { .. } => {
                let mut socket = TcpStream::connect(self.http_port()).expect("an open port");
                let headers = format!(
                    "Host: localhost\r\nAccept: text/event-stream\r\n{}",
                    self.authorization()
                );
                write!(socket, "GET /v1/services/{service} HTTP/1.1\r\n{headers}\r\n")
                    .expect("a write");
                Box::new(move || {
                    let mut bytes = [0; 4096];
                    let length = socket.read(&mut bytes).ok().filter(|length| *length > 0)?;
                    Some(String::from_utf8_lossy(&bytes[..length]).into_owned())
                })
            }
            Entry::NacosHttp { .. } | Entry::Dns | Entry::Admin => return None,
        };
        let received = Received::default();
        let shared = Arc::clone(&received);
        thread::spawn(move || {
            while let Some(text) = next() {
                shared.lock().expect("no panic").push_str(&text);
            }
        });
        Some(received)
    }

    fn registration(&mut self, service: &str, id: &str) -> Registration {
        self.version += 1;
        let registration = Registration::new(service, id).version(self.version);
        self.key.iter().fold(registration, Registration::signed)
    }

    fn on_bolt(&mut self, action: Action, target: Target<'_>) -> Outcome {
        // The id of a Nacos instance, so that a Bolt client names the registrations of other protocols too.
        let id = format!("127.0.0.1#{}#DEFAULT", target.port);
        let registration = self.registration(target.service, &id);
        let request = match action {
            Action::Read => registration.subscribe("global"),
            Action::Unpublish => registration.publish(None),
            _ => registration.publish(Some(&[Text::from(target.value(action))])),
        };
        // Each read has its own connection, on which the first list is the current one.
        let mut reader = None;
        let slot = if action == Action::Read { &mut reader } else { &mut self.bolt };
        let client = slot.get_or_insert_with(|| RawClient::connect(self.ports.bolt));
        let response = client.register(&request);
        match action {
            _ if !response.success || response.refused => Err(format!("{response:?}")),
            Action::Read => Ok(format!("{:?}", client.list().strings())),
            _ => Ok(String::new()),
        }
    }

    fn grpc(&mut self) -> Result<&mut NacosGrpcClient, String> {
        if self.grpc.is_none() {
            let token = self.key.as_ref().map(|key| log_in(self.ports.http, key)).transpose()?;
            self.grpc.insert(NacosGrpcClient::connect(self.ports.grpc)).token = token;
        }
        Ok(self.grpc.as_mut().expect("it was just opened"))
    }

    fn on_grpc(&mut self, action: Action, target: Target<'_>, is_persistent: bool) -> Outcome {
        let is_enabled = action != Action::PublishDisabled;
        let instance = json!({
            "ip": "127.0.0.1", "port": target.port, "ephemeral": !is_persistent,
            "enabled": is_enabled, "weight": u8::from(is_enabled), "metadata": {"note": target.note},
        });
        let operation =
            if action == Action::Unpublish { "deregisterInstance" } else { "registerInstance" };
        let write = json!({"serviceName": target.service, "type": operation, "instance": instance});
        let (kind, body) = match action {
            Action::Read => ("ServiceQueryRequest", json!({"serviceName": target.service})),
            Action::List => ("ServiceListRequest", json!({"pageNo": 1, "pageSize": 1000})),
            _ if is_persistent => ("PersistentInstanceRequest", write),
            _ => ("InstanceRequest", write),
        };
        let response: Json = self.grpc()?.call(kind, &body);
        outcome(response["resultCode"] == 200, response.to_string())
    }

    fn on_nacos_http(
        &self,
        action: Action,
        target: Target<'_>,
        prefix: &str,
        is_persistent: bool,
    ) -> Outcome {
        let (method, path, more) = match action {
            Action::Publish => ("POST", "instance", ""),
            Action::PublishDisabled => ("POST", "instance", "&enabled=false&weight=0"),
            Action::Unpublish => ("DELETE", "instance", ""),
            Action::Read => ("GET", "instance/list", ""),
            Action::List => ("GET", "service/list", "&pageNo=1&pageSize=1000"),
            Action::Disable => ("PUT", "instance", "&enabled=false"),
            Action::Enable => ("PUT", "instance", "&enabled=true"),
        };
        let Target { service, port, note } = target;
        let login =
            self.key.as_ref().map(|key| format!("&username={}&password={}", key.name, key.secret));
        let query = format!(
            "serviceName={service}&ip=127.0.0.1&port={port}&ephemeral={}{more}{}",
            !is_persistent,
            login.unwrap_or_default()
        );
        let form = match action {
            Action::Publish | Action::PublishDisabled => {
                format!("metadata=note%3D{note}%2C{LONG_TIMERS}")
            }
            _ => String::new(),
        };
        let headers = "Content-Type: application/x-www-form-urlencoded\r\n";
        send(self.ports.http, method, &format!("{prefix}/{path}?{query}"), headers, &form)
    }

    fn on_v1(&self, action: Action, target: Target<'_>) -> Outcome {
        let service = format!("/v1/services/{}", target.service);
        let provider = format!("{service}/{}", target.address());
        let (method, path, body) = match action {
            Action::Publish | Action::PublishDisabled => {
                ("PUT", format!("{provider}?ttl=3600"), target.value(action))
            }
            Action::Unpublish => ("DELETE", provider, String::new()),
            Action::Read => ("GET", service, String::new()),
            Action::List => ("GET", "/v1/services".to_owned(), String::new()),
            Action::Disable | Action::Enable => {
                let change = json!({"enabled": action == Action::Enable});
                ("PUT", format!("{provider}/override"), change.to_string())
            }
        };
        send(self.http_port(), method, &path, &self.authorization(), &body)
    }

    fn on_admin(&self, action: Action, target: Target<'_>) -> Outcome {
        let (service, address) = (target.service, target.address());
        let path = format!("/api/instances/override?service={service}&address={address}");
        let headers = format!("Content-Type: application/json\r\n{}", self.authorization());
        let change = json!({"enabled": action == Action::Enable});
        send(self.ports.admin, "POST", &path, &headers, &change.to_string())
    }

    /// Asks for TXT records, which hold the published values.
    fn on_dns(&self, target: Target<'_>) -> Outcome {
        let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in [target.service, "rollcall", ""] {
            query.push(u8::try_from(label.len()).expect("a short label"));
            query.extend(label.bytes());
        }
        query.extend([0, 16, 0, 1]);
        let mut socket = TcpStream::connect(self.ports.dns).expect("an open port");
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
        let mut length = u16::try_from(query.len()).expect("a short query").to_be_bytes();
        socket.write_all(&[&length, &query[..]].concat()).expect("a write");
        socket.read_exact(&mut length).expect("a length");
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        socket.read_exact(&mut response).expect("a response");
        let is_refused = response[3] & 0xf == DNS_REFUSED;
        outcome(!is_refused, String::from_utf8_lossy(&response).into_owned())
    }

    fn http_port(&self) -> SocketAddr {
        match self.entry {
            Entry::V1 { on_admin_port: true } => self.ports.admin,
            _ => self.ports.http,
        }
    }

    fn authorization(&self) -> String {
        self.key.as_ref().map(Key::bearer).unwrap_or_default()
    }
}

const DNS_REFUSED: u8 = 5;
/// Metadata that keeps a Nacos HTTP instance healthy for a whole test without heartbeats.
const LONG_TIMERS: &str =
    "preserved.heart.beat.timeout%3D600000%2Cpreserved.ip.delete.timeout%3D600000";

fn outcome(is_accepted: bool, text: String) -> Outcome {
    if is_accepted { Ok(text) } else { Err(text) }
}

fn log_in(server: SocketAddr, key: &Key) -> Outcome {
    let path = format!("/nacos/v1/auth/login?username={}&password={}", key.name, key.secret);
    let response: Json = serde_json::from_str(&send(server, "POST", &path, "", "")?).expect("JSON");
    Ok(response["accessToken"].as_str().expect("a token").to_owned())
}

pub(super) fn send(
    server: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> Outcome {
    let head =
        format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}");
    let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    let reply = http::try_exchange(server, &request).ok_or("the connection was closed")?;
    match reply.status {
        200 => Ok(reply.body),
        status => Err(format!("{status} {}", reply.body)),
    }
}
