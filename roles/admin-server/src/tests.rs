//! Tests of the three ports, against responses captured from SOFARegistry 5.4.2 and 6.6.3.

mod access;
mod accounts;
mod backup;
mod centers;
mod clients;
mod console;
mod console_lists;
mod data;
mod discovery;
mod editor;
mod health;
mod import;
mod members;
mod meta;
mod nacos;
mod peers;
mod pressure;
mod requests;
mod rollback;
mod session;

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::{HeaderMap, Method, StatusCode};
use rollcall_admin::*;
use rollcall_base::http::access::AccessPolicy;
use rollcall_cluster::link::Roles;
use rollcall_core::query::AdminCommand;
use rollcall_io::executor::{WakeHandle, run_control};
use rollcall_io::http::{Admitted, ClientSocket, HttpRequest, HttpService};
use rollcall_meta_core::{OffClient, RegistrationSide};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::CoreId;
use serde_json::{Value, json};

use crate::fake::{self, CLIENT, FakeCore, FakeNode, run_ready};
use crate::{AdminPort, AdminServer};

const SESSION: Role = Role::Session;
const META: Role = Role::Meta;
const DATA: Role = Role::Data;

const ECHO: &str = "com.example.golden.Echo%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP";

/// A response as a client receives it.
#[derive(Debug)]
struct TestResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: String,
}

impl TestResponse {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect("JSON")
    }

    fn content_type(&self) -> &str {
        self.headers.get("content-type").map_or("", |value| value.to_str().expect("text"))
    }

    fn is_ok(&self, content_type: &str, body: &str) -> bool {
        self.status == StatusCode::OK && self.content_type() == content_type && self.body == body
    }
}

/// One client's connection to a port.
struct TestPort {
    admin: Rc<AdminServer>,
    role: Role,
    peer: SocketAddr,
    local: SocketAddr,
    is_tls: bool,
    /// Handlers may wait for timers and threads.
    has_executor: bool,
    headers: HeaderMap,
}

impl TestPort {
    fn of(node: &Rc<FakeNode>, role: Role) -> Self {
        Self {
            admin: AdminServer::new(node.clone(), AccessPolicy::default()),
            role,
            peer: at("127.0.0.1:40000"),
            local: at("127.0.0.1:9603"),
            is_tls: false,
            has_executor: false,
            headers: HeaderMap::new(),
        }
    }

    fn between(mut self, peer: &str, local: &str) -> Self {
        (self.peer, self.local) = (at(peer), at(local));
        self
    }

    /// Marks the connection as TLS.
    fn with_tls(self) -> Self {
        Self { is_tls: true, ..self }
    }

    fn with(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, value.as_bytes().try_into().expect("a header value"));
        self
    }

    fn get(&self, path: &str) -> TestResponse {
        self.send(Method::GET, path, "")
    }

    fn post(&self, path: &str, body: &str) -> TestResponse {
        self.send(Method::POST, path, body)
    }

    fn send(&self, method: Method, path: &str, body: &str) -> TestResponse {
        let mut request = hyper::Request::new(());
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().expect("a path");
        *request.headers_mut() = self.headers.clone();
        let request = HttpRequest {
            client: ClientSocket::default(),
            head: request.into_parts().0,
            body: Bytes::from(body.to_owned()),
            peer: self.peer,
            local: self.local,
            is_tls: self.is_tls,
        };
        let port = AdminPort {
            admin: Rc::clone(&self.admin),
            role: self.role,
            to_clients: None,
            is_client_path: rollcall_base::http::is_v1_path,
        };
        let response = match port.admit(&request.head, self.peer) {
            Ok(Admitted::Here { context: admitted, .. }) => {
                let response = async move { port.answer(admitted, request).await };
                if self.has_executor { run_on_executor(response) } else { run_ready(response) }
            }
            Ok(Admitted::Handoff(_)) => panic!("nobody else answers"),
            Err(refusal) => *refusal,
        };
        let (head, body) = response.into_parts();
        let body = run_ready(body.collect()).expect("a whole body").to_bytes();
        let body = String::from_utf8(body.to_vec()).expect("text");
        TestResponse { status: head.status, headers: head.headers, body }
    }
}

fn run_on_executor<T: 'static>(future: impl Future<Output = T> + 'static) -> T {
    run_control(&WakeHandle::new().expect("a descriptor"), |_| future).expect("an executor")
}

fn at(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

fn golden() -> Rc<FakeNode> {
    Rc::new(fake::golden())
}

fn empty() -> Rc<FakeNode> {
    Rc::new(fake::empty())
}
