//! Ephemeral instances registered over HTTP. They stay registered as long as their client sends
//! heartbeats.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::form::NacosHeartbeat;
use rollcall_core::protocol::nacos::{Form, Instance, NacosService};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::net::SocketEndedBy;

use crate::session::gateway::{Endpoints, GatewayConnection, access};

use super::Nacos;
use super::grpc_calls::encode_instance;

/// The heartbeat clients by host and port, which is how Nacos identifies them.
pub(super) type HeartbeatClients = RefCell<BTreeMap<(String, u16), Rc<HeartbeatClient>>>;

pub(super) struct HeartbeatClient {
    connection: Rc<GatewayConnection>,
    /// The access key that registered this address; empty if there was none.
    principal: Box<str>,
    /// The client's instance of each service.
    instances: RefCell<BTreeMap<DataInfoId, HeartbeatInstance>>,
}

#[derive(Clone)]
struct HeartbeatInstance {
    service: NacosService,
    /// The instance as the client registered it.
    instance: Instance,
    heartbeat_at: Instant,
    /// The heartbeat is overdue, so the instance is published as unhealthy.
    is_overdue: bool,
}

impl HeartbeatInstance {
    /// The instance as subscribers see it.
    fn visible(&self) -> Instance {
        Instance {
            healthy: self.instance.healthy && !self.is_overdue,
            ..self.instance.clone()
        }
    }

    /// The timeout that the metadata sets under `key`, in milliseconds, or else `default`.
    fn timeout(&self, key: &str, default: Duration) -> Duration {
        let configured = self
            .instance
            .metadata
            .get(key)
            .and_then(|it| it.parse().ok());
        configured
            .map_or(default, Duration::from_millis)
            .min(limits::NACOS_HEARTBEAT_EXPIRY_MAX)
    }

    fn is_expired(&self, silence: Duration) -> bool {
        silence
            >= self.timeout(
                "preserved.ip.delete.timeout",
                limits::NACOS_HEARTBEAT_EXPIRY,
            )
    }

    fn is_late(&self, silence: Duration) -> bool {
        silence
            >= self.timeout(
                "preserved.heart.beat.timeout",
                limits::NACOS_HEARTBEAT_TIMEOUT,
            )
    }
}

impl Nacos {
    /// Publishes an instance, replacing the client's previous instance of that service. A new
    /// address becomes the property of `principal`.
    pub(super) async fn register(
        self: &Rc<Self>,
        endpoints: Endpoints,
        service: NacosService,
        instance: Instance,
        principal: &str,
    ) -> Result<(), String> {
        let texts = BTreeMap::from([encode_instance(&instance)?]);
        let client = self.heartbeat_client(endpoints, &instance, principal)?;
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let tracked = HeartbeatInstance {
            service,
            instance,
            heartbeat_at: Clock::monotonic(),
            is_overdue: false,
        };
        client.instances.borrow_mut().insert(id.clone(), tracked);
        let published = self.publish_encoded(&client.connection, &id, texts).await;
        // An instance that the session keeps must expire like any other.
        if published.as_ref().is_err_and(|error| !error.is_kept()) {
            client.instances.borrow_mut().remove(&id);
        }
        published.map_err(|error| error.to_string())
    }

    /// Updates an instance from the parameters. Returns false if no such heartbeat instance exists.
    pub(super) async fn update_instance(
        self: &Rc<Self>,
        endpoints: Endpoints,
        service: NacosService,
        form: &Form,
    ) -> Result<bool, String> {
        let Some((_, existing)) =
            self.find_heartbeat_instance(&service, &Instance::from_form(form)?)
        else {
            return Ok(false);
        };
        let changed = existing.instance.updated(form)?;
        self.register(endpoints, service, changed, access::principal_of(form))
            .await?;
        Ok(true)
    }

    /// Unpublishes an instance, if it exists.
    pub(super) async fn deregister(
        &self,
        service: &NacosService,
        instance: &Instance,
    ) -> Result<(), String> {
        let Some((client, _)) = self.find_heartbeat_instance(service, instance) else {
            return Ok(());
        };
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        client.instances.borrow_mut().remove(&id);
        self.publish(&client.connection, service, &[]).await
    }

    /// Whether `principal` may change an address: it is unknown, its own, or was registered without
    /// a key.
    pub(super) fn may_change_address(&self, instance: &Instance, principal: &str) -> bool {
        let clients = self.heartbeat_clients.borrow();
        let client = clients.get(&(instance.ip.clone(), instance.port));
        client.is_none_or(|it| it.principal.is_empty() || *it.principal == *principal)
    }

