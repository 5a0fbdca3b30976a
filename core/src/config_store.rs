//! The decisions about clients of config entries: which requests are valid, what a search
//! finds, and who is notified of a change.

mod ids;
mod listen;
mod listeners;
mod search;

use std::sync::Arc;

use rollcall_meta_core::config_store::{
    ConfigAttributes, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigPart,
    ConfigStore, GrayChange, GrayClient, GrayRule, KeptAttributes, PERCENTAGE,
    declared_address_list,
};
use rollcall_meta_core::namespaces;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::Name;
use rollcall_protocol::nacos::config_store::{ConfigName, ConfigPublish, response};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::limits;

pub use ids::{IdSelection, entry_id, older_entry_id};
pub use listen::{ListenKey, ListenRequest};
pub use listeners::{
    ConfigListeners, ListenSelection, ListenSlice, ListenStatus, ListenerId, ListenerQuery,
    Notification,
};
pub use search::{ConfigFilter, ConfigSearch};

/// The formats that Nacos knows. It stores any other as the first.
const KINDS: [&str; 8] = ["text", "properties", "xml", "json", "html", "yaml", "toml", "unset"];

/// The result of a write that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOutcome {
    /// The entry is as requested.
    Written,
    /// The entry has another MD5 than the request expects, and stays as it is.
    Conflict,
}

/// The version of an entry that a client reads.
#[derive(Clone, Debug)]
pub struct ChosenVersion {
    /// The ordinary or a gray version.
    pub entry: Arc<ConfigEntry>,
    /// The ordinary version, if `entry` is a gray one.
    ordinary: Option<Arc<ConfigEntry>>,
}

impl ChosenVersion {
    /// Chooses the version for a read. If that has a `tag` of its own, the tag replaces the client's,
    /// and the read falls back neither on the version for a percentage nor on the ordinary one.
    pub fn of(
        store: &ConfigStore,
        key: &ConfigKey,
        client: &GrayClient,
        tag: &str,
    ) -> Option<Self> {
        let entry = match tag {
            "" => client.choose(store.versions(key)),
            _ => GrayClient { address: client.address.clone(), tag: Name::from(tag) }
                .choose(store.gray_versions(key).filter(|it| it.gray_name() != PERCENTAGE)),
        }?;
        let ordinary = entry.gray().and_then(|_| store.get(key)).cloned();
        Some(Self { entry: Arc::clone(entry), ordinary })
    }

    /// The format that the client sees, which is that of the ordinary version.
    pub fn kind(&self) -> &str {
        kind_of(self.ordinary.as_ref().unwrap_or(&self.entry))
    }

    /// Whether it is the beta. The version for a percentage looks like the ordinary one, because Nacos
    /// has no mark for it.
    pub fn is_beta(&self) -> bool {
        self.entry.gray().is_some_and(|it| it.beta_addresses().is_some())
    }

    /// Its tag, if it is the version for one.
    pub fn tag(&self) -> Option<&str> {
        self.entry.gray()?.selected_tag()
    }
}

/// The refusal of a feature of Nacos, such as "the parameter grayName".
pub fn unsupported(feature: &str) -> Refusal {
    let message = format!("Rollcall does not support {feature} for config entries");
    Refusal::new(RefusalKind::Malformed, message)
}

/// Checks the name that a client gives an entry, and takes its namespace literally.
pub fn key_of(name: &ConfigName) -> Result<ConfigKey, Refusal> {
    Ok(ConfigKey::new(&name.tenant, &name.group, &name.data_id)?)
}

/// The entry that a client means by a name.
pub fn key_in(store: &ConfigStore, name: &ConfigName) -> Result<ConfigKey, Refusal> {
    Ok(ConfigKey::new(namespaces::resolve(store, &name.tenant), &name.group, &name.data_id)?)
}

/// What a request does not name, and so leaves as it is.
pub fn kept_by(publish: &ConfigPublish) -> KeptAttributes {
    KeptAttributes {
        kind: publish.kind.is_empty(),
        app: publish.omits_app,
        description: publish.omits_description,
        tags: publish.omits_tags,
        data_key: publish.data_key.is_empty(),
    }
}

