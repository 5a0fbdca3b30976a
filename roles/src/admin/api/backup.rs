//! Backup and restore of the operator settings as one JSON document.

use rollcall_core::meta::{MetaCommand, OffApp, OffClient};
use rollcall_core::model::names::DataInfoId;
use rollcall_io::http::HttpResponse;
use serde::{Deserialize, Serialize};

use super::{ApiCall, meta};
use crate::admin::node::{AdminNode, ProposalOutcome};
use crate::admin::params;
use crate::admin::reply::{self, ApiError};

/// All operator settings. Switches, the blacklist and the replica count are stored as values.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Backup {
    values: Vec<BackupValue>,
    clients_off: Vec<DisabledClient>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct BackupValue {
    data_id: String,
    instance_id: String,
    group: String,
    data: String,
}

#[derive(Serialize, Deserialize)]
struct DisabledClient {
    /// The address, and whether its publishers, subscribers or both are disabled.
    #[serde(flatten)]
    client: OffClient,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    app: Option<String>,
}

/// `GET /api/operators`.
pub(in crate::admin) fn show(node: &dyn AdminNode) -> HttpResponse {
    let meta = node.meta();
    let values = meta.all_provided().filter_map(|(id, provided)| {
        Some(BackupValue {
            data_id: id.data_id().to_owned(),
            instance_id: id.instance_id().to_owned(),
            group: id.group().to_owned(),
            data: provided.value.as_deref()?.to_owned(),
        })
    });
    let off = |client, app| DisabledClient { client, app };
    let addresses = meta.clients_off().map(|it| off(it.client, None));
    let apps = meta.apps_off();
    let apps = apps.map(|(app, it)| off(it.client, Some(app.to_string())));
    reply::json(&Backup {
        values: values.collect(),
        clients_off: addresses.chain(apps).collect(),
    })
}

/// `POST /api/operators`: restores a full or partial backup. Settings that it omits are unchanged.
pub(in crate::admin) async fn restore(
    node: &dyn AdminNode,
    call: &ApiCall,
) -> Result<HttpResponse, ApiError> {
    let body = params::json_body(call.headers(), &call.request.body)?;
    let backup: Backup = serde_json::from_value(body).map_err(|error| ApiError::Body {
        why: format!("is not a valid backup: {error}"),
    })?;
    let mut affected = 0;
    for command in commands(node, backup)? {
        match reply::split_refusal(node.propose(command).await)? {
            Ok(ProposalOutcome { affected: more, .. }) => affected += more,
            Err(refusal) => return Ok(reply::refused(&refusal.to_string())),
        }
    }
    Ok(reply::with_result(
        reply::success(),
        reply::ChangeResult::Applied(affected),
    ))
}

/// The commands that bring the node's settings in line with `backup`.
fn commands(node: &dyn AdminNode, backup: Backup) -> Result<Vec<MetaCommand>, ApiError> {
    let (state, mut commands) = (node.meta(), Vec::new());
    for value in backup.values {
        let id = DataInfoId::new(&value.data_id, &value.instance_id, &value.group);
        let before = state.provided(&id);
        if before.is_some_and(|it| it.value.as_deref() == Some(&*value.data)) {
            continue;
        }
        // The version must exceed any that clients may have seen.
        let min_version = before.map_or(0, |it| it.version.saturating_add(1));
        let version = meta::clock_version(node).max(min_version);
        commands.push(meta::put_command(id, version, value.data.into())?);
    }
    let is_applied = |off: &OffApp| state.is_off(off);
    let off = backup.clients_off.into_iter().map(|off| OffApp {
        app: off.app.map(|app| app.as_str().into()),
        client: off.client,
    });
    let off: Vec<_> = off.filter(|off| !is_applied(off)).collect();
    if !off.is_empty() {
        commands.push(MetaCommand::AppsOff(off));
    }
    Ok(commands)
}