    /// Handles a heartbeat. Returns false if the instance is unknown and the heartbeat does not
    /// describe it in full.
    pub(super) async fn on_heartbeat(
        self: &Rc<Self>,
        endpoints: Endpoints,
        service: NacosService,
        beat: NacosHeartbeat,
        principal: &str,
    ) -> Result<bool, String> {
        let Some((client, mut existing)) = self.find_heartbeat_instance(&service, &beat.instance)
        else {
            if beat.is_full {
                self.register(endpoints, service, beat.instance, principal)
                    .await?;
            }
            return Ok(beat.is_full);
        };
        let was_overdue = std::mem::take(&mut existing.is_overdue);
        existing.heartbeat_at = Clock::monotonic();
        let visible = existing.visible();
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        client.instances.borrow_mut().insert(id, existing);
        if was_overdue {
            self.publish(&client.connection, &service, &[visible])
                .await?;
        }
        Ok(true)
    }

    /// Marks instances with overdue heartbeats as unhealthy, and removes those that have expired.
    pub(super) fn expire_heartbeats(self: &Rc<Self>, now: Instant) {
        let last_stall = self.gateway.last_stall();
        self.heartbeat_clients.borrow_mut().retain(|_, client| {
            // Heartbeats decide liveness, not the connection's idle timeout.
            client.connection.mark_active(now);
            client.instances.borrow_mut().retain(|_, tracked| {
                let silence = now.since(tracked.heartbeat_at.max(last_stall));
                let is_late = tracked.is_late(silence);
                // If the home or the client has moved to another node, the heartbeats go there.
                let has_moved = || {
                    self.home_of(&tracked.instance).is_some()
                        || self.gateway.was_asked_to_move_since(tracked.heartbeat_at)
                };
                let is_expired = tracked.is_expired(silence) || is_late && has_moved();
                let is_newly_late = !tracked.is_overdue && is_late;
                if is_expired || is_newly_late {
                    tracked.is_overdue = true;
                    let visible = (!is_expired).then(|| tracked.visible());
                    self.spawn_publish(&client.connection, &tracked.service, visible);
                }
                !is_expired
            });
            let is_closed = client.connection.outbox.is_closed();
            let has_left = client.instances.borrow().is_empty();
            if has_left {
                client.connection.outbox.close(SocketEndedBy::Peer);
            }
            !is_closed && !has_left
        });
    }

    /// Publishes the new state of an instance, or removes it, in a background task.
    fn spawn_publish(
        self: &Rc<Self>,
        connection: &Rc<GatewayConnection>,
        service: &NacosService,
        instance: Option<Instance>,
    ) {
        let (nacos, connection) = (Rc::clone(self), Rc::clone(connection));
        let service = service.clone();
        rt::spawn(async move {
            let published = nacos.publish(&connection, &service, instance.as_slice());
            if let Err(reason) = published.await {
                tracing::debug!(target: "rollcall::nacos::beats", %reason, "cannot update a Nacos instance that missed its heartbeats");
            }
        });
    }

    fn find_heartbeat_instance(
        &self,
        service: &NacosService,
        instance: &Instance,
    ) -> Option<(Rc<HeartbeatClient>, HeartbeatInstance)> {
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let clients = self.heartbeat_clients.borrow();
        let client = clients.get(&(instance.ip.clone(), instance.port))?;
        let instances = client.instances.borrow();
        let existing = instances.get(&id)?;
        let is_match =
            !client.connection.outbox.is_closed() && existing.instance.cluster == instance.cluster;
        is_match.then(|| (Rc::clone(client), existing.clone()))
    }

    fn heartbeat_client(
        self: &Rc<Self>,
        endpoints: Endpoints,
        instance: &Instance,
        principal: &str,
    ) -> Result<Rc<HeartbeatClient>, String> {
        let key = (instance.ip.clone(), instance.port);
        let mut clients = self.heartbeat_clients.borrow_mut();
        let existing = clients.get(&key);
        if let Some(existing) = existing.filter(|it| !it.connection.outbox.is_closed()) {
            return Ok(Rc::clone(existing));
        }
        let client = Rc::new(HeartbeatClient {
            connection: self.gateway.open_connectionless(endpoints)?,
            principal: principal.into(),
            instances: RefCell::default(),
        });
        clients.insert(key, Rc::clone(&client));
        Ok(client)
    }
}
