//! The protocol of Nacos 2 and 3 over one gRPC connection: overlapping calls, and one stream for pushes.

use std::io::Read as _;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::Uri;
use serde_json::Value as Json;

use super::message::{Driver, Failure, GROUP, MESSAGE_BYTES_MAX, Push, Reply, Request};
use super::socket::Dialer;
use crate::load::list::List;
use crate::load::plan::{Instance, Plan};
use crate::load::workload::Protocol;
use crate::peers::nacos::payload;

/// The receive window of the Java SDK.
const WINDOW_BYTES: u32 = 1 << 20;
/// How long the SDKs wait for a server that does not acknowledge the setup.
const SETUP_DELAY: Duration = Duration::from_millis(100);
const SETUP: &str = r#"{"module":"internal","clientVersion":"Nacos-Java-Client:v2.5.1","tenant":"","abilityTable":{},"labels":{"source":"sdk","module":"naming","AppName":"rollcall-bench"}}"#;
const INTERNAL: &str = r#"{"module":"internal"}"#;
const CONFIG_NOT_FOUND: u64 = 300;
/// The compression flag and the length before each message.
const PREFIX_BYTES: usize = 5;

#[derive(Clone)]
pub(in crate::load) struct GrpcLink {
    dialer: Rc<Dialer>,
    node: usize,
    sender: SendRequest<Bytes>,
    call_uri: Uri,
}

impl GrpcLink {
    pub(super) async fn open(
        dialer: Rc<Dialer>,
        node: usize,
        on_push: impl Fn(Push) + 'static,
    ) -> Result<(Self, Driver), Failure> {
        let address = dialer.address(node, Protocol::Grpc);
        let stream = dialer.connect(node, address, Protocol::Grpc).await?;
        let mut builder = h2::client::Builder::new();
        builder
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let (sender, mut connection) = builder.handshake(stream).await?;
        let scheme = if dialer.run.cluster.tls.is_some() {
            "https"
        } else {
            "http"
        };
        let origin = format!("{scheme}://{}", dialer.authority(node, address));
        let link = Self {
            dialer,
            node,
            sender,
            call_uri: format!("{origin}/Request/request").parse()?,
        };
        let ended = |result: Result<(), h2::Error>| {
            result.map_or_else(Failure::from, |()| Failure::closed())
        };
        let (requests, responses) = tokio::select! {
            biased;
            streams = link.set_up(format!("{origin}/BiRequestStream/requestBiStream").parse()?) => streams?,
            result = &mut connection => return Err(ended(result)),
        };
        let serving = link.clone().serve(requests, responses, on_push);
        let driver = async move {
            tokio::select! {
                biased;
                result = serving => result,
                result = connection => Err(ended(result)),
            }
        };
        Ok((link, Box::pin(driver)))
    }

    async fn set_up(&self, uri: Uri) -> Result<(Messages, SendStream<Bytes>), Failure> {
        let check: Json =
            serde_json::from_slice(&self.exchange("ServerCheckRequest", INTERNAL).await?)?;
        if check["resultCode"] != 200 {
            return Err(refusal(&check));
        }
        let (mut requests, mut responses) = self.start(uri).await?;
        responses.send_data(self.encode("ConnectionSetupRequest", SETUP), false)?;
        if check["supportAbilityNegotiation"] == true {
            requests.next().await?;
        } else {
            tokio::time::sleep(SETUP_DELAY).await;
        }
        Ok((requests, responses))
    }

    /// Answers the requests of the server, until one redirects the client.
    async fn serve(
        self,
        mut requests: Messages,
        mut responses: SendStream<Bytes>,
        on_push: impl Fn(Push),
    ) -> Result<String, Failure> {
        let scanner = &self.dialer.run.scanner;
        loop {
            let message = requests.next().await?;
            let (kind, body) = payload::decode(&message)?;
            let topic = || {
                scanner
                    .topic(body)
                    .ok_or("a push names an unknown service or entry")
            };
            match kind {
                b"NotifySubscriberRequest" => on_push(Push::List(topic()?, scanner.nacos(body))),
                b"ConfigChangeNotifyRequest" => on_push(Push::ConfigChanged(topic()?)),
                b"ConnectResetRequest" => {
                    let reset: Json = serde_json::from_slice(body)?;
                    return Ok(["serverIp", "serverPort"]
                        .map(|it| reset[it].as_str().unwrap_or_default())
                        .join(":"));
                }
                b"SetupAckRequest" => continue,
                _ => {}
            }
            responses.send_data(framed(&payload::acknowledgement(kind, body)), false)?;
        }
    }

