//! Classifies clients by how long they need to register again after losing their connection.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits;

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

    /// The shortest grace period that such a client needs.
    pub fn grace_min(self) -> Duration {
        match self {
            Self::Other => Duration::ZERO,
            Self::Grpc => limits::NACOS_GRACE_MIN,
            Self::SlowGrpc => limits::NACOS_SLOW_GRACE_MIN,
        }
    }
}
