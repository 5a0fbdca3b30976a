//! Sets or removes metadata keys on several instances of a service, with one override for each.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::limits;
use rollcall_meta_core::overrides::OverrideChange;
use rollcall_protocol::nacos::batch::BatchTarget;
use rollcall_protocol::nacos::metadata::parse_metadata;
use rollcall_protocol::nacos::{Instance, NacosService};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::json;

use super::NamingHandler;
use crate::nacos::http::{FormRequest, malformed};
use crate::nacos::versions::NacosHttpResult;

impl NamingHandler {
    /// Edits the named instances, or else all that the caller may change. `new_value` maps each value
    /// of the request to the one to set, or to `None` to remove its key.
    pub(super) async fn edit_metadata(
        &self,
        request: &FormRequest<'_>,
        new_value: fn(String) -> Option<String>,
    ) -> Result<NacosHttpResult, Refusal> {
        let (caller, form) = (request.caller, request.form);
        let service = &self.id_of(&NacosService::from_form(form)?);
        let listed = self.shared.instances.instances_to_override(caller, service).await?;
        let metadata = form.value("metadata");
        let metadata = metadata.ok_or_else(|| malformed("parameter metadata is missing"))?;
        let metadata = parse_metadata(metadata).map_err(malformed)?.into_iter();
        let change = OverrideChange {
            metadata: metadata.map(|(key, value)| (key, new_value(value))).collect(),
            ..OverrideChange::default()
        };
        let named = form.value("instances").map(BatchTarget::parse_list).transpose();
        let named: BTreeSet<_> = named.map_err(malformed)?.into_iter().flatten().collect();
        let selected = listed
            .into_iter()
            .filter(|it| named.is_empty() || named.contains(&target(&it.instance)));
        let selected: BTreeMap<_, _> =
            selected.map(|it| (it.address, describe(&it.instance))).collect();
        // The size of the list bounds an operator's batch.
        if selected.len() > limits::HTTP_ADDRESSES_MAX && !caller.is_operator {
            let (count, limit) = (selected.len(), limits::HTTP_ADDRESSES_MAX);
            let message = format!("a batch of {count} instances: limit is {limit}");
            return Err(Refusal::new(RefusalKind::TooLarge, message));
        }
        let mut updated = Vec::new();
        for (address, description) in selected {
            let changed =
                self.shared.instances.change_override(caller, service, address, change.clone());
            match changed.await {
                Ok(()) => updated.push(description),
                Err(refusal) if refusal.kind == RefusalKind::NotFound => {}
                Err(refusal) if refusal.kind == RefusalKind::Denied && named.is_empty() => {}
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(NacosHttpResult::json(json!({"updated": updated}).to_string()))
    }
}

fn target(instance: &Instance) -> BatchTarget {
    BatchTarget { ip: instance.ip.clone(), port: instance.port, cluster: instance.cluster.clone() }
}

/// An entry of the response, as Nacos writes it.
fn describe(instance: &Instance) -> String {
    let (ip, port, cluster) = (instance.ip_as_sent(), instance.port, &instance.cluster);
    let kind = if instance.ephemeral { "ephemeral" } else { "persist" };
    format!("{ip}:{port}:localhost:{cluster}:{kind}")
}
