//! Handles the gRPC calls of Nacos clients by turning them into requests to the session.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::protocol::nacos::request::{NacosCall, NacosRequest as Call};
use rollcall_core::protocol::nacos::response::NacosResponse;
use rollcall_core::protocol::nacos::{
    GrpcMessage, Instance, InstanceFilter, NacosService, register_id,
};
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ClientResponse as SessionResponse;
use rollcall_io::executor::rt;

use crate::session::gateway::GatewayConnection;
use crate::session::gateway::requests::{RegistrationError, accepted};

use super::Nacos;

/// The most characters of a request that are logged for a traced client.
const TRACED_CHARS: usize = 1_000;
/// The Nacos error code for a failure on the server.
const SERVER_ERROR: u16 = 500;
/// Upper bound for an encoded instance. With the names around it, it must fit in one journal record
/// and in one frame between nodes.
const INSTANCE_BYTES_MAX: usize = limits::JOURNAL_RECORD_BYTES_MAX - limits::FRAME_BYTES_MAX;

impl Nacos {
    /// Handles a call. A malformed one gets an error response.
    pub(super) async fn on_call(
        &self,
        connection: &Rc<GatewayConnection>,
        message: &[u8],
    ) -> GrpcMessage {
        let call = match NacosCall::decode(message) {
            Ok(call) => call,
            Err(error) => {
                self.gateway.count_refused();
                let connection = connection.id;
                tracing::debug!(target: "rollcall::nacos::calls", %connection, reason = %error, "Nacos request refused");
                return NacosResponse::from(error).encode("");
            }
        };
        self.trace(connection, &call.request);
        if let Err(denied) = self.authorize_call(connection, &call) {
            return denied.encode(&call.request_id);
        }
        let response = self.dispatch_call(connection, call.request).await;
        let refused = |message| NacosResponse::Refused {
            code: SERVER_ERROR,
            message,
        };
        response.unwrap_or_else(refused).encode(&call.request_id)
    }

