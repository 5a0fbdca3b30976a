//! Runs the real binary as a child process on its own ports, controlled only through flags and
//! signals.
//!
//! The flags, log fields and paths that tests rely on are collected in this module.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value as Json;
use tempfile::TempDir;

use crate::addresses::{NACOS_OFFSET, free_port, is_free};
pub use crate::binaries::{binary, example};
use crate::network::Host;
use crate::raw::RawClient;
use crate::waiting::{Reported, timeout_report};
use crate::{WAIT_TIMEOUT, cpu, epoll_tier, eventually, http, local_token};

/// The listen addresses of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// The Bolt port for clients.
    pub bolt: SocketAddr,
    /// The session HTTP port: discovery, digests and connection details.
    pub session: SocketAddr,
    /// The meta HTTP port: admin operations.
    pub meta: SocketAddr,
    /// The data HTTP port: datum queries.
    pub data: SocketAddr,
}

impl Addresses {
    /// Free ports on the local host. See [`free_port`].
    pub fn free() -> Self {
        let free = || free_port(Ipv4Addr::LOCALHOST);
        Self { bolt: free(), session: free(), meta: free(), data: free() }
    }

    /// The default ports, for a host on which nothing else runs.
    pub fn default_ports(ip: Ipv4Addr) -> Self {
        let at = |port: u16| SocketAddr::from((ip, port));
        Self { bolt: at(9600), session: at(9603), meta: at(9615), data: at(9622) }
    }

    /// The core that owns the connection from this client address, or `None` if there is no such
    /// connection.
    pub fn core_of(&self, client: SocketAddr) -> Option<usize> {
        let connections = self.connections(&format!("?address={client}"));
        let core = connections.first()?["core"].as_u64();
        core.and_then(|core| usize::try_from(core).ok())
    }

    /// The details of the node's connections, filtered by `query` unless it is empty.
    pub fn connections(&self, query: &str) -> Vec<Json> {
        let reply = http::get(self.session, &format!("/connections/details{query}"));
        assert_eq!(reply.status, 200, "{reply:?}");
        let Json::Array(connections) = reply.json() else { panic!("no list: {reply:?}") };
        connections
    }
}

