//! The fleet's nodes on a virtual network, and what an operator or a fault does to them.
//!
//! The applications run on the test's host, which has no route out of that network.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use rollcall_tests::cluster::{form, kill_together, restart_all};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::releases::stdout;
use rollcall_tests::{Cli, Cluster, Network, Rollcall, eventually, http};
use serde_json::json;

use super::catalog::{self, BACKEND_PORT, OPEN_SERVICES, PASSWORD, SERVICES, SETTINGS};
use super::shape::Shape;

const CORES: usize = 2;
const ADMIN_TOKEN: &str = "the-token-of-the-operator";
const BOOT_ID_FILE: &str = "boot_id";
const BACKUP_FILE: &str = "backup.json";
const FORM: &str = "application/x-www-form-urlencoded";
/// A marker sends no heartbeats, so its metadata sets timeouts of an hour.
const MARKER_METADATA: &str = "metadata=%7B%22preserved.heart.beat.timeout%22:%223600000%22,%22preserved.ip.delete.timeout%22:%223600000%22%7D";

pub(crate) struct Site {
    pub(crate) nodes: Vec<Rollcall>,
    /// The session node that the operator uses. A step that takes it down must choose another.
    pub(crate) contact: usize,
    /// `NAME:SECRET`, once keys exist. The admin token cannot register instances then.
    operator_key: Option<String>,
    shape: Shape,
    folder: PathBuf,
    network: Network,
    _cluster: Cluster,
}

impl Site {
    /// Starts a cluster without keys.
    pub(super) fn start(
        folder: &Path,
        shape: Shape,
        binary: &Path,
        settings: &[(&'static str, &str)],
    ) -> Self {
        write_new_boot_id(folder);
        let mut network = Network::of(shape.len().try_into().expect("a few nodes"));
        for host in &mut network.hosts {
            host.boot_id_file = Some(folder.join(BOOT_ID_FILE));
        }
        serve_backend();
        let meta_nodes = shape.iter().filter(|it| it.has_role("meta")).count();
        let cluster = Cluster::on_hosts(&network.hosts[..meta_nodes])
            .full_size()
            .set("admin.token", ADMIN_TOKEN)
            .set("nacos.probe_networks", Network::TEST_IP);
        let cluster = settings.iter().fold(cluster, |it, &(key, value)| it.set(key, value));
        let nodes = form(shape.iter().enumerate(), |(index, plan)| {
            let host = &network.hosts[index];
            let options = match plan.has_role("meta") {
                true => cluster.options(index),
                false => cluster.non_meta_options_on(&format!("n{index}"), host),
            };
            let options = plan
                .configure(options)
                .with_binary(binary)
                .with_cores(CORES)
                .set("nacos.http", format!("{}:8848", host.ip))
                .set("nacos.grpc", format!("{}:9848", host.ip));
            Rollcall::on(options, &cluster.data_dir(index))
        });
        Self {
            nodes,
            contact: shape.iter().position(|it| it.has_role("session")).expect("a session node"),
            operator_key: None,
            shape,
            folder: folder.to_owned(),
            network,
            _cluster: cluster,
        }
    }

    /// The indexes of the nodes that have this role.
    pub(crate) fn with_role(&self, role: &str) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&it| self.shape[it].has_role(role)).collect()
    }

