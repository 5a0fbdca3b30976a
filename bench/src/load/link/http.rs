//! The HTTP API of Nacos 1. As in its SDK, each request starts at another node, and tries the rest after an error.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use percent_encoding::{NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value as Json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::message::{Failure, GROUP, MESSAGE_BYTES_MAX, Reply, Request, TIMEOUT, within};
use super::socket::{Dialer, Stream};
use crate::load::context::lock;
use crate::load::list::List;
use crate::load::plan::{Instance, Plan};
use crate::load::workload::Protocol;
use crate::peers::http1;

/// The code with which a heartbeat's response asks for a registration.
const UNKNOWN_INSTANCE: u64 = 20_404;
const READ_BYTES_MIN: usize = 4 << 10;
const CONFIGS: &str = "/nacos/v1/cs/configs";
const INSTANCE: &str = "/nacos/v1/ns/instance";

pub(in crate::load) struct HttpLink {
    dialer: Rc<Dialer>,
    turn: Cell<usize>,
    /// Bounded for each node by the client's overlapping calls.
    idle: RefCell<Vec<(SocketAddr, Box<dyn Stream>)>>,
}

struct Form {
    method: &'static str,
    path: &'static str,
    query: String,
    body: String,
}

struct Response {
    status: u16,
    body: Vec<u8>,
}

#[derive(Deserialize)]
struct BeatResponse {
    code: u64,
}

impl HttpLink {
    pub(in crate::load) fn new(dialer: Rc<Dialer>, first_node: usize) -> Self {
        Self { dialer, turn: Cell::new(first_node), idle: RefCell::default() }
    }

    pub(super) async fn call(&self, request: Request<'_>) -> Result<Reply, Failure> {
        let (first, nodes) =
            (self.turn.replace(self.turn.get() + 1), self.dialer.run.cluster.nodes.len());
        for turn in first..first + nodes - 1 {
            match self.call_node(turn % nodes, request).await {
                Err(failure) if !failure.is_denial => self
                    .dialer
                    .count_error(&failure.at(self.dialer.address(turn % nodes, Protocol::Http))),
                result => return result,
            }
        }
        self.call_node((first + nodes - 1) % nodes, request).await
    }

    pub(in crate::load) async fn call_node(
        &self,
        node: usize,
        request: Request<'_>,
    ) -> Result<Reply, Failure> {
        let run = &self.dialer.run;
        let mut form = describe(&run.plan, request);
        if let Some(token) = run.token() {
            form.query += &format!("&accessToken={}", escaped(&token));
        }
        let response = self.send(node, self.dialer.address(node, Protocol::Http), &form).await?;
        let mut reply = Reply { node, ..Reply::default() };
        match request {
            Request::Query(topic) if run.plan.is_config(topic) => {
                reply.list = Some(if response.status == 404 {
                    List::default()
                } else {
                    run.scanner.config(&response.success()?)
                });
            }
            Request::Query(_) | Request::Subscribe(_) => {
                reply.list = Some(run.scanner.nacos(&response.success()?))
            }
            Request::Renew(_) => {
                let beat = serde_json::from_slice::<BeatResponse>(&response.success()?);
                reply.is_outdated = beat.is_ok_and(|it| it.code == UNKNOWN_INSTANCE);
            }
            _ => drop(response.success()?),
        }
        Ok(reply)
    }

    /// Gets an access token for all clients, if they need one and half of the last one's life has passed.
    pub(in crate::load) async fn log_in(&self, node: usize) -> Result<(), Failure> {
        let run = &self.dialer.run;
        let is_due = !run.plan.nacos_clients.is_empty()
            && lock(&run.token).as_ref().is_none_or(|(_, at)| *at <= Instant::now());
        let Some(key) = run.cluster.key.as_ref().filter(|_| is_due) else {
            return Ok(());
        };
        let body = format!("username={}&password={}", escaped(&key.name), escaped(&key.secret));
        let form =
            Form { method: "POST", path: "/nacos/v1/auth/users/login", query: String::new(), body };
        let login =
            self.send(node, self.dialer.address(node, Protocol::Http), &form).await?.json()?;
        let token = login["accessToken"].as_str().ok_or("the response has no access token")?;
        let life = Duration::from_secs(login["tokenTtl"].as_u64().unwrap_or(0).clamp(10, 86_400));
        *lock(&run.token) = Some((token.into(), Instant::now() + life / 2));
        Ok(())
    }

