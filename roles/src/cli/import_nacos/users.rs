//! Copies the users of Nacos as access keys, with their password hashes and the permissions of their roles.

use std::collections::BTreeMap;
use std::time::Instant;

use rollcall_core::limits;
use rollcall_core::migration::ledger::CopyMark;
use rollcall_core::migration::permissions::UserPatterns;
use serde_json::{Value, json};

use super::job::{ImportJob, rows, text};
use super::tally::{CopyOutcome, ItemKind::User};
use super::{Fallible, StatusError};
use crate::cli::admin_commands::escaped;
use crate::cli::output::{report, warn};

const ADMIN_ROLE: &str = "ROLE_ADMIN";
/// Nacos stores its LDAP users under this prefix, all with the same published password.
const LDAP_PREFIX: &str = "LDAP_";

#[derive(Default)]
pub(super) struct UserCopier {
    done_at: Option<Instant>,
    /// The last accepted request for each user. Repeating it would only fill the audit log.
    sent: BTreeMap<String, Value>,
}

impl UserCopier {
    /// Fails if Rollcall would serve to everybody what Nacos protects.
    pub(super) fn round(&mut self, job: &ImportJob<'_>) -> Fallible {
        if self
            .done_at
            .is_some_and(|at| at.elapsed() < limits::IMPORT_REVIEW_INTERVAL)
        {
            return Ok(());
        }
        let state = job.source.check()?;
        let keys = job.target.get("/api/access")?;
        let keys: BTreeMap<_, _> = rows(&keys)?
            .iter()
            .map(|it| (text(&it["accessKey"]), it))
            .collect();
        if job.source.requires_login(&state)? {
            match read(job, text(&state["version"]).starts_with("3.")) {
                Ok(users) => self.copy(job, users, &keys)?,
                Err(error) => job.tally.record(User, "*", CopyOutcome::of(Err(error))?),
            }
            if !job.args.dry_run && rows(&job.target.get("/api/access")?)?.is_empty() {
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
        keys: &BTreeMap<&str, &Value>,
    ) -> Fallible {
        job.tally.forget(User, "*");
        let mark = Some(CopyMark {
            nacos: 0,
            rollcall: job.version(""),
        });
        let path = format!(
            "/api/access/import?anyway={}&dryRun={}",
            job.args.anyway, job.args.dry_run
        );
        self.sent.retain(|name, sent| users.get(name) == Some(sent));
        for (name, user) in &users {
            if !keys.contains_key(&**name) && job.mark(User, name).is_some() {
                job.tally.record(User, name, CopyOutcome::Kept);
            } else if !self.sent.contains_key(name) {
                let result = job.target.post(&path, user).map(|data| {
                    self.sent.insert(name.clone(), user.clone());
                    job.set_mark(User, name, mark);
                    match text(&data["outcome"]) {
                        "created" | "updated" => CopyOutcome::Copied,
                        "unchanged" => CopyOutcome::Unchanged,
                        _ => CopyOutcome::conflict(),
                    }
                });
                job.tally.record(User, name, CopyOutcome::of(result)?);
            }
        }
        // Removing the last key would open the registry.
        let has_survivor = keys.keys().any(|&name| users.contains_key(name));
        for (&name, key) in keys
            .iter()
            .filter(|(name, _)| has_survivor && !users.contains_key(**name))
        {
            if job.mark(User, name) == mark
                && key["imported"] == true
                && key["changedSinceImport"] != true
            {
                job.change(
                    &format!("/api/access/remove?name={}", escaped(name)),
                    &Value::Null,
                )?;
                job.set_mark(User, name, None);
                job.tally.record(User, name, CopyOutcome::Deleted);
            }
        }
        Ok(())
    }
}

/// The request that imports each user.
fn read(job: &ImportJob<'_>, is_nacos_3: bool) -> Fallible<BTreeMap<String, Value>> {
    let list =
        |path| rows(&job.source.get_all(path, &[("search", "accurate")])?["pageItems"]).cloned();
    let (users, roles, mut permissions) = (
        list("auth/users")?,
        list("auth/roles")?,
        list("auth/permissions")?,
    );
    permissions.push(json!({"role": ADMIN_ROLE, "resource": "*", "action": "rw"}));
    let mut requests = BTreeMap::new();
    for user in &users {
        let (name, mut patterns) = (text(&user["username"]), UserPatterns::default());
        if name.starts_with(LDAP_PREFIX) {
            job.tally
                .set_problem(User, name, Some("LDAP is not supported"));
            continue;
        }
        let own = roles.iter().filter(|it| it["username"] == name);
        for permission in
            own.flat_map(|role| permissions.iter().filter(|it| it["role"] == role["role"]))
        {
            let resource = text(&permission["resource"]);
            let added = patterns.add(resource, text(&permission["action"]), is_nacos_3);
            job.tally
                .set_problem(User, &format!("{name}, permission {resource}"), added.err());
        }
        let mut request = json!(patterns);
        (request["name"], request["passwordHash"]) = (name.into(), text(&user["password"]).into());
        requests.insert(name.to_owned(), request);
    }
    Ok(requests)
}