/// The options for starting a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of data-plane cores.
    pub cores: usize,
    /// Settings named `section.key`, in addition to those that every test sets.
    pub settings: Vec<(&'static str, String)>,
    /// Environment variables of the process.
    pub variables: Vec<(&'static str, String)>,
    /// Whether the Bolt and discovery ports listen on both loopback addresses.
    is_on_localhost: bool,
    /// The virtual host to run on, if any.
    host: Option<Host>,
    /// The server to run instead of the binary under test.
    binary: Option<PathBuf>,
}

impl Options {
    /// Default options for a node with `cores` cores.
    pub fn cores(cores: usize) -> Self {
        Self {
            cores,
            settings: Vec::new(),
            variables: Vec::new(),
            is_on_localhost: false,
            host: None,
            binary: None,
        }
    }

    /// Changes the number of cores.
    pub fn with_cores(self, cores: usize) -> Self {
        Self { cores, ..self }
    }

    /// Adds an environment variable.
    pub fn variable(mut self, name: &'static str, value: impl ToString) -> Self {
        self.variables.push((name, value.to_string()));
        self
    }

    /// Makes pushes wait for the journal however busy the host is, so that a crash at any moment
    /// loses nothing that was pushed.
    pub fn never_pushing_unwritten(self) -> Self {
        self.variable("ROLLCALL_TEST_PUSH_WAIT_MS", 60_000)
    }

    /// Makes the Bolt and discovery ports listen on all addresses of `localhost`.
    pub fn on_localhost(mut self) -> Self {
        self.is_on_localhost = true;
        self
    }

    /// Runs the node on a virtual host.
    pub fn on_host(mut self, host: &Host) -> Self {
        self.host = Some(host.clone());
        self
    }

    /// Runs this server instead of the binary under test.
    pub fn with_binary(mut self, binary: &Path) -> Self {
        self.binary = Some(binary.to_owned());
        self
    }

    /// Adds a setting, named `section.key`.
    pub fn set(mut self, key: &'static str, value: impl ToString) -> Self {
        self.settings.push((key, value.to_string()));
        self
    }

    fn get(&self, key: &str) -> Option<&str> {
        let setting = self.settings.iter().rfind(|(known, _)| *known == key);
        setting.map(|(_, value)| value.as_str())
    }

    /// Whether the test decides on admin credentials, so that nothing may use the local token unasked.
    fn configures_admin_access(&self) -> bool {
        ["token", "token_file", "trust_loopback"].iter().any(|key| {
            let variable = format!("ROLLCALL__ADMIN__{}", key.to_uppercase());
            self.get(&format!("admin.{key}")).is_some()
                || self.variables.iter().any(|(name, _)| *name == variable)
        })
    }

    /// The value of `admin.token`, if it is set.
    pub fn admin_token(&self) -> Option<&str> {
        self.get("admin.token")
    }

    /// The name of the node.
    pub fn name(&self) -> &str {
        self.get("node.name").unwrap_or("standalone")
    }

    /// Whether the node has this role.
    pub fn has_role(&self, role: &str) -> bool {
        self.get("node.roles").is_none_or(|roles| roles.contains(role))
    }

    /// Enables the Nacos ports. See [`Rollcall::nacos`].
    pub fn with_nacos(self) -> Self {
        let grpc = |mut http: SocketAddr| {
            http.set_port(http.port() + NACOS_OFFSET);
            http
        };
        let http = std::iter::repeat_with(|| free_port(Ipv4Addr::LOCALHOST));
        let http = http.take(100);
        let mut pairs = http.filter(|http| is_free(grpc(*http)));
        let http = pairs.next().expect("two ports are free");
        self.set(NACOS, http).set("nacos.grpc", grpc(http))
    }

    /// The command that starts the node. In the `epoll` tier, every process that this thread starts
    /// afterwards is refused io_uring.
    pub fn command(&self, addresses: &Addresses, data_dir: &Path) -> Command {
        epoll_tier::prepare_thread();
        let admin = [addresses.session, addresses.meta, addresses.data];
        local_token::register(admin, (!self.configures_admin_access()).then_some(data_dir));
        let program = self.binary.as_deref().unwrap_or(binary());
        let mut command = match &self.host {
            Some(host) => host.command(program),
            None => Command::new(program),
        };
        let listen = |address: SocketAddr| match self.is_on_localhost {
            true => format!("localhost:{}", address.port()),
            false => address.to_string(),
        };
        command
            .args(["--cores", &self.cores.to_string()])
            .args(["--listen", &listen(addresses.bolt)])
            .args(["--session-http", &listen(addresses.session)])
            .args(["--meta-http", &addresses.meta.to_string()])
            .args(["--data-http", &addresses.data.to_string()])
            .arg("--data-dir")
            .arg(data_dir)
            .args(["--log-format", "json"])
            .env("ROLLCALL__NACOS__HTTP", "off")
            .env("ROLLCALL__NACOS__GRPC", "off")
            .env("ROLLCALL__DNS__LISTEN", "off")
            // Tests register made-up addresses, which no health probe may reach.
            .env("ROLLCALL__NACOS__PROBE_NETWORKS", "127.0.0.0/8,::1");
        if self.host.is_some() {
            // Clients connect from other hosts, so allow unauthenticated remote access.
            command.env("ROLLCALL__ACCESS__OPEN", "bolt,nacos");
        }
        for (key, value) in &self.settings {
            command.env(format!("ROLLCALL__{}", key.replace('.', "__").to_uppercase()), value);
        }
        let variables = self.variables.iter();
        command.envs(variables.map(|(name, value)| (*name, value)));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command
    }
}

/// The setting for the address that Nacos clients are configured with.
const NACOS: &str = "nacos.http";

/// The log message of a node that is ready to serve.
const READY: &str = "ready";
/// The log message of a node that has not been admitted to its cluster.
const WAITING_TO_JOIN: &str =
    "still waiting to join the cluster; clients are not served until then";
/// The log message of a node that has not opened the data directory of an older release.
const WAITING_FOR_UPGRADE: &str = "waiting for the upgrade of the cluster";

/// A running node. It is killed when dropped.
#[derive(Debug)]
pub struct Rollcall {
    process: Child,
    /// The options that the node was started with.
    pub options: Options,
    data_dir: PathBuf,
    /// The temporary data directory, if any, which is removed with the node.
    _temporary: Option<TempDir>,
    _reported: Reported,
    log: Arc<Mutex<Vec<String>>>,
    /// The listen addresses.
    pub addresses: Addresses,
}

impl Rollcall {
    /// Starts a node with `cores` cores and waits until it is ready.
    pub fn start(cores: usize) -> Self {
        Self::with(Options::cores(cores))
    }

    /// Starts a node and waits until it is ready.
    pub fn with(options: Options) -> Self {
        let temporary = tempfile::tempdir().expect("a temporary folder");
        let mut node = Self::on(options, temporary.path());
        node._temporary = Some(temporary);
        node
    }

    /// Starts a node on a data directory that outlives it and waits until it is ready.
    pub fn on(options: Options, data_dir: &Path) -> Self {
        Self::start_until_logged(READY, options, data_dir)
    }

    fn start_until_logged(
        awaited_message: &'static str,
        options: Options,
        data_dir: &Path,
    ) -> Self {
        cpu::claim();
        let host = options.host.as_ref();
        let addresses = host.map_or_else(Addresses::free, |host| Addresses::default_ports(host.ip));
        let log = Arc::default();
        let reported = Reported::new(options.name(), addresses.session);
        let process = launch(&options, &addresses, data_dir, &log, awaited_message);
        let node = Self {
            process,
            options,
            data_dir: data_dir.to_owned(),
            _temporary: None,
            _reported: reported,
            log,
            addresses,
        };
        epoll_tier::check(&node);
        node
    }

    /// Starts a node on the local host and does not wait for it.
    pub fn launch(options: Options) -> Self {
        let temporary = tempfile::tempdir().expect("a temporary folder");
        let (addresses, log) = (Addresses::free(), Arc::default());
        let (process, _) = spawn(&options, &addresses, temporary.path(), &log, READY);
        Self {
            _reported: Reported::new(options.name(), addresses.session),
            process,
            options,
            data_dir: temporary.path().to_owned(),
            _temporary: Some(temporary),
            log,
            addresses,
        }
    }

    /// Starts a node that cannot join its cluster, and waits until it logs that.
    pub fn start_unjoined(options: Options) -> Self {
        let temporary = tempfile::tempdir().expect("a temporary folder");
        let mut node = Self::start_unjoined_on(options, temporary.path());
        node._temporary = Some(temporary);
        node
    }

    /// Starts a node that cannot join its cluster, on a data directory that outlives it.
    pub fn start_unjoined_on(options: Options, data_dir: &Path) -> Self {
        Self::start_until_logged(WAITING_TO_JOIN, options, data_dir)
    }

    /// Starts a node on the data directory of an older release, and waits until it logs that it cannot upgrade it yet.
    pub fn start_before_upgrade(options: Options, data_dir: &Path) -> Self {
        Self::start_until_logged(WAITING_FOR_UPGRADE, options, data_dir)
    }

    /// Like [`Self::start_before_upgrade`], for the stopped node and the server under test.
    pub fn restart_before_upgrade(&mut self) {
        self.options.binary = None;
        let (options, log) = (&self.options, &self.log);
        self.process = launch(options, &self.addresses, &self.data_dir, log, WAITING_FOR_UPGRADE);
    }

    /// The address to configure Nacos clients with.
    pub fn nacos(&self) -> SocketAddr {
        let mut settings = self.options.settings.iter();
        let port = settings.find(|(key, _)| *key == NACOS);
        let (_, port) = port.expect("the node was started with Nacos clients served");
        port.parse().expect("an address")
    }

    /// The address of the Nacos gRPC port.
    pub fn nacos_grpc(&self) -> SocketAddr {
        let http = self.nacos();
        SocketAddr::new(http.ip(), http.port() + NACOS_OFFSET)
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Sends SIGTERM and does not wait.
    pub fn terminate(&self) {
        signal(self.pid(), "TERM");
    }

    /// Waits for the process to exit.
    pub fn wait_for_exit(&mut self, within: Duration) -> ExitStatus {
        wait(&mut self.process, within)
    }

    /// Stops the process gracefully and waits for it to exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.terminate();
        self.wait_for_exit(WAIT_TIMEOUT)
    }

    /// Waits until the journal has every change so far, and then kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if self.options.has_role("data") && self.options.get("data.journal") != Some("off") {
            self.wait_for_journal();
        }
        self.kill_now();
    }

    /// Kills the process without waiting for the journal: for a node that is frozen or under load, for nodes that fail together, and for
    /// tests of what survives a crash at any moment.
    pub fn kill_now(&mut self) {
        self.process.kill().expect("a child process");
        self.process.wait().expect("a child process");
    }

    /// Restarts the stopped node with the same ports and data directory.
    pub fn restart(&mut self) {
        self.process = launch(&self.options, &self.addresses, &self.data_dir, &self.log, READY);
    }

    /// Restarts the stopped node with `cores` cores and kills it once `after` has passed, whether
    /// or not it is ready.
    pub fn restart_on_and_kill(&mut self, cores: usize, after: Duration) {
        self.options.cores = cores;
        let log = &self.log;
        let (process, ready) = spawn(&self.options, &self.addresses, &self.data_dir, log, READY);
        self.process = process;
        // Wait out the deadline even if the node gets ready. The loop ends early only if the
        // process has exited.
        let deadline = Instant::now() + after;
        while ready.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_ok() {}
        self.kill_now();
    }

    /// Restarts the stopped node with a different number of cores.
    pub fn restart_on(&mut self, cores: usize) {
        self.options.cores = cores;
        self.restart();
    }

    /// Restarts the stopped node with another server, as in an upgrade or a rollback.
    pub fn restart_with_binary(&mut self, binary: &Path) {
        self.options.binary = Some(binary.to_owned());
        self.restart();
    }

    /// The log lines so far.
    pub fn log(&self) -> Vec<String> {
        self.log.lock().expect("no reader panics").clone()
    }

    /// The log lines so far that have this message.
    pub fn logged(&self, wanted: &str) -> Vec<Json> {
        let log = self.log();
        let lines = log.iter().filter_map(|line| serde_json::from_str(line).ok());
        let is_wanted = |line: &Json| message(line) == Some(wanted);
        lines.filter(is_wanted).collect()
    }

    /// Sends a GET request to the session port, with the admin token if the node has one.
    pub(crate) fn get_as_operator(&self, path: &str) -> Json {
        let header = self.options.admin_token().map(|it| format!("Authorization: Bearer {it}\r\n"));
        http::request_with(self.addresses.session, "GET", path, &header.unwrap_or_default()).json()
    }

    /// The value of a metric. `name` includes the labels exactly as `/metrics` prints them.
    pub fn metric(&self, name: &str) -> u64 {
        let text = http::get(self.addresses.data, "/metrics").body;
        let mut values = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let value = values.next().unwrap_or_else(|| panic!("no {name} in\n{text}"));
        value.parse().unwrap_or_else(|error| panic!("{name} {value}: {error}"))
    }

    /// The sum of a metric over all its labels. Waits for it, because a node with a stalled core omits its totals.
    pub fn metric_sum(&self, name: &str) -> u64 {
        crate::wait_for(&format!("the node reports {name}"), || {
            let text = http::try_get(self.addresses.data, "/metrics", WAIT_TIMEOUT)?.body;
            let series = text.lines().filter_map(|line| line.strip_prefix(name));
            series
                .filter(|rest| rest.starts_with([' ', '{']))
                .filter_map(|rest| rest.rsplit(' ').next()?.parse::<u64>().ok())
                .reduce(|sum, value| sum + value)
        })
    }

    /// Connects a raw client.
    pub fn client(&self) -> RawClient {
        RawClient::connect(self.addresses.bolt)
    }

    /// Connects a raw client that is handled by this core. The kernel picks the core from the
    /// client's port, so this retries until one matches.
    pub fn client_on_core(&self, core: usize) -> RawClient {
        let mut others = Vec::new();
        while others.len() < 200 {
            let mut client = self.client();
            client.heartbeat();
            if self.addresses.core_of(client.address()) == Some(core) {
                return client;
            }
            others.push(client);
        }
        panic!("no connection of {} landed on core {core}", others.len());
    }

    /// The session's counts of publishers, subscribers and watchers.
    pub fn counts(&self) -> String {
        http::get(self.addresses.session, "/digest/data/count").body
    }

    /// Stores a configuration value.
    pub fn put_config(&self, data_id: &str, version: u64, value: &str) {
        self.post_config("/persistentData/put", data_id, version, &format!("{value:?}"));
    }

    /// Removes a configuration value.
    pub fn remove_config(&self, data_id: &str, version: u64) {
        self.post_config("/persistentData/remove", data_id, version, "null");
    }

    fn post_config(&self, path: &str, data_id: &str, version: u64, value: &str) {
        let body = format!(
            r#"{{"dataId":{data_id:?},"group":"DEFAULT_GROUP","instanceId":"DEFAULT_INSTANCE_ID","version":{version},"data":{value}}}"#
        );
        let reply = http::post(self.addresses.meta, path, &body);
        assert_eq!((reply.status, &reply.json()["success"]), (200, &Json::Bool(true)), "{reply:?}");
    }

    /// Stops or resumes all pushes.
    pub fn stop_pushes(&self, stop: bool) {
        // In SOFARegistry's terms, an "open" switch stops pushes.
        let path = if stop { "/stopPushDataSwitch/open" } else { "/stopPushDataSwitch/close" };
        let reply = http::get(self.addresses.meta, path);
        assert_eq!((reply.status, &reply.json()["success"]), (200, &Json::Bool(true)), "{reply:?}");
    }

    /// The CPU time used so far, in ticks of 10 ms.
    pub fn cpu_ticks(&self) -> u64 {
        let stat =
            std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("a child process");
        let (_, fields) = stat.rsplit_once(") ").expect("a name in brackets");
        let ticks = |text: &str| text.parse::<u64>().expect("a number");
        let fields: Vec<_> = fields.split(' ').skip(11).take(2).map(ticks).collect();
        fields.iter().sum()
    }

    /// Resident memory in KiB.
    pub fn resident_kib(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid()))
            .expect("a child process");
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .expect("a live process has memory");
        line.trim().trim_end_matches(" kB").parse().expect("a number")
    }
}

