//! Decides who may change an override, and what results from the change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::limits;
use rollcall_protocol::instance_text::Edits;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::OwnerTag;
use rollcall_protocol::nacos::instance::WEIGHT_MAX;

use super::record::{Author, Entry, Override, Registration, Scope};

/// Weights are rounded to six decimals, which bounds the length of their text.
const WEIGHT_STEPS: f64 = 1e6;

/// A request to change the override of an instance. What it omits stays as it is.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OverrideChange {
    /// Takes the instance offline or online. If it registered as enabled, `true` only ends the
    /// offline state.
    pub enabled: Option<bool>,
    /// From 0 to 10,000.
    pub weight: Option<f64>,
    /// The metadata to set. `None` removes a key from the instance.
    pub metadata: BTreeMap<String, Option<String>>,
    /// Whether earlier changes of the metadata are discarded first.
    pub replaces_metadata: bool,
    /// Whether an address without an instance accepts the change, for the author's next registration.
    /// An operator's change applies to that of any key.
    pub may_precede: bool,
    /// Whether the override outlives the instance. Only operators pin.
    pub pinned: Option<bool>,
    /// Removes the override. The other fields are ignored.
    pub lift: bool,
}

/// Why an override cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum OverrideRefusal {
    /// The weight is out of range.
    InvalidWeight,
    /// The change pins an override that changes nothing.
    NothingToPin,
    /// The address has neither an instance nor an override.
    NoInstance,
    /// Only keys outside the author's team have registered the address.
    OtherOwner,
    /// The change pins, or the override is pinned, and its author is no operator.
    Pinned,
    /// The metadata is too large.
    MetadataTooLarge(usize),
    /// Too many keys have an override at the address.
    TooManyOwners,
}

impl ToMessage for OverrideRefusal {
    fn to_message(&self) -> Message {
        match self {
            Self::InvalidWeight => message!(
                "invalid_weight",
                "invalid weight: expected a number from 0 to {limit}",
                limit = WEIGHT_MAX
            ),
            Self::NothingToPin => message!(
                "nothing_to_pin",
                "there is no override to pin; also set a state, a weight or metadata"
            ),
            Self::NoInstance => {
                message!("no_instance", "no instance is registered at this address")
            }
            Self::OtherOwner => message!(
                "instance_of_other_key",
                "permission denied: another access key has registered this instance, and no role lets both keys publish its service"
            ),
            Self::Pinned => message!(
                "pin_needs_operator",
                "permission denied: only an operator can pin an override or change a pinned one"
            ),
            Self::MetadataTooLarge(bytes) => message!(
                "override_too_large",
                "override with {bytes} bytes of encoded metadata: limit is {limit}",
                bytes,
                limit = limits::OVERRIDE_METADATA_BYTES_MAX
            ),
            Self::TooManyOwners => message!(
                "override_author_limit",
                "{limit} access keys have an override at this address, which is the limit",
                limit = limits::OVERRIDE_OWNERS_MAX
            ),
        }
    }
}

impl OverrideChange {
    /// Checks what does not depend on the stored override.
    pub fn validate(&self) -> Result<(), OverrideRefusal> {
        if self.lift {
            return Ok(());
        }
        if !self.weight.is_none_or(|it| (0.0..=WEIGHT_MAX).contains(&it)) {
            return Err(OverrideRefusal::InvalidWeight);
        }
        let mut edits = Edits::default();
        self.apply(&mut edits, false);
        check_size(&edits)
    }

    fn pins(&self) -> bool {
        self.pinned == Some(true) && !self.lift
    }

    /// `is_disabled` is whether the instance registered as disabled.
    fn apply(&self, edits: &mut Edits, is_disabled: bool) {
        if let Some(is_enabled) = self.enabled {
            // An entry that enables an enabled instance would keep it from disabling itself.
            edits.enabled = (!is_enabled || is_disabled || self.pins()).then_some(is_enabled);
        }
        if let Some(weight) = self.weight {
            let least = if weight > 0.0 { 1.0 } else { 0.0 };
            edits.weight = Some((weight.abs() * WEIGHT_STEPS).round().max(least) / WEIGHT_STEPS);
        }
        if self.replaces_metadata {
            edits.metadata.clear();
        }
        edits.metadata.extend(self.metadata.clone());
    }
}

impl fmt::Display for OverrideChange {
    /// Writes the change as parameters, for the audit log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lift {
            return f.write_str("lift=true");
        }
        let mut parts = Vec::new();
        parts.extend(self.enabled.map(|it| format!("enabled={it}")));
        parts.extend(self.weight.map(|it| format!("weight={it}")));
        parts.extend(self.pinned.map(|it| format!("pinned={it}")));
        if self.replaces_metadata || !self.metadata.is_empty() {
            let metadata = serde_json::to_string(&self.metadata).map_err(|_| fmt::Error)?;
            parts.push(format!("metadata={metadata}"));
        }
        f.write_str(&parts.join("&"))
    }
}

impl Override {
    /// Returns the override after a change. `present` are the registrations at the address. An
    /// author that is no operator must be allowed to publish the service.
    pub fn changed(
        &self,
        author: &Author,
        change: &OverrideChange,
        present: &[Registration],
    ) -> Result<Self, OverrideRefusal> {
        self.changed_in_team(author, &BTreeSet::new(), change, present)
    }

