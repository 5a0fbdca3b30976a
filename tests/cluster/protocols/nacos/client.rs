//! A client of the Nacos HTTP API for the service `shop`.

use std::net::SocketAddr;

use rollcall_tests::access::Key;
use rollcall_tests::{Rollcall, http};
use serde_json::Value as Json;

#[derive(Clone)]
pub(super) struct HttpClient {
    server: SocketAddr,
    headers: String,
}

impl HttpClient {
    pub(super) fn new(node: &Rollcall) -> Self {
        Self { server: node.nacos(), headers: String::new() }
    }

    pub(super) fn with_key(mut self, key: &Key) -> Self {
        self.headers += &key.bearer();
        self
    }

    /// A client on another host, behind a proxy on this one.
    pub(super) fn remote(mut self) -> Self {
        self.headers += "X-Forwarded-For: 192.0.2.7\r\n";
        self
    }

    /// Sends a request to a path under `/nacos`.
    pub(super) fn send(&self, method: &str, path: &str, query: &str) -> http::Reply {
        let query = query.replace('"', "%22");
        let path = format!("/nacos/{path}?serviceName=shop&{query}");
        http::request_with(self.server, method, &path, &self.headers)
    }

    /// The status of a request to a path under `/nacos/v1/ns`.
    pub(super) fn status(&self, method: &str, path: &str, query: &str) -> u16 {
        self.send(method, &format!("v1/ns/{path}"), query).status
    }

    /// Sends a request to a path under `/nacos/v1/ns` that must succeed.
    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, query: &str) -> http::Reply {
        let reply = self.send(method, &format!("v1/ns/{path}"), query);
        assert_eq!(reply.status, 200, "{reply:?}");
        reply
    }

    /// The listed instances. There are none while the list is not available.
    pub(super) fn hosts(&self) -> Vec<Json> {
        let reply = self.send("GET", "v1/ns/instance/list", "");
        let hosts = (reply.status == 200).then(|| reply.json()["hosts"].take());
        serde_json::from_value(hosts.unwrap_or_default()).unwrap_or_default()
    }

    /// The ports of the listed instances, in ascending order.
    pub(super) fn ports(&self) -> Vec<u64> {
        let hosts = self.hosts();
        let mut ports: Vec<_> = hosts.iter().filter_map(|it| it["port"].as_u64()).collect();
        ports.sort_unstable();
        ports
    }
}
