//! Decodes the gRPC messages of Nacos clients. Every field may be missing or null, and unknown
//! fields are ignored.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::IgnoredAny;
use smallvec::SmallVec;

use crate::limits;

use super::ai::{AiCall, AiFields};
use super::batch::InstanceBatch;
use super::config_store::ConfigRequest;
use super::credentials::PresentedCredentials;
use super::envelope::RequestEnvelope;
use super::failure::CallType;
use super::fuzzy_watch::{WatchFields, WatchRequest};
use super::push_order::PushKind;
use super::{Instance, NacosService, PersistentInstance, json_reader, split_group, unsupported};

/// The default number of services on a page.
const PAGE_SIZE: usize = 20;
/// The values of a registration's `type` field.
const REGISTER: &str = "registerInstance";
const DEREGISTER: &str = "deregisterInstance";
const REGISTER_BATCH: &str = "batchRegisterInstance";

/// The name of a service, borrowed from a request unless it has escapes.
pub type RequestedService<'a> = NacosService<Cow<'a, str>>;

/// A unary call of a client.
#[derive(Debug, PartialEq)]
pub struct NacosCall<'a> {
    /// The id to echo in the response.
    pub request_id: String,
    /// The credentials in its headers.
    pub credentials: PresentedCredentials,
    /// The operation.
    pub request: NacosRequest<'a>,
}

/// The operations that a client can request.
#[derive(Debug, PartialEq)]
pub enum NacosRequest<'a> {
    /// Asks for the connection's id.
    ServerCheck,
    /// A keepalive.
    HealthCheck,
    /// Replaces the client's instances of a service.
    Publish {
        service: RequestedService<'a>,
        /// All of the client's instances of it.
        instances: SmallVec<Instance, 1>,
        /// The instance that a deregistration names.
        removed: Option<Box<Instance>>,
        /// The request's `type` field, echoed in the response.
        operation: &'static str,
        /// Whether this is a batch request, which has its own response type.
        is_batch: bool,
    },
    /// Registers or deregisters a persistent instance.
    Persist {
        /// The instance and its service.
        persistent: PersistentInstance,
        /// Whether to deregister it.
        is_removal: bool,
        /// The request's `type` field, echoed in the response.
        operation: &'static str,
    },
    /// Subscribes to a service, or unsubscribes.
    Subscribe {
        service: RequestedService<'a>,
        /// Comma-separated clusters; empty means all.
        clusters: Cow<'a, str>,
        /// False to unsubscribe.
        subscribes: bool,
    },
    /// Reads the instances of a service once.
    Query {
        service: RequestedService<'a>,
        /// Comma-separated clusters; empty means all.
        clusters: Cow<'a, str>,
        /// Whether to omit unhealthy instances.
        only_healthy: bool,
    },
    /// A request to the Nacos configuration service.
    Configuration(ConfigRequest),
    /// A request to the AI registry.
    Ai(AiCall, Box<AiFields>),
    /// A fuzzy watch of services or config entries.
    Watch(Box<WatchRequest>),
    /// Lists service names.
    List {
        /// The namespace and group. The name is empty.
        group: NacosService,
        page: ServicePage,
    },
}

/// One page of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServicePage {
    /// The page number, from 1.
    pub number: usize,
    /// The number of items on a page.
    pub size: usize,
}

impl ServicePage {
    /// The items of `list` on this page.
    pub fn slice<T>(self, list: &[T]) -> &[T] {
        let begin = (self.number - 1).saturating_mul(self.size);
        let list = list.get(begin..).unwrap_or_default();
        &list[..self.size.min(list.len())]
    }
}

/// A message from a client on its bidirectional stream, where only the server sends requests.
#[derive(Debug, PartialEq)]
pub enum NacosStreamMessage<'a> {
    /// Introduces the client.
    Setup {
        /// The application; empty if the client names none.
        app: String,
        /// The name and version of the client library.
        client_version: String,
        /// The client's labels, including its namespace as `tenant`.
        labels: Vec<(String, String)>,
        /// The address that it declares for betas; empty if it declares none.
        client_ip: String,
        /// Its tag for gray releases, or an empty text.
        gray_tag: String,
        /// The client waits for the server's abilities.
        wants_abilities: bool,
    },
    /// The response to a request of the server.
    Response {
        request_id: Cow<'a, str>,
        /// Whether the client accepted it.
        is_accepted: bool,
    },
    /// The response to a push, which does not name that push.
    ResponseWithoutId {
        kind: PushKind,
        /// Whether the client accepted it.
        is_accepted: bool,
    },
}

