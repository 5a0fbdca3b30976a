//! Real SDKs follow a gray release on three nodes, through a killed leader, a promotion and a rollback.
//!
//! The Go and Python SDKs declare the address of a network interface, and Java 1.4 is known by its
//! connection. The clients of the beta therefore run on a host of their own.

use std::net::Ipv4Addr;

use rollcall_tests::cluster::leader;
use rollcall_tests::config_store::{GROUP, V1};
use rollcall_tests::network::Host;
use rollcall_tests::{Cli, ClientKind, Cluster, Network, Rollcall, SimClient, eventually, http};
use serde_json::{Value as Json, json};

use Audience::{Beta, Others, Tagged};

const ENTRY: &str = "shop.properties";
const TAG: &str = "canary";
const ADMIN_TOKEN: &str = "the-token-of-the-operator";
/// This SDK cannot send a tag.
const JAVA_1: ClientKind = ClientKind::Nacos("1.4.8");
const SDKS: [ClientKind; 4] =
    [JAVA_1, ClientKind::Nacos("2.5.1"), ClientKind::NacosGo, ClientKind::NacosPython];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Audience {
    Beta,
    Tagged,
    Others,
}

struct Listener {
    audience: Audience,
    ip: Ipv4Addr,
    client: SimClient,
}

impl Listener {
    fn start(kind: ClientKind, audience: Audience, beta_host: &Host, nodes: &[Rollcall]) -> Self {
        let labels = ("nacos_app_conn_labels".to_owned(), format!("Vipserver-Tag={TAG}"));
        let (ip, mut client) = match audience {
            Beta => (beta_host.ip, beta_host.run(|| SimClient::start(kind))),
            Tagged => (Network::TEST_IP, SimClient::start_with_env(kind, [labels])),
            Others => (Network::TEST_IP, SimClient::start(kind)),
        };
        let servers: Vec<_> = nodes.iter().map(|it| it.nacos().to_string()).collect();
        let fields =
            json!({"servers": servers.join(","), "instance": null, "user": null, "password": null});
        client.command("connect_config", fields);
        client.command("listen_config", json!({"dataId": ENTRY}));
        Self { audience, ip, client }
    }
}

struct Drill {
    /// The running nodes. The operator uses the first.
    nodes: Vec<Rollcall>,
    listeners: Vec<Listener>,
}

impl Drill {
    fn start(cluster: &Cluster, hosts: &[Host], beta_host: &Host) -> Self {
        let nodes = cluster.start_all_with(|index, options| {
            let ip = hosts[index].ip;
            options.set("nacos.http", format!("{ip}:8848")).set("nacos.grpc", format!("{ip}:9848"))
        });
        let all = SDKS.into_iter().flat_map(|kind| [Beta, Tagged, Others].map(|it| (kind, it)));
        let listeners = all
            .filter(|&it| it != (JAVA_1, Tagged))
            .map(|(kind, audience)| Listener::start(kind, audience, beta_host, &nodes))
            .collect();
        Self { nodes, listeners }
    }

    fn admin(&self, line: &str) -> Cli {
        Cli::line(line).at(self.nodes[0].addresses.meta).token(Some(ADMIN_TOKEN))
    }

    /// Runs `rollcall config COMMAND ENTRY`, with these further arguments.
    fn config(&self, command: &str, arguments: &[&str]) -> Cli {
        self.admin(&format!("config {command} {ENTRY}")).args(arguments)
    }

    /// Asserts that this is the next content that each listener of these audiences receives. Any content
    /// that a listener should not have received would come before it.
    #[track_caller]
    fn receive(&mut self, audiences: &[Audience], content: &str) {
        let listeners = self.listeners.iter_mut().filter(|it| audiences.contains(&it.audience));
        for Listener { audience, client, .. } in listeners {
            let received = client.config(ENTRY);
            assert_eq!(received, Some(content.into()), "{:?} among {audience:?}", client.kind);
        }
    }

