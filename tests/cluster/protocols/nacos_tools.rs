//! The Nacos paths that tools read, and Prometheus service discovery.

mod access;
mod catalog;
mod cluster;
mod console;
mod namespaces;
mod operations;
mod reference;
mod targets;

use std::net::SocketAddr;

use rollcall_tests::access::Key;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Options, Rollcall, eventually};
use serde_json::Value as Json;

fn node() -> Rollcall {
    Rollcall::with(Options::cores(2).with_nacos())
}

/// Sends requests to the paths under `/nacos`.
struct Tool {
    server: SocketAddr,
    headers: String,
}

impl Tool {
    fn new(node: &Rollcall) -> Self {
        Self::with_headers(node, "")
    }

    fn with_key(node: &Rollcall, key: &Key) -> Self {
        Self::with_headers(node, &key.bearer())
    }

    fn with_headers(node: &Rollcall, headers: &str) -> Self {
        Self { server: node.nacos(), headers: headers.to_owned() }
    }

    fn send(&self, method: &str, path: &str) -> Reply {
        let path = format!("/nacos/{}", path.replace('"', "%22"));
        http::request_with(self.server, method, &path, &self.headers)
    }

    #[track_caller]
    fn ok(&self, method: &str, path: &str) -> Reply {
        let reply = self.send(method, path);
        assert_eq!(reply.status, 200, "{method} {path}: {reply:?}");
        reply
    }

    #[track_caller]
    fn get(&self, path: &str) -> Json {
        self.ok("GET", path).json()
    }

    /// The status and the error code of a v2 or v3 request.
    fn failure(&self, method: &str, path: &str) -> (u16, u64) {
        let reply = self.send(method, path);
        let code = reply.json()["code"].as_u64();
        (reply.status, code.unwrap_or_else(|| panic!("{reply:?}")))
    }

    /// Registers an instance that outlives the test without heartbeats.
    #[track_caller]
    fn register(&self, query: &str) {
        let metadata =
            "preserved.heart.beat.timeout%3D900000%2Cpreserved.ip.delete.timeout%3D900000";
        let path = format!("v1/ns/instance?port=80&metadata={metadata}&{query}");
        self.ok("POST", &path);
    }

    /// Waits until Prometheus would get this many targets.
    fn wait_for_targets(&self, count: usize) {
        eventually("all instances are listed", || {
            let reply = self.send("GET", "prometheus");
            reply.status == 200 && items(&reply.json()).len() == count
        });
    }
}

#[track_caller]
fn items(list: &Json) -> &[Json] {
    list.as_array().unwrap_or_else(|| panic!("no list: {list}"))
}

/// One field of each item of a list.
#[track_caller]
fn column(list: &Json, field: &str) -> Json {
    items(list).iter().map(|it| it[field].clone()).collect()
}
