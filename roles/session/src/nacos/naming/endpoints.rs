//! Reads and registers instances on behalf of the AI registry.

use rollcall_core::access::Caller;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::nacos::service_info::{self, NacosHost};
use rollcall_protocol::nacos::{Instance, NacosService};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::NamingHandler;
use crate::gateway::Endpoints;

/// The connection for which a list is read.
#[derive(Clone, Copy)]
pub(in crate::nacos) enum ListReader {
    Stream(ConnectId),
    Poll(Endpoints),
}

/// The client has not named the service itself.
fn naming(service: &NacosService, permission: &str) -> impl Fn(Refusal) -> Refusal {
    move |mut refusal| {
        if refusal.kind == RefusalKind::Denied {
            let NacosService { group, name, .. } = service;
            refusal.message = format!(
                "the endpoints need --{permission} for {name} in the group {group}: {refusal}"
            )
            .into_message();
        }
        refusal
    }
}

impl NamingHandler {
    /// The instances that a query for healthy ones returns.
    pub(in crate::nacos) async fn healthy_hosts(
        &self,
        reader: ListReader,
        caller: &Caller,
        service: &NacosService,
    ) -> Result<Vec<NacosHost<'static>>, Refusal> {
        let grant = self
            .authorize(caller, Permission::Subscribe, service)
            .map_err(naming(service, "subscribe"))?;
        let filter = self.instance_filter("", true, false);
        let list = match reader {
            ListReader::Stream(id) => self
                .gateway
                .call(|table, call| table.query(id, &grant, filter, call))
                .await?
                .into_list(),
            ListReader::Poll(endpoints) => self.poll(&grant, endpoints, 0, filter).await?,
        };
        let hosts = service_info::parse_hosts(&service_info::standalone(&list));
        hosts.ok_or_else(|| {
            Refusal::new(
                RefusalKind::Unavailable,
                "the list of the endpoints is not available here; retry",
            )
        })
    }

    /// Replaces a connection's instances of a service, or deregisters the first of `instances`.
    pub(in crate::nacos) async fn set_own_instances(
        &self,
        id: ConnectId,
        caller: &Caller,
        service: &NacosService,
        instances: &[Instance],
        is_removal: bool,
    ) -> Result<(), Refusal> {
        let grant = self
            .authorize_registration(id, caller, Permission::Publish, service)
            .map_err(naming(service, "publish"))?;
        let written =
            self.gateway.call(|table, call| match instances.first().filter(|_| is_removal) {
                Some(instance) => table.deregister(id, &grant, instance, call),
                None => table.set_instances(id, &grant, instances, call),
            });
        written.await.map(drop)
    }
}
