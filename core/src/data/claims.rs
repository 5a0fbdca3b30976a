//! The claims of sessions to one registration id, and the choice of the one that is listed.
//!
//! Each session has at most one claim, and only its latest counts. All claims are kept, and
//! precedence only decides which is listed. A client that moves to another node is therefore safe
//! whatever the clocks of the nodes and the client show: its new claim exists before the old one is
//! removed, and replaces it in the same change.

use std::sync::Arc;

use rollcall_cluster::exchange::Removal;
use rollcall_cluster::replication::ReplicatedClaim;
use rollcall_protocol::instance_text::has_unavailable;
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::nacos::Instance;

/// The effect of a change of claims on the list that subscribers see.
#[derive(Debug)]
pub(super) enum ListChange {
    Unchanged,
    /// The publisher was replaced by one that looks the same, so no notice is needed.
    HolderMoved {
        old: Arc<Publisher>,
        new: Arc<Publisher>,
    },
    /// A publisher was added or changed.
    Put {
        old: Option<Arc<Publisher>>,
        new: Arc<Publisher>,
    },
    /// A publisher was removed.
    Removed {
        old: Arc<Publisher>,
    },
}

impl ListChange {
    /// Whether it makes this claim the listed one.
    pub(super) fn lists(&self, claim: &Arc<Publisher>) -> bool {
        matches!(self, Self::HolderMoved { new, .. } | Self::Put { new, .. } if Arc::ptr_eq(new, claim))
    }
}

/// One session's registration under an id.
#[derive(Debug)]
pub(super) struct Claim {
    publisher: Arc<Publisher>,
    /// A newer removal exists, so this claim stays hidden for as long as its session holds it.
    is_forbidden: bool,
    /// The connection has closed, and the client may be reconnecting.
    pub(super) is_held: bool,
}

impl Claim {
    pub(super) fn new(publisher: Arc<Publisher>, is_held: bool) -> Self {
        Self { publisher, is_forbidden: false, is_held }
    }

    fn is_of(&self, holder: Holder) -> bool {
        self.publisher.holder.is_same_session(holder)
    }

    /// Converts a replicated claim.
    pub(super) fn from_replicated(replicated: ReplicatedClaim) -> Self {
        Self {
            publisher: replicated.publisher,
            is_forbidden: replicated.is_superseded,
            is_held: replicated.is_held,
        }
    }

    fn is_active(&self) -> bool {
        !self.is_forbidden && !self.is_held
    }

    fn awaits_client(&self) -> bool {
        self.publisher.awaits_client()
    }
}

/// Whether a publisher is a lease whose heartbeats have stopped.
fn is_overdue_lease(publisher: &Publisher) -> bool {
    let texts = publisher.boxes.texts().flatten();
    let mut instances = texts.filter_map(|it| Instance::parse(&it.to_string_lossy()));
    publisher.holder == Holder::LEASE
        && has_unavailable(publisher)
        && instances.any(|it| !it.healthy)
}

/// All claims to one registration id.
#[derive(Debug, Default)]
pub(super) struct Claims(Vec<Claim>);