/// The reason why a message could not be decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NacosRequestError {
    /// Invalid protobuf or JSON.
    #[error("malformed request: {0}")]
    Malformed(String),
    /// A message type that is not supported.
    #[error("unsupported request type {0:?}: {reason}", reason = unsupported::reason(.0))]
    UnknownType(String),
    /// A required field is missing, or a field is invalid or too long.
    #[error("{0} is missing, invalid or longer than {max} bytes", max = limits::NAME_BYTES_MAX)]
    InvalidField(&'static str),
    /// A list of services is to be filtered.
    #[error("{}", super::selector::UNSUPPORTED)]
    Selector,
}

impl NacosRequestError {
    pub fn code(&self) -> u16 {
        match self {
            Self::Malformed(_) => 500,
            Self::UnknownType(_) => unsupported::NOT_IMPLEMENTED,
            Self::InvalidField(_) | Self::Selector => 400,
        }
    }

    /// The error of a call whose body cannot be read. An unsupported type may use a known field name in another way.
    #[cold]
    fn for_type(self, request_type: &str) -> Self {
        match CallType::named(request_type.as_bytes()) {
            CallType::Unknown => Self::UnknownType(request_type.to_owned()),
            _ => self,
        }
    }
}

/// A JSON string. Serde never borrows a `Cow` that is directly inside an `Option`.
#[derive(Default, Deserialize)]
#[serde(transparent)]
pub(crate) struct FieldText<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RequestFields<'a> {
    pub(crate) request_id: Option<String>,
    #[serde(borrow)]
    pub(crate) namespace: Option<FieldText<'a>>,
    #[serde(borrow)]
    pub(crate) group_name: Option<FieldText<'a>>,
    #[serde(borrow)]
    pub(crate) service_name: Option<FieldText<'a>>,
    #[serde(borrow)]
    pub(crate) r#type: Option<FieldText<'a>>,
    pub(crate) instance: Option<Instance>,
    pub(crate) instances: Option<InstanceBatch>,
    pub(crate) subscribe: Option<bool>,
    #[serde(borrow)]
    pub(crate) clusters: Option<FieldText<'a>>,
    #[serde(borrow)]
    pub(crate) cluster: Option<FieldText<'a>>,
    pub(crate) healthy_only: Option<bool>,
    pub(crate) page_no: Option<i64>,
    pub(crate) page_size: Option<i64>,
    pub(crate) selector: Option<Box<serde_json::Value>>,
    pub(crate) labels: Option<BTreeMap<String, Option<String>>>,
    #[serde(borrow)]
    pub(crate) client_version: Option<FieldText<'a>>,
    pub(crate) tenant: Option<String>,
    pub(crate) ability_table: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RequestId {
    request_id: Option<String>,
}

/// What the server uses of a client's response. There is one for every push.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ResponseFields<'a> {
    #[serde(borrow)]
    request_id: Option<FieldText<'a>>,
    result_code: Option<i64>,
}

impl<'a> NacosCall<'a> {
    pub fn decode(message: &'a [u8]) -> Result<Self, NacosRequestError> {
        let envelope = RequestEnvelope::read(message).map_err(NacosRequestError::Malformed)?;
        let decoded = Self::decode_usual(&envelope);
        let (request_id, request) = decoded.or_else(|error| Self::decode_rare(&envelope, error))?;
        Ok(Self { request_id, credentials: envelope.credentials(), request })
    }

    #[inline]
    fn decode_usual(
        envelope: &RequestEnvelope<'a>,
    ) -> Result<(String, NacosRequest<'a>), NacosRequestError> {
        Ok(if envelope.kind.starts_with("Config") {
            let (request_id, request) = decode_config(envelope.kind, envelope.body)
                .map_err(|it| it.for_type(envelope.kind))?;
            (request_id, NacosRequest::Configuration(request))
        } else {
            let mut fields: RequestFields<'a> =
                parse(envelope.body).map_err(|it| it.for_type(envelope.kind))?;
            let request_id = fields.request_id.take().unwrap_or_default();
            (request_id, NacosRequest::from_fields(envelope.kind, &mut fields)?)
        })
    }

