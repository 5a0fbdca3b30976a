//! Maps the HTTP writes of instances onto the gateway: an ephemeral instance is a lease, a persistent
//! one is stored, and an update is an override.

use std::rc::Rc;

use rollcall_core::auth::Permission;
use rollcall_core::gateway::leases::{HeartbeatDetail, LeaseReply, LeaseRequest};
use rollcall_core::gateway::stored::StoredChange;
use rollcall_core::gateway::{Caller, Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::meta::overrides::OverrideChange;
use rollcall_core::protocol::instance_text::InstanceAddress;
use rollcall_core::protocol::nacos::form::NacosHeartbeat;
use rollcall_core::protocol::nacos::instance::DEFAULT_CLUSTER;
use rollcall_core::protocol::nacos::{
    Form, Instance, InstanceEdit, NacosService, PersistentInstance,
};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use serde_json::json;

use super::Nacos;
use super::http::{FormRequest, malformed};
use super::naming::{INSTANCE, InstanceWrite, NamingOperation, ROUTES};
use super::route_table;
use super::versions::{HEARTBEAT_UNKNOWN, NacosHttpResult};

/// The code for an accepted heartbeat.
const HEARTBEAT_ACCEPTED: u32 = 10_200;

/// The address of an instance, as overrides name it.
pub(super) fn address_of(instance: &Instance) -> Result<InstanceAddress, Refusal> {
    let address = InstanceAddress::new(&instance.ip, instance.port);
    address.ok_or_else(|| malformed("parameter ip must be an IP address or a host name"))
}

/// The service and the instance that a form names.
fn named_instance(form: &Form) -> Result<PersistentInstance, Refusal> {
    Ok(PersistentInstance {
        service: NacosService::from_form(form)?,
        instance: Instance::from_form(form).map_err(malformed)?,
    })
}

impl Nacos {
    /// Handles a write that an older node has forwarded. `endpoint` is the rest of its path.
    pub(super) async fn write_instance(
        self: &Rc<Self>,
        caller: &Caller,
        method: &str,
        endpoint: &str,
        form: &Form,
    ) -> Result<NacosHttpResult, Refusal> {
        let operation = route_table::find(ROUTES, method, &format!("{INSTANCE}{endpoint}"));
        let Some(NamingOperation::Write(write)) = operation else {
            return Err(Refusal::new(RefusalKind::NotFound, "unsupported request"));
        };
        // The caller's address is the one that the other node saw.
        let is_local = false;
        let request = FormRequest {
            caller,
            form,
            is_local,
        };
        self.perform_write(write, &request).await
    }

    pub(super) async fn perform_write(
        self: &Rc<Self>,
        write: InstanceWrite,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        match write {
            InstanceWrite::Register => self.register(request).await?,
            InstanceWrite::Update => self.update(request).await?,
            InstanceWrite::Deregister => self.deregister(request).await?,
            InstanceWrite::Heartbeat => return self.on_heartbeat(request).await,
        }
        Ok(NacosHttpResult::ok())
    }

    /// Sets the health of a persistent instance.
    pub(super) async fn set_health(
        &self,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let healthy = request.form.boolean("healthy").map_err(malformed)?;
        let edit = InstanceEdit {
            healthy: Some(healthy.ok_or_else(|| malformed("parameter healthy is missing"))?),
            ..InstanceEdit::default()
        };
        let change = StoredChange::Edit(named_instance(request.form)?, edit);
        self.store(request, change).await?;
        Ok(NacosHttpResult::ok())
    }

    pub(super) async fn store(
        &self,
        request: &FormRequest<'_>,
        change: StoredChange,
    ) -> Result<(), Refusal> {
        let stored = self.gateway.store(request.caller, request.is_local, change);
        stored.await
    }

    async fn register(&self, request: &FormRequest<'_>) -> Result<(), Refusal> {
        // In the v3 API, a valid `true` makes the request a heartbeat.
        request.form.boolean("heartBeat").map_err(malformed)?;
        let named = named_instance(request.form)?;
        if !named.instance.ephemeral {
            return self.store(request, StoredChange::Register(named)).await;
        }
        let put = LeaseRequest::put_instance(self.id_of(&named.service), &named.instance);
        self.gateway.lease(request.caller, put).await.map(drop)
    }

    async fn deregister(&self, request: &FormRequest<'_>) -> Result<(), Refusal> {
        let named = named_instance(request.form)?;
        if !named.instance.ephemeral {
            return self.store(request, StoredChange::Deregister(named)).await;
        }
        let end = LeaseRequest::end_instance(self.id_of(&named.service), &named.instance);
        self.gateway.lease(request.caller, end).await.map(drop)
    }

    async fn on_heartbeat(&self, request: &FormRequest<'_>) -> Result<NacosHttpResult, Refusal> {
        let service = self.id_of(&NacosService::from_form(request.form)?);
        let beat = NacosHeartbeat::from_form(request.form).map_err(malformed)?;
        let (mut instance, named) = (beat.instance, Instance::cluster_in(request.form));
        instance.ephemeral = true;
        if let Some(named) = named.filter(|_| instance.cluster == DEFAULT_CLUSTER) {
            named.clone_into(&mut instance.cluster);
        }
        let detail = HeartbeatDetail {
            names_cluster: named.is_some() || instance.cluster != DEFAULT_CLUSTER,
            is_full: beat.is_full,
        };
        let renewal = LeaseRequest::renew_instance(service, &instance, detail);
        let (code, interval_ms) = match self.gateway.lease(request.caller, renewal).await? {
            LeaseReply::Registered { interval_ms } | LeaseReply::Renewed { interval_ms } => {
                (HEARTBEAT_ACCEPTED, u128::from(interval_ms))
            }
            LeaseReply::Ended | LeaseReply::Unknown => {
                tracing::debug!(target: "rollcall::nacos::beats", peer = %request.caller.peer, "heartbeat of an unknown instance");
                (
                    HEARTBEAT_UNKNOWN,
                    limits::LEASE_INTERVAL_DEFAULT.as_millis(),
                )
            }
        };
        let answer =
            json!({"clientBeatInterval": interval_ms, "code": code, "lightBeatEnabled": true});
        Ok(NacosHttpResult::json(answer.to_string()))
    }

    /// Overrides the fields that the request has. Its metadata replaces that of earlier updates, and
    /// lies over the registered metadata.
    async fn update(&self, request: &FormRequest<'_>) -> Result<(), Refusal> {
        let named = named_instance(request.form)?;
        let mut edit = InstanceEdit::from_form(request.form).map_err(malformed)?;
        let metadata = edit.metadata.iter().flatten();
        let change = OverrideChange {
            enabled: edit.enabled,
            weight: edit.weight,
            metadata: metadata
                .map(|(key, value)| (key.clone(), Some(value.clone())))
                .collect(),
            replaces_metadata: edit.metadata.is_some(),
            ..OverrideChange::default()
        };
        let has_older_peers = self.gateway.has_older_peers();
        self.override_instance(request, &named, change).await?;
        if named.instance.ephemeral && has_older_peers {
            return self.rewrite_lease(request, &named).await;
        }
        // An override has no health, and older nodes do not obey it.
        if !has_older_peers {
            (edit.enabled, edit.weight, edit.metadata) = (None, None, None);
        }
        if named.instance.ephemeral || edit == InstanceEdit::default() {
            return Ok(());
        }
        match self.store(request, StoredChange::Edit(named, edit)).await {
            Err(refusal) if is_not_found(&refusal) => Ok(()),
            stored => stored,
        }
    }

    /// Changes an override. A persistent instance is stored a moment before it is listed, so the
    /// change waits for one that is.
    async fn override_instance(
        &self,
        request: &FormRequest<'_>,
        named: &PersistentInstance,
        change: OverrideChange,
    ) -> Result<(), Refusal> {
        let (service, address) = (self.id_of(&named.service), address_of(&named.instance)?);
        let attempt = || {
            let (address, change) = (address.clone(), change.clone());
            self.gateway
                .change_override(request.caller, &service, address, change)
        };
        let mut result = attempt().await;
        if named.instance.ephemeral || !result.as_ref().is_err_and(is_not_found) {
            return result;
        }
        // An empty edit fails unless the instance is stored.
        let exists = StoredChange::Edit(named.clone(), InstanceEdit::default());
        self.store(request, exists).await?;
        let until = Clock::monotonic() + limits::NACOS_LIST_TIMEOUT;
        while result.as_ref().is_err_and(is_not_found) && Clock::monotonic() < until {
            rt::sleep(limits::NACOS_LIST_TIMEOUT / 50).await;
            result = attempt().await;
        }
        result
    }

    /// Registers the caller's lease again with its override applied, for the nodes that do not obey
    /// overrides. An older home has done that itself.
    async fn rewrite_lease(
        &self,
        request: &FormRequest<'_>,
        named: &PersistentInstance,
    ) -> Result<(), Refusal> {
        let (gateway, instance) = (&self.gateway, &named.instance);
        let grant = self.authorize(request.caller, Permission::Publish, &named.service);
        let (Ok(grant), None) = (grant, gateway.older_home_of(instance)) else {
            return Ok(());
        };
        let detail = HeartbeatDetail {
            names_cluster: true,
            is_full: false,
        };
        let renewal = LeaseRequest::renew_instance(grant.service().clone(), instance, detail);
        if gateway.lease(request.caller, renewal).await? == LeaseReply::Unknown {
            return Ok(());
        }
        let listed = gateway
            .instances_of(&grant, Some(address_of(instance)?))
            .await?;
        let own = listed.into_iter().filter(|it| {
            let owner = it.register_id.owner_tag();
            (owner.is_none() || owner == grant.owner_tag())
                && it.instance.ephemeral
                && it.instance.cluster == instance.cluster
        });
        let Some(mut own) = own.max_by_key(|it| it.registered_ms).map(|it| it.instance) else {
            return Ok(());
        };
        // The listing may be older than the renewal.
        own.healthy = instance.healthy;
        let put = LeaseRequest::put_instance(grant.service().clone(), &own);
        gateway.lease(request.caller, put).await.map(drop)
    }
}

fn is_not_found(refusal: &Refusal) -> bool {
    refusal.kind == RefusalKind::NotFound
}
