//! Maps the gRPC calls of Nacos clients onto the gateway.

use std::rc::Rc;

use hyper::HeaderMap;
use rollcall_base::config::redaction::{redact, redact_echo};
use rollcall_core::auth::Permission;
use rollcall_core::gateway::stored::StoredChange;
use rollcall_core::gateway::{Caller, ListCallKind, Protocol, Refusal, RefusalKind};
use rollcall_core::model::names::RegisterId;
use rollcall_core::protocol::nacos::request::{NacosCall, NacosRequest as Call};
use rollcall_core::protocol::nacos::response::NacosResponse;
use rollcall_core::protocol::nacos::{GrpcMessage, Instance, NacosService, PersistentInstance};

use crate::gateway::GatewayConnection;
use crate::gateway::requests::accepted;

use super::Nacos;
use super::setup::await_admission;

/// The most characters of a request that are logged for a traced client.
const TRACED_CHARS: usize = 1_000;
/// The Nacos error code for a call on a connection that is not set up. The client then reconnects.
const UNREGISTERED: u16 = 301;

impl Nacos {
    /// Handles a call. A malformed one gets an error response.
    pub(super) async fn on_call(
        self: &Rc<Self>,
        connection: &Rc<GatewayConnection>,
        message: &[u8],
    ) -> GrpcMessage {
        let refuse = |code: u16, refusal: Refusal| {
            self.gateway
                .refuse(Protocol::NacosGrpc, connection.peer, &refusal);
            let message = redact_echo(&refusal.message);
            NacosResponse::Refused { code, message }
        };
        let NacosCall {
            request_id,
            credentials,
            request,
        } = match NacosCall::decode(message) {
            Ok(call) => call,
            Err(error) => return refuse(error.code(), error.into()).encode(""),
        };
        self.trace(connection, &request);
        if request != Call::ServerCheck && !await_admission(connection, message.len()).await {
            let reason = "connection is unregistered: it has no stream with an accepted setup request; a proxy must keep the calls of a client on one connection";
            let refusal = Refusal::new(RefusalKind::Malformed, reason);
            return refuse(UNREGISTERED, refusal).encode(&request_id);
        }
        let caller = self.gateway.authenticate_call(connection, &credentials);
        let response = self.dispatch_call(connection, &caller, request, &request_id);
        let refused = |refusal: Refusal| refuse(error_code(refusal.kind), refusal);
        let response = response.await;
        response.unwrap_or_else(|refusal| refused(refusal).encode(&request_id))
    }

    async fn dispatch_call(
        self: &Rc<Self>,
        connection: &Rc<GatewayConnection>,
        caller: &Caller,
        request: Call,
        request_id: &str,
    ) -> Result<GrpcMessage, Refusal> {
        let response = match request {
            Call::ServerCheck => NacosResponse::ServerCheck(connection.name.clone()),
            Call::HealthCheck => NacosResponse::HealthCheck,
            Call::Publish {
                service,
                instances,
                operation,
                is_batch,
            } => {
                let grant = self.authorize(caller, Permission::Publish, &service)?;
                self.check_registration(&service, &instances, !is_batch)?;
                self.publish(connection, grant, instances).await?;
                NacosResponse::Published {
                    operation,
                    is_batch,
                }
            }
            Call::Persist {
                persistent,
                is_removal,
                operation,
            } => {
                self.persist(caller, persistent, is_removal).await?;
                NacosResponse::Published {
                    operation,
                    is_batch: false,
                }
            }
            Call::Subscribe {
                service,
                clusters,
                subscribes,
            } => {
                self.subscribe(connection, caller, &service, &clusters, subscribes)
                    .await?
            }
            Call::Query {
                service,
                clusters,
                only_healthy,
            } => {
                let grant = self.authorize(caller, Permission::Subscribe, &service)?;
                let filter = self.instance_filter(&clusters, only_healthy, false);
                NacosResponse::Queried(self.query(connection, &grant, filter).await?)
            }
            Call::Configuration(request) => {
                let response = self.on_config_call(connection, caller, request, request_id);
                return response.await;
            }
            Call::List { group, page } => {
                let names = self.gateway.list_services(caller, &group).await?;
                NacosResponse::Listed {
                    count: names.len(),
                    names: page.slice(&names).to_vec(),
                }
            }
        };
        Ok(response.encode(request_id))
    }

