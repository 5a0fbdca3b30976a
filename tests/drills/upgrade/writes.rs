//! Measures for how long no node takes a write.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rollcall_tests::{Rollcall, http};

const INTERVAL: Duration = Duration::from_millis(100);
/// The request timeout of the Java SDK.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Each kind of write, and its target up to a number that changes.
const WRITES: [(&str, &str); 2] = [
    ("registrations", "/nacos/v1/ns/instance?serviceName=written&ip=127.3.0.2&port=80&weight="),
    ("config writes", "/nacos/v1/cs/configs?dataId=written&group=DEFAULT_GROUP&content="),
];

/// One writer of each kind, which tries the nodes in turn.
pub(super) struct WriteCheck {
    running: Arc<()>,
    writers: [(&'static str, JoinHandle<Duration>); 2],
}

impl WriteCheck {
    pub(super) fn start(nodes: &[Rollcall]) -> Self {
        let running = Arc::new(());
        let writers = WRITES.map(|(kind, target)| {
            let (servers, observed) =
                (Vec::from_iter(nodes.iter().map(Rollcall::nacos)), Arc::downgrade(&running));
            (kind, thread::spawn(move || write(&servers, target, || observed.strong_count() > 0)))
        });
        Self { running, writers }
    }

    /// Stops the writers, and returns the longest time without a successful write of each kind.
    pub(super) fn finish(self) -> [(&'static str, Duration); 2] {
        drop(self.running);
        self.writers.map(|(kind, writer)| (kind, writer.join().expect("the writer does not panic")))
    }
}

fn write(servers: &[SocketAddr], target: &str, is_running: impl Fn() -> bool) -> Duration {
    let (mut written_at, mut longest) = (Instant::now(), Duration::ZERO);
    for (&server, number) in servers.iter().cycle().zip(1..).take_while(|_| is_running()) {
        let reply = http::try_request(server, "POST", &format!("{target}{number}"), TIMEOUT);
        longest = longest.max(written_at.elapsed());
        if reply.is_some_and(|reply| reply.status == 200) {
            written_at = Instant::now();
        }
        thread::sleep(INTERVAL);
    }
    longest
}
