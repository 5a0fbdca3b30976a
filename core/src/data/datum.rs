//! A datum: the publishers of one dataInfoId at one version, the sessions interested in it, and the
//! changes that they have not been sent yet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::cluster::exchange::{Bound, Change, Removal, ToSession};
use crate::cluster::replication::CopiedClaim;
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, Member, NodeId, RegisterId};
use crate::model::publisher::{Holder, Kept, Order, Publisher, Publishers};
use crate::model::version::DatumVersion;

use super::Effect;
use super::claims::{Claim, Claims};
use super::previous_processes::FormerLives;
use super::room::Room;

/// The authoritative state of one service.
#[derive(Debug)]
pub struct Datum {
    version: DatumVersion,
    /// The version of the last notice. It advances even if no session is interested.
    notified: DatumVersion,
    publishers: Publishers,
    /// `None` while no session is interested.
    audience: Option<Box<Audience>>,
    /// When this empty datum may be dropped.
    pub(super) kept_until: Option<Instant>,
    /// The number of publishers that await their client after a restart.
    pub(super) awaiting: u32,
    /// The datum had awaited publishers, and none is left.
    pub(super) is_whole_again: bool,
    /// The time and length of the longest list seen at a recent connection close.
    pub(super) peak: (Instant, usize),
    /// State that few datums need, boxed to keep the others small.
    rare: Option<Box<Rare>>,
}

/// The interested sessions, and the changes that they have not been sent yet.
#[derive(Debug)]
struct Audience {
    interested: Vec<Member>,
    /// The changes between `changes_from` and the current version.
    changes: Vec<Change>,
    changes_from: DatumVersion,
}

/// State that few datums need.
#[derive(Debug, Default)]
struct Rare {
    /// The claims that are not listed, for the ids that have any.
    unseen: BTreeMap<RegisterId, Claims>,
    /// The size that all hidden claims would have in a push.
    unseen_bytes: usize,
    /// Ids whose connection has closed, and which stay listed until the hold ends.
    held: BTreeSet<RegisterId>,
    /// When all held publishers are removed.
    held_until: Option<Instant>,
    /// An index of the awaited publishers by content.
    former_lives: Option<FormerLives>,
}

impl Rare {
    fn take_unseen(&mut self, register_id: &RegisterId) -> Claims {
        let claims = self.unseen.remove(register_id).unwrap_or_default();
        self.unseen_bytes -= claims.pushed_bytes();
        claims
    }

    fn keep_unseen(&mut self, register_id: RegisterId, claims: Claims) {
        self.unseen_bytes += claims.pushed_bytes();
        self.unseen.insert(register_id, claims);
    }
}

/// The effect of a change of claims on the list that subscribers see.
#[derive(Debug)]
pub(super) enum Shift {
    /// The list is unchanged.
    Unseen,
    /// The publisher was replaced by one that looks the same, so no notice is needed.
    HolderMoved {
        was: Arc<Publisher>,
        is: Arc<Publisher>,
    },
    /// A publisher was added or changed.
    Shown {
        was: Option<Arc<Publisher>>,
        is: Arc<Publisher>,
    },
    /// A publisher was removed.
    Gone { was: Arc<Publisher> },
}

impl Default for Datum {
    fn default() -> Self {
        Self {
            version: DatumVersion::NOTHING_KNOWN,
            notified: DatumVersion::NOTHING_KNOWN,
            publishers: Publishers::default(),
            audience: None,
            kept_until: None,
            awaiting: 0,
            is_whole_again: false,
            peak: (Instant::default(), 0),
            rare: None,
        }
    }
}

impl Datum {
    /// The current version. Before the first publisher, it is the version of an unknown service.
    pub fn version(&self) -> DatumVersion {
        self.version
    }

    /// The listed publishers.
    pub fn publishers(&self) -> &Publishers {
        &self.publishers
    }

    /// The listed publisher with this id.
    pub fn find(&self, register_id: &RegisterId) -> Option<&Publisher> {
        self.publishers.find(register_id).map(Arc::as_ref)
    }

