//! Encodes the response to a gRPC call that has failed.

use serde_json::json;

use super::GrpcMessage;
use super::ai::AiCall;
use super::config_store::response::ConfigResponseKind;
use super::fuzzy_watch::WatchKind;
use super::request::NacosRequest;
use super::response::failure;

/// The type of a call, which determines the type of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallType {
    /// A health check or a server check.
    Check,
    /// The registration or deregistration of one instance.
    Instance,
    /// The registration of a batch.
    BatchInstance,
    /// The start or the end of a subscription.
    Subscribe,
    /// A query for the instances of a service.
    Query,
    /// A query for the names of services.
    ServiceList,
    /// A call of the configuration service.
    Config(ConfigResponseKind),
    /// A call of the AI registry.
    Ai(AiCall),
    /// A fuzzy watch.
    Watch(WatchKind),
    /// A call that Rollcall does not implement, or whose type cannot be read.
    Unknown,
}

/// The form of a failed response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureForm {
    /// The general type `ErrorResponse`.
    ErrorResponse,
    /// The response type of the call.
    Typed,
    /// The same. In place of a list, it has a service without a name that never needs a refresh.
    TypedWithoutRefresh,
}

/// A failure as a client receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The form of the response.
    pub form: FailureForm,
    /// The Nacos error code.
    pub code: u16,
}

impl CallType {
    /// The type of a decoded call.
    pub fn of(request: &NacosRequest<'_>) -> Self {
        match request {
            NacosRequest::ServerCheck | NacosRequest::HealthCheck => Self::Check,
            NacosRequest::Publish { is_batch: true, .. } => Self::BatchInstance,
            NacosRequest::Publish { .. } | NacosRequest::Persist { .. } => Self::Instance,
            NacosRequest::Subscribe { .. } => Self::Subscribe,
            NacosRequest::Query { .. } => Self::Query,
            NacosRequest::List { .. } => Self::ServiceList,
            NacosRequest::Ai(call, _) => Self::Ai(*call),
            NacosRequest::Watch(request) => Self::Watch(request.kind),
            NacosRequest::Configuration(it) => Self::Config(ConfigResponseKind::of(&it.action)),
        }
    }

    /// The type of a call whose body is not decoded.
    #[inline]
    pub(super) fn named(request_type: &[u8]) -> Self {
        match request_type {
            b"ServerCheckRequest" | b"HealthCheckRequest" => Self::Check,
            b"InstanceRequest" | b"PersistentInstanceRequest" => Self::Instance,
            b"BatchInstanceRequest" => Self::BatchInstance,
            b"SubscribeServiceRequest" => Self::Subscribe,
            b"ServiceQueryRequest" => Self::Query,
            b"ServiceListRequest" => Self::ServiceList,
            b"ConfigQueryRequest" => Self::Config(ConfigResponseKind::Query),
            b"ConfigPublishRequest" => Self::Config(ConfigResponseKind::Publish),
            b"ConfigRemoveRequest" => Self::Config(ConfigResponseKind::Remove),
            b"ConfigBatchListenRequest" => Self::Config(ConfigResponseKind::Listen),
            b"NamingFuzzyWatchRequest" => Self::Watch(WatchKind::Service),
            b"ConfigFuzzyWatchRequest" => Self::Watch(WatchKind::Config),
            other => AiCall::named(other).map_or(Self::Unknown, Self::Ai),
        }
    }
}

impl Failure {
    /// Encodes the response to a call. It never has a list of instances, which an SDK might store.
    pub fn encode(self, call: CallType, request_id: &str, message: &str) -> GrpcMessage {
        let no_list = match self.form {
            FailureForm::TypedWithoutRefresh => json!({"serviceInfo": {"cacheMillis": i64::MAX}}),
            FailureForm::ErrorResponse | FailureForm::Typed => json!({}),
        };
        let (kind, fields) = match (self.form, call) {
            (FailureForm::ErrorResponse, _) | (_, CallType::Check | CallType::Unknown) => {
                ("ErrorResponse", json!({}))
            }
            (_, CallType::Config(kind)) => return kind.failed(request_id, self.code, message),
            (_, CallType::Ai(call)) => (call.response_type(), json!({})),
            (_, CallType::Watch(kind)) => (kind.response_type(), json!({})),
            (_, CallType::Instance) => ("InstanceResponse", json!({})),
            (_, CallType::BatchInstance) => ("BatchInstanceResponse", json!({})),
            (_, CallType::Subscribe) => ("SubscribeServiceResponse", no_list),
            (_, CallType::Query) => ("QueryServiceResponse", no_list),
            // The Python and Rust SDKs cannot read the error without these fields.
            (_, CallType::ServiceList) => {
                ("ServiceListResponse", json!({"count": 0, "serviceNames": []}))
            }
        };
        failure(kind, request_id, self.code, message, &fields)
    }
}
