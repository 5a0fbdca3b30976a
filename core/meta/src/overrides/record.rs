//! The stored form of an override.
//!
//! Several keys may register the same address, and none of them may affect the others. So an
//! override has one entry for the operators and one for each owner that differs from it. A
//! registration obeys the entry of its owner, or else the operators'.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::MetaState;
use crate::limits;
use rollcall_protocol::instance_text::{Edits, InstanceAddress};
use rollcall_protocol::model::names::{DataInfoId, OwnerTag};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::instance::{InstanceText, WEIGHT_MAX};

/// The override of one address of one service. It covers all Nacos clusters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Override {
    /// At most one per scope, in the order of the scopes.
    entries: Vec<Entry>,
}

/// The edits for some of the registrations at an address.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The registrations that it applies to.
    pub scope: Scope,
    /// Who changed it last.
    pub author: Author,
    /// The changes. If there are none, the entry exempts its scope from the operators' entry.
    pub edits: Edits,
    /// Whether it stays until an operator lifts it. Only the operators' entry can be pinned.
    #[serde(default, rename = "pinned")]
    pub is_pinned: bool,
    /// The registrations that it was made for, one per owner.
    #[serde(default)]
    pub(super) registrations: Vec<Registration>,
}

/// Selects registrations by their owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scope {
    /// Those of every owner that has no entry of its own.
    All,
    /// Those that were made without a key.
    Keyless,
    /// Those of one key.
    Owner(OwnerTag),
}

/// Who made a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Author {
    Operator,
    /// A client without a key.
    Anonymous,
    /// A client with a key or a certificate.
    Key {
        name: Arc<str>,
        /// The generation of the key; `None` for a certificate.
        generation: Option<u64>,
    },
}

/// The newest registration of one owner at an address.
///
/// An entry records it, so a change for a new registration always differs from the stored entry.
/// The pending end of the previous registration's entry then leaves the new one alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Registration {
    pub(super) scope: Scope,
    /// The digest of its id, which finds the entry when a client deregisters by id alone.
    pub(super) id: u64,
    pub(super) registered_ms: u64,
    /// Whether the owner has registered an instance at this address as disabled.
    #[serde(rename = "disabled")]
    pub(super) is_disabled: bool,
}

impl Override {
    /// The override stored under `id`. It is empty if there is none.
    pub fn load(settings: &MetaState, id: &DataInfoId) -> Self {
        settings.value(id).and_then(Self::parse).unwrap_or_default()
    }

    /// Returns `None` for a value that no node would have stored. Operators can store any text.
    pub(super) fn parse(value: &str) -> Option<Self> {
        let stored: Self = serde_json::from_str(value).ok()?;
        let is_valid = |entry: &Entry| {
            let weight = entry.edits.weight;
            weight.is_none_or(|it| (0.0..=WEIGHT_MAX).contains(&it))
                && (entry.scope == Scope::All || !entry.is_pinned)
        };
        let is_sorted = stored.entries.is_sorted_by(|a, b| a.scope < b.scope);
        (is_sorted && stored.entries.iter().all(is_valid) && !stored.is_empty()).then_some(stored)
    }

