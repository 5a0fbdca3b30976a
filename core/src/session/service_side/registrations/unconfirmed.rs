//! Changes that the owner has not confirmed, with their waiting requests and resend deadlines.
//!
//! A change is a registration or a removal. It ends with the owner's answer, or at a timeout if no
//! request waits for it and a later change has taken its place. A registration has a [`PutState`]:
//!
//! | From | Event | To |
//! |---|---|---|
//! | | A client registers, or the session sends a claim again | `Sent` |
//! | | A client registers, but the claim of another connection outranks it | `Withheld` |
//! | `Withheld` | Its claim becomes active | `Sent`, under another token |
//! | any | The owner has no room, and no request or only a recorded batch waits | `AwaitingRoom`, under another token |
//! | `AwaitingRoom` | Its timeout | `Sent` |
//! | any | The owner has no room for a repeated change, and a request waits | `Sent`, under another token |
//! | any | The owner has no room otherwise | The end; the previous claim is restored |
//! | any | The owner confirms it, or a tombstone hides it | The end |
//!
//! A removal has a [`RemovalReason`], and always takes effect. Its only transition is from `Unclaimed`
//! to `Plain`, when the session takes another incarnation.
//!
//! In each state, the [`Exposure`] of a change can only rise, and its request can be answered early: by
//! a degraded list, by the confirmation of a later change, or after a timeout.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_cluster::exchange::{Removal, Token};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use slab::Slab;

use super::PendingResponse;
use super::ending::ClaimEnding;
use crate::limits;
use crate::session::core_message::CountChange;

/// A change that the owner has not confirmed.
#[derive(Debug)]
pub(super) struct UnconfirmedChange {
    generation: u32,
    pub(super) data_info_id: DataInfoId,
    pub(super) register_id: RegisterId,
    pub(super) kind: ChangeKind,
    /// The next change that the same connection made to this id before the owner answered.
    pub(super) next: Option<Token>,
    /// The registration that this change replaced before the owner answered it.
    pub(super) predecessor: Option<Token>,
    /// The request that waits for the confirmation.
    pub(super) pending: Option<PendingResponse>,
    /// The number of timeouts since the change was last sent.
    pub(super) timeouts: u32,
    pub(super) exposure: Exposure,
}

/// The content of a change.
#[derive(Debug)]
pub(super) enum ChangeKind {
    /// A registration. A resend uses the claim that is active at that time.
    Put {
        /// The connection's previous claim, which is restored if the owner has no room.
        previous: Option<Arc<Publisher>>,
        state: PutState,
    },
    /// A removal. Boxed, because few changes are removals.
    Remove { removal: Box<Removal>, reason: RemovalReason },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PutState {
    /// It is on its way to the owner.
    Sent,
    /// The claim of another connection outranks it, so it was not sent.
    Withheld,
    /// The owner had no room, so it is sent at its next timeout.
    AwaitingRoom,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum RemovalReason {
    /// The message itself implies the cause.
    Plain,
    /// A connection's claim has ended. A cut link loses the hint about that together with the removal.
    Ended(ClaimEnding),
    /// A connection without a claim has deregistered. The precedence is the time of the request.
    Unclaimed,
}

/// What an owner that has no room for a change may hold instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exposure {
    /// Only the claim that a rollback restores.
    Previous,
    /// Any earlier claim of this session, so the result of a rollback must be sent.
    Earlier,
    /// Also the change itself, because it was sent more than once or may be part of a resync.
    Repeated,
}

impl ChangeKind {
    /// A registration that has nothing to restore.
    pub(super) fn resent(state: PutState) -> Self {
        Self::Put { previous: None, state }
    }
}

impl UnconfirmedChange {
    /// `None` for a removal.
    pub(super) fn put_state(&self) -> Option<PutState> {
        match self.kind {
            ChangeKind::Put { state, .. } => Some(state),
            ChangeKind::Remove { .. } => None,
        }
    }

    pub(super) fn is_in(&self, state: PutState) -> bool {
        self.put_state() == Some(state)
    }

    /// Moves a registration from this state to `Sent`. Any other change stays as it is.
    pub(super) fn leave(&mut self, left: PutState) {
        if let ChangeKind::Put { state, .. } = &mut self.kind
            && *state == left
        {
            *state = PutState::Sent;
        }
    }

    pub(super) fn ending(&self) -> Option<ClaimEnding> {
        match self.kind {
            ChangeKind::Remove { reason: RemovalReason::Ended(ending), .. } => Some(ending),
            ChangeKind::Remove { .. } | ChangeKind::Put { .. } => None,
        }
    }

