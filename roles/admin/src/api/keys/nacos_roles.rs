//! Takes over the roles of Nacos. It leaves alone what an operator has made or changed.

use std::cell::RefCell;
use std::collections::BTreeSet;

use rollcall_base::admin_api::access::{ImportedRole, RoleImport, RoleOutcome};
use rollcall_base::http::params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{
    AccessKey, AccessRole, ImportState, NacosPermission, RolePermissions,
};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use serde_json::json;

use crate::api::{ApiCall, openness};
use crate::auth::audit::with_detail;
use crate::node::AdminNode;
use crate::operations::access::{AccessError, AccessWriter, plan};

/// `POST /api/access/roles/import?anyway=&dryRun=`.
pub async fn import(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let body = params::json_body(call.headers(), &call.request.body)?;
    let request: RoleImport = serde_json::from_value(body).map_err(|_| ApiError::Body {
        why: message!(
            "imported_role_body",
            "must have name, and may have permissions, members, nacos3 and removed"
        ),
    })?;
    let options = openness::options(call)?;
    let mut writer = AccessWriter::begin(node, &call.access, options).await?;
    let decided = RefCell::new(None);
    let plan = |meta: &MetaState| {
        let (commands, result) = decide(meta, &request)?;
        decided.replace(Some(result));
        Ok(commands)
    };
    let response = match writer.commit(&plan).await {
        Ok(()) => {
            let outcome = writer.finish(Vec::new());
            let warnings = [outcome.warnings, outcome.cut_offs].concat();
            openness::confirm(Some(json!(decided.take())), warnings, outcome.affected)
        }
        Err(AccessError::Failed(error)) => return Err(error),
        Err(error) => reply::refused(openness::explain(&error)),
    };
    Ok(with_detail(response, format!("name={:?}", request.name)))
}

fn decide(
    meta: &MetaState,
    request: &RoleImport,
) -> Result<(Vec<MetaCommand>, ImportedRole), AccessError> {
    let (name, stored) = (&request.name, meta.roles().find(&request.name));
    let (wanted, left_out) = wanted(meta, request, stored)?;
    let outcome = match stored.map(|it| (it, it.imported)) {
        None if request.removed => RoleOutcome::Unchanged,
        None => RoleOutcome::Created,
        Some((_, Some(ImportState::Unchanged))) if request.removed => RoleOutcome::Removed,
        Some((it, Some(ImportState::Unchanged))) if *it == wanted => RoleOutcome::Unchanged,
        Some((_, Some(ImportState::Unchanged))) => RoleOutcome::Updated,
        Some((it, Some(ImportState::Changed))) if !request.removed && is_equal(it, &wanted) => {
            RoleOutcome::Updated
        }
        Some(_) => RoleOutcome::Kept,
    };
    let commands = match outcome {
        RoleOutcome::Created | RoleOutcome::Updated => plan::put_role(meta, name, &wanted)?,
        RoleOutcome::Removed => plan::remove_role(meta, name)?,
        RoleOutcome::Unchanged | RoleOutcome::Kept => Vec::new(),
    };
    Ok((commands, ImportedRole { outcome, left_out }))
}

/// The role as Nacos has it, and the members that it lacks. A key that an operator has made or changed
/// gains no role, because the operator has decided what it may do.
fn wanted(
    meta: &MetaState,
    request: &RoleImport,
    stored: Option<&AccessRole>,
) -> Result<(AccessRole, Vec<String>), AccessError> {
    let mut nacos = Vec::new();
    for text in &request.permissions {
        let (action, resource) = text.split_once(':').unwrap_or((text, ""));
        let permission = NacosPermission::new(resource, action, request.nacos3);
        nacos.push(
            permission
                .map_err(|why| AccessError::Invalid(Message::about(format!("{text:?}"), why)))?,
        );
    }
    let (mut members, mut left_out) = (BTreeSet::new(), Vec::new());
    for name in &request.members {
        let Some(key) = AccessKey::find(meta, name) else {
            continue;
        };
        let is_member = stored.is_some_and(|it| it.members.contains(name.as_str()));
        if is_member || key.imported == Some(ImportState::Unchanged) {
            members.insert(name.as_str().into());
        } else {
            left_out.push(name.clone());
        }
    }
    let permissions = RolePermissions { nacos, ..RolePermissions::default() };
    Ok((AccessRole { permissions, members, imported: Some(ImportState::Unchanged) }, left_out))
}

