//! Persistent instances, which stay registered until they are deregistered.
//!
//! They are stored in the replicated meta state, so every node knows them. Each is published by its
//! home node, which also checks its health every few seconds. When that node leaves, another
//! becomes the home.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::{MetaState, RegistrationSide};
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::settings::InstanceCheck;
use rollcall_core::protocol::nacos::{
    Form, Instance, NacosService, PersistentInstance, ServiceSettings, register_id,
};
use rollcall_io::executor::rt;
use rollcall_io::tcp_client;

use crate::runtime::messages::{ControlRequest, ControlResponse};
use crate::session::gateway::{Endpoints, GatewayConnection, RequestPermit};

use super::Nacos;

/// The placeholder address of the connection that publishes persistent instances.
const PLACEHOLDER_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The persistent instances whose home is this node.
#[derive(Default)]
pub(super) struct PersistentInstances {
    /// The virtual connection that publishes them, opened on first use.
    connection: RefCell<Option<Rc<GatewayConnection>>>,
    /// The instances, by the id under which they are stored.
    instances: RefCell<BTreeMap<DataInfoId, CheckedInstance>>,
    /// The number of health checks in progress.
    running_checks: Cell<usize>,
    /// The number of writes in progress.
    running_writes: Cell<usize>,
    /// The node is shutting down.
    is_stopping: Cell<bool>,
}

/// A persistent instance and the state of its health check.
struct CheckedInstance {
    persistent: PersistentInstance,
    is_unreachable: bool,
    /// The number of consecutive checks that contradicted `is_unreachable`.
    contrary_results: u32,
    checked_at: Instant,
}

impl CheckedInstance {
    fn new(persistent: PersistentInstance) -> Self {
        Self {
            persistent,
            is_unreachable: false,
            contrary_results: 0,
            checked_at: Instant::default(),
        }
    }

    /// The instance as subscribers see it.
    fn visible(&self) -> PersistentInstance {
        let instance = self.persistent.instance.clone();
        PersistentInstance {
            instance: Instance {
                healthy: instance.healthy && !self.is_unreachable,
                ..instance
            },
            service: self.persistent.service.clone(),
        }
    }

    /// Records the result of a check. Returns true if the health changed.
    fn record_check(&mut self, is_reachable: bool) -> bool {
        if is_reachable != self.is_unreachable {
            self.contrary_results = 0;
            return false;
        }
        self.contrary_results += 1;
        let is_confirmed = self.contrary_results >= limits::NACOS_HEALTH_CHECK_THRESHOLD;
        if is_confirmed {
            (self.is_unreachable, self.contrary_results) = (!is_reachable, 0);
        }
        is_confirmed
    }
}

impl Nacos {
    /// Stores an instance on behalf of `client`, or removes it.
    pub(super) async fn persist(
        &self,
        persistent: &PersistentInstance,
        is_removal: bool,
        client: IpAddr,
    ) -> Result<(), String> {
        let value = (!is_removal).then(|| persistent.value());
        self.store(persistent.id(), value, client).await
    }

    /// Stores a value on behalf of `client`, or removes it if `value` is `None`.
    pub(super) async fn store(
        &self,
        id: DataInfoId,
        value: Option<Arc<str>>,
        client: IpAddr,
    ) -> Result<(), String> {
        let _permit = RequestPermit::acquire(
            &self.persistent_instances.running_writes,
            limits::NACOS_PERSISTENT_WRITES_MAX,
        )
        .ok_or("too many concurrent writes of persistent instances or service settings; retry")?;
        let request = ControlRequest::Store(client, id, value);
        match self.gateway.control.request(request).await {
            Some(ControlResponse::Store(stored)) => stored,
            _ => Err("the node is too busy to store the change; retry".to_owned()),
        }
    }

    /// The stored instance that the form names, with the form's changes applied.
    pub(super) fn updated_persistent(
        &self,
        service: NacosService,
        form: &Form,
    ) -> Result<Option<PersistentInstance>, String> {
        let instance = Instance::from_form(form)?;
        let id = PersistentInstance { service, instance }.id();
        let instances = self.persistent_instances.instances.borrow();
        let Some(existing) = instances.get(&id) else {
            return Ok(None);
        };
        let PersistentInstance { service, instance } = existing.persistent.clone();
        let instance = instance.updated(form)?;
        Ok(Some(PersistentInstance { service, instance }))
    }

    /// Reloads everything, after the meta state was replaced or home nodes changed.
    pub(crate) fn reload_all_stored(self: &Rc<Self>, stored: &MetaState) {
        let existing: Vec<_> = self
            .persistent_instances
            .instances
            .borrow()
            .keys()
            .cloned()
            .collect();
        let removed = existing.iter().filter(|&id| stored.provided(id).is_none());
        for id in removed {
            self.reload_stored(id, stored);
        }
        self.settings.take();
        let all = stored.all_provided().map(|(id, _)| id);
        for id in all.filter(|id| is_nacos_value(id)) {
            self.reload_stored(id, stored);
        }
    }

