//! Handles the gRPC calls of Nacos clients by turning them into requests to the session.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::model::names::RegisterId;
use rollcall_core::protocol::nacos::request::{Asked, Request as Call};
use rollcall_core::protocol::nacos::response::Answer;
use rollcall_core::protocol::nacos::{Instance, Message, Service, Wanted, register_id};
use rollcall_core::session::answer::Answer as SessionResponse;
use rollcall_core::session::request::Request;
use rollcall_io::executor::rt;

use crate::session::gateway::Connection;
use crate::session::gateway::requests::taken;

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
    pub(super) async fn call(&self, connection: &Rc<Connection>, message: &[u8]) -> Message {
        let asked = match Asked::of(message) {
            Ok(asked) => asked,
            Err(misunderstood) => {
                self.gateway.count_refused();
                let connection = connection.id;
                tracing::debug!(target: "rollcall::nacos::calls", %connection, reason = %misunderstood, "Nacos request refused");
                return Answer::from(misunderstood).message("");
            }
        };
        self.trace(connection, &asked.request);
        if let Err(denied) = self.allow_call(connection, &asked) {
            return denied.message(&asked.request_id);
        }
        let answer = match asked.request {
            Call::ServerCheck => Ok(Answer::ServerCheck(connection.name.clone())),
            Call::HealthCheck => Ok(Answer::HealthCheck),
            Call::Publish {
                service,
                instances,
                word,
                is_batch,
            } => {
                let published = self.publish(connection, &service, &instances).await;
                published.map(|()| Answer::Published { word, is_batch })
            }
            Call::Persist {
                persistent,
                is_over,
                word,
            } => {
                let is_batch = false;
                let stored = self
                    .persist(&persistent, is_over, connection.peer.ip())
                    .await;
                stored.map(|()| Answer::Published { word, is_batch })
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
                let wanted = self.wanted(&clusters, only_healthy, false);
                let list = self.query(connection, &service, wanted);
                list.await.map(Answer::Queried)
            }
            Call::Configuration(wanted) => Ok(Answer::Unconfigured(wanted)),
            Call::List { group, page } => self.gateway.list_services(&group).await.map(|names| {
                let count = names.len();
                let names = page.of(&names).to_vec();
                Answer::Listed { count, names }
            }),
        };
        let refused = |message| Answer::Refused {
            code: SERVER_ERROR,
            message,
        };
        answer.unwrap_or_else(refused).message(&asked.request_id)
    }

    /// Logs a request if its client's address is traced.
    fn trace(&self, connection: &Connection, request: &Call) {
        if self.traced.contains(&connection.peer.ip()) {
            let client = &connection.name;
            tracing::info!(
                target: "rollcall::nacos::calls",
                client,
                asks = shortened(request),
                "request from a traced Nacos client"
            );
        }
    }

    /// Replaces the connection's instances of a service. New ones are published before old ones are
    /// removed, so subscribers never see a shorter list in between.
    pub(super) async fn publish(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        instances: &[Instance],
    ) -> Result<(), String> {
        let data_info_id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let texts = instances.iter().map(encode_instance);
        let texts = texts.collect::<Result<BTreeMap<_, _>, _>>()?;
        let former = connection.replace(&data_info_id, texts.keys().cloned().collect());
        let asked = texts.iter().map(|(id, text)| {
            let answer = self.gateway.put(connection, &data_info_id, id, text);
            (id, text, answer)
        });
        let asked: Vec<_> = asked.collect();
        let gone = former.iter().filter(|id| !texts.contains_key(id));
        let gone: Vec<_> = gone
            .map(|id| self.gateway.withdraw(connection, &data_info_id, id))
            .collect();
        for (id, text, answer) in asked {
            let confirmed = self
                .gateway
                .see_to(connection, &data_info_id, id, text, answer);
            confirmed.await.map_err(|error| error.to_string())?;
        }
        for answer in gone {
            taken(answer).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn subscribe(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        clusters: &str,
        subscribes: bool,
    ) -> Result<Answer, String> {
        let register_id = RegisterId::new(&format!("{}#{clusters}", connection.name));
        let wanted = self.wanted(clusters, false, false);
        if subscribes {
            let list = self.follow(connection, service, register_id, wanted, false);
            return list.await.map(Answer::Subscribed);
        }
        let answer = self.unfollow(connection, service, register_id, wanted);
        taken(answer).await.map_err(|error| error.to_string())?;
        Ok(Answer::Unsubscribed)
    }

    /// Returns the current list, by subscribing until the first push.
    pub(super) async fn query(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        wanted: Wanted,
    ) -> Result<Bytes, String> {
        let number = connection.next_number();
        let register_id = RegisterId::new(&format!("{}?{number}", connection.name));
        let list = self.follow(
            connection,
            service,
            register_id.clone(),
            wanted.clone(),
            true,
        );
        let list = list.await;
        drop(self.unfollow(connection, service, register_id, wanted));
        list
    }

    /// Subscribes and waits for the first list.
    pub(super) async fn follow(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        register_id: RegisterId,
        wanted: Wanted,
        is_once: bool,
    ) -> Result<Bytes, String> {
        let data_info_id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let list = connection.await_list(register_id.clone(), is_once);
        let request = Request::Instances {
            declared: self
                .gateway
                .declared(connection, &data_info_id, register_id.clone()),
            wanted,
            registers: true,
        };
        let list = match taken(self.gateway.ask(connection, request)).await {
            Ok(()) => rt::within(limits::NACOS_LIST_MAX, list).await,
            Err(untaken) => {
                connection.forget_list(&register_id);
                return Err(untaken.to_string());
            }
        };
        list.and_then(Result::ok).ok_or_else(|| {
            connection.forget_list(&register_id);
            "instance list not available yet; retry".to_owned()
        })
    }

    pub(super) fn unfollow(
        &self,
        connection: &Rc<Connection>,
        service: &Service,
        register_id: RegisterId,
        wanted: Wanted,
    ) -> oneshot::Receiver<SessionResponse> {
        let data_info_id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let request = Request::Instances {
            declared: self
                .gateway
                .declared(connection, &data_info_id, register_id),
            wanted,
            registers: false,
        };
        self.gateway.ask(connection, request)
    }

    pub(super) fn wanted(&self, clusters: &str, only_healthy: bool, is_grouped: bool) -> Wanted {
        Wanted {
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
fn shortened(request: &Call) -> String {
    let name = |it: &Service| {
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
            is_over,
            ..
        } => {
            let action = if *is_over { "deregister" } else { "register" };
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
