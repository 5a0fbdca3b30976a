//! Byte-level encodings that know nothing of the registry.

pub(crate) mod delta;
pub(crate) mod gzip;
pub mod hessian;
pub mod pem;
pub mod saved_text;
pub(crate) mod varint;