    /// Logs a request if its client's address is traced.
    fn trace(&self, connection: &GatewayConnection, request: &Call) {
        if self.traced_clients.contains(&connection.peer.ip()) {
            let client = &connection.name;
            tracing::info!(
                target: "rollcall::nacos::calls",
                client,
                asks = describe(request),
                "request from a traced Nacos client"
            );
        }
    }

    async fn persist(
        &self,
        caller: &Caller,
        persistent: PersistentInstance,
        is_removal: bool,
    ) -> Result<(), Refusal> {
        if !is_removal {
            let instances = std::slice::from_ref(&persistent.instance);
            self.check_registration(&persistent.service, instances, false)?;
        }
        let change = match is_removal {
            true => StoredChange::Deregister(persistent),
            false => StoredChange::Register(persistent),
        };
        let is_local = self.gateway.is_local(&HeaderMap::new(), caller.peer);
        self.gateway.store(caller, is_local, change).await
    }

    async fn subscribe(
        &self,
        connection: &Rc<GatewayConnection>,
        caller: &Caller,
        service: &NacosService,
        clusters: &str,
        subscribes: bool,
    ) -> Result<NacosResponse, Refusal> {
        let id = RegisterId::new(&format!("{}#{clusters}", connection.name));
        if !subscribes {
            accepted(
                self.gateway
                    .unsubscribe(connection, &self.id_of(service), &id),
            )
            .await?;
            let list = self.last_list(connection, caller, service, clusters);
            return Ok(NacosResponse::Subscribed(list.await));
        }
        let grant = self.authorize(caller, Permission::Subscribe, service)?;
        let filter = self.instance_filter(clusters, false, false);
        let list =
            self.subscribe_and_wait(connection, &grant, &id, filter, ListCallKind::Subscribe);
        list.await.map(NacosResponse::Subscribed)
    }
}

/// The Nacos error code of a refusal.
fn error_code(kind: RefusalKind) -> u16 {
    match kind {
        RefusalKind::Malformed | RefusalKind::TooLarge => 400,
        RefusalKind::Denied | RefusalKind::Throttled => 403,
        RefusalKind::NotFound => 404,
        RefusalKind::Busy | RefusalKind::Unavailable => 500,
    }
}

/// Describes a request for the log.
fn describe(request: &Call) -> String {
    let name = |it: &NacosService| {
        format!(
            "service={:?} group={:?} namespace={:?}",
            it.name, it.group, it.namespace
        )
    };
    let text = match request {
        Call::ServerCheck => "server check".to_owned(),
        Call::HealthCheck => "health check".to_owned(),
        Call::Publish {
            service, instances, ..
        } => {
            let instances: Vec<_> = instances.iter().map(Instance::to_string).collect();
            format!(
                "set instances {} instances=[{}]",
                name(service),
                instances.join(", ")
            )
        }
        Call::Persist {
            persistent,
            is_removal,
            ..
        } => {
            let action = if *is_removal {
                "deregister"
            } else {
                "register"
            };
            let (service, instance) = (name(&persistent.service), &persistent.instance);
            format!("{action} persistent instance {service} instance={instance}")
        }
        Call::Subscribe {
            service,
            clusters,
            subscribes,
        } => {
            let action = if *subscribes {
                "subscribe"
            } else {
                "unsubscribe"
            };
            format!("{action} {} clusters={clusters:?}", name(service))
        }
        Call::Query {
            service,
            clusters,
            only_healthy,
        } => {
            format!(
                "query {} clusters={clusters:?} healthyOnly={only_healthy}",
                name(service)
            )
        }
        Call::Configuration(request) => request.to_string(),
        Call::List { group, page } => format!(
            "list services group={:?} namespace={:?} pageNo={} pageSize={}",
            group.group, group.namespace, page.number, page.size
        ),
    };
    redact(&text).chars().take(TRACED_CHARS).collect()
}
