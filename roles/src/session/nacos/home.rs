//! The exchange of HTTP writes with nodes of an older release.

use std::rc::Rc;

use rollcall_core::gateway::{Caller, Principal, Protocol};
use rollcall_core::protocol::nacos::Form;
use rollcall_io::executor::rt;
use serde_json::json;

use crate::runtime::messages::{ForwardedRequest, Ticket, ToControl};
use crate::session::gateway::HttpError;

use super::Nacos;
use super::versions::NacosHttpResult;

impl Nacos {
    /// Forwards a write to the home of its instance, if that is an older node.
    pub(super) async fn forward_to_older_home(
        &self,
        _caller: &Caller,
        _method: &str,
        _endpoint: &str,
        _form: &Form,
    ) -> Option<NacosHttpResult> {
        None
    }

    /// Handles a request that another node forwarded.
    pub(crate) fn on_forwarded(self: &Rc<Self>, ticket: Ticket, request: ForwardedRequest) {
        let nacos = Rc::clone(self);
        rt::spawn(async move {
            let principal = request
                .form
                .value("rollcall.who")
                .map(Principal::certificate);
            let caller = Caller::new(principal, request.peer, Protocol::NacosHttp);
            let written =
                nacos.write_instance(&caller, &request.method, &request.endpoint, &request.form);
            let result = written
                .await
                .unwrap_or_else(|it| HttpError::from(it).into());
            let text = String::from_utf8_lossy(&result.body);
            let reply =
                json!({"status": result.status.as_u16(), "is_json": result.is_json, "text": text});
            let reply = ToControl::ForwardedResponse(ticket, reply.to_string().into());
            nacos.gateway.control.send(reply);
        });
    }
}
