//! Starts third-party servers with the scripts in `bench/peers`. They run in the foreground, so the
//! process that is measured and killed is the server itself.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::harness::clients::Address;
use crate::harness::interrupt;
use crate::harness::kind::Kind;
use crate::harness::netns::{self, NetnsGuard};

/// The startup time limit. A JVM on a busy CPU needs most of it.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The interval between readiness probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// The time limit for one readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// SOFARegistry's address in its own network namespace, because it refuses loopback.
const NETNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);

/// A readiness probe: a request to a port, and a string that the response contains once the server
/// is ready.
#[derive(Clone, Copy)]
struct Probe {
    port: u16,
    request: &'static str,
    expected: &'static str,
}

/// Returns the installed version, or the reason the server is unavailable.
pub(crate) fn installed(kind: Kind) -> io::Result<Result<String, String>> {
    if !script(kind).exists() {
        return Ok(Err("only a source checkout can start it; use --target".to_owned()));
    }
    let output = Command::new(script(kind)).arg("check").output()?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    Ok(if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) })
}

/// A free address whose next port is free too. r-nacos serves HTTP there.
fn free_pair() -> io::Result<SocketAddr> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    for _ in 0..1_000 {
        let address = bind(0)?.local_addr()?;
        if address.port().checked_add(1).is_some_and(|next| bind(next).is_ok()) {
            return Ok(address);
        }
    }
    Err(io::Error::other("found no two adjacent free ports"))
}

/// Returns the command that starts a server, and the address it will listen on.
pub(crate) fn command(kind: Kind, folder: &Path) -> io::Result<(Command, SocketAddr)> {
    let address =
        if kind.has_own_network() { SocketAddr::from((NETNS_ADDRESS, 9600)) } else { free_pair()? };
    let mut command = Command::new(script(kind));
    command.args(["start", &address.port().to_string()]);
    command.arg(folder);
    let log = File::create(log(folder))?;
    command.stdout(log.try_clone()?).stderr(log);
    Ok((command, address))
}

/// Waits until the server is ready.
pub(crate) fn wait_until_ready(
    kind: Kind,
    process: &mut Child,
    socket: SocketAddr,
    folder: &Path,
) -> io::Result<Address> {
    let address =
        Address { socket, netns_pid: kind.has_own_network().then(|| process.id()), is_tls: false };
    let deadline = Instant::now() + START_TIMEOUT;
    let probes = probes(kind, socket.port());
    while !probes.iter().all(|probe| passes_probe(address, *probe)) {
        interrupt::check()?;
        if let Some(status) = process.try_wait()? {
            return Err(io::Error::other(format!("it ended with {status}: {}", last_line(folder))));
        }
        if Instant::now() > deadline {
            let last = last_line(folder);
            return Err(io::Error::other(format!("not ready within {START_TIMEOUT:?}: {last}")));
        }
        std::thread::sleep(PROBE_INTERVAL);
    }
    Ok(address)
}

fn script(kind: Kind) -> PathBuf {
    let name = format!("{}.sh", kind.name());
    Path::new(env!("CARGO_MANIFEST_DIR")).join("peers").join(name)
}

fn log(folder: &Path) -> PathBuf {
    folder.join("log")
}

fn last_line(folder: &Path) -> String {
    let log = fs::read_to_string(log(folder)).unwrap_or_default();
    let last = log.lines().rfind(|line| !line.trim().is_empty());
    last.unwrap_or("it said nothing").to_owned()
}

fn probes(kind: Kind, port: u16) -> Vec<Probe> {
    const HEALTH: &str = "GET /health/check HTTP/1.0\r\n\r\n";
    let probe = |port, request, expected| Probe { port, request, expected };
    match kind {
        Kind::Redis => vec![probe(port, "PING\r\n", "+PONG")],
        Kind::Nats => vec![probe(port, "", "INFO ")],
        // An HTTP/2 server responds to the client's preface and settings with its own SETTINGS
        // frame.
        Kind::Rnacos => {
            vec![probe(port, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", "\x04")]
        }
        Kind::Zookeeper => vec![probe(port, "srvr", "Mode: standalone")],
        Kind::Etcd => vec![probe(port, "GET /health HTTP/1.0\r\n\r\n", r#""health":"true""#)],
        Kind::Sofaregistry => vec![
            probe(9615, HEALTH, " 200 "),
            probe(9622, HEALTH, " 200 "),
            probe(9603, HEALTH, " 200 "),
            // The server list fills about a second later.
            probe(9603, "GET /api/servers/query HTTP/1.0\r\n\r\n", "10.99.0.1:9600"),
        ],
        _ => Vec::new(),
    }
}

fn passes_probe(address: Address, probe: Probe) -> bool {
    let attempt = || -> io::Result<bool> {
        if address.netns_pid.is_some_and(netns::is_shared_with) {
            return Ok(false);
        }
        let _netns = address.netns_pid.map(NetnsGuard::enter).transpose()?;
        let socket = SocketAddr::new(address.socket.ip(), probe.port);
        let mut stream = TcpStream::connect_timeout(&socket, PROBE_TIMEOUT)?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        stream.write_all(probe.request.as_bytes())?;
        let mut response = Vec::new();
        let mut part = [0; 4096];
        loop {
            let len = stream.read(&mut part)?;
            response.extend_from_slice(&part[..len]);
            if String::from_utf8_lossy(&response).contains(probe.expected) {
                return Ok(true);
            }
            if len == 0 {
                return Ok(false);
            }
        }
    };
    // Any error means that the server is not ready yet.
    attempt().unwrap_or(false)
}