    /// Takes over the rollback target and the count change of the preceding change, which the owner
    /// rejected.
    pub(super) fn inherit(&mut self, restored: Option<Arc<Publisher>>, count_change: CountChange) {
        if let ChangeKind::Put { previous, .. } = &mut self.kind {
            *previous = restored;
        }
        if let Some(pending) = &mut self.pending {
            pending.count_change = count_change;
        }
    }

    /// Whether its fields are a combination that its state allows.
    fn is_valid(&self) -> bool {
        let is_own_request = |pending: &PendingResponse| pending.register_id == self.register_id;
        let fits_state = match &self.kind {
            ChangeKind::Put { previous, state: PutState::AwaitingRoom } => {
                previous.is_none() && self.pending.is_none() && self.predecessor.is_none()
            }
            ChangeKind::Put { state: PutState::Withheld, .. } => self.exposure > Exposure::Previous,
            ChangeKind::Put { previous, state: PutState::Sent } => {
                previous.as_ref().is_none_or(|claim| claim.register_id == self.register_id)
            }
            ChangeKind::Remove { removal, reason: RemovalReason::Unclaimed } => {
                removal.successor.is_none() && !removal.may_return && self.predecessor.is_none()
            }
            ChangeKind::Remove { .. } => self.predecessor.is_none(),
        };
        fits_state && self.pending.as_ref().is_none_or(is_own_request)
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
        kind: ChangeKind,
        pending: Option<PendingResponse>,
    ) {
        debug_assert_eq!(token, self.next_token(), "tokens must be consecutive");
        self.generation = self.generation.wrapping_add(1);
        self.slots.insert(UnconfirmedChange {
            generation: self.generation,
            data_info_id: data_info_id.clone(),
            register_id,
            kind,
            next: None,
            predecessor: None,
            pending,
            timeouts: 0,
            exposure: Exposure::Previous,
        });
        self.sent.push(token);
    }

    pub(super) fn find(&mut self, token: Token) -> Option<&mut UnconfirmedChange> {
        let position = self.position_of(token)?;
        self.slots.get_mut(position)
    }

    /// Keeps deregistrations without a claim from affecting other claims.
    pub(super) fn confine(&mut self) {
        for (_, change) in &mut self.slots {
            if let ChangeKind::Remove { removal, reason: reason @ RemovalReason::Unclaimed } =
                &mut change.kind
            {
                (*reason, removal.precedence) = (RemovalReason::Plain, Precedence::LOWEST);
            }
        }
    }

    /// Checks the state of each change, its links to other changes, and that it has a timeout.
    pub(super) fn check_invariants(&self) -> Result<(), String> {
        if self.slots.is_empty() {
            return Ok(());
        }
        if self.sent.len() + self.deadlines.len() < self.len() {
            return Err(format!("some of {} unconfirmed changes have no timeout", self.len()));
        }
        for change in self.iter() {
            if !change.is_valid() {
                return Err(format!("an unconfirmed change is in no valid state: {change:?}"));
            }
            for token in [change.predecessor, change.next].into_iter().flatten() {
                if let Some(position) = self.position_of(token)
                    && let linked = &self.slots[position]
                    && (linked.data_info_id != change.data_info_id
                        || linked.register_id != change.register_id)
                {
                    return Err(format!(
                        "{change:?} is linked to another registration: {linked:?}"
                    ));
                }
            }
        }
        Ok(())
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
    fn a_combination_that_no_transition_leads_to_is_reported() {
        let (mut changes, service) = (UnconfirmedChanges::default(), DataInfoId::new("s", "", "G"));
        let (token, kind) = (changes.next_token(), ChangeKind::resent(PutState::Withheld));
        changes.insert(token, &service, RegisterId::new("p"), kind, None);
        assert!(changes.check_invariants().is_err());

        changes.find(token).unwrap().exposure = Exposure::Earlier;
        assert_eq!(changes.check_invariants(), Ok(()));

        changes.sent.clear();
        assert!(changes.check_invariants().is_err());
    }

    #[test]
    fn only_unconfirmed_changes_have_a_timeout() {
        let (mut changes, service) = (UnconfirmedChanges::default(), DataInfoId::new("s", "", "G"));
        let deadline = |sent_at| Instant(sent_at) + limits::RESEND_AFTER;
        let tokens = [0, 1, 2, 3].map(|sent_at| {
            let token = changes.next_token();
            let kind = ChangeKind::resent(PutState::Sent);
            changes.insert(token, &service, RegisterId::new("p"), kind, None);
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
