//! The roles and zones of a site's nodes.

use rollcall_tests::Options;

/// The nodes of a site. Those with the meta role come first.
pub(crate) type Shape = &'static [NodePlan];

pub(crate) const THREE_NODES: Shape = &[NodePlan::ALL_ROLES; 3];
pub(crate) const FIVE_NODES: Shape = &[NodePlan::ALL_ROLES; 5];
/// Zone `a` has two of the four data nodes, so it owns half of the slots.
pub(crate) const TIERS: Shape = &[
    NodePlan::in_zone("meta", "a"),
    NodePlan::in_zone("meta", "b"),
    NodePlan::in_zone("meta", "c"),
    NodePlan::in_zone("data", "a"),
    NodePlan::in_zone("data", "a"),
    NodePlan::in_zone("data", "b"),
    NodePlan::in_zone("data", "c"),
    NodePlan::in_zone("session", "a"),
    NodePlan::in_zone("session", "b"),
    NodePlan::in_zone("session", "c"),
];

pub(crate) struct NodePlan {
    /// The node's only role, or `None` if it has all.
    role: Option<&'static str>,
    pub(super) zone: Option<&'static str>,
}

impl NodePlan {
    const ALL_ROLES: Self = Self { role: None, zone: None };

    const fn in_zone(role: &'static str, zone: &'static str) -> Self {
        Self { role: Some(role), zone: Some(zone) }
    }

    pub(super) fn has_role(&self, role: &str) -> bool {
        self.role.is_none_or(|it| it == role)
    }

    pub(super) fn configure(&self, mut options: Options) -> Options {
        if let Some(role) = self.role {
            options = options.set("node.roles", role);
        }
        if let Some(zone) = self.zone {
            options = options.set("node.failure_domain", zone);
        }
        options
    }
}
