//! A command about config entries, with what is known about its request.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::command::ConfigCommand;
use super::entry::{ConfigEntry, KeptAttributes};
use super::gray::GrayRule;
use super::store::ConfigStore;
use rollcall_protocol::model::names::Name;

/// Who has made a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigAuthor {
    /// The name of the access key or certificate, or another kind of credential. Empty without one.
    pub name: Name,
    /// The address that the request came from.
    pub address: Option<IpAddr>,
    /// The protocol of the request, as in logs and metrics. That of a rollback also names its target.
    pub protocol: Name,
}

impl ConfigAuthor {
    const ROLLBACK: &str = " rollback to ";
    const BEFORE: &str = "before ";

    /// The author of a rollback to the content that a version has written or replaced.
    #[must_use]
    pub fn rolling_back_to(self, id: u64, is_before: bool) -> Self {
        let side = if is_before { Self::BEFORE } else { "" };
        Self { protocol: format!("{}{}{side}{id}", self.protocol, Self::ROLLBACK).into(), ..self }
    }

    /// The version that a rollback has named, and whether it went to the state before that.
    pub fn rollback_target(&self) -> Option<(u64, bool)> {
        let target = self.protocol.split_once(Self::ROLLBACK)?.1;
        Some((
            target.trim_start_matches(Self::BEFORE).parse().ok()?,
            target.starts_with(Self::BEFORE),
        ))
    }

    /// The protocol alone.
    pub fn interface(&self) -> &str {
        self.protocol.split_once(Self::ROLLBACK).map_or(&self.protocol, |it| it.0)
    }
}

/// The circumstances of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteContext {
    /// Who has requested it.
    pub author: ConfigAuthor,
    /// When, in Unix milliseconds.
    pub at_ms: u64,
    /// Applies to each entry of the command.
    pub kept: KeptAttributes,
}

/// A request to change the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigWrite {
    /// The change.
    pub command: ConfigCommand,
    /// Its circumstances.
    pub context: WriteContext,
    /// The version whose attributes the author has reviewed. A write that has one is an *edit*, and
    /// is refused if it [undoes a later change](Self::undoes_change_in).
    pub seen: Option<Arc<ConfigEntry>>,
}

/// The circumstances of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchContext {
    /// One for each command.
    pub writes: Vec<WriteContext>,
    /// The memory to which the store may grow. The proposer sets it, so every node decides alike.
    pub memory_limit: usize,
}

impl ConfigWrite {
    /// A write that sets all attributes.
    pub fn new(command: ConfigCommand, author: ConfigAuthor, at_ms: u64) -> Self {
        let kept = KeptAttributes::default();
        Self { command, context: WriteContext { author, at_ms, kept }, seen: None }
    }

    /// Whether the write would replace an attribute that has changed since [`Self::seen`].
    pub fn undoes_change_in(&self, store: &ConfigStore) -> bool {
        let (Some(seen), [written]) = (&self.seen, self.command.entries()) else {
            return false;
        };
        let Some(stored) = store.find(written.id()) else {
            return false;
        };
        let undoes =
            |of: fn(&ConfigEntry) -> &str| of(stored) != of(seen) && of(stored) != of(written);
        let kept = self.context.kept;
        (!kept.kind && undoes(ConfigEntry::kind))
            || (!kept.app && undoes(ConfigEntry::app))
            || (!kept.description && undoes(ConfigEntry::description))
            || (!kept.tags && undoes(ConfigEntry::tags))
            || undoes(rule_expression)
    }

    /// Leaves these attributes of an existing entry as they are.
    #[must_use]
    pub fn keeping(mut self, kept: KeptAttributes) -> Self {
        self.context.kept = kept;
        self
    }
}

fn rule_expression(entry: &ConfigEntry) -> &str {
    entry.gray().map_or("", GrayRule::expression)
}
