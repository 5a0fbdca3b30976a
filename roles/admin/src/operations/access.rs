//! Changes users and roles for the admin API, the console and the Nacos routes.
//!
//! The caller has checked that the request may do so. `plan` turns a change into commands that are based on
//! the stored versions, so of two writers that meet, one plans again.

pub(crate) mod checks;
pub(crate) mod effects;
mod error;
mod own_changes;
pub(crate) mod plan;

use std::convert::Infallible;

use rollcall_base::auth::passwords::{hash_password, matches_hash};
use rollcall_base::config::MaskedString;
use rollcall_base::config::password_text::check_password;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::ApiError;
use rollcall_cluster::link::Secret;
use rollcall_core::gateway::stored::WriteStep;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::{NacosPermission, PasswordHash, RolePermissions, password_salt};
use rollcall_meta_core::{MetaCommand, MetaRefusal, MetaState};

use super::settings;
use crate::node::{AdminNode, split_refusal};
use effects::Restrictions;
use own_changes::OwnChangePermit;

pub use error::AccessError;

/// A change of users or roles.
#[derive(Clone, Debug)]
pub enum AccessChange {
    /// Creates a key that has a password, and no permissions besides those of its roles.
    AddUser {
        name: String,
        password: MaskedString,
        roles: Vec<String>,
    },
    /// Removes a key and its bindings.
    RemoveUser {
        name: String,
    },
    /// Replaces a password at once, which ends the user's sign-ins and tokens.
    SetPassword {
        name: String,
        password: MaskedString,
    },
    /// Like `SetPassword`, for a user who has proved that it holds the secret with this time. It is
    /// refused if that secret is replaced first, so that it cannot undo a reset.
    SetOwnPassword {
        name: String,
        password: MaskedString,
        born_ms: u64,
    },
    /// Creates a role that does not exist.
    AddRole {
        name: String,
        permissions: RolePermissions,
    },
    /// Creates a role or replaces its permissions.
    SetRole {
        name: String,
        permissions: RolePermissions,
    },
    RemoveRole {
        name: String,
    },
    Grant {
        role: String,
        permission: NacosPermission,
    },
    Revoke {
        role: String,
        resource: String,
        action: String,
    },
    /// With `creates_role`, a missing role is created without permissions, as in Nacos.
    Bind {
        user: String,
        role: String,
        creates_role: bool,
    },
    Unbind {
        user: String,
        role: String,
    },
}

/// How a change is made.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeOptions {
    /// Only check the change, and name the clients that it would cut off.
    pub is_dry_run: bool,
    /// Allow removing the last administrator or the last key, and a first key that locks clients out.
    pub anyway: bool,
}

/// The effects of a change.
#[derive(Clone, Debug, Default)]
pub struct AccessOutcome {
    /// How the permissions of keys have changed. A dry run has none.
    pub warnings: Vec<String>,
    /// Lines that name the clients that the change cuts off.
    pub cut_offs: Vec<String>,
    /// The number of this node's connections that it has affected.
    pub affected: u64,
}

/// Commits a change, after this node has caught up with the cluster.
pub async fn change(
    node: &dyn AdminNode,
    policy: &AccessPolicy,
    change: &AccessChange,
    options: ChangeOptions,
) -> Result<AccessOutcome, AccessError> {
    let mut writer = AccessWriter::begin(node, policy, options).await?;
    match change {
        AccessChange::AddUser { name, password, roles } => {
            writer.add_user(name, password, roles).await?;
        }
        AccessChange::RemoveUser { name } => {
            writer.commit(&|meta| plan::remove_user(meta, name)).await?;
            forget_bindings(node, name).await;
        }
        AccessChange::SetPassword { name, password } => {
            writer.set_password(name, password, None).await?;
        }
        AccessChange::SetOwnPassword { name, password, born_ms } => {
            let _permit = OwnChangePermit::take(name)?;
            writer.set_password(name, password, Some(*born_ms)).await?;
        }
        AccessChange::AddRole { name, permissions } => {
            writer.commit(&|meta| plan::add_role(meta, name, permissions)).await?;
        }
        AccessChange::SetRole { name, permissions } => {
            writer.commit(&|meta| plan::set_role(meta, name, permissions)).await?;
        }
        AccessChange::RemoveRole { name } => {
            writer.commit(&|meta| plan::remove_role(meta, name)).await?;
        }
        AccessChange::Grant { role, permission } => {
            writer.commit(&|meta| plan::grant(meta, role, permission)).await?;
        }
        AccessChange::Revoke { role, resource, action } => {
            writer.commit(&|meta| plan::revoke(meta, role, resource, action)).await?;
        }
        AccessChange::Bind { user, role, creates_role } => {
            writer.commit(&|meta| plan::bind(meta, user, role, *creates_role)).await?;
        }
        AccessChange::Unbind { user, role } => {
            writer.commit(&|meta| plan::unbind(meta, user, role)).await?;
        }
    }
    Ok(writer.finish())
}

/// Removes the name of a removed key from its roles. A failure is harmless: the name grants nothing, and
/// is removed before another key gets it.
pub(crate) async fn forget_bindings(node: &dyn AdminNode, name: &str) {
    let next_step = |meta: &MetaState| {
        let next = plan::clear_stale_bindings(meta, name).pop();
        Ok::<_, Infallible>(next.map_or(WriteStep::Done, WriteStep::Prepare))
    };
    if !plan::clear_stale_bindings(&node.meta(), name).is_empty() {
        let _ = settings::update(node, next_step).await;
    }
}

