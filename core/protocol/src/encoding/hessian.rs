//! Hessian in the 3.x dialect (the Hessian 2 draft), which serializes every SOFARegistry message.
//!
//! Final Hessian 2 has a different encoding that no registry client uses. [`Reader`] is safe on
//! untrusted input: each size is checked against the input before anything is stored, and nesting
//! and the number of values are bounded. Skipping a value keeps the class, type and reference
//! tables correct.
#![warn(missing_docs)]

mod class;
mod cursor;
mod error;
mod headers;
mod reader;
mod skim;
mod spill;
mod text;
mod value;
mod writer;

pub use class::{Class, Definition, definition, definition_len};
pub use error::HessianError;
pub use reader::{List, Reader};
pub(crate) use skim::Skim;
pub use text::{LoneSurrogate, Text};
pub use value::Value;
pub use writer::{Writer, text_len};
