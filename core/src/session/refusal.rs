//! Refused registrations: the reason, whether a retry can succeed, and the details for the log.

use rollcall_cluster::exchange::OwnerLimit;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::model::publisher::Precedence;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::sofa::glance::excerpt;

use super::response::RegistrationKind;
use crate::limits;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRegistration {
    pub kind: RegistrationKind,
    /// Echoed from the request.
    pub version: i64,
    pub refusal: RefusalReason,
    /// The service name, truncated if it is long.
    pub service: String,
    /// The application name, truncated if it is long.
    pub app: String,
}

impl RefusedRegistration {
    /// Truncates the names for the log.
    pub fn new(
        kind: RegistrationKind,
        version: i64,
        refusal: RefusalReason,
        service: &str,
        app: &str,
    ) -> Box<Self> {
        Box::new(Self { kind, version, refusal, service: excerpt(service), app: excerpt(app) })
    }
}

/// The reason for refusing a registration. The message names what must change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefusalReason {
    /// A required field is null or blank.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// The event type is neither REGISTER nor UNREGISTER.
    #[error("event type {0:?} is neither REGISTER nor UNREGISTER")]
    UnknownEventType(String),
    /// The connection has reached its limit of registrations.
    #[error(
        "this connection has {} registrations, which is the limit",
        limits::REGISTRATIONS_PER_CONNECTION_MAX
    )]
    TooManyRegistrations,
    /// The core has reached its limit of services.
    #[error(
        "this server core holds {} services, which is the limit",
        limits::SERVICES_PER_CORE_MAX
    )]
    TooManyServices,
    /// This node, the owner of the service or one of its replicas has reached its memory limit.
    #[error(
        "registrations would exceed the memory limit of {limit} bytes on this node or on one that stores the service; see [session] published_bytes_max"
    )]
    TooManyBytes {
        /// The limit in bytes.
        limit: usize,
    },
    /// The service has reached its limit of zones.
    #[error(
        "the service has publishers in {} zones, which is the limit",
        limits::ZONES_PER_DATUM_MAX
    )]
    TooManyZones,
    /// The registration id has reached its limit of connections.
    #[error(
        "{} connections use this registration id, which is the limit",
        limits::CLAIMS_PER_REGISTRATION_MAX
    )]
    TooManyClaims,
    /// The provider list would exceed its size limit.
    #[error("the provider list of this service would exceed the limit of {bytes_max} bytes")]
    ListTooLong {
        /// The limit.
        bytes_max: usize,
    },
    /// The publisher alone exceeds the size limit of a provider list.
    #[error("the data of this publisher alone exceeds the limit of {bytes_max} bytes")]
    PublisherTooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The access key with this name lacks the permission.
    #[error("permission denied for {0}; grant access with `rollcall access add-key`")]
    PermissionDenied(Box<str>),
    /// The guard refused the request before it reached the session.
    #[error("{0}")]
    Guarded(Box<Refusal>),
    /// A removal has a higher precedence than this registration.
    #[error("this registration was unregistered at version {}: register it again, or use a higher version", by.version)]
    Superseded {
        /// The precedence of the removal. Later requests of the connection rank above it.
        by: Precedence,
    },
    /// The owner of the slot did not confirm the request in time. The session keeps the
    /// registration, so it may still take effect.
    #[error("the node that stores this service has not confirmed the request; retry")]
    Unconfirmed,
}

impl RefusalReason {
    /// Whether this registration can never be accepted.
    ///
    /// The response then makes the client stop retrying; otherwise it retries twice a second for as
    /// long as it runs. A reason that time or an operator can remove is never permanent, because a
    /// client that stopped does not retry even after a reconnect.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::Missing(_) | Self::UnknownEventType(_) | Self::PublisherTooLarge { .. } => true,
            Self::TooManyRegistrations
            | Self::TooManyServices
            | Self::TooManyBytes { .. }
            | Self::TooManyZones
            | Self::TooManyClaims
            | Self::ListTooLong { .. }
            | Self::PermissionDenied(_)
            | Self::Guarded(_)
            | Self::Superseded { .. }
            | Self::Unconfirmed => false,
        }
    }

    /// Whether the session stores the registration in spite of the refusal.
    pub fn is_stored(&self) -> bool {
        matches!(self, Self::Superseded { .. } | Self::Unconfirmed)
    }

    /// The class of the refusal.
    pub fn kind(&self) -> RefusalKind {
        match self {
            Self::Missing(_) | Self::UnknownEventType(_) => RefusalKind::Malformed,
            Self::PublisherTooLarge { .. } => RefusalKind::TooLarge,
            Self::TooManyRegistrations
            | Self::TooManyServices
            | Self::TooManyBytes { .. }
            | Self::TooManyZones
            | Self::TooManyClaims
            | Self::ListTooLong { .. } => RefusalKind::Busy,
            Self::PermissionDenied(_) => RefusalKind::Denied,
            Self::Guarded(refusal) => refusal.kind,
            Self::Superseded { .. } | Self::Unconfirmed => RefusalKind::Unavailable,
        }
    }

    /// A short label for the variant.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Missing(_) => "missing",
            Self::UnknownEventType(_) => "event_type",
            Self::TooManyRegistrations => "registrations_per_connection",
            Self::TooManyServices => "data_info_ids",
            Self::TooManyBytes { .. } => "bytes",
            Self::TooManyZones => "zones",
            Self::TooManyClaims => "claims",
            Self::ListTooLong { .. } => "list_bytes",
            Self::PublisherTooLarge { .. } => "publisher_bytes",
            Self::PermissionDenied(_) => "denied",
            Self::Guarded(refusal) => refusal.kind.as_str(),
            Self::Superseded { .. } => "superseded",
            Self::Unconfirmed => "unconfirmed",
        }
    }

    /// Increments the counter of the limit that was hit.
    pub(super) fn count(&self, stats: &mut Stats) {
        match self {
            Self::Missing(_) | Self::UnknownEventType(_) => {}
            Self::TooManyRegistrations => stats.refused_connection_registrations += 1,
            Self::TooManyServices => stats.refused_data_info_ids += 1,
            Self::TooManyBytes { .. } => stats.refused_bytes += 1,
            Self::TooManyZones => stats.refused_zones += 1,
            Self::TooManyClaims => stats.refused_claims += 1,
            Self::ListTooLong { .. } | Self::PublisherTooLarge { .. } => {
                stats.refused_list_bytes += 1;
            }
            Self::PermissionDenied(_) | Self::Guarded(_) => stats.refused_denied += 1,
            Self::Superseded { .. } => stats.refused_superseded += 1,
            Self::Unconfirmed => stats.refused_unconfirmed += 1,
        }
    }
}

impl From<RefusalReason> for Refusal {
    fn from(reason: RefusalReason) -> Self {
        Self::new(reason.kind(), reason.to_string())
    }
}

impl From<OwnerLimit> for RefusalReason {
    fn from(bound: OwnerLimit) -> Self {
        match bound {
            OwnerLimit::List { bytes_max } => Self::ListTooLong { bytes_max },
            OwnerLimit::SinglePublisher { bytes_max } => Self::PublisherTooLarge { bytes_max },
            OwnerLimit::Zones => Self::TooManyZones,
            OwnerLimit::Memory { limit } => Self::TooManyBytes { limit },
        }
    }
}
