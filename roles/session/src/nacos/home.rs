//! Exchanges writes to Nacos instances with nodes whose link protocol has no lease messages.
//!
//! Such a node sends each write to the instance's home as the client's own parameters, between the
//! control executors. While one is a member, all nodes choose homes by its rule.

use std::rc::Rc;

use hyper::StatusCode;
use rollcall_base::messages::{
    ControlRequest, ControlResponse, ForwardedRequest, Ticket, ToControl,
};
use rollcall_core::auth::Permission;
use rollcall_core::gateway::{Caller, Principal, Protocol, Refusal, RefusalKind};
use rollcall_core::protocol::nacos::form::NacosHeartbeat;
use rollcall_core::protocol::nacos::{Form, NacosService};
use rollcall_io::executor::rt;
use serde::{Deserialize, Serialize};

use crate::gateway::HttpError;

use super::Nacos;
use super::versions::NacosHttpResult;

/// The parameter with the name of the caller's key. The forwarding node always overwrites it.
const PRINCIPAL_PARAMETER: &str = "rollcall.who";

/// The response to a forwarded request. It travels as JSON.
#[derive(Serialize, Deserialize)]
struct ForwardedResponse {
    status: u16,
    is_json: bool,
    text: String,
}

impl Nacos {
    /// Forwards a write to the home of its ephemeral instance, if that is an older node. Returns
    /// `None` if this node must handle the write: instead of the home, or as well.
    pub(super) async fn forward_to_older_home(
        &self,
        caller: &Caller,
        method: &str,
        endpoint: &str,
        form: &Form,
    ) -> Option<NacosHttpResult> {
        if !self.gateway.has_older_peers() || form.boolean("ephemeral").ok()? == Some(false) {
            return None;
        }
        let is_heartbeat = !endpoint.is_empty();
        let name = caller.principal.as_ref().map_or("", |it| &it.name);
        let mut form = form.clone().with(PRINCIPAL_PARAMETER, name);
        if !is_heartbeat {
            // An older node checks the ownership of the address in this parameter, if there is one.
            form = form.with("beat", "");
        }
        let instance = NacosHeartbeat::from_form(&form).ok()?.instance;
        let home = self.gateway.older_home_of(&instance)?;
        let service = NacosService::from_form(&form).ok()?;
        let service = service.data_info_id(&mut self.gateway.names.borrow_mut());
        let authorized = self.gateway.authorize(caller, Permission::Publish, &service);
        authorized.ok()?;
        let request = ForwardedRequest {
            method: method.to_owned(),
            endpoint: endpoint.to_owned(),
            form: form.with("Authorization", "").with("password", "").with("accessToken", ""),
            peer: caller.peer,
        };
        let response = self.gateway.control.request(ControlRequest::Forward(home, request));
        let ControlResponse::Forward(response) = response.await? else {
            return None;
        };
        // An update is also an override, and a deregistration must also reach earlier homes.
        if !is_heartbeat && method != "POST" {
            return None;
        }
        let response: ForwardedResponse = serde_json::from_slice(&response).ok()?;
        let status = StatusCode::from_u16(response.status).ok()?;
        if !status.is_success() {
            let kind = RefusalKind::from_http_status(response.status);
            let refusal = Refusal::new(kind, &*response.text);
            self.gateway.refuse(caller.protocol, caller.peer, &refusal);
        }
        Some(NacosHttpResult { status, is_json: response.is_json, body: response.text.into() })
    }

    /// Handles a write that an older node forwarded.
    pub fn on_forwarded(self: &Rc<Self>, ticket: Ticket, request: ForwardedRequest) {
        let nacos = Rc::clone(self);
        rt::spawn(async move {
            let caller = nacos.forwarded_caller(&request);
            let (method, endpoint) = (&request.method, &request.endpoint);
            let written = nacos.write_instance(&caller, method, endpoint, &request.form);
            let result = written.await.unwrap_or_else(|refusal| {
                nacos.gateway.refuse(caller.protocol, caller.peer, &refusal);
                HttpError::from(refusal).into()
            });
            let response = ForwardedResponse {
                status: result.status.as_u16(),
                is_json: result.is_json,
                text: String::from_utf8_lossy(&result.body).into_owned(),
            };
            let response = serde_json::to_vec(&response);
            let response = response.expect("strings and numbers always serialize to JSON");
            let control = &nacos.gateway.control;
            control.send(ToControl::ForwardedResponse(ticket, response));
        });
    }

    /// The older node has just authenticated the name, so it stands for the current key.
    fn forwarded_caller(&self, request: &ForwardedRequest) -> Caller {
        let guard = self.gateway.guard().borrow();
        let principal = request.form.value(PRINCIPAL_PARAMETER).map(|name| Principal {
            name: name.into(),
            generation: guard.keys().find(name).map(|key| key.generation()),
        });
        Caller::new(principal, request.peer, Protocol::NacosHttp)
    }
}
