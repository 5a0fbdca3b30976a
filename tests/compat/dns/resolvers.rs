//! Unbound, HAProxy and nginx as DNS clients, with the configurations of the DNS page.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

use rollcall_tests::addresses::free_port;
use rollcall_tests::dns::DnsPort;
use rollcall_tests::dns::RecordType::{A, AAAA, SRV};
use rollcall_tests::dns::ResponseCode::{NXDomain, NoError};
use rollcall_tests::{Options, RawClient, Registration, Text, eventually, http};
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../docs/getting-started/dns.md");

/// A program that runs in the foreground, in its own directory. It is killed when dropped.
struct Program {
    process: Child,
    folder: TempDir,
}

impl Program {
    /// Starts a program of `/usr/sbin` with `configuration` in the file `conf`.
    fn start(name: &str, arguments: &[&str], configuration: &str) -> Self {
        let folder = TempDir::new().expect("a temporary directory");
        fs::write(folder.path().join("conf"), configuration).expect("a file");
        let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin";
        let mut command = Command::new(name);
        command.args(arguments).env("PATH", path).current_dir(&folder);
        let process = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
        let process = process.unwrap_or_else(|error| panic!("{name} is not installed: {error}"));
        Self { process, folder }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The page's code block in this language, for the node at `dns`.
fn documented(language: &str, dns: DnsPort) -> String {
    let (_, rest) = PAGE.split_once(&format!("```{language}\n")).expect("the page has the block");
    let block = rest.split("```").next().unwrap_or_default();
    block.replace("9653", &dns.0.port().to_string())
}

fn publish(client: &mut RawClient, service: &str, version: i64, values: &[String]) {
    let values: Vec<_> = values.iter().map(|it| Text::from(it.as_str())).collect();
    let registration = Registration::new(service, service).version(version);
    client.register_ok(&registration.publish(Some(&values)));
}

fn addresses(count: usize) -> Vec<String> {
    (1..=count).map(|it| format!("127.0.1.{it}:{}", 8_000 + it)).collect()
}

#[test]
fn unbound_resolves_with_strict_qname_minimization_and_random_case() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    publish(&mut client, "com.example.Echo", 1, &addresses(1));
    publish(&mut client, "many", 1, &addresses(200));
    for zone in ["stub", "forward"] {
        let unbound = DnsPort(free_port(Ipv4Addr::LOCALHOST));
        // The root is a stub of the node too, so that no query can leave the host.
        let configuration = format!(
            "{}\nserver:\ninterface: 127.0.0.1@{}\nusername: \"\"\nchroot: \"\"\npidfile: \"\"\nuse-syslog: no\n\
             do-ip6: no\nmodule-config: iterator\nuse-caps-for-id: yes\nqname-minimisation: yes\n\
             qname-minimisation-strict: yes\nharden-below-nxdomain: yes\nunknown-server-time-limit: 5000\n\
             infra-cache-min-rtt: 5000\nstub-zone:\nname: \".\"\nstub-addr: 127.0.0.1@{}\n",
            documented("unbound", dns).replace("stub", zone),
            unbound.0.port(),
            dns.0.port(),
        );
        let _unbound = Program::start("unbound", &["-d", "-c", "conf"], &configuration);
        eventually("unbound listens", || TcpStream::connect(unbound.0).is_ok());

        for name in ["com.example.Echo", "COM.example.echo", "127-0-1-1--ip"] {
            eventually(name, || unbound.records(&format!("{name}.rollcall"), A) == ["127.0.1.1"]);
        }
        for name in ["_com.example.Echo._tcp", "_http._tcp.com.example.Echo"] {
            let expected = ["0 10 8001 127-0-1-1--ip.rollcall."];
            eventually(name, || unbound.records(&format!("{name}.rollcall"), SRV) == expected);
        }
        eventually("the type is missing", || {
            let response = unbound.ask("com.example.Echo.rollcall", AAAA);
            response.metadata.response_code == NoError && response.authorities.len() == 1
        });
        eventually("the name is missing", || unbound.code("org.example.Echo.rollcall") == NXDomain);
        eventually("a long answer is complete", || {
            unbound.ask_over_tcp("many.rollcall", A).answers.len() == 200
        });
    }
}

/// The sorted addresses of HAProxy's running servers.
fn servers_of(haproxy: &Program) -> Vec<String> {
    let mut state = String::new();
    if let Ok(mut socket) = UnixStream::connect(haproxy.folder.path().join("stats")) {
        let _ = socket.write_all(b"show servers state\n");
        let _ = socket.read_to_string(&mut state);
    }
    let rows = state.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    // The address, the operational state and the port.
    let running = rows.filter(|row| row.len() > 18 && row[5] == "2");
    let mut servers: Vec<_> = running.map(|row| format!("{}:{}", row[4], row[18])).collect();
    servers.sort();
    servers
}

#[test]
fn haproxy_fills_a_server_template_from_srv_records() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    // Over UDP, 40 providers take several truncated answers.
    for (version, transport) in [(0, "tcp@"), (10, "")] {
        // Nothing connects to the servers: there are no requests and no health checks.
        let configuration = format!(
            "global\nnbthread 1\nmaxconn 100\nstats socket unix@stats\ndefaults\nmode http\ntimeout connect 9s\n\
             timeout client 9s\ntimeout server 9s\nfrontend unused\nbind unix@unused\n{}",
            documented("haproxy", dns)
                .replace("tcp@", transport)
                .replace("timeout resolve 1s", "timeout resolve 100ms\nhold obsolete 1s"),
        );
        let haproxy = Program::start("haproxy", &["-db", "-q", "-f", "conf"], &configuration);

        for (step, count) in [(1, 2), (2, 40), (3, 1)] {
            let mut values = addresses(count);
            publish(&mut client, "shop", version + step, &values);

            values.sort();
            eventually(&format!("{transport} {count} servers"), || servers_of(&haproxy) == values);
        }
    }
}

#[test]
fn nginx_proxies_to_the_providers_of_a_name() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    let (proxy, port) = (free_port(Ipv4Addr::LOCALHOST), free_port(Ipv4Addr::UNSPECIFIED).port());
    // nginx also plays the providers. Their 40 addresses do not fit in its UDP responses.
    let providers =
        |range: std::ops::Range<u8>| range.map(|it| SocketAddr::from(([127, 0, 1, it], port)));
    let listen: String = providers(1..42).map(|it| format!("listen {it};")).collect();
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path .;"));
    let configuration = format!(
        "daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {}\n\
         server {{ {listen} return 200 $server_addr; }} server {{ listen {proxy}; {} }} }}",
        paths.concat(),
        documented("nginx", dns).replace("8080", &port.to_string()),
    );
    let _nginx =
        Program::start("nginx", &["-p", ".", "-e", "stderr", "-c", "conf"], &configuration);
    eventually("nginx listens", || TcpStream::connect(proxy).is_ok());

    for (version, range) in [(1, 1..41), (2, 41..42)] {
        let values: Vec<_> = providers(range).map(|it| it.to_string()).collect();
        publish(&mut client, "Shop", version, &values);

        eventually("a provider responds", || {
            values.contains(&format!("{}:{port}", http::get(proxy, "/").body))
        });
    }
}