/// Commits the steps of one change, and collects their effects.
pub(crate) struct AccessWriter<'a> {
    node: &'a dyn AdminNode,
    policy: &'a AccessPolicy,
    options: ChangeOptions,
    before: Restrictions,
    outcome: AccessOutcome,
}

impl<'a> AccessWriter<'a> {
    pub(crate) async fn begin(
        node: &'a dyn AdminNode,
        policy: &'a AccessPolicy,
        options: ChangeOptions,
    ) -> Result<Self, AccessError> {
        settings::require_current(node).await?;
        let before = Restrictions::of(&node.meta());
        Ok(Self { node, policy, options, before, outcome: AccessOutcome::default() })
    }

    /// Checks and commits what `plan` returns. If another change comes first, it asks `plan` again.
    pub(crate) async fn commit(
        &mut self,
        plan: &dyn Fn(&MetaState) -> plan::Plan,
    ) -> Result<(), AccessError> {
        let node = self.node;
        for _ in 0..limits::STORED_WRITE_STEPS_MAX {
            let commands = plan(&node.meta())?;
            let check = || checks::check(node, self.policy, &commands, self.options.anyway);
            check()?;
            let clients = effects::cut_offs(node, self.policy, &commands).await;
            // The other administrator may have been removed during that wait.
            check()?;
            if self.options.is_dry_run {
                self.outcome.cut_offs.extend(clients.lines("would cut off"));
                return Ok(());
            }
            let is_guarded =
                !self.options.anyway && checks::changes_administrator(&node.meta(), &commands);
            let undo = plan::reversal(&node.meta(), if is_guarded { &commands } else { &[] });
            if self.propose(commands).await? {
                // Two changes of different values can each remove the other's last administrator. The
                // later one sees that only here.
                if is_guarded && !checks::has_administrator(&node.meta()) {
                    self.propose(undo).await?;
                    return Err(AccessError::LastAdministrator);
                }
                self.outcome.cut_offs.extend(clients.lines("cuts off"));
                return Ok(());
            }
        }
        let why = "too many concurrent changes of this user or role; retry".to_owned();
        Err(ApiError::Unavailable { why }.into())
    }

    /// Returns false if another change has come first.
    async fn propose(&mut self, commands: Vec<MetaCommand>) -> Result<bool, AccessError> {
        for command in commands {
            match split_refusal(self.node.propose(command).await)? {
                Ok(outcome) => self.outcome.affected += outcome.affected,
                Err(MetaRefusal::NotNewer { .. }) => return Ok(false),
                Err(refusal) => return Err(AccessError::Refused(refusal.to_string())),
            }
        }
        Ok(true)
    }

    async fn add_user(
        &mut self,
        name: &str,
        password: &MaskedString,
        roles: &[String],
    ) -> Result<(), AccessError> {
        let node = self.node;
        let (root, hash) = self.hash(name, password).await?;
        let key = plan::new_user(&node.meta(), name, hash, root, node.wall_ms());
        let obstacle = checks::obstacle(node, self.policy, name, &key, self.options.anyway);
        if let Some(why) = obstacle.await? {
            return Err(AccessError::Refused(why));
        }
        self.commit(&|meta| plan::add_user(meta, name, &key, roles)).await?;
        if self.options.is_dry_run {
            return Ok(());
        }
        for role in roles {
            match self.commit(&|meta| plan::bind(meta, name, role, false)).await {
                Ok(()) | Err(AccessError::AlreadyBound { .. }) => {}
                Err(error) => {
                    return Err(AccessError::Refused(format!(
                        "user {name:?} was created, but has not got the role {role:?}: {error}"
                    )));
                }
            }
        }
        Ok(())
    }

    async fn set_password(
        &mut self,
        name: &str,
        password: &MaskedString,
        own_secret_ms: Option<u64>,
    ) -> Result<(), AccessError> {
        let (root, hash) = self.hash(name, password).await?;
        let (node, change) = (self.node, plan::PasswordChange { hash, root, own_secret_ms });
        self.commit(&|meta| plan::set_password(meta, name, &change, node.wall_ms())).await
    }

    async fn hash(
        &self,
        name: &str,
        password: &MaskedString,
    ) -> Result<(&'a Secret, PasswordHash), AccessError> {
        let invalid = |what, why| AccessError::Invalid(format!("the {what} {why}"));
        plan::check_name(name).map_err(|why| invalid("user name", why))?;
        check_password(password.reveal()).map_err(|why| invalid("password", why))?;
        let root = self.policy.root_secret.as_ref();
        let root = root.ok_or_else(|| AccessError::Refused(checks::NO_ROOT_SECRET.to_owned()))?;
        Ok((root, password_hash(root, name, password.reveal().to_owned(), None).await?))
    }

    pub(crate) fn finish(mut self) -> AccessOutcome {
        if !self.options.is_dry_run {
            let after = Restrictions::of(&self.node.meta());
            self.outcome.warnings = after.changes(&self.before, self.policy.requires_keys);
            effects::shorten(&mut self.outcome.warnings);
        }
        self.outcome
    }
}

/// The hash of a key's password. It is `current` if that matches.
pub(crate) async fn password_hash(
    root: &Secret,
    name: &str,
    password: String,
    current: Option<PasswordHash>,
) -> Result<PasswordHash, ApiError> {
    let salt = password_salt(root, name);
    let hashed = rt::on_thread(move || {
        let current = current.filter(|it| matches_hash(password.as_bytes(), it));
        current.or_else(|| hash_password(password.as_bytes(), salt))
    });
    hashed.await.flatten().ok_or_else(|| ApiError::Unavailable {
        why: "cannot start a thread to hash the password; retry".to_owned(),
    })
}
