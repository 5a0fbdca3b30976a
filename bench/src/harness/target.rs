//! The server under test: a child process, or a server that is already running.

mod metrics;
mod start;

use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use tempfile::TempDir;

use crate::harness::clients::Address;
use crate::harness::endpoint::BOLT_PORT;
use crate::harness::host::CpuLayout;
use crate::harness::kind::Kind;
use crate::harness::options::CommonOptions;
use crate::harness::peer_server;
use crate::harness::{process, wire};

pub(crate) use metrics::Metrics;
pub(crate) use start::Startup;

/// The time limit for a server to log that it is ready.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The registration memory limit. It fits all of `capacity`, which exceeds a node's default limit on a
/// host that is just large enough.
const REGISTERED_BYTES_MAX: u64 = 14 << 30;
/// The variables for the listeners that can be turned off.
pub(crate) const OPTIONAL_PORTS: [&str; 3] =
    ["ROLLCALL__NACOS__GRPC", "ROLLCALL__NACOS__HTTP", "ROLLCALL__DNS__LISTEN"];
/// The read buffer size for HTTP responses.
const READ_BYTES: usize = 64 << 10;

/// A server to measure. If this program started it, it is killed on drop.
#[derive(Debug)]
pub(crate) struct Target {
    /// The kind of server.
    pub(crate) kind: Kind,
    /// Its name in tables.
    pub(crate) name: String,
    /// Where its clients connect.
    pub(crate) address: Address,
    /// The HTTP address that serves metrics, if any.
    http: Option<SocketAddr>,
    /// The Nacos HTTP port, if any.
    nacos_http: Option<u16>,
    process: Option<ChildProcess>,
    data_dir: Option<TempDir>,
}

/// How a cluster node is started.
#[derive(Debug)]
pub(crate) struct LaunchSettings {
    /// Its command-line arguments.
    pub(crate) flags: Vec<String>,
    /// Environment variables to set, or with `None` to remove.
    pub(crate) variables: Vec<(&'static str, Option<String>)>,
}

impl Target {
    /// Returns the server under test, followed by the servers to compare it with.
    pub(crate) fn all(common: &CommonOptions, layout: CpuLayout) -> io::Result<Vec<Self>> {
        let first = Self::first(common, layout)?;
        let others = common.vs.iter().map(|&kind| Self::start(kind, layout, common.cores));
        std::iter::once(Ok(first)).chain(others).collect()
    }

    /// Returns the server under test.
    pub(crate) fn first(common: &CommonOptions, layout: CpuLayout) -> io::Result<Self> {
        match common.target.first() {
            Some(endpoint) => {
                wire::enter_new_namespace();
                Ok(Self::running(common.spawn, endpoint.socket(BOLT_PORT)))
            }
            None => Self::start(common.spawn, layout, common.cores),
        }
    }

    /// Wraps a server that is already running and is not pinned to a CPU.
    pub(crate) fn running(kind: Kind, address: SocketAddr) -> Self {
        Self {
            kind,
            name: kind.name().to_owned(),
            address: address.into(),
            http: None,
            nacos_http: None,
            process: None,
            data_dir: None,
        }
    }

    /// Wraps a running Nacos server, given its gRPC address and its HTTP port.
    pub(crate) fn running_nacos(grpc: SocketAddr, http_port: u16) -> Self {
        Self { nacos_http: Some(http_port), ..Self::running(Kind::RunningNacos, grpc) }
    }

    /// Starts a server on its CPU and waits until it is ready.
    pub(crate) fn start(kind: Kind, layout: CpuLayout, cores: usize) -> io::Result<Self> {
        let data = data_directory()?;
        let not_started = |error| not_started(kind, &error);
        let (process, address, http, nacos_http) = if kind.is_peer() {
            let (process, address) = start_peer(kind, layout, &data).map_err(not_started)?;
            // The r-nacos script puts HTTP on the next port.
            let nacos_http = address.socket.port().checked_add(1);
            (process, address, None, nacos_http)
        } else {
            let (process, start) =
                start_local_build(kind, layout, cores, &data).map_err(not_started)?;
            let address = match kind {
                Kind::ForNacos => start.nacos_address()?,
                Kind::ForWatchers => start.http_api_address()?,
                Kind::ForDns | Kind::Echo => start.dns_address()?,
                Kind::Tls => Address { is_tls: true, ..start.address()? },
                _ => start.address()?,
            };
            (process, address, start.http, start.nacos_http())
        };
        Ok(Self {
            kind,
            name: kind.name().to_owned(),
            address,
            http,
            nacos_http,
            process: Some(process),
            data_dir: Some(data),
        })
    }

