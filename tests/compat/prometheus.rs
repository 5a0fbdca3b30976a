//! Debian's Prometheus finds its targets through `http_sd_configs`.

use std::cell::RefCell;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rollcall_tests::access::Key;
use rollcall_tests::addresses::free_port;
use rollcall_tests::cluster_checks::services;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Options, Registration, Rollcall, cpu, eventually, http};
use serde_json::{Value as Json, json};
use tempfile::TempDir;

/// The program that `.ci/run` has unpacked, or else the installed one.
fn program() -> PathBuf {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools");
    let unpacked = tools.join("prometheus/usr/bin/prometheus");
    if unpacked.exists() { unpacked } else { "prometheus".into() }
}

/// A Prometheus server with one job. It is killed on drop.
struct Prometheus {
    process: Child,
    address: SocketAddr,
    _directory: TempDir,
}

impl Prometheus {
    /// Starts a server that asks each of the nodes, and labels each target with its service.
    fn start(nodes: &[SocketAddr], key: Option<&Key>) -> Self {
        let source = |node| {
            let url = format!("http://{node}/nacos/prometheus");
            // The interval is also the timeout of a request.
            let mut source = json!({"url": url, "refresh_interval": "4s"});
            if let Some(key) = key {
                source["basic_auth"] = json!({"username": key.name, "password": key.secret});
            }
            source
        };
        let config = json!({"scrape_configs": [{
            "job_name": "rollcall",
            "scrape_interval": "1s",
            "http_sd_configs": nodes.iter().map(source).collect::<Json>(),
            "relabel_configs": [{"source_labels": ["__meta_serviceName"], "target_label": "service"}],
        }]});
        let directory = TempDir::new().expect("a temporary directory");
        fs::write(directory.path().join("config.yml"), config.to_string()).expect("it is writable");
        let address = free_port(Ipv4Addr::LOCALHOST);
        let process = Command::new(program())
            .args(["--config.file=config.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(directory.path())
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .stderr(Stdio::null())
            .spawn()
            .expect("Prometheus starts; `.ci/run compat` provides it");
        let prometheus = Self { process, address, _directory: directory };
        cpu::release();
        eventually("Prometheus is ready", || {
            TcpStream::connect(address).is_ok() && http::get(address, "/-/ready").status == 200
        });
        prometheus
    }

    fn targets(&self) -> Vec<Json> {
        let targets = http::get(self.address, "/api/v1/targets").json()["data"].take();
        serde_json::from_value(targets["activeTargets"].clone()).unwrap_or_default()
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn prometheus_logs_in_and_scrapes_the_instances_of_every_protocol() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    Key::add(&node, "anonymous", &["--publish", "*"]);
    let key = Key::add(&node, "prometheus", &["--subscribe", "*"]);
    // The other server has metrics that need no key.
    let scraped = Rollcall::start(1);
    let at = scraped.addresses.session;
    let mut bolt = node.client();
    let value = [format!("bolt://{at}?1st.key=a").into()];
    bolt.register_ok(&Registration::new("bolt", "one").publish(Some(&value)));
    let mut grpc = NacosGrpcClient::connect(node.nacos_grpc());
    let metadata = json!({"区域": "east", "a b/c": "d"});
    grpc.register("grpc", &json!({"ip": at.ip(), "port": at.port(), "metadata": metadata}));
    let lease = format!("/v1/services/http/{at}?ttl=3600");
    assert_eq!(http::request(node.nacos(), "PUT", &lease, None).status, 200);

    let prometheus = Prometheus::start(&[node.nacos()], Some(&key));

    eventually("each target is scraped", || {
        let targets = prometheus.targets();
        let up = targets.iter().filter(|it| it["health"] == "up");
        let mut services: Vec<_> = up.filter_map(|it| it["labels"]["service"].as_str()).collect();
        services.sort_unstable();
        services == ["bolt", "grpc", "http"]
    });
}

#[test]
fn prometheus_keeps_its_targets_and_finds_new_ones_when_a_node_is_killed() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let (services, at) = (services(), nodes[0].addresses.session.to_string());
    let provider = RefCell::new(nodes[0].client());
    provider.borrow_mut().publish_all(&services, "a", 1, &at);
    let prometheus = Prometheus::start(&[nodes[1].nacos()], None);
    let count_targets = || {
        // An idle connection would be closed.
        provider.borrow_mut().heartbeat();
        prometheus.targets().len()
    };
    eventually("all targets are found", || count_targets() == services.len());

    nodes[2].kill();

    let lease = format!("/v1/services/added/{at}?ttl=3600");
    eventually("the lease is accepted", || {
        http::request(nodes[0].nacos(), "PUT", &lease, None).status == 200
    });
    eventually("the new target is found", || {
        let count = count_targets();
        assert!(count >= services.len(), "{count} targets");
        count == services.len() + 1
    });
}
