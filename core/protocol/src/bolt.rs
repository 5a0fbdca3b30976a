//! SOFABolt frames in both protocol versions, as exchanged between clients and session nodes.
//!
//! A frame has a fixed header, a class name, an opaque header part and one serialized object.
//! Version 2 may add a checksum. [`decode`] borrows from the received bytes and does not allocate.
//! [`Head::begin`] writes directly into the send buffer.
#![warn(missing_docs)]

mod decode;
mod error;
mod frame;
mod status;
mod write;

pub use decode::{Decoded, Measured, decode, decode_within, measure};
pub use error::{Consequence, FrameError};
pub use frame::{CODEC_HESSIAN, Frame, Kind, Protocol};
pub use status::Status;
pub use write::{Begun, Head, Shared, write_heartbeat_ack};