    /// Reloads the stored value `id`, which may have changed.
    pub(crate) fn reload_stored(self: &Rc<Self>, id: &DataInfoId, stored: &MetaState) {
        if let Some(service) = ServiceSettings::service(id) {
            return self.reload_settings(service, stored);
        }
        let value = stored.provided(id).and_then(|it| it.value.as_deref());
        let persistent = value.and_then(|value| PersistentInstance::from_stored(id, value));
        let persistent = persistent.filter(|it| self.publishes_persistent(&it.instance));
        let mut instances = self.persistent_instances.instances.borrow_mut();
        let existing = instances.get(id).map(|it| &it.persistent);
        if existing == persistent.as_ref() {
            return;
        }
        match persistent {
            Some(persistent) => {
                let checked = CheckedInstance::new(persistent);
                self.publish_persistent(&checked.visible(), false);
                instances.insert(id.clone(), checked);
            }
            None => {
                if let Some(removed) = instances.remove(id) {
                    self.publish_persistent(&removed.persistent, true);
                }
            }
        }
    }

    /// Starts the health checks that are due, within the concurrency limits.
    pub(super) fn start_health_checks(self: &Rc<Self>, now: Instant) {
        let connection = self.persistent_instances.connection.borrow().clone();
        let Some(connection) = connection else {
            return;
        };
        let mut instances = self.persistent_instances.instances.borrow_mut();
        if connection.outbox.is_closed() {
            self.persistent_instances.connection.take();
            // The connection was closed like any client's. Publish again, unless the node is
            // shutting down.
            let again = instances
                .values()
                .filter(|_| !self.persistent_instances.is_stopping.get());
            return again.for_each(|checked| self.publish_persistent(&checked.visible(), false));
        }
        // The idle timeout does not apply to this connection.
        connection.mark_active(now);
        let is_due =
            |it: &CheckedInstance| now.since(it.checked_at) >= limits::NACOS_HEALTH_CHECK_INTERVAL;
        let due = instances.iter_mut().filter(|(_, it)| is_due(it));
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(_, it)| it.checked_at);
        let mut hosts: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for (id, checked) in due {
            let Instance { ip, port, .. } = &checked.persistent.instance;
            // Host names are not resolved, so such instances are not checked.
            let Ok(ip) = ip.parse() else {
                continue;
            };
            let check = self.health_check_of(&checked.persistent);
            if check == InstanceCheck::None {
                if std::mem::take(&mut checked.is_unreachable) {
                    self.publish_persistent(&checked.visible(), false);
                }
                continue;
            }
            if self.persistent_instances.running_checks.get() >= limits::NACOS_HEALTH_CHECKS_MAX {
                return;
            }
            let of_host = hosts.entry(ip).or_default();
            if *of_host >= limits::NACOS_HEALTH_CHECKS_PER_HOST_MAX {
                continue;
            }
            *of_host += 1;
            checked.checked_at = now;
            self.persistent_instances
                .running_checks
                .set(self.persistent_instances.running_checks.get() + 1);
            let (nacos, id) = (Rc::clone(self), id.clone());
            let address = SocketAddr::new(ip, *port);
            rt::spawn(async move {
                let is_reachable = match &check {
                    InstanceCheck::Http { path } => {
                        tcp_client::probe_http(address, path, limits::NACOS_HEALTH_CHECK_TIMEOUT)
                            .await
                    }
                    InstanceCheck::Tcp | InstanceCheck::None => {
                        tcp_client::probe_tcp(address, limits::NACOS_HEALTH_CHECK_TIMEOUT).await
                    }
                };
                nacos
                    .persistent_instances
                    .running_checks
                    .set(nacos.persistent_instances.running_checks.get() - 1);
                nacos.on_health_check(&id, address, is_reachable);
            });
        }
    }

    fn on_health_check(self: &Rc<Self>, id: &DataInfoId, address: SocketAddr, is_reachable: bool) {
        let mut instances = self.persistent_instances.instances.borrow_mut();
        if let Some(checked) = instances.get_mut(id)
            && checked.record_check(is_reachable)
        {
            let service = &checked.persistent.service.name;
            tracing::info!(target: "rollcall::nacos::persistent", %address, service, answers = is_reachable, "health of a persistent instance changed");
            self.publish_persistent(&checked.visible(), false);
        }
    }

    /// Publishes or unpublishes an instance without waiting for the result.
    fn publish_persistent(self: &Rc<Self>, persistent: &PersistentInstance, is_removal: bool) {
        let PersistentInstance { service, instance } = persistent;
        let connection = match self.persistent_connection() {
            Ok(connection) => connection,
            Err(reason) => {
                return tracing::warn!(target: "rollcall::nacos::persistent", reason, "cannot publish persistent instances");
            }
        };
        let service = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let (id, text) = (register_id(instance), instance.to_string());
        if is_removal {
            return drop(self.gateway.unpublish(&connection, &service, &id));
        }
        let response = self.gateway.publish(&connection, &service, &id, &text);
        let nacos = Rc::clone(self);
        rt::spawn(async move {
            let confirmed =
                nacos
                    .gateway
                    .confirm_publish(&connection, &service, &id, &text, response);
            if let Err(error) = confirmed.await {
                let reason = error.to_string();
                tracing::warn!(target: "rollcall::nacos::persistent", reason, text, "cannot publish a persistent instance");
            }
        });
    }

    /// Stops republishing, because the node is shutting down and others will take over.
    pub(super) fn release_persistent(&self) {
        self.persistent_instances.is_stopping.set(true);
    }

    /// The connection that publishes this node's persistent instances.
    fn persistent_connection(self: &Rc<Self>) -> Result<Rc<GatewayConnection>, String> {
        let mut connection = self.persistent_instances.connection.borrow_mut();
        if let Some(existing) = connection.as_ref() {
            return Ok(Rc::clone(existing));
        }
        let endpoints = Endpoints::both(PLACEHOLDER_ADDRESS);
        Ok(Rc::clone(
            connection.insert(self.gateway.open_connectionless(endpoints)?),
        ))
    }
}