    /// Returns the address of the Nacos HTTP API.
    pub(crate) fn address_of_nacos_http(&self) -> io::Result<Address> {
        let none = || io::Error::other(format!("{} serves no such clients", self.name));
        let port = self.nacos_http.ok_or_else(none)?;
        Ok(SocketAddr::new(self.address.socket.ip(), port).into())
    }

    /// Starts a cluster node from this build or the other one. Does not wait, because a node
    /// becomes ready only together with its peers.
    pub(crate) fn launch(
        kind: Kind,
        name: &str,
        address: Address,
        settings: &LaunchSettings,
        layout: CpuLayout,
    ) -> io::Result<Starting> {
        let binary = match kind {
            Kind::Other => other_binary()?,
            _ => binary()?,
        };
        let mut command = without_nacos(Command::new(binary));
        if kind == Kind::ForNacos {
            command.env_remove("ROLLCALL__NACOS__GRPC");
        }
        for (name, value) in &settings.variables {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.args(&settings.flags).args(["--log-format", "json"]);
        let (process, log) = execute(command, layout)?;
        Ok(Starting { name: name.to_owned(), address, process, log })
    }

    /// Kills the server with SIGKILL and restarts it on the same data directory.
    pub(crate) fn crash(&mut self, layout: CpuLayout, cores: usize) -> io::Result<Startup> {
        self.process = None;
        let data = self.data_dir.as_ref().expect("it was started here");
        let (process, start) = start_local_build(self.kind, layout, cores, data)
            .map_err(|error| not_started(self.kind, &error))?;
        self.process = Some(process);
        self.address = start.address()?;
        self.http = start.http;
        Ok(start)
    }

    /// Sends SIGKILL without waiting.
    pub(crate) fn kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends SIGTERM without waiting.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    fn signal(&self, signal: Signal) {
        let id = self.pid().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(id) = id {
            // The process may have exited already.
            let _ = kill_process(id, signal);
        }
    }

    /// Returns the data directory.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        Some(self.data_dir.as_ref()?.path())
    }

    /// Returns the process id, if this program started the server.
    pub(crate) fn pid(&self) -> Option<u32> {
        Some(self.process.as_ref()?.0.id())
    }

    /// Returns the CPU time used so far, if this program started the server.
    pub(crate) fn cpu_time(&self) -> Option<Duration> {
        Some(process::cpu_time(self.pid()?))
    }

    /// Sends a GET request and returns the response body, regardless of the status.
    pub(crate) fn get(&self, path: &str) -> io::Result<String> {
        let no_port = || io::Error::other(format!("{} has no HTTP port", self.name));
        get(self.http.ok_or_else(no_port)?, path)
    }

    /// Reads all metrics.
    pub(crate) fn metrics(&self) -> io::Result<Metrics> {
        self.get("/metrics").map(Metrics::new)
    }

    /// Reads one metric, which must exist.
    pub(crate) fn metric(&self, name: &str) -> io::Result<u64> {
        let sample = self.metrics()?.sum(name, &[]).map(|value| value as u64);
        sample.ok_or_else(|| io::Error::other(format!("{} does not count {name}", self.name)))
    }

    /// Sends a raw HTTP request to the data port and reads the whole response. Returns its size and
    /// the time to the first byte. Fails with `Interrupted` as soon as `is_over` is set.
    pub(crate) fn query(
        &self,
        request: &[u8],
        is_over: &AtomicBool,
    ) -> io::Result<(usize, Duration)> {
        let no_port = || io::Error::other(format!("{} answers no questions", self.name));
        let mut stream = TcpStream::connect(self.http.ok_or_else(no_port)?)?;
        stream.set_read_timeout(Some(START_TIMEOUT))?;
        let sent_at = Instant::now();
        stream.write_all(request)?;
        let (mut buffer, mut len) = (vec![0; READ_BYTES], 0);
        let mut first_byte = Duration::ZERO;
        loop {
            let read = stream.read(&mut buffer)?;
            if len == 0 {
                first_byte = sent_at.elapsed();
            }
            if len == 0 && buffer[..read].get(8..12) != Some(b" 200") {
                let line = String::from_utf8_lossy(&buffer[..read.min(200)]).into_owned();
                return Err(io::Error::other(line));
            }
            if read == 0 {
                return Ok((len, first_byte));
            }
            if is_over.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            len += read;
        }
    }

