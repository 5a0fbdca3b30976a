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
use rollcall_core::meta::{MetaState, Side};
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::settings::Check;
use rollcall_core::protocol::nacos::{Form, Instance, Persistent, Service, Settings, register_id};
use rollcall_io::executor::rt;
use rollcall_io::reach;

use crate::runtime::messages::{Ask, AskResponse};
use crate::session::gateway::{Connection, Endpoints, RequestPermit};

use super::Nacos;

/// The placeholder address of the connection that publishes persistent instances.
const NOBODY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The persistent instances whose home is this node.
#[derive(Default)]
pub(super) struct Kept {
    /// The virtual connection that publishes them, opened on first use.
    connection: RefCell<Option<Rc<Connection>>>,
    /// The instances, by the id under which they are stored.
    instances: RefCell<BTreeMap<DataInfoId, Looked>>,
    /// The number of health checks in progress.
    looks: Cell<usize>,
    /// The number of writes in progress.
    stores: Cell<usize>,
    /// The node is shutting down.
    is_over: Cell<bool>,
}

/// A persistent instance and the state of its health check.
struct Looked {
    persistent: Persistent,
    is_unreachable: bool,
    /// The number of consecutive checks that contradicted `is_unreachable`.
    otherwise: u32,
    looked_at: Instant,
}

impl Looked {
    fn new(persistent: Persistent) -> Self {
        Self {
            persistent,
            is_unreachable: false,
            otherwise: 0,
            looked_at: Instant::default(),
        }
    }

    /// The instance as subscribers see it.
    fn shown(&self) -> Persistent {
        let instance = self.persistent.instance.clone();
        Persistent {
            instance: Instance {
                healthy: instance.healthy && !self.is_unreachable,
                ..instance
            },
            service: self.persistent.service.clone(),
        }
    }

    /// Records the result of a check. Returns true if the health changed.
    fn note(&mut self, answers: bool) -> bool {
        if answers != self.is_unreachable {
            self.otherwise = 0;
            return false;
        }
        self.otherwise += 1;
        let is_sure = self.otherwise >= limits::NACOS_LOOKS_AGREE;
        if is_sure {
            (self.is_unreachable, self.otherwise) = (!answers, 0);
        }
        is_sure
    }
}

impl Nacos {
    /// Stores an instance on behalf of `client`, or removes it.
    pub(super) async fn persist(
        &self,
        persistent: &Persistent,
        is_over: bool,
        client: IpAddr,
    ) -> Result<(), String> {
        let value = (!is_over).then(|| persistent.value());
        self.store(persistent.id(), value, client).await
    }

    /// Stores a value on behalf of `client`, or removes it if `value` is `None`.
    pub(super) async fn store(
        &self,
        id: DataInfoId,
        value: Option<Arc<str>>,
        client: IpAddr,
    ) -> Result<(), String> {
        let bytes_max = limits::NACOS_PERSISTENT_ONE_BYTES_MAX;
        // A removal has no value, but its id goes into the Raft log all the same.
        if value.as_deref().unwrap_or(id.data_id()).len() > bytes_max {
            return Err(format!(
                "persistent instance or service settings too large: limit is {bytes_max} bytes"
            ));
        }
        let _seat = RequestPermit::take(&self.kept.stores, limits::NACOS_STORES_MAX).ok_or(
            "too many concurrent writes of persistent instances or service settings; retry",
        )?;
        let ask = Ask::Store(client, id, value);
        match self.gateway.control.ask_control(ask).await {
            Some(AskResponse::Store(stored)) => stored,
            _ => Err("the node is too busy to store the change; retry".to_owned()),
        }
    }

    /// The stored instance that the form names, with the form's changes applied.
    pub(super) fn persistent(
        &self,
        service: Service,
        form: &Form,
    ) -> Result<Option<Persistent>, String> {
        let instance = Instance::of_form(form)?;
        let id = Persistent { service, instance }.id();
        let instances = self.kept.instances.borrow();
        let Some(known) = instances.get(&id) else {
            return Ok(None);
        };
        let Persistent { service, instance } = known.persistent.clone();
        let instance = instance.changed(form)?;
        Ok(Some(Persistent { service, instance }))
    }

    /// Reloads everything, after the meta state was replaced or home nodes changed.
    pub(crate) fn follow_all_stored(self: &Rc<Self>, stored: &MetaState) {
        let known: Vec<_> = self.kept.instances.borrow().keys().cloned().collect();
        let gone = known.iter().filter(|&id| stored.provided(id).is_none());
        for id in gone {
            self.follow_stored(id, stored);
        }
        self.settings.take();
        let all = stored.all_provided().map(|(id, _)| id);
        for id in all.filter(|id| is_of_nacos(id)) {
            self.follow_stored(id, stored);
        }
    }

