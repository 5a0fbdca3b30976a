//! A service and its subscribers, in the shapes of the catalog and service APIs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::model::names::{DataInfoId, Name};
use crate::nacos::settings::InstanceCheck;
use crate::nacos::{Instance, ServiceSettings, service_info};

use super::{ToolApi, grouped_name, namespace_name};

/// The value of Nacos's port fields for a cluster whose probes go to each instance's own port.
const UNUSED_PORT: u16 = 80;

/// A service with all of its instances, including the disabled ones.
#[derive(Debug)]
pub struct ServiceView<'a> {
    /// Its name.
    pub id: &'a DataInfoId,
    pub settings: ServiceSettings,
    /// Its instances, with their overrides applied.
    pub instances: &'a [Instance],
}

/// A service can have too many instances to build a [`Value`] of them.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceWithHosts<'a> {
    #[serde(flatten)]
    fields: Value,
    cluster_map: BTreeMap<&'a str, ClusterWithHosts<'a>>,
}

#[derive(Serialize)]
struct ClusterWithHosts<'a> {
    #[serde(flatten)]
    fields: Value,
    hosts: Vec<CatalogHost<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum CatalogHost<'a> {
    Whole(service_info::NacosHost<'a>),
    Short {
        ip: Cow<'a, str>,
        port: u16,
        valid: bool,
        enabled: bool,
        weight: f64,
        metadata: &'a crate::nacos::MetadataMap,
    },
}

impl ServiceView<'_> {
    /// A row of the catalog.
    pub fn summary(&self) -> Value {
        let count = self.instances.len();
        let healthy = self.instances.iter().filter(|it| it.healthy).count();
        let is_triggered =
            count > 0 && healthy as f64 / count as f64 <= self.settings.protect_threshold;
        json!({
            "name": self.id.data_id(),
            "groupName": self.id.group(),
            "clusterCount": self.clusters().len(),
            "ipCount": count,
            "healthyInstanceCount": healthy,
            "triggerFlag": is_triggered.to_string(),
        })
    }

    /// A row of the catalog that includes the instances. `grouped` is its `group@@name`.
    pub fn with_instances<'a>(&'a self, api: ToolApi, grouped: &'a str) -> impl Serialize + 'a {
        let mut cluster_map = BTreeMap::new();
        for instance in self.instances {
            let host = match api {
                ToolApi::V3 => CatalogHost::Whole(service_info::host(instance, grouped)),
                ToolApi::V1 | ToolApi::V2 => CatalogHost::Short {
                    ip: instance.ip_as_sent(),
                    port: instance.port,
                    valid: instance.healthy,
                    enabled: instance.enabled,
                    weight: instance.weight,
                    metadata: &instance.metadata,
                },
            };
            let cluster = cluster_map.entry(instance.cluster.as_str());
            let cluster = cluster.or_insert_with(|| ClusterWithHosts {
                fields: self.cluster(&instance.cluster, api),
                hosts: Vec::new(),
            });
            cluster.hosts.push(host);
        }
        ServiceWithHosts { fields: self.later_fields(api), cluster_map }
    }

    /// The response of `/ns/service`.
    pub fn detail(&self, api: ToolApi) -> Value {
        if api != ToolApi::V1 {
            let clusters = self.clusters().into_iter();
            let mut detail = self.later_fields(api);
            detail["clusterMap"] = clusters.map(|it| (it, self.cluster(it, api))).collect();
            return detail;
        }
        let clusters = self.clusters().into_iter();
        let clusters = clusters
            .map(|name| json!({"name": name, "healthChecker": self.checker(name), "metadata": {}}));
        let mut detail = self.fields("name");
        detail["namespaceId"] = namespace_name(self.id.instance_id()).into();
        detail["clusters"] = clusters.collect();
        detail
    }

    /// The response of `/ns/catalog/service`.
    pub fn catalog_detail(&self) -> Value {
        let clusters = self.clusters().into_iter().map(|name| {
            json!({
                "serviceName": grouped_name(self.id),
                "name": name,
                "healthChecker": self.checker(name),
                "defaultPort": UNUSED_PORT,
                "defaultCheckPort": self.check_port(name).unwrap_or(UNUSED_PORT),
                "useIPPort4Check": self.check_port(name).is_none(),
                "metadata": {},
            })
        });
        json!({"service": self.fields("name"), "clusters": clusters.collect::<Value>()})
    }

    fn cluster(&self, name: &str, api: ToolApi) -> Value {
        let checker = self.checker(name);
        let mut cluster =
            json!({"clusterName": name, "healthChecker": checker, "metadata": {}, "hosts": null});
        if api == ToolApi::V3 {
            cluster["healthyCheckPort"] = self.check_port(name).unwrap_or(UNUSED_PORT).into();
            cluster["useInstancePortForCheck"] = self.check_port(name).is_none().into();
        }
        cluster
    }

    /// The fields that accompany a `clusterMap`.
    fn later_fields(&self, api: ToolApi) -> Value {
        let namespace = match api {
            ToolApi::V1 | ToolApi::V2 => "namespace",
            ToolApi::V3 => "namespaceId",
        };
        let mut fields = self.fields("serviceName");
        fields[namespace] = namespace_name(self.id.instance_id()).into();
        fields["ephemeral"] = self.instances.iter().any(|it| it.ephemeral).into();
        fields
    }

    fn fields(&self, name_field: &str) -> Value {
        json!({
            name_field: self.id.data_id(),
            "groupName": self.id.group(),
            "protectThreshold": self.settings.protect_threshold,
            "metadata": self.settings.metadata,
            "selector": {"type": "none", "contextType": "NONE"},
        })
    }

    fn clusters(&self) -> BTreeSet<&str> {
        self.instances.iter().map(|it| &*it.cluster).collect()
    }

    fn checker(&self, cluster: &str) -> Value {
        checker(self.settings.checks.get(cluster).unwrap_or(&InstanceCheck::DEFAULT))
    }

    fn check_port(&self, cluster: &str) -> Option<u16> {
        Some(self.settings.checks.get(cluster)?.port()?.get())
    }
}

