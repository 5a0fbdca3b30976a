//! The HTTP requests that read the instances of a service.

use bytes::Bytes;
use rollcall_core::access::{Caller, Grant, check_name};
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::overrides::listed_instances;
use rollcall_protocol::nacos::{Form, Instance, NacosService, service_info};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::json;

use super::NamingHandler;
use super::instance_writes::address_of;
use crate::gateway::Endpoints;
use crate::nacos::http::{FormRequest, malformed};
use crate::nacos::versions::{NacosHttpCall, NacosHttpResult};

impl NamingHandler {
    pub(super) async fn list_instances(
        &self,
        request: &FormRequest<'_>,
        endpoints: Endpoints,
    ) -> Result<NacosHttpResult, Refusal> {
        let grant = request.authorize(&self.shared, Permission::Subscribe)?;
        let form = request.form;
        let clusters = form.value("clusters").or(form.value("clusterName"));
        let clusters = clusters.unwrap_or_default();
        check_name("clusters", clusters)?;
        let only_healthy = form.boolean("healthyOnly").map_err(malformed)?;
        // The Java client sends -1 if it could not open its UDP socket.
        let udp_port = form.value("udpPort").filter(|port| *port != "-1");
        let udp_port = udp_port.map(|_| form.number("udpPort")).transpose();
        let udp_port = udp_port.map_err(malformed)?.flatten().unwrap_or_default();
        let filter = self.instance_filter(clusters, only_healthy.unwrap_or_default(), true);
        let list = self.poll(&grant, endpoints, udp_port, filter).await?;
        Ok(NacosHttpResult::json(service_info::standalone(&list)))
    }

    /// One instance, also if it is disabled.
    pub(super) async fn get_instance(
        &self,
        call: &NacosHttpCall,
        request: &FormRequest<'_>,
        endpoints: Endpoints,
    ) -> Result<NacosHttpResult, Refusal> {
        let grant = request.authorize(&self.shared, Permission::Subscribe)?;
        let requested = Instance::from_form(request.form).map_err(malformed)?;
        let address = Some(address_of(&requested)?);
        let found = match self.shared.instances.instances_of(&grant, address).await {
            Ok(listed) => {
                let listed = listed.into_iter();
                let listed = listed.filter(|it| it.instance.cluster == requested.cluster);
                let newest = listed.max_by_key(|it| (it.instance.enabled, it.registered_ms));
                match newest.map(|it| it.instance) {
                    // Only the list of an isolated node shows what its clients have deregistered.
                    Some(it) if it.enabled && self.gateway.table().cluster().is_isolated => {
                        let list = self.whole_list(&grant, endpoints).await?;
                        service_info::find_host(&list, &requested).map(|_| it)
                    }
                    newest => newest,
                }
            }
            // A node that reaches no copy may still have a list.
            Err(refusal) if refusal.kind == RefusalKind::Unavailable => {
                let list = self.whole_list(&grant, endpoints).await?;
                service_info::find_host(&list, &requested).map(|host| Instance {
                    id: Some(host.instance_id),
                    has_brackets: host.ip.starts_with('['),
                    weight: host.weight,
                    healthy: host.healthy,
                    ephemeral: host.ephemeral,
                    enabled: true,
                    metadata: host.metadata.into_owned(),
                    ..requested
                })
            }
            Err(refusal) => return Err(refusal),
        };
        let instance =
            found.ok_or_else(|| Refusal::new(RefusalKind::NotFound, "instance not found"))?;
        let service = format!("{}@@{}", grant.service().group(), grant.service().data_id());
        let body = json!({
            call.field_name("service", "serviceName"): service,
            "ip": instance.ip_as_sent(),
            "port": instance.port,
            "clusterName": instance.cluster,
            "weight": instance.weight,
            "healthy": instance.healthy,
            "enabled": instance.enabled,
            "ephemeral": instance.ephemeral,
            "instanceId": instance.id_in(&service),
            "metadata": instance.metadata,
        });
        Ok(NacosHttpResult::json(body.to_string()))
    }

    /// The address and the health of each instance of the service `[namespace##]group@@name`.
    pub(super) async fn list_statuses(
        &self,
        caller: &Caller,
        key: &str,
    ) -> Result<NacosHttpResult, Refusal> {
        let (namespace, name) = key.split_once("##").unwrap_or(("", key));
        let form = Form::new([("namespaceId", namespace), ("serviceName", name)].into_iter());
        let service = NacosService::from_form(&form)?;
        let grant = self.authorize(caller, Permission::Subscribe, &service)?;
        let listed = listed_instances(self.shared.instances.instances_of(&grant, None).await?);
        let instances = listed.iter().map(|it| &it.instance);
        let statuses =
            instances.map(|it| format!("{}:{}_{}", it.ip_as_sent(), it.port, it.healthy));
        let body = json!({"ips": statuses.collect::<Vec<_>>()});
        Ok(NacosHttpResult::json(body.to_string()))
    }

    async fn whole_list(&self, grant: &Grant, endpoints: Endpoints) -> Result<Bytes, Refusal> {
        let filter = self.instance_filter("", false, true);
        let list = self.poll(grant, endpoints, 0, filter).await?;
        Ok(service_info::standalone(&list))
    }
}