/// Whether a stored value is a persistent instance or the settings of a Nacos service.
pub(crate) fn is_nacos_value(id: &DataInfoId) -> bool {
    PersistentInstance::is_stored_as(id) || ServiceSettings::service(id).is_some()
}

/// Checks that `client` may store and remove values.
pub(crate) fn check_client(stored: &MetaState, client: IpAddr) -> Result<(), String> {
    let side = RegistrationSide::Publisher;
    if stored.is_blacklisted(side, client) || stored.is_client_off(side, client, "") {
        return Err(format!("an operator has disabled publishing from {client}"));
    }
    Ok(())
}

/// Checks that the storage limits hold if this value is stored, or removed if it is `None`.
pub(crate) fn check_room(
    stored: &MetaState,
    id: &DataInfoId,
    value: Option<&str>,
) -> Result<(), String> {
    let bytes_max = limits::NACOS_PERSISTENT_INSTANCE_BYTES_MAX;
    // A removal has no value, but its id goes into the Raft log all the same.
    if value.unwrap_or(id.data_id()).len() > bytes_max {
        return Err(format!(
            "persistent instance or service settings too large: limit is {bytes_max} bytes"
        ));
    }
    let Some(value) = value else {
        return Ok(());
    };
    let others = stored.all_provided().filter(|&(other, _)| other != id);
    let others = others.filter(|(other, _)| is_nacos_value(other));
    let others = others.filter_map(|(_, it)| it.value.as_deref());
    let (count, bytes) = others.fold((1, value.len()), |(count, bytes), it| {
        (count + 1, bytes + it.len())
    });
    let has_room =
        count <= limits::NACOS_PERSISTENT_MAX && bytes <= limits::NACOS_PERSISTENT_BYTES_MAX;
    let full = || {
        format!(
            "storage for persistent instances and service settings is full: {count} entries of {bytes} bytes in total would exceed the limit of {} entries or {} bytes",
            limits::NACOS_PERSISTENT_MAX,
            limits::NACOS_PERSISTENT_BYTES_MAX
        )
    };
    has_room.then_some(()).ok_or_else(full)
}

#[cfg(test)]
mod tests {
    use rollcall_core::meta::{MetaCommand, OffClient};

    use super::*;

    #[test]
    fn health_changes_after_three_consecutive_results() {
        let instance = Instance::parse("10.0.0.7:80?nacos.ephemeral=false").expect("one");
        let service = NacosService::default();
        let mut checked = CheckedInstance::new(PersistentInstance { service, instance });

        let results = [
            true, false, false, true, false, false, false, false, true, true, true,
        ];
        let results = results.map(|is_reachable| checked.record_check(is_reachable));

        let changes: Vec<_> = (0..results.len()).filter(|&at| results[at]).collect();
        assert_eq!(changes, [6, 10]);
        assert!(checked.visible().instance.healthy);
    }

    #[test]
    fn disabled_clients_cannot_store_and_storage_is_limited() {
        let client = IpAddr::from([10, 0, 0, 7]);
        let persistent = |port: usize| {
            let text = format!("10.0.0.7:{port}?nacos.ephemeral=false");
            PersistentInstance {
                service: NacosService::default(),
                instance: Instance::parse(&text).expect("one"),
            }
        };
        let mut stored = MetaState::default();
        for port in 0..limits::NACOS_PERSISTENT_MAX {
            let one = persistent(port);
            assert_eq!(
                check_room(&MetaState::default(), &one.id(), Some("")),
                Ok(())
            );
            let put = MetaCommand::Put {
                data_info_id: one.id(),
                version: 1,
                value: one.value(),
            };
            stored.apply(put).expect("there is room");
        }
        let (existing, other) = (persistent(0).id(), persistent(60_000).id());

        assert_eq!(check_room(&stored, &existing, Some("")), Ok(()));
        assert!(check_room(&stored, &other, Some("")).is_err());
        assert_eq!(check_room(&stored, &existing, None), Ok(()));
        assert_eq!(check_client(&stored, client), Ok(()));
        let off = OffClient {
            ip: client,
            publishers: true,
            subscribers: false,
        };
        let off = MetaCommand::ClientsOff(vec![off]);
        stored.apply(off).expect("one client");
        assert!(check_client(&stored, client).is_err());
    }
}
