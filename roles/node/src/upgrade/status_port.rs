//! The admin ports of a node that waits for the upgrade of its cluster.
//!
//! The node has not read its access keys, so every caller gets the same response.

use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::{Admitted, HttpRequest, HttpResponse, HttpService, RequestHead, Urgency};
use rollcall_protocol::message;

use super::meta_nodes::MetaNodes;

/// Passes the liveness probe, and fails all other requests with the advice.
pub(super) struct StatusPort(pub(super) Rc<MetaNodes>);

impl HttpService for StatusPort {
    type Context = ();

    fn admit(&self, head: &RequestHead, _: SocketAddr) -> Result<Admitted<()>, Box<HttpResponse>> {
        if head.uri.path() == "/livez" {
            return Ok(Admitted::Here { context: (), urgency: Urgency::Vital });
        }
        let why = self.0.advice().unwrap_or(message!("upgrade_starting", "this node is starting"));
        Err(Box::new(ApiError::Unavailable { why }.into_response()))
    }

    async fn answer(&self, (): (), _: HttpRequest) -> HttpResponse {
        reply::text("ok")
    }
}
