//! The Nacos configuration service.

use std::rc::Rc;

use rollcall_core::gateway::{Caller, Refusal};
use rollcall_core::protocol::nacos::config::ConfigRequest;
use rollcall_core::protocol::nacos::{GrpcMessage, response};
use rollcall_io::http::HttpResponse;
use serde_json::json;

use crate::session::gateway::GatewayConnection;

use super::Nacos;
use super::http::RoutedRequest;
use super::route_table::Route;

/// What an HTTP request to the configuration service asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigOperation {}

pub(super) static ROUTES: &[Route<ConfigOperation>] = &[];

impl Nacos {
    pub(super) async fn on_config_request(
        self: &Rc<Self>,
        operation: ConfigOperation,
        _request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        match operation {}
    }

    pub(super) async fn on_config_call(
        self: &Rc<Self>,
        _connection: &Rc<GatewayConnection>,
        _caller: &Caller,
        request: ConfigRequest,
        request_id: &str,
    ) -> Result<GrpcMessage, Refusal> {
        let message = "Rollcall does not implement the Nacos configuration service";
        let fail = |kind, code| response::failure(kind, request_id, code, message, &());
        Ok(match request {
            ConfigRequest::Query => fail("ConfigQueryResponse", 300),
            ConfigRequest::Publish => fail("ConfigPublishResponse", 501),
            ConfigRequest::Remove => fail("ConfigRemoveResponse", 501),
            ConfigRequest::Listen => {
                let more = json!({"changedConfigs": []});
                response::success("ConfigChangeBatchListenResponse", request_id, &more)
            }
        })
    }
}
