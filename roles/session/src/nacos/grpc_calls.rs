//! Decodes and authenticates the gRPC calls of Nacos clients, and passes each to its handler.

use std::rc::Rc;
use std::task::{Context, Waker};

use rollcall_base::config::redaction::redact;
use rollcall_core::access::Caller;
use rollcall_core::sdk_answers;
use rollcall_io::executor::rt;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::nacos::credentials::PresentedCredentials;
use rollcall_protocol::nacos::failure::CallType;
use rollcall_protocol::nacos::request::{NacosCall, NacosRequest as Call, RequestedService};
use rollcall_protocol::nacos::response::{self, NacosResponse};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Nacos;
use super::ai::AiRequest;
use super::setup::await_admission;
use crate::gateway::{GrpcClient, GrpcStream, ResponseKind};
use crate::request_counts::RequestKind;

/// The most characters of a request that are logged for a traced client.
const TRACED_CHARS: usize = 1_000;

impl Nacos {
    /// Handles a call. A malformed one gets an error response.
    pub(super) fn on_call(self: &Rc<Self>, client: &Rc<GrpcClient>, number: u32, message: &[u8]) {
        let stream = |call_type, request_id| GrpcStream {
            call_type,
            client: Rc::clone(client),
            number,
            request_id,
        };
        let NacosCall { request_id, credentials, request } = match NacosCall::decode(message) {
            Ok(call) => call,
            Err(error) => {
                self.shared.auth.request_counts.add(RequestKind::Other);
                let (call_type, request_id) = NacosCall::identify(message);
                return stream(call_type, request_id).fail_undecoded(&self.gateway, error);
            }
        };
        self.shared.auth.request_counts.add(RequestKind::of_call(&request));
        self.trace(client, &request);
        let stream = stream(CallType::of(&request), request_id);
        let preparation = self.shared.logins.prepare_call(client, &credentials, message.len());
        // A deregistration that has waited still counts if its client has disconnected since.
        let is_set_up = client.app_permit.borrow().is_some();
        if is_set_up && preparation.is_none() || matches!(request, Call::ServerCheck) {
            return self.dispatch_call(stream, &credentials, request);
        }
        let (nacos, bytes, request) = (Rc::clone(self), message.len(), request.into_owned());
        start(async move {
            if let Some(preparation) = preparation {
                preparation.await;
            }
            if await_admission(&stream.client, bytes).await {
                nacos.gateway.update(|table| table.mark_active(stream.client.id()));
                return nacos.dispatch_call(stream, &credentials, request);
            }
            let reason = "connection is unregistered: it has no stream with an accepted setup request; a proxy must keep the calls of a client on one connection";
            let failure = sdk_answers::without_stream(stream.call_type);
            stream.fail(&nacos.gateway, failure, &Refusal::new(RefusalKind::Malformed, reason));
        });
    }

    fn dispatch_call(
        self: &Rc<Self>,
        stream: GrpcStream,
        credentials: &PresentedCredentials,
        request: Call<'_>,
    ) {
        let caller = self.shared.logins.authenticate_call(&stream.client, credentials);
        match request {
            Call::ServerCheck => {
                let name = self.gateway.table().name_of(stream.client.id()).to_owned();
                stream.respond(&self.gateway, Ok(NacosResponse::ServerCheck(name)));
            }
            Call::HealthCheck => stream.respond(&self.gateway, Ok(NacosResponse::HealthCheck)),
            Call::Publish { service, instances, removed, operation, is_batch } => {
                let kind = ResponseKind::Published { operation, is_batch };
                self.naming.publish(
                    stream,
                    kind,
                    &caller,
                    &service,
                    &instances,
                    removed.as_deref(),
                );
            }
            Call::Subscribe { service, clusters, subscribes } => {
                self.naming.subscribe(stream, &caller, &service, &clusters, subscribes)
            }
            Call::Query { service, clusters, only_healthy } => {
                self.naming.query(stream, &caller, &service, &clusters, only_healthy)
            }
            other => start(Rc::clone(self).serve_elsewhere(stream, caller, other.into_owned())),
        }
    }

