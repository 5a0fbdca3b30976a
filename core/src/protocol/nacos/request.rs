//! Decodes the gRPC messages of Nacos clients. Every field may be missing or null, and unknown
//! fields are ignored.

use std::collections::BTreeMap;
use std::fmt;

use prost::Message as _;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::limits;

use super::payload::{Metadata, Payload};
use super::{GROUPED, Instance, Persistent, Service};

/// The default number of services on a page.
const PAGE_SIZE: usize = 20;

/// A unary call of a client.
#[derive(Debug, PartialEq)]
pub struct Asked {
    /// The id to echo in the response.
    pub request_id: String,
    /// The access token from the client's login.
    pub token: Option<String>,
    /// The operation.
    pub request: Request,
}

/// The operations that a client can request.
#[derive(Debug, PartialEq)]
pub enum Request {
    /// Asks for the connection's id.
    ServerCheck,
    /// A keepalive.
    HealthCheck,
    /// Replaces the client's instances of a service.
    Publish {
        /// The service.
        service: Service,
        /// All of the client's instances of it.
        instances: Vec<Instance>,
        /// The request's `type` field, echoed in the response.
        word: String,
        /// Whether this is a batch request, which has its own response type.
        is_batch: bool,
    },
    /// Registers or deregisters a persistent instance.
    Persist {
        /// The instance and its service.
        persistent: Persistent,
        /// Whether to deregister it.
        is_over: bool,
        /// The request's `type` field, echoed in the response.
        word: String,
    },
    /// Subscribes to a service, or unsubscribes.
    Subscribe {
        /// The service.
        service: Service,
        /// Comma-separated clusters; empty means all.
        clusters: String,
        /// False to unsubscribe.
        subscribes: bool,
    },
    /// Reads the instances of a service once.
    Query {
        /// The service.
        service: Service,
        /// Comma-separated clusters; empty means all.
        clusters: String,
        /// Whether to omit unhealthy instances.
        only_healthy: bool,
    },
    /// A request to the Nacos configuration service.
    Configuration(Configuration),
    /// Lists service names.
    List {
        /// The namespace and group. The name is empty.
        group: Service,
        /// The page to return.
        page: Page,
    },
}

/// A request to the configuration service, which Rollcall does not implement. Each gets its own
/// response type, because clients retry a generic error forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Configuration {
    /// Reads a configuration.
    Query,
    /// Listens for changes.
    Listen,
    /// Writes a configuration.
    Publish,
    /// Removes a configuration.
    Remove,
}

/// One page of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Page {
    /// The page number, from 1.
    pub number: usize,
    /// The number of items on a page.
    pub size: usize,
}

impl Page {
    /// The items of `list` on this page.
    pub fn of<T>(self, list: &[T]) -> &[T] {
        let begin = (self.number - 1).saturating_mul(self.size);
        let list = list.get(begin..).unwrap_or_default();
        &list[..self.size.min(list.len())]
    }
}

/// A message from a client on its bidirectional stream, where only the server sends requests.
#[derive(Debug, PartialEq)]
pub enum Said {
    /// Introduces the client.
    Setup {
        /// The application; empty if the client names none.
        app: String,
        /// The name and version of the client library.
        client_version: String,
        /// The client's labels, including its namespace as `tenant`.
        labels: Vec<(String, String)>,
        /// The client waits for the server's abilities.
        asks_abilities: bool,
    },
    /// The response to a request of the server.
    Answer {
        /// The id of that request.
        request_id: String,
        /// Whether the client accepted it.
        is_taken: bool,
    },
}

/// The reason why a message could not be decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Misunderstood {
    /// Invalid protobuf or JSON.
    #[error("malformed request: {0}")]
    Unreadable(String),
    /// A message type that is not supported.
    #[error("unsupported request type {0:?}: Rollcall implements only the Nacos naming service")]
    UnknownType(String),
    /// A required field is missing, or a field is invalid or too long.
    #[error("{0} is missing, invalid or longer than {max} bytes", max = limits::NAME_BYTES_MAX)]
    Bad(&'static str),
}

