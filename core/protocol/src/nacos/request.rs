//! Decodes the gRPC messages of Nacos clients. Every field may be missing or null, and unknown
//! fields are ignored.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use prost::Message as _;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::limits;

use super::batch::InstanceBatch;
use super::config_store::ConfigRequest;
use super::credentials::PresentedCredentials;
use super::failure::CallType;
use super::payload::{Metadata, Payload};
use super::push_order::PushKind;
use super::{Instance, NacosService, PersistentInstance, split_group};

/// The default number of services on a page.
const PAGE_SIZE: usize = 20;

/// A unary call of a client.
#[derive(Debug, PartialEq)]
pub struct NacosCall {
    /// The id to echo in the response.
    pub request_id: String,
    /// The credentials in its headers.
    pub credentials: PresentedCredentials,
    /// The operation.
    pub request: NacosRequest,
}

/// The operations that a client can request.
#[derive(Debug, PartialEq)]
pub enum NacosRequest {
    /// Asks for the connection's id.
    ServerCheck,
    /// A keepalive.
    HealthCheck,
    /// Replaces the client's instances of a service.
    Publish {
        /// The service.
        service: NacosService,
        /// All of the client's instances of it.
        instances: Vec<Instance>,
        /// The instance that a deregistration names.
        removed: Option<Box<Instance>>,
        /// The request's `type` field, echoed in the response.
        operation: String,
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
        operation: String,
    },
    /// Subscribes to a service, or unsubscribes.
    Subscribe {
        /// The service.
        service: NacosService,
        /// Comma-separated clusters; empty means all.
        clusters: String,
        /// False to unsubscribe.
        subscribes: bool,
    },
    /// Reads the instances of a service once.
    Query {
        /// The service.
        service: NacosService,
        /// Comma-separated clusters; empty means all.
        clusters: String,
        /// Whether to omit unhealthy instances.
        only_healthy: bool,
    },
    /// A request to the Nacos configuration service.
    Configuration(ConfigRequest),
    /// Lists service names.
    List {
        /// The namespace and group. The name is empty.
        group: NacosService,
        /// The page to return.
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
pub enum NacosStreamMessage {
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
        /// The id of that request.
        request_id: String,
        /// Whether the client accepted it.
        is_accepted: bool,
    },
    /// The response to a push, which does not name that push.
    ResponseWithoutId {
        /// The kind of the push.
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
    #[error(
        "unsupported request type {0:?}: Rollcall implements only the naming and configuration services of Nacos"
    )]
    UnknownType(String),
    /// A required field is missing, or a field is invalid or too long.
    #[error("{0} is missing, invalid or longer than {max} bytes", max = limits::NAME_BYTES_MAX)]
    InvalidField(&'static str),
}

impl NacosRequestError {
    /// The Nacos error code.
    pub fn code(&self) -> u16 {
        match self {
            Self::Malformed(_) => 500,
            Self::UnknownType(_) => 302,
            Self::InvalidField(_) => 400,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RequestFields {
    pub(crate) request_id: Option<String>,
    pub(crate) namespace: Option<String>,
    pub(crate) group_name: Option<String>,
    pub(crate) service_name: Option<String>,
    pub(crate) r#type: Option<String>,
    pub(crate) instance: Option<Instance>,
    pub(crate) instances: Option<InstanceBatch>,
    pub(crate) subscribe: Option<bool>,
    pub(crate) clusters: Option<String>,
    pub(crate) cluster: Option<String>,
    pub(crate) healthy_only: Option<bool>,
    pub(crate) page_no: Option<i64>,
    pub(crate) page_size: Option<i64>,
    pub(crate) labels: Option<BTreeMap<String, Option<String>>>,
    pub(crate) client_version: Option<String>,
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
struct ResponseFields {
    request_id: Option<String>,
    result_code: Option<i64>,
}

impl NacosCall {
    /// Decodes a call.
    pub fn decode(message: &[u8]) -> Result<Self, NacosRequestError> {
        let (metadata, body) = read(message)?;
        let kind = metadata.r#type.as_str();
        let (request_id, request) = if kind.starts_with("Config") {
            let RequestId { request_id } = parse(&body)?;
            let request = ConfigRequest::decode(kind, &body)
                .map_err(malformed)?
                .ok_or_else(|| NacosRequestError::UnknownType(kind.to_owned()))?;
            (request_id, NacosRequest::Configuration(request))
        } else {
            let mut fields: RequestFields = parse(&body)?;
            let request_id = fields.request_id.take();
            (request_id, NacosRequest::from_fields(kind, fields)?)
        };
        Ok(Self {
            request_id: request_id.unwrap_or_default(),
            credentials: PresentedCredentials::find(|name| {
                Some(metadata.headers.get(name)?.as_str())
            }),
            request,
        })
    }

    /// The type and the id of a call that cannot be decoded, as far as they can be read.
    pub fn identify(message: &[u8]) -> (CallType, String) {
        let Ok((metadata, body)) = read(message) else {
            return (CallType::Unknown, String::new());
        };
        let RequestId { request_id } = parse(&body).unwrap_or_default();
        (CallType::named(metadata.r#type.as_bytes()), request_id.unwrap_or_default())
    }
}

impl NacosRequest {
    fn from_fields(kind: &str, mut fields: RequestFields) -> Result<Self, NacosRequestError> {
        let operation = fields.r#type.take().unwrap_or_default();
        Ok(match kind {
            "ServerCheckRequest" => Self::ServerCheck,
            "HealthCheckRequest" => Self::HealthCheck,
            "InstanceRequest" => {
                let instance = (!is_removal(&operation)?).then(|| fields.instance.take());
                let instance =
                    instance.map(|it| it.ok_or(NacosRequestError::InvalidField("instance")));
                Self::Publish {
                    instances: instance.transpose()?.into_iter().collect(),
                    removed: fields.instance.take().map(Box::new),
                    service: fields.service()?,
                    operation,
                    is_batch: false,
                }
            }
            "PersistentInstanceRequest" => {
                let instance = fields.instance.take();
                let instance = instance.ok_or(NacosRequestError::InvalidField("instance"))?;
                Self::Persist {
                    persistent: PersistentInstance {
                        instance: Instance { ephemeral: false, ..instance },
                        service: fields.service()?,
                    },
                    is_removal: is_removal(&operation)?,
                    operation,
                }
            }
            "BatchInstanceRequest" if !["", "batchRegisterInstance"].contains(&&*operation) => {
                return Err(NacosRequestError::InvalidField("type"));
            }
            "BatchInstanceRequest" => Self::Publish {
                instances: fields
                    .instances
                    .take()
                    .ok_or(NacosRequestError::InvalidField("instances"))?
                    .0,
                service: fields.service()?,
                operation,
                removed: None,
                is_batch: true,
            },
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
            "ServiceListRequest" => Self::List { page: fields.page(), group: fields.group()? },
            other => return Err(NacosRequestError::UnknownType(other.to_owned())),
        })
    }
}

impl NacosStreamMessage {
    /// Decodes a message from a client's stream.
    pub fn decode(message: &[u8]) -> Result<Self, NacosRequestError> {
        let (Metadata { r#type: kind, client_ip, .. }, body) = read(message)?;
        if kind.ends_with("Response") {
            let fields: ResponseFields = parse(&body)?;
            let request_id = fields.request_id.unwrap_or_default();
            // Some clients send `success=false` for a push that they accepted.
            let is_accepted = fields.result_code.is_none_or(|code| code == 200);
            if request_id.is_empty()
                && let Some(kind) = PushKind::of_response(&kind)
            {
                return Ok(Self::ResponseWithoutId { kind, is_accepted });
            }
            return Ok(Self::Response { request_id, is_accepted });
        }
        let fields: RequestFields = parse(&body)?;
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
                app: checked_name("AppName", app)?,
                client_version: checked_name("clientVersion", fields.client_version)?,
                labels: labels.filter(fits).take(limits::NACOS_LABELS_MAX).collect(),
                client_ip,
                gray_tag,
                wants_abilities: fields.ability_table.is_some(),
            });
        }
        Err(NacosRequestError::UnknownType(kind))
    }
}

impl RequestFields {
    /// Some clients send the name as `group@@name`.
    pub(crate) fn service(mut self) -> Result<NacosService, NacosRequestError> {
        let mut name = checked_name("serviceName", self.service_name.take())?;
        if let Some((group, rest)) = split_group(&name) {
            if group.is_empty() {
                return Err(NacosRequestError::InvalidField("the group in serviceName"));
            }
            self.group_name = Some(group.to_owned());
            name = rest.to_owned();
        }
        match name.trim() {
            "" => Err(NacosRequestError::InvalidField("serviceName")),
            _ => Ok(NacosService { name, ..self.group()? }),
        }
    }

    pub(crate) fn page(&self) -> ServicePage {
        let number = |received: Option<i64>, default| {
            let number = received.and_then(|number| usize::try_from(number).ok());
            number.filter(|&number| number > 0).unwrap_or(default)
        };
        ServicePage { number: number(self.page_no, 1), size: number(self.page_size, PAGE_SIZE) }
    }

    pub(crate) fn group(self) -> Result<NacosService, NacosRequestError> {
        Ok(NacosService {
            namespace: checked_name("namespace", self.namespace)?,
            group: checked_name("groupName", self.group_name)?,
            name: String::new(),
        })
    }
}

fn is_removal(operation: &str) -> Result<bool, NacosRequestError> {
    match operation {
        "registerInstance" => Ok(false),
        "deregisterInstance" => Ok(true),
        _ => Err(NacosRequestError::InvalidField("type")),
    }
}

fn checked_name(field: &'static str, text: Option<String>) -> Result<String, NacosRequestError> {
    let text = text.unwrap_or_default();
    if text.len() > limits::NAME_BYTES_MAX {
        Err(NacosRequestError::InvalidField(field))
    } else {
        Ok(text)
    }
}

/// Splits a message into its metadata and its JSON text.
fn read(message: &[u8]) -> Result<(Metadata, Bytes), NacosRequestError> {
    let payload = Payload::decode(message).map_err(malformed)?;
    let body = payload.body.unwrap_or_default().value;
    Ok((payload.metadata.unwrap_or_default(), body))
}

fn parse<T: Default + DeserializeOwned>(body: &[u8]) -> Result<T, NacosRequestError> {
    if body.is_empty() {
        return Ok(T::default());
    }
    // One check of the whole body costs a tenth of a check of each string.
    match str::from_utf8(body) {
        Ok(text) => serde_json::from_str(text).map_err(malformed),
        // Invalid text in a field that is ignored does no harm.
        Err(_) => serde_json::from_slice(body).map_err(malformed),
    }
}

fn malformed(error: impl fmt::Display) -> NacosRequestError {
    NacosRequestError::Malformed(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId, Interner};
    use crate::nacos::payload::GrpcMessage;
    use crate::support::tables::Seed;

    fn message(kind: &str, json: &str) -> Vec<u8> {
        let message = GrpcMessage::new(kind, json.as_bytes(), Bytes::new());
        message.own.to_vec()
    }

    fn decode_call(kind: &str, json: &str) -> Result<NacosCall, NacosRequestError> {
        NacosCall::decode(&message(kind, json))
    }

    #[test]
    fn omitted_fields_take_their_defaults() {
        let json = r#"{"requestId":null,"serviceName":"shop","subscribe":true,"unknown":[{}]}"#;

        let call = decode_call("SubscribeServiceRequest", json).expect("a request");

        let NacosRequest::Subscribe { service, clusters, subscribes: true } = call.request else {
            panic!("{call:?}")
        };
        assert_eq!((call.request_id.as_str(), clusters.as_str()), ("", ""));
        let mut names = Interner::new(Seed(1));
        let usual = DataInfoId::new("shop", DEFAULT_INSTANCE_ID, DEFAULT_GROUP);
        assert_eq!(service.data_info_id(&mut names), usual);
        let public = NacosService { namespace: "public".to_owned(), ..service };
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
            ("LockOperationRequest", "{}", 302),
            ("", "", 302),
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

        let received = NacosStreamMessage::decode(&message("ConnectionSetupRequest", &json));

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

        let received = NacosStreamMessage::decode(&message("NotifySubscriberResponse", took));

        let request_id = "7".to_owned();
        let is_accepted = true;
        assert_eq!(received, Ok(NacosStreamMessage::Response { request_id, is_accepted }));
    }
}