    pub(crate) fn in_zone(&self, zone: &str) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&it| self.shape[it].zone == Some(zone)).collect()
    }

    pub(crate) fn all_except(&self, indexes: &[usize]) -> Vec<usize> {
        (0..self.nodes.len()).filter(|it| !indexes.contains(it)).collect()
    }

    /// A command of the operator.
    pub(crate) fn admin(&self, line: &str) -> Cli {
        Cli::line(line).at(self.nodes[self.contact].addresses.meta).token(Some(ADMIN_TOKEN))
    }

    /// Waits as the manual asks between two restarts.
    pub(crate) fn wait_until_healthy(&self) {
        self.admin("status --wait 150").ok();
    }

    /// Waits until every node lists all others, and the cluster is healthy.
    pub(crate) fn wait_until_all_have_joined(&self) {
        self.wait_until_healthy();
        wait_until_settled(&self.nodes);
    }

    /// Turns logins on in the order of the manual, unless they are on.
    pub(crate) fn require_logins(&mut self) {
        if self.operator_key.is_some() {
            return;
        }
        self.admin("access add-key anonymous --publish * --subscribe * --read-config *").ok();
        self.for_each_key(
            "add-key --publish shop-*,open-* --subscribe * --read-config *",
            PASSWORD,
        );
        self.admin(&format!(
            "access add-key anonymous --publish open-* --subscribe open-*,{SETTINGS}"
        ))
        .ok();
        let added = self
            .admin("access add-key operator --may administer --publish * --write-config *")
            .ok();
        let secret = added.split_whitespace().last().expect("a secret");
        self.operator_key = Some(format!("operator:{secret}"));
    }

    /// Runs a command of `rollcall access` that sets a password, for the key of each application.
    pub(crate) fn for_each_key(&self, line: &str, password: &str) {
        let mut file = tempfile::NamedTempFile::new().expect("a temporary file");
        file.write_all(password.as_bytes()).expect("a writable file");
        for name in key_names() {
            self.admin(&format!("access {line}"))
                .args([name, "--password-file"])
                .arg(file.path())
                .ok();
        }
    }

    /// Runs `backup` or `restore` with the site's file.
    pub(crate) fn with_backup(&self, line: &str) {
        self.admin(line).arg(self.folder.join(BACKUP_FILE)).ok();
    }

    /// Makes a firewall refuse the applications' connections to a node.
    pub(crate) fn block_clients(&self, index: usize) {
        let ip = self.network.hosts[index].ip;
        let rule = format!("ip daddr {ip} tcp dport {{ 8848, 9600, 9848 }} reject with tcp reset");
        let table = format!(
            "table ip drill {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}"
        );
        stdout(Command::new("nft").arg(table));
    }

    pub(crate) fn unblock_clients(&self) {
        stdout(Command::new("nft").arg("delete table ip drill"));
    }

    /// Drops all packets between these nodes and the others. The applications still reach every node.
    pub(crate) fn cut_off(&self, indexes: &[usize]) {
        for outside in self.all_except(indexes) {
            for &inside in indexes {
                self.network.cut(inside, outside);
                self.network.cut(outside, inside);
            }
        }
    }

    /// Like [`Self::cut_off`], but firewalls answer with resets.
    pub(crate) fn reject_between(&self, index: usize) {
        for outside in self.all_except(&[index]) {
            self.network.reject(index, outside);
            self.network.reject(outside, index);
        }
    }

    pub(crate) fn end_cut(&self) {
        self.network.remove_firewalls();
        (0..self.nodes.len()).for_each(|index| self.network.plug(index));
    }

    pub(crate) fn kill_together(&mut self, indexes: &[usize]) {
        kill_together(self.nodes_at(indexes));
    }

    pub(crate) fn restart_together(&mut self, indexes: &[usize]) {
        restart_all(self.nodes_at(indexes));
    }

    fn nodes_at(&mut self, indexes: &[usize]) -> impl Iterator<Item = &mut Rollcall> {
        let nodes = self.nodes.iter_mut().enumerate();
        nodes.filter(|(index, _)| indexes.contains(index)).map(|(_, node)| node)
    }

    /// Ends all nodes at once. They find another boot id when they start again.
    pub(crate) fn cut_power(&mut self) {
        kill_together(&mut self.nodes);
        write_new_boot_id(&self.folder);
    }

    /// All start as healthy, so only the probes can tell the dead ones.
    pub(super) fn register_persistent_instances(&self) {
        for address in
            catalog::dead_persistent_instances().chain([catalog::living_persistent_instance()])
        {
            for service in OPEN_SERVICES {
                self.change_instance("POST", service, &address, "ephemeral=false");
            }
        }
    }

    pub(super) fn replace_marker(&self, round: u32) {
        for service in SERVICES {
            self.change_instance("POST", service, &catalog::marker(round), MARKER_METADATA);
            self.change_instance("DELETE", service, &catalog::marker(round - 1), "");
        }
    }

    pub(super) fn publish_settings(&self, round: u32) {
        let node = &self.nodes[self.contact];
        let entry = format!("dataId={SETTINGS}&group=DEFAULT_GROUP&content={round}");
        self.send(node.nacos(), "POST", "/nacos/v1/cs/configs", FORM, &entry);
        let data = json!({
            "dataId": SETTINGS, "group": "DEFAULT_GROUP", "instanceId": "DEFAULT_INSTANCE_ID", "version": round + 1, "data": round.to_string(),
        });
        self.send(
            node.addresses.meta,
            "POST",
            "/persistentData/put",
            "application/json",
            &data.to_string(),
        );
    }

    fn change_instance(&self, method: &str, service: &str, address: &str, parameters: &str) {
        let (ip, port) = address.split_once(':').expect("an address");
        let path =
            format!("/nacos/v1/ns/instance?serviceName={service}&ip={ip}&port={port}&{parameters}");
        self.send(self.nodes[self.contact].nacos(), method, &path, FORM, "");
    }

    /// Sends a request of the operator, and repeats it after a server error.
    fn send(&self, server: SocketAddr, method: &str, path: &str, content_type: &str, body: &str) {
        let token = self.operator_key.as_deref().unwrap_or(ADMIN_TOKEN);
        let headers = format!("Authorization: Bearer {token}\r\nContent-Type: {content_type}\r\n");
        eventually(&format!("{method} {path} succeeds"), || {
            let reply = http::send(server, method, path, &headers, body);
            assert!(matches!(reply.status, 200 | 500..), "{method} {path}: {reply:?}");
            reply.status == 200
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for (index, node) in self.nodes.iter().enumerate() {
            let _ = fs::write(self.folder.join(format!("n{index}.log")), node.log().join("\n"));
        }
    }
}

fn key_names() -> impl Iterator<Item = &'static str> {
    let sdks = catalog::all_sdks();
    sdks.filter(|it| it.kind.is_nacos()).map(|it| it.name)
}

fn write_new_boot_id(folder: &Path) {
    let id = fs::read("/proc/sys/kernel/random/uuid").expect("a Linux host");
    fs::write(folder.join(BOOT_ID_FILE), id).expect("a writable folder");
}

/// Answers the gateway's requests and the health probes, on all addresses of the test's host.
fn serve_backend() {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, BACKEND_PORT)).expect("a free port");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // A frozen node can leave a probe's connection open.
            std::thread::spawn(move || {
                let mut head = BufReader::new(&stream).lines().map_while(Result::ok);
                if head.any(|line| line.is_empty()) {
                    let _ = stream.write_all(
                        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok",
                    );
                }
            });
        }
    });
}
