//! The Nacos endpoints that depend on the health of nodes: readiness, server status and the server
//! list. The control executor knows that health, so each request asks it.

use std::net::SocketAddr;

use hyper::StatusCode;
use rollcall_base::messages::NodeReadiness;
use rollcall_protocol::nacos::tools::ToolApi;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::json;

use super::ToolHandler;
use crate::nacos::versions::NacosHttpResult;

/// The port that Nacos clients assume for a server address without one.
const DEFAULT_PORT: u16 = 8848;

impl ToolHandler {
    /// The response to a health check that passes.
    pub(super) fn alive(api: ToolApi) -> NacosHttpResult {
        NacosHttpResult::text(if api == ToolApi::V1 { "OK" } else { "ok" })
    }

    /// `/console/health/readiness`, for load balancers.
    pub(super) async fn on_readiness_request(
        &self,
        api: ToolApi,
    ) -> Result<NacosHttpResult, Refusal> {
        Ok(match self.readiness().await?.unready_reason {
            Some(reason) => NacosHttpResult {
                status: StatusCode::SERVICE_UNAVAILABLE,
                ..NacosHttpResult::text(reason)
            },
            None => Self::alive(api),
        })
    }

    /// `/ns/operator/metrics` and `/actuator/health`. An isolated node is up, because applications
    /// refuse to start, or fail their own health checks, if the registry is down.
    pub(super) async fn on_status_request(&self) -> Result<NacosHttpResult, Refusal> {
        let readiness = self.readiness().await?;
        let reason = readiness.unready_reason.filter(|_| !readiness.is_isolated);
        let (status, body) = match reason {
            None => (StatusCode::OK, json!({"status": "UP"})),
            Some(reason) => {
                (StatusCode::SERVICE_UNAVAILABLE, json!({"status": "DOWN", "reason": reason}))
            }
        };
        Ok(NacosHttpResult { status, ..NacosHttpResult::json(body.to_string()) })
    }

    /// `/nacos/serverlist`.
    pub(super) async fn on_server_list_request(
        &self,
        local: SocketAddr,
    ) -> Result<NacosHttpResult, Refusal> {
        let readiness = self.readiness().await?;
        let servers = self.server_list(local, &readiness);
        Ok(NacosHttpResult::text(servers.join("\r\n")))
    }

    /// The server list for Nacos clients, with this node first, or last if it is not ready. The
    /// default port is omitted.
    fn server_list(&self, local: SocketAddr, readiness: &NodeReadiness) -> Vec<String> {
        let peers = self.peers.borrow();
        let sessions = peers.iter().flat_map(|peers| {
            let sessions = peers.table.sessions();
            let others = peers.peers.iter();
            let others =
                others.filter(|(node, ..)| sessions.iter().any(|session| session.node == *node));
            let others = others.filter(|(node, ..)| !peers.stopping.contains(node));
            let others = others.filter(|(node, ..)| !readiness.unready_peers.contains(node));
            others.map(|(_, address, _)| address.rsplit_once(':').map_or(&**address, |it| it.0))
        });
        let own = local.ip().to_string();
        let mut hosts: Vec<_> = std::iter::once(own.as_str()).chain(sessions).collect();
        if readiness.unready_reason.is_some() {
            hosts.rotate_left(1);
        }
        let port = match local.port() {
            DEFAULT_PORT => String::new(),
            port => format!(":{port}"),
        };
        hosts.iter().map(|host| format!("{host}{port}")).collect()
    }

    async fn readiness(&self) -> Result<NodeReadiness, Refusal> {
        self.shared.queries.readiness().await.ok_or_else(|| {
            Refusal::new(RefusalKind::Busy, "the node is too busy to respond; retry")
        })
    }
}
