//! Keeps the ephemeral instances offline that are disabled in Nacos. Their clients would register as enabled.
//!
//! The override is pinned, so that it waits for the client. Once Nacos no longer lists the instance, the pin is removed, and the
//! override ends like any other.

use std::collections::BTreeMap;

use rollcall_core::migration::ledger::CopyMark;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::instance_text::InstanceAddress;
use serde_json::{Value, json};

use super::Fallible;
use super::catalog::{NacosCatalog, label};
use super::job::{ImportJob, rows, text};
use super::tally::{CopyOutcome, ItemKind::Offline};
use super::target::{id_in, service_query};
use crate::cli::admin_commands::escaped;

type ServiceAddress = (DataInfoId, String);

#[derive(Default)]
pub(super) struct OfflineCopier {
    /// Whether each address was enabled in Nacos at the last comparison.
    compared: Option<BTreeMap<ServiceAddress, bool>>,
}

impl OfflineCopier {
    /// `catalog` is `None` if Nacos has stopped.
    pub(super) fn round(
        &mut self,
        job: &ImportJob<'_>,
        catalog: Option<&NacosCatalog>,
    ) -> Fallible {
        let mut enabled = BTreeMap::new();
        for (id, service) in catalog.iter().flat_map(|it| &it.services) {
            for instance in service.instances.iter().filter(|it| it.ephemeral) {
                if let Some(address) = InstanceAddress::new(&instance.ip, instance.port) {
                    *enabled
                        .entry((id.clone(), address.to_string()))
                        .or_default() |= instance.enabled;
                }
            }
        }
        if self.compared.as_ref() == Some(&enabled) {
            return Ok(());
        }
        self.compared = None;
        let listed = job.target.get("/api/instances/overrides")?;
        let overrides = rows(&listed["overrides"])?.iter();
        let overrides = overrides.filter_map(|it| {
            Some((
                (id_in(it, "service"), text(&it["address"]).to_owned()),
                it["enabled"].as_bool()?,
            ))
        });
        let overrides: BTreeMap<_, _> = overrides.collect();
        for at in enabled
            .keys()
            .chain(overrides.keys().filter(|it| !enabled.contains_key(it)))
        {
            let name = format!("{} at {}", label(&at.0), at.1);
            if let Some(result) = copy(
                job,
                at,
                &name,
                enabled.get(at).copied(),
                overrides.get(at).copied(),
            ) {
                job.tally.record(Offline, &name, CopyOutcome::of(result)?);
            }
        }
        job.save_ledger()?;
        self.compared = Some(enabled);
        Ok(())
    }
}

/// Compares whether an address is enabled in Nacos and by its override. Returns `None` if it has no offline state.
fn copy(
    job: &ImportJob<'_>,
    at: &ServiceAddress,
    name: &str,
    in_nacos: Option<bool>,
    overridden: Option<bool>,
) -> Option<Fallible<CopyOutcome>> {
    let mark = job
        .mark(Offline, name)
        .filter(|it| it.rollcall == job.version(""));
    let set_pinned = |is_pinned: Option<bool>| {
        job.set_mark(
            Offline,
            name,
            is_pinned.map(|it| CopyMark {
                nacos: it.into(),
                rollcall: job.version(""),
            }),
        );
    };
    let change = |body: Value, is_pinned, outcome| {
        job.change(
            &format!(
                "/api/instances/override?{}&address={}",
                service_query(&at.0),
                escaped(&at.1)
            ),
            &body,
        )?;
        set_pinned(is_pinned);
        Ok(outcome)
    };
    Some(match (in_nacos, mark.map(|it| it.nacos != 0), overridden) {
        (Some(false), None, None) | (Some(false), Some(false), None | Some(false)) => change(
            json!({"enabled": false, "pinned": true}),
            Some(true),
            CopyOutcome::Copied,
        ),
        (Some(false), _, Some(false)) => Ok(CopyOutcome::Unchanged),
        (Some(false), ..) => Ok(CopyOutcome::Kept),
        (None, Some(true), Some(false)) => change(
            json!({"pinned": false}),
            Some(false),
            CopyOutcome::Unchanged,
        ),
        (Some(true), Some(_), Some(false)) => {
            let path = format!(
                "/api/instances/lift?{}&address={}",
                service_query(&at.0),
                escaped(&at.1)
            );
            job.change(&path, &Value::Null)
                .inspect(|()| set_pinned(None))
                .map(|()| CopyOutcome::Deleted)
        }
        (Some(true), Some(_), _) => {
            set_pinned(None);
            return None;
        }
        _ => return None,
    })
}
