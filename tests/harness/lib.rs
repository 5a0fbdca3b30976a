//! The shared test harness: the real binary and third-party clients as processes, raw clients, and
//! a network with fault injection.
//!
//! The codecs here are deliberately independent of the server's. A test that used the server's
//! codecs would share their bugs.
#![forbid(unsafe_code)]

pub mod access;
pub mod addresses;
mod binaries;
pub mod browser;
pub mod bystander;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod cluster_checks;
pub mod config_store;
pub mod container;
mod context;
pub mod cpu;
pub mod cpu_quota;
pub mod dns;
pub mod drivers;
mod epoll_tier;
pub mod events;
pub mod frame;
pub mod grpc;
pub mod health;
pub mod heartbeats;
pub mod hessian;
pub mod http;
pub mod journal;
pub mod ledger;
pub mod local_token;
pub mod manual;
pub mod messages;
pub mod network;
mod overlay_root;
pub mod package;
pub mod preload;
pub mod previous_release;
pub mod program;
pub mod raw;
pub mod recordings;
pub mod relay;
pub mod releases;
pub mod seccomp;
pub mod secrets;
pub mod stall;
pub mod systemd;
pub mod text;
pub mod timing;
pub mod tls;
mod waiting;
pub mod workload;

use std::time::Duration;

pub use cli::Cli;
pub use client::{ObservedList, SimClient};
pub use cluster::Cluster;
pub use drivers::{ClientKind, EVERY_CLIENT, EVERY_NACOS_CLIENT, ONE_OF_EACH};
pub use ledger::{Ledger, Random, SubscriberChecker};
pub use messages::{List, Registration, Zones};
pub use network::{Network, PacketFaults};
pub use program::{Options, Rollcall};
pub use raw::{Acknowledge, RawClient};
pub use relay::Relay;
pub use text::Text;
pub use tls::{Certificates, Tunnel};
pub use waiting::{eventually, wait_for};

/// How long a test waits for an expected event. A third-party client may take 10 s to reconnect
/// after a restart, a node may take 30 s to get its share of the slots, and tests share a few
/// cores.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(150);

/// How long a test waits for a close or an exit that is due within seconds. Shorter than the default idle timeout, which would close any connection.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Generates two tests from a function that takes the number of cores, because messages take
/// different paths with one core and with two.
#[macro_export]
macro_rules! on_one_and_two_cores {
    ($scenario:ident) => {
        mod $scenario {
            #[test]
            fn on_one_core() {
                super::$scenario(1);
            }

            #[test]
            fn on_two_cores() {
                super::$scenario(2);
            }
        }
    };
}
