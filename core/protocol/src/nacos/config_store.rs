//! The requests of the Nacos configuration service, as clients send them. Every field may be missing
//! or null.
//!
//! Content often holds passwords, so it appears in no error and in no `Debug` output.

pub mod long_poll;
pub mod response;

use std::fmt;

use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::limits;

/// The name of an entry as a client sent it. Omitted parts are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigName {
    /// The name within the group.
    pub data_id: String,
    pub group: String,
    /// The namespace.
    pub tenant: String,
}

/// An entry that a client listens to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenedConfig {
    /// The entry.
    pub name: ConfigName,
    /// The MD5 of the content that the client has; empty if it has none.
    pub md5: String,
}

/// A request to create or replace an entry. Omitted fields are empty.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ConfigPublish {
    /// The entry.
    pub name: ConfigName,
    pub content: String,
    /// The MD5 that an existing entry must have.
    pub cas_md5: String,
    /// The format of the content, such as `yaml`.
    pub kind: String,
    /// The application that the entry belongs to.
    pub app: String,
    /// A description for people.
    pub description: String,
    /// The search labels, separated by commas.
    pub tags: String,
    /// The encrypted key with which the client has encrypted the content.
    pub data_key: String,
    /// If not empty, the content is only for the clients at these addresses, separated by commas.
    pub beta_addresses: String,
    /// If not empty, and without addresses, the content is only for the clients with this tag.
    pub gray_tag: String,
    /// Whether the application is omitted, and not just empty.
    pub omits_app: bool,
    /// The same for the search labels.
    pub omits_tags: bool,
    /// The same for the description.
    pub omits_description: bool,
    /// Whether the addresses are an HTTP parameter, which Nacos ignores.
    pub has_beta_parameter: bool,
}

impl fmt::Debug for ConfigPublish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigPublish").field("name", &self.name).finish_non_exhaustive()
    }
}

/// What a gRPC request asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum ConfigAction {
    /// Reads an entry.
    Query(ConfigName),
    /// Creates or replaces an entry.
    Publish(Box<ConfigPublish>),
    /// Removes an entry.
    Remove(ConfigName),
    /// Listens to entries, and asks which of them have changed.
    Listen(Vec<ListenedConfig>),
    /// Stops listening to entries.
    Unlisten(Vec<ListenedConfig>),
}

/// A gRPC request to the configuration service.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigRequest {
    /// The operation.
    pub action: ConfigAction,
    /// The tag that a query asks for, or the gray version that a removal names. Usually empty.
    pub tag: String,
}

