//! Commits and audits the changes of namespaces and switches.

use rollcall_base::messages::catalog::{NamespaceChange, ToolError, ToolErrorCode};
use rollcall_core::persistent::WriteStep;
use rollcall_meta_core::namespaces::{self, UnusableId};
use rollcall_meta_core::{MetaCommand, MetaState, nacos_switches};
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;
use rollcall_protocol::nacos::tools::namespace_name;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;
use rollcall_protocol::nacos::tools::switches::NacosSwitch;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::context::{Context, Pieces};
use super::namespaces::find;
use crate::config_store::namespace_reuse::{self, unavailable};
use crate::operations::audit::audit_change;
use crate::operations::settings;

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
    let (given, id) = (id, namespace_name(id));
    let params = format!("namespaceId={id}");
    match change {
        NamespaceChange::Create(info) => {
            namespace_reuse::before_creation(context.node, id).await.map_err(unavailable)?;
            let decide = |settings: &MetaState| {
                namespaces::check_new_id(given).map_err(unusable)?;
                if namespaces::is_created(settings, id) {
                    let message = format!("namespace {id} already exists");
                    return Err(ToolErrorCode::NamespaceExists.error(message));
                }
                put(settings, id, info)
            };
            commit(context, "create namespace", &params, decide).await?;
        }
        NamespaceChange::Edit(info) => {
            let caught_up = settings::catch_up(context.node).await;
            caught_up.map_err(|error| Refusal::new(RefusalKind::Unavailable, error.to_string()))?;
            let is_created = namespaces::is_created(&context.node.meta(), id);
            // As in Nacos, an edit of the default namespace or of an unknown one has no effect.
            if is_created || id != PUBLIC_NAMESPACE && find(context, id).await?.is_some() {
                if let Err(error @ UnusableId::Default(_)) = namespaces::check_new_id(id)
                    && !is_created
                {
                    return Err(unusable(error));
                }
                namespace_reuse::before_creation(context.node, id).await.map_err(unavailable)?;
                let decide = |settings: &MetaState| put(settings, id, info);
                commit(context, "change namespace", &params, decide).await?;
            }
        }
        NamespaceChange::Remove => {
            namespace_reuse::before_removal(context.node, id, &context.client.editor()).await?;
            let decide = |settings: &MetaState| Ok(namespaces::remove_command(settings, id));
            commit(context, "remove namespace", &params, decide).await?;
        }
    }
    Ok(context.value(&true)?)
}

fn unusable(error: UnusableId) -> ToolError {
    let code = match error {
        UnusableId::Invalid(_) => ToolErrorCode::InvalidNamespace,
        UnusableId::Default(_) => ToolErrorCode::NamespaceExists,
    };
    code.error(error.to_string())
}

fn put(settings: &MetaState, id: &str, info: &NamespaceInfo) -> Result<MetaCommand, ToolError> {
    let command = namespaces::put_command(settings, id, info);
    command.map_err(|full| Refusal::new(RefusalKind::Busy, full.to_string()).into())
}

/// Commits and audits the command that `decide` returns.
async fn commit(
    context: &Context<'_>,
    action: &str,
    params: &str,
    decide: impl Fn(&MetaState) -> Result<MetaCommand, ToolError>,
) -> Result<(), ToolError> {
    let (node, caller) = (context.node, &context.request.caller);
    let failure = match settings::update(node, |state| decide(state).map(WriteStep::Finish)).await {
        Ok(Err(full)) if full.refusal.kind == RefusalKind::Busy => {
            node.on_setting_refused();
            return Err(full);
        }
        Ok(decided) => decided.map(|_| None)?,
        Err(error) => Some(error.to_refusal(RefusalKind::Unavailable)),
    };
    let why = failure.as_ref().map(|it| &it.message);
    audit_change(action, params, &context.author(), Some(caller), why);
    failure.map_or(Ok(()), |it| Err(it.into()))
}