    pub(super) async fn call(&self, request: Request<'_>) -> Result<Reply, Failure> {
        let run = &self.dialer.run;
        let (kind, json) = describe(&run.plan, request);
        let body = self.exchange(kind, &json).await?;
        let mut reply = Reply {
            node: self.node,
            ..Reply::default()
        };
        let reads_config = matches!(request, Request::Query(it) if run.plan.is_config(it));
        if payload::SUCCESS.find(&body).is_none() {
            let response: Json = serde_json::from_slice(&body)?;
            if reads_config && response["errorCode"] == CONFIG_NOT_FOUND {
                return Ok(Reply {
                    list: Some(List::default()),
                    ..reply
                });
            } else if response["resultCode"] != 200 {
                return Err(refusal(&response));
            }
        }
        match request {
            _ if reads_config => {
                reply.list = Some(run.scanner.config(&body));
                reply.md5 = payload::strings(&payload::MD5, &body)
                    .next()
                    .unwrap_or_default()
                    .escape_ascii()
                    .to_string();
            }
            Request::Query(_) | Request::Subscribe(_) => {
                reply.list = Some(run.scanner.nacos(&body))
            }
            Request::Listen(..) => reply.is_outdated = run.scanner.topic(&body).is_some(),
            _ => {}
        }
        Ok(reply)
    }

    /// Makes a call, and returns the JSON of its response.
    async fn exchange(&self, kind: &str, json: &str) -> Result<Bytes, Failure> {
        let (mut response, mut request) = self.start(self.call_uri.clone()).await?;
        request.send_data(self.encode(kind, json), true)?;
        let message = response.next().await?;
        // Dropping the stream before its end would reset it.
        while response.read().await.unwrap_or(false) {}
        Ok(message.slice_ref(payload::decode(&message)?.1))
    }

    async fn start(&self, uri: Uri) -> Result<(Messages, SendStream<Bytes>), Failure> {
        let head = http::Request::post(uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-accept-encoding", "gzip")
            .body(())?;
        let (head, sender) = self
            .sender
            .clone()
            .ready()
            .await?
            .send_request(head, false)?;
        Ok((
            Messages {
                head,
                body: None,
                buffer: BytesMut::new(),
            },
            sender,
        ))
    }

    fn encode(&self, kind: &str, json: &str) -> Bytes {
        framed(&payload::encode_with_token(
            kind,
            json.as_bytes(),
            self.dialer.run.token().as_deref(),
        ))
    }
}

/// The messages that arrive on one stream.
struct Messages {
    head: ResponseFuture,
    body: Option<RecvStream>,
    buffer: BytesMut,
}

impl Messages {
    async fn next(&mut self) -> Result<Bytes, Failure> {
        loop {
            if let Some(mut len) = self.buffer.get(1..PREFIX_BYTES) {
                let end = PREFIX_BYTES + len.get_u32() as usize;
                if end > MESSAGE_BYTES_MAX {
                    return Err(format!(
                        "gRPC message of {end} bytes: limit is {MESSAGE_BYTES_MAX}"
                    )
                    .into());
                } else if end <= self.buffer.len() {
                    return unframed(&self.buffer.split_to(end).freeze());
                }
                self.buffer.reserve(end - self.buffer.len());
            }
            if !self.read().await? {
                return Err("the server ended a gRPC stream".into());
            }
        }
    }

