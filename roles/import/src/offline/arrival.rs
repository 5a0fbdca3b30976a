//! Ends the copied offline state of a provider that had disabled itself.
//!
//! Nacos does not show who has disabled an instance. Its first registration in Rollcall does: if that is disabled, the override
//! would only keep the provider from enabling itself. Java 1.4 always arrives as enabled, so its override stays.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rollcall_base::admin_api::instances::{InstanceJson, InstanceOverride, OverrideList};
use rollcall_base::output::{report, warn};
use rollcall_protocol::instance_text::InstanceAddress;
use serde_json::{Value, json};

use super::{OfflineStage, ServiceAddress, change_override, name_of};
use crate::Fallible;
use crate::job::ImportJob;
use crate::placeholders::read_served;

/// Decides once for each copy whose client has arrived. Returns whether another one is still waiting.
pub(super) fn settle(job: &ImportJob<'_>) -> Fallible<bool> {
    let listed: OverrideList = job.target.get("/api/instances/overrides")?;
    let mut overrides = BTreeMap::<ServiceAddress, Vec<InstanceOverride>>::new();
    for row in listed.overrides {
        if let Ok(address) = row.address.parse::<InstanceAddress>() {
            overrides.entry((row.id(), address)).or_default().push(row);
        }
    }
    let (mut lists, mut is_waiting) = (BTreeMap::new(), false);
    for (at, rows) in &overrides {
        let name = name_of(at);
        // A second row comes from the owner, and a pin at this stage from an operator.
        let [row] = &rows[..] else {
            continue;
        };
        let is_copy = row.enabled == Some(false) && !row.pinned;
        if !is_copy || OfflineStage::of(job, &name) != Some(OfflineStage::Waiting) {
            continue;
        }
        let list = match lists.entry(&at.0) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unread) => unread.insert(read_served(job, &at.0)?),
        };
        let stage = stage_in(list, &at.1);
        match stage {
            OfflineStage::Released => release(job, at, row)?,
            OfflineStage::Held => report(&format!(
                "{name} has registered as enabled, and stays offline as in Nacos; `rollcall instance online` ends that"
            )),
            OfflineStage::Waiting | OfflineStage::Pinned => is_waiting = true,
        }
        stage.record(job, &name);
    }
    job.save_ledger()?;
    Ok(is_waiting)
}

fn stage_in(list: &[InstanceJson<'_>], address: &InstanceAddress) -> OfflineStage {
    let clients = list.iter().filter(|it| {
        it.placeholder.is_none() && InstanceAddress::of_text(&it.value).as_ref() == Some(address)
    });
    match clients.map(|it| it.registered_disabled).min() {
        None => OfflineStage::Waiting,
        Some(true) => OfflineStage::Released,
        Some(false) => OfflineStage::Held,
    }
}

/// Lifts the override and restores its other edits, because `enabled=true` would send the instance traffic.
fn release(job: &ImportJob<'_>, at: &ServiceAddress, row: &InstanceOverride) -> Fallible {
    let lifted = change_override(job, at, "lift", &Value::Null);
    if row.weight.is_none() && row.metadata.is_empty() {
        return lifted;
    }
    // A lift without a response may have taken effect too.
    let edits = json!({"weight": row.weight, "metadata": row.metadata});
    if let Err(error) = change_override(job, at, "override", &edits) {
        warn(&format!("{} may have lost its override {edits}: {error}", name_of(at)));
    }
    lifted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::sample;

    #[test]
    fn a_copy_ends_only_if_every_client_at_its_address_has_disabled_itself() {
        let value = "10.0.0.1:80?nacos.enabled=false";
        let enabled = json!({
            "address": "10.0.0.1:80", "cluster": "DEFAULT", "enabled": false, "healthy": true, "weight": 1.0, "metadata": {},
            "value": value, "app": "", "zone": "", "overridden": true, "pinned": false,
        });
        let with = |instance: &Value, name: &str, value: Value| {
            let mut changed = instance.clone();
            changed[name] = value;
            changed
        };
        let disabled = with(&enabled, "registeredDisabled", true.into());
        let placeholder = with(&disabled, "placeholder", "p".into());
        let other = with(&enabled, "value", "10.0.0.2:80".into());
        let address = InstanceAddress::new("10.0.0.1", 80).expect("an address");
        for (list, stage) in [
            (json!([placeholder, other]), OfflineStage::Waiting),
            (json!([placeholder, disabled, other]), OfflineStage::Released),
            (json!([placeholder, enabled]), OfflineStage::Held),
            (json!([disabled, enabled]), OfflineStage::Held),
        ] {
            assert_eq!(stage_in(&sample::<Vec<InstanceJson<'_>>>(list), &address), stage);
        }
    }
}
