//! Topic keys: a service, and the projection of it that a subscriber receives.
//!
//! The session indexes subscriptions by these keys, and queries use them to count subscribers.

use serde::{Deserialize, Serialize};

use crate::model::memory;
use crate::model::names::{DataInfoId, Name, Scope};
use crate::protocol::nacos::Wanted;

/// A part of a datum that this core watches for its subscribers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicKey {
    /// Which service.
    pub data_info_id: DataInfoId,
    /// Which part.
    pub slice: Slice,
}

impl TopicKey {
    /// Whether the topic counts toward the number of subscribers. Topics of other data centers do
    /// not, because their subscribers are also in a local topic.
    pub(crate) fn counts_subscribers(&self) -> bool {
        self.slice != Slice::Config && self.slice.center().is_none()
    }

    /// What its first subscriber on a core adds to the memory of the node, at most.
    pub(crate) fn weight(&self) -> usize {
        memory::TOPIC_BYTES + memory::WATCHED_BYTES + self.data_info_id.len()
    }
}

/// The part of a datum that a push shows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Slice {
    /// All zones: scopes dataCenter and global share one body.
    All,
    /// One zone: scope zone.
    Zone(Name),
    /// One of these two for clients that take long lists packed: that of a zone, or all.
    Packed(Option<Name>),
    /// No publisher at all: what a blacklisted subscriber sees.
    Nothing,
    /// The instances that a Nacos client wants to see of it.
    Instances(Wanted),
    /// All publishers, for whoever reads plain JSON.
    Plain,
    /// All that another data center tells of it.
    Center(Name),
    /// Not a datum but the operator's value of this dataInfoId, for configurators.
    Config,
}

impl Slice {
    /// What a subscriber of this scope and zone sees.
    pub(crate) fn seen(scope: Scope, zone: &Name, takes_packed: bool) -> Self {
        let zone = (scope == Scope::Zone).then(|| Name::clone(zone));
        match (zone, takes_packed) {
            (zone, true) => Self::Packed(zone),
            (Some(zone), false) => Self::Zone(zone),
            (None, false) => Self::All,
        }
    }

    /// What this is before it is packed, if it ever is.
    pub(crate) fn unpacked(&self) -> Option<Self> {
        match self {
            Self::Packed(None) => Some(Self::All),
            Self::Packed(Some(zone)) => Some(Self::Zone(Name::clone(zone))),
            _ => None,
        }
    }

    /// Which other data center it is of, if it is of one.
    pub fn center(&self) -> Option<&Name> {
        match self {
            Self::Center(center) => Some(center),
            _ => None,
        }
    }

    /// Whether one registration may sit in both: a client's subscriber and its configurator may share an id, and who sees several data centers sits
    /// once for each.
    pub(crate) fn is_apart_from(&self, other: &Self) -> bool {
        let differ = (*self == Self::Config) != (*other == Self::Config);
        differ || self.center() != other.center()
    }

    /// Whether the socket's core builds the body itself, without the home core.
    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Config | Self::Nothing)
    }
}
