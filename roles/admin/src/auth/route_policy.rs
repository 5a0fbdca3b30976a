//! What authorization and the audit log need to know about a route.

use rollcall_io::http::Urgency;
use rollcall_meta_core::auth::{AdminRole, Permission};

/// Who may use a route, and how its requests are audited.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutePolicy {
    pub(crate) required_role: AdminRole,
    pub(crate) urgency: Urgency,
    /// Whether the route changes something. Such a route is audited, and HEAD never triggers it.
    pub(crate) is_change: bool,
    /// Whether the body may hold a password, a hash or a signing key.
    pub(crate) carries_secrets: bool,
    /// If this is set, the handler gets the caller's rights to config entries, and checks
    /// them for each entry.
    pub(crate) configs: Option<ConfigUse>,
}

/// What a route does with config entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigUse {
    /// Shows them in a console page or a backup. The caller needs the route's role.
    Show,
    /// Reads them. The permission to read any entry replaces the route's role.
    Read,
    /// Changes them, or previews a change. The permission to write any entry replaces the role.
    Write,
}

impl RoutePolicy {
    /// The policy of an ordinary read.
    pub(crate) const READ: Self = Self {
        required_role: AdminRole::Read,
        urgency: Urgency::Ordinary,
        is_change: false,
        carries_secrets: false,
        configs: None,
    };

    /// The policy for clients and probes: no credentials, and served even under overload.
    pub(crate) const VITAL: Self =
        Self { required_role: AdminRole::Nothing, urgency: Urgency::Vital, ..Self::READ };

    pub(crate) fn change(required_role: AdminRole) -> Self {
        Self { required_role, is_change: true, ..Self::READ }
    }

    /// The permission for config entries that admits a caller without the route's role.
    pub(crate) fn config_permission(self) -> Option<Permission> {
        match self.configs? {
            ConfigUse::Show => None,
            ConfigUse::Read => Some(Permission::ReadConfig),
            ConfigUse::Write => Some(Permission::WriteConfig),
        }
    }

    /// Whether the body may hold the content of config entries.
    pub(crate) fn carries_configs(self) -> bool {
        self.configs == Some(ConfigUse::Write)
    }
}
