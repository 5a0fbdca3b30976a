//! Subscribers of one service that use `rollcall-client` on tokio, each with its own client.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use rollcall_client::Settings;
use rollcall_client::tokio::{Client, Publisher, Subscriber};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::harness::clients::first_frame;
use crate::harness::meter::{Meter, Window};
use crate::harness::target::Target;
use crate::harness::wire;
use crate::report::{Report, median, ms, rounded};
use crate::scenarios::fanout::{FanoutLoad, FanoutRound};

const SERVICE: &str = "com.example.Fanout";
/// The time limit for a change.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runtime yields, plus one per subscriber, after which all clients have sent their
/// acknowledgement.
const YIELDS_TO_SETTLE: usize = 500;

/// A publisher and its subscribers, on one thread.
pub(super) struct RustClients {
    target: Target,
    runtime: Runtime,
    publisher: Publisher,
    subscribers: Vec<Subscriber>,
    /// A connection for pings, which show that the server has processed earlier input.
    pings: TcpStream,
    changes: u64,
    /// The median latency in milliseconds and the CPU usage of each round.
    rounds: Vec<(f64, Window)>,
}

impl RustClients {
    /// Connects the clients, each with its own connection.
    pub(super) fn connect(target: Target, count: usize) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let server = target.address.socket.to_string();
        let (publisher, subscribers) = runtime.block_on(async {
            let connect = || Client::connect(Settings::servers([&server]));
            let publisher = connect().map_err(io::Error::other)?;
            let publisher = publisher.publish(SERVICE, ["first"]).await;
            let publisher = publisher.map_err(io::Error::other)?;
            let mut subscribers = Vec::with_capacity(count);
            for _ in 0..count {
                let subscriber = connect().and_then(|client| client.subscribe(SERVICE));
                let mut subscriber = subscriber.map_err(io::Error::other)?;
                timeout(TIMEOUT, subscriber.next()).await?;
                subscribers.push(subscriber);
            }
            Ok::<_, io::Error>((publisher, subscribers))
        })?;
        Ok(Self {
            pings: TcpStream::connect(target.address.socket)?,
            target,
            runtime,
            publisher,
            subscribers,
            changes: 0,
            rounds: Vec::new(),
        })
    }

    /// Measures one round with as many changes as the raw clients get.
    pub(super) fn round(&mut self, load: &FanoutLoad) -> io::Result<()> {
        // Warm up the caches and wake the CPU.
        self.change(load.payload)?;
        let meter = Meter::start(&self.target);
        let changes = (0..load.length.changes()).map(|_| self.change(load.payload));
        let times = changes.collect::<io::Result<Vec<_>>>()?;
        let p50_ms = median(times.into_iter().map(ms));
        self.rounds.push((p50_ms, meter.stop()));
        Ok(())
    }

    fn change(&mut self, payload: usize) -> io::Result<Duration> {
        self.changes += 1;
        let text = wire::text(self.changes, payload);
        let published_at = Instant::now();
        let Self { publisher, subscribers, .. } = self;
        publisher.announce([&text]).map_err(io::Error::other)?;
        let delivered = async {
            for subscriber in subscribers {
                while let Some(change) = subscriber.next().await
                    && !change.came.iter().any(|it| **it == *text)
                {}
            }
        };
        self.runtime.block_on(async { timeout(TIMEOUT, delivered).await })?;
        let latency = published_at.elapsed();
        self.settle()?;
        Ok(latency)
    }

    fn settle(&mut self) -> io::Result<()> {
        // Clients send their acknowledgements after all subscribers are notified.
        self.runtime.block_on(async {
            for _ in 0..YIELDS_TO_SETTLE + self.subscribers.len() {
                yield_now().await;
            }
        });
        let mut ping = Vec::new();
        wire::heartbeat(0, &mut ping);
        self.pings.write_all(&ping)?;
        let (mut response, mut buffer) = (Vec::new(), [0; 256]);
        while first_frame(&response)?.is_none() {
            let len = self.pings.read(&mut buffer)?;
            if len == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            response.extend_from_slice(&buffer[..len]);
        }
        Ok(())
    }

    /// Reports both kinds of client and their ratio. The clients are what is measured here, so a
    /// client bottleneck is not a doubt.
    pub(super) fn write_row(&self, raw: &[&FanoutRound], title: &str, report: &mut Report) {
        let pairs = self.rounds.iter().zip(raw);
        let ratios = pairs.map(|((p50_ms, _), raw)| p50_ms / raw.p50_ms());
        let windows: Vec<_> = self.rounds.iter().map(|(_, window)| *window).collect();
        report.row(
            title,
            json!({
                "subscribers": self.subscribers.len(),
                "server": self.target.name,
                "raw_p50_ms": rounded(median(raw.iter().map(|round| round.p50_ms()))),
                "p50_ms": rounded(median(self.rounds.iter().map(|(p50_ms, _)| *p50_ms))),
                "by_raw": rounded(median(ratios)),
                "client_busy": rounded(median(windows.iter().map(Window::client_busy))),
            }),
        );
    }
}
