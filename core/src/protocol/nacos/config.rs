//! The gRPC requests of the Nacos configuration service.

use std::collections::BTreeMap;

use super::request::NacosRequestError;

/// A request to the configuration service. Each gets its own response type, because clients retry
/// a generic error forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigRequest {
    /// Reads a configuration.
    Query,
    /// Listens for changes.
    Listen,
    /// Writes a configuration.
    Publish,
    /// Removes a configuration.
    Remove,
}

impl ConfigRequest {
    /// Decodes a request whose type starts with `Config`.
    pub fn decode(
        kind: &str,
        _body: &[u8],
        _headers: &BTreeMap<String, String>,
    ) -> Result<Self, NacosRequestError> {
        match kind {
            "ConfigQueryRequest" => Ok(Self::Query),
            "ConfigBatchListenRequest" => Ok(Self::Listen),
            "ConfigPublishRequest" => Ok(Self::Publish),
            "ConfigRemoveRequest" => Ok(Self::Remove),
            other => Err(NacosRequestError::UnknownType(other.to_owned())),
        }
    }
}
