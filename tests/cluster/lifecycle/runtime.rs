//! The choice between io_uring and epoll, the epoll fallback, and starts that must fail instead of losing a listener.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpStream};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::thread;

use rollcall_tests::addresses::free_port;
use rollcall_tests::program::{Addresses, binary, wait};
use rollcall_tests::seccomp::{self, ENOSYS, EPERM, IO_URING_CALLS};
use rollcall_tests::{Cluster, Options, Rollcall, WAIT_TIMEOUT, cpu, eventually, http};

const ON_EPOLL: &str = r#"rollcall_runtime_info{runtime="epoll"}"#;
const FALLBACK: &str = "using the slower epoll runtime";

/// Runs a scenario on a thread of its own, whose nodes get `errno` from these system calls.
fn with_refused(calls: &[i64], errno: u32, scenario: impl FnOnce() + Send) {
    cpu::claim();
    thread::scope(|scope| {
        scope.spawn(|| {
            seccomp::refuse(calls, errno);
            scenario();
        });
    });
}

/// The reason in the node's one warning about the fallback.
fn fallback_reason(node: &Rollcall) -> String {
    let warnings = node.logged(FALLBACK);
    assert_eq!(warnings.len(), 1, "{:#?}", node.log());
    warnings[0].to_string()
}

/// A command that runs `node` with a limit, given as the arguments of `ulimit`.
fn with_ulimit(limit: &str, node: &Command) -> Command {
    let mut limited = Command::new("sh");
    limited.args(["-c", &format!(r#"ulimit {limit} && exec "$0" "$@""#)]);
    limited.arg(node.get_program()).args(node.get_args());
    limited.envs(node.get_envs().filter_map(|(key, it)| Some((key, it?))));
    limited
}

/// Runs a node that must not start, and returns its standard error.
fn failed_start(command: &mut Command) -> String {
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    command.stderr(log.reopen().expect("the log file"));
    let status = wait(&mut command.spawn().expect("a process"), WAIT_TIMEOUT);
    let log = std::fs::read_to_string(log.path()).expect("the log file");
    assert_eq!(status.code(), Some(69), "{log}");
    assert!(!log.contains(r#""ready""#), "{log}");
    log
}

#[test]
fn without_io_uring_a_node_warns_once_serves_and_keeps_its_journal() {
    for (errno, advice) in [(EPERM, "io_uring is"), (ENOSYS, "CONFIG_IO_URING")] {
        with_refused(&IO_URING_CALLS, errno, || {
            let services = ["shop".to_owned()];
            let mut node = Rollcall::start(2);
            assert!(fallback_reason(&node).contains(advice));
            assert_eq!(node.metric(ON_EPOLL), 1);
            let cluster = http::get(node.addresses.meta, "/api/cluster").json();
            assert_eq!(cluster["runtime"], "epoll");

            let (mut consumer, mut provider) = (node.client(), node.client());
            consumer.subscribe_all(&services);
            provider.publish_all(&services, "p", 1, "10.0.0.7:80");
            consumer.list_of(&["10.0.0.7:80"]);
            node.kill();
            node.restart();

            let list = http::get(node.addresses.session, "/v1/services/shop");
            assert!(list.body.contains("10.0.0.7:80"), "{list:?}");
            assert!(node.stop().success());
        });
    }
}

#[test]
fn a_filter_that_refuses_any_one_call_of_io_uring_leads_to_epoll() {
    for call in IO_URING_CALLS {
        with_refused(&[call], EPERM, || {
            assert_eq!(Rollcall::start(1).metric(ON_EPOLL), 1, "call {call}");
        });
    }
}

#[test]
fn three_nodes_without_io_uring_share_their_services() {
    with_refused(&IO_URING_CALLS, EPERM, || {
        let services: Vec<_> = (0..12).map(|number| format!("s{number}")).collect();
        let cluster = Cluster::new();
        let nodes = cluster.start_all();
        let (mut provider, mut consumer) = (nodes[0].client(), nodes[2].client());

        consumer.subscribe_all(&services);
        provider.publish_all(&services, "p", 1, "10.0.0.7:80");

        consumer.lists_until(&services, &["10.0.0.7:80"]);
        assert!(nodes.iter().all(|node| node.metric(ON_EPOLL) == 1));
    });
}

#[test]
fn choosing_epoll_logs_no_warning() {
    let node = Rollcall::with(Options::cores(1).set("node.runtime", "epoll"));

    assert_eq!(node.metric(ON_EPOLL), 1);
    assert!(node.logged(FALLBACK).is_empty(), "{:#?}", node.log());
}

#[test]
fn a_node_that_requires_io_uring_does_not_fall_back() {
    with_refused(&IO_URING_CALLS, ENOSYS, || {
        for (key, value) in [("node.runtime", "io_uring"), ("node.transport", "ring")] {
            let data_dir = tempfile::tempdir().expect("a temporary folder");
            let options = Options::cores(1).set(key, value);

            let log = failed_start(&mut options.command(&Addresses::free(), data_dir.path()));

            assert!(log.contains("io_uring is not available"), "{log}");
        }
    });
}

#[test]
fn too_little_locked_memory_leads_to_epoll() {
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    let name = format!("rollcall-test-{}", data_dir.path().display());
    let address = SocketAddr::from_abstract_name(&name).expect("a short name");
    let manager = UnixDatagram::bind_addr(&address).expect("an abstract socket");
    let addresses = Addresses::free();
    let options = Options::cores(2).variable("NOTIFY_SOCKET", format!("@{name}"));
    let mut command = with_ulimit("-l 64", &options.command(&addresses, data_dir.path()));
    let mut node = command.spawn().expect("a process");

    let is_ready = receives_ready(&manager);
    let metrics = is_ready.then(|| http::get(addresses.data, "/metrics").body);

    node.kill().and_then(|()| node.wait()).expect("our child");
    assert!(metrics.is_some_and(|it| it.contains(ON_EPOLL)));
}

#[test]
fn http_instances_do_not_use_up_the_limit_of_open_files() {
    const COUNT: usize = 1_100;
    cpu::claim();
    let data_dir = tempfile::tempdir().expect("a temporary folder");
    let name = format!("rollcall-test-{}", data_dir.path().display());
    let address = SocketAddr::from_abstract_name(&name).expect("a short name");
    let manager = UnixDatagram::bind_addr(&address).expect("an abstract socket");
    let addresses = Addresses::free();
    let options = Options::cores(1).variable("NOTIFY_SOCKET", format!("@{name}"));
    let mut command = with_ulimit("-n 1024", &options.command(&addresses, data_dir.path()));
    let mut node = command.spawn().expect("a process");
    let is_accepted = |number: &usize| {
        let path = format!("/v1/services/s{number}/a.invalid:{number}?ttl=300");
        let request =
            format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        http::try_exchange(addresses.session, &request).is_some_and(|it| it.status == 200)
    };

    let accepted = receives_ready(&manager).then(|| (1..=COUNT).take_while(is_accepted).count());

    node.kill().and_then(|()| node.wait()).expect("our child");
    assert_eq!(accepted, Some(COUNT));
}

#[test]
fn clients_of_all_ports_leave_open_files_for_the_links_of_a_growing_cluster() {
    // What 1,024 open files leave to the clients and links of one core.
    const FILES: usize = 553;
    let (cluster, folder) = (Cluster::of(1), tempfile::tempdir().expect("a temporary folder"));
    let script = folder.path().join("rollcall");
    let text = format!("#!/bin/sh\nulimit -n 1024 && exec '{}' \"$@\"", binary().display());
    // A child process writes it, because a file that this process has had open may be busy.
    let write = ["-c", r#"echo "$0" > "$1" && chmod +x "$1""#, &text];
    assert!(Command::new("sh").args(write).arg(&script).status().expect("a shell").success());
    let node = Rollcall::with(cluster.options(0).with_nacos().with_binary(&script));
    let _added = Rollcall::with(cluster.non_meta_options("added").set("node.roles", "session"));

    let connect = |_| TcpStream::connect(node.addresses.bolt).expect("the port is open");
    let clients = Vec::from_iter((0..FILES).map(connect));

    let is_http_served = || {
        let reply = http::try_get(node.nacos(), "/v1/services", WAIT_TIMEOUT);
        reply.is_some_and(|it| it.status != 503)
    };
    eventually("three links, two exit watches and their spares are reserved", || {
        let is_closed = |it: &&TcpStream| {
            it.set_nonblocking(true).expect("a socket");
            !it.peek(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
        };
        clients.iter().filter(is_closed).count() == 10
    });
    assert!(!is_http_served());
    drop(clients);
    eventually("HTTP clients get the free files", is_http_served);
}

#[test]
fn systemd_is_notified_at_an_abstract_socket() {
    let name = format!("rollcall-test-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(&name).expect("a short name");
    let manager = UnixDatagram::bind_addr(&address).expect("an abstract socket");

    let _node = Rollcall::with(Options::cores(1).variable("NOTIFY_SOCKET", format!("@{name}")));

    assert!(receives_ready(&manager));
}

fn receives_ready(manager: &UnixDatagram) -> bool {
    manager.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
    let mut message = [0; 1024];
    while let Ok(length) = manager.recv(&mut message) {
        if message[..length].starts_with(b"READY=1") {
            return true;
        }
    }
    false
}

/// Makes call number `FAILING_CALL` of `epoll_create1` on the second data core fail.
const FAULT_LIBRARY: &str = r#"
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
int epoll_create1(int flags) {
    static int calls;
    char thread[16];
    prctl(PR_GET_NAME, thread);
    if (strcmp(thread, "core-1") == 0 && ++calls == atoi(getenv("FAILING_CALL"))) {
        errno = ENOMEM;
        return -1;
    }
    return syscall(SYS_epoll_create1, flags);
}
"#;

#[test]
fn a_listener_that_fails_on_one_core_fails_the_start() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let library = rollcall_tests::preload::build_library(folder.path(), FAULT_LIBRARY);
    for (call, failed) in (1..).zip(["executor core-1", "Bolt", "gRPC", "DNS"]) {
        let options = Options::cores(2)
            .with_nacos()
            .set("dns.listen", free_port(Ipv4Addr::LOCALHOST))
            .set("node.runtime", "epoll")
            .variable("LD_PRELOAD", library.display())
            .variable("FAILING_CALL", call);
        let data_dir = folder.path().join(failed);

        let log = failed_start(&mut options.command(&Addresses::free(), &data_dir));

        let error = log.lines().find(|line| line.starts_with("rollcall: "));
        assert!(error.is_some_and(|line| line.contains(failed)), "{log}");
    }
}