    /// Tries the calls of Nacos 3 last, so that the others do not pay for them.
    #[cold]
    fn decode_rare(
        envelope: &RequestEnvelope<'a>,
        error: NacosRequestError,
    ) -> Result<(String, NacosRequest<'a>), NacosRequestError> {
        let (request_id, request) = match CallType::named(envelope.kind.as_bytes()) {
            CallType::Ai(call) => {
                let mut fields: AiFields =
                    serde_json::from_slice(envelope.body).map_err(misplaced)?;
                (fields.request_id.take(), NacosRequest::Ai(call, Box::new(fields)))
            }
            CallType::Watch(kind) => {
                let mut fields: WatchFields =
                    serde_json::from_slice(envelope.body).map_err(misplaced)?;
                (
                    fields.request_id.take(),
                    NacosRequest::Watch(Box::new(fields.into_request(kind)?)),
                )
            }
            _ => return Err(error),
        };
        Ok((request_id.unwrap_or_default(), request))
    }

    /// The type and the id of a call that cannot be decoded, as far as they can be read.
    pub fn identify(message: &[u8]) -> (CallType, String) {
        let Ok(RequestEnvelope { kind, body, .. }) = RequestEnvelope::read(message) else {
            return (CallType::Unknown, String::new());
        };
        let RequestId { request_id } = parse(body).unwrap_or_default();
        (CallType::named(kind.as_bytes()), request_id.unwrap_or_default())
    }
}

impl<'a> NacosRequest<'a> {
    /// The same request, for a call that outlasts its message.
    pub fn into_owned(self) -> NacosRequest<'static> {
        match self {
            Self::ServerCheck => NacosRequest::ServerCheck,
            Self::HealthCheck => NacosRequest::HealthCheck,
            Self::Publish { service, instances, removed, operation, is_batch } => {
                let service = service.into_owned();
                NacosRequest::Publish { service, instances, removed, operation, is_batch }
            }
            Self::Persist { persistent, is_removal, operation } => {
                NacosRequest::Persist { persistent, is_removal, operation }
            }
            Self::Subscribe { service, clusters, subscribes } => {
                let clusters = Cow::Owned(clusters.into_owned());
                NacosRequest::Subscribe { service: service.into_owned(), clusters, subscribes }
            }
            Self::Query { service, clusters, only_healthy } => {
                let clusters = Cow::Owned(clusters.into_owned());
                NacosRequest::Query { service: service.into_owned(), clusters, only_healthy }
            }
            Self::Configuration(request) => NacosRequest::Configuration(request),
            Self::Ai(call, fields) => NacosRequest::Ai(call, fields),
            Self::Watch(request) => NacosRequest::Watch(request),
            Self::List { group, page } => NacosRequest::List { group, page },
        }
    }

    fn from_fields(kind: &str, fields: &mut RequestFields<'a>) -> Result<Self, NacosRequestError> {
        Ok(match kind {
            "ServerCheckRequest" => Self::ServerCheck,
            "HealthCheckRequest" => Self::HealthCheck,
            "InstanceRequest" => {
                let operation = fields.operation([REGISTER, DEREGISTER])?;
                let (instances, removed) = match (operation, fields.instance.take()) {
                    (DEREGISTER, named) => (SmallVec::new(), named.map(Box::new)),
                    (_, Some(instance)) => (SmallVec::from([instance]), None),
                    (_, None) => return Err(NacosRequestError::InvalidField("instance")),
                };
                let service = fields.service()?;
                Self::Publish { service, instances, removed, operation, is_batch: false }
            }
            "PersistentInstanceRequest" => {
                let instance = fields.instance.take();
                let instance = instance.ok_or(NacosRequestError::InvalidField("instance"))?;
                let persistent = PersistentInstance {
                    instance: Instance { ephemeral: false, ..instance },
                    service: fields.service()?.into_owned(),
                };
                let operation = fields.operation([REGISTER, DEREGISTER])?;
                Self::Persist { persistent, is_removal: operation == DEREGISTER, operation }
            }
            "BatchInstanceRequest" => {
                let operation = fields.operation([REGISTER_BATCH, ""])?;
                let batch = fields.instances.take();
                let batch = batch.ok_or(NacosRequestError::InvalidField("instances"))?;
                let (service, instances) = (fields.service()?, SmallVec::from_vec(batch.0));
                Self::Publish { service, instances, removed: None, operation, is_batch: true }
            }
            "SubscribeServiceRequest" => Self::Subscribe {
                subscribes: fields.subscribe.unwrap_or(true),
                clusters: checked_name("clusters", fields.clusters.take())?,
                service: fields.service()?,
            },
            "ServiceQueryRequest" => Self::Query {
                only_healthy: fields.healthy_only.unwrap_or(false),
                clusters: checked_name("cluster", fields.cluster.take())?,
                service: fields.service()?,
            },
            "ServiceListRequest" => {
                let selector = fields.selector.take();
                let text =
                    selector.map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned));
                if text.is_some_and(|it| !super::selector::selects_all(&it)) {
                    return Err(NacosRequestError::Selector);
                }
                Self::List { page: fields.page(), group: fields.group()?.into_owned() }
            }
            other => return Err(NacosRequestError::UnknownType(other.to_owned())),
        })
    }
}