    /// Its resident memory in KiB.
    pub(crate) fn resident_kib(&self) -> Option<u64> {
        Some(process::resident_kib(self.pid()?))
    }
}

/// Sends a GET request and returns the response body, regardless of the status.
pub(crate) fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let body = response.split_once("\r\n\r\n").map(|(_, body)| body);
    Ok(body.unwrap_or_default().to_owned())
}

/// A server that was started but is not ready yet.
#[derive(Debug)]
pub(crate) struct Starting {
    name: String,
    address: Address,
    process: ChildProcess,
    log: start::StartupLog,
}

impl Starting {
    /// Waits until the server is ready.
    pub(crate) fn ready(self) -> io::Result<Target> {
        let name = self.name;
        let start = self.log.ready();
        let start = start.map_err(|error| io::Error::other(format!("{name}: {error}")))?;
        Ok(Target {
            kind: Kind::Rollcall,
            name,
            address: self.address,
            http: start.http,
            nacos_http: None,
            process: Some(self.process),
            data_dir: None,
        })
    }
}

/// Creates a data directory in the build folder, or else in `TMPDIR` or `/var/tmp`. `/tmp` may be tmpfs,
/// where the journal would cost nothing.
pub(crate) fn data_directory() -> io::Result<TempDir> {
    let here = build_folder()
        .unwrap_or_else(|| std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into()).into());
    tempfile::Builder::new().prefix("bench-data-").tempdir_in(here)
}

fn not_started(kind: Kind, error: &io::Error) -> io::Error {
    let name = kind.name();
    io::Error::new(error.kind(), format!("{name} did not start: {error}"))
}

/// A child process. It is killed on drop, and when this program exits for any reason.
#[derive(Debug)]
struct ChildProcess(Child);

impl ChildProcess {
    fn spawn(mut command: Command, layout: CpuLayout) -> io::Result<Self> {
        // Ctrl-C must not reach it before the clients have cleaned up.
        command.stdin(Stdio::null()).process_group(0);
        kill_on_parent_exit(&mut command);
        Ok(Self(layout.on_server(|| command.spawn())??))
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // Its state is not needed after the measurement.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[expect(
    unsafe_code,
    reason = "what a process does between fork and exec is only safe if it allocates nothing and takes no lock"
)]
fn kill_on_parent_exit(command: &mut Command) {
    // SAFETY: the closure makes one system call and nothing else.
    unsafe {
        command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
    }
}

fn start_local_build(
    kind: Kind,
    layout: CpuLayout,
    cores: usize,
    data: &TempDir,
) -> io::Result<(ChildProcess, Startup)> {
    let command = match kind {
        Kind::Rollcall => without_nacos(rollcall(&binary()?, cores, data)),
        Kind::Unjournaled => {
            let mut command = without_nacos(rollcall(&binary()?, cores, data));
            command.env("ROLLCALL__DATA__JOURNAL", "off");
            command
        }
        Kind::Epoll => {
            let mut command = without_nacos(rollcall(&binary()?, cores, data));
            command.env("ROLLCALL__NODE__RUNTIME", "epoll");
            command
        }
        Kind::Tls => with_tls(without_nacos(rollcall(&binary()?, cores, data)), data)?,
        Kind::Other => rollcall(&other_binary()?, cores, data),
        Kind::ForNacos | Kind::ForWatchers => {
            let mut command = rollcall(&binary()?, cores, data);
            command.env("ROLLCALL__NACOS__GRPC", "127.0.0.1:0");
            command.env("ROLLCALL__NACOS__HTTP", "127.0.0.1:0");
            command.env("ROLLCALL__DNS__LISTEN", "off");
            command
        }
        Kind::ForDns => {
            let mut command = rollcall(&binary()?, cores, data);
            command.env("ROLLCALL__NACOS__GRPC", "off");
            command.env("ROLLCALL__NACOS__HTTP", "127.0.0.1:0");
            command.env("ROLLCALL__DNS__LISTEN", "127.0.0.1:0");
            command
        }
        _ => yardstick(kind)?,
    };
    let (process, log) = execute(command, layout)?;
    Ok((process, log.ready()?))
}

fn execute(
    mut command: Command,
    layout: CpuLayout,
) -> io::Result<(ChildProcess, start::StartupLog)> {
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    let executed = Instant::now();
    let mut process = ChildProcess::spawn(command, layout)?;
    let lines = process.0.stderr.take().map(BufReader::new);
    let log = start::read_log(lines.expect("it was piped"), executed);
    Ok((process, log))
}