    /// Checks that the publisher fits. One that replaces its own registration, or that of its
    /// previous process, needs room only for its growth. Hidden claims count too, because they can
    /// become listed without another check.
    pub(super) fn check_room(&mut self, publisher: &Publisher, room: &Room) -> Result<(), Bound> {
        let zones = self.publishers.zones().len();
        if zones >= limits::ZONES_PER_DATUM_MAX && self.publishers.zone(&publisher.zone).is_none() {
            return Err(Bound::Zones);
        }
        let unseen = self.rare.as_ref().map_or(0, |rare| rare.unseen_bytes);
        let (listed, added) = (
            self.publishers.pushed_bytes() + unseen,
            publisher.pushed_bytes(),
        );
        let (bytes_max, is_short) = (room.list_bytes_max, room.is_kept_for_others());
        if listed + added <= bytes_max && !is_short {
            return Ok(());
        }
        let former = self.former_bytes(publisher);
        let replaced = former.unwrap_or(0);
        if added > replaced && listed + added - replaced > bytes_max {
            return Err(if added > bytes_max {
                Bound::OneInList { bytes_max }
            } else {
                Bound::List { bytes_max }
            });
        }
        match former {
            None if is_short => Err(room.no_memory()),
            _ => Ok(()),
        }
    }

    /// The push size of the largest claim that this publisher replaces, if there is one.
    fn former_bytes(&mut self, publisher: &Publisher) -> Option<usize> {
        let register_id = &publisher.register_id;
        let unseen = self
            .rare
            .as_ref()
            .and_then(|rare| rare.unseen.get(register_id));
        let unseen = unseen.into_iter().flat_map(Claims::publishers);
        let claims = self.publishers.find(register_id).into_iter().chain(unseen);
        let longest = claims.map(|claim| claim.pushed_bytes()).max();
        if longest.is_some() || self.awaiting == 0 {
            return longest;
        }
        let former_life = self.find_former_life(publisher);
        former_life.map(|_| publisher.pushed_bytes())
    }

    /// Adds a session's claim. Returns the effect on the list, and the tombstone that hides the
    /// claim, if one does.
    pub(super) fn put(
        &mut self,
        publisher: Arc<Publisher>,
        tombstone: Option<Order>,
    ) -> (Shift, Option<Order>) {
        if tombstone.is_some() || self.is_contested(&publisher.register_id) {
            let mut refused = None;
            let register_id = publisher.register_id.clone();
            let shift = self.settle(&register_id, |claims| {
                refused = claims.put(publisher, tombstone)
            });
            return (shift, refused);
        }
        let stays = |held: &Publisher| {
            let is_other = !held.awaits_client() && !held.holder.is_of_same_node(publisher.holder);
            is_other && (held.order, held.holder) > (publisher.order, publisher.holder)
        };
        let shift = match self.publishers.put_unless(Arc::clone(&publisher), stays) {
            Ok(was) => {
                if let Some(was) = &was
                    && !was.awaits_client()
                    && !was.holder.is_of_same_node(publisher.holder)
                {
                    self.hide(Arc::clone(was));
                }
                self.note_put(was, publisher)
            }
            Err(Kept) => {
                self.hide(publisher);
                Shift::Unseen
            }
        };
        (shift, None)
    }

    /// Removes a session's claim, or holds it if `is_held`. Returns the effect on the list, and the
    /// tombstone that hides the successor, if one does.
    pub(super) fn remove(
        &mut self,
        register_id: &RegisterId,
        removal: &Removal,
        tombstone: Order,
        is_held: bool,
    ) -> (Shift, Option<Order>) {
        let shown = self.find(register_id);
        let is_own = shown.is_some_and(|it| it.holder.is_of_same_session(removal.holder));
        let is_plain = is_own && !is_held && removal.successor.is_none();
        if is_plain && !self.is_contested(register_id) {
            return (self.take_out(register_id), None);
        }
        let mut refused = None;
        let shift = self.settle(register_id, |claims| {
            refused = claims.remove(removal, tombstone, is_held);
        });
        (shift, refused)
    }

    /// Hides the claims that are older than a removal handled elsewhere.
    pub(super) fn forbid(&mut self, register_id: &RegisterId, tombstone: Order) -> Shift {
        self.settle(register_id, |claims| claims.forbid(tombstone))
    }

    /// Whether exactly this claim exists and is not held.
    pub(super) fn has_claim(&self, publisher: &Publisher) -> bool {
        let rare = self.rare.as_ref();
        let unseen = rare.and_then(|rare| rare.unseen.get(&publisher.register_id));
        let unseen = unseen.into_iter().flat_map(Claims::publishers);
        let is_held = rare.is_some_and(|rare| rare.held.contains(&publisher.register_id));
        let mut claims = self
            .publishers
            .find(&publisher.register_id)
            .into_iter()
            .chain(unseen);
        !is_held && claims.any(|claim| **claim == *publisher)
    }

