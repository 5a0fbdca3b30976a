//! Changes that the owner has not confirmed, with their waiting requests and resend deadlines.

use std::collections::VecDeque;
use std::sync::Arc;

use slab::Slab;

use crate::cluster::exchange::{Removal, Token};
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::{Precedence, Publisher};

use crate::session::core_message::CountChange;

use super::PendingResponse;
use super::ending::ClaimEnding;

/// A change that the owner has not confirmed.
#[derive(Debug)]
pub(super) struct UnconfirmedChange {
    generation: u32,
    pub(super) data_info_id: DataInfoId,
    pub(super) register_id: RegisterId,
    pub(super) change: ChangeKind,
    /// The next change that the same connection made to this id before the owner answered.
    pub(super) next: Option<Token>,
    /// The registration that this change replaced before the owner answered it.
    pub(super) predecessor: Option<Token>,
    /// The request that waits for the confirmation.
    pub(super) pending: Option<PendingResponse>,
    /// The number of timeouts since the change was last sent.
    pub(super) timeouts: u32,
    /// The owner had no room for the change, so it is sent at its next timeout.
    pub(super) is_retry: bool,
    /// The change was sent more than once, or may be part of a resync.
    pub(super) is_repeated: bool,
    /// The owner may hold something other than the claim that a rollback restores.
    pub(super) needs_repair: bool,
    /// The claim of another connection outranks this registration, so it was not sent.
    pub(super) is_unsent: bool,
    /// The change repeats a confirmed claim, to learn whether the owner still lists it.
    pub(super) is_check: bool,
    /// It may not use the room of its connection's other claims, even after its request has timed out.
    pub(super) is_partial: bool,
    /// The removal is a deregistration without a claim, and its precedence is the time of the request.
    pub(super) is_unclaimed: bool,
    /// Why a claim was removed. A cut link loses that hint together with the removal.
    pub(super) ending: Option<ClaimEnding>,
}

/// The content of a change.
#[derive(Debug)]
pub(super) enum ChangeKind {
    /// A registration. A resend uses the claim that is active at that time. Holds the connection's
    /// previous claim, which is restored if the owner rejects this one.
    Put(Option<Arc<Publisher>>),
    /// A removal. Boxed, because few changes are removals.
    Remove(Box<Removal>),
}

impl UnconfirmedChange {
    /// Takes over the rollback target and the count change of the preceding change, which the owner
    /// rejected.
    pub(super) fn inherit(&mut self, restored: Option<Arc<Publisher>>, count_change: CountChange) {
        if let ChangeKind::Put(previous) = &mut self.change {
            *previous = restored;
        }
        if let Some(pending) = &mut self.pending {
            pending.count_change = count_change;
        }
    }
}

/// All unconfirmed changes, indexed by token.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedChanges {
    slots: Slab<UnconfirmedChange>,
    generation: u32,
    /// The changes sent in this turn. Those still unconfirmed at its end get a deadline.
    sent: Vec<Token>,
    deadlines: VecDeque<(Instant, Token)>,
}

impl UnconfirmedChanges {
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &UnconfirmedChange> {
        self.slots.iter().map(|(_, it)| it)
    }

    /// The token that the next inserted change will have.
    pub(super) fn next_token(&self) -> Token {
        let generation = self.generation.wrapping_add(1);
        Token(u64::from(generation) << 32 | self.slots.vacant_key() as u64)
    }

    /// Adds a change, whose token must come from [`Self::next_token`].
    pub(super) fn insert(
        &mut self,
        token: Token,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
        change: ChangeKind,
        pending: Option<PendingResponse>,
    ) {
        debug_assert_eq!(token, self.next_token(), "tokens must be consecutive");
        self.generation = self.generation.wrapping_add(1);
        self.slots.insert(UnconfirmedChange {
            generation: self.generation,
            data_info_id: data_info_id.clone(),
            register_id,
            change,
            next: None,
            predecessor: None,
            is_partial: pending.as_ref().is_some_and(|it| it.is_partial),
            pending,
            timeouts: 0,
            is_retry: false,
            is_repeated: false,
            needs_repair: false,
            is_unsent: false,
            is_check: false,
            is_unclaimed: false,
            ending: None,
        });
        self.sent.push(token);
    }

    pub(super) fn find(&mut self, token: Token) -> Option<&mut UnconfirmedChange> {
        let position = self.position_of(token)?;
        self.slots.get_mut(position)
    }

