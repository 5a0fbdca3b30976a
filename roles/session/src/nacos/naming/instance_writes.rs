//! Maps the HTTP writes of instances: an ephemeral instance is a lease, a persistent
//! one is stored, and an update is an override.

use std::ops::Deref;

use rollcall_core::leases::{LeaseReply, LeaseRequest};
use rollcall_core::limits;
use rollcall_core::persistent::PersistentUpdate;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::overrides::OverrideChange;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::nacos::form::NacosHeartbeat;
use rollcall_protocol::nacos::timers::HeartbeatTimer;
use rollcall_protocol::nacos::{
    Form, Instance, InstanceEdit, NacosService, PersistentInstance, rules,
};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::NamingHandler;
use crate::nacos::http::{FormRequest, malformed};
use crate::nacos::versions::{HEARTBEAT_UNKNOWN, NacosHttpResult};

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

impl NamingHandler {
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
        let change = PersistentUpdate::Edit(named_instance(request.form)?, edit);
        request.store(&self.shared, change).await?;
        Ok(NacosHttpResult::ok())
    }

    /// Refuses what Nacos would not register. It checks more for an instance that `is_single`.
    pub(super) fn check_registration(
        &self,
        service: &NacosService<impl Deref<Target = str>>,
        instances: &[Instance],
        is_single: bool,
    ) -> Result<(), Refusal> {
        // A deregistration has no instances.
        if !self.checks_names.get() || instances.is_empty() {
            return Ok(());
        }
        let mut singles = instances.iter().filter(|_| is_single);
        singles.try_for_each(rules::check_single).map_err(malformed)?;
        rules::check_names(service, instances).map_err(malformed)
    }

    pub(super) async fn register(&self, request: &FormRequest<'_>) -> Result<(), Refusal> {
        // In the v3 API, a valid `true` makes the request a heartbeat.
        request.form.boolean("heartBeat").map_err(malformed)?;
        let named = named_instance(request.form)?;
        self.check_registration(&named.service, std::slice::from_ref(&named.instance), true)?;
        if !named.instance.ephemeral {
            return request.store(&self.shared, PersistentUpdate::Register(named)).await;
        }
        let put = LeaseRequest::put_instance(self.id_of(&named.service), &named.instance);
        match self.gateway.lease(request.caller, request.client, put).await? {
            LeaseReply::Renewed { .. } => self.gateway.table().refuse_if_cut_off(),
            _ => Ok(()),
        }
    }

    pub(super) async fn deregister(&self, request: &FormRequest<'_>) -> Result<(), Refusal> {
        let named = named_instance(request.form)?;
        if !named.instance.ephemeral {
            return request.store(&self.shared, PersistentUpdate::Deregister(named)).await;
        }
        let end = LeaseRequest::end_instance(self.id_of(&named.service), &named.instance);
        self.gateway.lease(request.caller, request.client, end).await.map(drop)
    }

    pub(super) async fn on_heartbeat(
        &self,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let service = NacosService::from_form(request.form)?;
        let NacosHeartbeat { instance, is_full } =
            NacosHeartbeat::from_form(request.form).map_err(malformed)?;
        let checked = is_full
            .then(|| self.check_registration(&service, std::slice::from_ref(&instance), true));
        // What may not be registered may still exist.
        let registers = matches!(checked, Some(Ok(())));
        let renewal = LeaseRequest::renew_instance(self.id_of(&service), &instance, registers);
        let reply = self.gateway.lease(request.caller, request.client, renewal).await?;
        let is_next_light = self.is_light_beat_enabled.get()
            && !matches!(reply, LeaseReply::FullHeartbeatDue { .. });
        let (code, interval_ms) = match reply {
            LeaseReply::Registered { interval_ms }
            | LeaseReply::Renewed { interval_ms }
            | LeaseReply::FullHeartbeatDue { interval_ms } => {
                self.gateway.table().refuse_if_cut_off()?;
                (HEARTBEAT_ACCEPTED, interval_ms)
            }
            LeaseReply::Ended | LeaseReply::Unknown => {
                checked.transpose()?;
                tracing::debug!(target: "rollcall::nacos::beats", peer = %request.caller.peer, "heartbeat of an unknown instance");
                (HEARTBEAT_UNKNOWN, limits::LEASE_INTERVAL_DEFAULT.as_millis() as u32)
            }
        };
        // `format!` would leave spare capacity that costs another allocation.
        let parts: [&str; 7] = [
            r#"{"clientBeatInterval":"#,
            &interval_ms.to_string(),
            r#","code":"#,
            &code.to_string(),
            r#","lightBeatEnabled":"#,
            if is_next_light { "true" } else { "false" },
            "}",
        ];
        Ok(NacosHttpResult::json(parts.concat()))
    }

    /// Overrides the fields that the request has. Its metadata replaces that of earlier updates, and
    /// lies over the registered metadata.
    pub(super) async fn update(&self, request: &FormRequest<'_>) -> Result<(), Refusal> {
        let named = named_instance(request.form)?;
        let mut edit = InstanceEdit::from_form(request.form).map_err(malformed)?;
        let metadata = edit.metadata.iter().flatten();
        let change = OverrideChange {
            enabled: edit.enabled,
            weight: edit.weight,
            metadata: metadata.map(|(key, value)| (key.clone(), Some(value.clone()))).collect(),
            replaces_metadata: edit.metadata.is_some(),
            ..OverrideChange::default()
        };
        let is_set = |timer: HeartbeatTimer| named.instance.metadata.get(timer.key()).is_some();
        let sets_timers = HeartbeatTimer::ALL.into_iter().any(is_set);
        self.override_instance(request, &named, change).await?;
        if named.instance.ephemeral && sets_timers {
            // Only the caller's own lease gets the timers.
            let Ok(grant) = self.authorize(request.caller, Permission::Publish, &named.service)
            else {
                return Ok(());
            };
            let retime = LeaseRequest::retime_instance(grant.service().clone(), &named.instance);
            return self.gateway.lease(request.caller, request.client, retime).await.map(drop);
        }
        // The override covers these fields. It has no health, which is stored with the instance.
        (edit.enabled, edit.weight, edit.metadata) = (None, None, None);
        if named.instance.ephemeral || edit == InstanceEdit::default() {
            return Ok(());
        }
        match request.store(&self.shared, PersistentUpdate::Edit(named, edit)).await {
            Err(refusal) if is_not_found(&refusal) => Ok(()),
            stored => stored,
        }
    }

    /// Changes an override. A persistent instance is stored a moment before it is listed, so the
    /// change waits for one that is. Any other change may precede its instance.
    async fn override_instance(
        &self,
        request: &FormRequest<'_>,
        named: &PersistentInstance,
        change: OverrideChange,
    ) -> Result<(), Refusal> {
        let (service, address) = (self.id_of(&named.service), address_of(&named.instance)?);
        let attempt = |may_precede| {
            let change = OverrideChange { may_precede, ..change.clone() };
            self.shared.instances.change_override(request.caller, &service, address.clone(), change)
        };
        let mut result = attempt(named.instance.ephemeral).await;
        if named.instance.ephemeral || !result.as_ref().is_err_and(is_not_found) {
            return result;
        }
        // An empty edit fails unless the instance is stored.
        let exists = PersistentUpdate::Edit(named.clone(), InstanceEdit::default());
        match request.store(&self.shared, exists).await {
            Err(refusal) if is_not_found(&refusal) => return attempt(true).await,
            stored => stored?,
        }
        let until = Clock::monotonic() + limits::NACOS_LIST_TIMEOUT;
        while result.as_ref().is_err_and(is_not_found) && Clock::monotonic() < until {
            rt::sleep(limits::NACOS_LIST_TIMEOUT / 50).await;
            result = attempt(false).await;
        }
        result
    }
}

fn is_not_found(refusal: &Refusal) -> bool {
    refusal.kind == RefusalKind::NotFound
}
