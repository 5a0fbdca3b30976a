//! Copies the users of Nacos as access keys, with their password hashes and the permissions of their roles.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use rollcall_base::admin_api::access::{ImportedKey, KeyDescription};
use rollcall_base::admin_client::escaped;
use rollcall_base::output::{report, warn};
use rollcall_core::limits;
use rollcall_core::migration::ledger::CopyMark;
use rollcall_meta_core::auth::{AdminRole, UserPatterns};
use serde_json::{Value, json};

use super::job::ImportJob;
use super::response::decode;
use super::response::nacos::{PermissionRow, RoleRow, RowPage, UserRow};
use super::routes::NacosRoute;
use super::tally::CopyOutcome;
use super::tally::ItemKind::User;
use super::{Fallible, StatusError};

const ADMIN_ROLE: &str = "ROLE_ADMIN";
/// Nacos stores its LDAP users under this prefix, all with the same published password.
const LDAP_PREFIX: &str = "LDAP_";
const NO_ADMINISTRATOR: &str = "it is no administrator in Nacos, and has the name of the first user of Rollcall; after the \
                                import, that key accepts neither the password nor the tokens from Nacos";

#[derive(Default)]
pub(super) struct UserCopier {
    done_at: Option<Instant>,
    /// The last accepted request for each user. Repeating it would only fill the audit log.
    sent: BTreeMap<String, Value>,
    /// The users whose key was removed in Rollcall.
    removed: BTreeSet<String>,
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
            match read(job) {
                Ok(users) => self.copy(job, users, &keys)?,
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

    fn copy(
        &mut self,
        job: &ImportJob<'_>,
        users: BTreeMap<String, Value>,
        keys: &BTreeMap<&str, &KeyDescription>,
    ) -> Fallible {
        let mark = Some(CopyMark { nacos: 0, rollcall: job.version("") });
        let path =
            format!("/api/access/import?anyway={}&dryRun={}", job.args.anyway, job.args.dry_run);
        self.sent.retain(|name, sent| users.get(name) == Some(sent));
        for name in std::mem::take(&mut self.removed) {
            if !users.contains_key(&name) {
                job.tally.forget(User, &name);
            }
        }
        for (name, user) in &users {
            if !keys.contains_key(&**name) && job.mark(User, name).is_some() {
                job.tally.record(User, name, CopyOutcome::Kept);
                self.removed.insert(name.clone());
                self.sent.remove(name);
            } else if !self.sent.contains_key(name) || !keys.contains_key(&**name) {
                let result = job.target.post(&path, user).and_then(|it| decode(&it)).map(
                    |data: ImportedKey| {
                        self.sent.insert(name.clone(), user.clone());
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
                        job.set_mark(User, name, mark);
                        outcome
                    },
                );
                job.tally.record(User, name, CopyOutcome::of(result)?);
            }
        }
        // Removing the last key would open the registry.
        let has_survivor = keys.keys().any(|&name| users.contains_key(name));
        for (&name, key) in keys.iter().filter(|(name, _)| !users.contains_key(**name)) {
            let imported = key.credentials.as_ref().filter(|it| it.imported);
            let Some(credentials) = imported.filter(|_| job.mark(User, name) == mark) else {
                continue;
            };
            if key.shared_with_nacos {
                unshare_first_user(job, &path, name)?;
            } else if has_survivor && !credentials.changed_since_import {
                job.change(&format!("/api/access/remove?name={}", escaped(name)), &Value::Null)?;
                job.set_mark(User, name, None);
                job.tally.record(User, name, CopyOutcome::Deleted);
            }
        }
        Ok(())
    }
}

/// Ends the password and the tokens of a removed administrator, and keeps the first user.
fn unshare_first_user(job: &ImportJob<'_>, path: &str, name: &str) -> Fallible {
    job.change(path, &json!({"name": name, "removed": true}))?;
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

/// The request that imports each user.
fn read(job: &ImportJob<'_>) -> Fallible<BTreeMap<String, Value>> {
    let tables = UserTables {
        users: job.source.get_all::<RowPage<_>>(NacosRoute::Users, &[])?.page_items,
        roles: job.source.get_all::<RowPage<_>>(NacosRoute::Roles, &[])?.page_items,
        permissions: job.source.get_all::<RowPage<_>>(NacosRoute::Permissions, &[])?.page_items,
    };
    job.source.check()?;
    let UserPlan { requests, problems } = tables.plan(job.source.major_version()? >= 3);
    job.tally.forget_problems(User, |it| !requests.contains_key(it) && !problems.contains_key(it));
    for (label, why) in problems {
        job.tally.set_problem(User, &label, Some(why));
    }
    Ok(requests)
}

/// The rows that Nacos has returned.
struct UserTables {
    users: Vec<UserRow>,
    roles: Vec<RoleRow>,
    permissions: Vec<PermissionRow>,
}

#[derive(Default)]
struct UserPlan {
    requests: BTreeMap<String, Value>,
    /// The users and permissions that cannot be copied, with the reasons.
    problems: BTreeMap<String, String>,
}

impl UserTables {
    fn plan(mut self, is_nacos_3: bool) -> UserPlan {
        self.permissions.push(PermissionRow {
            role: ADMIN_ROLE.to_owned(),
            resource: "*".to_owned(),
            action: "rw".to_owned(),
        });
        let mut plan = UserPlan::default();
        for user in &self.users {
            let (name, mut patterns) = (user.username.as_str(), UserPatterns::default());
            if name.starts_with(LDAP_PREFIX) {
                plan.problems.insert(name.to_owned(), "LDAP is not supported".to_owned());
                continue;
            }
            let own = self.roles.iter().filter(|it| it.username == name);
            let roles = Vec::from_iter(own.map(|it| it.role.as_str()));
            for permission in roles
                .iter()
                .flat_map(|&role| self.permissions.iter().filter(move |it| it.role == role))
            {
                let resource = &permission.resource;
                if let Err(why) = patterns.add(resource, &permission.action, is_nacos_3) {
                    plan.problems.insert(format!("{name}, permission {resource}"), why.to_string());
                }
            }
            let mut request = json!(patterns);
            (request["name"], request["passwordHash"]) = (name.into(), (*user.password).into());
            // As in Nacos, an administrator can take the instances of other users offline.
            if roles.contains(&ADMIN_ROLE) {
                request["may"] = json!(AdminRole::Operate);
            }
            plan.requests.insert(name.to_owned(), request);
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::sample;

    #[test]
    fn only_an_administrator_may_operate_and_an_ldap_user_is_reported() {
        let users = [("root", ADMIN_ROLE), ("shop", "apps"), ("LDAP_ann", ADMIN_ROLE)];
        let tables = UserTables {
            users: users
                .map(|(name, _)| sample(json!({"username": name, "password": "hash"})))
                .into(),
            roles: users.map(|(name, role)| sample(json!({"username": name, "role": role}))).into(),
            permissions: vec![sample(
                json!({"role": "apps", "resource": "prod:*:*", "action": "rw"}),
            )],
        };

        let UserPlan { requests, problems } = tables.plan(false);

        assert_eq!(Vec::from_iter(requests.keys()), ["root", "shop"]);
        assert_eq!(requests["root"]["may"], "operate");
        assert_eq!(requests["shop"].get("may"), None);
        assert_eq!(Vec::from_iter(problems.keys()), ["LDAP_ann"]);
    }
}
