//! The times after which a silent provider leaves its list. `expiry` has the rule that applies them.

use std::time::Duration;

/// The times of one kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientTimes {
    /// How long it may need to register again after it has lost its connection or its node.
    pub grace: Duration,
    /// How long it may need to repeat a request that has failed.
    pub retry: Duration,
    /// The longest time by which obstacles postpone its deadline.
    pub cap: Duration,
}

impl ClientTimes {
    /// Most clients reconnect within 10 s. The retry time is that of the slowest SDK.
    pub const BOLT: Self =
        Self { grace: GRACE, retry: Duration::from_secs(30), cap: Duration::from_secs(600) };
    /// A Bolt client first has to miss several heartbeats of a silent node. SOFARegistry's Java client can then
    /// reconnect to a frozen one until it refreshes its server list, which it does every 30 s.
    pub const BOLT_AT_SILENT_NODE: Self = Self { grace: Duration::from_secs(75), ..Self::BOLT };
    /// The Nacos Java SDK needs up to 19 s to notice a lost host, and may then try that host again.
    pub const GRPC: Self = Self { grace: Duration::from_secs(35), ..Self::BOLT };
    /// The Nacos Python SDK needs up to 16 s to reconnect, and registers again only every 30 s.
    /// In a rolling restart, the first of those attempts can meet the next node that stops.
    pub const SLOW_GRPC: Self = Self { grace: Duration::from_secs(80), ..Self::BOLT };
    /// A client that renews over HTTP, usually every 5 s.
    pub const LEASE: Self =
        Self { grace: GRACE, retry: Duration::from_secs(20), cap: Duration::from_secs(180) };
    /// The least that any client gets after an outage.
    pub const AFTER_OUTAGE: Self = Self { grace: RESTART_GRACE, ..Self::BOLT };

    /// The grace period under a setting with this default. An operator who has shortened it wants that for all clients.
    pub fn grace_under(self, configured: Duration, default: Duration) -> Duration {
        if configured < default { configured } else { configured.max(self.grace) }
    }
}

/// The default of `[session] grace_ms`.
pub const GRACE: Duration = Duration::from_secs(15);
/// The default of `[data] return_grace_ms`. Clients need up to 10 s to reconnect, and some Nacos clients
/// register again only 30 s after that.
pub const RESTART_GRACE: Duration = Duration::from_secs(40);
/// After an outage, clients count as still returning for this long after each return of a publisher. A slow client
/// registers its publishers one by one, and may not have finished.
pub const RESTART_GRACE_AFTER_RETURN: Duration = Duration::from_secs(5);
/// From this number of publishers on, it points to a network fault if most are missing after an outage.
pub const RESTART_GRACE_PUBLISHERS_MIN: usize = 20;
/// A new owner ends no grace period sooner than this after the takeover. A client may have returned in
/// time, with its registration still on the way from the previous owner to this one.
pub const GRACE_AFTER_TAKEOVER_MIN: Duration = Duration::from_secs(2);
/// How often an owner stores the time that an awaited publisher has left. A restart or a move adds at most this much.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
