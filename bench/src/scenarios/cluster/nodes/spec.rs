//! How one node of a test cluster is configured.

use crate::harness::target::OPTIONAL_PORTS;

/// The settings in which nodes differ.
#[derive(Clone, Debug)]
pub(in crate::scenarios) struct NodeSpec {
    pub(super) roles: &'static str,
    pub(super) cores: usize,
    pub(super) variables: Vec<(&'static str, Option<String>)>,
    pub(super) is_proxied: bool,
}

impl NodeSpec {
    /// A node with one core and the default settings.
    pub(in crate::scenarios) fn new(roles: &'static str) -> Self {
        Self { roles, cores: 1, variables: Vec::new(), is_proxied: false }
    }

    /// A node that keeps its clients, however unevenly they are spread and however silent they are.
    pub(in crate::scenarios) fn steady(roles: &'static str) -> Self {
        let spec = Self::new(roles).variable("ROLLCALL__SESSION__BALANCE_AFTER_MS", 0);
        spec.variable("ROLLCALL__SESSION__IDLE_CLOSE_MS", 3_600_000)
    }

    pub(in crate::scenarios) fn cores(self, cores: usize) -> Self {
        Self { cores, ..self }
    }

    /// Makes the other nodes dial this one through a proxy.
    pub(in crate::scenarios) fn proxied(self) -> Self {
        Self { is_proxied: true, ..self }
    }

    /// Opens the Nacos and DNS ports too, as a node does by default.
    pub(in crate::scenarios) fn with_all_ports(mut self) -> Self {
        self.variables.extend(OPTIONAL_PORTS.map(|name| (name, None)));
        self
    }

    /// Sets an environment variable.
    pub(in crate::scenarios) fn variable(
        mut self,
        name: &'static str,
        value: impl ToString,
    ) -> Self {
        self.variables.push((name, Some(value.to_string())));
        self
    }
}