fn checker(check: &InstanceCheck) -> Value {
    match check {
        InstanceCheck::Tcp { .. } => json!({"type": "TCP"}),
        InstanceCheck::Http { path, .. } => {
            json!({"type": "HTTP", "path": path, "headers": "", "expectedResponseCode": 200})
        }
        InstanceCheck::None => json!({"type": "NONE"}),
    }
}

/// The supported health checkers, by type.
pub fn checkers() -> Value {
    let path = String::new();
    json!({
        "HTTP": checker(&InstanceCheck::Http { path, port: None }),
        "NONE": checker(&InstanceCheck::None),
        "TCP": checker(&InstanceCheck::DEFAULT),
    })
}

/// The subscribers at one IP address that have the same application and client library. Nacos lists
/// them once, without a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NacosSubscriber {
    /// The address.
    pub ip: IpAddr,
    /// The application, if the client named one.
    pub app: Option<Name>,
    /// The name and version of the client library, if the client reported them.
    pub agent: Option<Name>,
}

impl NacosSubscriber {
    /// An entry of the list of subscribers.
    pub fn entry(&self, service: &DataInfoId, api: ToolApi) -> Value {
        let [app, agent] = [&self.app, &self.agent].map(|it| it.as_deref().unwrap_or("unknown"));
        let namespace = namespace_name(service.instance_id());
        match api {
            ToolApi::V1 | ToolApi::V2 => json!({
                "addrStr": self.ip,
                "agent": agent,
                "app": app,
                "ip": self.ip,
                "port": 0,
                "namespaceId": namespace,
                "serviceName": grouped_name(service),
                "cluster": "",
            }),
            ToolApi::V3 => json!({
                "namespaceId": namespace,
                "groupName": service.group(),
                "serviceName": service.data_id(),
                "ip": self.ip,
                "port": 0,
                "agent": agent,
                "appName": app,
                "address": format!("{}:0", self.ip),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_counts_disabled_instances_and_flags_the_threshold() {
        let instances = [
            "10.0.0.1:80?nacos.enabled=false",
            "10.0.0.2:80?nacos.healthy=false&nacos.cluster=EAST",
        ]
        .map(|text| Instance::parse(text).expect("an instance"));
        let id = DataInfoId::new("shop", "", "G");
        let summary = |protect_threshold, instances| {
            let settings = ServiceSettings { protect_threshold, ..ServiceSettings::default() };
            let id = &id;
            let view = ServiceView { id, settings, instances };
            view.summary()
        };

        let expected = json!({
            "name": "shop", "groupName": "G", "clusterCount": 2, "ipCount": 2,
            "healthyInstanceCount": 1, "triggerFlag": "true",
        });
        assert_eq!(summary(0.5, &instances[..]), expected);
        assert_eq!(summary(0.4, &instances[..])["triggerFlag"], "false");
        assert_eq!(summary(0.5, &[])["triggerFlag"], "false");
    }
}
