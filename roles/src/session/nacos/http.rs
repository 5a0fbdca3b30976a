//! The handlers of the Nacos HTTP naming API, written against its v1 paths under `/nacos/v1/ns`.

use std::net::SocketAddr;
use std::rc::Rc;

use bytes::Bytes;
use hyper::StatusCode;
use rollcall_core::auth::Permission;
use rollcall_core::limits;
use rollcall_core::protocol::nacos::form::NacosHeartbeat;
use rollcall_core::protocol::nacos::request::{NacosRequestError, ServicePage};
use rollcall_core::protocol::nacos::{
    Form, Instance, NacosService, PUBLIC_NAMESPACE, PersistentInstance, ServiceSettings,
    service_info,
};
use rollcall_io::http::{HttpRequest, HttpResponse, RequestHead};
use serde_json::json;

use crate::runtime::messages::ForwardedRequest;
use crate::session::gateway::{Endpoints, HttpError, access};

use super::home::ForwardedResponse;
use super::versions::{HEARTBEAT_UNKNOWN, INSTANCE_LIST, NacosHttpCall, NacosHttpResult};
use super::{Nacos, service_settings};

const INSTANCE: &str = "/nacos/v1/ns/instance";
const SERVICE: &str = "/nacos/v1/ns/service";
/// The namespace list. Clients may use any namespace, so it shows only the default one.
const NAMESPACES: &str = r#"{"code":200,"message":null,"data":[{"namespace":"","namespaceShowName":"public","quota":0,"configCount":0,"type":0}]}"#;
/// The heartbeat interval reported to clients, in milliseconds.
const HEARTBEAT_INTERVAL_MS: u32 = 5_000;
/// The token lifetime reported to clients, in seconds.
const TOKEN_TTL_S: u32 = 18_000;
/// The code for an accepted heartbeat.
const HEARTBEAT_ACCEPTED: u32 = 10_200;

fn bad_request(reason: String) -> HttpError {
    HttpError(StatusCode::BAD_REQUEST, reason)
}

fn internal_error(reason: String) -> HttpError {
    HttpError(StatusCode::INTERNAL_SERVER_ERROR, reason)
}

impl From<HttpError> for NacosHttpResult {
    fn from(refused: HttpError) -> Self {
        ForwardedResponse::from(refused).into()
    }
}

impl From<HttpError> for ForwardedResponse {
    fn from(HttpError(status, text): HttpError) -> Self {
        Self {
            status: status.as_u16(),
            is_json: false,
            text,
        }
    }
}

impl From<ForwardedResponse> for NacosHttpResult {
    fn from(response: ForwardedResponse) -> Self {
        let status = StatusCode::from_u16(response.status);
        Self {
            status: status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
            is_json: response.is_json,
            body: response.text.into(),
        }
    }
}

fn json(body: impl Into<Bytes>) -> NacosHttpResult {
    NacosHttpResult {
        status: StatusCode::OK,
        is_json: true,
        body: body.into(),
    }
}

impl Nacos {
    /// Handles a write to an instance on its home node, or here if that node does not respond.
    async fn write_at_home(
        self: &Rc<Self>,
        write: &ForwardedRequest,
        endpoints: Endpoints,
    ) -> ForwardedResponse {
        let instance = NacosHeartbeat::from_form(&write.form)
            .ok()
            .map(|beat| beat.instance);
        if let Some(home) = instance.and_then(|instance| self.home_of(&instance))
            && let Some(reply) = self.forward(home, write).await
        {
            return reply;
        }
        self.write_instance(write, endpoints).await
    }

