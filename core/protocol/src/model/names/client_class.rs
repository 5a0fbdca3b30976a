//! Classifies clients by how long they need to register again after losing their connection.

use serde::{Deserialize, Serialize};

use crate::limits::ClientTimes;

/// The clients that get the same grace period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ClientClass {
    /// A client that does not use gRPC.
    Other,
    /// A Nacos gRPC client.
    Grpc,
    /// A Nacos gRPC client whose SDK registers again only on a long timer.
    SlowGrpc,
}

impl ClientClass {
    /// All classes.
    pub const ALL: [Self; 3] = [Self::Other, Self::Grpc, Self::SlowGrpc];

    /// The times that such a client needs.
    pub fn times(self) -> ClientTimes {
        match self {
            Self::Other => ClientTimes::BOLT,
            Self::Grpc => ClientTimes::GRPC,
            Self::SlowGrpc => ClientTimes::SLOW_GRPC,
        }
    }
}