    /// The requests that wait for the deregistration of an id which their connection has not claimed.
    pub(super) fn unclaimed_requests(
        &mut self,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> impl Iterator<Item = &mut PendingResponse> {
        let unclaimed = self.slots.iter_mut().map(|(_, it)| it).filter(|it| it.is_unclaimed);
        let named =
            unclaimed.filter(move |it| (&it.data_info_id, &it.register_id) == (service, id));
        named.filter_map(|it| it.pending.as_mut())
    }

    /// Keeps deregistrations without a claim from affecting other claims, and checks from overriding a tombstone.
    pub(super) fn confine(&mut self) {
        for (_, it) in &mut self.slots {
            it.is_check = false;
            if let ChangeKind::Remove(removal) = &mut it.change
                && std::mem::take(&mut it.is_unclaimed)
            {
                removal.precedence = Precedence::LOWEST;
            }
        }
    }

    /// Whether the change is still unconfirmed.
    pub(super) fn contains(&self, token: Token) -> bool {
        self.position_of(token).is_some()
    }

    fn position_of(&self, Token(token): Token) -> Option<usize> {
        let position = usize::try_from(token & u64::from(u32::MAX)).ok()?;
        let unconfirmed = self.slots.get(position)?;
        (u64::from(unconfirmed.generation) == token >> 32).then_some(position)
    }

    /// The tokens of the changes to the selected services, in the order in which they were first
    /// sent.
    pub(super) fn tokens_of(&self, is_selected: impl Fn(&DataInfoId) -> bool) -> Vec<Token> {
        let selected = self.slots.iter().filter(|(_, it)| is_selected(&it.data_info_id));
        let mut tokens: Vec<_> = selected
            .map(|(position, it)| Token(u64::from(it.generation) << 32 | position as u64))
            .collect();
        tokens.sort_unstable();
        tokens
    }

    pub(super) fn take(&mut self, token: Token) -> Option<UnconfirmedChange> {
        let position = self.position_of(token)?;
        let change = self.slots.remove(position);
        self.drop_finished_deadlines();
        Some(change)
    }

    /// Like [`Self::take`], but saves the copies of a change that is no longer needed.
    #[inline]
    pub(super) fn remove(&mut self, token: Token) {
        if let Some(position) = self.position_of(token) {
            self.slots.remove(position);
            self.drop_finished_deadlines();
        }
    }

    /// Makes the first deadline that of an unconfirmed change, so that no other wakes the core.
    fn drop_finished_deadlines(&mut self) {
        while self.deadlines.front().is_some_and(|&(_, token)| !self.contains(token)) {
            self.deadlines.pop_front();
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if self.sent.is_empty() {
            self.deadlines.front().map(|&(at, _)| at)
        } else {
            Some(Instant::default())
        }
    }

    /// Gives a deadline to each change of this turn that is still unconfirmed.
    pub(super) fn end_turn(&mut self, now: Instant) {
        for &token in &self.sent {
            if self.contains(token) {
                // Bounded by the unconfirmed changes: each has one deadline.
                self.deadlines.push_back((now + limits::RESEND_AFTER, token));
            }
        }
        self.sent.clear();
    }

    /// Takes the next change whose deadline has passed.
    pub(super) fn pop_overdue(&mut self, now: Instant) -> Option<Token> {
        let &(at, token) = self.deadlines.front()?;
        if at > now {
            return None;
        }
        self.deadlines.pop_front();
        self.drop_finished_deadlines();
        Some(token)
    }

    /// Sets the next deadline of an overdue change.
    pub(super) fn retry_at(&mut self, at: Instant, token: Token) {
        // Bounded by the unconfirmed changes: this is the only deadline that the change has.
        self.deadlines.push_back((at, token));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unconfirmed_changes_have_a_timeout() {
        let (mut changes, service) = (UnconfirmedChanges::default(), DataInfoId::new("s", "", "G"));
        let deadline = |sent_at| Instant(sent_at) + limits::RESEND_AFTER;
        let tokens = [0, 1, 2, 3].map(|sent_at| {
            let token = changes.next_token();
            changes.insert(token, &service, RegisterId::new("p"), ChangeKind::Put(None), None);
            changes.end_turn(Instant(sent_at));
            token
        });

        changes.take(tokens[2]);
        changes.take(tokens[0]);
        assert_eq!(changes.next_timeout(), Some(deadline(1)));
        assert_eq!(changes.pop_overdue(deadline(1)), Some(tokens[1]));
        assert_eq!(changes.next_timeout(), Some(deadline(3)));
        changes.take(tokens[3]);
        assert_eq!(changes.next_timeout(), None);
    }
}
