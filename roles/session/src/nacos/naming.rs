//! The Nacos naming service: its state, and its HTTP routes for instances and for logging in, in
//! all versions of the API. `naming/grpc.rs` has its gRPC calls.

mod endpoints;
mod grpc;
mod instance_reads;
mod instance_writes;
mod metadata_batches;
mod polls;

use std::cell::Cell;
use std::ops::Deref;
use std::rc::Rc;

use hyper::header::{AUTHORIZATION, HeaderValue};
use rollcall_base::http::{powershell, reply};
use rollcall_core::access::{Caller, Grant};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{AdminRole, Permission};
use rollcall_meta_core::{MetaState, nacos_switches};
use rollcall_protocol::http::parameters::decode_segment;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::switches::NacosSwitch;
use rollcall_protocol::nacos::{InstanceFilter, NacosService, service_info};
use rollcall_protocol::refusal::Refusal;
use serde_json::json;

use super::http::{RoutedRequest, malformed};
use super::route_table::Route;
use super::versions::{self, ApiVersion, NacosHttpResult};
use crate::gateway::{Endpoints, Gateway};
use crate::shared::SharedParts;
use NamingOperation::{
    Deregister, Get, Heartbeat, List, LogIn, Register, RemoveMetadata, SetHealth, SetMetadata,
    Statuses, Update,
};
pub(super) use endpoints::ListReader;
use polls::Pollers;

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NamingOperation {
    Get,
    Register,
    Update,
    Deregister,
    Heartbeat,
    List,
    Statuses,
    SetMetadata,
    RemoveMetadata,
    SetHealth,
    LogIn,
}

const INSTANCE: &str = "/nacos/v1/ns/instance";
const INSTANCE_V2: &str = "/nacos/v2/ns/instance";
const INSTANCE_V3: &str = "/nacos/v3/client/ns/instance";
const INSTANCE_ADMIN: &str = "/nacos/v3/admin/ns/instance";
const METADATA: &str = "/nacos/v1/ns/instance/metadata/batch";
const METADATA_V2: &str = "/nacos/v2/ns/instance/metadata/batch";
const METADATA_ADMIN: &str = "/nacos/v3/admin/ns/instance/metadata/batch";

pub(super) static ROUTES: &[Route<NamingOperation>] = &[
    Route::new("GET", INSTANCE, Get),
    Route::new("POST", INSTANCE, Register),
    Route::new("PUT", INSTANCE, Update),
    Route::new("PATCH", INSTANCE, Update),
    Route::new("DELETE", INSTANCE, Deregister),
    Route::new("GET", INSTANCE_V2, Get),
    Route::new("POST", INSTANCE_V2, Register),
    Route::new("PUT", INSTANCE_V2, Update),
    Route::new("PATCH", INSTANCE_V2, Update),
    Route::new("DELETE", INSTANCE_V2, Deregister),
    Route::new("GET", INSTANCE_V3, Get),
    Route::new("POST", INSTANCE_V3, Register),
    Route::new("PUT", INSTANCE_V3, Update),
    Route::new("PATCH", INSTANCE_V3, Update),
    Route::new("DELETE", INSTANCE_V3, Deregister),
    Route::new("GET", INSTANCE_ADMIN, Get),
    Route::new("POST", INSTANCE_ADMIN, Register),
    Route::new("PUT", INSTANCE_ADMIN, Update),
    Route::new("DELETE", INSTANCE_ADMIN, Deregister),
    Route::new("PUT", "/nacos/v3/admin/ns/instance/partial", Update),
    Route::new("PUT", "/nacos/v3/console/ns/instance", Update),
    Route::new("PUT", "/nacos/v1/ns/instance/beat", Heartbeat),
    Route::new("PUT", "/nacos/v2/ns/instance/beat", Heartbeat),
    Route::new("PUT", "/nacos/v3/client/ns/instance/beat", Heartbeat),
    Route::new("GET", "/nacos/v1/ns/instance/statuses", Statuses),
    Route::new("GET", "/nacos/v2/ns/instance/statuses/*", Statuses),
    Route::new("GET", "/nacos/v1/ns/instance/list", List),
    Route::new("GET", "/nacos/v2/ns/instance/list", List),
    Route::new("GET", "/nacos/v3/client/ns/instance/list", List),
    Route::new("PUT", METADATA, SetMetadata),
    Route::new("DELETE", METADATA, RemoveMetadata),
    Route::new("PUT", METADATA_V2, SetMetadata),
    Route::new("DELETE", METADATA_V2, RemoveMetadata),
    Route::new("PUT", METADATA_ADMIN, SetMetadata),
    Route::new("DELETE", METADATA_ADMIN, RemoveMetadata),
    Route::new("PUT", "/nacos/v1/ns/health/instance", SetHealth),
    Route::new("PUT", "/nacos/v2/ns/health/instance", SetHealth),
    Route::new("PUT", "/nacos/v2/ns/health", SetHealth),
    Route::new("PUT", "/nacos/v3/client/ns/health/instance", SetHealth),
    Route::new("PUT", "/nacos/v3/admin/ns/health/instance", SetHealth),
    Route::new("POST", "/nacos/v1/auth/login", LogIn),
    Route::new("POST", "/nacos/v1/auth/users/login", LogIn),
    Route::new("POST", "/nacos/v3/auth/user/login", LogIn),
];