/// The position of an error in a request's JSON. The parser's own message can quote a value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON or a field of the wrong type at line {line}, column {column}")]
pub struct InvalidConfigRequest {
    line: usize,
    column: usize,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ConfigFields {
    data_id: Option<String>,
    group: Option<String>,
    tenant: Option<String>,
    tag: Option<String>,
    content: Option<String>,
    cas_md5: Option<String>,
    addition_map: Option<AdditionalFields>,
    listen: Option<bool>,
    config_listen_contexts: Option<ListenContexts>,
    request_id: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AdditionalFields {
    r#type: Option<String>,
    app_name: Option<String>,
    desc: Option<String>,
    tag: Option<String>,
    #[serde(rename = "config_tags")]
    config_tags: Option<String>,
    beta_ips: Option<String>,
    encrypted_data_key: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ListenContext {
    data_id: Option<String>,
    group: Option<String>,
    tenant: Option<String>,
    md5: Option<String>,
}

/// Keeps one context more than the limit, which is enough to refuse the request.
#[derive(Default)]
struct ListenContexts(Vec<ListenedConfig>);

impl<'de> Deserialize<'de> for ListenContexts {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

impl<'de> Visitor<'de> for ListenContexts {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of listen contexts")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut contexts: A) -> Result<Self, A::Error> {
        while self.0.len() <= limits::CONFIG_LISTENS_PER_CLIENT_MAX {
            let Some(context) = contexts.next_element::<ListenContext>()? else {
                return Ok(self);
            };
            self.0.push(ListenedConfig {
                name: ConfigName::of(context.data_id, context.group, context.tenant),
                md5: context.md5.unwrap_or_default(),
            });
        }
        while contexts.next_element::<IgnoredAny>()?.is_some() {}
        Ok(self)
    }
}

impl ConfigName {
    fn of(data_id: Option<String>, group: Option<String>, tenant: Option<String>) -> Self {
        Self {
            data_id: data_id.unwrap_or_default(),
            group: group.unwrap_or_default(),
            tenant: tenant.unwrap_or_default(),
        }
    }
}

impl ConfigRequest {
    /// Decodes a request whose type starts with `Config`. Returns `None` if the type is unknown.
    pub fn decode(kind: &str, body: &[u8]) -> Result<Option<Self>, InvalidConfigRequest> {
        Ok(Self::decode_with_id(kind, body)?.map(|(_, request)| request))
    }

    /// Like [`Self::decode`], and also returns the id of the request.
    pub(super) fn decode_with_id(
        kind: &str,
        body: &[u8],
    ) -> Result<Option<(String, Self)>, InvalidConfigRequest> {
        let fields: ConfigFields = super::json_reader::parse(body)
            .map_err(|error| InvalidConfigRequest { line: error.line(), column: error.column() })?;
        let more = fields.addition_map.unwrap_or_default();
        let tag = unless_blank(more.tag).or(unless_blank(fields.tag)).unwrap_or_default();
        let name = ConfigName::of(fields.data_id, fields.group, fields.tenant);
        let listened = fields.config_listen_contexts.unwrap_or_default().0;
        let action = match kind {
            "ConfigQueryRequest" => ConfigAction::Query(name),
            "ConfigRemoveRequest" => ConfigAction::Remove(name),
            "ConfigPublishRequest" => ConfigAction::Publish(Box::new(ConfigPublish {
                name,
                content: fields.content.unwrap_or_default(),
                cas_md5: fields.cas_md5.unwrap_or_default(),
                kind: more.r#type.unwrap_or_default(),
                // The Go SDK sends empty texts for what its caller has not set.
                omits_app: more.app_name.as_deref().is_none_or(str::is_empty),
                omits_tags: more.config_tags.as_deref().is_none_or(str::is_empty),
                omits_description: more.desc.as_deref().is_none_or(str::is_empty),
                has_beta_parameter: false,
                tags: more.config_tags.unwrap_or_default(),
                data_key: more.encrypted_data_key.unwrap_or_default(),
                beta_addresses: unless_blank(more.beta_ips).unwrap_or_default(),
                gray_tag: tag.clone(),
                app: more.app_name.unwrap_or_default(),
                description: more.desc.unwrap_or_default(),
            })),
            "ConfigBatchListenRequest" if fields.listen == Some(false) => {
                ConfigAction::Unlisten(listened)
            }
            "ConfigBatchListenRequest" => ConfigAction::Listen(listened),
            _ => return Ok(None),
        };
        Ok(Some((fields.request_id.unwrap_or_default(), Self { action, tag })))
    }
}

/// Describes the request for the log.
impl fmt::Display for ConfigRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, name) = match &self.action {
            ConfigAction::Query(name) => ("query", name),
            ConfigAction::Publish(publish) => ("publish", &publish.name),
            ConfigAction::Remove(name) => ("remove", name),
            ConfigAction::Listen(all) => return write!(f, "listen to configs count={}", all.len()),
            ConfigAction::Unlisten(all) => {
                return write!(f, "stop listening to configs count={}", all.len());
            }
        };
        write!(
            f,
            "{verb} config dataId={:?} group={:?} namespace={:?}",
            name.data_id, name.group, name.tenant
        )
    }
}

/// Several SDKs always send the parameters of gray releases, with empty values.
fn unless_blank(text: Option<String>) -> Option<String> {
    text.filter(|it| !it.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(kind: &str, json: &str) -> Result<ConfigRequest, InvalidConfigRequest> {
        ConfigRequest::decode(kind, json.as_bytes()).map(|it| it.expect("a known type"))
    }

    #[test]
    fn only_a_parameter_with_a_value_asks_for_a_gray_release() {
        for (json, addresses, tag) in [
            (r#"{"tag":null,"additionMap":null}"#, "", ""),
            (r#"{"tag":"","additionMap":{"tag":" ","betaIps":" ","config_tags":"a"}}"#, "", ""),
            (r#"{"tag":"a","additionMap":{"tag":""}}"#, "", "a"),
            (r#"{"tag":"","additionMap":{"tag":"a"}}"#, "", "a"),
            (r#"{"additionMap":{"betaIps":"a, b"}}"#, "a, b", ""),
        ] {
            let request = decode("ConfigPublishRequest", json).expect("a request");
            let ConfigAction::Publish(publish) = request.action else { panic!("{request}") };
            assert_eq!((&*publish.beta_addresses, &*publish.gray_tag), (addresses, tag), "{json}");
        }
    }

    #[test]
    fn content_appears_in_no_description_and_no_error() {
        let json = r#"{"dataId":"a","content":"hunter2","additionMap":{"type":"yaml"}}"#;
        let request = decode("ConfigPublishRequest", json).expect("a request");
        assert!(!format!("{request} {request:?}").contains("hunter2"));

        let truncated = (1..json.len()).map(|end| &json[..end]);
        for json in truncated.chain([r#"{"additionMap":"hunter2"}"#, r#""hunter2""#]) {
            let error = decode("ConfigPublishRequest", json).expect_err(json);
            assert!(!error.to_string().contains("hunter"), "{error}");
        }
    }

    #[test]
    fn a_listen_request_keeps_a_bounded_number_of_contexts() {
        let contexts = vec!["{}"; 2 * limits::CONFIG_LISTENS_PER_CLIENT_MAX].join(",");
        let json = format!(r#"{{"configListenContexts":[{contexts}]}}"#);

        let request = decode("ConfigBatchListenRequest", &json).expect("a request");

        let ConfigAction::Listen(listened) = request.action else { panic!("{request}") };
        assert_eq!(listened.len(), limits::CONFIG_LISTENS_PER_CLIENT_MAX + 1);
    }
}
