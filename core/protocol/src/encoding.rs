//! Byte-level encodings that know nothing of the registry.

pub mod delta;
#[cfg(feature = "server")]
pub(crate) mod gzip;
pub mod hessian;
#[cfg(feature = "server")]
pub mod json_keys;
pub mod pem;
pub mod saved_text;
pub mod varint;