fn start_peer(
    kind: Kind,
    layout: CpuLayout,
    data: &TempDir,
) -> io::Result<(ChildProcess, Address)> {
    if let Err(missing) = peer_server::installed(kind)? {
        return Err(io::Error::other(missing));
    }
    let (command, socket) = peer_server::command(kind, data.path())?;
    let mut process = ChildProcess::spawn(command, layout)?;
    let address = peer_server::wait_until_ready(kind, &mut process.0, socket, data.path())?;
    Ok((process, address))
}

/// Enables TLS with certificates generated by `rollcall tls init`.
fn with_tls(mut command: Command, data: &TempDir) -> io::Result<Command> {
    let folder = data.path().join("tls");
    let mut certify = Command::new(binary()?);
    let hosts = ["tls", "init", "--name", "bench", "--hosts", "localhost"];
    let made = certify.args(hosts).arg("--folder").arg(&folder).output()?;
    if !made.status.success() {
        let reason = String::from_utf8_lossy(&made.stderr).into_owned();
        return Err(io::Error::other(reason));
    }
    command.env("ROLLCALL__TLS__CERTIFICATE", folder.join("node.pem"));
    command.env("ROLLCALL__TLS__KEY", folder.join("node.key"));
    Ok(command)
}

/// Disables the Nacos and DNS listeners, whose default ports would conflict between nodes. Older
/// builds do not know these keys.
fn without_nacos(mut command: Command) -> Command {
    command.envs(OPTIONAL_PORTS.map(|name| (name, "off")));
    command
}

fn rollcall(binary: &Path, cores: usize, data: &TempDir) -> Command {
    let mut command = Command::new(binary);
    command.args(["--cores", &cores.to_string()]);
    command.env("ROLLCALL__SESSION__PUBLISHED_BYTES_MAX", REGISTERED_BYTES_MAX.to_string());
    for port in ["--listen", "--session-http", "--meta-http", "--data-http"] {
        command.args([port, "127.0.0.1:0"]);
    }
    command.arg("--data-dir").arg(data.path()).args(["--log-format", "json"]);
    command
}

fn other_binary() -> io::Result<PathBuf> {
    let binary = std::env::var_os("ROLLCALL_OTHER").map(PathBuf::from);
    binary.ok_or_else(|| io::Error::other("ROLLCALL_OTHER does not name another build"))
}

fn yardstick(kind: Kind) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["yardstick", kind.name()]);
    Ok(command)
}

/// Returns `ROLLCALL_BINARY` or the installed server. In a checkout, builds it with this program's profile, which can take
/// minutes. It is built only once, so all servers of a run use the same build.
pub(crate) fn binary() -> io::Result<PathBuf> {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    if let Some(binary) = std::env::var_os("ROLLCALL_BINARY") {
        return Ok(binary.into());
    }
    if let Some(built) = BUILT.get() {
        return Ok(built.clone());
    }
    let built = build()?;
    Ok(BUILT.get_or_init(|| built).clone())
}

/// The cargo profile that writes to this folder.
fn profile_of(folder: &Path) -> &str {
    match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") => "dev",
        Some(name) => name,
        None => "release",
    }
}

/// The folder of this program, if cargo has put it there.
pub(crate) fn build_folder() -> Option<PathBuf> {
    let folder = std::env::current_exe().ok()?.parent()?.to_owned();
    (folder.join(".cargo-lock").exists() && Path::new(env!("CARGO_MANIFEST_DIR")).exists())
        .then_some(folder)
}

fn installed() -> io::Result<PathBuf> {
    let (beside, path) = (
        std::env::current_exe()?.with_file_name("rollcall"),
        std::env::var_os("PATH").unwrap_or_default(),
    );
    let mut candidates =
        std::iter::once(beside).chain(std::env::split_paths(&path).map(|it| it.join("rollcall")));
    candidates.find(|it| it.is_file()).ok_or_else(|| {
        io::Error::other("rollcall is not installed; set ROLLCALL_BINARY, or use --target")
    })
}

fn build() -> io::Result<PathBuf> {
    let Some(here) = build_folder() else {
        return installed();
    };
    let profile = profile_of(&here);
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let built = Command::new(cargo)
        .args(["build", "--quiet", "--package", "rollcall", "--profile", profile])
        .arg("--target-dir")
        .arg(here.parent().unwrap_or(&here))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .status()?;
    if !built.success() {
        return Err(io::Error::other(format!("the server does not build: {built}")));
    }
    Ok(here.join("rollcall"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_is_built_with_the_profile_of_this_program() {
        let folders = ["target/debug", "target/release", "target/dist"];

        let profiles = folders.map(|folder| profile_of(Path::new(folder)));

        assert_eq!(profiles, ["dev", "release", "dist"]);
    }
}
