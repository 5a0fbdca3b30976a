//! Message decoding errors, and how the server responds to each.

use crate::bolt::{Consequence, Status};
use crate::encoding::hessian::HessianError;

/// Why a frame's content is not a valid message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The class has no handler.
    #[error("No user processor found for request: {class}")]
    UnknownClass {
        /// The class of the frame.
        class: String,
    },
    /// The content uses an unsupported serialization.
    #[error("codec {codec}: only 1 (Hessian) is supported")]
    UnknownCodec {
        /// The codec of the frame.
        codec: u8,
    },
    /// The content is empty or null.
    #[error("the message body is empty")]
    NoBody,
    /// The content is not Hessian, or does not fit its class.
    #[error(transparent)]
    Malformed(#[from] HessianError),
    /// The content's class differs from the frame's.
    #[error("unexpected class {class} in the message body")]
    WrongClass {
        /// The class of the object.
        class: String,
    },
    /// A name, or the number of a publisher's strings, exceeds its limit.
    #[error("{field} of size {size}: limit is {limit}")]
    OverLimit {
        /// The field name.
        field: &'static str,
        /// The size: bytes for a name, or the number of strings.
        size: usize,
        /// The maximum size.
        limit: usize,
    },
    /// A compressed list cannot be decompressed.
    #[error("cannot decompress the provider list")]
    NotPacked,
    /// A name has half a surrogate pair.
    #[error("{field} contains an unpaired UTF-16 surrogate")]
    NotText {
        /// The field name.
        field: &'static str,
    },
}

impl MessageError {
    /// Returns how to respond to the request.
    ///
    /// This matches the Java server, except for input that Java accepts and Rollcall refuses. For a
    /// class without a handler, Java responds with `ServerException`, although a dedicated status
    /// exists. [`Self::UnknownClass`] also has the Java server's message, which operators know.
    pub fn consequence(&self) -> Consequence {
        match self {
            Self::UnknownClass { .. } | Self::NoBody | Self::WrongClass { .. } => {
                Consequence::Answer(Status::ServerException)
            }
            Self::UnknownCodec { .. } | Self::Malformed(_) | Self::NotPacked => {
                Consequence::Answer(Status::ServerDeserialException)
            }
            Self::OverLimit { .. } | Self::NotText { .. } => Consequence::Refuse,
        }
    }
}
