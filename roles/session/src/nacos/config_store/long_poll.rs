//! The long poll of the v1 API, which answers when one of a client's entries changes.

use std::net::SocketAddr;
use std::rc::Rc;

use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderValue};
use rollcall_base::config::redaction::redact_echo;
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, HttpResponse};
use rollcall_protocol::nacos::config_store::{ConfigName, long_poll};
use rollcall_protocol::refusal::Refusal;

use super::ConfigStoreHandler;
use super::parameters::{gray_client, header};
use super::responses::{text_response, uncached};
use crate::auth::ClientAuth;
use crate::config_store::PolledEntries;
use crate::http_error::HttpError;
use crate::nacos::http::{RoutedRequest, malformed};

const TIMEOUT_HEADER: &str = "Long-Pulling-Timeout";

impl ConfigStoreHandler {
    pub(super) async fn poll_configs(&self, request: &RoutedRequest<'_>) -> HttpResponse {
        self.begin_poll(request).await.unwrap_or_else(|refusal| {
            let response = refuse(&self.auth, request.caller.peer, refusal);
            if header(request, TIMEOUT_HEADER).is_none() {
                return response;
            }
            HttpBody::deferred(response, async {
                rt::sleep(limits::CONFIG_POLL_REFUSAL_DELAY).await;
                None
            })
        })
    }

    async fn begin_poll(&self, request: &RoutedRequest<'_>) -> Result<HttpResponse, Refusal> {
        let listened = request.form.raw("Listening-Configs").and_then(long_poll::decode);
        let listened = listened
            .ok_or_else(|| malformed("parameter Listening-Configs is missing or invalid"))?;
        let client = gray_client(request);
        let compared =
            self.configs.compare_current_configs(None, request.caller, &client, &listened).await?;
        let changed = self.configs.changed_configs(&compared);
        let Some(timeout) = header(request, TIMEOUT_HEADER) else {
            return Ok(short_poll_response(&changed, header(request, "Client-Version")));
        };
        let no_hangup = header(request, "Long-Pulling-Timeout-No-Hangup");
        if !changed.is_empty() || no_hangup.is_some_and(|it| it.eq_ignore_ascii_case("true")) {
            return Ok(response(&changed));
        }
        let wait = long_poll::wait_of(timeout);
        let wait =
            wait.ok_or_else(|| malformed(format!("header {TIMEOUT_HEADER} must be a number")))?;
        let polled = PolledEntries { caller: request.caller.clone(), client, listened };
        let poll = self.configs.poll_configs(polled, &compared)?;
        let (auth, peer) = (Rc::clone(&self.auth), request.caller.peer);
        Ok(HttpBody::deferred(response(&[]), async move {
            Some(match poll.changes(wait).await {
                Ok(changed) => response(&changed),
                Err(refusal) => refuse(&auth, peer, refusal),
            })
        }))
    }
}

fn refuse(auth: &ClientAuth, peer: SocketAddr, refusal: Refusal) -> HttpResponse {
    auth.refuse(Protocol::NacosHttp, peer, &refusal);
    let HttpError(status, message) = refusal.into();
    let mut response = text_response(status, redact_echo(&message));
    // A load balancer can then send the next poll to another node.
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

fn response(changed: &[ConfigName]) -> HttpResponse {
    let line_end = if changed.is_empty() { "" } else { "\n" };
    uncached(text_response(StatusCode::OK, long_poll::encode(changed) + line_end))
}

/// The response to a poll without a timeout, which never waits.
fn short_poll_response(changed: &[ConfigName], client_version: Option<&str>) -> HttpResponse {
    if !long_poll::expects_headers(client_version) {
        return response(changed);
    }
    let mut response = response(&[]);
    for (name, value) in [
        ("probe-modify-response", long_poll::encode_legacy(changed)),
        ("probe-modify-response-new", long_poll::encode(changed)),
    ] {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}
