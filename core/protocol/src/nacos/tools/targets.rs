//! Instances as target groups of Prometheus's HTTP service discovery.
//!
//! Prometheus rejects the whole response if one label name is invalid, and any client can choose
//! metadata keys. So every key is made valid.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::model::names::DataInfoId;
use crate::nacos::Instance;

use super::namespace_name;

/// One instance and its labels.
#[derive(Debug, Serialize)]
pub struct TargetGroup<'a> {
    targets: [String; 1],
    labels: BTreeMap<Cow<'a, str>, &'a str>,
}

impl<'a> TargetGroup<'a> {
    /// Labels an instance with its metadata, its place and its state. If several keys give one name,
    /// the key that is spelled like it wins. No key replaces a label of the registry.
    pub fn new(service: &'a DataInfoId, instance: &'a Instance) -> Self {
        let mut labels = BTreeMap::new();
        for (key, value) in instance.metadata.iter() {
            match label_name(key) {
                name @ Cow::Borrowed(_) => labels.extend([(name, value)]),
                name => labels.extend((!labels.contains_key(&name)).then_some((name, value))),
            }
        }
        let text = |is_true| if is_true { "true" } else { "false" };
        let own = [
            ("__meta_clusterName", instance.cluster.as_str()),
            ("__meta_namespaceId", namespace_name(service.instance_id())),
            ("__meta_groupName", service.group()),
            ("__meta_serviceName", service.data_id()),
            ("__meta_healthy", text(instance.healthy)),
            ("__meta_enabled", text(instance.enabled)),
        ];
        labels.extend(own.map(|(name, value)| (Cow::Borrowed(name), value)));
        let Instance { ip, port, .. } = instance;
        let target = match ip.as_str() {
            ip if ip.contains(':') => format!("[{ip}]:{port}"),
            host => format!("{host}:{port}"),
        };
        Self { targets: [target], labels }
    }
}

/// A name that matches `[a-zA-Z_][a-zA-Z0-9_]*`. It is borrowed if the key does.
fn label_name(key: &str) -> Cow<'_, str> {
    let is_valid = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let needs_prefix = key.chars().next().is_none_or(|it| it.is_ascii_digit());
    if !needs_prefix && key.chars().all(is_valid) {
        return Cow::Borrowed(key);
    }
    let characters = key.chars().map(|it| if is_valid(it) { it } else { '_' });
    let prefix = needs_prefix.then_some('_');
    Cow::Owned(prefix.into_iter().chain(characters).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn any_metadata_gives_valid_label_names() {
        let text = "[::1]:80?a.b=1&a_b=2&c-d=3&c.d=4&9s=5&=6&区x=7&__meta_serviceName=other";
        let instance = Instance::parse(text).expect("an instance");
        let service = DataInfoId::new("shop", "", "G");

        let group = json!(TargetGroup::new(&service, &instance));

        let labels = json!({
            "a_b": "2", "c_d": "3", "_9s": "5", "_": "6", "_x": "7",
            "__meta_clusterName": "DEFAULT", "__meta_namespaceId": "public",
            "__meta_groupName": "G", "__meta_serviceName": "shop",
            "__meta_healthy": "true", "__meta_enabled": "true",
        });
        assert_eq!(group, json!({"targets": ["[::1]:80"], "labels": labels}));
    }
}