/// Refuses a publish with the parameter `betaIps` that adds no address to a running beta. In Nacos it
/// promotes the beta, and its author stops the beta next.
pub fn check_beta_parameter(store: &ConfigStore, command: &ConfigCommand) -> Result<(), Refusal> {
    let is_promotion = |entry: &Arc<ConfigEntry>| {
        let rules = store.counterpart(entry).and_then(|it| it.gray()).zip(entry.gray());
        rules.is_some_and(|(running, given)| {
            given.addresses().iter().all(|it| running.addresses().binary_search(it).is_ok())
        })
    };
    if command.entries().iter().any(is_promotion) {
        let message = "the entry has a beta for these addresses, so the parameter betaIps is ambiguous; omit it to publish to all clients, or send it as a header to change the beta";
        return Err(Refusal::new(RefusalKind::Malformed, message));
    }
    Ok(())
}

/// The format that clients see for an entry.
pub fn kind_of(entry: &ConfigEntry) -> &str {
    match entry.kind() {
        "" => KINDS[0],
        kind => kind,
    }
}

/// Why SDKs cannot receive this content. Only a restore or a rollback may store it.
pub fn size_warning(content: &str) -> Option<Message> {
    let limit = limits::CONFIG_SDK_MESSAGE_BYTES;
    // JSON takes at most six bytes for each.
    if content.len() < limit / 8 {
        return None;
    }
    let bytes = response::queried_bytes(content);
    (bytes > limit).then(|| message!("content_exceeds_sdk", "escaped as JSON, the content takes about {bytes} bytes, but Nacos SDKs accept gRPC messages of up to {limit} bytes by default, and the Java SDK then reads null; split the entry", bytes, limit))
}

/// Checks a client's request to publish the entry `key`, and returns its command.
pub fn put_command(
    key: ConfigKey,
    publish: ConfigPublish,
    now_ms: u64,
) -> Result<ConfigCommand, Refusal> {
    // Java's definition of a blank string excludes the no-break spaces.
    let is_blank = |it: char| it.is_whitespace() && !"\u{85}\u{a0}\u{2007}\u{202f}".contains(it);
    if publish.content.chars().all(is_blank) {
        return Err(Refusal::new(RefusalKind::Malformed, "content is blank"));
    }
    if let Some(why) = size_warning(&publish.content) {
        return Err(Refusal::new(RefusalKind::TooLarge, why));
    }
    let rule = match (publish.beta_addresses.as_str(), publish.gray_tag.as_str()) {
        ("", "") => None,
        ("", tag) => Some(GrayRule::tag(tag)?),
        (addresses, _) => {
            ConfigPart::BetaAddresses.check(addresses.len())?;
            let malformed = |why| Refusal::new(RefusalKind::Malformed, why);
            Some(GrayRule::beta(&declared_address_list(addresses).map_err(malformed)?)?)
        }
    };
    let kind = KINDS.into_iter().find(|it| *it == publish.kind);
    let attributes = ConfigAttributes {
        kind: kind.unwrap_or(KINDS[0]).into(),
        app: publish.app.into(),
        description: publish.description.into(),
    };
    let entry = ConfigEntry::new(key, publish.content.into(), attributes, now_ms)?;
    let entry = entry.with_tags(publish.tags.trim())?.with_data_key(&publish.data_key)?;
    Ok(ConfigCommand::Put {
        entry: Arc::new(entry.with_gray(rule)),
        expected: ConfigCondition::from_cas_md5(&publish.cas_md5),
    })
}

/// The write that sets the description and the search labels of an entry, unless its content changes first.
pub fn annotate_command(
    stored: &ConfigEntry,
    description: Option<&str>,
    tags: Option<&str>,
    now_ms: u64,
) -> Result<(ConfigCommand, KeptAttributes), Refusal> {
    let entry = stored.clone().with_times(now_ms, now_ms);
    let entry = entry.with_description(description.unwrap_or(stored.description()))?;
    let entry = Arc::new(entry.with_tags(tags.unwrap_or(stored.tags()))?);
    let (description, tags) = (description.is_none(), tags.is_none());
    let kept = KeptAttributes { kind: true, app: true, description, tags, data_key: true };
    Ok((ConfigCommand::Put { entry, expected: ConfigCondition::Md5(stored.md5().into()) }, kept))
}

/// The command for a client's request to remove an entry with its gray versions, or only the one that it names.
pub fn remove_command(key: ConfigKey, gray: &str) -> Result<ConfigCommand, Refusal> {
    if gray.is_empty() {
        return Ok(ConfigCommand::RemoveWithGray { key, expected: ConfigCondition::Any });
    }
    let (name, expected) = (GrayRule::name_of(gray)?, ConfigCondition::Any);
    Ok(ConfigCommand::Gray { key, name, expected, change: GrayChange::Stop })
}

#[cfg(test)]
mod tests;