impl Claims {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, claim: Claim) {
        self.0.push(claim);
    }

    /// The publishers of all claims.
    pub(super) fn publishers(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        self.0.iter().map(|claim| &claim.publisher)
    }

    /// The publishers of the claims that are not held.
    pub(super) fn live_publishers(&self) -> impl Iterator<Item = &Arc<Publisher>> {
        let live = self.0.iter().filter(|claim| !claim.is_held);
        live.map(|claim| &claim.publisher)
    }

    /// All claims, for a replica.
    pub(super) fn export(&self) -> impl Iterator<Item = ReplicatedClaim> {
        self.0.iter().map(|claim| ReplicatedClaim {
            publisher: Arc::clone(&claim.publisher),
            is_superseded: claim.is_forbidden,
            is_held: claim.is_held,
        })
    }

    /// Hides the claims that are older than the tombstone.
    pub(super) fn apply_tombstone(&mut self, tombstone: Precedence) {
        for claim in &mut self.0 {
            claim.is_forbidden |= tombstone.supersedes_version_of(claim.publisher.precedence);
        }
    }

    /// Adds a session's claim, replacing its previous one. Returns the tombstone that hides it, if
    /// one does.
    pub(super) fn put(
        &mut self,
        publisher: Arc<Publisher>,
        tombstone: Option<Precedence>,
    ) -> Option<Precedence> {
        let is_repeat = self
            .publishers()
            .any(|it| (it.holder, it.precedence) == (publisher.holder, publisher.precedence));
        let precedence = publisher.precedence;
        let own = self.take(publisher.holder);
        let is_forbidden = match &own {
            Some(own)
                if own.publisher.holder == publisher.holder
                    && own.publisher.precedence == precedence =>
            {
                own.is_forbidden
            }
            // A claim that replaces an active claim of the same session is not a delayed message.
            Some(own) if own.is_active() => {
                tombstone.is_some_and(|tombstone| tombstone.supersedes_version_of(precedence))
            }
            // Its node has rejoined or restarted. No removal has hidden the claim so far, and its client has no reason to repeat it.
            None if self.continues_active(&publisher) => false,
            _ => tombstone.is_some_and(|tombstone| tombstone.supersedes_late(precedence)),
        };
        // A returning client supersedes an awaited publisher, even if its version restarted at one.
        // It also supersedes the claims of earlier incarnations of its node.
        self.0.retain(|claim| {
            let holder = claim.publisher.holder;
            if claim.awaits_client() {
                // A tombstone with a later date has refused the returning client, whose session retries above it.
                if is_forbidden && publisher.holder.connect_id.is_virtual() && claim.is_active() {
                    return claim.publisher.precedence != precedence;
                }
                // A session that repeats its claim does not show that the client has returned.
                return is_repeat && claim.publisher.precedence.version > precedence.version;
            }
            // Without versions, nothing else would keep the held claim from being listed again when this one ends.
            let has_returned =
                claim.is_held && holder.connect_id.is_virtual() && !is_repeat && !is_forbidden;
            !has_returned && !holder.is_same_node(publisher.holder)
        });
        self.0.push(Claim { publisher, is_forbidden, is_held: false });
        // A claim stays hidden after its tombstone has expired.
        is_forbidden.then(|| tombstone.unwrap_or(precedence))
    }

    /// Like [`Self::put`], for a claim of a connection that its client had left before the restart. The awaited
    /// publisher stays.
    pub(super) fn put_outdated(
        &mut self,
        publisher: Arc<Publisher>,
        tombstone: Option<Precedence>,
    ) -> Option<Precedence> {
        let awaited: Vec<_> = self.0.extract_if(.., |claim| claim.awaits_client()).collect();
        let refused = self.put(publisher, tombstone);
        self.0.extend(awaited);
        refused
    }

    /// Whether an earlier incarnation of a node has an active claim, and the client has no versions.
    fn continues_active(&self, claim: &Publisher) -> bool {
        let mut active = self.0.iter().filter(|it| it.is_active()).map(|it| &it.publisher);
        claim.holder.connect_id.is_virtual()
            && active.any(|it| it.holder.is_same_node(claim.holder))
    }

    /// Removes or holds a session's claim. Returns the tombstone that hides its successor, if one
    /// does.
    pub(super) fn remove(
        &mut self,
        removal: &Removal,
        tombstone: Precedence,
        is_held: bool,
    ) -> Option<Precedence> {
        let own = self.take(removal.holder);
        let was_active = own.as_ref().is_some_and(Claim::is_active);
        self.apply_tombstone(tombstone);
        // No session will remove an awaited publisher, so an unregistration from any session
        // applies to it too.
        let version = tombstone.version.saturating_add(i64::from(!removal.may_return));
        self.0.retain(|claim| {
            !claim.awaits_client() || claim.publisher.precedence.version >= version
        });
        let Some(successor) = &removal.successor else {
            self.0.extend(own.filter(|_| is_held).map(|own| Claim { is_held, ..own }));
            return None;
        };
        // A session that was declared dead and took a new incarnation may have resynced the
        // successor before it resends this removal.
        let resynced = self.take(successor.holder);
        let is_forbidden = if was_active || resynced.is_some_and(|it| it.is_active()) {
            tombstone.supersedes_version_of(successor.precedence)
        } else {
            tombstone.supersedes_late(successor.precedence)
        };
        self.0.push(Claim { publisher: Arc::clone(successor), is_forbidden, is_held: false });
        is_forbidden.then_some(tombstone)
    }

    /// Removes the claims whose clients have not returned after a restart. Their earlier versions stay hidden.
    pub(super) fn end_waits(&mut self) {
        let awaited = self.0.extract_if(.., |claim| claim.awaits_client());
        if let Some(newest) = awaited.map(|claim| claim.publisher.precedence).max() {
            self.apply_tombstone(newest);
        }
    }

    pub(super) fn has_held(&self) -> bool {
        self.0.iter().any(|claim| claim.is_held)
    }

    /// Removes the held claims.
    pub(super) fn end_holds(&mut self) {
        self.0.retain(|claim| !claim.is_held);
    }

    /// Whether another session has a claim that could be listed.
    pub(super) fn has_other_than(&self, holder: Holder) -> bool {
        let mut others = self.0.iter().filter(|claim| !claim.is_of(holder));
        others.any(|other| !other.is_forbidden)
    }

    /// Takes out the claim to list. A held claim wins only if there is no other. So does an overdue
    /// lease, whose client may have changed to a connection.
    pub(super) fn elect(&mut self) -> Option<Claim> {
        let is_contested = self.0.len() > 1;
        let claims = self.0.iter().enumerate();
        let (index, _) =
            claims.filter(|(_, claim)| !claim.is_forbidden).max_by_key(|(_, claim)| {
                (
                    !claim.is_held,
                    !(is_contested && is_overdue_lease(&claim.publisher)),
                    claim.publisher.precedence,
                    claim.publisher.holder,
                )
            })?;
        Some(self.0.swap_remove(index))
    }

    fn take(&mut self, holder: Holder) -> Option<Claim> {
        let index = self.0.iter().position(|claim| claim.is_of(holder))?;
        Some(self.0.swap_remove(index))
    }
}

impl From<Claim> for Arc<Publisher> {
    fn from(claim: Claim) -> Self {
        claim.publisher
    }
}
