//! The AI registry: joins the descriptions in the config entries with the endpoints among the instances.

mod grpc;
mod http;

use rollcall_core::access::Caller;
use rollcall_core::ai_registry::{AiError, Endpoint, Release};
use rollcall_core::persistent::PersistentUpdate;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::nacos::instance::DEFAULT_CLUSTER;
use rollcall_protocol::nacos::settings::{InstanceCheck, SettingsEdit};
use rollcall_protocol::nacos::{NacosService, PUBLIC_NAMESPACE, PersistentInstance};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::naming::{ListReader, NamingHandler};
use crate::shared::SharedParts;
pub(super) use http::{AiOperation, ROUTES};

/// One request of one caller.
pub(super) struct AiRequest<'a> {
    shared: &'a SharedParts,
    naming: &'a NamingHandler,
    caller: &'a Caller,
    namespace: &'a str,
    reader: ListReader,
    /// Whether the caller is on this node's host.
    is_local: bool,
}

fn namespace_of<'a>(shared: &SharedParts, given: Option<&'a str>) -> &'a str {
    let resolved = shared.configs.resolve_namespace(given.unwrap_or_default());
    if resolved.is_empty() { PUBLIC_NAMESPACE } else { resolved }
}

impl AiRequest<'_> {
    /// The JSON of a server's version, with its endpoints.
    async fn server(&self, name: &str, id: &str, version: &str) -> Result<String, AiError> {
        let Self { shared, caller, namespace, .. } = *self;
        let detail =
            shared.configs.view_ai(caller, namespace, |it| it.server(name, id, version))?;
        let mut lists = Vec::new();
        for service in detail.services() {
            let hosts = self.naming.healthy_hosts(self.reader, caller, &service).await?;
            lists.push((service, hosts));
        }
        shared.configs.audit_ai_read(caller, namespace, detail.name());
        Ok(detail.encode(&lists)?)
    }

    /// Returns the id. Only the release that wins stores its direct endpoint.
    async fn release(
        &self,
        release: &Release,
        direct: Option<Endpoint>,
    ) -> Result<String, AiError> {
        if let Some((service, _)) = &direct {
            self.shared.auth.authorize(self.caller, Permission::Publish, &service.id())?;
        }
        let id = self.shared.configs.release(self.caller, self.namespace, release).await?;
        if let Some((service, instance)) = direct {
            // Reading them first keeps two releases from removing each other's.
            let mut replaced = self.direct_endpoints(&service).await?;
            replaced
                .retain(|it| (&it.instance.ip, it.instance.port) != (&instance.ip, instance.port));
            // As in Nacos, it is not probed: only its clients need to reach it.
            let check = Some((DEFAULT_CLUSTER.to_owned(), InstanceCheck::None));
            let settings = SettingsEdit { check, ..SettingsEdit::default() };
            self.store(PersistentUpdate::EditSettings(service.id(), settings)).await?;
            let own = PersistentInstance { service, instance };
            self.store(PersistentUpdate::Register(own.clone())).await?;
            for endpoint in replaced {
                self.store(PersistentUpdate::Deregister(endpoint)).await?;
                // The release of that endpoint may just have removed this one.
                self.store(PersistentUpdate::Register(own.clone())).await?;
            }
        }
        Ok(id)
    }

    /// A caller that may not publish the service has stored none.
    async fn direct_endpoints(
        &self,
        service: &NacosService,
    ) -> Result<Vec<PersistentInstance>, Refusal> {
        let listed =
            match self.shared.instances.instances_to_override(self.caller, &service.id()).await {
                Err(refusal) if refusal.kind == RefusalKind::Denied => Vec::new(),
                listed => listed?,
            };
        let persistent = listed.into_iter().map(|it| it.instance).filter(|it| !it.ephemeral);
        Ok(persistent
            .map(|instance| PersistentInstance { service: service.clone(), instance })
            .collect())
    }

    async fn remove_direct_endpoints(&self, service: &NacosService) -> Result<(), Refusal> {
        let endpoints = self.direct_endpoints(service).await?;
        let had_any = !endpoints.is_empty();
        for endpoint in endpoints {
            self.store(PersistentUpdate::Deregister(endpoint)).await?;
        }
        if had_any {
            // The settings stay while other instances need them.
            let _ = self.store(PersistentUpdate::RemoveSettings(service.id())).await;
        }
        Ok(())
    }

    async fn store(&self, change: PersistentUpdate) -> Result<(), Refusal> {
        self.shared.instances.store(self.caller, self.is_local, change).await
    }
}
