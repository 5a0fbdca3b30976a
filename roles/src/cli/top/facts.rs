//! What a node is asked for one look at it: who is there, how busy a node is, which services change most.

use crate::admin::{Busiest, Load};
use crate::cli::admin_commands::escaped;
use crate::cli::status::{self, Status, StatusError};
use crate::runtime::admin_client::Door;

use super::view::Wish;

/// All of it, as it was at one moment.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) status: Status,
    /// Whose load it is: an id, or nothing for the node that was asked.
    pub(super) node: Option<String>,
    pub(super) load: Load,
    pub(super) busiest: Busiest,
}

impl Facts {
    pub(super) fn ask(door: &Door, wish: &Wish) -> Result<Self, StatusError> {
        let of = wish.node.as_deref();
        let of = of.map_or(String::new(), |node| format!("?node={}", escaped(node)));
        let named = escaped(&wish.named);
        Ok(Self {
            status: status::ask(door)?,
            node: wish.node.clone(),
            load: door.told("GET", &format!("/api/load{of}"), "")?,
            busiest: door.told("GET", &format!("/api/services/busiest?named={named}"), "")?,
        })
    }

    /// The id of the node behind this one, or behind the one that was asked; the first behind the last.
    pub(super) fn node_after(&self, node: Option<&str>) -> Option<String> {
        let nodes = &self.status.nodes;
        let shown = node.or(self.status.node.as_deref())?;
        let place = nodes.iter().position(|it| it.id == shown);
        let next = place.map_or(0, |place| (place + 1) % nodes.len());
        nodes.get(next).map(|node| node.id.clone())
    }
}