    /// Handles the calls that may need the control executor.
    async fn serve_elsewhere(
        self: Rc<Self>,
        stream: GrpcStream,
        caller: Caller,
        request: Call<'static>,
    ) {
        let response = match request {
            Call::Configuration(request) => {
                let response =
                    self.config_store.on_call(&stream.client, &caller, request, &stream.request_id);
                match response.await {
                    Ok(response) => return stream.client.outbox.respond(stream.number, response),
                    Err(refusal) => Err(refusal),
                }
            }
            Call::Ai(call, fields) => {
                let parts = (&self.shared, &self.naming);
                match Box::pin(AiRequest::on_call(parts, &stream, &caller, call, *fields)).await {
                    Ok(response) => return stream.client.outbox.respond(stream.number, response),
                    Err(refusal) => Err(refusal),
                }
            }
            Call::Watch(request) => {
                let success =
                    response::success(request.kind.response_type(), &stream.request_id, &());
                match Box::pin(self.shared.watchers.on_request(&stream.client, &caller, *request))
                    .await
                {
                    Ok(()) => return stream.client.outbox.respond(stream.number, success),
                    Err(refusal) => Err(refusal),
                }
            }
            Call::Persist { persistent, is_removal, operation } => {
                let stored =
                    self.naming.persist(&stream.client, &caller, persistent, is_removal).await;
                stored.map(|()| NacosResponse::Published { operation, is_batch: false })
            }
            Call::List { group, page } => {
                let needed = page.number.saturating_mul(page.size);
                let names = self.shared.queries.list_services(&caller, &group, needed);
                let names = match sdk_answers::service_names_timeout(stream.client.sdk.get()) {
                    Some(timeout) => rt::timeout(timeout, names).await.unwrap_or_else(|| {
                        let why = "the service names are not known yet; retry";
                        Err(Refusal::new(RefusalKind::Unavailable, why))
                    }),
                    None => names.await,
                };
                names.map(|(count, names)| NacosResponse::Listed {
                    count,
                    names: page.slice(&names).to_vec(),
                })
            }
            _ => Err(Refusal::new(RefusalKind::NotFound, "unsupported request")),
        };
        stream.respond(&self.gateway, response);
    }

    /// Logs a request if its client's address is traced.
    fn trace(&self, connection: &GrpcClient, request: &Call<'_>) {
        if self.traced_clients.contains(&connection.peer.ip()) {
            let client = self.gateway.table().name_of(connection.id()).to_owned();
            tracing::info!(
                target: "rollcall::nacos::calls",
                client,
                asks = describe(request),
                "request from a traced Nacos client"
            );
        }
    }
}

/// Runs a call as far as it goes in this turn. Only one that has to wait becomes a task.
fn start(call: impl Future<Output = ()> + 'static) {
    let mut call = Box::pin(call);
    if call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
        rt::spawn(call);
    }
}

/// Describes a request for the log.
fn describe(request: &Call<'_>) -> String {
    let name = |it: &RequestedService<'_>| {
        format!("service={:?} group={:?} namespace={:?}", it.name, it.group, it.namespace)
    };
    let text = match request {
        Call::ServerCheck => "server check".to_owned(),
        Call::HealthCheck => "health check".to_owned(),
        Call::Publish { service, instances, .. } => {
            let instances: Vec<_> = instances.iter().map(Instance::to_string).collect();
            format!("set instances {} instances=[{}]", name(service), instances.join(", "))
        }
        Call::Persist { persistent, is_removal, .. } => {
            let action = if *is_removal { "deregister" } else { "register" };
            let service = name(&persistent.service.clone().into_owned());
            let instance = &persistent.instance;
            format!("{action} persistent instance {service} instance={instance}")
        }
        Call::Subscribe { service, clusters, subscribes } => {
            let action = if *subscribes { "subscribe" } else { "unsubscribe" };
            format!("{action} {} clusters={clusters:?}", name(service))
        }
        Call::Query { service, clusters, only_healthy } => {
            format!("query {} clusters={clusters:?} healthyOnly={only_healthy}", name(service))
        }
        Call::Configuration(request) => request.to_string(),
        Call::Ai(call, fields) => {
            format!("{call:?} name={:?}", fields.name.as_deref().unwrap_or_default())
        }
        Call::Watch(request) => format!("fuzzy watch pattern={:?}", request.pattern.to_string()),
        Call::List { group, page } => format!(
            "list services group={:?} namespace={:?} pageNo={} pageSize={}",
            group.group, group.namespace, page.number, page.size
        ),
    };
    redact(&text).chars().take(TRACED_CHARS).collect()
}
