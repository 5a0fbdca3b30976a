//! Copies the roles of Nacos with their permissions and members.
//!
//! A role is *held* if Rollcall has or had it from this Nacos. Only then do the keys of its members go without its
//! permissions, so that an operator who narrows or removes the role narrows them all.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_base::admin_api::access::{
    ImportedRole, KeyDescription, RoleDescription, RoleImport, RoleOutcome,
};
use rollcall_core::migration::ledger::CopyMark;
use serde_json::{Value, json};

use super::tables::UserTables;
use crate::Fallible;
use crate::job::ImportJob;
use crate::response::decode;
use crate::tally::CopyOutcome;
use crate::tally::ItemKind::Role;

const LEFT_OUT: &str = "its key was created or changed in Rollcall, so it does not get the role";

/// The roles in Rollcall, by name.
pub(super) type StoredRoles = BTreeMap<String, RoleDescription>;

#[derive(Default)]
pub(super) struct RoleCopier {
    /// The last accepted request for each role, with the state that it has met. Repeating it would only fill the audit log.
    sent: BTreeMap<String, Value>,
    /// The members that each role lacks.
    left_out: BTreeMap<String, Vec<String>>,
    /// The roles that were removed in Rollcall.
    removed: BTreeSet<String>,
}

pub(super) fn read(job: &ImportJob<'_>) -> Fallible<StoredRoles> {
    let roles: Vec<RoleDescription> = job.target.get("/api/access/roles")?;
    Ok(roles.into_iter().map(|it| (it.role.clone(), it)).collect())
}

impl RoleCopier {
    /// Returns the roles that are held.
    pub(super) fn copy<'a>(
        &mut self,
        job: &ImportJob<'_>,
        tables: &'a UserTables,
        stored: &StoredRoles,
        keys: &[KeyDescription],
    ) -> Fallible<BTreeSet<&'a str>> {
        let keys: BTreeMap<_, _> =
            keys.iter().map(|it| (&*it.access_key, &it.credentials)).collect();
        // A user that moves to another role gets that one first.
        let mut requests = Vec::from_iter(tables.roles.values());
        requests
            .sort_by_cached_key(|it| stored.get(&it.name).is_some_and(|role| narrows(it, role)));
        let mut held = BTreeSet::new();
        for request in requests {
            let (name, role) = (request.name.as_str(), stored.get(&request.name));
            let members = Vec::from_iter(request.members.iter().map(|it| keys.get(it.as_str())));
            let state = json!([request, role, members]);
            if role.is_none() && job.mark(Role, name) == Some(own_mark(job)) {
                job.tally.record(Role, name, CopyOutcome::Kept);
                self.removed.insert(name.to_owned());
                self.left_out.remove(name);
            } else if self.sent.get(name) != Some(&state) {
                let result = self.send(job, request, role);
                if result.is_ok() {
                    self.sent.insert(name.to_owned(), state);
                }
                let outcome = CopyOutcome::of(result)?;
                held.extend((!matches!(outcome, CopyOutcome::Failed(_))).then_some(name));
                job.tally.record(Role, name, outcome);
            }
            held.extend(is_held(job, name, role).then_some(name));
        }
        Ok(held)
    }

    fn send(
        &mut self,
        job: &ImportJob<'_>,
        request: &RoleImport,
        stored: Option<&RoleDescription>,
    ) -> Fallible<CopyOutcome> {
        let name = &request.name;
        // The role of another Nacos is only compared.
        let is_foreign =
            stored.is_some() && job.mark(Role, name).is_some_and(|it| it != own_mark(job));
        let ImportedRole { outcome, left_out } = post(job, request, is_foreign)?;
        let outcome = match outcome {
            RoleOutcome::Unchanged => CopyOutcome::Unchanged,
            RoleOutcome::Created | RoleOutcome::Updated if !is_foreign => CopyOutcome::Copied,
            _ => {
                self.left_out.remove(name);
                return Ok(CopyOutcome::conflict());
            }
        };
        self.left_out.insert(name.clone(), left_out);
        job.set_mark(Role, name, Some(own_mark(job)));
        Ok(outcome)
    }

    /// Removes the copies of the roles that Nacos has dropped, and updates the problems of all roles.
    pub(super) fn finish(
        &mut self,
        job: &ImportJob<'_>,
        tables: &UserTables,
        stored: &StoredRoles,
    ) -> Fallible {
        let exists = |name: &str| tables.roles.contains_key(name);
        self.sent.retain(|name, _| exists(name));
        self.left_out.retain(|name, _| exists(name));
        for name in self.removed.extract_if(.., |it| !exists(it)) {
            job.tally.forget(Role, &name);
        }
        let mut problems = tables.role_problems.clone();
        for (name, members) in &self.left_out {
            problems.extend(
                members.iter().map(|it| (format!("{name}, member {it}"), LEFT_OUT.to_owned())),
            );
        }
        let copies = stored
            .iter()
            .filter(|(name, role)| role.imported && job.mark(Role, name) == Some(own_mark(job)));
        for (name, role) in copies.filter(|(name, _)| !exists(name)) {
            let request = RoleImport { name: name.clone(), removed: true, ..RoleImport::default() };
            if role.changed_since_import || post(job, &request, false)?.outcome == RoleOutcome::Kept
            {
                problems.insert(
                    name.clone(),
                    "it was changed in Rollcall, and deleted in Nacos".to_owned(),
                );
            } else {
                job.set_mark(Role, name, None);
                job.tally.record(Role, name, CopyOutcome::Deleted);
            }
        }
        job.tally.forget_problems(Role, |it| !exists(it) && !problems.contains_key(it));
        for (label, why) in problems {
            job.tally.set_problem(Role, &label, Some(why));
        }
        Ok(())
    }
}

/// The roles that will be held unless Rollcall refuses to create them.
pub(super) fn expected<'a>(
    job: &ImportJob<'_>,
    tables: &'a UserTables,
    stored: &StoredRoles,
) -> BTreeSet<&'a str> {
    let names = tables.roles.keys().map(String::as_str);
    names.filter(|&name| stored.get(name).is_none_or(|it| is_held(job, name, Some(it)))).collect()
}

/// An interrupted run may have stored the role, and not its mark.
fn is_held(job: &ImportJob<'_>, name: &str, stored: Option<&RoleDescription>) -> bool {
    job.mark(Role, name).map_or(stored.is_some_and(|it| it.imported), |it| it == own_mark(job))
}

fn own_mark(job: &ImportJob<'_>) -> CopyMark {
    CopyMark { nacos: 0, rollcall: job.version("") }
}

fn narrows(request: &RoleImport, stored: &RoleDescription) -> bool {
    stored.members.iter().any(|it| !request.members.contains(it))
        || stored.permissions.iter().any(|it| !request.permissions.contains(it))
}

fn post(job: &ImportJob<'_>, request: &RoleImport, only_compares: bool) -> Fallible<ImportedRole> {
    let path = format!("/api/access/roles/import?dryRun={}", job.args.dry_run || only_compares);
    decode(&job.target.post(&path, &json!(request))?)
}
