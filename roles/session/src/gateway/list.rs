//! The JSON provider lists that the gateway delivers within the process, and the trait that
//! receives them.

use bytes::Bytes;
use rollcall_core::model::names::RegisterId;
use rollcall_core::model::version::DatumVersion;

/// One version of a service's provider list.
pub(crate) struct ListUpdate {
    /// The push number, used to acknowledge the list to the session.
    pub(crate) number: u32,
    pub(crate) version: DatumVersion,
    pub(crate) json: Bytes,
    /// The subscriptions that the list is for.
    pub(crate) register_ids: Vec<RegisterId>,
}

/// Receives the lists of a virtual connection.
pub(crate) trait ListSink {
    /// Receives the newest list of a service. Returns true to acknowledge it at once, so that the
    /// next one can follow.
    fn on_list(&self, list: ListUpdate) -> bool;
    /// Called when the connection has ended and no more lists will come.
    fn on_closed(&self);
}
