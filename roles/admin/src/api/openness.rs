//! Commits changes of the settings, and responds with the ways in which they have changed access.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::{self, ApiError, ChangeResult, ChangeWarnings};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{AccessKey, is_access_id};
use rollcall_meta_core::config_store::ConfigWrite;
use rollcall_meta_core::{Blacklist, MetaCommand};
use serde_json::Value;

use crate::node::{AdminNode, split_refusal};
use crate::operations::access::effects::{self, Restrictions, WARNINGS_MAX};

fn changes_restrictions(command: &MetaCommand) -> bool {
    match command {
        MetaCommand::Put { data_info_id, .. } | MetaCommand::Remove { data_info_id, .. } => {
            is_access_id(data_info_id) || *data_info_id == Blacklist::data_info_id()
        }
        MetaCommand::Blacklist { .. } => true,
        _ => false,
    }
}

/// What the commands store for each key that they name.
fn key_edits(commands: &[MetaCommand]) -> BTreeMap<Box<str>, Option<Arc<str>>> {
    let mut edits = BTreeMap::new();
    for command in commands {
        let (id, value) = match command {
            MetaCommand::Put { data_info_id, value, .. } => (data_info_id, Some(value.clone())),
            MetaCommand::Remove { data_info_id, .. } => (data_info_id, None),
            _ => continue,
        };
        if AccessKey::is_key_id(id) {
            edits.insert(id.data_id().into(), value);
        }
    }
    edits
}

/// Commits the commands in order, up to the first refusal. The response has `data`, and warns about
/// each way in which access has changed.
pub(super) async fn apply(
    node: &dyn AdminNode,
    access: &AccessPolicy,
    commands: Vec<MetaCommand>,
    data: Option<Value>,
) -> Result<HttpResponse, ApiError> {
    apply_with_effects(node, access, commands, data, Vec::new(), Vec::new()).await
}

/// Like [`apply`], and then commits `writes`. If all succeed, the response also warns about their `side_effects`.
pub(super) async fn apply_with_effects(
    node: &dyn AdminNode,
    access: &AccessPolicy,
    commands: Vec<MetaCommand>,
    data: Option<Value>,
    side_effects: Vec<String>,
    writes: Vec<ConfigWrite>,
) -> Result<HttpResponse, ApiError> {
    let edits = key_edits(&commands);
    let current = |name: &str| AccessKey::find(&node.meta(), name);
    let expected: Vec<_> = edits.keys().map(|name| current(name.as_ref())).collect();
    let clients = effects::cut_offs(node, access, &commands).await;
    // The commands were made before that wait, and must not undo a different change.
    let is_outdated = edits.iter().zip(expected).any(|((name, value), expected)| {
        let wanted =
            value.as_deref().and_then(|it| AccessKey::from_stored(&AccessKey::id(name), it));
        ![expected, wanted].contains(&current(name.as_ref()))
    });
    if is_outdated {
        return Ok(reply::refused("another request has changed the access key meanwhile; retry"));
    }
    let before = commands.iter().any(changes_restrictions);
    let before = before.then(|| Restrictions::of(&node.meta()));
    let mut outcome = Ok(Ok(0));
    for command in commands {
        let Ok(Ok(affected)) = outcome else { break };
        let proposed = split_refusal(node.propose(command).await);
        outcome = proposed.map(|applied| applied.map(|it| affected + it.affected));
    }
    for write in writes {
        let Ok(Ok(affected)) = outcome else { break };
        outcome = split_refusal(node.write_config(write).await).map(|it| it.map(|_| affected));
    }
    let mut warnings = before.map_or_else(Vec::new, |before| {
        Restrictions::of(&node.meta()).changes(&before, access.requires_keys)
    });
    // The commands before a failed one have taken effect.
    let with_warnings = |why: String| {
        let warnings = warnings.iter().take(WARNINGS_MAX);
        warnings.fold(why, |why, warning| format!("{why}; {warning}"))
    };
    let affected = match outcome {
        Ok(Ok(affected)) => affected,
        Ok(Err(refusal)) => return Ok(reply::refused(&with_warnings(refusal.to_string()))),
        Err(error) if warnings.is_empty() => return Err(error),
        Err(error) => return Ok(reply::refused(&with_warnings(error.to_string()))),
    };
    warnings.splice(..0, side_effects);
    effects::shorten(&mut warnings);
    warnings.extend(clients.lines("cuts off"));
    Ok(confirm(data, warnings, affected))
}

/// The response to a change that has affected this many connections of the node.
pub(super) fn confirm(data: Option<Value>, warnings: Vec<String>, affected: u64) -> HttpResponse {
    let confirmation = ChangeResponse::confirmed(data, warnings);
    let mut response = reply::json(&confirmation);
    response.extensions_mut().insert(ChangeWarnings(confirmation.warnings));
    reply::with_result(response, ChangeResult::Applied(affected))
}