impl Misunderstood {
    /// The Nacos error code.
    pub fn code(&self) -> u16 {
        match self {
            Self::Unreadable(_) => 500,
            Self::UnknownType(_) => 302,
            Self::Bad(_) => 400,
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::protocol) struct Fields {
    pub(in crate::protocol) request_id: Option<String>,
    pub(in crate::protocol) namespace: Option<String>,
    pub(in crate::protocol) group_name: Option<String>,
    pub(in crate::protocol) service_name: Option<String>,
    pub(in crate::protocol) r#type: Option<String>,
    pub(in crate::protocol) instance: Option<Instance>,
    pub(in crate::protocol) instances: Option<Vec<Instance>>,
    pub(in crate::protocol) subscribe: Option<bool>,
    pub(in crate::protocol) clusters: Option<String>,
    pub(in crate::protocol) cluster: Option<String>,
    pub(in crate::protocol) healthy_only: Option<bool>,
    pub(in crate::protocol) page_no: Option<i64>,
    pub(in crate::protocol) page_size: Option<i64>,
    pub(in crate::protocol) result_code: Option<i64>,
    pub(in crate::protocol) labels: Option<BTreeMap<String, Option<String>>>,
    pub(in crate::protocol) client_version: Option<String>,
    pub(in crate::protocol) tenant: Option<String>,
    pub(in crate::protocol) ability_table: Option<IgnoredAny>,
}

impl Asked {
    /// Decodes a call.
    pub fn of(message: &[u8]) -> Result<Self, Misunderstood> {
        let (mut metadata, mut fields) = read(message)?;
        let kind = std::mem::take(&mut metadata.r#type);
        let request_id = fields.request_id.take().unwrap_or_default();
        let request = Request::of(&kind, fields)?;
        Ok(Self {
            request_id,
            token: metadata.headers.remove("accessToken"),
            request,
        })
    }
}

impl Request {
    fn of(kind: &str, mut fields: Fields) -> Result<Self, Misunderstood> {
        let word = fields.r#type.take().unwrap_or_default();
        Ok(match kind {
            "ServerCheckRequest" => Self::ServerCheck,
            "HealthCheckRequest" => Self::HealthCheck,
            "InstanceRequest" => {
                let instance = match word.as_str() {
                    "registerInstance" => Some(fields.instance.take()),
                    "deregisterInstance" => None,
                    _ => return Err(Misunderstood::Bad("type")),
                };
                let instance = instance.map(|it| it.ok_or(Misunderstood::Bad("instance")));
                Self::Publish {
                    instances: instance.transpose()?.into_iter().collect(),
                    service: fields.service()?,
                    word,
                    is_batch: false,
                }
            }
            "PersistentInstanceRequest" => {
                let instance = fields.instance.take();
                let instance = instance.ok_or(Misunderstood::Bad("instance"))?;
                Self::Persist {
                    persistent: Persistent {
                        instance: Instance {
                            ephemeral: false,
                            ..instance
                        },
                        service: fields.service()?,
                    },
                    is_over: word == "deregisterInstance",
                    word,
                }
            }
            "BatchInstanceRequest" => Self::Publish {
                instances: fields.instances.take().unwrap_or_default(),
                service: fields.service()?,
                word,
                is_batch: true,
            },
            "SubscribeServiceRequest" => Self::Subscribe {
                subscribes: fields.subscribe.unwrap_or(true),
                clusters: named("clusters", fields.clusters.take())?,
                service: fields.service()?,
            },
            "ServiceQueryRequest" => Self::Query {
                only_healthy: fields.healthy_only.unwrap_or(false),
                clusters: named("cluster", fields.cluster.take())?,
                service: fields.service()?,
            },
            "ServiceListRequest" => Self::List {
                page: fields.page(),
                group: fields.group()?,
            },
            "ConfigQueryRequest" => Self::Configuration(Configuration::Query),
            "ConfigBatchListenRequest" => Self::Configuration(Configuration::Listen),
            "ConfigPublishRequest" => Self::Configuration(Configuration::Publish),
            "ConfigRemoveRequest" => Self::Configuration(Configuration::Remove),
            other => return Err(Misunderstood::UnknownType(other.to_owned())),
        })
    }
}

impl Said {
    /// Decodes a message from a client's stream.
    pub fn of(message: &[u8]) -> Result<Self, Misunderstood> {
        let (Metadata { r#type: kind, .. }, fields) = read(message)?;
        if kind == "ConnectionSetupRequest" {
            let mut labels = fields.labels.unwrap_or_default();
            let app = labels.remove("AppName").flatten();
            let app = app.filter(|app| app != "-" && app != "unknown");
            let tenant = ("tenant".to_owned(), fields.tenant);
            let labels = labels.into_iter().chain([tenant]);
            let labels = labels.filter_map(|(name, value)| Some((name, value?)));
            let fits = |(name, value): &(String, String)| {
                !value.is_empty() && name.len() + value.len() <= limits::NACOS_LABEL_BYTES_MAX
            };
            return Ok(Self::Setup {
                app: named("AppName", app)?,
                client_version: named("clientVersion", fields.client_version)?,
                labels: labels.filter(fits).take(limits::NACOS_LABELS_MAX).collect(),
                asks_abilities: fields.ability_table.is_some(),
            });
        }
        if kind.ends_with("Response") {
            return Ok(Self::Answer {
                request_id: fields.request_id.unwrap_or_default(),
                // Some clients send `success=false` for a push that they accepted.
                is_taken: fields.result_code.is_none_or(|code| code == 200),
            });
        }
        Err(Misunderstood::UnknownType(kind))
    }
}

impl Fields {
    /// Some clients send the name as `group@@name`.
    pub(in crate::protocol) fn service(mut self) -> Result<Service, Misunderstood> {
        let mut name = named("serviceName", self.service_name.take())?;
        if let Some((group, rest)) = name.split_once(GROUPED) {
            self.group_name = Some(group.to_owned());
            name = rest.to_owned();
        }
        match name.trim() {
            "" => Err(Misunderstood::Bad("serviceName")),
            _ => Ok(Service {
                name,
                ..self.group()?
            }),
        }
    }

    pub(in crate::protocol) fn page(&self) -> Page {
        let number = |said: Option<i64>, default| {
            let number = said.and_then(|number| usize::try_from(number).ok());
            number.filter(|&number| number > 0).unwrap_or(default)
        };
        Page {
            number: number(self.page_no, 1),
            size: number(self.page_size, PAGE_SIZE),
        }
    }

    pub(in crate::protocol) fn group(self) -> Result<Service, Misunderstood> {
        Ok(Service {
            namespace: named("namespace", self.namespace)?,
            group: named("groupName", self.group_name)?,
            name: String::new(),
        })
    }
}

fn named(field: &'static str, text: Option<String>) -> Result<String, Misunderstood> {
    let text = text.unwrap_or_default();
    if text.len() > limits::NAME_BYTES_MAX {
        Err(Misunderstood::Bad(field))
    } else {
        Ok(text)
    }
}

fn read(message: &[u8]) -> Result<(Metadata, Fields), Misunderstood> {
    let unreadable = |error: &dyn fmt::Display| Misunderstood::Unreadable(error.to_string());
    let payload = Payload::decode(message).map_err(|error| unreadable(&error))?;
    let body = payload.body.unwrap_or_default().value;
    let fields = if body.is_empty() {
        Fields::default()
    } else {
        serde_json::from_slice(&body).map_err(|error| unreadable(&error))?
    };
    Ok((payload.metadata.unwrap_or_default(), fields))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId, Interner};
    use crate::protocol::nacos::payload::Message;
    use crate::support::tables::Seed;

    fn message(kind: &str, json: &str) -> Vec<u8> {
        let message = Message::new(kind, json.as_bytes(), bytes::Bytes::new());
        message.own.to_vec()
    }

    fn asked(kind: &str, json: &str) -> Result<Asked, Misunderstood> {
        Asked::of(&message(kind, json))
    }

    #[test]
    fn what_is_left_out_is_as_usual() {
        let json = r#"{"requestId":null,"serviceName":"shop","subscribe":true,"unknown":[{}]}"#;

        let asked = asked("SubscribeServiceRequest", json).expect("a request");

        let Request::Subscribe {
            service,
            clusters,
            subscribes: true,
        } = asked.request
        else {
            panic!("{asked:?}")
        };
        assert_eq!((asked.request_id.as_str(), clusters.as_str()), ("", ""));
        let mut names = Interner::new(Seed(1));
        let usual = DataInfoId::new("shop", DEFAULT_INSTANCE_ID, DEFAULT_GROUP);
        assert_eq!(service.data_info_id(&mut names), usual);
        let public = Service {
            namespace: "public".to_owned(),
            ..service
        };
        assert_eq!(public.data_info_id(&mut names), usual);
    }

    #[test]
    fn an_instance_that_goes_leaves_nothing_whatever_it_names() {
        let json =
            r#"{"serviceName":"shop","type":"deregisterInstance","instance":{"ip":"a","port":1}}"#;

        let asked = asked("InstanceRequest", json).expect("a request");

        let Request::Publish {
            instances, word, ..
        } = asked.request
        else {
            panic!("{asked:?}")
        };
        assert!(instances.is_empty());
        assert_eq!(word, "deregisterInstance");
    }

    #[test]
    fn each_fault_has_the_number_that_clients_know() {
        let long = format!(r#"{{"serviceName":"{}"}}"#, "x".repeat(2_000));
        let faults = [
            ("ServiceQueryRequest", "{", 500),
            ("ServiceQueryRequest", r#"{"serviceName":1}"#, 500),
            ("ServiceQueryRequest", "{}", 400),
            ("ServiceQueryRequest", long.as_str(), 400),
            ("InstanceRequest", r#"{"serviceName":"a"}"#, 400),
            ("LockOperationRequest", "{}", 302),
            ("", "", 302),
        ];

        for (kind, json, code) in faults {
            let fault = asked(kind, json).expect_err(json);
            assert_eq!(fault.code(), code, "{fault}");
        }
        assert_eq!(Asked::of(b"\xff\xff").expect_err("no message").code(), 500);
    }

    #[test]
    fn every_truncation_is_an_error_or_another_request_and_never_a_panic() {
        let json = r#"{"serviceName":"shop","instances":[{"ip":"a","port":1,"metadata":{"a":1}}]}"#;
        let whole = message("BatchInstanceRequest", json);

        for end in 0..whole.len() {
            assert!(Asked::of(&whole[..end]).is_err(), "{end}");
        }
        assert!(Asked::of(&whole).is_ok());
    }

    #[test]
    fn a_page_beyond_the_end_is_empty() {
        let list = [1, 2, 3];
        let page = |number, size| Page { number, size }.of(&list);

        assert_eq!(page(1, 2), [1, 2]);
        assert_eq!(page(2, 2), [3]);
        assert_eq!(page(3, 2), [0; 0]);
        assert_eq!(page(1, usize::MAX), list);
        assert_eq!(page(usize::MAX, usize::MAX), [0; 0]);
    }

    #[test]
    fn a_client_says_who_it_is_and_some_of_its_labels() {
        let long = "x".repeat(limits::NACOS_LABEL_BYTES_MAX);
        let json = format!(
            r#"{{"clientVersion":"v1","tenant":"dev","abilityTable":{{"lock":true}},"labels":{{"AppName":"shop","source":"sdk","a":null,"b":"{long}"}}}}"#
        );

        let said = Said::of(&message("ConnectionSetupRequest", &json));

        let expected = Said::Setup {
            app: "shop".to_owned(),
            client_version: "v1".to_owned(),
            labels: [("source", "sdk"), ("tenant", "dev")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
            asks_abilities: true,
        };
        assert_eq!(said, Ok(expected));
    }

    #[test]
    fn a_client_that_took_a_push_is_believed_by_its_code_alone() {
        let took = r#"{"requestId":"7","resultCode":200,"success":false}"#;

        let said = Said::of(&message("NotifySubscriberResponse", took));

        let request_id = "7".to_owned();
        let is_taken = true;
        assert_eq!(
            said,
            Ok(Said::Answer {
                request_id,
                is_taken
            })
        );
    }
}
