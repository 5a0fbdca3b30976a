//! The gRPC calls of the AI registry: MCP servers, A2A agents and prompts.
//!
//! A description stays JSON, because later SDKs add fields that a server must keep.

use serde::Deserialize;
use serde_json::{Map, Value};

/// A JSON object.
pub type Object = Map<String, Value>;

/// The type of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AiCall {
    QueryServer,
    ReleaseServer,
    ServerEndpoint,
    QueryAgent,
    ReleaseAgent,
    AgentEndpoint,
    AgentEndpoints,
    QueryPrompt,
}

/// The fields of all calls. Each may be missing or null.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AiFields {
    pub request_id: Option<String>,
    pub namespace_id: Option<String>,
    #[serde(rename = "mcpName", alias = "agentName", alias = "promptKey")]
    pub name: Option<String>,
    pub version: Option<String>,
    pub server_specification: Option<Object>,
    pub tool_specification: Option<Object>,
    pub resource_specification: Option<Object>,
    pub endpoint_specification: Option<Object>,
    pub address: Option<String>,
    pub port: Option<u16>,
    pub r#type: Option<String>,
    pub agent_card: Option<Object>,
    pub registration_type: Option<String>,
    pub set_as_latest: Option<bool>,
    pub endpoint: Option<Object>,
    pub endpoints: Option<Vec<Object>>,
    pub label: Option<String>,
    pub md5: Option<String>,
}

impl AiCall {
    pub(super) fn named(request_type: &[u8]) -> Option<Self> {
        Some(match request_type {
            b"QueryMcpServerRequest" => Self::QueryServer,
            b"ReleaseMcpServerRequest" => Self::ReleaseServer,
            b"McpServerEndpointRequest" => Self::ServerEndpoint,
            b"QueryAgentCardRequest" => Self::QueryAgent,
            b"ReleaseAgentCardRequest" => Self::ReleaseAgent,
            b"AgentEndpointRequest" => Self::AgentEndpoint,
            b"BatchAgentEndpointRequest" => Self::AgentEndpoints,
            b"QueryPromptRequest" => Self::QueryPrompt,
            _ => return None,
        })
    }

    pub fn response_type(self) -> &'static str {
        match self {
            Self::QueryServer => "QueryMcpServerResponse",
            Self::ReleaseServer => "ReleaseMcpServerResponse",
            Self::ServerEndpoint => "McpServerEndpointResponse",
            Self::QueryAgent => "QueryAgentCardResponse",
            Self::ReleaseAgent => "ReleaseAgentCardResponse",
            Self::AgentEndpoint | Self::AgentEndpoints => "AgentEndpointResponse",
            Self::QueryPrompt => "QueryPromptResponse",
        }
    }

    pub fn is_release(self) -> bool {
        matches!(self, Self::ReleaseServer | Self::ReleaseAgent)
    }

    pub fn is_query(self) -> bool {
        matches!(self, Self::QueryServer | Self::QueryAgent | Self::QueryPrompt)
    }
}
