//! What authorization and the audit log need to know about a route.

use rollcall_base::http::reply::ApiError;
use rollcall_io::http::Urgency;
use rollcall_meta_core::auth::{AdminRole, Permission};
use rollcall_protocol::message;

use super::member::{Member, PUBLISH_DENIED, SUBSCRIBE_DENIED};
use crate::config_store::READ_DENIED;

/// Who may use a route, and how its requests are audited.
#[derive(Clone, Copy, Debug)]
pub struct RoutePolicy {
    pub required_role: AdminRole,
    pub members: MemberRule,
    pub urgency: Urgency,
    /// Whether the route changes something. Such a route is audited, and HEAD never triggers it.
    pub is_change: bool,
    /// Whether the body may hold a password, a hash or a signing key.
    pub carries_secrets: bool,
    /// If this is set, the handler's view of the config entries has the caller's rights.
    pub configs: Option<ConfigUse>,
}

/// Which keys may use a route although they lack its role.
///
/// Unless the rule is [`Self::RoleOnly`] or [`Self::AnyKey`], the handler gets a node that shows only the
/// services of a caller without an admin role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRule {
    /// None.
    RoleOnly,
    /// Every valid key, also one without a permission. The handler must concern only the caller's own key.
    AnyKey,
    /// Those with any permission.
    AnyPermission,
    /// Those that may publish or subscribe.
    Services,
    Subscribers,
    Publishers,
    /// Those that may read, write or propose config entries, as far as the route's [`ConfigUse`] allows.
    Configs,
}

impl MemberRule {
    pub(crate) fn admits(self, member: &Member) -> bool {
        use Permission::{ProposeConfig, Publish, ReadConfig, Subscribe, WriteConfig};
        member.has_any(match self {
            Self::RoleOnly => return false,
            Self::AnyKey => return true,
            Self::AnyPermission => &Permission::ALL,
            Self::Services => &[Publish, Subscribe],
            Self::Subscribers => &[Subscribe],
            Self::Publishers => &[Publish],
            Self::Configs => &[ReadConfig, WriteConfig, ProposeConfig],
        })
    }

    /// Whether the handler's node is limited to the services of a caller without an admin role.
    pub fn is_scoped(self) -> bool {
        !matches!(self, Self::RoleOnly | Self::AnyKey)
    }

    /// The error for a key that the rule does not admit, if a permission would admit it.
    pub(super) fn denial(self) -> Option<ApiError> {
        match self {
            Self::RoleOnly | Self::AnyKey => None,
            Self::AnyPermission => Some(ApiError::Forbidden {
                why: message!(
                    "needs_any_permission",
                    "permission denied: this key has no permission and no admin role; ask an administrator for one"
                ),
            }),
            Self::Services => Some(ApiError::Forbidden {
                why: message!(
                    "needs_services",
                    "permission denied: this request needs the read permission (`--may read`), or a key with --publish or --subscribe"
                ),
            }),
            Self::Subscribers => Some(SUBSCRIBE_DENIED),
            Self::Publishers => Some(PUBLISH_DENIED),
            Self::Configs => Some(READ_DENIED),
        }
    }
}

/// What a route does with config entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigUse {
    /// Shows them in a console page or a backup. The caller needs the route's role, or what its [`MemberRule`] asks.
    Show,
    /// Reads them. The permission to read any entry replaces the route's role.
    Read,
    /// Changes them, or previews a change. The permission to write any entry replaces the role.
    Write,
    /// Shows drafts. It admits like [`Self::Show`], but also for an entry that the caller may not list.
    ShowDrafts,
    /// Stores those of a backup, or purges their history. The caller needs the route's role.
    Restore,
    /// Changes a draft. The permission to propose for any entry replaces the role.
    Propose,
}

impl RoutePolicy {
    /// The policy of an ordinary read.
    pub const READ: Self = Self {
        required_role: AdminRole::Read,
        members: MemberRule::RoleOnly,
        urgency: Urgency::Ordinary,
        is_change: false,
        carries_secrets: false,
        configs: None,
    };

    /// The policy for clients and probes: no credentials, and served even under overload.
    pub const VITAL: Self =
        Self { required_role: AdminRole::Nothing, urgency: Urgency::Vital, ..Self::READ };

    /// The policy of the console's first page, which decides who may sign in.
    pub const START_PAGE: Self = Self { members: MemberRule::AnyPermission, ..Self::READ };

    pub fn change(required_role: AdminRole) -> Self {
        Self { required_role, is_change: true, ..Self::READ }
    }

    /// The permission for config entries that admits a caller without the route's role.
    pub(crate) fn config_permission(self) -> Option<Permission> {
        match self.configs.filter(|_| self.members == MemberRule::Configs)? {
            ConfigUse::Show | ConfigUse::ShowDrafts | ConfigUse::Restore => None,
            ConfigUse::Read => Some(Permission::ReadConfig),
            ConfigUse::Write => Some(Permission::WriteConfig),
            ConfigUse::Propose => Some(Permission::ProposeConfig),
        }
    }

    /// Whether the body may hold the content of config entries.
    pub fn carries_configs(self) -> bool {
        matches!(self.configs, Some(ConfigUse::Write | ConfigUse::Propose))
    }
}
