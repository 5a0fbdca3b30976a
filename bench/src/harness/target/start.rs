//! Parses the startup log of Rollcall and the baseline servers.

use std::io::{self, BufRead};
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use serde_json::Value as Json;

use super::START_TIMEOUT;
use crate::harness::clients::Address;

/// What the log reports about a server's startup.
#[derive(Clone, Debug, Default)]
pub(crate) struct Startup {
    bolt: Option<SocketAddr>,
    /// The Nacos listeners: HTTP first, then gRPC.
    nacos: Vec<SocketAddr>,
    dns: Option<SocketAddr>,
    /// The HTTP address that serves metrics.
    pub(super) http: Option<SocketAddr>,
    /// The time from exec until the `ready` message.
    pub(crate) took: Duration,
    /// The journal replay of each core.
    pub(crate) replayed: Vec<Replayed>,
}

/// The result of one core's journal replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Replayed {
    /// The number of publishers replayed.
    pub(crate) publishers: u64,
    /// The duration of the replay.
    pub(crate) took: Duration,
}

/// A server log being read in the background. Reading continues after startup, so the server never
/// blocks on a full pipe.
#[derive(Debug)]
pub(super) struct StartupLog(Receiver<io::Result<Startup>>);

/// Starts a thread that reads a server's log.
pub(super) fn read_log(lines: impl BufRead + Send + 'static, executed: Instant) -> StartupLog {
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut start = Startup::default();
        let mut last = String::new();
        for line in lines.lines().map_while(Result::ok) {
            start.parse_line(&line);
            if line.contains("\"ready\"") {
                start.took = executed.elapsed();
                let _ = sender.send(Ok(start.clone()));
            }
            if line.contains("\"ERROR\"") {
                eprintln!("server: {line}");
            }
            last = line;
        }
        // The receiver is gone if the server became ready earlier.
        let _ = sender.send(Err(io::Error::other(last)));
    });
    StartupLog(receiver)
}

impl StartupLog {
    /// Waits until the server is ready.
    pub(super) fn ready(self) -> io::Result<Startup> {
        let late = |_| io::Error::other(format!("not ready within {START_TIMEOUT:?}"));
        self.0.recv_timeout(START_TIMEOUT).map_err(late)?
    }
}

impl Startup {
    /// Returns the Bolt address.
    pub(super) fn address(&self) -> io::Result<Address> {
        let bolt = self.bolt.map(Address::from);
        bolt.ok_or_else(|| io::Error::other("no Bolt address in its log"))
    }

    /// Returns the Nacos gRPC address.
    pub(super) fn nacos_address(&self) -> io::Result<Address> {
        let grpc = self.nacos.last().copied().map(Address::from);
        grpc.ok_or_else(|| io::Error::other("no address for Nacos clients in its log"))
    }

    /// Returns the address of the client HTTP API.
    pub(super) fn http_api_address(&self) -> io::Result<Address> {
        let http = self.nacos.first().copied().map(Address::from);
        http.ok_or_else(|| io::Error::other("no address for plain HTTP in its log"))
    }

    pub(super) fn dns_address(&self) -> io::Result<Address> {
        let dns = self.dns.map(Address::from);
        dns.ok_or_else(|| io::Error::other("no address for questions in its log"))
    }

    /// Returns the Nacos HTTP port.
    pub(super) fn nacos_http(&self) -> Option<u16> {
        Some(self.nacos.first()?.port())
    }

    fn parse_line(&mut self, line: &str) {
        let Ok(line) = serde_json::from_str::<Json>(line) else {
            return;
        };
        let fields = line.get("fields").unwrap_or(&line);
        let text = |name| fields.get(name).and_then(Json::as_str);
        // The log writes 128-bit numbers as strings.
        let number = |name| {
            let value = fields.get(name)?;
            value.as_u64().or_else(|| value.as_str()?.parse().ok())
        };
        let address = || text("address")?.parse().ok();
        match text("protocol") {
            Some("bolt") => self.bolt = address().or(self.bolt),
            Some("http") => self.http = address().or(self.http),
            Some("nacos") => self.nacos.extend(address()),
            Some("dns") => self.dns = address(),
            _ => {}
        }
        let is_replay = text("message").is_some_and(|message| message.starts_with("replayed"));
        if let (true, Some(publishers), Some(ms)) = (is_replay, number("publishers"), number("ms"))
        {
            self.replayed.push(Replayed { publishers, took: Duration::from_millis(ms) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_startup_log_gives_addresses_and_replay_results() {
        let log = br#"{"level":"INFO","message":"replayed the journal; waiting for publishers to reconnect","core":0,"publishers":7,"ms":"3"}
{"level":"INFO","message":"listening","protocol":"bolt","address":"127.0.0.1:9600"}
{"level":"INFO","message":"ready"}
"#;

        let start = read_log(&log[..], Instant::now()).ready().expect("it is ready");

        let found = Replayed { publishers: 7, took: Duration::from_millis(3) };
        assert_eq!(start.replayed, [found]);
        assert_eq!(start.bolt, Some(SocketAddr::from(([127, 0, 0, 1], 9600))));
        assert_eq!(start.http, None);
    }

    #[test]
    fn a_server_that_ends_before_it_is_ready_is_quoted() {
        let log = read_log(&b"no such file\n"[..], Instant::now());

        let error = log.ready().expect_err("never ready");

        assert_eq!(error.to_string(), "no such file");
    }
}