impl<'a> NacosStreamMessage<'a> {
    /// Decodes a message from a client's stream.
    pub fn decode(message: &'a [u8]) -> Result<Self, NacosRequestError> {
        let RequestEnvelope { kind, client_ip, body, .. } =
            RequestEnvelope::read(message).map_err(NacosRequestError::Malformed)?;
        if kind.ends_with("Response") {
            let fields: ResponseFields<'a> = parse(body)?;
            let request_id = fields.request_id.unwrap_or_default().0;
            // Some clients send `success=false` for a push that they accepted.
            let is_accepted = fields.result_code.is_none_or(|code| code == 200);
            if request_id.is_empty()
                && let Some(kind) = PushKind::of_response(kind)
            {
                return Ok(Self::ResponseWithoutId { kind, is_accepted });
            }
            return Ok(Self::Response { request_id, is_accepted });
        }
        let fields: RequestFields<'a> = parse(body)?;
        if kind == "ConnectionSetupRequest" {
            let mut labels = fields.labels.unwrap_or_default();
            let app = labels.remove("AppName").flatten();
            let app = app.filter(|app| app != "-" && app != "unknown");
            let gray_tag = labels.get("app_Vipserver-Tag").cloned().flatten().unwrap_or_default();
            let tenant = ("tenant".to_owned(), fields.tenant);
            let labels =
                labels.into_iter().chain([tenant]).filter_map(|(name, value)| Some((name, value?)));
            let fits = |(name, value): &(String, String)| {
                !value.is_empty() && name.len() + value.len() <= limits::NACOS_LABEL_BYTES_MAX
            };
            return Ok(Self::Setup {
                app: checked_name("AppName", app.map(|it| FieldText(it.into())))?.into_owned(),
                client_version: checked_name("clientVersion", fields.client_version)?.into_owned(),
                labels: labels.filter(fits).take(limits::NACOS_LABELS_MAX).collect(),
                client_ip: String::from_utf8_lossy(client_ip).into_owned(),
                gray_tag,
                wants_abilities: fields.ability_table.is_some(),
            });
        }
        Err(NacosRequestError::UnknownType(kind.to_owned()))
    }
}

impl<'a> RequestFields<'a> {
    /// Some clients send the name as `group@@name`.
    pub(crate) fn service(&mut self) -> Result<RequestedService<'a>, NacosRequestError> {
        let mut name = checked_name("serviceName", self.service_name.take())?;
        let parts: Option<[Cow<'a, str>; 2]> = match name {
            Cow::Borrowed(name) => split_group(name).map(|it| [it.0, it.1].map(Cow::Borrowed)),
            Cow::Owned(ref name) => {
                split_group(name).map(|it| [it.0, it.1].map(|part| Cow::Owned(part.to_owned())))
            }
        };
        if let Some([group, rest]) = parts {
            if group.is_empty() {
                return Err(NacosRequestError::InvalidField("the group in serviceName"));
            }
            self.group_name = Some(FieldText(group));
            name = rest;
        }
        if name.chars().all(char::is_whitespace) {
            return Err(NacosRequestError::InvalidField("serviceName"));
        }
        Ok(NacosService { name, ..self.group()? })
    }

    /// The `type` field, which must be one of `allowed`.
    fn operation(&self, allowed: [&'static str; 2]) -> Result<&'static str, NacosRequestError> {
        let sent = self.r#type.as_ref().map_or("", |it| &*it.0);
        allowed.into_iter().find(|&it| it == sent).ok_or(NacosRequestError::InvalidField("type"))
    }

    pub(crate) fn page(&self) -> ServicePage {
        let number = |received: Option<i64>, default| {
            let number = received.and_then(|number| usize::try_from(number).ok());
            number.filter(|&number| number > 0).unwrap_or(default)
        };
        ServicePage { number: number(self.page_no, 1), size: number(self.page_size, PAGE_SIZE) }
    }

    pub(crate) fn group(&mut self) -> Result<RequestedService<'a>, NacosRequestError> {
        Ok(NacosService {
            namespace: checked_name("namespace", self.namespace.take())?,
            group: checked_name("groupName", self.group_name.take())?,
            name: Cow::Borrowed(""),
        })
    }
}

