//! Fetches one sample for `rollcall top`: the cluster status, a node's load and the busiest
//! services.

use crate::admin::{Busiest, Load};
use crate::cli::admin_commands::escaped;
use crate::cli::status::{self, Status, StatusError};
use crate::runtime::admin_client::Door;

use super::view::Wish;

/// The data of one refresh.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) status: Status,
    /// The id of the node whose load this is, or `None` for the queried node.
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

    /// The id of the node after `node`, which defaults to the queried node. Wraps around at the
    /// end.
    pub(super) fn node_after(&self, node: Option<&str>) -> Option<String> {
        let nodes = &self.status.nodes;
        let shown = node.or(self.status.node.as_deref())?;
        let place = nodes.iter().position(|it| it.id == shown);
        let next = place.map_or(0, |place| (place + 1) % nodes.len());
        nodes.get(next).map(|node| node.id.clone())
    }
}
