//! Why the content of a frame is no message of ours, and what its sender should see.

use crate::encoding::hessian::HessianError;
use crate::protocol::bolt::{Consequence, Status};

/// Why a frame's content is not the message it should be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// Nobody handles this class.
    #[error("No user processor found for request: {class}")]
    UnknownClass {
        /// The class of the frame.
        class: String,
    },
    /// The content is serialized in a way nobody here reads.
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
    /// The content is an object of another class than the frame says.
    #[error("unexpected class {class} in the message body")]
    WrongClass {
        /// The class of the object.
        class: String,
    },
    /// A name, or the number of a publisher's texts, is larger than allowed.
    #[error("{field} of size {size}: limit is {limit}")]
    OverLimit {
        /// Which field.
        field: &'static str,
        /// Its size: bytes of a name, number of texts.
        size: usize,
        /// What is allowed.
        limit: usize,
    },
    /// What should be a packed list is none.
    #[error("cannot decompress the provider list")]
    NotPacked,
    /// A name has half a surrogate pair.
    #[error("{field} contains an unpaired UTF-16 surrogate")]
    NotText {
        /// Which field.
        field: &'static str,
    },
}

impl MessageError {
    /// What the sender of a request should see.
    ///
    /// As the Java server, except where it would take what is refused here. For a class that nobody handles it answers
    /// `ServerException`, though there is a status of its own.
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
