//! Converts the errors of the store into the refusals that clients receive.

use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::{ConfigRefusal, InvalidConfigKey, InvalidTag, UnconfirmedEntry};

impl From<InvalidTag> for Refusal {
    fn from(error: InvalidTag) -> Self {
        Self::new(RefusalKind::Malformed, error)
    }
}

impl From<InvalidConfigKey> for Refusal {
    fn from(error: InvalidConfigKey) -> Self {
        Self::new(RefusalKind::Malformed, error)
    }
}

impl From<UnconfirmedEntry> for Refusal {
    fn from(error: UnconfirmedEntry) -> Self {
        Self::new(RefusalKind::Unavailable, error)
    }
}

impl From<ConfigRefusal> for Refusal {
    fn from(refusal: ConfigRefusal) -> Self {
        let kind = match refusal {
            ConfigRefusal::TooLarge { .. } => RefusalKind::TooLarge,
            ConfigRefusal::TooManyGrayVersions { .. } => RefusalKind::Malformed,
            ConfigRefusal::TooManyEntries { .. }
            | ConfigRefusal::TooManyBytes { .. }
            | ConfigRefusal::OutOfMemory { .. } => RefusalKind::Busy,
            _ => RefusalKind::Unavailable,
        };
        Self::new(kind, refusal)
    }
}
