//! The protocol of Nacos 2 and 3 over one gRPC connection: overlapping calls, and one stream for pushes.

mod headers;
mod streams;

use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value as Json;

use super::connection::{CallConnection, CallSender};
use super::message::{Driver, Failure, GROUP, Push, Reply, Request};
use super::socket::Dialer;
use crate::load::list::List;
use crate::load::plan::{Instance, Plan};
use crate::load::tally::Counter;
use crate::load::workload::Protocol;
use crate::peers::http2;
use crate::peers::nacos::payload;
use headers::RequestHeaders;
use streams::{ClientStreams, WINDOW_BYTES};

/// How long the SDKs wait for a server that does not acknowledge the setup.
const SETUP_DELAY: Duration = Duration::from_millis(100);
const SETUP: &str = r#"{"module":"internal","clientVersion":"Nacos-Java-Client:v2.5.1","tenant":"","abilityTable":{},"labels":{"source":"sdk","module":"naming","AppName":"rollcall-bench"}}"#;
const INTERNAL: &str = r#"{"module":"internal"}"#;
const CONFIG_NOT_FOUND: i64 = 300;
/// Room for the JSON of a request, apart from its metadata or content.
const REQUEST_BYTES: usize = 448;

pub(in crate::load) struct GrpcLink {
    pub(super) dialer: Rc<Dialer>,
    node: usize,
    calls: CallSender<Vec<u8>>,
}

/// The fields that tell how a call has ended.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CallStatus {
    result_code: i64,
    error_code: i64,
    message: Option<String>,
    support_ability_negotiation: Option<bool>,
}

impl CallStatus {
    /// `kind` is the type of the response. The Java SDK repeats a call only after `ErrorResponse`.
    fn check(&self, kind: &[u8]) -> Result<(), Failure> {
        if self.result_code == 200 {
            return Ok(());
        }
        let (code, message) = (self.error_code, self.message.as_deref().unwrap_or_default());
        let failure =
            Failure::refusal(&format!("error {code}: {message}"), matches!(code, 401 | 403));
        Err(Failure { is_final: kind != b"ErrorResponse", ..failure })
    }
}

impl GrpcLink {
    pub(super) async fn open(
        dialer: Rc<Dialer>,
        node: usize,
        on_push: impl Fn(Push) + 'static,
    ) -> Result<(Self, Driver), Failure> {
        let address = dialer.address(node, Protocol::Grpc);
        let stream = dialer.connect(node, address, Protocol::Grpc).await?;
        let headers =
            RequestHeaders::new(dialer.authority(node, address), dialer.run.cluster.tls.is_some());
        let (mut connection, calls) = CallConnection::new(stream, ClientStreams::new(headers));
        http2::preface_with_window(WINDOW_BYTES, &mut connection.output);
        let link = Self { dialer: Rc::clone(&dialer), node, calls };
        link.set_up(&mut connection).await?;
        Ok((link, Box::pin(serve(dialer, connection, on_push))))
    }

    async fn set_up(&self, connection: &mut CallConnection<ClientStreams>) -> Result<(), Failure> {
        let response = tokio::select! {
            biased;
            response = self.calls.call(self.encode("ServerCheckRequest", INTERNAL)) => response?,
            failure = connection.run() => return Err(failure),
        };
        let (kind, body) = payload::decode(&response)?;
        let status: CallStatus = serde_json::from_slice(body)?;
        status.check(kind)?;
        let setup = self.encode("ConnectionSetupRequest", SETUP);
        connection.codec.send_on_push_stream(&setup, &mut connection.output)?;
        let acknowledged = connection.run_until(ClientStreams::has_pushed);
        if status.support_ability_negotiation == Some(true) {
            return acknowledged.await;
        }
        tokio::time::timeout(SETUP_DELAY, acknowledged).await.unwrap_or(Ok(()))
    }

    pub(super) async fn call(&self, request: Request<'_>) -> Result<Reply, Failure> {
        let run = &self.dialer.run;
        let message = {
            let (kind, json) = describe(&run.plan, request);
            self.encode(kind, &json)
        };
        let response = self.calls.call(message).await?;
        let (kind, body) = payload::decode(&response)?;
        let mut reply = Reply { node: self.node, ..Reply::default() };
        let reads_config = matches!(request, Request::Query(it) if run.plan.is_config(it));
        if payload::SUCCESS.find(body).is_none() {
            let status: CallStatus = serde_json::from_slice(body)?;
            if reads_config && status.error_code == CONFIG_NOT_FOUND {
                return Ok(Reply { list: Some(List::default()), ..reply });
            }
            status.check(kind).inspect_err(|failure| {
                let is_counted = !failure.is_overload() && !matches!(request, Request::Ping);
                self.dialer.thread().tally().add(Counter::Refusals, is_counted.into());
                // During a failover, a node may ask for a retry (500) or for a new connection (301).
                if is_counted && !matches!(status.error_code, 301 | 500) {
                    run.count_wrong();
                }
            })?;
        }
        match request {
            _ if reads_config => {
                reply.list = Some(run.scanner.config(body));
                let md5 = payload::strings(&payload::MD5, body).next().unwrap_or_default();
                reply.md5 = String::from_utf8_lossy(md5).into_owned();
            }
            Request::Query(topic) => reply.list = Some(run.scanner.queried(topic, body)),
            Request::Subscribe(_) => reply.list = Some(run.scanner.nacos(body)),
            Request::Listen(..) => reply.is_outdated = run.scanner.topic(body).is_some(),
            _ => {}
        }
        Ok(reply)
    }