    pub(in crate::load) async fn metrics(&self, node: usize, port: u16) -> Result<String, Failure> {
        let address = SocketAddr::new(self.dialer.address(node, Protocol::Http).ip(), port);
        let form =
            Form { method: "GET", path: "/metrics", query: String::new(), body: String::new() };
        Ok(String::from_utf8(self.send(node, address, &form).await?.success()?)?)
    }

    async fn send(
        &self,
        node: usize,
        address: SocketAddr,
        form: &Form,
    ) -> Result<Response, Failure> {
        let Form { method, path, query, body } = form;
        let request = format!(
            "{method} {path}{query} HTTP/1.1\r\nHost: {}\r\nUser-Agent: Nacos-Java-Client:v1.4.6\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n{body}",
            self.dialer.authority(node, address),
            body.len(),
        );
        let mut reused = self.idle.borrow_mut().extract_if(.., |it| it.0 == address).next();
        within(TIMEOUT, async {
            loop {
                let (is_new, mut stream) = match reused.take() {
                    Some((_, stream)) => (false, stream),
                    None => (true, self.dialer.connect(node, address, Protocol::Http).await?),
                };
                match exchange(&mut stream, request.as_bytes()).await {
                    // The server may have closed an idle connection.
                    Err(_) if !is_new => {}
                    result => {
                        return result.inspect(|_| self.idle.borrow_mut().push((address, stream)));
                    }
                }
            }
        })
        .await
    }
}

impl Response {
    fn success(self) -> Result<Vec<u8>, Failure> {
        match self.status {
            200 => Ok(self.body),
            status => Err(Failure::refusal(
                &format!("HTTP {status}: {}", String::from_utf8_lossy(&self.body)),
                matches!(status, 401 | 403),
            )),
        }
    }

    fn json(self) -> Result<Json, Failure> {
        Ok(serde_json::from_slice(&self.success()?).unwrap_or_default())
    }
}

async fn exchange(stream: &mut Box<dyn Stream>, request: &[u8]) -> Result<Response, Failure> {
    stream.write_all(request).await?;
    stream.flush().await?;
    let mut input = Vec::new();
    while input.len() < MESSAGE_BYTES_MAX {
        input.reserve(READ_BYTES_MIN);
        if stream.read_buf(&mut input).await? == 0 {
            return Err(Failure::closed());
        }
        if let Some(head) = http1::any_head(&input)?
            && let Some((body, _)) = http1::body(&head, &input)?
        {
            return Ok(Response { status: head.status, body: body.into_owned() });
        }
    }
    Err(format!("HTTP response of more than {MESSAGE_BYTES_MAX} bytes").into())
}

fn escaped(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, NON_ALPHANUMERIC)
}

fn describe(plan: &Plan, request: Request<'_>) -> Form {
    let namespace = &plan.namespace;
    let entry = |topic| format!("?tenant={namespace}&group={GROUP}&dataId={}", plan.name(topic));
    let service =
        |topic| format!("?namespaceId={namespace}&serviceName={GROUP}%40%40{}", plan.name(topic));
    let instance = |it: Instance| {
        format!(
            "{}&ip={}&port={}&clusterName=DEFAULT&ephemeral=true",
            service(it.topic),
            plan.ip(it.topic, it.index),
            it.port()
        )
    };
    let form = |method, path, query| Form { method, path, query, body: String::new() };
    match request {
        Request::Register(it) if plan.is_config(it.topic) => Form {
            body: format!("content={}", plan.config_content(it)),
            ..form("POST", CONFIGS, entry(it.topic))
        },
        Request::Deregister(it) if plan.is_config(it.topic) => {
            form("DELETE", CONFIGS, entry(it.topic))
        }
        Request::Query(topic) if plan.is_config(topic) => form("GET", CONFIGS, entry(topic)),
        Request::Register(it) => Form {
            body: format!("metadata={}", escaped(&plan.metadata_json(it))),
            ..form("POST", INSTANCE, instance(it))
        },
        Request::Deregister(it) => form("DELETE", INSTANCE, instance(it)),
        Request::Renew(it) => form("PUT", "/nacos/v1/ns/instance/beat", instance(it)),
        Request::Subscribe(topic) | Request::Query(topic) => {
            form("GET", "/nacos/v1/ns/instance/list", service(topic) + "&healthyOnly=false")
        }
        Request::Ping | Request::Listen(..) => {
            unreachable!("only clients with a connection do that")
        }
    }
}
