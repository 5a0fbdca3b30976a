//! Three nodes that require a login, and the one key that all applications use.

use std::net::SocketAddr;

use rollcall_tests::access::Key;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Cli, ClientKind, Cluster, Rollcall, SimClient, wait_for};
use serde_json::{Value as Json, json};

const ADMIN_TOKEN: &str = "the-token-of-the-operator";
const EVERYTHING: &str = "--publish * --subscribe * --read-config * --write-config *";
const USER: &str = "assistant";
const PASSWORD: &str = "the-password-of-the-assistant";
/// The version of each MCP server and agent.
pub(super) const VERSION: &str = "1.0.0";

pub(super) struct Site {
    pub(super) nodes: Vec<Rollcall>,
    token: String,
    _cluster: Cluster,
}

impl Site {
    /// Builds the drivers of these clients before any timer runs, and starts the nodes.
    pub(super) fn start(clients: &[ClientKind]) -> Self {
        clients.iter().for_each(|kind| drop(kind.command()));
        let cluster = Cluster::new().set("admin.token", ADMIN_TOKEN);
        let nodes = cluster.start_all_with_nacos();
        let command = Cli::line(&format!("access add-key {USER} {EVERYTHING} --password-file"));
        let command = command.arg(cluster.secret(PASSWORD)).at(nodes[0].addresses.meta);
        command.token(Some(ADMIN_TOKEN)).ok();
        let key = Key { name: USER.into(), secret: PASSWORD.into() };
        let tokens = nodes.iter().map(|node| wait_for("the key logs in", || key.log_in(node)));
        let token = Vec::from_iter(tokens).swap_remove(0);
        Self { nodes, token, _cluster: cluster }
    }

    /// The fields of a command with which a driver logs in at one node.
    pub(super) fn login_at(&self, node: usize) -> Json {
        let server = self.nodes[node].nacos().to_string();
        json!({"servers": server, "user": USER, "password": PASSWORD})
    }

    /// Starts an SDK, and connects its AI client to one node.
    pub(super) fn connect(&self, kind: ClientKind, node: usize) -> SimClient {
        let mut client = SimClient::start(kind);
        client.command("connect_ai", self.login_at(node));
        client
    }

    /// Sends a request with the key's token. The path must have a query.
    pub(super) fn send(&self, node: usize, method: &str, path: &str) -> Reply {
        let path = format!("{path}&accessToken={}", self.token);
        http::request(self.nodes[node].nacos(), method, &path, None)
    }
}

/// Adds the name, version and address of an MCP server or agent to the fields of a command.
pub(super) fn with_endpoint(mut fields: Json, name: &str, address: SocketAddr) -> Json {
    fields["name"] = json!(name);
    fields["version"] = json!(VERSION);
    fields["host"] = json!(address.ip().to_string());
    fields["port"] = json!(address.port());
    fields
}

/// Waits until the SDK finds the MCP server with exactly these endpoints, and returns the server.
#[track_caller]
pub(super) fn wait_for_server(sdk: &mut SimClient, name: &str, endpoints: &[SocketAddr]) -> Json {
    let address =
        |it: &Json| format!("{}:{}", it["address"].as_str().unwrap_or_default(), it["port"]);
    wait_for(&format!("{:?} finds the MCP server {name} at {endpoints:?}", sdk.kind), || {
        let server = sdk.query("get_mcp_server", json!({"name": name})).ok()?;
        has_exactly(&server["backendEndpoints"], address, endpoints).then_some(server)
    })
}

/// Waits until the SDK finds the agent with exactly these interfaces, and returns its card.
#[track_caller]
pub(super) fn wait_for_agent(sdk: &mut SimClient, name: &str, endpoints: &[SocketAddr]) -> Json {
    let address = |it: &Json| {
        let url = it["url"].as_str().unwrap_or_default();
        url.split('/').nth(2).unwrap_or_default().to_owned()
    };
    wait_for(&format!("{:?} finds the agent {name} at {endpoints:?}", sdk.kind), || {
        let card = sdk.query("get_agent", json!({"name": name})).ok()?;
        has_exactly(&card["additionalInterfaces"], address, endpoints).then_some(card)
    })
}

fn has_exactly(list: &Json, address: impl Fn(&Json) -> String, endpoints: &[SocketAddr]) -> bool {
    let listed = Vec::from_iter(list.as_array().into_iter().flatten().map(address));
    listed.len() == endpoints.len() && endpoints.iter().all(|it| listed.contains(&it.to_string()))
}
