//! Copies the users of Nacos as access keys with their password hashes, and their roles.
//!
//! The order keeps every permission in place: missing keys are created, then the roles are stored, and only then
//! do keys lose the permissions that an import without roles has given them.

mod roles;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use rollcall_base::admin_api::access::{ImportedKey, KeyDescription};
use rollcall_base::admin_client::escaped;
use rollcall_base::output::{report, warn};
use rollcall_core::limits;
use rollcall_core::migration::ledger::CopyMark;
use rollcall_meta_core::auth::AdminRole;
use serde_json::{Value, json};

use super::job::ImportJob;
use super::response::decode;
use super::tally::CopyOutcome;
use super::tally::ItemKind::User;
use super::{Fallible, StatusError};
use roles::{RoleCopier, StoredRoles};
use tables::UserTables;

const NO_ADMINISTRATOR: &str = "it is no administrator in Nacos, and has the name of the first user of Rollcall; after the \
                                import, that key accepts neither the password nor the tokens from Nacos";

/// The keys in Rollcall, by name.
type Keys<'a> = BTreeMap<&'a str, &'a KeyDescription>;

#[derive(Default)]
pub(super) struct UserCopier {
    done_at: Option<Instant>,
    /// The last accepted request for each user. Repeating it would only fill the audit log.
    sent: BTreeMap<String, Value>,
    /// The users whose key was removed in Rollcall.
    removed: BTreeSet<String>,
    roles: RoleCopier,
}

impl UserCopier {
    /// Fails if Rollcall would serve to everybody what Nacos protects.
    pub(super) fn round(&mut self, job: &ImportJob<'_>) -> Fallible {
        if self.done_at.is_some_and(|at| at.elapsed() < limits::IMPORT_REVIEW_INTERVAL) {
            return Ok(());
        }
        let state = job.source.check()?;
        let keys = job.target.keys()?;
        let keys: BTreeMap<_, _> = keys.iter().map(|it| (&*it.access_key, it)).collect();
        if job.source.requires_login(&state)? {
            match UserTables::read(job) {
                Ok(tables) => self.copy(job, &tables, &keys)?,
                Err(error) => job.tally.record(User, "*", CopyOutcome::of(Err(error))?),
            }
            if !job.args.dry_run && job.target.keys()?.is_empty() {
                let why = "stopped, because Nacos requires a login and Rollcall has no access key to protect the copies";
                return Err(StatusError::Refused(why.to_owned()));
            }
        } else if self.done_at.is_none() {
            report("Nacos requires no login, so its users are not imported");
            if !keys.is_empty() {
                warn(
                    "Rollcall has access keys; clients without one have only the permissions of the key anonymous",
                );
            }
        }
        job.save_ledger()?;
        self.done_at = Some(Instant::now());
        Ok(())
    }

    fn copy(&mut self, job: &ImportJob<'_>, tables: &UserTables, keys: &Keys<'_>) -> Fallible {
        self.forget_dropped(job, tables);
        let stored = roles::read(job)?;
        let held = roles::expected(job, tables, &stored);
        let mut early = BTreeMap::new();
        for (name, user) in &tables.users {
            // An administrator's key holds all permissions, whatever becomes of the roles.
            if !keys.contains_key(&**name) || user.is_administrator() {
                let request = tables.request(name, user, &held);
                self.copy_user(job, name, &request, keys.contains_key(&**name))?;
                early.insert(name, request);
            }
        }
        let current = job.target.keys()?;
        if current.is_empty() && !job.args.dry_run {
            return Ok(());
        }
        let held = self.roles.copy(job, tables, &stored, &current)?;
        if self.done_at.is_none() && !job.args.dry_run {
            explain_administrators(tables, &stored, &current);
        }
        for (name, user) in &tables.users {
            let request = tables.request(name, user, &held);
            if early.get(name) != Some(&request) {
                let exists = keys.contains_key(&**name) || self.sent.contains_key(name);
                self.copy_user(job, name, &request, exists)?;
            }
        }
        self.roles.finish(job, tables, &stored)?;
        remove_dropped(job, tables, keys)
    }

    /// Updates the problems, and forgets the users that Nacos has dropped.
    fn forget_dropped(&mut self, job: &ImportJob<'_>, tables: &UserTables) {
        let UserTables { users, user_problems, .. } = tables;
        job.tally
            .forget_problems(User, |it| !users.contains_key(it) && !user_problems.contains_key(it));
        for (label, why) in user_problems {
            job.tally.set_problem(User, label, Some(why));
        }
        self.sent.retain(|name, _| users.contains_key(name));
        for name in std::mem::take(&mut self.removed) {
            if !users.contains_key(&name) {
                job.tally.forget(User, &name);
            }
        }
    }

