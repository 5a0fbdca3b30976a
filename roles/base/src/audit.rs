//! The audit log: the lines of the log that say who did what. Each has the fields of [`AuditLine`].
//!
//! No caller passes content. The log's writer hides credentials.

mod sightings;

use std::fmt::Display;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::log_limit::LogLimiter;

use self::sightings::{Sighting, Sightings};
use crate::log;

/// The user of a request without a credential of its own.
pub const NO_USER: &str = "anonymous";

static SIGHTINGS: LazyLock<Sightings> = LazyLock::new(Sightings::new);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Event {
    SignIn,
    Refusal,
    Change,
    /// A caller got the content of an entry. In the console, its secrets were masked.
    Read,
    /// The console showed the secrets of an entry.
    Reveal,
    Export,
    Backup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// A sign-in or a read has succeeded.
    Allowed,
    Applied,
    DryRun,
    Refused,
    /// A change was sent, and not confirmed.
    Unknown,
}

/// The fields that every line has.
#[derive(Clone, Copy)]
pub struct AuditLine<'a> {
    pub event: Event,
    /// The name of a key, a certificate or a token. Empty without one.
    pub user: &'a str,
    /// `None` for what the node does by itself.
    pub address: Option<IpAddr>,
    pub protocol: &'a str,
    pub object: &'a dyn Display,
    pub outcome: Outcome,
}

/// Logs an [`AuditLine`] at a level, with further fields and a message as `tracing` takes them.
#[macro_export]
macro_rules! audit {
    ($level:ident, $line:expr, $($rest:tt)+) => {{
        let line: $crate::audit::AuditLine<'_> = $line;
        tracing::$level!(
            target: "rollcall::admin::audit",
            event = line.event.as_str(),
            user = if line.user.is_empty() { $crate::audit::NO_USER } else { line.user },
            address = line.address.map(|it| it.to_canonical().to_string()).unwrap_or_default(),
            protocol = line.protocol,
            object = %line.object,
            outcome = line.outcome.as_str(),
            $($rest)+
        )
    }};
}

impl Event {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::SignIn => "sign_in",
            Self::Refusal => "refusal",
            Self::Change => "change",
            Self::Read => "read",
            Self::Reveal => "reveal",
            Self::Export => "export",
            Self::Backup => "backup",
        }
    }
}

impl Outcome {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allowed => "allowed",
            Self::Applied => "applied",
            Self::DryRun => "dry_run",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
        }
    }
}

impl AuditLine<'_> {
    pub fn log(self) {
        crate::audit!(info, self, "audit");
    }

    /// Logs what applications repeat, once in each period. `object` identifies [`Self::object`], which
    /// is not formatted for a repetition.
    #[inline]
    pub fn log_once(self, object: impl Hash) {
        let period =
            Clock::monotonic().since(Default::default()).as_secs() / limits::AUDIT_PERIOD.as_secs();
        let identity = (self.event, self.outcome, self.user, self.address, object);
        if let Some(sighting) = SIGHTINGS.first(identity, period) {
            self.log_first(sighting);
        }
    }

    /// What is not logged stays unseen, so that its repetition is.
    #[cold]
    fn log_first(self, sighting: Sighting<'_>) {
        static LIMITER: LazyLock<Mutex<LogLimiter>> = LazyLock::new(|| {
            Mutex::new(LogLimiter::new(limits::AUDIT_UNBOUNDED_LINES_MAX, Duration::from_secs(1)))
        });
        // Nothing else bounds what the table cannot remember, or what a caller without rights can cause.
        let is_limited = !sighting.is_remembered() || self.outcome == Outcome::Refused;
        let allow = || LIMITER.lock().unwrap_or_else(PoisonError::into_inner).allow();
        let Some(suppressed) = (if is_limited { allow() } else { Some(0) }) else {
            return sighting.forget();
        };
        let dropped = log::dropped_lines();
        crate::audit!(info, self, suppressed = Some(suppressed).filter(|it| *it > 0), "audit");
        if log::dropped_lines() != dropped {
            sighting.forget();
        }
    }
}
