//! Tests of the connection table over real sockets. Each runs on both transports.

mod ends;
mod flow;
mod limits;
mod server;
mod stall;
mod tls;

/// Makes two tests of each function: over the ring and over plain sockets. An attribute applies to the second.
macro_rules! over_both_transports {
    ($($(#[$plain:meta])* $name:ident),* $(,)?) => {
        mod ring {
            $(
                #[test]
                #[ignore = "process tier: needs io_uring"]
                fn $name() { super::$name(rollcall_io::net::TransportKind::Ring); }
            )*
        }
        mod plain {
            $(
                #[test]
                $(#[$plain])*
                fn $name() { super::$name(rollcall_io::net::TransportKind::Plain); }
            )*
        }
    };
}
pub(crate) use over_both_transports;
