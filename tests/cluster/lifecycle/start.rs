//! Startup. A failed start prints one line that names the problem, and its exit code distinguishes
//! bad usage from an unavailable resource.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::{Duration, Instant};

use rollcall_tests::program::{Addresses, Options, binary, signal};
use rollcall_tests::{Cli, Cluster, Rollcall, eventually, seccomp, timing};

const USAGE: i32 = 64;
const UNAVAILABLE: i32 = 69;

/// Runs the command and returns its exit code and standard error.
fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = command.env("RUST_BACKTRACE", "0").output().expect("the server's binary runs");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

fn one_line(said: &str) -> &str {
    let lines: Vec<_> = said.lines().filter(|line| line.starts_with("rollcall: ")).collect();
    assert_eq!(lines.len(), 1, "{said}");
    assert!(!said.contains("panicked"), "{said}");
    lines[0]
}

fn a_taken_port_is_one_line_and_exit_code_69(cores: usize) {
    let node = Rollcall::start(cores);
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    let taken = node.addresses;
    let free = Addresses::free();

    for addresses in [
        Addresses { bolt: taken.bolt, ..free },
        Addresses { session: taken.session, ..free },
        Addresses { meta: taken.meta, ..free },
        Addresses { data: taken.data, ..free },
    ] {
        let (code, said) = outcome(&mut Options::cores(cores).command(&addresses, data_dir.path()));
        assert_eq!(code, Some(UNAVAILABLE), "{said}");
        let ports = [addresses.bolt, addresses.session, addresses.meta, addresses.data];
        let port = ports
            .iter()
            .find(|address| [taken.bolt, taken.session, taken.meta, taken.data].contains(address));
        assert!(
            one_line(&said).contains(&port.expect("a port in use").port().to_string()),
            "{said}"
        );
    }
}
on_one_and_two_cores!(a_taken_port_is_one_line_and_exit_code_69);

#[test]
fn a_taken_nacos_port_stops_a_cluster_node_and_not_a_local_single_node() {
    let (cluster, data_dir) = (Cluster::new(), tempfile::tempdir().expect("a temporary folder"));
    let other = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = other.local_addr().expect("it is bound");

    for key in ["nacos.http", "nacos.grpc", "dns.listen"] {
        let options = cluster.options(0).set(key, taken);
        let (code, said) = outcome(&mut options.command(&Addresses::free(), data_dir.path()));

        assert_eq!(code, Some(UNAVAILABLE), "{said}");
        assert!(one_line(&said).contains(&taken.to_string()), "{said}");
    }
    let single = Rollcall::with(Options::cores(1).set("nacos.grpc", taken));
    assert!(single.log().concat().contains("starting without this listener"));
}

fn a_data_directory_in_use_is_one_line_and_exit_code_69(cores: usize) {
    let node = Rollcall::start(cores);

    let (code, said) =
        outcome(&mut Options::cores(cores).command(&Addresses::free(), node.data_dir()));

    assert_eq!(code, Some(UNAVAILABLE), "{said}");
    let pid = node.pid();
    let must = format!("is in use by process {pid}; stop it or choose another --data-dir");
    assert!(one_line(&said).ends_with(&must), "{said}");
}
on_one_and_two_cores!(a_data_directory_in_use_is_one_line_and_exit_code_69);

fn damaged_admin_settings_fail_the_start(cores: usize) {
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    std::fs::write(data_dir.path().join("operators.redb"), "damaged").expect("a temporary folder");

    let (code, said) =
        outcome(&mut Options::cores(cores).command(&Addresses::free(), data_dir.path()));

    assert_eq!(code, Some(UNAVAILABLE), "{said}");
    assert!(one_line(&said).contains("operators.redb: damaged"), "{said}");
}
on_one_and_two_cores!(damaged_admin_settings_fail_the_start);

fn the_bound_port_is_logged(cores: usize) {
    let node = Rollcall::start(cores);
    let port = node.addresses.bolt.port().to_string();

    assert!(
        node.log().iter().any(|line| line.contains("listening") && line.contains(&port)),
        "{:#?}",
        node.log()
    );
}
on_one_and_two_cores!(the_bound_port_is_logged);