fn checked_name<'a>(
    field: &'static str,
    text: Option<FieldText<'a>>,
) -> Result<Cow<'a, str>, NacosRequestError> {
    let FieldText(text) = text.unwrap_or_default();
    if text.len() > limits::NAME_BYTES_MAX {
        Err(NacosRequestError::InvalidField(field))
    } else {
        Ok(text)
    }
}

/// Decodes a request to the configuration service, with its id.
fn decode_config(kind: &str, body: &[u8]) -> Result<(String, ConfigRequest), NacosRequestError> {
    let decoded = ConfigRequest::decode_with_id(kind, body);
    // This describes a syntax error without quoting a field, and keeps an array from passing as the fields.
    if decoded.is_err() || !body.starts_with(b"{") {
        parse::<RequestId>(body)?;
    }
    decoded.map_err(malformed)?.ok_or_else(|| NacosRequestError::UnknownType(kind.to_owned()))
}

fn parse<'a, T: Default + Deserialize<'a>>(body: &'a [u8]) -> Result<T, NacosRequestError> {
    json_reader::parse(body).map_err(malformed)
}

/// The parser's own message can quote a description.
fn misplaced(error: serde_json::Error) -> NacosRequestError {
    malformed(format_args!("unexpected JSON at line {} column {}", error.line(), error.column()))
}