impl Drop for Rollcall {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let log = self.log();
            let last = &log[log.len().saturating_sub(40)..];
            eprintln!("the server's last lines:\n{}", last.join("\n"));
        }
    }
}

/// Waits for a process with a deadline.
pub fn wait(process: &mut Child, within: Duration) -> ExitStatus {
    let deadline = Instant::now() + within;
    loop {
        if let Some(status) = process.try_wait().expect("a child process") {
            return status;
        }
        assert!(
            Instant::now() < deadline,
            "{}",
            timeout_report(&format!("process {} exits ({within:?})", process.id()))
        );
        // The standard library has no wait with a deadline.
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Sends a signal by name.
pub fn signal(pid: u32, name: &str) {
    let status = Command::new("sh")
        .args(["-c", &format!("kill -{name} {pid}")])
        .status()
        .expect("a shell is installed");
    assert!(status.success(), "kill -{name} {pid}: {status}");
}

/// Suspends a process until it receives `CONT`. Waits for all threads to stop, because they keep
/// running until one is scheduled to handle the signal.
pub fn freeze(pid: u32) {
    signal(pid, "STOP");
    eventually("all threads are stopped", || {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("a live process");
        threads.flatten().all(|thread| {
            let status = std::fs::read_to_string(thread.path().join("status"));
            status.is_ok_and(|status| status.contains("(stopped)"))
        })
    });
}

fn launch(
    options: &Options,
    addresses: &Addresses,
    data_dir: &Path,
    log: &Arc<Mutex<Vec<String>>>,
    until: &'static str,
) -> Child {
    let (mut process, ready) = spawn(options, addresses, data_dir, log, until);
    match ready.recv_timeout(WAIT_TIMEOUT) {
        Ok(()) => {
            if options.configures_admin_access() {
                local_token::hide(data_dir);
            }
            process
        }
        Err(end) => {
            let why = match end {
                RecvTimeoutError::Timeout => timeout_report(&format!("the node logs {until:?}")),
                RecvTimeoutError::Disconnected => "the node exited during its start".to_owned(),
            };
            let _ = process.kill();
            // Release the lock before panicking, so that the node's `Drop` can still read the log.
            let log = log.lock().expect("no reader panics").join("\n");
            panic!("{why}\nthe log of the node:\n{log}");
        }
    }
}

fn spawn(
    options: &Options,
    addresses: &Addresses,
    data_dir: &Path,
    log: &Arc<Mutex<Vec<String>>>,
    until: &'static str,
) -> (Child, Receiver<()>) {
    let mut command = options.command(addresses, data_dir);
    let process = match options.cores {
        1 => cpu::with_affinity(|| command.spawn()),
        _ => command.spawn(),
    };
    let mut process = process.expect("the server's binary runs");
    let errors = process.stderr.take().expect("it was piped");
    let ready = spawn_log_reader(BufReader::new(errors), Arc::clone(log), until);
    (process, ready)
}

/// Collects log lines in the background and signals each line whose message is `until`.
fn spawn_log_reader(
    lines: impl BufRead + Send + 'static,
    log: Arc<Mutex<Vec<String>>>,
    until: &'static str,
) -> Receiver<()> {
    let (sender, ready) = mpsc::channel();
    std::thread::spawn(move || {
        for line in lines.lines().map_while(Result::ok) {
            let parsed = serde_json::from_str(&line).unwrap_or(Json::Null);
            let is_awaited = message(&parsed) == Some(until);
            log.lock().expect("no reader panics").push(line);
            if is_awaited {
                let _ = sender.send(());
            }
        }
    });
    ready
}

/// The message of a JSON log line.
fn message(line: &Json) -> Option<&str> {
    let message = line.get("message").or_else(|| line.get("fields")?.get("message"))?;
    message.as_str()
}
