//! The HTTP routes for MCP servers and prompts.

use hyper::StatusCode;
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::reply;
use rollcall_core::ai_registry::{
    AiError, AiKind, PromptQuery, ReleaseMode, ServerParts, own_service,
};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::GrayClient;
use rollcall_protocol::nacos::Form;
use rollcall_protocol::nacos::ai::Object;
use rollcall_protocol::nacos::tools::{NacosPage, ToolApi};
use rollcall_protocol::refusal::Refusal;
use serde_json::{Value, json};

use super::{AiRequest, namespace_of};
use crate::gateway::Endpoints;
use crate::nacos::http::{RoutedRequest, malformed};
use crate::nacos::naming::{ListReader, NamingHandler};
use crate::nacos::route_table::Route;
use crate::nacos::versions::NacosHttpResult;
use crate::shared::SharedParts;
use AiOperation::{Get, List, Prompt, Release, Remove};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::nacos) enum AiOperation {
    Get,
    List,
    Release(ReleaseMode),
    Remove,
    Prompt,
}

const ADMIN: &str = "/nacos/v3/admin/ai/mcp";
const CONSOLE: &str = "/nacos/v3/console/ai/mcp";
const PAGE_SIZE: usize = 100;

pub(in crate::nacos) static ROUTES: &[Route<AiOperation>] = &[
    Route::new("GET", ADMIN, Get),
    Route::new("POST", ADMIN, Release(ReleaseMode::Create)),
    Route::new("PUT", ADMIN, Release(ReleaseMode::Replace)),
    Route::new("DELETE", ADMIN, Remove),
    Route::new("GET", "/nacos/v3/admin/ai/mcp/list", List),
    Route::new("GET", CONSOLE, Get),
    Route::new("POST", CONSOLE, Release(ReleaseMode::Create)),
    Route::new("PUT", CONSOLE, Release(ReleaseMode::Replace)),
    Route::new("DELETE", CONSOLE, Remove),
    Route::new("GET", "/nacos/v3/console/ai/mcp/list", List),
    Route::new("GET", "/nacos/v3/client/ai/prompt", Prompt),
];

/// A parameter whose value is JSON.
fn specification(form: &Form, name: &str) -> Result<Option<Object>, Refusal> {
    let parsed = form.value(name).map(serde_json::from_str::<Option<Object>>).transpose();
    let invalid = |it: serde_json::Error| {
        malformed(format!(
            "parameter {name} is no JSON object, at line {} column {}",
            it.line(),
            it.column()
        ))
    };
    Ok(parsed.map_err(invalid)?.flatten())
}

impl AiRequest<'_> {
    pub(in crate::nacos) async fn on_request(
        (shared, naming): (&SharedParts, &NamingHandler),
        operation: AiOperation,
        routed: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let RoutedRequest { caller, form, http, .. } = *routed;
        let is_local = shared.auth.policy.is_local(&http.head.headers, caller.peer);
        let (namespace, reader) = (
            namespace_of(shared, form.value("namespaceId")),
            ListReader::Poll(Endpoints::of(http)),
        );
        let request = AiRequest { shared, naming, caller, namespace, reader, is_local };
        let [name, id, version, key, label, md5] =
            ["mcpName", "mcpId", "version", "promptKey", "label", "md5"]
                .map(|it| form.value(it).unwrap_or_default());
        let result = match operation {
            Get => request.server(name, id, version).await,
            List => request.list(form, name),
            Release(mode) => request.release_form(form, name, mode).await,
            Remove => request.remove(name, id, version).await,
            Prompt => {
                let tag = http.head.headers.get("Vipserver-Tag").and_then(|it| it.to_str().ok());
                let client = &GrayClient::new(caller.peer.ip(), "", tag.unwrap_or_default());
                request.prompt(PromptQuery { key, version, label, md5, client })
            }
        };
        let (status, code, error) = match result {
            Ok(json) => return Ok(routed.respond(NacosHttpResult::json(json))),
            Err(AiError::Refused(refusal)) => return Err(refusal),
            Err(error @ AiError::Unchanged) => (StatusCode::NOT_MODIFIED, 304, error),
            Err(error) if operation == Prompt => (StatusCode::NOT_FOUND, 20_004, error),
            Err(error @ AiError::NoItem(_)) => (StatusCode::NOT_FOUND, 50_000, error),
            Err(error @ AiError::NoVersion(_)) => (StatusCode::NOT_FOUND, 50_001, error),
            Err(error @ AiError::Exists(_)) => (StatusCode::CONFLICT, 20_005, error),
        };
        let message = redact_echo(&error.to_string());
        let mut response = reply::json(&json!({"code": code, "message": message, "data": message}));
        *response.status_mut() = status;
        Ok(response)
    }

    fn list(&self, form: &Form, name: &str) -> Result<String, AiError> {
        let Self { shared, caller, namespace, .. } = *self;
        shared.auth.guard.borrow().check_config_listing(&shared.configs.config_grant(caller))?;
        let page = NacosPage::from_form(form, ToolApi::V3, PAGE_SIZE)
            .map_err(malformed)?
            .at_most(limits::AI_PAGE_MAX);
        let is_blurred =
            match form.value("search").unwrap_or("accurate").to_ascii_lowercase().as_str() {
                "accurate" => false,
                "blur" => true,
                _ => return Err(malformed("parameter search must be accurate or blur").into()),
            };
        let is_selected = |it: &str| {
            if is_blurred || name.is_empty() {
                it.contains(name.trim_matches('*'))
            } else {
                it == name
            }
        };
        let range = page.range();
        let (count, indexes) = shared
            .configs
            .view_ai(caller, namespace, |it| it.indexes(AiKind::Server, is_selected, range));
        let mut fields = page.fields(count);
        fields["pageItems"] = indexes.iter().map(|it| Value::from(it.list_item())).collect();
        Ok(fields.to_string())
    }

    async fn release_form(
        &self,
        form: &Form,
        name: &str,
        mode: ReleaseMode,
    ) -> Result<String, AiError> {
        let server = specification(form, "serverSpecification")?;
        let mut server =
            server.ok_or_else(|| malformed("parameter serverSpecification is missing"))?;
        if server.get("name").and_then(Value::as_str).is_none_or(str::is_empty) {
            server.insert("name".into(), name.into());
        }
        let parts = ServerParts {
            server,
            tools: specification(form, "toolSpecification")?,
            resources: specification(form, "resourceSpecification")?,
            endpoint: specification(form, "endpointSpecification")?,
        };
        if parts.lacks_endpoint() {
            return Err(malformed("parameter endpointSpecification is missing").into());
        }
        let is_latest = form.boolean("latest").map_err(malformed)?.unwrap_or(true);
        let (release, direct) = parts.release(self.namespace, mode, Some(is_latest))?;
        let id = self.release(&release, direct).await?;
        Ok(json!(if mode == ReleaseMode::Create { &id } else { "ok" }).to_string())
    }

    async fn remove(&self, name: &str, id: &str, version: &str) -> Result<String, AiError> {
        let (configs, now_ms) = (&self.shared.configs, Clock::now().wall_ms);
        let removal = configs
            .remove_ai(self.caller, self.namespace, |it| {
                it.server_removal(name, id, version, now_ms)
            })
            .await?;
        for version in &removal.versions {
            self.remove_direct_endpoints(&own_service(self.namespace, &removal.name, version))
                .await?;
        }
        Ok(json!("ok").to_string())
    }
}
