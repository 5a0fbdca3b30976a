//! Changes users and roles for the admin API, the console and the Nacos routes.
//!
//! The caller has checked that the request may do so. `plan` turns a change into commands that are based on
//! the stored versions, so of two writers that meet, one plans again.

mod administrators;
pub mod checks;
pub mod effects;
mod error;
mod own_changes;
pub mod plan;
pub mod temporary_key;
mod writer;

use std::convert::Infallible;

use rollcall_base::auth::passwords::{hash_password, matches_hash};
use rollcall_base::config::MaskedString;
use rollcall_base::config::password_text::check_password;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::ApiError;
use rollcall_cluster::link::Secret;
use rollcall_core::persistent::WriteStep;
use rollcall_io::executor::rt;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{NacosPermission, PasswordHash, RolePermissions, password_salt};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::settings;
use crate::node::AdminNode;
use own_changes::OwnChangePermit;

pub use error::AccessError;
pub(crate) use writer::AccessWriter;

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
    /// Replaces a password at once, which ends the user's sign-ins, tokens and connections.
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
    /// Changes one part of a role, and keeps what others change meanwhile.
    EditRole {
        name: String,
        edit: plan::RoleEdit,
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
    /// Allow removing the last administrator, and a first key that locks clients out.
    pub anyway: bool,
}

/// The effects of a change.
#[derive(Clone, Debug, Default)]
pub struct AccessOutcome {
    /// How the permissions of keys have changed.
    pub warnings: Vec<Message>,
    /// Lines that name the clients that the change cuts off.
    pub cut_offs: Vec<Message>,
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
        AccessChange::EditRole { name, edit } => {
            writer.commit(&|meta| plan::edit_role(meta, name, edit)).await?;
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
    Ok(writer.finish(Vec::new()))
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

impl<'a> AccessWriter<'a> {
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
                    return Err(AccessError::Refused(message!(
                        "user_created_without_role",
                        "user {name:?} was created, but has not got the role {role:?}: {error}",
                        name,
                        role,
                        error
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
        let invalid = |what: Message, why: Message| {
            AccessError::Invalid(message!("credential_invalid", "the {what} {why}", what, why))
        };
        plan::check_name(name).map_err(|why| invalid(message!("part_user", "user name"), why))?;
        check_password(password.reveal())
            .map_err(|why| invalid(message!("part_password", "password"), why))?;
        let root = self.policy.root_secret.as_ref();
        let root = root.ok_or(AccessError::Refused(checks::NO_ROOT_SECRET))?;
        Ok((root, password_hash(root, name, password.reveal().to_owned(), None).await?))
    }
}

/// The hash of a key's password. It is `current` if that matches.
pub async fn password_hash(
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
        why: message!("password_thread", "cannot start a thread to hash the password; retry"),
    })
}