    /// Waits until `rollcall config listeners` shows each listener once, with the gray version of its
    /// audience. An empty name stands for the ordinary version.
    #[track_caller]
    fn wait_until_listed(&self, beta_gets: &str, tagged_gets: &str) {
        let sorted = |mut rows: Vec<Json>| {
            rows.sort_by_key(Json::to_string);
            rows
        };
        let expected = self.listeners.iter().map(|it| match it.audience {
            Beta => json!([it.ip, "", beta_gets]),
            Tagged => json!([it.ip, TAG, tagged_gets]),
            Others => json!([it.ip, "", ""]),
        });
        let expected = sorted(expected.collect());
        eventually(&format!("the listeners are {}", json!(expected)), || {
            let list = self.config("listeners", &["--json"]).ok();
            let list: Json = serde_json::from_str(&list).expect("JSON");
            let rows = list["listeners"].as_array().expect("a list").iter();
            let rows = rows.map(|it| json!([it["betaAddress"], it["tag"], it["gray"]]));
            sorted(rows.collect()) == expected
        });
    }
}

/// What a node serves to a client with this address and tag.
fn read(node: &Rollcall, ip: Ipv4Addr, tag: &str) -> String {
    let path = format!("{V1}?dataId={ENTRY}&group={GROUP}");
    let headers = format!("X-Real-IP: {ip}\r\nVipserver-Tag: {tag}\r\n");
    http::request_with(node.nacos(), "GET", &path, &headers).body
}

#[test]
fn each_sdk_sees_only_its_content_through_a_beta_a_killed_leader_a_promotion_and_a_rollback() {
    // This builds the drivers, which is impossible from inside the virtual network.
    for kind in SDKS {
        kind.command();
    }
    let network = Network::of(4);
    let (beta_host, hosts) = network.hosts.split_last().expect("four hosts");
    let beta_ip = beta_host.ip.to_string();
    let cluster = Cluster::on_hosts(hosts).set("admin.token", ADMIN_TOKEN);
    let mut drill = Drill::start(&cluster, hosts, beta_host);
    drill.wait_until_listed("", "");
    drill.config("set", &["first"]).ok();
    drill.receive(&[Beta, Tagged, Others], "first");

    drill.config("gray start", &["beta-1", "--ips", &beta_ip]).ok();
    drill.receive(&[Beta], "beta-1");
    drill.config("gray start", &["tagged", "--tag", TAG]).ok();
    drill.receive(&[Tagged], "tagged");
    drill.wait_until_listed("beta", "tag_canary");

    let mut killed = drill.nodes.remove(leader(&drill.nodes));
    killed.kill_now();
    // The listeners of the killed node may still be reconnecting during this change.
    eventually("the beta is changed", || {
        drill.config("gray start", &["beta-2", "--ips", &beta_ip]).result().is_ok()
    });
    drill.receive(&[Beta], "beta-2");
    drill.wait_until_listed("beta", "tag_canary");

    drill.config("gray promote", &["--beta"]).ok();
    drill.receive(&[Others], "beta-2");
    drill.wait_until_listed("", "tag_canary");
    for Listener { client, .. } in drill.listeners.iter_mut().filter(|it| it.audience == Beta) {
        assert_eq!(client.received_configs(ENTRY), [], "{:?} in the promotion", client.kind);
    }

    drill.config("rollback", &[]).ok();
    drill.receive(&[Beta, Others], "first");

    killed.restart();
    eventually("the former leader has caught up", || {
        ["", TAG].map(|tag| read(&killed, beta_host.ip, tag)) == ["first", "tagged"]
    });
    drill.nodes.insert(0, killed);
    drill.admin("status --wait 150").ok();
    drill.config("gray stop", &[]).ok();
    drill.receive(&[Tagged], "first");
    drill.config("set", &["last"]).ok();
    drill.receive(&[Beta, Tagged, Others], "last");
}
