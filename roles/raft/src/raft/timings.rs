//! Raft's timings. All intervals of an election derive from one timeout, so that no configuration can make them inconsistent.

use std::time::Duration;

use rollcall_meta_core::limits;

/// The longest wait for the response to a vote request, an append or a snapshot chunk.
pub(super) const RPC_TIMEOUT_MAX: Duration = Duration::from_secs(10);

/// The configured timings of a meta node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimings {
    /// For this long after contact with a leader, a node neither votes for another node nor campaigns.
    pub election_timeout: Duration,
    /// A node whose disk completes nothing for this long stops sending and acknowledging heartbeats.
    pub write_timeout: Duration,
}

impl Default for RaftTimings {
    fn default() -> Self {
        Self {
            election_timeout: limits::RAFT_ELECTION_TIMEOUT,
            write_timeout: limits::RAFT_WRITE_TIMEOUT,
        }
    }
}

impl RaftTimings {
    /// The minimum interval of heartbeats; 150 ms by default. openraft sends its own on a tick of 1.5 times this.
    pub(super) fn heartbeat(self) -> Duration {
        self.election_timeout * 3 / 14
    }

    /// The age of a node's last acknowledgement at which openraft's heartbeat is overdue; 250 ms by default.
    pub(super) fn heartbeat_overdue(self) -> Duration {
        self.election_timeout * 5 / 14
    }

    /// A leader without a majority's acknowledgement for this long stops leading, before the others may elect a new one; 600 ms by default.
    pub(super) fn leader_lease(self) -> Duration {
        self.election_timeout * 6 / 7
    }

    /// A node whose disk completes nothing for this long has failed; 4 s by default.
    pub(super) fn frozen_after(self) -> Duration {
        self.write_timeout * 2
    }

    /// The upper bound of the random delay before a campaign; 200 ms by default.
    pub(super) fn campaign_spread(self) -> Duration {
        self.election_timeout * 2 / 7
    }

    /// How long an election may take, apart from its writes; 500 ms by default.
    pub(super) fn election_duration(self) -> Duration {
        self.election_timeout.saturating_sub(self.campaign_spread())
    }
}
