//! Commits changes of the settings, and responds with the ways in which they have changed access.

use rollcall_base::admin_api::access::{KeyPreview, KeyPreviewResponse};
use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::http::reply::{self, ApiError, ChangeResult, ChangeWarnings};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::MetaCommand;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use serde_json::Value;

use super::ApiCall;
use crate::node::AdminNode;
use crate::operations::access::{AccessError, AccessOutcome, AccessWriter, ChangeOptions};

/// Commits the commands in order, up to the first refusal. The response has `data` and `notes`, and warns
/// about each way in which access has changed. For keys and roles, the node must have caught up.
pub(super) async fn apply(
    node: &dyn AdminNode,
    call: &ApiCall,
    commands: Vec<MetaCommand>,
    data: Option<Value>,
    notes: Vec<Message>,
) -> Result<HttpResponse, ApiError> {
    let options = ChangeOptions { is_dry_run: false, anyway: is_confirmed(call)? };
    let mut writer = AccessWriter::new(node, &call.access, options);
    match writer.commit_once(commands).await {
        Ok(()) => Ok(report(writer.finish(notes), options, data)),
        Err(error) => fail_midway(error, &writer.finish(Vec::new())),
    }
}

/// Whether the request overrides the guards against lockouts.
pub(super) fn is_confirmed(call: &ApiCall) -> Result<bool, ApiError> {
    Ok(call.params.boolean("anyway")?.unwrap_or_default())
}

/// The parameters `dryRun` and `anyway`.
pub(super) fn options(call: &ApiCall) -> Result<ChangeOptions, ApiError> {
    let is_dry_run = call.take_dry_run()?;
    Ok(ChangeOptions { is_dry_run, anyway: is_confirmed(call)? })
}

/// The response to a change, or to its dry run.
pub(super) fn report(
    outcome: AccessOutcome,
    options: ChangeOptions,
    data: Option<Value>,
) -> HttpResponse {
    let AccessOutcome { warnings, cut_offs, affected } = outcome;
    if options.is_dry_run {
        let data = KeyPreview { cut_offs };
        return reply::json(&KeyPreviewResponse { success: true, data, warnings });
    }
    confirm(data, [warnings, cut_offs].concat(), affected)
}

/// The reason for a refusal, and how to override it.
pub(super) fn explain(error: &AccessError) -> Message {
    match error.is_lockout() {
        true => message!("needs_anyway", "{error}; to do it regardless, pass --anyway", error),
        false => error.to_message(),
    }
}

/// The response to a change that was not made.
pub(super) fn fail(error: AccessError) -> Result<HttpResponse, ApiError> {
    match error {
        AccessError::Failed(_) | AccessError::Invalid(_) => Err(error.into()),
        _ => Ok(reply::refused(explain(&error))),
    }
}

/// The response to several commands, of which those before the failed one have taken effect.
pub(super) fn fail_midway(
    error: AccessError,
    done: &AccessOutcome,
) -> Result<HttpResponse, ApiError> {
    if done.warnings.is_empty() {
        return fail(error);
    }
    Ok(reply::refused(done.warnings.iter().cloned().fold(explain(&error), Message::followed_by)))
}

/// The response to a change that has affected this many connections of the node.
pub(super) fn confirm(data: Option<Value>, warnings: Vec<Message>, affected: u64) -> HttpResponse {
    let confirmation = ChangeResponse::confirmed(data, warnings);
    let mut response = reply::json(&confirmation);
    response.extensions_mut().insert(ChangeWarnings(confirmation.warnings));
    reply::with_result(response, ChangeResult::Applied(affected))
}