    fn copy_user(
        &mut self,
        job: &ImportJob<'_>,
        name: &str,
        request: &Value,
        exists: bool,
    ) -> Fallible {
        if exists && self.sent.get(name) == Some(request) {
            return Ok(());
        }
        self.sent.remove(name);
        if !exists && job.mark(User, name).is_some() {
            job.tally.record(User, name, CopyOutcome::Kept);
            self.removed.insert(name.to_owned());
            return Ok(());
        }
        let result = job.target.post(&import_path(job), request).and_then(|it| decode(&it));
        let result = result.map(|data: ImportedKey| {
            self.sent.insert(name.to_owned(), request.clone());
            let outcome = match &*data.outcome {
                "created" | "updated" => CopyOutcome::Copied,
                "unchanged" => CopyOutcome::Unchanged,
                // Without a mark, the user is imported once the other key is removed.
                _ if data.first_user == Some(true) => {
                    job.set_mark(User, name, None);
                    return CopyOutcome::Failed(NO_ADMINISTRATOR.to_owned());
                }
                _ => return CopyOutcome::conflict(),
            };
            if data.first_user == Some(true) && data.outcome == "updated" {
                warn_about_first_user(name);
            }
            job.set_mark(User, name, own_mark(job));
            outcome
        });
        job.tally.record(User, name, CopyOutcome::of(result)?);
        Ok(())
    }
}

fn own_mark(job: &ImportJob<'_>) -> Option<CopyMark> {
    Some(CopyMark { nacos: 0, rollcall: job.version("") })
}

fn import_path(job: &ImportJob<'_>) -> String {
    format!("/api/access/import?anyway={}&dryRun={}", job.args.anyway, job.args.dry_run)
}

/// Removes the keys of the users that Nacos has dropped.
fn remove_dropped(job: &ImportJob<'_>, tables: &UserTables, keys: &Keys<'_>) -> Fallible {
    let users = &tables.users;
    for (&name, key) in keys.iter().filter(|(name, _)| !users.contains_key(**name)) {
        let imported = key.credentials.as_ref().filter(|it| it.imported);
        let Some(credentials) = imported.filter(|_| job.mark(User, name) == own_mark(job)) else {
            continue;
        };
        if key.shared_with_nacos {
            unshare_first_user(job, name)?;
        } else if !credentials.changed_since_import {
            let path =
                format!("/api/access/remove?name={}&anyway={}", escaped(name), job.args.anyway);
            let result = job.change(&path, &Value::Null).map(|()| {
                job.set_mark(User, name, None);
                CopyOutcome::Deleted
            });
            job.tally.record(User, name, CopyOutcome::of(result)?);
        }
    }
    Ok(())
}

/// Says how an administrator of Nacos gets back the one right that the import does not give it.
fn explain_administrators(tables: &UserTables, roles: &StoredRoles, keys: &[KeyDescription]) {
    let administers =
        |role: &String| roles.get(role).is_some_and(|it| it.may == AdminRole::Administer);
    let limited = keys.iter().find(|key| {
        tables.users.get(&key.access_key).is_some_and(|it| it.is_administrator())
            && key.may == AdminRole::Operate
            && !key.roles.iter().any(administers)
    });
    if let Some(KeyDescription { access_key: name, .. }) = limited {
        report(&format!(
            "user {name} has the admin role operate; to let it manage users, run `rollcall access add-role \
             rollcall-admins --may administer` and `rollcall access bind {name} rollcall-admins`"
        ));
    }
}

/// Ends the password and the tokens of a removed administrator, and keeps the first user.
fn unshare_first_user(job: &ImportJob<'_>, name: &str) -> Fallible {
    job.change(&import_path(job), &json!({"name": name, "removed": true}))?;
    job.set_mark(User, name, None);
    job.tally.forget(User, name);
    let label = format!("{name} of Nacos (the first user of Rollcall keeps its own password)");
    job.tally.record(User, &label, CopyOutcome::Deleted);
    Ok(())
}

fn warn_about_first_user(name: &str) {
    warn(&format!(
        "user {name} is also the first user of Rollcall; after the import, its passwords from Rollcall and from Nacos both \
         have the role administer, until `rollcall access rotate-key {name}` replaces them"
    ));
}