    /// Handles a write to an instance on this node.
    pub(super) async fn write_instance(
        self: &Rc<Self>,
        write: &ForwardedRequest,
        endpoints: Endpoints,
    ) -> ForwardedResponse {
        let instance = NacosHeartbeat::from_form(&write.form)
            .ok()
            .map(|beat| beat.instance);
        let principal = access::principal_of(&write.form);
        if instance.is_some_and(|it| !self.may_change_address(&it, principal)) {
            let reason = "this address was registered with a different access key".to_owned();
            return HttpError(StatusCode::FORBIDDEN, reason).into();
        }
        let result = self.try_write_instance(write, endpoints).await;
        result.unwrap_or_else(ForwardedResponse::from)
    }

    async fn try_write_instance(
        self: &Rc<Self>,
        write: &ForwardedRequest,
        endpoints: Endpoints,
    ) -> Result<ForwardedResponse, HttpError> {
        let form = &write.form;
        let principal = access::principal_of(form);
        let service = NacosService::from_form(form)?;
        self.authorize(form, Permission::Publish, &service)?;
        let is_false = |text: &str| text.eq_ignore_ascii_case("false");
        if form.value("ephemeral").is_some_and(is_false) {
            self.write_persistent(write, service).await?;
            return Ok(ok_response());
        }
        match (write.method.as_str(), write.endpoint.as_str()) {
            ("POST", "") => {
                let registered = self.register(endpoints, service, instance(form)?, principal);
                registered.await.map_err(internal_error)?;
            }
            ("PUT" | "PATCH", "") => {
                if !self
                    .update_instance(endpoints, service, form)
                    .await
                    .map_err(bad_request)?
                {
                    return Err(not_found());
                }
            }
            ("DELETE", "") => {
                let instance = instance(form)?;
                let removed = self.deregister(&service, &instance);
                removed.await.map_err(internal_error)?;
            }
            ("PUT", "/beat") => {
                let beat = NacosHeartbeat::from_form(form).map_err(bad_request)?;
                let is_known = self
                    .on_heartbeat(endpoints, service, beat, principal)
                    .await
                    .map_err(internal_error)?;
                let answer = json!({
                    "clientBeatInterval": HEARTBEAT_INTERVAL_MS,
                    "code": if is_known { HEARTBEAT_ACCEPTED } else { HEARTBEAT_UNKNOWN },
                    "lightBeatEnabled": true,
                });
                return Ok(ForwardedResponse {
                    status: 200,
                    is_json: true,
                    text: answer.to_string(),
                });
            }
            _ => return Err(unsupported()),
        }
        Ok(ok_response())
    }

    /// Handles a write to a persistent instance.
    async fn write_persistent(
        &self,
        write: &ForwardedRequest,
        service: NacosService,
    ) -> Result<(), HttpError> {
        let (method, form) = (write.method.as_str(), &write.form);
        let persistent = match method {
            "PUT" | "PATCH" => self
                .updated_persistent(service, form)
                .map_err(bad_request)?,
            _ => Some(PersistentInstance {
                instance: instance(form)?,
                service,
            }),
        };
        let persistent = persistent.ok_or_else(not_found)?;
        let stored = self.persist(&persistent, method == "DELETE", write.peer.ip());
        stored.await.map_err(internal_error)
    }
}

fn ok_response() -> ForwardedResponse {
    ForwardedResponse {
        status: 200,
        is_json: false,
        text: "ok".to_owned(),
    }
}

/// Renders an error in the format of the Nacos API version that the request uses.
pub(crate) fn error_response(head: &RequestHead, error: HttpError) -> HttpResponse {
    let call = NacosHttpCall::parse(head.method.as_str(), head.uri.path(), &Form::default());
    call.response(error.into())
}

