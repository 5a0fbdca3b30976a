//! The `dns` scenario: closed-loop queries for one service, compared with a UDP echo server.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rollcall_io::executor::WakeHandle;
use rollcall_io::sockets::udp_server::UdpServer;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde_json::json;

use crate::args::Dns;
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::meter::{self, Meter, Window};
use crate::harness::options::CommonOptions;
use crate::harness::progress::Progress;
use crate::harness::target::Target;
use crate::report::{Plot, Report, median, rounded};

/// The title of this scenario's table.
const TITLE: &str = "dns: questions for one service";
/// A DNS query for the service, without the leading id.
const QUESTION: &[u8] =
    b"\x01\0\0\x01\0\0\0\0\0\0\x03com\x07example\x04Echo\x08rollcall\0\0\x01\0\x01";
const SERVICE: &str = "com.example.Echo";
/// The time after which a datagram counts as lost.
const TIMEOUT: Timespec = Timespec { tv_sec: 2, tv_nsec: 0 };

/// One server with its client.
struct DnsBench {
    target: Target,
    socket: UdpSocket,
    batcher: UdpServer,
    sent_at: Vec<Instant>,
    rounds: Vec<DnsRound>,
}

struct DnsRound {
    answered: usize,
    window: Window,
    micros: Histogram<u64>,
}

/// Measures both servers in alternating rounds.
pub(crate) fn run(
    common: &CommonOptions,
    options: &Dns,
    layout: CpuLayout,
    report: &mut Report,
) -> io::Result<()> {
    for &outstanding in &options.outstanding {
        let kinds = [Kind::ForDns, Kind::Echo].into_iter();
        let benches = kinds.map(|kind| {
            let target = Target::start(kind, layout, common.cores)?;
            if kind == Kind::ForDns {
                publish(&target, options.providers)?;
            }
            DnsBench::new(target, outstanding)
        });
        let mut benches: Vec<_> = benches.collect::<io::Result<_>>()?;
        let progress = Progress::new("questions", common.rounds * benches.len());
        for round in 0..common.rounds {
            for bench in &mut benches {
                progress.begin(format_args!("round {}, {}", round + 1, bench.target.name));
                bench.round(Duration::from_millis(options.round_ms))?;
                progress.step();
            }
        }
        for bench in &benches {
            bench.write_row(&benches[0], outstanding, report);
        }
        draw(&benches, outstanding, report);
    }
    Ok(())
}

fn draw(benches: &[DnsBench], outstanding: usize, report: &mut Report) {
    let times: Vec<_> = benches.iter().map(DnsBench::times).collect();
    let names = benches.iter().map(|bench| bench.target.name.as_str());
    let title = format!("Time to the answer, {outstanding} under way");
    report.plot(TITLE, Plot::distribution(title, "ms", names.zip(&times)));
}

/// Registers the providers with a TTL that outlasts the run.
fn publish(target: &Target, providers: u8) -> io::Result<()> {
    let address = target.address_of_nacos_http()?.socket;
    for provider in 1..=providers {
        let mut stream = TcpStream::connect(address)?;
        write!(
            stream,
            "PUT /v1/services/{SERVICE}/10.0.0.{provider}:80?ttl=3600 HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
        )?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        if !answer.starts_with("HTTP/1.1 200") {
            return Err(io::Error::other(format!("not published: {answer}")));
        }
    }
    Ok(())
}

impl DnsBench {
    /// Connects and runs one warm-up query per id.
    fn new(target: Target, outstanding: usize) -> io::Result<Self> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(target.address.socket)?;
        let mut bench = Self {
            target,
            batcher: UdpServer::new(vec![socket.try_clone()?], &WakeHandle::new()?)?,
            socket,
            sent_at: vec![Instant::now(); outstanding],
            rounds: Vec::new(),
        };
        bench.round(Duration::ZERO)?;
        bench.rounds.clear();
        Ok(bench)
    }

    /// Sends queries for `length`, then waits for the remaining responses.
    fn round(&mut self, length: Duration) -> io::Result<()> {
        let (meter, start) = (Meter::start(&self.target), Instant::now());
        let mut micros = Histogram::new(3).expect("a valid precision");
        let (mut answered, mut in_flight) = (0, self.sent_at.len());
        for (number, sent_at) in self.sent_at.iter_mut().enumerate() {
            *sent_at = Instant::now();
            self.socket.send(&question(number))?;
        }
        while in_flight > 0 {
            let now = Instant::now();
            let is_running = now.duration_since(start) < length;
            let sent_at = &mut self.sent_at;
            let count = self.batcher.serve(|_, answer, out| {
                let number = answer.first_chunk().map(|number| u16::from_be_bytes(*number));
                let number = usize::from(number.unwrap_or_default());
                let Some(sent_at) = sent_at.get_mut(number) else {
                    return;
                };
                micros.saturating_record(sent_at.elapsed().as_micros() as u64);
                answered += 1;
                if is_running {
                    *sent_at = now;
                    out.extend(question(number));
                } else {
                    in_flight -= 1;
                }
            });
            let mut waiting = [PollFd::new(&self.socket, PollFlags::IN)];
            if count == 0 && poll(&mut waiting, Some(&TIMEOUT))? == 0 {
                let name = &self.target.name;
                let lost = format!("{name}: {in_flight} questions were never answered");
                return Err(io::Error::other(lost));
            }
        }
        self.rounds.push(DnsRound { answered, window: meter.stop(), micros });
        Ok(())
    }

    /// The latencies of all rounds, in nanoseconds.
    fn times(&self) -> Histogram<u64> {
        let mut all = Histogram::new(3).expect("a valid precision");
        let rounds = self.rounds.iter();
        for micros in rounds.flat_map(|round| round.micros.iter_recorded()) {
            let nanos = micros.value_iterated_to() * 1_000;
            all.record_n(nanos, micros.count_at_value()).expect("it grows");
        }
        all
    }

    fn write_row(&self, first: &Self, outstanding: usize, report: &mut Report) {
        let rounds = &self.rounds;
        let quantile = |at: f64| {
            let each = rounds.iter();
            median(each.map(|round| round.micros.value_at_quantile(at) as f64))
        };
        let pairs = first.rounds.iter().zip(rounds);
        let ratios = pairs.map(|(ours, theirs)| ours.per_second() / theirs.per_second());
        let is_first = std::ptr::eq(self, first);
        let each = |round: &DnsRound| round.window.server_us_each(round.answered);
        let server_us = median(rounds.iter().map(|it| each(it).unwrap_or(f64::NAN)));
        report.row(
            TITLE,
            json!({
                "outstanding": outstanding,
                "server": self.target.name,
                "per_second": median(rounds.iter().map(DnsRound::per_second)).round(),
                "p50_us": quantile(0.5),
                "p99_us": quantile(0.99),
                "server_us": rounded(server_us),
                "rate_ratio": (!is_first).then(|| rounded(median(ratios))),
            }),
        );
        let windows: Vec<_> = rounds.iter().map(|round| round.window).collect();
        meter::check_bottleneck("questions", &self.target.name, &windows, report);
    }
}

impl DnsRound {
    fn per_second(&self) -> f64 {
        self.answered as f64 / self.window.wall.as_secs_f64()
    }
}

fn question(number: usize) -> Vec<u8> {
    let number = u16::try_from(number).expect("fewer are under way");
    [&number.to_be_bytes(), QUESTION].concat()
}