    /// Executes an authorized request. An error is the message for the client.
    async fn dispatch_call(
        &self,
        connection: &Rc<GatewayConnection>,
        request: Call,
    ) -> Result<NacosResponse, String> {
        match request {
            Call::ServerCheck => Ok(NacosResponse::ServerCheck(connection.name.clone())),
            Call::HealthCheck => Ok(NacosResponse::HealthCheck),
            Call::Publish {
                service,
                instances,
                operation,
                is_batch,
            } => {
                let published = self.publish(connection, &service, &instances).await;
                published.map(|()| NacosResponse::Published {
                    operation,
                    is_batch,
                })
            }
            Call::Persist {
                persistent,
                is_removal,
                operation,
            } => {
                let is_batch = false;
                let stored = self
                    .persist(&persistent, is_removal, connection.peer.ip())
                    .await;
                stored.map(|()| NacosResponse::Published {
                    operation,
                    is_batch,
                })
            }
            Call::Subscribe {
                service,
                clusters,
                subscribes,
            } => {
                self.subscribe(connection, &service, &clusters, subscribes)
                    .await
            }
            Call::Query {
                service,
                clusters,
                only_healthy,
            } => {
                let filter = self.instance_filter(&clusters, only_healthy, false);
                let list = self.query(connection, &service, filter);
                list.await.map(NacosResponse::Queried)
            }
            Call::Configuration(filter) => Ok(NacosResponse::ConfigUnsupported(filter)),
            Call::List { group, page } => self.gateway.list_services(&group).await.map(|names| {
                let count = names.len();
                let names = page.slice(&names).to_vec();
                NacosResponse::Listed { count, names }
            }),
        }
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

    /// Replaces the connection's instances of a service. New ones are published before old ones are
    /// removed, so subscribers never see a shorter list in between.
    pub(super) async fn publish(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &NacosService,
        instances: &[Instance],
    ) -> Result<(), String> {
        let data_info_id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let texts = instances.iter().map(encode_instance);
        let texts = texts.collect::<Result<BTreeMap<_, _>, _>>()?;
        let published = self.publish_encoded(connection, &data_info_id, texts).await;
        published.map_err(|error| error.to_string())
    }

    /// Like [`Self::publish`], for instances that [`encode_instance`] has encoded.
    pub(super) async fn publish_encoded(
        &self,
        connection: &Rc<GatewayConnection>,
        data_info_id: &DataInfoId,
        texts: BTreeMap<RegisterId, String>,
    ) -> Result<(), RegistrationError> {
        let previous = connection.replace_instances(data_info_id, texts.keys().cloned().collect());
        let pending = texts.iter().map(|(id, text)| {
            let response = self.gateway.publish(connection, data_info_id, id, text);
            (id, text, response)
        });
        let pending: Vec<_> = pending.collect();
        let removed = previous.iter().filter(|id| !texts.contains_key(id));
        let removed: Vec<_> = removed
            .map(|id| self.gateway.unpublish(connection, data_info_id, id))
            .collect();
        for (id, text, response) in pending {
            let confirmed =
                self.gateway
                    .confirm_publish(connection, data_info_id, id, text, response);
            confirmed.await?;
        }
        for response in removed {
            accepted(response).await?;
        }
        Ok(())
    }

    async fn subscribe(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &NacosService,
        clusters: &str,
        subscribes: bool,
    ) -> Result<NacosResponse, String> {
        let register_id = RegisterId::new(&format!("{}#{clusters}", connection.name));
        let filter = self.instance_filter(clusters, false, false);
        if subscribes {
            let list = self.subscribe_and_wait(connection, service, register_id, filter, false);
            return list.await.map(NacosResponse::Subscribed);
        }
        let response = self.unsubscribe(connection, service, register_id, filter);
        accepted(response)
            .await
            .map_err(|error| error.to_string())?;
        Ok(NacosResponse::Unsubscribed)
    }

    /// Returns the current list, by subscribing until the first push.
    pub(super) async fn query(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &NacosService,
        filter: InstanceFilter,
    ) -> Result<Bytes, String> {
        let number = connection.next_number();
        let register_id = RegisterId::new(&format!("{}?{number}", connection.name));
        let list = self.subscribe_and_wait(
            connection,
            service,
            register_id.clone(),
            filter.clone(),
            true,
        );
        let list = list.await;
        drop(self.unsubscribe(connection, service, register_id, filter));
        list
    }

    /// Subscribes and waits for the first list.
    pub(super) async fn subscribe_and_wait(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &NacosService,
        register_id: RegisterId,
        filter: InstanceFilter,
        is_once: bool,
    ) -> Result<Bytes, String> {
        let data_info_id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let list = connection.await_list(register_id.clone(), is_once);
        let request = ClientRequest::Instances {
            info: self
                .gateway
                .registration(connection, &data_info_id, register_id.clone()),
            filter,
            registers: true,
        };
        let list = match accepted(self.gateway.submit(connection, request)).await {
            Ok(()) => rt::timeout(limits::NACOS_LIST_TIMEOUT, list).await,
            Err(error) => {
                connection.cancel_list(&register_id);
                return Err(error.to_string());
            }
        };
        list.and_then(Result::ok).ok_or_else(|| {
            connection.cancel_list(&register_id);
            "instance list not available yet; retry".to_owned()
        })
    }

    pub(super) fn unsubscribe(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &NacosService,
        register_id: RegisterId,
        filter: InstanceFilter,
    ) -> oneshot::Receiver<SessionResponse> {
        let data_info_id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let request = ClientRequest::Instances {
            info: self
                .gateway
                .registration(connection, &data_info_id, register_id),
            filter,
            registers: false,
        };
        self.gateway.submit(connection, request)
    }

    pub(super) fn instance_filter(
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
}

/// The registration id and the published text of an instance.
///
/// The request size does not bound them: escaping triples metadata, and each update can add keys.
pub(super) fn encode_instance(instance: &Instance) -> Result<(RegisterId, String), String> {
    let (id, text) = (register_id(instance), instance.to_string());
    // The cluster name may be stored once more, as the zone.
    let bytes = id.text_bytes() + text.len() + instance.cluster.len();
    if bytes > INSTANCE_BYTES_MAX {
        return Err(format!(
            "instance takes {bytes} bytes when encoded: limit is {INSTANCE_BYTES_MAX}; reduce its metadata"
        ));
    }
    Ok((id, text))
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
        Call::Configuration(_) => "configuration request".to_owned(),
        Call::List { group, page } => format!(
            "list services group={:?} namespace={:?} pageNo={} pageSize={}",
            group.group, group.namespace, page.number, page.size
        ),
    };
    text.chars().take(TRACED_CHARS).collect()
}
