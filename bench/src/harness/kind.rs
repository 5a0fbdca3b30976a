//! The servers that the benchmark can start, and what each of them supports.

use clap::ValueEnum;

/// What can be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// The product.
    Rollcall,
    /// The product without its journal: what the journal costs.
    #[value(name = "rollcall-unjournaled")]
    Unjournaled,
    /// The product on its epoll fallback runtime.
    #[value(name = "rollcall-epoll")]
    Epoll,
    /// Another build of the product, `ROLLCALL_OTHER`: what a change of it did.
    Other,
    /// The product, spoken to with TLS.
    #[value(name = "rollcall-tls")]
    Sealed,
    /// The product, spoken to by Nacos clients.
    #[value(name = "rollcall-nacos")]
    ForNacos,
    /// The product, followed over plain HTTP.
    #[value(name = "rollcall-sse")]
    ForWatchers,
    /// The product, asked by DNS.
    #[value(name = "rollcall-dns")]
    ForDns,
    /// Sends datagrams back as they came, in the batches of the product: only what the kernel must do for an answer.
    Echo,
    /// Only what the kernel must do for a fan-out: batched sends of a ready frame.
    Floor,
    /// The same, and reading the acknowledgements that this protocol's clients send.
    #[value(name = "floor+acks")]
    FloorAcks,
    /// Decodes the frame of a registration and answers it, nothing else.
    Toy,
    /// Redis, publish and subscribe.
    Redis,
    /// NATS.
    Nats,
    /// etcd, one member, through its JSON gateway.
    Etcd,
    /// ZooKeeper, one server.
    Zookeeper,
    /// r-nacos, one node, by the gRPC protocol of Nacos.
    Rnacos,
    /// SOFARegistry, whose protocol is ours.
    Sofaregistry,
}

impl Kind {
    /// Its name on the command line and in tables.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Rollcall => "rollcall",
            Self::Unjournaled => "rollcall-unjournaled",
            Self::Epoll => "rollcall-epoll",
            Self::Other => "other",
            Self::Sealed => "rollcall-tls",
            Self::ForNacos => "rollcall-nacos",
            Self::ForWatchers => "rollcall-sse",
            Self::ForDns => "rollcall-dns",
            Self::Echo => "echo",
            Self::Floor => "floor",
            Self::FloorAcks => "floor+acks",
            Self::Toy => "toy",
            Self::Redis => "redis",
            Self::Nats => "nats",
            Self::Etcd => "etcd",
            Self::Zookeeper => "zookeeper",
            Self::Rnacos => "rnacos",
            Self::Sofaregistry => "sofaregistry",
        }
    }

    /// Whether others made it: `bench/peers` installs and starts it.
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

    /// Whether its clients speak the protocol of Rollcall, so that every scenario can measure it.
    pub(crate) fn speaks_bolt(self) -> bool {
        let is_asked_otherwise = matches!(
            self,
            Self::ForNacos | Self::ForWatchers | Self::ForDns | Self::Echo
        );
        !self.is_peer() && !is_asked_otherwise || self == Self::Sofaregistry
    }

    /// Whether its clients acknowledge pushes.
    pub(crate) fn is_acknowledged(self) -> bool {
        self != Self::Floor
    }

    /// Whether its pushes name the subscriber they are for; a yardstick sends one frame to all.
    pub(crate) fn names_subscribers(self) -> bool {
        matches!(
            self,
            Self::Rollcall
                | Self::Epoll
                | Self::Sealed
                | Self::Unjournaled
                | Self::Other
                | Self::Sofaregistry
        )
    }

    /// Whether the protocol, as it serves it, leaves open what Rollcall promises: that no registration is refused, that every later list has
    /// one that was answered, and that no push repeats what the last one showed.
    pub(crate) fn promises_less(self) -> bool {
        self == Self::Sofaregistry
    }

    /// Whether it refuses loopback and so runs in a network of its own.
    pub(crate) fn has_own_network(self) -> bool {
        self == Self::Sofaregistry
    }

    /// What a change brings its subscribers.
    pub(crate) fn delivers(self) -> &'static str {
        match self {
            Self::Zookeeper => "notice, then a read",
            _ => "value",
        }
    }

    /// What becomes of a value that was published.
    pub(crate) fn keeps(self) -> &'static str {
        match self {
            Self::Rollcall
            | Self::Epoll
            | Self::Sealed
            | Self::Other
            | Self::ForNacos
            | Self::ForWatchers
            | Self::ForDns => "journaled",
            Self::Unjournaled | Self::Rnacos | Self::Sofaregistry => "in memory",
            Self::Etcd | Self::Zookeeper => "durable",
            _ => "not kept",
        }
    }
}
