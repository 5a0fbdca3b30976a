//! Programs on tokio that follow one service, each by a client of its own.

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
use crate::scenarios::fanout::{Load, Round};

const SERVICE: &str = "com.example.Fanout";
/// Nobody waits longer for a change.
const PATIENCE: Duration = Duration::from_secs(10);

/// Within so many turns of their runtime, and one for each of them, clients have acknowledged.
const TURNS_TO_SETTLE: usize = 500;

/// A publisher, and its followers in one thread.
pub(super) struct Programs {
    target: Target,
    runtime: Runtime,
    publisher: Publisher,
    subscribers: Vec<Subscriber>,
    /// Asks whether the server is done with what came before.
    pings: TcpStream,
    changes: u64,
    /// How long half of the changes of a round took, and what was used.
    rounds: Vec<(f64, Window)>,
}

impl Programs {
    /// Lets them come, each with a connection of its own.
    pub(super) fn come(target: Target, count: usize) -> io::Result<Self> {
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
                timeout(PATIENCE, subscriber.next()).await?;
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

    /// Measures as many changes as a round of others has.
    pub(super) fn round(&mut self, load: &Load) -> io::Result<()> {
        // Warm caches and an awake CPU, as after the first of many changes.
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
        let Self {
            publisher,
            subscribers,
            ..
        } = self;
        publisher.announce([&text]).map_err(io::Error::other)?;
        let told = async {
            for subscriber in subscribers {
                while let Some(change) = subscriber.next().await
                    && !change.came.iter().any(|it| **it == *text)
                {}
            }
        };
        self.runtime
            .block_on(async { timeout(PATIENCE, told).await })?;
        let whole = published_at.elapsed();
        self.settle()?;
        Ok(whole)
    }

    fn settle(&mut self) -> io::Result<()> {
        // Clients acknowledge once all are told.
        self.runtime.block_on(async {
            for _ in 0..TURNS_TO_SETTLE + self.subscribers.len() {
                yield_now().await;
            }
        });
        let mut ping = Vec::new();
        wire::heartbeat(0, &mut ping);
        self.pings.write_all(&ping)?;
        let (mut answer, mut piece) = (Vec::new(), [0; 256]);
        while first_frame(&answer)?.is_none() {
            let len = self.pings.read(&mut piece)?;
            if len == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            answer.extend_from_slice(&piece[..len]);
        }
        Ok(())
    }

    /// Tells both, and how they compare. Where the programs set the pace, that is the result and no doubt.
    pub(super) fn tell(&self, raw: &[&Round], title: &str, report: &mut Report) {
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
