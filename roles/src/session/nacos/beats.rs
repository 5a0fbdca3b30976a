//! Ephemeral instances registered over HTTP. They stay registered as long as their client sends
//! heartbeats.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::form::Beat;
use rollcall_core::protocol::nacos::{Form, Instance, Service};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::net::EndedBy;

use crate::session::gateway::{Connection, Endpoints, access};

use super::Nacos;
use super::calls::encode_instance;

/// The heartbeat clients by host and port, which is how Nacos identifies them.
pub(super) type Providers = RefCell<BTreeMap<(String, u16), Rc<Provider>>>;

pub(super) struct Provider {
    connection: Rc<Connection>,
    /// The access key that registered this address; empty if there was none.
    who: Box<str>,
    /// The client's instance of each service.
    instances: RefCell<BTreeMap<DataInfoId, Beating>>,
}

#[derive(Clone)]
struct Beating {
    service: Service,
    /// The instance as the client registered it.
    instance: Instance,
    heard_at: Instant,
    /// The heartbeat is overdue, so the instance is published as unhealthy.
    is_missed: bool,
}

impl Beating {
    /// The instance as subscribers see it.
    fn shown(&self) -> Instance {
        Instance {
            healthy: self.instance.healthy && !self.is_missed,
            ..self.instance.clone()
        }
    }

    /// The timeout that the metadata sets under `key`, in milliseconds, or else `default`.
    fn patience(&self, key: &str, usual: Duration) -> Duration {
        let said = self
            .instance
            .metadata
            .get(key)
            .and_then(|it| it.parse().ok());
        said.map_or(usual, Duration::from_millis)
            .min(limits::NACOS_BEAT_GONE_MAX)
    }

    fn is_gone(&self, silence: Duration) -> bool {
        silence >= self.patience("preserved.ip.delete.timeout", limits::NACOS_BEAT_GONE)
    }

    fn is_late(&self, silence: Duration) -> bool {
        silence >= self.patience("preserved.heart.beat.timeout", limits::NACOS_BEAT_MAX)
    }
}

impl Nacos {
    /// Publishes an instance, replacing the client's previous instance of that service. A new
    /// address becomes the property of `principal`.
    pub(super) async fn register(
        self: &Rc<Self>,
        ends: Endpoints,
        service: Service,
        instance: Instance,
        who: &str,
    ) -> Result<(), String> {
        let provider = self.provider(ends, &instance, who)?;
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let beating = Beating {
            service: service.clone(),
            instance: instance.clone(),
            heard_at: Clock::monotonic(),
            is_missed: false,
        };
        provider.instances.borrow_mut().insert(id.clone(), beating);
        let published = self
            .publish(&provider.connection, &service, &[instance])
            .await;
        if published.is_err() {
            provider.instances.borrow_mut().remove(&id);
        }
        published
    }

    /// Updates an instance from the parameters. Returns false if no such heartbeat instance exists.
    pub(super) async fn change(
        self: &Rc<Self>,
        ends: Endpoints,
        service: Service,
        form: &Form,
    ) -> Result<bool, String> {
        let Some((_, known)) = self.find_beating(&service, &Instance::of_form(form)?) else {
            return Ok(false);
        };
        let changed = known.instance.changed(form)?;
        // Checked here as well, so that a refused update leaves the instance registered.
        encode_instance(&changed)?;
        self.register(ends, service, changed, access::shown_by(form))
            .await?;
        Ok(true)
    }

    /// Unpublishes an instance, if it exists.
    pub(super) async fn deregister(
        &self,
        service: &Service,
        instance: &Instance,
    ) -> Result<(), String> {
        let Some((provider, _)) = self.find_beating(service, instance) else {
            return Ok(());
        };
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        provider.instances.borrow_mut().remove(&id);
        self.publish(&provider.connection, service, &[]).await
    }

    /// Whether `principal` may change an address: it is unknown, its own, or was registered without
    /// a key.
    pub(super) fn is_left_to(&self, instance: &Instance, who: &str) -> bool {
        let providers = self.providers.borrow();
        let provider = providers.get(&(instance.ip.clone(), instance.port));
        provider.is_none_or(|it| it.who.is_empty() || *it.who == *who)
    }

    /// Handles a heartbeat. Returns false if the instance is unknown and the heartbeat does not
    /// describe it in full.
    pub(super) async fn beat(
        self: &Rc<Self>,
        ends: Endpoints,
        service: Service,
        beat: Beat,
        who: &str,
    ) -> Result<bool, String> {
        let Some((provider, mut known)) = self.find_beating(&service, &beat.instance) else {
            if beat.is_whole {
                self.register(ends, service, beat.instance, who).await?;
            }
            return Ok(beat.is_whole);
        };
        let was_missed = std::mem::take(&mut known.is_missed);
        known.heard_at = Clock::monotonic();
        let shown = known.shown();
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        provider.instances.borrow_mut().insert(id, known);
        if was_missed {
            self.publish(&provider.connection, &service, &[shown])
                .await?;
        }
        Ok(true)
    }

    /// Marks instances with overdue heartbeats as unhealthy, and removes those that have expired.
    pub(super) fn look_at_providers(self: &Rc<Self>, now: Instant) {
        let heard_all_since = self.gateway.last_stall();
        self.providers.borrow_mut().retain(|_, provider| {
            // Heartbeats decide liveness, not the connection's idle timeout.
            provider.connection.be_heard(now);
            provider.instances.borrow_mut().retain(|_, beating| {
                let silence = now.since(beating.heard_at.max(heard_all_since));
                let is_late = beating.is_late(silence);
                // If the home has moved to another node, the heartbeats go there.
                let is_gone = beating.is_gone(silence)
                    || is_late && self.home_of(&beating.instance).is_some();
                let is_newly_late = !beating.is_missed && is_late;
                if is_gone || is_newly_late {
                    beating.is_missed = true;
                    let shown = (!is_gone).then(|| beating.shown());
                    self.tell(&provider.connection, &beating.service, shown);
                }
                !is_gone
            });
            let is_over = provider.connection.line.is_cut();
            let has_left = provider.instances.borrow().is_empty();
            if has_left {
                provider.connection.line.cut(EndedBy::Peer);
            }
            !is_over && !has_left
        });
    }

    /// Publishes the new state of an instance, or removes it, in a background task.
    fn tell(
        self: &Rc<Self>,
        connection: &Rc<Connection>,
        service: &Service,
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

    fn find_beating(
        &self,
        service: &Service,
        instance: &Instance,
    ) -> Option<(Rc<Provider>, Beating)> {
        let id = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let providers = self.providers.borrow();
        let provider = providers.get(&(instance.ip.clone(), instance.port))?;
        let instances = provider.instances.borrow();
        let known = instances.get(&id)?;
        let is_meant =
            !provider.connection.line.is_cut() && known.instance.cluster == instance.cluster;
        is_meant.then(|| (Rc::clone(provider), known.clone()))
    }

    fn provider(
        self: &Rc<Self>,
        ends: Endpoints,
        instance: &Instance,
        who: &str,
    ) -> Result<Rc<Provider>, String> {
        let key = (instance.ip.clone(), instance.port);
        let mut providers = self.providers.borrow_mut();
        let known = providers.get(&key);
        if let Some(known) = known.filter(|it| !it.connection.line.is_cut()) {
            return Ok(Rc::clone(known));
        }
        let provider = Rc::new(Provider {
            connection: self.gateway.visit(ends)?,
            who: who.into(),
            instances: RefCell::default(),
        });
        providers.insert(key, Rc::clone(&provider));
        Ok(provider)
    }
}