fn malformed(error: impl fmt::Display) -> NacosRequestError {
    NacosRequestError::Malformed(error.to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId, Interner};
    use crate::nacos::payload::GrpcMessage;
    use crate::support::tables::Seed;

    fn message(kind: &str, json: &str) -> Vec<u8> {
        let message = GrpcMessage::new(kind, json.as_bytes(), Bytes::new());
        message.own.to_vec()
    }

    fn decode_call(kind: &str, json: &str) -> Result<NacosCall<'static>, NacosRequestError> {
        let message = message(kind, json);
        let NacosCall { request_id, credentials, request } = NacosCall::decode(&message)?;
        Ok(NacosCall { request_id, credentials, request: request.into_owned() })
    }

    #[test]
    fn omitted_fields_take_their_defaults() {
        let json = r#"{"requestId":null,"serviceName":"shop","subscribe":true,"unknown":[{}]}"#;

        let call = decode_call("SubscribeServiceRequest", json).expect("a request");

        let NacosRequest::Subscribe { service, clusters, subscribes: true } = call.request else {
            panic!("{call:?}")
        };
        assert_eq!((call.request_id.as_str(), &*clusters), ("", ""));
        let mut names = Interner::new(Seed(1));
        let usual = DataInfoId::new("shop", DEFAULT_INSTANCE_ID, DEFAULT_GROUP);
        assert_eq!(service.data_info_id(&mut names), usual);
        let public = NacosService { namespace: Cow::Borrowed("public"), ..service };
        assert_eq!(public.data_info_id(&mut names), usual);
    }

    #[test]
    fn a_deregistration_leaves_no_instance() {
        let json =
            r#"{"serviceName":"shop","type":"deregisterInstance","instance":{"ip":"a","port":1}}"#;

        let call = decode_call("InstanceRequest", json).expect("a request");

        let NacosRequest::Publish { instances, operation, .. } = call.request else {
            panic!("{call:?}")
        };
        assert!(instances.is_empty());
        assert_eq!(operation, "deregisterInstance");
    }

    #[test]
    fn each_error_has_its_nacos_code() {
        let long = format!(r#"{{"serviceName":"{}"}}"#, "x".repeat(2_000));
        let faults = [
            ("ServiceQueryRequest", "{", 500),
            ("ServiceQueryRequest", r#"{"serviceName":1}"#, 500),
            ("ServiceQueryRequest", "{}", 400),
            ("ServiceQueryRequest", long.as_str(), 400),
            ("InstanceRequest", r#"{"serviceName":"a"}"#, 400),
            (
                "PersistentInstanceRequest",
                r#"{"serviceName":"a","type":"remove","instance":{"ip":"a"}}"#,
                400,
            ),
            ("BatchInstanceRequest", r#"{"serviceName":"a","type":"remove"}"#, 400),
            ("LockOperationRequest", "{}", 501),
            ("QuerySkillRequest", r#"{"labels":[]}"#, 501),
            ("", "", 501),
        ];

        for (kind, json, code) in faults {
            let fault = decode_call(kind, json).expect_err(json);
            assert_eq!(fault.code(), code, "{fault}");
        }
        assert_eq!(NacosCall::decode(b"\xff\xff").expect_err("no message").code(), 500);
    }

    #[test]
    fn every_truncation_is_an_error_or_another_request_and_never_a_panic() {
        let json = r#"{"serviceName":"shop","instances":[{"ip":"a","port":1,"metadata":{"a":1}}]}"#;
        let whole = message("BatchInstanceRequest", json);

        for end in 0..whole.len() {
            assert!(NacosCall::decode(&whole[..end]).is_err(), "{end}");
        }
        assert!(NacosCall::decode(&whole).is_ok());
    }

    #[test]
    fn invalid_utf8_is_an_error_only_in_a_field_that_is_used() {
        let decode = |json: &[u8]| {
            NacosCall::decode(&GrpcMessage::new("ServiceQueryRequest", json, Bytes::new()).own)
                .map(drop)
        };

        assert!(decode(b"{\"serviceName\":\"a\",\"other\":\"\xff\"}").is_ok());
        assert!(decode(b"{\"serviceName\":\"\xff\"}").is_err());
    }

    #[test]
    fn a_page_beyond_the_end_is_empty() {
        let list = [1, 2, 3];
        let page = |number, size| ServicePage { number, size }.slice(&list);

        assert_eq!(page(1, 2), [1, 2]);
        assert_eq!(page(2, 2), [3]);
        assert_eq!(page(3, 2), [0; 0]);
        assert_eq!(page(1, usize::MAX), list);
        assert_eq!(page(usize::MAX, usize::MAX), [0; 0]);
    }

    #[test]
    fn a_setup_request_yields_the_app_and_the_valid_labels() {
        let long = "x".repeat(limits::NACOS_LABEL_BYTES_MAX);
        let json = format!(
            r#"{{"clientVersion":"v1","tenant":"dev","abilityTable":{{"lock":true}},"labels":{{"AppName":"shop","source":"sdk","a":null,"b":"{long}"}}}}"#
        );

        let sent = message("ConnectionSetupRequest", &json);
        let received = NacosStreamMessage::decode(&sent);

        let expected = NacosStreamMessage::Setup {
            app: "shop".to_owned(),
            client_version: "v1".to_owned(),
            labels: [("source", "sdk"), ("tenant", "dev")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
            client_ip: String::new(),
            gray_tag: String::new(),
            wants_abilities: true,
        };
        assert_eq!(received, Ok(expected));
    }

    #[test]
    fn only_the_result_code_decides_whether_a_push_was_accepted() {
        let took = r#"{"requestId":"7","resultCode":200,"success":false}"#;

        let sent = message("NotifySubscriberResponse", took);
        let received = NacosStreamMessage::decode(&sent);

        let request_id = Cow::Borrowed("7");
        let is_accepted = true;
        assert_eq!(received, Ok(NacosStreamMessage::Response { request_id, is_accepted }));
    }

    #[test]
    fn a_name_is_borrowed_unless_it_has_escapes() {
        for (name, is_borrowed) in [("G@@shop", true), (r"G@\u0040shop", false)] {
            let sent = message("ServiceQueryRequest", &format!(r#"{{"serviceName":"{name}"}}"#));

            let request = NacosCall::decode(&sent).expect(name).request;

            let NacosRequest::Query { service, .. } = request else { panic!("{name}") };
            assert_eq!((&*service.group, &*service.name), ("G", "shop"));
            assert_eq!(matches!(service.name, Cow::Borrowed(_)), is_borrowed);
        }
    }

    #[test]
    fn a_config_request_has_its_id_or_a_clear_error() {
        let decode = |json: &str| decode_call("ConfigRemoveRequest", json);

        assert_eq!(decode(r#"{"dataId":"a","requestId":"7"}"#).expect("valid").request_id, "7");
        for (json, reason) in
            [("{", "EOF"), (r#"{"dataId":1}"#, "wrong type"), (r#"["a","b"]"#, "trailing")]
        {
            assert!(decode(json).expect_err(json).to_string().contains(reason), "{json}");
        }
    }
}
