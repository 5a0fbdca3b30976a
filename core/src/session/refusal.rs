//! Registrations that are not taken: why, whether asking again can help, and what an operator wants to know of them.

use crate::cluster::exchange::Bound;
use crate::limits;
use crate::model::publisher::Order;
use crate::protocol::sofa::glance::excerpt;
use crate::stats::Stats;

use super::answer::Kind;

/// A registration that is not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// What it was.
    pub kind: Kind,
    /// Echoed.
    pub version: i64,
    /// Why.
    pub refusal: Refusal,
    /// The service. Of a long name only the beginning.
    pub service: String,
    /// The application. Of a long name only the beginning.
    pub app: String,
}

impl Refused {
    /// The beginnings of names, for the log.
    pub(super) fn new(
        kind: Kind,
        version: i64,
        refusal: Refusal,
        service: &str,
        app: &str,
    ) -> Box<Self> {
        Box::new(Self {
            kind,
            version,
            refusal,
            service: excerpt(service),
            app: excerpt(app),
        })
    }
}

/// Why a registration is not taken. The text names what must change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A field that must be there is null or blank.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// The event type is neither REGISTER nor UNREGISTER.
    #[error("event type {0:?} is neither REGISTER nor UNREGISTER")]
    UnknownEventType(String),
    /// One connection has as many registrations as it may.
    #[error(
        "this connection has {} registrations, which is the limit",
        limits::REGISTRATIONS_PER_CONNECTION_MAX
    )]
    TooManyRegistrations,
    /// The node knows as many services as it may.
    #[error(
        "this server core holds {} services, which is the limit",
        limits::SERVICES_PER_CORE_MAX
    )]
    TooManyServices,
    /// What clients of this node register takes as much memory as it may.
    #[error(
        "registrations on this node would exceed the memory limit of {limit} bytes; see [session] published_bytes_max"
    )]
    TooManyBytes {
        /// What it may take.
        limit: usize,
    },
    /// The service has publishers in as many zones as it may.
    #[error(
        "the service has publishers in {} zones, which is the limit",
        limits::ZONES_PER_DATUM_MAX
    )]
    TooManyZones,
    /// As many connections declare this registration as may.
    #[error(
        "{} connections use this registration id, which is the limit",
        limits::CLAIMS_PER_REGISTRATION_MAX
    )]
    TooManyClaims,
    /// The list of the service would be longer than it may.
    #[error("the provider list of this service would exceed the limit of {bytes_max} bytes")]
    ListTooLong {
        /// The bound.
        bytes_max: usize,
    },
    /// The publisher alone is longer than the list of a service may be.
    #[error("the data of this publisher alone exceeds the limit of {bytes_max} bytes")]
    LongerThanAnyList {
        /// The bound.
        bytes_max: usize,
    },
    /// Whoever asks, by the name of its key, has no right to it.
    #[error("permission denied for {0}; grant access with `rollcall access add-key`")]
    Denied(Box<str>),
    /// What was removed is newer than this registration.
    #[error("this registration was unregistered at version {}: register it again, or use a higher version", by.version)]
    Superseded {
        /// The order of the removal. What the connection asks next counts as later.
        by: Order,
    },
}

impl Refusal {
    /// Whether the registration itself is what can never be taken. Its client is told never to ask again: one that is not told so
    /// asks twice a second for as long as it lives. What time or an operator can change is no such reason, as a client that was
    /// told so keeps silent even when it connects anew.
    pub fn is_for_good(&self) -> bool {
        match self {
            Self::Missing(_) | Self::UnknownEventType(_) | Self::LongerThanAnyList { .. } => true,
            Self::TooManyRegistrations
            | Self::TooManyServices
            | Self::TooManyBytes { .. }
            | Self::TooManyZones
            | Self::TooManyClaims
            | Self::ListTooLong { .. }
            | Self::Denied(_)
            | Self::Superseded { .. } => false,
        }
    }

    /// One word for its kind, the same for all of a kind.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Missing(_) => "missing",
            Self::UnknownEventType(_) => "event_type",
            Self::TooManyRegistrations => "registrations_per_connection",
            Self::TooManyServices => "data_info_ids",
            Self::TooManyBytes { .. } => "bytes",
            Self::TooManyZones => "zones",
            Self::TooManyClaims => "claims",
            Self::ListTooLong { .. } => "list_bytes",
            Self::LongerThanAnyList { .. } => "publisher_bytes",
            Self::Denied(_) => "denied",
            Self::Superseded { .. } => "superseded",
        }
    }

    /// Counts it under the bound that it names.
    pub(super) fn count(&self, stats: &mut Stats) {
        match self {
            Self::Missing(_) | Self::UnknownEventType(_) => {}
            Self::TooManyRegistrations => stats.refused_connection_registrations += 1,
            Self::TooManyServices => stats.refused_data_info_ids += 1,
            Self::TooManyBytes { .. } => stats.refused_bytes += 1,
            Self::TooManyZones => stats.refused_zones += 1,
            Self::TooManyClaims => stats.refused_claims += 1,
            Self::ListTooLong { .. } | Self::LongerThanAnyList { .. } => {
                stats.refused_list_bytes += 1;
            }
            Self::Denied(_) => stats.refused_denied += 1,
            Self::Superseded { .. } => stats.refused_superseded += 1,
        }
    }
}

impl From<Bound> for Refusal {
    fn from(bound: Bound) -> Self {
        match bound {
            Bound::List { bytes_max } => Self::ListTooLong { bytes_max },
            Bound::OneInList { bytes_max } => Self::LongerThanAnyList { bytes_max },
            Bound::Zones => Self::TooManyZones,
            Bound::Memory { limit } => Self::TooManyBytes { limit },
        }
    }
}
