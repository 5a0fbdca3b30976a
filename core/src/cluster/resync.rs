//! What a session says to whoever takes a slot over: all that it claims there, and all that it took back lately.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::names::{DataInfoId, RegisterId};
use crate::model::publisher::{Order, Publisher};
use crate::model::version::DatumVersion;

/// Everything that one session has to say about one slot, read when it is sent. What it leaves out, the session does not claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Declare {
    /// What its clients publish.
    pub claims: Vec<(DataInfoId, Arc<Publisher>)>,
    /// What they took back, or lost with their connections.
    pub removed: Vec<(DataInfoId, RegisterId, Order)>,
    /// What subscribers here are shown: for an owner that may lack what dead sessions had said.
    pub shown: Vec<Shown>,
}

/// A list as a session shows it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Shown {
    /// Of which service.
    pub data_info_id: DataInfoId,
    /// At which version.
    pub version: DatumVersion,
    /// All that is in it.
    pub publishers: Vec<Arc<Publisher>>,
}