impl Nacos {
    /// Handles a request to the Nacos HTTP API.
    pub(crate) async fn on_http_request(
        self: &Rc<Self>,
        form: Form,
        request: &HttpRequest,
    ) -> HttpResponse {
        let head = &request.head;
        let call = NacosHttpCall::parse(head.method.as_str(), head.uri.path(), &form);
        let endpoints = Endpoints::of(request);
        let answer = match call.path.strip_prefix(INSTANCE) {
            Some(suffix) if call.method != "GET" => {
                let write = ForwardedRequest {
                    method: call.method.clone(),
                    endpoint: suffix.to_owned(),
                    form,
                    peer: request.peer,
                };
                let written = self.write_at_home(&write, endpoints).await;
                let is_heartbeat = suffix == "/beat" && written.status == StatusCode::OK.as_u16();
                match self.gateway.check_staying() {
                    Err(refusal) if is_heartbeat => refusal.into(),
                    _ => written.into(),
                }
            }
            _ => {
                let result = self.route(&call, &form, endpoints).await;
                result.unwrap_or_else(NacosHttpResult::from)
            }
        };
        if answer.status.is_client_error() {
            self.gateway.count_refused();
        }
        call.response(answer)
    }

    /// Handles the requests that need no forwarding.
    async fn route(
        self: &Rc<Self>,
        call: &NacosHttpCall,
        form: &Form,
        endpoints: Endpoints,
    ) -> Result<NacosHttpResult, HttpError> {
        match (call.method.as_str(), call.path.as_str()) {
            ("GET", INSTANCE) => {
                let name = call.field_name("service", "serviceName");
                self.get_instance(name, form, endpoints).await
            }
            ("GET", INSTANCE_LIST) => {
                let port = form.value("udpPort").and_then(|port| port.parse().ok());
                let port = port.unwrap_or_default();
                self.check_poller_staying(SocketAddr::new(endpoints.peer.ip(), port))?;
                let service = self.list_instances(form, endpoints, port);
                Ok(json(service.await?))
            }
            ("GET", "/nacos/v1/ns/service/list") => {
                let group = NacosService::group_from_form(form)?;
                let names = self
                    .gateway
                    .list_services(&group)
                    .await
                    .map_err(internal_error)?;
                let page = ServicePage::from_form(form).slice(&names);
                let page_field = call.field_name("doms", "services");
                Ok(json(
                    json!({"count": names.len(), page_field: page}).to_string(),
                ))
            }
            (_, SERVICE) => self.on_settings_request(call, form, endpoints).await,
            ("PUT", "/nacos/v1/ns/cluster") => {
                self.on_settings_request(call, form, endpoints).await
            }
            // Sets the health of a persistent instance that has no health check.
            ("PUT", "/nacos/v1/ns/health/instance") => {
                let write = ForwardedRequest {
                    method: "PUT".to_owned(),
                    endpoint: String::new(),
                    form: form.clone().with("ephemeral", "false"),
                    peer: endpoints.peer,
                };
                Ok(self.write_instance(&write, endpoints).await.into())
            }
            ("GET", "/nacos/serverlist") => self.on_server_list_request(endpoints.local).await,
            ("GET", "/nacos/v1/console/namespaces") => Ok(json(NAMESPACES)),
            // Clients configured with a user name and a password request a token first.
            ("POST", "/nacos/v1/auth/login" | "/nacos/v1/auth/users/login") => {
                let token = json!({
                    "accessToken": self.log_in(form)?,
                    "tokenTtl": TOKEN_TTL_S,
                    "globalAdmin": false,
                    "username": form.value("username").unwrap_or_default(),
                });
                Ok(json(token.to_string()))
            }
            ("GET", "/nacos/v1/ns/operator/metrics") => self.on_status_request().await,
            ("GET", "/nacos/v1/console/health/readiness") => self.on_readiness_request().await,
            ("GET", "/nacos/v1/console/health/liveness") => Ok(NacosHttpResult {
                is_json: false,
                ..json("OK")
            }),
            _ => Err(unsupported()),
        }
    }

