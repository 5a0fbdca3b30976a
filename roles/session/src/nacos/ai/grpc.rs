//! Maps the gRPC calls of the AI registry.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use hyper::HeaderMap;
use rollcall_core::access::Caller;
use rollcall_core::ai_registry::{
    AiError, PromptQuery, Release, ReleaseMode, ServerParts, agent_endpoints, server_endpoint,
};
use rollcall_protocol::nacos::ai::{AiCall, AiFields};
use rollcall_protocol::nacos::{GrpcMessage, response};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::json;

use super::{AiRequest, namespace_of};
use crate::gateway::{GrpcClient, GrpcStream};
use crate::nacos::http::malformed;
use crate::nacos::naming::{ListReader, NamingHandler};
use crate::shared::SharedParts;

const REGISTER: &str = "registerEndpoint";
const DEREGISTER: &str = "deregisterEndpoint";
const REGISTER_BATCH: &str = "batchRegisterEndpoint";

/// The field of a successful response, and its JSON.
type Success = Option<(&'static str, String)>;

fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

fn is_deregistration(fields: &AiFields) -> Result<bool, Refusal> {
    match text(&fields.r#type) {
        REGISTER => Ok(false),
        DEREGISTER => Ok(true),
        _ => Err(malformed(format!("type must be {REGISTER} or {DEREGISTER}"))),
    }
}

impl AiRequest<'_> {
    pub(in crate::nacos) async fn on_call(
        (shared, naming): (&SharedParts, &NamingHandler),
        stream: &GrpcStream,
        caller: &Caller,
        call: AiCall,
        mut fields: AiFields,
    ) -> Result<GrpcMessage, Refusal> {
        let (client, given) = (&*stream.client, fields.namespace_id.take());
        if call.is_query() && !client.outbox.has_room_for_response() {
            return Err(Refusal::new(
                RefusalKind::Busy,
                "the client has not read its earlier responses; retry",
            ));
        }
        let is_local = !client.is_forwarded.get()
            && shared.auth.policy.is_local(&HeaderMap::new(), caller.peer);
        let (namespace, reader) =
            (namespace_of(shared, given.as_deref()), ListReader::Stream(client.id()));
        let request = AiRequest { shared, naming, caller, namespace, reader, is_local };
        let result = match call {
            AiCall::QueryServer => request.query_server(client, &fields).await,
            AiCall::ReleaseServer => request.release_server(client, fields).await,
            AiCall::ServerEndpoint => request.set_server_endpoint(client, &fields).await,
            AiCall::QueryAgent => request.query_agent(&fields).await,
            AiCall::ReleaseAgent => request.release_agent(fields).await,
            AiCall::AgentEndpoint | AiCall::AgentEndpoints => {
                request.set_agent_endpoints(client, call, fields).await
            }
            AiCall::QueryPrompt => request.query_prompt(client, &fields),
        };
        let (kind, id) = (call.response_type(), &stream.request_id);
        let (code, error) = match result {
            Ok(None) => return Ok(response::success(kind, id, &())),
            Ok(Some((field, json))) => return Ok(response::success_with(kind, id, field, json)),
            Err(AiError::Refused(refusal)) => return Err(refusal),
            Err(error @ (AiError::NoItem(_) | AiError::NoVersion(_))) => (404, error),
            Err(error @ AiError::Exists(_)) => (409, error),
            Err(error @ AiError::Unchanged) => (304, error),
        };
        Ok(response::failure(kind, id, code, &error.to_string(), &()))
    }

    async fn query_server(
        &self,
        client: &GrpcClient,
        fields: &AiFields,
    ) -> Result<Success, AiError> {
        let (name, version) = (text(&fields.name), text(&fields.version));
        let found = self.server(name, "", version).await;
        if let Err(AiError::NoItem(_) | AiError::NoVersion(_)) = found {
            client.missed_server.set(Some(hash((name, version))));
        }
        Ok(Some(("mcpServerDetailInfo", found?)))
    }

    async fn release_server(
        &self,
        client: &GrpcClient,
        fields: AiFields,
    ) -> Result<Success, AiError> {
        let parts = ServerParts {
            server: fields
                .server_specification
                .ok_or_else(|| malformed("serverSpecification is missing"))?,
            tools: fields.tool_specification,
            resources: fields.resource_specification,
            endpoint: fields.endpoint_specification,
        };
        let (mut release, direct) = parts.release(self.namespace, ReleaseMode::Add, None)?;
        // The Python wrapper releases a version that it has not found, and stays unregistered after any error.
        if client.missed_server.take() == Some(hash((release.name(), release.version()))) {
            release.accept_equal();
        }
        Ok(Some(("mcpId", json!(self.release(&release, direct).await?).to_string())))
    }

    async fn set_server_endpoint(
        &self,
        client: &GrpcClient,
        fields: &AiFields,
    ) -> Result<Success, AiError> {
        let (name, version, is_removal) =
            (text(&fields.name), text(&fields.version), is_deregistration(fields)?);
        let instance = server_endpoint(text(&fields.address), fields.port, version)?;
        let find = || {
            self.shared
                .configs
                .view_ai(self.caller, self.namespace, |it| it.endpoint_services(name, version))
        };
        let (service, mut others) = match find() {
            // Another replica may just have released it at another node.
            Err(AiError::NoItem(_) | AiError::NoVersion(_)) => {
                self.shared.configs.catch_up(self.caller).await?;
                find()?
            }
            found => found?,
        };
        // A deregistration names no version.
        others.retain(|it| {
            let id = it.id();
            is_removal
                && self.shared.gateway.table().grants_of(client.id()).any(|it| *it.service() == id)
        });
        for service in if others.is_empty() { vec![service] } else { others } {
            let instances = std::slice::from_ref(&instance);
            self.naming
                .set_own_instances(client.id(), self.caller, &service, instances, is_removal)
                .await?;
        }
        Ok(Some(("type", json!(fields.r#type).to_string())))
    }

    async fn query_agent(&self, fields: &AiFields) -> Result<Success, AiError> {
        let (configs, name) = (&self.shared.configs, text(&fields.name));
        let (version, registration) = (text(&fields.version), text(&fields.registration_type));
        let card = configs
            .view_ai(self.caller, self.namespace, |it| it.agent(name, version, registration))?;
        let hosts = match &card.service {
            Some(service) => self.naming.healthy_hosts(self.reader, self.caller, service).await?,
            None => Vec::new(),
        };
        configs.audit_ai_read(self.caller, self.namespace, name);
        Ok(Some(("agentCardDetailInfo", card.encode(&hosts, hash(self.caller.peer) as usize))))
    }

    async fn release_agent(&self, fields: AiFields) -> Result<Success, AiError> {
        let card = fields.agent_card.ok_or_else(|| malformed("agentCard is missing"))?;
        let is_latest = fields.set_as_latest.unwrap_or_default();
        let release = Release::of_agent(card, text(&fields.registration_type), is_latest)?;
        match self.release(&release, None).await {
            Ok(_) | Err(AiError::Exists(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn set_agent_endpoints(
        &self,
        client: &GrpcClient,
        call: AiCall,
        fields: AiFields,
    ) -> Result<Success, AiError> {
        let is_batch = call == AiCall::AgentEndpoints;
        let is_removal = !is_batch && is_deregistration(&fields)?;
        let operation = if is_batch { REGISTER_BATCH } else { text(&fields.r#type) };
        let endpoints = if is_batch {
            fields.endpoints.as_deref().unwrap_or_default()
        } else {
            fields.endpoint.as_slice()
        };
        let (service, instances) = agent_endpoints(self.namespace, text(&fields.name), endpoints)?;
        self.naming
            .set_own_instances(client.id(), self.caller, &service, &instances, is_removal)
            .await?;
        Ok(Some(("type", json!(operation).to_string())))
    }

    fn query_prompt(&self, client: &GrpcClient, fields: &AiFields) -> Result<Success, AiError> {
        let [key, version, label, md5] =
            [&fields.name, &fields.version, &fields.label, &fields.md5].map(text);
        Ok(Some((
            "promptInfo",
            self.prompt(PromptQuery { key, version, label, md5, client: &client.gray.borrow() })?,
        )))
    }

    pub(super) fn prompt(&self, query: PromptQuery<'_>) -> Result<String, AiError> {
        let json =
            self.shared.configs.view_ai(self.caller, self.namespace, |it| it.prompt(query))?;
        self.shared.configs.audit_ai_read(self.caller, self.namespace, query.key);
        Ok(json)
    }
}
