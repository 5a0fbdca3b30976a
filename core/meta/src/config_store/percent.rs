//! The share of the clients that a gray version selects.

use std::fmt;
use std::str::FromStr;

use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use serde::{Deserialize, Serialize};

/// A whole percentage from 1 to 100.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct Percent(u8);

/// A value that is not a [`Percent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub struct InvalidPercent;

impl Percent {
    /// Maps a hash to each percentage with the same probability.
    pub(super) fn of_hash(hash: u64) -> Self {
        Self(u8::try_from(hash % 100 + 1).unwrap_or(100))
    }
}

impl TryFrom<u8> for Percent {
    type Error = InvalidPercent;

    fn try_from(number: u8) -> Result<Self, InvalidPercent> {
        (1..=100).contains(&number).then_some(Self(number)).ok_or(InvalidPercent)
    }
}

impl From<Percent> for u8 {
    fn from(percent: Percent) -> Self {
        percent.0
    }
}

impl FromStr for Percent {
    type Err = InvalidPercent;

    /// Parses `10` or `10%`.
    fn from_str(text: &str) -> Result<Self, InvalidPercent> {
        let number = text.trim().strip_suffix('%').unwrap_or(text).trim();
        number.parse::<u8>().map_err(|_| InvalidPercent)?.try_into()
    }
}

impl fmt::Display for Percent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", self.0)
    }
}

impl ToMessage for InvalidPercent {
    fn to_message(&self) -> Message {
        message!("gray_percentage_invalid", "a percentage must be a whole number from 1 to 100")
    }
}

impl ToMessage for Percent {
    fn to_message(&self) -> Message {
        Message::verbatim(self)
    }
}
