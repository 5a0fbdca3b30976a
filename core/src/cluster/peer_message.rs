//! What one node says to another about a slot, and what that is judged by.
//!
//! Inside a node nothing is wrapped: a session's home core and the owner's shard of a service are one core there, and learn of a table at once.

mod consistency;
mod stream;

use serde::{Deserialize, Serialize};

use crate::cluster::digest::Digests;
use crate::cluster::exchange::{ToData, ToSession};
use crate::cluster::replication::{Lost, Position, ToReplica};
use crate::cluster::resync::{Declare, Shown};
use crate::cluster::slots::{Counter, Epoch, Slot};
use crate::model::names::Incarnation;
use crate::model::version::DatumVersion;

pub use stream::{Heard, Told, Unreadable};

/// One message between two nodes. All that a node says to another about one slot arrives in the order in which it was said.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Parcel {
    /// The life of the session that speaks or is answered; of copies, and of what was kept, that of the data node that has them.
    pub incarnation: Incarnation,
    /// The sender's table: it refuses nothing, but says who knows the newer one.
    pub epoch: Epoch,
    /// Which ownership of the slot, as the sender knows.
    pub counter: Counter,
    /// What it is about; it goes to the core of this slot.
    pub slot: Slot,
    /// What is said.
    pub content: Content,
}

/// What is said.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Content {
    /// By a session to the owner.
    ToData(ToData),
    /// By a session to the owner: all its claims. Lost: the owner asks for it, or finds the difference later.
    Declare(Declare),
    /// By a session to the owner of some slots: what it claims there, in sums. Lost: the next follow soon.
    Digests(Digests),
    /// By the owner to a session.
    ToSession(ToSession),
    /// By the owner to a session: it has not declared. Lost: asked again.
    DeclareWanted,
    /// By the owner to whoever has a copy. Lost: the next does not fit, and the copy begins anew.
    ToReplica(ToReplica),
    /// By whoever has a copy: all up to there is in it. Lost: said again with the next.
    Has {
        /// Which copy.
        attempt: u64,
        /// How far it is.
        position: Position,
    },
    /// By whoever has a copy: something is missing. Lost: said again with the next that does not fit.
    Lost(Lost),
    /// By the last owner to the next, in a planned move: there is nothing behind this position. Lost: said again after a cut.
    Sealed {
        /// The last that there is.
        position: Position,
    },
    /// By the owner to whoever had the slot before: what is newer there than this? Lost: asked again.
    KeptWanted {
        /// The newest version that the owner has in the slot.
        above: DatumVersion,
    },
    /// By whoever had the slot before, to the owner: the lists that are newer than what it has. Lost: asked for again.
    Kept(Vec<Shown>),
}

impl Content {
    /// Which of the kinds of content that are much alike.
    fn kind(&self) -> usize {
        match self {
            Self::ToData(ToData::Put { .. }) => 0,
            Self::ToData(_) | Self::Declare(_) | Self::Digests(_) => 1,
            Self::ToSession(ToSession::Done { .. }) => 2,
            Self::ToSession(_) | Self::DeclareWanted => 3,
            Self::ToReplica(_) => 4,
            Self::Has { .. }
            | Self::Lost(_)
            | Self::Sealed { .. }
            | Self::KeptWanted { .. }
            | Self::Kept(_) => 5,
        }
    }

    /// Whether the session of the slot's core is meant; otherwise its shard of the data is.
    pub fn is_for_session(&self) -> bool {
        matches!(self, Self::ToSession(_) | Self::DeclareWanted)
    }
}
