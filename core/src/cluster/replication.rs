//! How the owner of a slot keeps copies of it on other nodes: a copy of everything, then each step.
//!
//! A step says what there is of one registration, not what happened to it: steps that are read late are newer, and one that is repeated changes
//! nothing. Their position is counted apart from versions, since some change no list.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::names::{DataInfoId, RegisterId, brief};
use crate::model::publisher::{Order, Publisher};
use crate::model::version::DatumVersion;

/// How many steps an ownership has taken.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position(pub u64);

impl Position {
    /// That of the step behind this one.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// From an owner to a node that has a copy of its slot, or gets one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToReplica {
    /// A part of all there is.
    Part {
        /// How often the owner has begun to copy the slot to this node.
        attempt: u64,
        /// Which part. With the first, what the replica had is void.
        number: u32,
        /// What is in it.
        steps: Vec<Step>,
        /// It is the last: up to this position all is there.
        through: Option<Position>,
    },
    /// What became different between two positions.
    Steps {
        /// Of which copy.
        attempt: u64,
        /// Behind which position.
        after: Position,
        /// Up to which.
        to: Position,
        /// What is different.
        steps: Vec<Step>,
    },
}

/// A copy lacks something: it begins anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lost {
    /// Which.
    pub attempt: u64,
}

/// What there is of one service, or of one of its registrations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Which service.
    #[serde(with = "brief")]
    pub data_info_id: DataInfoId,
    /// At which version.
    pub version: DatumVersion,
    /// Of which registration, if it is about one.
    pub registration: Option<CopiedRegistration>,
}

/// All that there is of one registration id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopiedRegistration {
    /// Which.
    pub register_id: RegisterId,
    /// The highest order that was removed.
    pub tombstone: Option<Order>,
    /// Who claims it.
    pub claims: Vec<CopiedClaim>,
}

/// What one session says of it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopiedClaim {
    /// The registration.
    pub publisher: Arc<Publisher>,
    /// What was removed is newer.
    pub is_forbidden: bool,
    /// Its connection ended, and its client may be on its way back.
    pub is_held: bool,
}
