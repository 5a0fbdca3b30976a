//! What tests share: the real binary as a process, the published clients as processes, raw clients, and a network that can be cut.
//!
//! The codecs here are written a second time on purpose: a test that used the server's own would agree with its mistakes.
#![forbid(unsafe_code)]

pub mod access;
pub mod browser;
pub mod client;
pub mod cluster;
pub mod container;
mod copied_root;
pub mod cpu;
pub mod drivers;
mod epoll_tier;
pub mod events;
pub mod frame;
pub mod heartbeats;
pub mod hessian;
pub mod http;
pub mod journal;
pub mod ledger;
pub mod messages;
pub mod neighbour;
pub mod network;
pub mod package;
pub mod program;
pub mod raw;
pub mod relay;
pub mod seccomp;
pub mod systemd;
pub mod text;
pub mod timing;
pub mod tls;
pub mod truth;
pub mod workload;

use std::time::{Duration, Instant};

pub use client::{Client, Seen};
pub use cluster::Cluster;
pub use drivers::{EVERY_CLIENT, EVERY_NACOS_CLIENT, ONE_OF_EACH, Published};
pub use ledger::{Ledger, Random, Witness};
pub use messages::{List, Registration, Zones};
pub use network::{Network, Weather};
pub use program::{Options, Rollcall};
pub use raw::{Acknowledge, RawClient};
pub use relay::Relay;
pub use text::Text;
pub use tls::{Certificates, Tunnel};

/// How long a test waits for what must come. A published client may take 10 s to come back after a restart, a node its share of the slots in half a
/// minute, and tests share few cores.
pub const PATIENCE: Duration = Duration::from_secs(150);

/// How long a test waits for a close or an exit that is due within seconds. Shorter than the default idle timeout, which would close any connection.
pub const HANG: Duration = Duration::from_secs(60);

/// Makes two tests of each scenario, on a node with one core and with two: messages take different paths.
#[macro_export]
macro_rules! on_one_and_two_cores {
    ($($(#[$doc:meta])* fn $name:ident($cores:ident: usize) $body:block)+) => {$(
        mod $name {
            use super::*;

            $(#[$doc])*
            fn scenario($cores: usize) $body

            #[test]
            fn on_one_core() {
                scenario(1);
            }

            #[test]
            fn on_two_cores() {
                scenario(2);
            }
        }
    )+};
}

/// Asks until the answer is yes. For what nobody announces, such as a page that shows a count; everything else is waited for.
pub fn eventually(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < deadline, "never so: {what}");
        // A pace, so that the question does not take the cores from whoever should make it true.
        std::thread::sleep(Duration::from_millis(20));
    }
}
