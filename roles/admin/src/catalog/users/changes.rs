//! Commits and audits the changes of users, roles and permissions, with the rules that Nacos adds.

use hyper::StatusCode;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::messages::users::{NACOS_ADMIN_ROLE, RolePermission, UserChange, UserRight};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{AdminRole, EffectiveKey, NacosPermission};
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::nacos::tools::ToolApi;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::super::context::{Context, Pieces};
use super::super::members;
use super::permissions;
use crate::operations::access::{self, AccessChange, AccessError, ChangeOptions};
use crate::operations::audit::audit_change_with_warnings;

pub(super) async fn apply(
    context: &Context<'_>,
    policy: &AccessPolicy,
    right: UserRight,
    change: &UserChange,
) -> Result<Pieces, Refusal> {
    let (node, request) = (context.node, context.request);
    let translated = translate(&node.meta(), right, change, request.api);
    let committed = match translated {
        Ok(it) => access::change(node, policy, &it, ChangeOptions::default()).await,
        Err(why) => Err(AccessError::Refused(why.into_message())),
    };
    let (warnings, refusal) = match committed {
        Ok(outcome) => ([outcome.warnings, outcome.cut_offs].concat(), None),
        Err(error) if is_repetition(change, &error) => (Vec::new(), None),
        Err(error) => (Vec::new(), Some(to_refusal(error))),
    };
    let (action, params, confirmation) = describe(change);
    let outcome = refusal.as_ref().map_or(Ok(warnings), |it| Err(&it.message));
    audit_change_with_warnings(action, &params, &context.author(), Some(&request.caller), outcome);
    if let Some(refusal) = refusal {
        return Err(refusal);
    }
    members::await_peers(node).await;
    context.value(&confirmation)
}

fn translate(
    meta: &MetaState,
    right: UserRight,
    change: &UserChange,
    api: ToolApi,
) -> Result<AccessChange, String> {
    let ordinary = |role: &String| match role == NACOS_ADMIN_ROLE {
        true => Err(format!(
            "role {role} stands for the admin role administer; give or take that with `rollcall access` or in the console"
        )),
        false => Ok(role.clone()),
    };
    Ok(match change {
        UserChange::AddUser { name, password } => AccessChange::AddUser {
            name: name.clone(),
            password: password.clone(),
            roles: Vec::new(),
        },
        UserChange::SetPassword { name, password } => {
            let (name, password) = (name.clone(), password.clone());
            match right {
                UserRight::OwnPassword { born_ms } => {
                    AccessChange::SetOwnPassword { name, password, born_ms }
                }
                UserRight::Token | UserRight::Administrator => {
                    AccessChange::SetPassword { name, password }
                }
            }
        }
        UserChange::RemoveUser { name } => {
            if EffectiveKey::find(meta, name).is_some_and(|it| it.power() == AdminRole::Administer)
            {
                return Err(format!(
                    "cannot delete admin: {name}; use `rollcall access remove-user`"
                ));
            }
            AccessChange::RemoveUser { name: name.clone() }
        }
        UserChange::Bind { role, user } => {
            AccessChange::Bind { user: user.clone(), role: ordinary(role)?, creates_role: true }
        }
        UserChange::Unbind { role, user } => {
            AccessChange::Unbind { user: user.clone(), role: ordinary(role)? }
        }
        UserChange::RemoveRole { role } => AccessChange::RemoveRole { name: ordinary(role)? },
        UserChange::Grant(RolePermission { role, resource, action }) => {
            let permission = NacosPermission::new(resource, action, api == ToolApi::V3);
            let permission = permission.map_err(|why| format!("unsupported permission: {why}"))?;
            AccessChange::Grant { role: ordinary(role)?, permission }
        }
        UserChange::Revoke(permission) => {
            let resource = stored_resource(meta, permission, api)?;
            let action = permission.action.clone();
            AccessChange::Revoke { role: ordinary(&permission.role)?, resource, action }
        }
    })
}

/// The resource under which a role has a permission. v1 and v3 have different names for the default namespace.
fn stored_resource(
    meta: &MetaState,
    permission: &RolePermission,
    api: ToolApi,
) -> Result<String, String> {
    let RolePermission { role, resource, action } = permission;
    let Some(stored) = meta.roles().find(role).map(|it| &it.permissions) else {
        return Ok(resource.clone());
    };
    let mut rows = permissions::of_patterns(&stored.patterns, api).into_iter();
    // A success would claim that the members have lost it.
    if rows.any(|it| it.0 == *resource && it.1 == *action) {
        return Err(format!(
            "role {role:?} has this permission as a pattern; change it with `rollcall access add-role` or in the console"
        ));
    }
    let meant = NacosPermission::new(resource, action, api == ToolApi::V3).map(|it| it.patterns);
    let same = stored.nacos.iter().filter(|it| meant.as_ref() == Ok(&it.patterns));
    let same = same.max_by_key(|it| it.is(resource, action));
    Ok(same.map_or(resource, |it| &it.resource).clone())
}

/// Nacos confirms the removal of what is absent, and a permission that a role already has.
fn is_repetition(change: &UserChange, error: &AccessError) -> bool {
    use UserChange::{RemoveRole, RemoveUser, Revoke, Unbind};
    match error {
        AccessError::UnknownUser(_) | AccessError::UnknownRole(_) => {
            matches!(change, RemoveUser { .. } | RemoveRole { .. } | Unbind { .. } | Revoke(_))
        }
        AccessError::NotBound { .. }
        | AccessError::NotGranted(_)
        | AccessError::AlreadyGranted(_) => true,
        _ => false,
    }
}

/// Scripts search for the words of Nacos to tell a repeated creation from a failure.
fn to_refusal(error: AccessError) -> Refusal {
    let message = match error {
        AccessError::Failed(error) if error.status() != StatusCode::CONFLICT => {
            return Refusal::new(RefusalKind::Unavailable, error.to_string());
        }
        AccessError::UserExists(name) => format!("user '{name}' already exist!"),
        AccessError::AlreadyBound { user, role } => {
            format!("user '{user}' already bound to the role '{role}'!")
        }
        other => other.to_string(),
    };
    Refusal::new(RefusalKind::Malformed, message)
}

/// The action and its parameters for the audit log, and the text with which Nacos confirms it.
fn describe(change: &UserChange) -> (&'static str, String, String) {
    let of_user = |name: &str| format!("username={name:?}");
    let of_binding = |role: &str, user: &str| format!("role={role:?} username={user:?}");
    let of_permission = |RolePermission { role, resource, action }: &RolePermission| {
        format!("role={role:?} resource={resource:?} action={action:?}")
    };
    let (action, params, done) = match change {
        UserChange::AddUser { name, .. } => ("add user", of_user(name), "create user"),
        UserChange::SetPassword { name, .. } => ("change user", of_user(name), "update user"),
        UserChange::RemoveUser { name } => ("remove user", of_user(name), "delete user"),
        UserChange::Bind { role, user } => ("bind role", of_binding(role, user), "add role"),
        UserChange::Unbind { role, user } => {
            let confirmation = format!("delete role of user {user} ok!");
            return ("unbind role", of_binding(role, user), confirmation);
        }
        UserChange::RemoveRole { role } => {
            ("remove role", format!("role={role:?}"), "delete role of user ")
        }
        UserChange::Grant(it) => ("add permission", of_permission(it), "add permission"),
        UserChange::Revoke(it) => ("remove permission", of_permission(it), "delete permission"),
    };
    (action, params, format!("{done} ok!"))
}