    /// All claims, listed or hidden.
    pub(super) fn claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let unseen = self.rare.iter().flat_map(|rare| rare.unseen.values());
        self.publishers
            .iter()
            .chain(unseen.flat_map(Claims::publishers))
    }

    /// The claims that sessions still hold, listed or hidden: all but those held after their
    /// connection closed.
    pub(super) fn declared_claims(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let rare = self.rare.as_ref();
        let is_held = move |id: &RegisterId| rare.is_some_and(|rare| rare.held.contains(id));
        let shown = self.publishers.iter();
        let shown = shown.filter(move |it| !is_held(&it.register_id));
        let unseen = rare.into_iter().flat_map(|rare| rare.unseen.values());
        shown.chain(unseen.flat_map(Claims::declared))
    }

    /// The claimed ids, possibly with duplicates.
    pub(super) fn register_ids(&self) -> Vec<RegisterId> {
        self.claims().map(|it| it.register_id.clone()).collect()
    }

    /// All claims to an id, for a replica.
    pub(super) fn copy_claims(&self, register_id: &RegisterId) -> Vec<CopiedClaim> {
        let rare = self.rare.as_ref();
        let unseen = rare.and_then(|rare| rare.unseen.get(register_id));
        let shown = self.publishers.find(register_id).map(|shown| CopiedClaim {
            publisher: Arc::clone(shown),
            is_forbidden: false,
            is_held: rare.is_some_and(|rare| rare.held.contains(register_id)),
        });
        let unseen = unseen.into_iter().flat_map(Claims::copy);
        shown.into_iter().chain(unseen).collect()
    }

    /// Replaces the claims to an id with replicated ones. Returns the listed publisher before and
    /// after.
    pub(super) fn paste_claims(
        &mut self,
        register_id: &RegisterId,
        copied: Vec<CopiedClaim>,
    ) -> (Option<Arc<Publisher>>, Option<Arc<Publisher>>) {
        let was = self.publishers.remove(register_id);
        if let Some(rare) = &mut self.rare {
            rare.take_unseen(register_id);
            rare.held.remove(register_id);
        }
        let mut claims = Claims::default();
        for claim in copied {
            claims.add(Claim::pasted(claim));
        }
        let is = claims.elect();
        if is.as_ref().is_some_and(|is| is.is_held) {
            self.rare().held.insert(register_id.clone());
        }
        if claims.is_empty() {
            self.drop_rare_if_empty()
        } else {
            self.rare().keep_unseen(register_id.clone(), claims)
        }
        let is: Option<Arc<Publisher>> = is.map(Arc::from);
        if let Some(is) = &is {
            self.publishers.put(Arc::clone(is));
        }
        let awaits = |it: &Option<Arc<Publisher>>| it.iter().any(|it| it.awaits_client());
        self.awaiting += u32::from(awaits(&is));
        self.awaiting -= u32::from(awaits(&was));
        (was, is)
    }

    /// Takes the owner's version on a replica, without a notice.
    pub(super) fn follow(&mut self, version: DatumVersion) {
        self.version = version;
        self.notified = version;
    }

    /// Drops the interested sessions and pending changes, because this ownership has ended.
    pub(super) fn fall_silent(&mut self) {
        self.audience = None;
        self.notified = self.version;
    }

    /// The ids with hidden or held claims. The end of a hold can change only these.
    pub(super) fn contested(&self) -> Vec<RegisterId> {
        let rare = self.rare.iter();
        rare.flat_map(|rare| rare.unseen.keys().chain(&rare.held).cloned())
            .collect()
    }

    /// Whether any listed publisher is held.
    pub(super) fn is_held(&self) -> bool {
        let rare = self.rare.as_ref();
        rare.is_some_and(|rare| !rare.held.is_empty())
    }

    /// Whether removing this session's claim would remove the id from the list.
    pub(super) fn would_lose(&self, register_id: &RegisterId, holder: Holder) -> bool {
        let shown = self.find(register_id);
        let unseen = self
            .rare
            .as_ref()
            .and_then(|rare| rare.unseen.get(register_id));
        shown.is_some_and(|shown| shown.holder.is_of_same_session(holder))
            && unseen.is_none_or(|unseen| !unseen.has_other_than(holder))
    }

    /// When the held publishers are removed.
    pub(super) fn held_until(&self) -> Option<Instant> {
        self.rare.as_ref().and_then(|rare| rare.held_until)
    }

    pub(super) fn hold_until(&mut self, until: Instant) {
        self.rare().held_until = Some(until);
    }

    /// Removes all held claims. An id stays listed if another session claims it.
    pub(super) fn end_holds(&mut self) -> Vec<Shift> {
        let Some(rare) = &mut self.rare else {
            return Vec::new();
        };
        rare.held_until = None;
        for claims in rare.unseen.values_mut() {
            claims.end_holds();
        }
        rare.unseen.retain(|_, claims| !claims.is_empty());
        rare.unseen_bytes = rare.unseen.values().map(Claims::pushed_bytes).sum();
        let held = rare.held.clone();
        let shifts = held.iter().map(|id| self.settle(id, Claims::end_holds));
        let shifts = shifts.collect();
        self.drop_rare_if_empty();
        shifts
    }

    /// Removes the awaited publisher that the previous process of this client registered under
    /// another id.
    pub(super) fn take_former_life(&mut self, publisher: &Publisher) -> Shift {
        let former = self.find_former_life(publisher);
        former.map_or(Shift::Unseen, |former| self.take_out(&former))
    }

    fn find_former_life(&mut self, publisher: &Publisher) -> Option<RegisterId> {
        let mut lives = match self.rare().former_lives.take() {
            Some(lives) => lives,
            None => FormerLives::of(self.awaited()),
        };
        let publishers = &self.publishers;
        let former = lives.find(publisher, |id| publishers.find(id));
        self.rare().former_lives = Some(lives);
        former
    }

    /// Drops the index of awaited publishers, once none is left.
    pub(super) fn forget_former_lives(&mut self) {
        if let Some(rare) = &mut self.rare {
            rare.former_lives = None;
        }
        self.drop_rare_if_empty();
    }

    /// Removes a publisher that no other session claims.
    pub(super) fn take_out(&mut self, register_id: &RegisterId) -> Shift {
        match self.publishers.remove(register_id) {
            Some(was) => self.note_gone(was),
            None => Shift::Unseen,
        }
    }

    /// Whether any claim is hidden.
    fn has_unseen(&self) -> bool {
        self.rare
            .as_ref()
            .is_some_and(|rare| !rare.unseen.is_empty())
    }

    fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }

    fn drop_rare_if_empty(&mut self) {
        self.rare.take_if(|rare| {
            rare.unseen.is_empty() && rare.held.is_empty() && rare.former_lives.is_none()
        });
    }

    fn hide(&mut self, publisher: Arc<Publisher>) {
        let register_id = publisher.register_id.clone();
        let rare = self.rare();
        let mut claims = rare.take_unseen(&register_id);
        claims.add(Claim::new(publisher, false));
        rare.keep_unseen(register_id, claims);
    }

    /// Whether this id has hidden claims, or its listed publisher is held.
    fn is_contested(&self, register_id: &RegisterId) -> bool {
        self.rare.as_ref().is_some_and(|rare| {
            rare.unseen.contains_key(register_id) || rare.held.contains(register_id)
        })
    }

    /// Edits the claims to an id, and lists the one that wins afterwards.
    fn settle(&mut self, register_id: &RegisterId, change: impl FnOnce(&mut Claims)) -> Shift {
        let was = self.publishers.find(register_id).cloned();
        let mut claims = Claims::default();
        let mut was_held = false;
        if let Some(rare) = &mut self.rare {
            claims = rare.take_unseen(register_id);
            was_held = rare.held.remove(register_id);
        }
        if let Some(was) = &was {
            claims.add(Claim::new(Arc::clone(was), was_held));
        }
        change(&mut claims);
        let is = claims.elect();
        if is.as_ref().is_some_and(|is| is.is_held) {
            self.rare().held.insert(register_id.clone());
        }
        if claims.is_empty() {
            self.drop_rare_if_empty()
        } else {
            self.rare().keep_unseen(register_id.clone(), claims)
        }
        match (was, is.map(Arc::from)) {
            (None, None) => Shift::Unseen,
            (Some(was), Some(is)) if Arc::ptr_eq(&was, &is) => Shift::Unseen,
            (Some(was), None) => {
                self.publishers.remove(register_id);
                self.note_gone(was)
            }
            (was, Some(is)) => {
                self.publishers.put(Arc::clone(&is));
                self.note_put(was, is)
            }
        }
    }

    fn note_put(&mut self, was: Option<Arc<Publisher>>, is: Arc<Publisher>) -> Shift {
        match was {
            Some(was) if was.shows_the_same_as(&is) => Shift::HolderMoved { was, is },
            was => {
                self.note(|| Change::Put(Arc::clone(&is)));
                Shift::Shown { was, is }
            }
        }
    }

    fn note_gone(&mut self, was: Arc<Publisher>) -> Shift {
        self.note(|| Change::Removed(was.register_id.clone()));
        Shift::Gone { was }
    }

    /// Records a change for the next notice, if any session is interested.
    fn note(&mut self, change: impl FnOnce() -> Change) {
        if let Some(audience) = &mut self.audience {
            audience.changes.push(change());
        }
    }

    /// A datum replayed from the journal. All its publishers await their clients.
    pub(super) fn replayed(version: DatumVersion, publishers: Vec<Arc<Publisher>>) -> Self {
        Self {
            version,
            notified: version,
            awaiting: u32::try_from(publishers.len()).expect("memory ends before this many"),
            publishers: publishers.into_iter().collect(),
            ..Self::default()
        }
    }

    /// The publishers that still await their client.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.publishers.iter().filter(|it| it.awaits_client())
    }

    /// Sets the next version. Returns true for the first change since the last notice.
    pub(super) fn advance(&mut self, version: DatumVersion) -> bool {
        let first = self.version == self.notified;
        self.version = version;
        first
    }

    pub(super) fn add_interest(&mut self, session: Member) {
        // The first session gets the whole list, so only later changes need to be recorded.
        let audience = self.audience.get_or_insert_with(|| {
            Box::new(Audience {
                interested: Vec::with_capacity(1),
                changes: Vec::new(),
                changes_from: self.version,
            })
        });
        if !audience.interested.contains(&session) {
            audience.interested.push(session);
        }
    }

    pub(super) fn remove_interest(&mut self, session: Member) {
        self.audience.take_if(|audience| {
            let interested = &mut audience.interested;
            interested.retain(|interested| *interested != session);
            interested.is_empty()
        });
    }

    /// Unsubscribes all session cores of a node.
    pub(super) fn remove_interest_of(&mut self, node: NodeId) {
        self.audience.take_if(|audience| {
            let interested = &mut audience.interested;
            interested.retain(|interested| interested.node != node);
            interested.is_empty()
        });
    }

    pub(super) fn has_interest(&self) -> bool {
        self.audience.is_some()
    }

    pub(super) fn was_never_published(&self) -> bool {
        self.version == DatumVersion::NOTHING_KNOWN
    }

    /// Whether the datum has no publisher, no hidden claim and no interested session.
    pub(super) fn is_unused(&self) -> bool {
        self.publishers.is_empty() && !self.has_unseen() && !self.has_interest()
    }

    pub(super) fn is_forgettable(&self) -> bool {
        self.is_unused() && self.version == self.notified
    }

    /// The response to a session that has version `have`. It includes changes whose notice is still
    /// pending. That notice then starts at a lower version, and the session skips what it already
    /// has.
    pub(super) fn answer_interest(
        &self,
        data_info_id: DataInfoId,
        have: DatumVersion,
    ) -> ToSession {
        let version = self.version;
        if have == version && version != DatumVersion::NOTHING_KNOWN {
            return ToSession::Unchanged {
                data_info_id,
                version,
            };
        }
        ToSession::Snapshot {
            data_info_id,
            version,
            publishers: self.publishers.iter().map(Arc::clone).collect(),
        }
    }

    /// Emits one notice per interested session, with the changes since the last one.
    pub(super) fn notify(&mut self, data_info_id: &DataInfoId, out: &mut Vec<Effect>) {
        self.notified = self.version;
        let Some(audience) = &mut self.audience else {
            return;
        };
        let from = std::mem::replace(&mut audience.changes_from, self.version);
        let changes: Arc<[Change]> = std::mem::take(&mut audience.changes).into();
        out.extend(
            audience
                .interested
                .iter()
                .map(|&session| Effect::ToSession {
                    session,
                    message: ToSession::Notice {
                        data_info_id: data_info_id.clone(),
                        from,
                        to: self.version,
                        changes: Arc::clone(&changes),
                    },
                }),
        );
    }
}
