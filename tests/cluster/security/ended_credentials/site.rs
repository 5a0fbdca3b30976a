//! The cluster of the table, and what its administrator does.

use std::net::SocketAddr;

use rollcall_tests::access::Key;
use rollcall_tests::{
    Certificates, Cli, Cluster, Rollcall, config_store, eventually, http, wait_for,
};
use serde_json::json;

use super::holders::{Access, Ports};
use crate::security::guards::tunnel;

pub(super) const EVERYTHING: &str = "--publish * --subscribe * --read-config * --write-config *";
const ADMIN_TOKEN: &str = "the-token-of-the-administrator";
const FIRST_PASSWORD: &str = "the-first-password";

pub(super) struct Site {
    pub(super) certificates: Certificates,
    /// The first takes the changes, the second serves the holders, and the third shows their providers.
    nodes: Vec<Rollcall>,
    /// The token of a key that no row changes.
    observer_token: String,
    cluster: Cluster,
}

impl Site {
    pub(super) fn start() -> Self {
        let certificates = Certificates::new();
        let cluster =
            Cluster::new().set("admin.token", ADMIN_TOKEN).set("admin.trust_loopback", false);
        let nodes = cluster.start_all_with(|_, it| certificates.with_client_tls(it.with_nacos()));
        let mut site = Self { certificates, nodes, observer_token: String::new(), cluster };
        let observer = site.add_key("observer");
        site.observer_token = site.log_in(&observer);
        site
    }

    /// Runs `rollcall access`, and returns its standard output.
    pub(super) fn access(&self, line: &str) -> String {
        let command = Cli::line(&format!("access {line}")).at(self.nodes[0].addresses.meta);
        command.token(Some(ADMIN_TOKEN)).ok()
    }

    /// The path of a private file with this content.
    pub(super) fn file(&self, content: &str) -> String {
        self.cluster.secret(content).display().to_string()
    }

    pub(super) fn add_key(&self, name: &str) -> Key {
        printed_key(name, &self.access(&format!("add-key {name} {EVERYTHING}")))
    }

    pub(super) fn add_user(&self, name: &str) -> Key {
        let file = self.file(FIRST_PASSWORD);
        self.access(&format!("add-key {name} {EVERYTHING} --password-file {file}"));
        super::key(name, FIRST_PASSWORD)
    }

    pub(super) fn import(&self, name: &str, hash: &str) {
        let user = json!({
            "name": name, "passwordHash": hash, "may": "nothing",
            "publish": ["*"], "subscribe": ["*"], "readConfig": ["*"], "writeConfig": ["*"],
        });
        let headers =
            format!("Authorization: Bearer {ADMIN_TOKEN}\r\nContent-Type: application/json\r\n");
        let admin = self.nodes[0].addresses.meta;
        let reply = http::send(admin, "POST", "/api/access/import", &headers, &user.to_string());
        assert_eq!(reply.json()["success"], true, "{reply:?}");
    }

    /// The ports of the holders' node, without a credential.
    pub(super) fn no_access(&self) -> Access {
        let ports = self.ports(|port| port);
        Access { ports, key: None, token: None, cookie: None, has_certificate: false }
    }

    /// A key, with a login token and a sign-in.
    pub(super) fn access_of(&self, key: &Key) -> Access {
        let (token, cookie) = (Some(self.log_in(key)), Some(self.sign_in(key)));
        Access { key: Some(key.clone()), token, cookie, ..self.no_access() }
    }

    /// Signs a certificate, and opens tunnels that present it.
    pub(super) fn certify(&self, name: &str) -> Access {
        self.certificates.run_tls("sign", &[name]);
        let ports = self.ports(|port| tunnel::open(port, &self.certificates, name));
        Access { ports, has_certificate: true, ..self.no_access() }
    }

    fn ports(&self, route: impl Fn(SocketAddr) -> SocketAddr) -> Ports {
        let node = &self.nodes[1];
        Ports {
            bolt: route(node.addresses.bolt),
            grpc: route(node.nacos_grpc()),
            http: route(node.nacos()),
            admin: route(node.addresses.session),
        }
    }

    /// Waits until every node has the key.
    fn log_in(&self, key: &Key) -> String {
        let tokens = self.nodes.iter().map(|node| wait_for("the key logs in", || key.log_in(node)));
        Vec::from_iter(tokens).swap_remove(1)
    }

    /// Returns the cookie.
    pub(super) fn sign_in(&self, key: &Key) -> String {
        let form = format!("username={}&password={}", key.name, config_store::encode(&key.secret));
        let reply = self.submit("sign-in", "a=b", &form);
        let cookie = reply.header("set-cookie").and_then(|it| it.split(';').next());
        cookie.expect("a cookie").to_owned()
    }

    /// Submits a form of the console, which must succeed.
    pub(super) fn submit(&self, page: &str, cookie: &str, form: &str) -> http::Reply {
        let address = self.nodes[0].addresses.session;
        let headers = format!(
            "Origin: http://{address}\r\nCookie: {cookie}\r\nContent-Type: application/x-www-form-urlencoded\r\n"
        );
        let reply = http::send(address, "POST", &format!("/console/{page}"), &headers, form);
        assert!(reply.status == 303 || reply.body.contains("Done."), "{reply:?}");
        reply
    }

    /// The address and the path at which the observer follows a service.
    pub(super) fn observed(&self, service: &str) -> (SocketAddr, String) {
        let path = format!("/v1/services/{service}?accessToken={}", self.observer_token);
        (self.nodes[2].nacos(), path)
    }

    pub(super) fn publish(&self, service: &str, provider: &str) {
        self.send("PUT", &format!("/v1/services/{service}/{provider}?ttl=3600"));
    }

    pub(super) fn publish_config(&self, entry: &str, content: &str) {
        let (path, group) = (config_store::V1, config_store::GROUP);
        self.send("POST", &format!("{path}?dataId={entry}&group={group}&content={content}"));
    }

    fn send(&self, method: &str, path: &str) {
        let path = format!("{path}&accessToken={}", self.observer_token);
        eventually(&format!("{method} {path} succeeds"), || {
            http::request(self.nodes[0].nacos(), method, &path, None).status == 200
        });
    }
}

/// The key whose secret a command has printed.
pub(super) fn printed_key(name: &str, output: &str) -> Key {
    super::key(name, output.split_whitespace().last().expect("a secret"))
}
