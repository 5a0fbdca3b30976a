//! Containers that get a new address at each start, and find each other by name.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use rollcall_tests::container::Image;
use rollcall_tests::{Network, WAIT_TIMEOUT, cpu, http};
use tempfile::TempDir;

/// Explicit limits, because some hosts cannot grant the engine's defaults.
const FLAGS: &str = "--read-only-tmpfs=false --ulimit nofile=16384:16384 --ulimit nproc=4096:4096";

/// A container engine with a network and a name service.
pub(super) struct Containers {
    // Dropping it removes the containers, which must precede their network.
    image: Image,
    network: Network,
    folder: TempDir,
    /// The DNS name and the address of each running container.
    running: BTreeMap<String, (String, Ipv4Addr)>,
    starts: usize,
}

impl Containers {
    /// Builds the image, and a network with an address for each of `starts` starts.
    pub(super) fn new(starts: u8) -> Self {
        cpu::claim();
        let folder = tempfile::tempdir().unwrap();
        for file in ["hosts", "resolv.conf"] {
            fs::write(folder.path().join(file), "").unwrap();
        }
        Self {
            image: Image::build(),
            network: Network::of(starts),
            folder,
            running: BTreeMap::new(),
            starts: 0,
        }
    }

    /// A folder for volumes.
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts a container. Its DNS name resolves only after it has started.
    pub(super) fn start(&mut self, name: &str, dns_name: &str, flags: &[String], args: &[String]) {
        let host = self.network.hosts[self.starts].clone();
        self.starts += 1;
        let folder = self.folder().display();
        // A debug build with all slots needs minutes for a rolling update.
        let slots = std::env::var("ROLLCALL_TEST_SLOTS").unwrap_or_else(|_| "256".into());
        self.image.podman(&format!(
            "run --detach --name {name} --hostname {name} --network ns:/run/netns/{} --no-hosts \
             --volume {folder}/hosts:/etc/hosts:ro --volume {folder}/resolv.conf:/etc/resolv.conf:ro \
             --env ROLLCALL_TEST_SLOTS={slots} {FLAGS} {} rollcall {}",
            host.namespace,
            flags.join(" "),
            args.join(" ")
        ));
        self.running.insert(name.into(), (dns_name.into(), host.ip));
        self.write_hosts();
    }

    /// Sends SIGTERM, and asserts that the container exits with success before it would be killed.
    pub(super) fn stop(&mut self, name: &str) {
        let seconds = WAIT_TIMEOUT.as_secs();
        self.image.podman(&format!("stop --time {seconds} {name}"));
        let inspect = format!("inspect --format {{{{.State.ExitCode}}}} {name}");
        assert_eq!(self.image.podman(&inspect), "0");
        self.remove(name);
    }

    /// Removes a container, and kills it if it runs.
    pub(super) fn remove(&mut self, name: &str) {
        self.image.podman(&format!("rm --force --time 0 {name}"));
        self.running.remove(name);
        self.write_hosts();
    }

    /// Runs a command in a container, with the container's environment.
    pub(super) fn exec(&self, name: &str, command: &str) -> Result<String, String> {
        self.image.try_podman(&format!("exec {name} {command}"))
    }

    /// Checks that a Nacos client needs this password of the first user, and a command in the container none.
    pub(super) fn assert_requires_login(&self, name: &str, password: &str) {
        let (nacos, list) = (self.address(name, 8848), "/nacos/v1/ns/instance/list?serviceName=a");
        assert_eq!(http::get(nacos, list).status, 403);
        let form = format!("username=nacos&password={password}");
        let login = http::post_form(nacos, "/nacos/v1/auth/login", &form).json();
        let token = login["accessToken"].as_str().expect("a token");
        assert_eq!(http::get(nacos, &format!("{list}&accessToken={token}")).status, 200);
        self.exec(name, "/usr/bin/rollcall access list").expect("commands find credentials");
    }

    /// A port of a running container.
    pub(super) fn address(&self, name: &str, port: u16) -> SocketAddr {
        (self.running[name].1, port).into()
    }

    /// A port at every address that a container has had or will have.
    pub(super) fn all_addresses(&self, port: u16) -> Vec<SocketAddr> {
        let hosts = self.network.hosts.iter();
        hosts.map(|host| (host.ip, port).into()).collect()
    }

    fn write_hosts(&self) {
        let names = self.running.values();
        let lines: String = names.map(|(name, ip)| format!("{ip} {name}\n")).collect();
        let hosts = format!("127.0.0.1 localhost\n{lines}");
        fs::write(self.folder().join("hosts"), hosts).unwrap();
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for name in self.running.keys() {
                println!("the last lines of {name}:\n{}", self.image.logs(name));
            }
        }
    }
}