    fn encode(&self, kind: &str, json: &str) -> Vec<u8> {
        payload::encode_with_token(kind, json.as_bytes(), self.dialer.run.token().as_deref())
    }
}

/// Answers the requests of the server, until one redirects the client.
async fn serve(
    dialer: Rc<Dialer>,
    mut connection: CallConnection<ClientStreams>,
    on_push: impl Fn(Push),
) -> Result<String, Failure> {
    let scanner = &dialer.run.scanner;
    loop {
        // A redirect may arrive together with the end of the connection.
        let mut result = connection.run_until(ClientStreams::has_pushed).await;
        for message in std::mem::take(&mut connection.codec.pushed) {
            let (kind, body) = payload::decode(&message)?;
            let topic = || scanner.topic(body).ok_or("a push names an unknown service or entry");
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
            let response = payload::acknowledgement(kind, body);
            result = result.and_then(|()| {
                connection.codec.send_on_push_stream(&response, &mut connection.output)
            });
        }
        result?;
    }
}

/// Formats only the fields that differ between instances. The common metadata is already encoded.
fn instance_request(plan: &Plan, instance: Instance, action: &str) -> String {
    let mut json = String::with_capacity(REQUEST_BYTES + plan.metadata_members.len());
    let _ = write!(
        json,
        concat!(
            r#"{{"module":"naming","namespace":"{}","groupName":"{}","serviceName":"{}{}","#,
            r#""type":"{}","instance":{{"ip":"{}","port":{},"weight":1.0,"healthy":true,"#,
            r#""enabled":true,"ephemeral":true,"clusterName":"DEFAULT","#,
            r#""metadata":{{"bench":"{}"{}}}}}}}"#,
        ),
        plan.namespace,
        GROUP,
        plan.name_prefix(),
        instance.topic,
        action,
        plan.ip(instance.topic, instance.index),
        instance.port(),
        plan.mark(instance),
        plan.metadata_members,
    );
    json
}

/// The type and the JSON of a request. No name or value needs escaping.
fn describe(plan: &Plan, request: Request<'_>) -> (&'static str, String) {
    let namespace = &plan.namespace;
    let entry = |topic| {
        format!(r#""tenant":"{namespace}","group":"{GROUP}","dataId":"{}""#, plan.name(topic))
    };
    let prefix = plan.name_prefix();
    let config = |topic: usize, rest: &str| {
        let mut json = String::with_capacity(REQUEST_BYTES + rest.len());
        let _ = write!(
            json,
            r#"{{"module":"config","tenant":"{namespace}","group":"{GROUP}","dataId":"{prefix}{topic}"{rest}}}"#
        );
        json
    };
    let naming = |topic: usize, rest: &str| {
        let mut json = String::with_capacity(REQUEST_BYTES);
        let _ = write!(
            json,
            r#"{{"module":"naming","namespace":"{namespace}","groupName":"{GROUP}","serviceName":"{prefix}{topic}",{rest}}}"#
        );
        json
    };
    let instance = |it, action| ("InstanceRequest", instance_request(plan, it, action));
    match request {
        Request::Register(it) if plan.is_config(it.topic) => (
            "ConfigPublishRequest",
            config(
                it.topic,
                &format!(r#","additionMap":{{}},"content":"{}""#, plan.config_content(it)),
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
        Request::Subscribe(topic) => {
            ("SubscribeServiceRequest", naming(topic, r#""subscribe":true,"clusters":"""#))
        }
        Request::Query(topic) => (
            "ServiceQueryRequest",
            naming(topic, r#""cluster":"","healthyOnly":false,"udpPort":0"#),
        ),
        Request::Ping => ("HealthCheckRequest", INTERNAL.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_response_asks_for_another_attempt() {
        let status = CallStatus { result_code: 500, error_code: 500, ..CallStatus::default() };

        let is_final = ["InstanceResponse", "ErrorResponse"]
            .map(|it| status.check(it.as_bytes()).expect_err("refused").is_final);

        assert_eq!(is_final, [true, false]);
    }
}