    /// Reloads the stored value `id`, which may have changed.
    pub(crate) fn follow_stored(self: &Rc<Self>, id: &DataInfoId, stored: &MetaState) {
        if let Some(service) = Settings::service(id) {
            return self.follow_settings(service, stored);
        }
        let value = stored.provided(id).and_then(|it| it.value.as_deref());
        let persistent = value.and_then(|value| Persistent::stored(id, value));
        let persistent = persistent.filter(|it| self.home_of(&it.instance).is_none());
        let mut instances = self.kept.instances.borrow_mut();
        let known = instances.get(id).map(|it| &it.persistent);
        if known == persistent.as_ref() {
            return;
        }
        match persistent {
            Some(persistent) => {
                let looked = Looked::new(persistent);
                self.show(&looked.shown(), false);
                instances.insert(id.clone(), looked);
            }
            None => {
                if let Some(gone) = instances.remove(id) {
                    self.show(&gone.persistent, true);
                }
            }
        }
    }

    /// Starts the health checks that are due, within the concurrency limits.
    pub(super) fn look_at_kept(self: &Rc<Self>, now: Instant) {
        let connection = self.kept.connection.borrow().clone();
        let Some(connection) = connection else {
            return;
        };
        let mut instances = self.kept.instances.borrow_mut();
        if connection.line.is_cut() {
            self.kept.connection.take();
            // The connection was closed like any client's. Publish again, unless the node is
            // shutting down.
            let again = instances.values().filter(|_| !self.kept.is_over.get());
            return again.for_each(|looked| self.show(&looked.shown(), false));
        }
        // The idle timeout does not apply to this connection.
        connection.be_heard(now);
        let is_due = |it: &Looked| now.since(it.looked_at) >= limits::NACOS_LOOK_AT_EACH;
        let due = instances.iter_mut().filter(|(_, it)| is_due(it));
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(_, it)| it.looked_at);
        let mut hosts: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for (id, looked) in due {
            let Instance { ip, port, .. } = &looked.persistent.instance;
            // Host names are not resolved, so such instances are not checked.
            let Ok(ip) = ip.parse() else {
                continue;
            };
            let check = self.check_of(&looked.persistent);
            if check == Check::None {
                if std::mem::take(&mut looked.is_unreachable) {
                    self.show(&looked.shown(), false);
                }
                continue;
            }
            if self.kept.looks.get() >= limits::NACOS_LOOKS_MAX {
                return;
            }
            let of_host = hosts.entry(ip).or_default();
            if *of_host >= limits::NACOS_LOOKS_PER_HOST_MAX {
                continue;
            }
            *of_host += 1;
            looked.looked_at = now;
            self.kept.looks.set(self.kept.looks.get() + 1);
            let (nacos, id) = (Rc::clone(self), id.clone());
            let address = SocketAddr::new(ip, *port);
            rt::spawn(async move {
                let answers = match &check {
                    Check::Http { path } => {
                        reach::answers_at(address, path, limits::NACOS_LOOK_MAX).await
                    }
                    Check::Tcp | Check::None => {
                        reach::answers(address, limits::NACOS_LOOK_MAX).await
                    }
                };
                nacos.kept.looks.set(nacos.kept.looks.get() - 1);
                nacos.looked(&id, address, answers);
            });
        }
    }

    fn looked(self: &Rc<Self>, id: &DataInfoId, address: SocketAddr, answers: bool) {
        let mut instances = self.kept.instances.borrow_mut();
        if let Some(looked) = instances.get_mut(id)
            && looked.note(answers)
        {
            let service = &looked.persistent.service.name;
            tracing::info!(target: "rollcall::nacos::persistent", %address, service, answers, "health of a persistent instance changed");
            self.show(&looked.shown(), false);
        }
    }

    /// Publishes or unpublishes an instance without waiting for the result.
    fn show(self: &Rc<Self>, persistent: &Persistent, is_over: bool) {
        let Persistent { service, instance } = persistent;
        let connection = match self.keeper() {
            Ok(connection) => connection,
            Err(reason) => {
                return tracing::warn!(target: "rollcall::nacos::persistent", reason, "cannot publish persistent instances");
            }
        };
        let service = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let (id, text) = (register_id(instance), instance.to_string());
        if is_over {
            return drop(self.gateway.withdraw(&connection, &service, &id));
        }
        let answer = self.gateway.put(&connection, &service, &id, &text);
        let nacos = Rc::clone(self);
        rt::spawn(async move {
            let shown = nacos
                .gateway
                .see_to(&connection, &service, &id, &text, answer);
            if let Err(error) = shown.await {
                let reason = error.to_string();
                tracing::warn!(target: "rollcall::nacos::persistent", reason, text, "cannot publish a persistent instance");
            }
        });
    }

    /// Stops republishing, because the node is shutting down and others will take over.
    pub(super) fn let_go(&self) {
        self.kept.is_over.set(true);
    }

    /// The connection that publishes this node's persistent instances.
    fn keeper(self: &Rc<Self>) -> Result<Rc<Connection>, String> {
        let mut connection = self.kept.connection.borrow_mut();
        if let Some(known) = connection.as_ref() {
            return Ok(Rc::clone(known));
        }
        let ends = Endpoints::both(NOBODY);
        Ok(Rc::clone(connection.insert(self.gateway.visit(ends)?)))
    }
}

