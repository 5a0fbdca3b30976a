//! The servers that the benchmark can start, and what each of them supports.

use clap::ValueEnum;

/// A server that the benchmark can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Rollcall with default settings.
    Rollcall,
    /// Rollcall without its journal, to measure the journal's overhead.
    #[value(name = "rollcall-unjournaled")]
    Unjournaled,
    /// Rollcall on the epoll fallback runtime.
    #[value(name = "rollcall-epoll")]
    Epoll,
    /// Another Rollcall build, given by `ROLLCALL_OTHER`, to measure the effect of a change.
    Other,
    /// Rollcall with TLS clients.
    #[value(name = "rollcall-tls")]
    Tls,
    /// Rollcall with Nacos clients.
    #[value(name = "rollcall-nacos")]
    ForNacos,
    /// Rollcall with HTTP watchers (server-sent events).
    #[value(name = "rollcall-sse")]
    ForWatchers,
    /// Rollcall with DNS clients.
    #[value(name = "rollcall-dns")]
    ForDns,
    /// Baseline for DNS: a UDP echo server with Rollcall's batching.
    Echo,
    /// Baseline for fan-out: only batched sends of a prepared frame.
    Floor,
    /// Like floor, but also reads the clients' acknowledgements.
    #[value(name = "floor+acks")]
    FloorAcks,
    /// Baseline for registrations: only decodes each request and responds.
    Toy,
    /// Baseline for a change in a cluster: only passes bytes on to the next hop.
    #[value(hide = true)]
    Relay,
    /// Any Nacos server, which `nacos --target` names.
    #[value(skip)]
    RunningNacos,
    /// Redis pub/sub.
    Redis,
    /// NATS.
    Nats,
    /// etcd, one member, through its JSON gateway.
    Etcd,
    /// ZooKeeper, one server.
    Zookeeper,
    /// r-nacos, one node, over the Nacos gRPC protocol.
    Rnacos,
    /// SOFARegistry, which uses the same protocol as Rollcall.
    Sofaregistry,
}

impl Kind {
    /// The name used on the command line and in tables.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rollcall => "rollcall",
            Self::Unjournaled => "rollcall-unjournaled",
            Self::Epoll => "rollcall-epoll",
            Self::Other => "other",
            Self::Tls => "rollcall-tls",
            Self::ForNacos => "rollcall-nacos",
            Self::ForWatchers => "rollcall-sse",
            Self::ForDns => "rollcall-dns",
            Self::Echo => "echo",
            Self::Floor => "floor",
            Self::FloorAcks => "floor+acks",
            Self::Toy => "toy",
            Self::Relay => "relay",
            Self::RunningNacos => "nacos",
            Self::Redis => "redis",
            Self::Nats => "nats",
            Self::Etcd => "etcd",
            Self::Zookeeper => "zookeeper",
            Self::Rnacos => "rnacos",
            Self::Sofaregistry => "sofaregistry",
        }
    }

    /// Whether this is a third-party server, installed and started by the scripts in `bench/peers`.
    pub(crate) fn is_peer(self) -> bool {
        matches!(
            self,
            Self::Redis
                | Self::Nats
                | Self::Etcd
                | Self::Zookeeper
                | Self::Rnacos
                | Self::Sofaregistry
        )
    }

    /// Whether its clients use Bolt, so that every scenario can measure it.
    pub(crate) fn uses_bolt(self) -> bool {
        let uses_other_protocol = matches!(
            self,
            Self::ForNacos
                | Self::ForWatchers
                | Self::ForDns
                | Self::Echo
                | Self::Relay
                | Self::RunningNacos
        );
        !self.is_peer() && !uses_other_protocol || self == Self::Sofaregistry
    }

    /// Whether its clients acknowledge pushes.
    pub(crate) fn is_acknowledged(self) -> bool {
        self != Self::Floor
    }

    /// Whether its pushes name their subscriber. A baseline server sends the same frame to all.
    pub(crate) fn names_subscribers(self) -> bool {
        matches!(
            self,
            Self::Rollcall
                | Self::Epoll
                | Self::Tls
                | Self::Unjournaled
                | Self::Other
                | Self::Sofaregistry
        )
    }

    /// Whether it lacks these guarantees of Rollcall: only overload causes refusals, every later list
    /// contains an acknowledged registration, and no push repeats the previous one.
    pub(crate) fn has_weaker_guarantees(self) -> bool {
        self == Self::Sofaregistry
    }

    /// Whether it refuses loopback addresses and therefore runs in its own network namespace.
    pub(crate) fn has_own_network(self) -> bool {
        self == Self::Sofaregistry
    }

    /// Describes what subscribers receive for a change.
    pub(crate) fn delivery(self) -> &'static str {
        match self {
            Self::Zookeeper => "notice, then a read",
            _ => "value",
        }
    }

    /// Describes how published values are stored.
    pub(crate) fn durability(self) -> &'static str {
        match self {
            Self::Rollcall
            | Self::Epoll
            | Self::Tls
            | Self::Other
            | Self::ForNacos
            | Self::ForWatchers
            | Self::ForDns => "journaled",
            Self::Unjournaled | Self::Rnacos | Self::Sofaregistry => "in memory",
            Self::Etcd | Self::Zookeeper => "durable",
            Self::RunningNacos => "unknown",
            _ => "not kept",
        }
    }
}
