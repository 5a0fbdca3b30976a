//! Shows access keys and roles as the users, role bindings and permissions of Nacos.

mod changes;
mod permissions;

use std::collections::BTreeSet;

use rollcall_base::messages::catalog::ToolError;
use rollcall_base::messages::users::{
    NACOS_ADMIN_ROLE, NameFilter, RolePermission, UserQuery, UserRequest, UserRight,
};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AdminRole, EffectiveKey, Pattern};
use rollcall_protocol::nacos::tools::NacosPage;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::{Value, json};

use super::context::{Context, Pieces};
use crate::operations::settings;

pub(super) async fn answer(
    context: &Context<'_>,
    request: &UserRequest,
) -> Result<Pieces, ToolError> {
    let (node, api) = (context.node, context.request.api);
    let caught_up = settings::catch_up(node).await;
    caught_up.map_err(|error| Refusal::new(RefusalKind::Unavailable, error.to_string()))?;
    confirm_right(context, request.right)?;
    Ok(match &request.query {
        UserQuery::Change(change) => {
            changes::apply(context, &request.policy, request.right, change).await?
        }
        UserQuery::Users { user, page } => {
            let mut names = users(&node.meta());
            names.retain(|it| matches(user, it));
            paged(context, *page, names, |name| json!({"username": name, "password": null})).await?
        }
        UserQuery::Bindings { role, user, page } => {
            let mut rows = bindings(&node.meta());
            rows.retain(|it| matches(role, &it.0) && matches(user, &it.1));
            let row = |(role, user)| json!({"role": role, "username": user});
            paged(context, *page, Vec::from_iter(rows), row).await?
        }
        UserQuery::Permissions { role, page } => {
            let mut rows = Vec::new();
            for (name, it) in node.meta().roles().iter().filter(|(name, _)| matches(role, name)) {
                let shown = permissions::shown(&it.permissions, api).into_iter();
                rows.extend(shown.map(|it| (name.to_owned(), it)));
            }
            let row = |(role, (resource, action))| json!({"role": role, "resource": resource, "action": action});
            paged(context, *page, rows, row).await?
        }
        UserQuery::UserNames(part) => {
            let mut names = users(&node.meta());
            names.retain(|it| it.contains(part.as_str()));
            context.value(&names)?
        }
        UserQuery::RoleNames(part) => {
            let names = bindings(&node.meta()).into_iter().map(|(role, _)| role);
            context.value(&BTreeSet::from_iter(names.filter(|it| it.contains(part.as_str()))))?
        }
        UserQuery::HasPermission(RolePermission { role, resource, action }) => {
            let found = node.meta().roles().find(role).cloned();
            let mut shown = found.iter().flat_map(|it| permissions::shown(&it.permissions, api));
            context
                .value(&shown.any(|it| it.0 == *resource && (it.1 == *action || it.1 == "rw")))?
        }
    })
}

/// Checks the caller again, because the keys of its core may have been older than the last change.
fn confirm_right(context: &Context<'_>, right: UserRight) -> Result<(), Refusal> {
    let (meta, principal) = (context.node.meta(), context.request.caller.principal.as_ref());
    if !AccessKey::any_exists(&meta) {
        return Err(UserRight::no_keys());
    }
    let key = principal.and_then(|holder| {
        let key = EffectiveKey::find(&meta, &holder.name)?;
        holder.generation.is_none_or(|it| key.has_generation(it)).then_some(key)
    });
    let is_valid = match right {
        UserRight::Token => true,
        UserRight::Administrator => key.is_some_and(|it| it.power() == AdminRole::Administer),
        UserRight::OwnPassword { born_ms } => key.is_some_and(|it| it.born_ms == born_ms),
    };
    let message = "permission denied: the caller's key has just changed";
    is_valid.then_some(()).ok_or_else(|| Refusal::new(RefusalKind::Denied, message))
}

/// The keys with which a Nacos client can log in.
fn users(meta: &MetaState) -> Vec<Box<str>> {
    AccessKey::all(meta).into_keys().filter(|it| &**it != ANONYMOUS).collect()
}

/// Each role with each of its members.
fn bindings(meta: &MetaState) -> BTreeSet<(Box<str>, Box<str>)> {
    let mut rows = BTreeSet::new();
    for (name, key) in EffectiveKey::all(meta).iter().filter(|(name, _)| &***name != ANONYMOUS) {
        let roles = meta.roles().names_of(name).filter(|&it| it != NACOS_ADMIN_ROLE);
        let roles = roles.chain((key.power() == AdminRole::Administer).then_some(NACOS_ADMIN_ROLE));
        rows.extend(roles.map(|role| (role.into(), name.clone())));
    }
    rows
}

fn matches(filter: &NameFilter, name: &str) -> bool {
    match filter {
        NameFilter::Any => true,
        NameFilter::Exact(wanted) => wanted == name,
        NameFilter::Wildcard(text) => Pattern::from(&**text).covers_names([name, "", ""]),
    }
}

async fn paged<T>(
    context: &Context<'_>,
    page: NacosPage,
    items: Vec<T>,
    row: impl Fn(T) -> Value,
) -> Result<Pieces, Refusal> {
    let fields = page.fields(items.len());
    let rows = context.rows(page.of(items).map(row)).await?;
    context.object(&fields, "pageItems", [rows]).await
}
