//! What a datum keeps beside its list while clients move or return: the claims that are not listed, the
//! listed ones that are held, and the index of those that a restarted client may replace.
//!
//! Few datums need any of it, so it takes one word while it is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_protocol::list_size::ListMeter;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::model::publisher::{Publisher, Publishers};

use crate::data::claims::{Claim, Claims};
use crate::data::previous_processes::PredecessorIndex;

/// The ids of a datum that have more than one plain, listed claim. Hidden claims count toward the size of the list,
/// so the methods that move them take its meter.
#[derive(Debug, Default)]
pub(super) struct ContestedIds(Option<Box<Contests>>);

#[derive(Debug, Default)]
struct Contests {
    /// The claims that are not listed, for the ids that have any.
    hidden: BTreeMap<RegisterId, Claims>,
    /// Ids whose connection has closed, and which stay listed until the hold ends.
    held: BTreeSet<RegisterId>,
    /// When all held publishers are removed.
    held_until: Option<Instant>,
    /// An index of the awaited publishers by content.
    predecessors: Option<PredecessorIndex>,
}

impl ContestedIds {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether this id has hidden claims, or its listed publisher is held.
    #[inline]
    pub(super) fn contains(&self, id: &RegisterId) -> bool {
        self.hidden_of(id).is_some() || self.is_held(id)
    }

    /// The ids with hidden or held claims, possibly with duplicates.
    pub(super) fn ids(&self) -> impl Iterator<Item = &RegisterId> {
        self.0.iter().flat_map(|contests| contests.hidden.keys().chain(&contests.held))
    }

    #[inline]
    pub(super) fn hidden_of(&self, id: &RegisterId) -> Option<&Claims> {
        self.0.as_ref()?.hidden.get(id)
    }

    #[inline]
    pub(super) fn hidden(&self) -> impl Iterator<Item = &Claims> {
        self.0.iter().flat_map(|contests| contests.hidden.values())
    }

    #[inline]
    pub(super) fn has_hidden(&self) -> bool {
        self.0.as_ref().is_some_and(|contests| !contests.hidden.is_empty())
    }

    /// Whether the listed claim to this id is held.
    #[inline]
    pub(super) fn is_held(&self, id: &RegisterId) -> bool {
        self.0.as_ref().is_some_and(|contests| contests.held.contains(id))
    }

    /// Whether any claim is held, listed or hidden.
    pub(super) fn has_held(&self) -> bool {
        self.0.as_ref().is_some_and(|contests| {
            !contests.held.is_empty() || contests.hidden.values().any(Claims::has_held)
        })
    }

    pub(super) fn held_until(&self) -> Option<Instant> {
        self.0.as_ref()?.held_until
    }

    pub(super) fn hold_until(&mut self, until: Instant) {
        self.contests().held_until = Some(until);
    }

    /// The held claims stay, for the next owner to time.
    pub(super) fn stop_hold_timer(&mut self) {
        if let Some(contests) = &mut self.0 {
            contests.held_until = None;
        }
    }

    /// Removes the hidden claims that are held, and returns the ids whose listed claim is.
    pub(super) fn end_hidden_holds(&mut self, meter: &mut ListMeter) -> BTreeSet<RegisterId> {
        let Some(contests) = &mut self.0 else {
            return BTreeSet::new();
        };
        contests.held_until = None;
        for claims in contests.hidden.values_mut() {
            claims.publishers().for_each(|claim| meter.remove(claim));
            claims.end_holds();
            claims.publishers().for_each(|claim| meter.add(claim));
        }
        contests.hidden.retain(|_, claims| !claims.is_empty());
        contests.held.clone()
    }

    pub(super) fn hide(&mut self, publisher: Arc<Publisher>, meter: &mut ListMeter) {
        let id = publisher.register_id.clone();
        let mut claims = self.take_hidden(&id, meter);
        claims.add(Claim::new(publisher, false));
        self.insert_hidden(id, claims, meter);
    }

    /// Takes out all claims to an id, together with the `listed` one. [`Self::elect`] must follow.
    pub(super) fn take(
        &mut self,
        id: &RegisterId,
        listed: Option<&Arc<Publisher>>,
        meter: &mut ListMeter,
    ) -> Claims {
        let mut claims = self.take_hidden(id, meter);
        let was_held = match &mut self.0 {
            Some(contests) => contests.held.remove(id),
            None => false,
        };
        if let Some(listed) = listed {
            claims.add(Claim::new(Arc::clone(listed), was_held));
        }
        claims
    }

    /// Returns the claim that wins an id, and keeps the others as hidden claims.
    pub(super) fn elect(
        &mut self,
        id: &RegisterId,
        mut claims: Claims,
        meter: &mut ListMeter,
    ) -> Option<Arc<Publisher>> {
        let winner = claims.elect();
        if let Some(Claim { is_held: true, .. }) = winner {
            self.contests().held.insert(id.clone());
        }
        if claims.is_empty() {
            self.free_if_empty();
        } else {
            self.insert_hidden(id.clone(), claims, meter);
        }
        winner.map(Arc::from)
    }

    /// The id under which the previous process of a client registered the same publisher, if that is still awaited.
    pub(super) fn find_predecessor(
        &mut self,
        publisher: &Publisher,
        listed: &Publishers,
    ) -> Option<RegisterId> {
        let index = self.contests().predecessors.get_or_insert_with(|| {
            PredecessorIndex::new(listed.iter().filter(|claim| claim.awaits_client()))
        });
        index.find(publisher, |id| listed.find(id))
    }

    pub(super) fn drop_predecessor_index(&mut self) {
        if let Some(contests) = &mut self.0 {
            contests.predecessors = None;
        }
        self.free_if_empty();
    }

    pub(super) fn free_if_empty(&mut self) {
        if let Some(contests) = &self.0
            && contests.hidden.is_empty()
            && contests.held.is_empty()
            && contests.predecessors.is_none()
        {
            self.0 = None;
        }
    }

    fn contests(&mut self) -> &mut Contests {
        self.0.get_or_insert_default()
    }

    fn take_hidden(&mut self, id: &RegisterId, meter: &mut ListMeter) -> Claims {
        let Some(contests) = &mut self.0 else {
            return Claims::default();
        };
        let claims = contests.hidden.remove(id).unwrap_or_default();
        claims.publishers().for_each(|claim| meter.remove(claim));
        claims
    }

    fn insert_hidden(&mut self, id: RegisterId, claims: Claims, meter: &mut ListMeter) {
        claims.publishers().for_each(|claim| meter.add(claim));
        self.contests().hidden.insert(id, claims);
    }
}