/// Whether a stored value is a persistent instance or the settings of a Nacos service.
pub(crate) fn is_of_nacos(id: &DataInfoId) -> bool {
    Persistent::is_stored_as(id) || Settings::service(id).is_some()
}

/// Checks that `client` may store or remove this value: it is not blocked, and the storage limits
/// hold.
pub(crate) fn check(
    stored: &MetaState,
    client: IpAddr,
    id: &DataInfoId,
    value: Option<&str>,
) -> Result<(), String> {
    let side = Side::Publisher;
    if stored.is_blacklisted(side, client) || stored.is_client_off(side, client, "") {
        return Err(format!("an operator has disabled publishing from {client}"));
    }
    let Some(value) = value else {
        return Ok(());
    };
    let others = stored.all_provided().filter(|&(other, _)| other != id);
    let others = others.filter(|(other, _)| is_of_nacos(other));
    let others = others.filter_map(|(_, it)| it.value.as_deref());
    let (count, bytes) = others.fold((1, value.len()), |(count, bytes), it| {
        (count + 1, bytes + it.len())
    });
    let is_room =
        count <= limits::NACOS_PERSISTENT_MAX && bytes <= limits::NACOS_PERSISTENT_BYTES_MAX;
    let full = || {
        format!(
            "storage for persistent instances and service settings is full: {count} entries of {bytes} bytes in total would exceed the limit of {} entries or {} bytes",
            limits::NACOS_PERSISTENT_MAX,
            limits::NACOS_PERSISTENT_BYTES_MAX
        )
    };
    is_room.then_some(()).ok_or_else(full)
}

#[cfg(test)]
mod tests {
    use rollcall_core::meta::{MetaCommand, OffClient};

    use super::*;

    #[test]
    fn one_look_that_fails_says_nothing_and_three_in_a_row_do() {
        let instance = Instance::parse("10.0.0.7:80?nacos.ephemeral=false").expect("one");
        let service = Service::default();
        let mut looked = Looked::new(Persistent { service, instance });

        let noted = [
            true, false, false, true, false, false, false, false, true, true, true,
        ];
        let noted = noted.map(|answers| looked.note(answers));

        let changes: Vec<_> = (0..noted.len()).filter(|&at| noted[at]).collect();
        assert_eq!(changes, [6, 10]);
        assert!(looked.shown().instance.healthy);
    }

    #[test]
    fn clients_that_are_off_store_nothing_and_the_others_not_without_end() {
        let client = IpAddr::from([10, 0, 0, 7]);
        let persistent = |port: usize| {
            let text = format!("10.0.0.7:{port}?nacos.ephemeral=false");
            Persistent {
                service: Service::default(),
                instance: Instance::parse(&text).expect("one"),
            }
        };
        let mut stored = MetaState::default();
        for port in 0..limits::NACOS_PERSISTENT_MAX {
            let one = persistent(port);
            assert_eq!(
                check(&MetaState::default(), client, &one.id(), Some("")),
                Ok(())
            );
            let put = MetaCommand::Put {
                data_info_id: one.id(),
                version: 1,
                value: one.value(),
            };
            stored.apply(put).expect("there is room");
        }
        let (known, other) = (persistent(0).id(), persistent(60_000).id());

        assert_eq!(check(&stored, client, &known, Some("")), Ok(()));
        assert!(check(&stored, client, &other, Some("")).is_err());
        assert_eq!(check(&stored, client, &known, None), Ok(()));
        let off = OffClient {
            ip: client,
            publishers: true,
            subscribers: false,
        };
        let off = MetaCommand::ClientsOff(vec![off]);
        stored.apply(off).expect("one client");
        assert!(check(&stored, client, &known, None).is_err());
    }
}