    pub(super) fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("strings and numbers always serialize to JSON").into()
    }

    /// Whether nothing is overridden.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether an operator has pinned the override.
    pub fn is_pinned(&self) -> bool {
        self.entry(Scope::All).is_some_and(|all| all.is_pinned)
    }

    /// The operators' entry, if there is one, and then those of the owners.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The entry that changes the registrations of an owner.
    pub(super) fn applying_to(&self, owner: Scope) -> Option<&Entry> {
        let entry = self.entry(owner).or_else(|| self.entry(Scope::All));
        entry.filter(|entry| !entry.edits.is_empty())
    }

    /// The most that the override adds to one instance in a list.
    pub fn metadata_bytes(&self) -> usize {
        let entries = self.entries.iter();
        entries.map(|it| it.edits.metadata_bytes()).max().unwrap_or(0)
    }

    pub(super) fn entry(&self, scope: Scope) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.scope == scope)
    }

    pub(super) fn entries_mut(&mut self) -> &mut [Entry] {
        &mut self.entries
    }

    pub(super) fn take(&mut self, scope: Scope) -> Option<Entry> {
        let index = self.entries.iter().position(|it| it.scope == scope)?;
        Some(self.entries.remove(index))
    }

    /// Inserts an entry whose scope has none.
    pub(super) fn insert(&mut self, entry: Entry) {
        let index = self.entries.partition_point(|it| it.scope < entry.scope);
        self.entries.insert(index, entry);
    }

    /// Whether an entry for another owner can be inserted.
    pub(super) fn has_room(&self) -> bool {
        let owners = self.entries.iter().filter(|it| it.scope != Scope::All);
        owners.count() < limits::OVERRIDE_OWNERS_MAX
    }

    /// Ends the override for one owner, unless it is pinned. The operators' entry stays for the
    /// other owners that it was made for.
    pub(super) fn release(&mut self, owner: Scope, author: &Author) {
        self.take(owner);
        if self.is_pinned() {
            return;
        }
        let Some(mut all) = self.take(Scope::All) else {
            return;
        };
        let was_covered = all.registration(owner).is_some();
        all.registrations.retain(|it| it.scope != owner);
        if was_covered && all.registrations.is_empty() {
            return;
        }
        self.insert(all);
        if self.has_room() {
            self.insert(Entry::new(owner, author.clone()));
        }
    }

    /// Drops the entries that have no effect.
    pub(super) fn pruned(mut self) -> Self {
        if self.applying_to(Scope::All).is_none() {
            self.entries.retain(|entry| !entry.edits.is_empty());
        }
        self
    }
}

impl Entry {
    pub(super) fn new(scope: Scope, author: Author) -> Self {
        Self { scope, author, edits: Edits::default(), is_pinned: false, registrations: Vec::new() }
    }

    /// Whether one key has made it for the registrations of another.
    pub(super) fn is_by_teammate(&self) -> bool {
        match (&self.author, self.scope) {
            (Author::Key { name, .. }, Scope::Owner(owner)) => OwnerTag::of(name) != owner,
            _ => false,
        }
    }

    pub(super) fn registration(&self, owner: Scope) -> Option<&Registration> {
        self.registrations.iter().find(|it| it.scope == owner)
    }
}

impl Scope {
    pub(crate) fn of(owner: Option<OwnerTag>) -> Self {
        owner.map_or(Self::Keyless, Self::Owner)
    }

    pub(super) fn of_publisher(publisher: &Publisher) -> Self {
        Self::of(publisher.register_id.owner_tag())
    }
}

impl Registration {
    /// Stands for a registration that the owner has yet to make.
    pub(super) fn expected(scope: Scope) -> Self {
        Self { scope, id: 0, registered_ms: 0, is_disabled: false }
    }

    pub(super) fn is_expected(&self) -> bool {
        *self == Self::expected(self.scope)
    }

    /// The registrations at an address, one per owner.
    pub fn all_at<'a>(
        address: &InstanceAddress,
        publishers: impl Iterator<Item = &'a Publisher>,
    ) -> Vec<Self> {
        let mut by_owner = BTreeMap::new();
        for publisher in publishers {
            for text in publisher.boxes.texts().flatten() {
                let text = text.to_string_lossy();
                if InstanceAddress::of_text(&text).as_ref() != Some(address) {
                    continue;
                }
                let found = Self {
                    scope: Scope::of_publisher(publisher),
                    id: publisher.register_id.digest(),
                    registered_ms: publisher.registered.wall_ms(),
                    is_disabled: InstanceText::parse(&text).is_some_and(|it| !it.is_enabled()),
                };
                let newest = by_owner.entry(found.scope).or_insert(found);
                let is_disabled = newest.is_disabled || found.is_disabled;
                if found.registered_ms > newest.registered_ms {
                    *newest = found;
                }
                newest.is_disabled = is_disabled;
            }
        }
        by_owner.into_values().collect()
    }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator => f.write_str("operator"),
            Self::Anonymous => f.write_str("client without a key"),
            Self::Key { name, .. } => write!(f, "key {name}"),
        }
    }
}