    /// Returns false at the end of the stream.
    async fn read(&mut self) -> Result<bool, Failure> {
        let Some(body) = &mut self.body else {
            let response = (&mut self.head).await?;
            if let Some(reason) = response.headers().get("grpc-message") {
                return Err(percent_encoding::percent_decode(reason.as_bytes())
                    .decode_utf8_lossy()
                    .into());
            }
            self.body = Some(response.into_body());
            return Ok(true);
        };
        let Some(data) = body.data().await.transpose()? else {
            return Ok(false);
        };
        body.flow_control().release_capacity(data.len())?;
        self.buffer.extend_from_slice(&data);
        Ok(true)
    }
}

fn framed(message: &[u8]) -> Bytes {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message]
        .concat()
        .into()
}

fn unframed(message: &Bytes) -> Result<Bytes, Failure> {
    if message[0] == 0 {
        return Ok(message.slice(PREFIX_BYTES..));
    }
    let mut content = Vec::new();
    GzDecoder::new(&message[PREFIX_BYTES..])
        .take(MESSAGE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut content)?;
    if content.len() > MESSAGE_BYTES_MAX {
        return Err(format!("compressed gRPC message exceeds {MESSAGE_BYTES_MAX} bytes").into());
    }
    Ok(content.into())
}

fn refusal(response: &Json) -> Failure {
    let (code, message) = (
        &response["errorCode"],
        response["message"].as_str().unwrap_or_default(),
    );
    Failure::new(
        &format!("error {code}: {message}"),
        *code == 401 || *code == 403,
    )
}

/// The type and the JSON of a request. No name or value needs escaping.
fn describe(plan: &Plan, request: Request<'_>) -> (&'static str, String) {
    let namespace = &plan.namespace;
    let entry = |topic| {
        format!(
            r#""tenant":"{namespace}","group":"{GROUP}","dataId":"{}""#,
            plan.name(topic)
        )
    };
    let config = |topic, rest: &str| format!(r#"{{"module":"config",{}{rest}}}"#, entry(topic));
    let naming = |topic, rest: &str| {
        format!(
            r#"{{"module":"naming","namespace":"{namespace}","groupName":"{GROUP}","serviceName":"{}",{rest}}}"#,
            plan.name(topic)
        )
    };
    let instance = |it: Instance, action| {
        let (ip, port, metadata) = (
            plan.ip(it.topic, it.index),
            it.port(),
            plan.metadata_json(it),
        );
        let fixed = r#""weight":1.0,"healthy":true,"enabled":true,"ephemeral":true,"clusterName":"DEFAULT""#;
        let rest = format!(
            r#""type":"{action}","instance":{{"ip":"{ip}","port":{port},{fixed},"metadata":{metadata}}}"#
        );
        ("InstanceRequest", naming(it.topic, &rest))
    };
    match request {
        Request::Register(it) if plan.is_config(it.topic) => (
            "ConfigPublishRequest",
            config(
                it.topic,
                &format!(
                    r#","additionMap":{{}},"content":"{}""#,
                    plan.config_content(it)
                ),
            ),
        ),
        Request::Deregister(it) if plan.is_config(it.topic) => {
            ("ConfigRemoveRequest", config(it.topic, ""))
        }
        Request::Query(topic) if plan.is_config(topic) => ("ConfigQueryRequest", config(topic, "")),
        Request::Listen(topic, md5) => (
            "ConfigBatchListenRequest",
            format!(
                r#"{{"module":"config","listen":true,"configListenContexts":[{{{},"md5":"{md5}"}}]}}"#,
                entry(topic)
            ),
        ),
        Request::Register(it) | Request::Renew(it) => instance(it, "registerInstance"),
        Request::Deregister(it) => instance(it, "deregisterInstance"),
        Request::Subscribe(topic) => (
            "SubscribeServiceRequest",
            naming(topic, r#""subscribe":true,"clusters":"""#),
        ),
        Request::Query(topic) => (
            "ServiceQueryRequest",
            naming(topic, r#""cluster":"","healthyOnly":false,"udpPort":0"#),
        ),
        Request::Ping => ("HealthCheckRequest", INTERNAL.to_owned()),
    }
}