fn a_node_is_ready_soon(cores: usize) {
    binary();
    let started = Instant::now();

    let node = Rollcall::start(cores);

    let took = started.elapsed();
    node.client().heartbeat();
    // The target is 100 ms on an idle machine.
    timing::report(&format!("a node is ready, {cores} cores"), took, Duration::from_secs(3));
}
on_one_and_two_cores!(a_node_is_ready_soon);

#[test]
fn a_bad_setting_is_exit_code_64() {
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    let bad = Options::cores(1).set("session.idle_close_ms", "soon");

    let (code, said) = outcome(&mut bad.command(&Addresses::free(), data_dir.path()));

    assert_eq!(code, Some(USAGE), "{said}");
    assert!(one_line(&said).contains("soon"), "{said}");
}

#[test]
fn an_unknown_key_is_exit_code_64_and_the_nearest_name() {
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    let file = data_dir.path().join("rollcall.toml");
    std::fs::write(&file, "[session]\nidle_close_sm = 1000\n").expect("a temporary folder");

    let (code, said) = outcome(Cli::line("--config").command().arg(&file));

    assert_eq!(code, Some(USAGE), "{said}");
    assert!(one_line(&said).contains("idle_close_ms"), "{said}");
}

#[test]
fn an_unknown_flag_is_exit_code_64() {
    let (code, said) = outcome(&mut Cli::line("--no-such-flag").command());

    assert_eq!(code, Some(USAGE), "{said}");
}

#[test]
fn zero_cores_is_exit_code_64() {
    let (code, said) = outcome(&mut Cli::line("--cores 0").command());

    assert_eq!(code, Some(USAGE), "{said}");
    one_line(&said);
}

/// An operator can change the log filter without a restart.
#[test]
fn sighup_reloads_the_log_filter_and_keeps_connections_open() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("rollcall.toml");
    std::fs::write(&file, "[log]\nfilter = \"info\"\n").expect("a writable folder");
    let node = Rollcall::with(Options::cores(1).variable("ROLLCALL_CONFIG", file.display()));
    let mut client = node.client();
    client.heartbeat();
    assert!(node.logged("client connected").is_empty());

    std::fs::write(&file, "[log]\nfilter = \"debug\"\n").expect("a writable folder");
    signal(node.pid(), "HUP");
    eventually("the filter is reloaded", || !node.logged("log settings reloaded").is_empty());
    let mut late = node.client();
    late.heartbeat();

    eventually("debug lines are logged", || !node.logged("client connected").is_empty());
    std::fs::write(&file, "[log]\nfilter = \"loud\"\n").expect("a writable folder");
    signal(node.pid(), "HUP");
    eventually("the error is logged", || {
        let told = "cannot reload the configuration; keeping the current log settings";
        !node.logged(told).is_empty()
    });
    client.heartbeat();
}

#[test]
fn systemd_gets_a_timeout_extension_before_the_ready_notification() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a writable folder");
    let _node = Rollcall::with(Options::cores(2).variable("NOTIFY_SOCKET", path.display()));

    let mut said = String::new();
    while !said.contains("READY=1") {
        let mut message = [0; 1024];
        let length = manager.recv(&mut message).expect("a message");
        said.push_str(&String::from_utf8_lossy(&message[..length]));
    }

    let waits = said.find("EXTEND_TIMEOUT_USEC=60000000");
    assert!(waits.is_some_and(|at| at < said.find("READY=1").expect("just found")), "{said}");
}

/// This applies only if io_uring is required. Otherwise the node falls back to epoll.
#[test]
fn a_filter_that_forbids_io_uring_is_one_line_and_exit_code_69() {
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    for (errno, why) in
        [(seccomp::EPERM, "seccomp profile"), (seccomp::ENOSYS, "io_uring is not available")]
    {
        let options = Options::cores(1).set("node.runtime", "io_uring");
        let mut node = options.command(&Addresses::free(), data_dir.path());

        // A seccomp filter cannot be removed, so install it on a separate thread.
        let filtered = std::thread::spawn(move || {
            seccomp::refuse(&seccomp::IO_URING_CALLS, errno);
            outcome(&mut node)
        });

        let (code, said) = filtered.join().expect("the node ran");
        assert_eq!(code, Some(UNAVAILABLE), "{said}");
        assert!(one_line(&said).contains(why), "{said}");
    }
}
