//! Why a list changed.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The cause of a change. The numbers are stored in files and sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub enum Cause {
    /// A node of another release made the change.
    Unknown = 0,
    /// The client registered or updated the instance.
    Registered = 1,
    /// The client deregistered it.
    Deregistered = 2,
    /// The client closed its connection, or its process ended.
    ConnectionClosed = 3,
    /// The connection was silent for too long, or a lease was not renewed.
    HeartbeatTimeout = 4,
    /// The client did not return after its node failed, restarted or closed the connection.
    GraceExpired = 5,
    /// A persistent instance failed its health probes.
    ProbeFailed = 6,
    /// An operator disabled the client, or changed an override.
    Operator = 7,
    /// The access key lost its permission.
    Revoked = 8,
    /// The same client registered something else in its place.
    Replaced = 9,
    /// Another node was to take over the registration.
    Moved = 10,
    /// The client's node no longer had it after a failover or a broken link.
    Resync = 11,
    /// The heartbeats of an unhealthy instance resumed.
    HeartbeatResumed = 12,
    /// A persistent instance passed its health probes again.
    ProbePassed = 13,
    /// A node could not publish a lease again. Only stored entries have this cause.
    Refused = 14,
    /// A client changed an override.
    Client = 15,
    /// An override ended by itself.
    Automatic = 16,
    /// A new process of the client registered the same value under another id.
    ClientRestarted = 17,
    /// The consumers of a service get the instances of another data center.
    Failover = 18,
    /// They get the local list again.
    FailoverEnded = 19,
}

/// All causes with their names, by number.
const NAMES: [(Cause, &str); 20] = [
    (Cause::Unknown, "unknown"),
    (Cause::Registered, "registered"),
    (Cause::Deregistered, "deregistered"),
    (Cause::ConnectionClosed, "connection closed"),
    (Cause::HeartbeatTimeout, "heartbeat timeout"),
    (Cause::GraceExpired, "grace expired"),
    (Cause::ProbeFailed, "probe failed"),
    (Cause::Operator, "operator"),
    (Cause::Revoked, "access revoked"),
    (Cause::Replaced, "replaced"),
    (Cause::Moved, "moved"),
    (Cause::Resync, "resync"),
    (Cause::HeartbeatResumed, "heartbeat resumed"),
    (Cause::ProbePassed, "probe passed"),
    (Cause::Refused, "update refused"),
    (Cause::Client, "client"),
    (Cause::Automatic, "automatic"),
    (Cause::ClientRestarted, "client restarted"),
    (Cause::Failover, "failover"),
    (Cause::FailoverEnded, "failover ended"),
];

impl Cause {
    /// The name in the API, the console and the log.
    pub fn as_str(self) -> &'static str {
        NAMES[self as usize].1
    }

    /// The cause of a removal that comes without a hint.
    pub fn implied_by_removal(may_return: bool) -> Self {
        if may_return { Self::ConnectionClosed } else { Self::Deregistered }
    }
}

impl From<u8> for Cause {
    fn from(number: u8) -> Self {
        let known = NAMES.get(usize::from(number));
        known.map_or(Self::Unknown, |&(cause, _)| cause)
    }
}

impl From<Cause> for u8 {
    fn from(cause: Cause) -> Self {
        cause as Self
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_round_trip_and_those_of_a_later_release_are_unknown() {
        for number in 0..20 {
            assert_eq!(u8::from(Cause::from(number)), number);
        }
        assert_eq!(Cause::from(20), Cause::Unknown);
    }
}