/// Serves the naming requests of one core.
pub(super) struct NamingHandler {
    gateway: Rc<Gateway>,
    shared: SharedParts,
    /// Whether registrations are checked as Nacos checks them.
    checks_names: Cell<bool>,
    /// The switch `lightBeatEnabled`.
    is_light_beat_enabled: Cell<bool>,
    pollers: Pollers,
}

impl NamingHandler {
    pub(super) fn new(shared: SharedParts) -> Self {
        Self {
            gateway: Rc::clone(&shared.gateway),
            shared,
            checks_names: Cell::default(),
            is_light_beat_enabled: Cell::new(true),
            pollers: Pollers::default(),
        }
    }

    pub(super) fn set_checks_names(&self, checks_names: bool) {
        self.checks_names.set(checks_names);
    }

    /// Reads the Nacos switches that affect naming requests.
    pub(super) fn load_switches(&self, settings: &MetaState) {
        self.is_light_beat_enabled.set(nacos_switches::is_on(settings, NacosSwitch::LightBeat));
    }

    pub(super) async fn on_request(
        &self,
        operation: NamingOperation,
        routed: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let (call, request) = (routed.call, &routed.form_request());
        let endpoints = Endpoints::of(routed.http);
        let is_v3 = call.version() == ApiVersion::V3;
        let result = match operation {
            Register if is_v3 && request.form.boolean("heartBeat") == Ok(Some(true)) => {
                return self.respond_to_heartbeat(routed).await;
            }
            Heartbeat => return self.respond_to_heartbeat(routed).await,
            Register => self.register(request).await.map(|()| NacosHttpResult::ok())?,
            Update => self.update(request).await.map(|()| NacosHttpResult::ok())?,
            Deregister => self.deregister(request).await.map(|()| NacosHttpResult::ok())?,
            Get => self.get_instance(call, request, endpoints).await?,
            // Nacos 3 clients get the instances without the service around them.
            List if is_v3 => {
                let list = self.list_instances(request, endpoints).await?.body;
                NacosHttpResult::json(list.slice_ref(service_info::hosts(&list).unwrap_or(&list)))
            }
            List if powershell::is_from_powershell(&routed.http.head.headers) => {
                let list = self.list_instances(request, endpoints).await?.body;
                NacosHttpResult::json(service_info::without_all_ips(&list))
            }
            List => self.list_instances(request, endpoints).await?,
            Statuses => self.list_statuses(request.caller, &key_of(routed)?).await?,
            SetMetadata => self.edit_metadata(request, Some).await?,
            RemoveMetadata => self.edit_metadata(request, |_| None).await?,
            SetHealth => self.set_health(request).await?,
            LogIn => return self.log_in(routed),
        };
        Ok(routed.respond(result))
    }

    pub(super) async fn respond_to_heartbeat(
        &self,
        routed: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let result = self.on_heartbeat(&routed.form_request()).await?;
        self.gateway.refuse_if_moving()?;
        Ok(match routed.call.version() {
            ApiVersion::V3 => versions::v3_heartbeat_response(&result),
            // The v2 API has no envelope here.
            _ => reply::typed(reply::JSON, result.body),
        })
    }

    /// Clients that have a user name and a password request a token first.
    fn log_in(&self, request: &RoutedRequest<'_>) -> Result<HttpResponse, Refusal> {
        let name = request.form.value("username").unwrap_or_default();
        let password = self.shared.auth.form_password(request.form).unwrap_or_default();
        let (token, lifetime) = self.shared.auth.log_in(request.caller.peer, name, password)?;
        let role = self.shared.auth.guard.borrow().keys().find(name).map(|it| it.power());
        let mut response = reply::json(&json!({
            "accessToken": token,
            "tokenTtl": lifetime.as_secs(),
            "globalAdmin": role == Some(AdminRole::Administer),
            "username": name,
        }));
        let header = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok();
        let headers = response.headers_mut();
        headers.extend(header.map(|it| (AUTHORIZATION, it)));
        Ok(response)
    }

    fn id_of(&self, service: &NacosService<impl Deref<Target = str>>) -> DataInfoId {
        service.data_info_id(&mut self.gateway.names.borrow_mut())
    }

    fn instance_filter(
        &self,
        clusters: &str,
        only_healthy: bool,
        is_grouped: bool,
    ) -> InstanceFilter {
        InstanceFilter {
            clusters: self.gateway.names.borrow_mut().intern(clusters),
            only_healthy,
            is_grouped,
        }
    }

    fn authorize(
        &self,
        caller: &Caller,
        permission: Permission,
        service: &NacosService<impl Deref<Target = str>>,
    ) -> Result<Grant, Refusal> {
        self.shared.auth.authorize(caller, permission, &self.id_of(service))
    }
}

/// The service of a request for statuses: a parameter in v1, and the last segment of the path in v2.
fn key_of(request: &RoutedRequest<'_>) -> Result<String, Refusal> {
    if request.call.version() == ApiVersion::V1 {
        let key = request.form.value("key").map(str::to_owned);
        return key.ok_or_else(|| malformed("parameter key is missing"));
    }
    let segment = request.path.rsplit('/').next().unwrap_or_default();
    decode_segment(segment).map_err(|reason| malformed(format!("the key {reason}")))
}
