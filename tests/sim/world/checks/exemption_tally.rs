//! Names the exemptions, and records which have applied in a world. A soak prints in how many worlds each
//! did, so that one which hides too much, or is not needed, can be found.

use crate::world::nodes::SimWorld;

/// A reason for which a check is not made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exemption {
    /// No node may remember the lists of a slot.
    HistoryLost,
    /// No node may remember a removal, so an old connection can undo it.
    RemovalLost,
    /// No node may remember the probed health of a persistent instance.
    HealthLost,
    /// The Raft log has lost a config entry or a persistent instance.
    SettingLost,
    /// A confirmation was on its way while the last copy exited.
    ConfirmedByLostCopy,
    /// A replica has shown a registration that its owner never confirmed.
    UnconfirmedInCopy,
    /// A new owner waits for the only copy of its slot.
    OnlyCopyAwaited,
    /// A client has moved to the only copy of a slot, which then restarted.
    MovedToOnlyCopy,
    /// The leader has removed an owner together with its first replica.
    DeposedOwner,
    /// An owner has stopped waiting for a silent session node.
    TakeoverWithoutSession,
    /// A client reaches only a node that cannot pass its registrations on.
    ClientStranded,
    /// An isolated node has sent a client away while no node had a leader.
    ClientSentNowhere,
    /// A removed node has died before it sent its clients away.
    ClientOfRemovedNode,
    /// An isolated node cannot know where a client is whose connection had ended.
    MovedBeforeIsolation,
    /// An isolated node has no copy of a list, and serves only its own providers.
    PartialList,
    /// A degraded version is ahead of the clocks.
    DegradedVersionAhead,
    /// The process that has issued a degraded version has exited.
    DegradedVersionOrphaned,
    /// Only an isolated node, or a cluster that has been replaced, has got a lease request.
    LeaseAtIsolatedNode,
    /// An HTTP client has waited too long for silent hosts.
    HttpClientBlocked,
    /// Only clocks order a gRPC deregistration and a registration.
    OrderedByClocks,
    /// A clock that is far ahead has dated a refreshed list.
    RefreshedAhead,
    /// Two lists have the same `lastRefTime`.
    SameMillisecond,
    /// The Python SDK has yet to register again.
    PythonRedo,
}

impl SimWorld {
    pub(in crate::world) fn count(&self, exemption: Exemption) {
        self.exemptions.applied.borrow_mut().insert(exemption);
    }

    /// Counts an exemption if it applies, and returns whether it does.
    pub(in crate::world) fn exempts(&self, exemption: Exemption, applies: bool) -> bool {
        if applies {
            self.count(exemption);
        }
        applies
    }
}