    /// Like [`Self::changed`], for an author that also acts for the keys in `team`.
    pub fn changed_in_team(
        &self,
        author: &Author,
        team: &BTreeSet<OwnerTag>,
        change: &OverrideChange,
        present: &[Registration],
    ) -> Result<Self, OverrideRefusal> {
        change.validate()?;
        let own = match author {
            Author::Operator => return self.changed_by_operator(change, present),
            Author::Anonymous => None,
            Author::Key { name, .. } => Some(Scope::Owner(OwnerTag::of(name))),
        };
        if change.pins() || self.is_pinned() {
            return Err(OverrideRefusal::Pinned);
        }
        let (mut next, mut is_entitled) = (self.clone(), false);
        let others = team.iter().map(|it| Scope::Owner(*it)).filter(|it| Some(*it) != own);
        for owner in own.into_iter().chain(others).chain([Scope::Keyless]) {
            // An instance that is restarting is gone, but its override can still be changed.
            let recorded = self.entries().iter().flat_map(|it| &it.registrations);
            let mut known = present.iter().chain(recorded);
            if let Some(&registration) = known.find(|it| it.scope == owner) {
                next.change_own(author, change, registration)?;
                is_entitled = true;
            }
        }
        match (is_entitled, present) {
            (true, _) => Ok(next.pruned()),
            (false, []) if change.may_precede => {
                let expected = Registration::expected(own.unwrap_or(Scope::Keyless));
                next.change_own(author, change, expected)?;
                Ok(next.pruned())
            }
            (false, []) => Err(OverrideRefusal::NoInstance),
            (false, _) => Err(OverrideRefusal::OtherOwner),
        }
    }

    /// Changes the entry of one owner, which starts as a copy of the operators'.
    fn change_own(
        &mut self,
        author: &Author,
        change: &OverrideChange,
        registration: Registration,
    ) -> Result<(), OverrideRefusal> {
        let owner = registration.scope;
        let current = self.applying_to(owner).map(|entry| entry.edits.clone());
        let mut edits = current.unwrap_or_default();
        change.apply(&mut edits, registration.is_disabled);
        if change.lift || edits.is_empty() {
            self.release(owner, author);
            return Ok(());
        }
        if !change.metadata.is_empty() {
            check_size(&edits)?;
        }
        self.take(owner);
        if !self.has_room() {
            return Err(OverrideRefusal::TooManyOwners);
        }
        self.insert(Entry {
            edits,
            registrations: vec![registration],
            ..Entry::new(owner, author.clone())
        });
        Ok(())
    }

    /// Changes the operators' entry and those of all owners.
    fn changed_by_operator(
        &self,
        change: &OverrideChange,
        present: &[Registration],
    ) -> Result<Self, OverrideRefusal> {
        if present.is_empty() && self.is_empty() && !change.pins() && !change.may_precede {
            return Err(OverrideRefusal::NoInstance);
        }
        if change.lift {
            return Ok(Self::default());
        }
        let mut next = self.clone();
        let all = next.take(Scope::All);
        let mut all = all.unwrap_or_else(|| Entry::new(Scope::All, Author::Operator));
        if !present.is_empty() {
            all.registrations = present[..present.len().min(limits::OVERRIDE_OWNERS_MAX)].to_vec();
        } else if all.registrations.is_empty() {
            let recorded = next.entries().iter().flat_map(|it| &it.registrations);
            // A key that has never registered the address must not be able to end this entry.
            all.registrations = recorded.filter(|it| !it.is_expected()).copied().collect();
        }
        // A pin preserves what the instance shows, if that is the same for all its registrations.
        if change.pins()
            && let [only] = next.entries()
            && !all.registrations.is_empty()
            && all.registrations.iter().all(|it| it.scope == only.scope)
        {
            all.edits = only.edits.clone();
            next = Self::default();
        }
        let is_disabled = all.registrations.iter().any(|it| it.is_disabled);
        change.apply(&mut all.edits, is_disabled);
        check_size(&all.edits)?;
        if change.pins() && all.edits.is_empty() {
            return Err(OverrideRefusal::NothingToPin);
        }
        all.is_pinned = change.pinned.unwrap_or(all.is_pinned);
        for entry in next.entries_mut() {
            change.apply(&mut entry.edits, is_disabled);
            if all.is_pinned {
                impose(&all.edits, &mut entry.edits);
            }
        }
        next.insert(all);
        Ok(next.pruned())
    }
}

/// Makes an owner's edits agree with the pinned ones.
fn impose(pinned: &Edits, edits: &mut Edits) {
    edits.enabled = pinned.enabled.or(edits.enabled);
    edits.weight = pinned.weight.or(edits.weight);
    edits.metadata.extend(pinned.metadata.clone());
}

fn check_size(edits: &Edits) -> Result<(), OverrideRefusal> {
    match edits.metadata_bytes() {
        bytes if bytes > limits::OVERRIDE_METADATA_BYTES_MAX => {
            Err(OverrideRefusal::MetadataTooLarge(bytes))
        }
        _ => Ok(()),
    }
}
