//! The AI registry of Nacos 3: MCP servers, A2A agents and prompts.
//!
//! It has no store. Descriptions are config entries in the layout of Nacos, and endpoints are instances.
//! A server or an agent has an index, which lists its versions, and entries for each version.
//!
//! The permissions to read and write config entries apply to the name `ai/NAME`, which no entry can have.

mod agents;
mod index;
mod mcp;
mod prompts;
mod release;

use std::sync::Arc;

use rollcall_meta_core::auth::{Permission, Rights};
use rollcall_meta_core::config_store::{
    ConfigAttributes, ConfigEntry, ConfigKey, ConfigRefusal, ConfigStore, InvalidConfigKey,
};
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::nacos::ai::Object;
use rollcall_protocol::nacos::{Instance, NacosService};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::Value;

pub use agents::{AgentCard, agent_endpoints};
pub use index::{AiIndex, AiKind};
pub use mcp::{ServerDetail, ServerParts, own_service, server_endpoint};
pub use prompts::PromptQuery;
pub use release::{Release, ReleaseMode, ReleaseStep, Removal};

/// The entries of one namespace, as far as one caller may use them.
pub struct AiView<'a> {
    store: &'a ConfigStore,
    namespace: &'a str,
    rights: &'a Rights,
    user: &'a str,
}

/// Why a request has no result. SDKs tell the first four apart.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AiError {
    #[error("{0} not found")]
    NoItem(String),
    #[error("{0} not found")]
    NoVersion(String),
    #[error("{0} already exists")]
    Exists(String),
    #[error("the prompt is up to date")]
    Unchanged,
    #[error("{0}")]
    Refused(#[from] Refusal),
}

/// An instance and its service.
pub type Endpoint = (NacosService, Instance);

impl<'a> AiView<'a> {
    pub fn new(
        store: &'a ConfigStore,
        namespace: &'a str,
        rights: &'a Rights,
        user: &'a str,
    ) -> Self {
        Self { store, namespace, rights, user }
    }

    fn allows(&self, permission: Permission, group: &str, name: &str) -> bool {
        self.rights.allows_ai(permission, [name, self.namespace, group])
    }

    fn check(&self, permission: Permission, group: &str, name: &str) -> Result<(), Refusal> {
        if self.allows(permission, group, name) {
            return Ok(());
        }
        let verb = if permission == Permission::WriteConfig { "write" } else { "read" };
        let user = if self.user.is_empty() { "anonymous" } else { self.user };
        let message = format!(
            "permission denied for {user} to {verb} ai/{name} in the namespace {}; grant access with `rollcall access add-key --{verb}-config`",
            self.namespace
        );
        let object = format_args!("{}/ai/{name}", self.namespace);
        Err(Refusal::new(RefusalKind::Denied, message).of(self.user, &object))
    }

    /// A name that no entry can have is not found.
    fn entry(&self, group: &str, data_id: &str) -> Result<Option<Arc<ConfigEntry>>, Refusal> {
        let Ok(key) = ConfigKey::new(self.namespace, group, data_id) else {
            return Ok(None);
        };
        Ok(self.store.read(|it| it.get(&key).cloned())?)
    }

    fn service(&self, group: &str, name: String) -> NacosService {
        NacosService { namespace: self.namespace.to_owned(), group: group.to_owned(), name }
    }
}

/// A config entry that is to be written.
struct NewEntry<'a> {
    group: &'a str,
    data_id: String,
    content: &'a Object,
    tags: String,
}

impl NewEntry<'_> {
    fn build(self, namespace: &str, name: &str, now_ms: u64) -> Result<Arc<ConfigEntry>, Refusal> {
        let key = ConfigKey::new(namespace, self.group, &self.data_id).map_err(
            |error: InvalidConfigKey| {
                malformed(format!("this name or version cannot be stored: {error}"))
            },
        )?;
        let content = serde_json::to_string(self.content).expect("a JSON object serializes");
        let attributes =
            ConfigAttributes { kind: "json".into(), app: name.into(), ..Default::default() };
        let entry = ConfigEntry::new(key, content.into(), attributes, now_ms);
        let entry = entry.and_then(|it| it.with_tags(&self.tags));
        entry.map(Arc::new).map_err(|refusal: ConfigRefusal| refusal.into())
    }
}

fn malformed(message: impl ToMessage) -> Refusal {
    Refusal::new(RefusalKind::Malformed, message)
}

fn content_of(entry: &ConfigEntry) -> &str {
    entry.content().trim_start_matches('\u{feff}')
}

/// The error names only the place, because the content may be secret.
fn parse<T: serde::de::DeserializeOwned>(entry: &ConfigEntry) -> Result<T, Refusal> {
    serde_json::from_str(content_of(entry)).map_err(|error| {
        let (key, line) = (entry.key(), error.line());
        let message = format!("the config entry {key} is not the expected JSON, at line {line}");
        Refusal::new(RefusalKind::Unavailable, message)
    })
}

/// A field that is a text. Any other counts as empty.
fn text<'a>(object: &'a Object, field: &str) -> &'a str {
    object.get(field).and_then(Value::as_str).unwrap_or_default()
}

fn required<'a>(text: &'a str, field: &str) -> Result<&'a str, Refusal> {
    Some(text)
        .filter(|it| !it.trim().is_empty())
        .ok_or_else(|| malformed(format!("{field} is missing")))
}

fn without_nulls(mut object: Object) -> Object {
    object.retain(|_, value| !value.is_null());
    object
}

/// The object in a field, which replaces any other value.
fn object_in<'a>(object: &'a mut Object, field: &str) -> &'a mut Object {
    let value = object.entry(field).or_insert(Value::Null);
    if !value.is_object() {
        *value = Object::new().into();
    }
    value.as_object_mut().expect("it was just made an object")
}

fn instance_at(address: &str, port: Option<u16>) -> Result<Instance, Refusal> {
    let port = port.filter(|it| *it > 0).ok_or_else(|| malformed("port is missing or invalid"))?;
    Instance::at(address, port).map_err(malformed)
}

#[cfg(test)]
mod tests;
