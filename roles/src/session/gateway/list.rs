//! The JSON provider lists that the gateway delivers within the process, and the trait that receives them.

use bytes::Bytes;
use rollcall_core::model::names::RegisterId;
use rollcall_core::model::version::DatumVersion;

/// A list on its way to a reader.
pub(crate) struct List {
    /// By which the session knows that it was taken.
    pub(crate) number: u32,
    pub(crate) version: DatumVersion,
    pub(crate) json: Bytes,
    /// For which registrations of the reader it is.
    pub(crate) register_ids: Vec<RegisterId>,
}

/// Where lists go.
pub(crate) trait Lists {
    /// The newest of a service. True if it is taken at once, and the next may come.
    fn put(&self, list: List) -> bool;
    /// There will be no more.
    fn end(&self);
}
