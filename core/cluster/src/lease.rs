//! What nodes exchange about leases: the calls of sessions, the owner's answers, and what it replicates.
//!
//! `rollcall_core::leases` has the rules.

use std::sync::Arc;
use std::time::Duration;

use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::caller::Caller;
use rollcall_protocol::model::lifetime::HeartbeatDigest;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId, brief};
use rollcall_protocol::model::publisher::{Holder, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde::{Deserialize, Serialize};

use crate::deadlines::TimeLeft;
use crate::exchange::OwnerLimit;
use crate::slots::Epoch;

/// Orders the lease writes of a slot: the ownership epoch, followed by a count of the writes.
///
/// It is one number, so that a claim can carry it as its stamp: 8 bits of the epoch's generation, 24 bits of the rest, and 32 bits
/// of the count. An owner continues from the latest date that it knows, so dates keep rising if a part overflows.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LeaseDate(pub u64);

impl LeaseDate {
    /// Precedes every write.
    pub const LOWEST: Self = Self(0);

    /// Follows the writes of earlier epochs, and precedes those of this one.
    pub fn start_of(Epoch(epoch): Epoch) -> Self {
        let (generation, number) = (epoch >> u32::BITS, u64::from(epoch as u32));
        Self(generation.min(0xfe) << 56 | number.min(0xff_ffff) << u32::BITS)
    }

    /// The date of a claim, if it is a lease.
    pub fn of(claim: &Publisher) -> Option<Self> {
        (claim.holder == Holder::LEASE).then_some(Self(claim.precedence.stamp))
    }

    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// What the replicas of a slot know of its dates, besides those of the listed leases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotDates {
    /// The date of the latest write.
    pub latest: LeaseDate,
    /// The latest date of any lease that has ended.
    pub ended: LeaseDate,
    /// No such lease was written in this many seconds.
    pub ended_age_s: u64,
}

/// How long a lease lasts without a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTimers {
    /// `None` if the registration has no health.
    pub unhealthy_after: Option<Duration>,
    pub removed_after: Duration,
    /// The renewal interval that is reported to the client.
    pub interval_ms: u32,
}

/// What a lease publishes, and how long it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseTerms {
    pub boxes: Boxes,
    /// The zone of a new lease. It keeps that, whichever nodes its later requests reach.
    pub zone: Name,
    pub timers: LeaseTimers,
    /// False for a Nacos instance that registers as unhealthy.
    pub is_healthy: bool,
}

/// What a call does to its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseAction {
    /// Creates the lease, or renews it with these terms.
    Put(LeaseTerms),
    /// Restarts the timers. A full heartbeat has the terms with which an unknown lease is created.
    Heartbeat(Option<LeaseTerms>),
    /// Renews a Nacos instance, and puts these heartbeat timers into its metadata.
    Retime([Option<u32>; 3]),
    /// Deregisters.
    End,
    /// The lease has expired at the only session node that was running.
    Expire,
}

impl LeaseAction {
    /// The terms with which it can create a lease.
    pub fn terms(&self) -> Option<&LeaseTerms> {
        match self {
            Self::Put(terms) | Self::Heartbeat(Some(terms)) => Some(terms),
            Self::Heartbeat(None) | Self::Retime(_) | Self::End | Self::Expire => None,
        }
    }

    pub fn is_heartbeat(&self) -> bool {
        matches!(self, Self::Heartbeat(_))
    }
}

/// An authorized request about one lease of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseCall {
    #[serde(with = "brief")]
    pub service: DataInfoId,
    /// The id of the registration, scoped to its owner.
    pub id: RegisterId,
    /// The id before that, if the caller has a key or a certificate.
    pub unscoped_id: Option<RegisterId>,
    pub caller: Caller,
    pub action: LeaseAction,
}

impl LeaseCall {
    pub fn with_action(&self, action: LeaseAction) -> Arc<Self> {
        Arc::new(Self { action, ..self.clone() })
    }

    /// The same call about the lease with this claim.
    #[must_use]
    pub fn about(&self, claim: &Publisher) -> Self {
        Self { id: claim.register_id.clone(), unscoped_id: None, ..self.clone() }
    }

    /// The size of its names and its value.
    pub fn text_bytes(&self) -> usize {
        let terms = self.action.terms().map_or(0, |it| it.zone.len() + it.boxes.bytes().len());
        self.service.len() + self.id.text_bytes() + terms
    }
}

/// Decides whether a write may replace the state of its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// Its client waits. It applies unless the lease was written after the ticket.
    Waiting { ticket: LeaseDate },
    /// An isolated node has read it `held_for` ago, and answered it. `age` counts from the client's last request.
    Held { ticket: LeaseDate, age: Duration, held_for: Duration },
    /// An owner has confirmed it, in the list with this version. It applies if the lease has an earlier date.
    Confirmed { date: LeaseDate, version: DatumVersion, age: Duration },
}

/// A call on its way to the owner.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SentCall {
    pub call: Arc<LeaseCall>,
    pub standing: Standing,
}

impl SentCall {
    /// Adds the time in a queue to a held write.
    pub fn on_waited(&mut self, waited: Duration) {
        if let Standing::Held { age, held_for, .. } = &mut self.standing {
            (*age, *held_for) = (age.saturating_add(waited), held_for.saturating_add(waited));
        }
    }
}

/// What a call has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseOutcome {
    /// It has created the lease.
    Added,
    /// It has written the lease with another value or other timers.
    Changed,
    /// It has written the lease as it was.
    Unchanged,
    /// A heartbeat has restarted the timers. The owner may want a full one next.
    Renewed { interval_ms: u32, wants_full: bool },
    /// It has ended the lease.
    Ended,
    /// The caller has no such lease.
    Unknown,
    /// Nothing, because the lease was written after the ticket. That was at least this long ago.
    Stale(Duration),
    /// Nothing, because of a limit on lists or memory.
    NoRoom(OwnerLimit),
    /// Nothing, because of the caller's permissions or the limit of its address.
    Refused(Box<Refusal>),
}

impl LeaseOutcome {
    pub const STALE: Self = Self::Stale(Duration::ZERO);

    pub fn refused(kind: RefusalKind, reason: &str) -> Self {
        Self::Refused(Box::new(Refusal::new(kind, reason.to_owned())))
    }
}

/// An owner's response to a call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LeaseResponse {
    pub outcome: LeaseOutcome,
    /// The owner's latest date. After a write, that is the date of the write.
    pub date: LeaseDate,
    /// The version of the list.
    pub version: DatumVersion,
    /// The call, unless its client was waiting.
    pub held: Option<SentCall>,
}

/// What a replica needs to continue a lease, besides its claim.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplicatedLease {
    /// `None` if the lease was rebuilt from a list, and its client has sent nothing since.
    pub caller: Option<Caller>,
    pub timers: LeaseTimers,
    pub is_healthy: bool,
    /// The earlier values that the heartbeats of a Nacos instance may still describe.
    pub earlier: Vec<HeartbeatDigest>,
    /// The time until it becomes unhealthy or is removed.
    pub left: TimeLeft,
    /// The least age of its latest write.
    pub age: Duration,
    /// If an isolated node has held that write, the latest date before the held ones.
    pub held_over: Option<LeaseDate>,
}