/// Whether an operator's changes have made a role what the import would store, in any order.
fn is_equal(changed: &AccessRole, wanted: &AccessRole) -> bool {
    let mut changed = AccessRole { imported: wanted.imported, ..changed.clone() };
    changed.permissions.nacos.sort_by_cached_key(|it| format!("{}:{}", it.action, it.resource));
    changed == *wanted
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::auth::AdminRole;

    use super::*;

    fn put_key(meta: &mut MetaState, name: &str, imported: Option<ImportState>) {
        let mut key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, 1);
        key.imported = imported;
        meta.apply(plan::put_key(meta, name, &key)).expect("a valid key");
    }

    fn run(meta: &mut MetaState, members: &[&str], removed: bool) -> ImportedRole {
        let request = RoleImport {
            name: "dev".to_owned(),
            permissions: ["r:shop:*:*".to_owned()].into(),
            members: members.iter().map(|&it| it.to_owned()).collect(),
            nacos3: false,
            removed,
        };
        let (commands, result) = decide(meta, &request).expect("a valid role");
        for command in commands {
            meta.apply(command).expect("a valid role");
        }
        result
    }

    fn set_state(meta: &mut MetaState, imported: Option<ImportState>) {
        let role = AccessRole { imported, ..meta.roles().find("dev").expect("a role").clone() };
        for command in plan::put_role(meta, "dev", &role).expect("a valid role") {
            meta.apply(command).expect("a valid role");
        }
    }

    #[test]
    fn a_key_of_an_operator_gains_no_role_and_loses_one_only_in_nacos() {
        let mut meta = MetaState::default();
        put_key(&mut meta, "ann", Some(ImportState::Unchanged));
        put_key(&mut meta, "changed", Some(ImportState::Changed));
        put_key(&mut meta, "own", None);
        let all = ["absent", "ann", "changed", "own"];

        assert_eq!(run(&mut meta, &all, false).left_out, ["changed", "own"]);
        assert_eq!(all.map(|it| meta.roles().names_of(it).count()), [0, 1, 0, 0]);

        put_key(&mut meta, "ann", Some(ImportState::Changed));
        assert_eq!(run(&mut meta, &all, false).outcome, RoleOutcome::Unchanged);
        assert_eq!(run(&mut meta, &[], false).outcome, RoleOutcome::Updated);
        assert_eq!(meta.roles().names_of("ann").count(), 0);
    }

    #[test]
    fn a_role_of_an_operator_is_kept_and_a_changed_one_until_both_sides_are_equal() {
        let mut meta = MetaState::default();
        put_key(&mut meta, "ann", Some(ImportState::Unchanged));
        assert_eq!(run(&mut meta, &[], false).outcome, RoleOutcome::Created);

        for (state, if_equal) in
            [(None, RoleOutcome::Kept), (Some(ImportState::Changed), RoleOutcome::Updated)]
        {
            set_state(&mut meta, state);
            assert_eq!(run(&mut meta, &["ann"], false).outcome, RoleOutcome::Kept);
            assert_eq!(run(&mut meta, &[], true).outcome, RoleOutcome::Kept);
            assert_eq!(run(&mut meta, &[], false).outcome, if_equal);
        }

        assert_eq!(run(&mut meta, &[], true).outcome, RoleOutcome::Removed);
        assert!(meta.roles().is_empty());
    }
}
