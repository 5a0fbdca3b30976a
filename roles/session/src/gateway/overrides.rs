//! Instance overrides for the client protocols. The control executor carries them out, because they
//! need the owner of the service and the admin settings.

use rollcall_base::messages::OverrideRequest;
use rollcall_base::messages::control::{ChangeOverride, ListInstances};
use rollcall_core::access::{Caller, Grant, Protocol};
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::overrides::{EffectiveInstance, OverrideChange};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::Gateway;

impl Gateway {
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
        match self.authorize(caller, Permission::Publish, service) {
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
