//! Overrides, persistent instances and service settings for the client protocols. The control executor
//! reads and changes them, because they need the owner of the service and the admin settings.

use std::rc::Rc;

use rollcall_base::messages::control::{ChangeOverride, ListInstances, WritePersistent};
use rollcall_base::messages::{OverrideRequest, PersistentRequest};
use rollcall_core::access::{Caller, Grant, Protocol};
use rollcall_core::persistent::PersistentUpdate;
use rollcall_core::virtual_connections::Reply;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::overrides::{EffectiveInstance, OverrideChange};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::control::ControlClient;
use crate::gateway::Gateway;

/// Checks the requests of one core for instances, and sends them to the control executor.
pub(crate) struct ClientInstances {
    gateway: Rc<Gateway>,
    control: Rc<ControlClient>,
    visibility: Visibility,
}

impl ClientInstances {
    pub(crate) fn new(
        gateway: Rc<Gateway>,
        control: Rc<ControlClient>,
        visibility: Visibility,
    ) -> Self {
        Self { gateway, control, visibility }
    }

    /// Authorizes and commits a change. `is_local` says whether the caller is on this node's host.
    pub(crate) async fn store(
        &self,
        caller: &Caller,
        is_local: bool,
        change: PersistentUpdate,
    ) -> Result<(), Refusal> {
        // An instance is listed by the permission of its key, which an operator needs too.
        let is_exempt = caller.is_operator && !matches!(change, PersistentUpdate::Register(_));
        match self.gateway.auth.authorize(caller, Permission::Publish, &change.service()) {
            Err(refusal) if !is_exempt || refusal.kind != RefusalKind::Denied => {
                return Err(refusal);
            }
            _ => change.check_size()?,
        }
        let mut caller = caller.clone();
        // The holder of a removed key does not own what a later key of that name stores.
        if self.gateway.auth.owner_tag(&caller).is_none() {
            caller.principal = None;
        }
        let client = caller.peer.ip();
        let service = change.service();
        let request = WritePersistent(Box::new(PersistentRequest { caller, is_local, change }));
        self.control.write(client, request).await??;
        self.gateway.call(|table, call| table.note_write(service, call, Reply::Done)).await?;
        Ok(())
    }

    /// Authorizes, commits and audits a change of an instance, whichever protocol registered it.
    pub(crate) async fn change_override(
        &self,
        caller: &Caller,
        service: &DataInfoId,
        address: InstanceAddress,
        change: OverrideChange,
    ) -> Result<(), Refusal> {
        self.authorize_override(caller, service)?;
        let request = ChangeOverride(Box::new(OverrideRequest {
            caller: caller.clone(),
            service: service.clone(),
            address,
            change,
        }));
        self.control.write(caller.peer.ip(), request).await?
    }

    /// An operator needs no permission on the service.
    fn authorize_override(&self, caller: &Caller, service: &DataInfoId) -> Result<(), Refusal> {
        match self.gateway.auth.authorize(caller, Permission::Publish, service) {
            Err(refusal) if caller.is_operator && refusal.kind == RefusalKind::Denied => Ok(()),
            result => result.map(drop),
        }
    }

    /// The instances of a service, for a caller that may change its overrides.
    pub(crate) async fn instances_to_override(
        &self,
        caller: &Caller,
        service: &DataInfoId,
    ) -> Result<Vec<EffectiveInstance>, Refusal> {
        self.authorize_override(caller, service)?;
        self.read_instances(caller, service, None).await
    }

    /// The instances of a service, or those at one address, including the disabled ones.
    pub(crate) async fn instances_of(
        &self,
        grant: &Grant,
        address: Option<InstanceAddress>,
    ) -> Result<Vec<EffectiveInstance>, Refusal> {
        self.read_instances(grant.caller(), grant.service(), address).await
    }

    async fn read_instances(
        &self,
        caller: &Caller,
        service: &DataInfoId,
        address: Option<InstanceAddress>,
    ) -> Result<Vec<EffectiveInstance>, Refusal> {
        let request = ListInstances(service.clone(), address);
        let instances = self.control.read(caller.peer.ip(), request).await??;
        let is_nacos = matches!(caller.protocol, Protocol::NacosGrpc | Protocol::NacosHttp);
        Ok(instances.into_iter().filter_map(|it| it.seen_by(self.visibility, is_nacos)).collect())
    }
}
