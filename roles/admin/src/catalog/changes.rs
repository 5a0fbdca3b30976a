//! Commits and audits the changes of namespaces and switches.

use rollcall_base::runtime::messages::catalog::{NamespaceChange, ToolError, ToolErrorCode};
use rollcall_core::gateway::{Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::meta::{MetaCommand, MetaRefusal, MetaState, nacos_switches, namespaces};
use rollcall_core::protocol::nacos::PUBLIC_NAMESPACE;
use rollcall_core::protocol::nacos::tools::namespace_name;
use rollcall_core::protocol::nacos::tools::namespaces::NamespaceInfo;
use rollcall_core::protocol::nacos::tools::switches::NacosSwitch;

use crate::audit_change;
use crate::node::ProposalError;

use super::context::{Context, Pieces};
use super::namespaces::find;

pub(super) async fn set_switch(
    context: &Context<'_>,
    switch: NacosSwitch,
    on: bool,
) -> Result<Pieces, ToolError> {
    let now_ms = context.node.wall_ms();
    let decide =
        |settings: &MetaState| Ok(nacos_switches::set_command(settings, switch, on, now_ms));
    let params = format!("entry={}&value={on}", switch.name());
    commit(context, "set Nacos switch", &params, decide).await?;
    Ok(Pieces::new())
}

pub(super) async fn change_namespace(
    context: &Context<'_>,
    id: &str,
    change: &NamespaceChange,
) -> Result<Pieces, ToolError> {
    let id = namespace_name(id);
    let params = format!("namespaceId={id}");
    match change {
        NamespaceChange::Create(info) => {
            let decide = |settings: &MetaState| {
                if id == PUBLIC_NAMESPACE || namespaces::is_created(settings, id) {
                    let message = format!("namespace {id} already exists");
                    return Err(ToolErrorCode::NamespaceExists.error(message));
                }
                put(settings, id, info)
            };
            commit(context, "create namespace", &params, decide).await?;
        }
        NamespaceChange::Edit(info) => {
            let is_created = namespaces::is_created(&context.node.meta(), id);
            // As in Nacos, an edit of the default namespace or of an unknown one has no effect.
            if is_created || id != PUBLIC_NAMESPACE && find(context, id).await?.is_some() {
                let decide = |settings: &MetaState| put(settings, id, info);
                commit(context, "change namespace", &params, decide).await?;
            }
        }
        NamespaceChange::Remove => {
            let decide = |settings: &MetaState| Ok(namespaces::remove_command(settings, id));
            commit(context, "remove namespace", &params, decide).await?;
        }
    }
    Ok(context.value(&true)?)
}

fn put(settings: &MetaState, id: &str, info: &NamespaceInfo) -> Result<MetaCommand, ToolError> {
    let command = namespaces::put_command(settings, id, info);
    command.map_err(|full| Refusal::new(RefusalKind::Busy, full.to_string()).into())
}

/// Commits the command that `decide` returns, and asks again if another change came first.
async fn commit(
    context: &Context<'_>,
    action: &str,
    params: &str,
    decide: impl Fn(&MetaState) -> Result<MetaCommand, ToolError>,
) -> Result<(), ToolError> {
    let (node, caller) = (context.node, &context.request.caller);
    let who = match &caller.principal {
        Some(principal) => format!("key {}", principal.name),
        None if caller.is_operator => "operator".to_owned(),
        None => "anonymous".to_owned(),
    };
    let who = format!("{who} over {}", caller.protocol.as_str());
    for _ in 0..limits::STORED_WRITE_STEPS_MAX {
        let command = decide(&node.meta())?;
        let failure = match node.propose(command).await {
            Err(ProposalError::Refused(MetaRefusal::NotNewer { .. })) => continue,
            result => result.err().map(|error| error.to_string()),
        };
        audit_change(action, params, &who, Some(caller.peer), failure.as_deref());
        return match failure {
            Some(why) => Err(Refusal::new(RefusalKind::Unavailable, why).into()),
            None => Ok(()),
        };
    }
    let message = "too many concurrent changes; retry";
    Err(Refusal::new(RefusalKind::Busy, message).into())
}
