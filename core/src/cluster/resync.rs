//! The resync that a session sends to a slot's new owner: all its claims and recent removals.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::{Precedence, Publisher};
use crate::model::version::DatumVersion;

/// One session's complete state for one slot, read at the time of sending. The session has no
/// claims beyond those listed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Declare")]
pub struct Resync {
    /// The publishers of the session's clients.
    pub claims: Vec<(DataInfoId, Arc<Publisher>)>,
    /// The publishers that were unregistered or lost with their connections.
    pub removed: Vec<(DataInfoId, RegisterId, Precedence)>,
    /// The lists visible to the session's subscribers, for an owner that may lack the claims of
    /// dead sessions.
    #[serde(rename = "shown")]
    pub visible: Vec<VisibleList>,
}

/// A list as a session's subscribers see it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Shown")]
pub struct VisibleList {
    /// The service.
    pub data_info_id: DataInfoId,
    /// The list's version.
    pub version: DatumVersion,
    /// All publishers in the list.
    pub publishers: Vec<Arc<Publisher>>,
}