    /// Reads, changes or deletes the settings of a service.
    async fn on_settings_request(
        self: &Rc<Self>,
        call: &NacosHttpCall,
        form: &Form,
        endpoints: Endpoints,
    ) -> Result<NacosHttpResult, HttpError> {
        let service = NacosService::from_form(form)?;
        self.authorize(form, Permission::Publish, &service)?;
        let stored_settings = self.settings_of(&service);
        let has_hosts = || async {
            let list = self
                .list_instances(&form.clone().with("clusterName", ""), endpoints, 0)
                .await?;
            Ok::<_, HttpError>(service_info::has_hosts(&list))
        };
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let value = match call.method.as_str() {
            "GET" => {
                if stored_settings.is_none() && !has_hosts().await? {
                    return Err(HttpError(
                        StatusCode::NOT_FOUND,
                        "service not found".to_owned(),
                    ));
                }
                let stored_settings = stored_settings.unwrap_or_default();
                let body = json!({
                    call.field_name("name", "serviceName"): id.data_id(),
                    "groupName": id.group(),
                    call.field_name("namespaceId", "namespace"): form.value("namespaceId").unwrap_or(PUBLIC_NAMESPACE),
                    "protectThreshold": stored_settings.protect_threshold,
                    "metadata": stored_settings.metadata,
                    "selector": {"type": "none"},
                });
                return Ok(json(body.to_string()));
            }
            "DELETE" if has_hosts().await? => {
                return Err(bad_request(
                    "the service still has instances; deregister them first".to_owned(),
                ));
            }
            "DELETE" => None,
            _ => Some(
                service_settings::apply_form(stored_settings.unwrap_or_default(), form)
                    .map_err(bad_request)?,
            ),
        };
        let value = value.map(|settings| settings.value());
        let stored = self.store(ServiceSettings::id(&id), value, endpoints.peer.ip());
        stored.await.map_err(internal_error)?;
        Ok(ok_response().into())
    }

    /// The instance list of a service, as JSON.
    async fn list_instances(
        self: &Rc<Self>,
        form: &Form,
        endpoints: Endpoints,
        port: u16,
    ) -> Result<Bytes, HttpError> {
        let service = NacosService::from_form(form)?;
        self.authorize(form, Permission::Subscribe, &service)?;
        let is_true = |text: &str| text.eq_ignore_ascii_case("true");
        let clusters = form.value("clusters").or(form.value("clusterName"));
        let clusters = clusters.unwrap_or_default();
        if clusters.len() > limits::NAME_BYTES_MAX {
            return Err(NacosRequestError::InvalidField("clusters").into());
        }
        let only_healthy = form.value("healthyOnly").is_some_and(is_true);
        let filter = self.instance_filter(clusters, only_healthy, true);
        let list = self.poll(endpoints, port, &service, filter).await;
        Ok(service_info::standalone(&list.map_err(internal_error)?))
    }

    /// One instance of a service. `name` is the JSON field for the service name.
    async fn get_instance(
        self: &Rc<Self>,
        name: &str,
        form: &Form,
        endpoints: Endpoints,
    ) -> Result<NacosHttpResult, HttpError> {
        let requested = instance(form)?;
        let service = self.list_instances(form, endpoints, 0).await?;
        let host = service_info::find_host(&service, &requested).ok_or_else(not_found)?;
        let body = json!({
            name: host.service_name,
            "ip": host.ip,
            "port": host.port,
            "clusterName": host.cluster_name,
            "weight": host.weight,
            "healthy": host.healthy,
            "instanceId": host.instance_id,
            "metadata": host.metadata,
        });
        Ok(json(body.to_string()))
    }
}

fn unsupported() -> HttpError {
    let reason = "unsupported request: Rollcall implements only the Nacos naming API, under /nacos/v1/ns, /nacos/v2/ns and /nacos/v3/client/ns";
    HttpError(StatusCode::NOT_FOUND, reason.to_owned())
}

fn instance(form: &Form) -> Result<Instance, HttpError> {
    Instance::from_form(form).map_err(bad_request)
}

fn not_found() -> HttpError {
    let reason = "instance not found; note that an instance registered over gRPC can be changed only on its own connection";
    HttpError(StatusCode::NOT_FOUND, reason.to_owned())
}
