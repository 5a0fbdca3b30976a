//! The Nacos endpoints that depend on the health of nodes: readiness, server status and the server
//! list. The control executor knows that health, so each request asks it.

use std::net::SocketAddr;

use hyper::StatusCode;
use serde_json::json;

use crate::runtime::messages::{ControlRequest, ControlResponse, NodeReadiness};
use crate::session::gateway::HttpError;

use super::Nacos;
use super::versions::NacosHttpResult;

impl Nacos {
    /// `/console/health/readiness`, for load balancers.
    pub(super) async fn on_readiness_request(&self) -> Result<NacosHttpResult, HttpError> {
        match self.readiness().await?.unready_reason {
            Some(reason) => Err(HttpError(StatusCode::SERVICE_UNAVAILABLE, reason)),
            None => Ok(text("OK".to_owned())),
        }
    }

    /// `/ns/operator/metrics`, for client libraries. An isolated node is up, because applications
    /// refuse to start, or fail their own health checks, if the registry is down.
    pub(super) async fn on_status_request(&self) -> Result<NacosHttpResult, HttpError> {
        let readiness = self.readiness().await?;
        let reason = readiness.unready_reason.filter(|_| !readiness.is_isolated);
        let (status, body) = match reason {
            None => (StatusCode::OK, json!({"status": "UP"})),
            Some(reason) => (
                StatusCode::SERVICE_UNAVAILABLE,
                json!({"status": "DOWN", "reason": reason}),
            ),
        };
        Ok(NacosHttpResult {
            status,
            is_json: true,
            body: body.to_string().into(),
        })
    }

    /// `/nacos/serverlist`.
    pub(super) async fn on_server_list_request(
        &self,
        local: SocketAddr,
    ) -> Result<NacosHttpResult, HttpError> {
        let readiness = self.readiness().await?;
        Ok(text(self.server_list(local, &readiness).join("\r\n")))
    }

    async fn readiness(&self) -> Result<NodeReadiness, HttpError> {
        match self
            .gateway
            .control
            .request(ControlRequest::Readiness)
            .await
        {
            Some(ControlResponse::Readiness(readiness)) => Ok(readiness),
            _ => Err(HttpError(
                StatusCode::SERVICE_UNAVAILABLE,
                "the node is too busy to respond; retry".to_owned(),
            )),
        }
    }
}

fn text(body: String) -> NacosHttpResult {
    NacosHttpResult {
        status: StatusCode::OK,
        is_json: false,
        body: body.into(),
    }
}
