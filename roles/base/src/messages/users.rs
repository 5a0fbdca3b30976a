//! The requests of Nacos tools about users, roles and permissions, and who may send them.

use rollcall_core::access::{Caller, Guard};
use rollcall_meta_core::auth::AdminRole;
use rollcall_protocol::nacos::tools::NacosPage;
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::config::MaskedString;
use crate::http::access::AccessPolicy;

/// The role that Nacos gives its administrators.
pub const NACOS_ADMIN_ROLE: &str = "ROLE_ADMIN";

/// A query, and the right by which its caller may send it.
#[derive(Debug)]
pub struct UserRequest {
    pub query: UserQuery,
    pub right: UserRight,
    pub policy: AccessPolicy,
}

#[derive(Debug)]
pub enum UserQuery {
    Users {
        user: NameFilter,
        page: NacosPage,
    },
    Bindings {
        role: NameFilter,
        user: NameFilter,
        page: NacosPage,
    },
    Permissions {
        role: NameFilter,
        page: NacosPage,
    },
    /// The user names that contain this text.
    UserNames(String),
    /// The role names that contain this text.
    RoleNames(String),
    HasPermission(RolePermission),
    Change(UserChange),
}

#[derive(Debug)]
pub enum UserChange {
    AddUser { name: String, password: MaskedString },
    SetPassword { name: String, password: MaskedString },
    RemoveUser { name: String },
    Bind { role: String, user: String },
    Unbind { role: String, user: String },
    RemoveRole { role: String },
    Grant(RolePermission),
    Revoke(RolePermission),
}

/// A permission of a role, as Nacos writes it.
#[derive(Debug)]
pub struct RolePermission {
    pub role: String,
    pub resource: String,
    pub action: String,
}

/// Selects the rows of a list by a name.
#[derive(Debug)]
pub enum NameFilter {
    Any,
    Exact(String),
    /// Matches the whole name, with `*` for any text.
    Wildcard(String),
}

/// Why a caller may send a [`UserQuery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserRight {
    /// The admin token or an operator certificate.
    Token,
    /// A key with the admin role `administer`.
    Administrator,
    /// The caller changes its own password, and has proved that it holds the secret with this time.
    OwnPassword { born_ms: u64 },
}

impl UserRight {
    /// The right of an administrator. `guard` must be the one that has authenticated the caller.
    pub fn of_administrator(guard: &Guard, caller: &Caller) -> Result<Self, Refusal> {
        // Without keys, local programs are operators without any credentials.
        if guard.is_open() {
            return Err(Self::no_keys());
        }
        match guard.admin_role(caller.principal.as_ref()) {
            AdminRole::Administer => Ok(Self::Administrator),
            AdminRole::Nothing | AdminRole::Read if caller.is_operator => Ok(Self::Token),
            _ => Err(denied(
                "users, roles and permissions need the admin token or a key with the role administer",
            )),
        }
    }

    /// The right to change the password of the caller's own key. The request has no old password, so
    /// its credential must stand for the current one.
    pub fn of_owner(guard: &Guard, caller: &Caller, now_ms: u64) -> Result<Self, Refusal> {
        let holder = caller.principal.as_ref().filter(|it| !it.is_certificate());
        let key = guard.key_name(holder).and_then(|name| guard.keys().find(name));
        let Some(key) = key.filter(|it| it.password_hash.is_some()) else {
            return Err(denied("only a user who has logged in with a password can change it"));
        };
        if key.has_earlier_tokens(now_ms) {
            return Err(denied(
                "an earlier secret or token of this user is still valid; change the password in the console, or ask an administrator",
            ));
        }
        Ok(Self::OwnPassword { born_ms: key.born_ms })
    }

    /// The refusal of every request while no key exists.
    pub fn no_keys() -> Refusal {
        denied(
            "no access key exists, and the first one locks out all other clients; create it with `rollcall access` or [access] first_password",
        )
    }
}

fn denied(why: &str) -> Refusal {
    Refusal::new(RefusalKind::Denied, format!("permission denied: {why}"))
}
