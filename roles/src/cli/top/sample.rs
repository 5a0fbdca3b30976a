//! Fetches one sample for `rollcall top`: the cluster status, a node's load and the busiest
//! services.

use rollcall_base::admin_api::cluster::NodeLoad;
use rollcall_base::admin_api::services::BusiestServices;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::Output;
use serde_json::json;

use super::view::TopOptions;
use crate::cli::admin_commands::escaped;
use crate::cli::client::CommandClient;
use crate::cli::status::{self, ClusterStatus};

/// The data of one refresh.
#[derive(Debug)]
pub(super) struct TopSample {
    pub(super) status: ClusterStatus,
    /// The id of the node whose load this is, or `None` for the queried node.
    pub(super) node: Option<String>,
    pub(super) load: NodeLoad,
    pub(super) busiest: BusiestServices,
}

impl TopSample {
    pub(super) fn fetch(client: &CommandClient, options: &TopOptions) -> Result<Self, StatusError> {
        let of = options
            .node
            .as_deref()
            .map_or(String::new(), |node| format!("?node={}", escaped(node)));
        let named = escaped(&options.search);
        let status = status::fetch(client)?;
        // A node with a stalled core has no load figures, and the faults say why.
        let explain = |error: StatusError| {
            let faults = status.faults().into_iter();
            faults.fold(error, |error, fault| error.with_consequence(&fault))
        };
        let load = client.request_json("GET", &format!("/api/load{of}"), "");
        Ok(Self {
            node: options.node.clone(),
            load: load.map_err(explain)?,
            status,
            busiest: client.request_json(
                "GET",
                &format!("/api/services/busiest?named={named}"),
                "",
            )?,
        })
    }

    /// The three responses as one document.
    pub(super) fn json(&self) -> Output {
        let status: serde_json::Value =
            serde_json::from_str(self.status.json().as_str()).unwrap_or_default();
        let sample = json!({"status": status, "load": self.load, "busiest": self.busiest});
        Output::json(&sample.to_string())
    }

    /// The id of the node after `node`, which defaults to the queried node. Wraps around at the
    /// end.
    pub(super) fn node_after(&self, node: Option<&str>) -> Option<String> {
        let nodes = &self.status.nodes;
        let current = node.or(self.status.node.as_deref())?;
        let index = nodes.iter().position(|it| it.id == current);
        let next = index.map_or(0, |index| (index + 1) % nodes.len());
        nodes.get(next).map(|node| node.id.clone())
    }
}
