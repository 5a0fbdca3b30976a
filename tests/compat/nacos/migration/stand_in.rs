//! A stand-in for Nacos: a node without keys behind relays that add the users, tokens and identity of Nacos 2.5.1.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use rollcall_tests::relay::Direction;
use rollcall_tests::{Cli, Relay, Rollcall, http};
use serde_json::json;

pub(super) const USER: &str = "shop";
pub(super) const PASSWORD: &str = "an-old-password";
pub(super) const SIGNING_KEY: &str = "dGhlIGtleSBvZiB0aGUgc3RhbmQtaW4gZm9yIE5hY29z";
const PASSWORD_HASH: &str = "$2a$04$6xSMfW7Ux8TCIrBC5h6CIOLFezvx6wfaFMnxghc28Rz27f2Lo06lK";
/// The token of that user, signed with that key. It expires in 2100.
const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjo0MTAyNDQ0ODAwfQ.Ua57uMnFmncpGxnIFV8tccW7unc0tZls7Xt3267rr6E";

pub(super) struct StandIn {
    pub(super) node: Rollcall,
    /// The address that the command reads.
    pub(super) own_address: Relay,
}

impl StandIn {
    pub(super) fn start() -> Self {
        let node = crate::nacos::node(1);
        Self {
            own_address: address_for(node.nacos()),
            node,
        }
    }

    /// An address for clients. Once it leads elsewhere, it is a plain TCP proxy.
    pub(super) fn address(&self) -> Relay {
        address_for(self.node.nacos())
    }

    pub(super) fn change(&self, method: &str, path: &str) {
        let reply = http::request(
            self.node.nacos(),
            method,
            &format!("/nacos/v1/{path}"),
            None,
        );
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
    }

    pub(super) fn publish(&self, group: &str, data_id: &str, content: &str) {
        self.change(
            "POST",
            &format!("cs/configs?group={group}&dataId={data_id}&content={content}"),
        );
    }

    pub(super) fn import(&self, nodes: &[Rollcall]) -> Cli {
        let command = Cli::line(&format!(
            "import-nacos {} --username {USER}",
            self.own_address.address
        ));
        nodes
            .iter()
            .fold(command.env("NACOS_PASSWORD", PASSWORD), |it, node| {
                it.at(node.addresses.session)
            })
    }
}

fn address_for(node: SocketAddr) -> Relay {
    Relay::with_filter(node.ip(), node, move |connection| {
        let (is_nacos, is_answered) = (
            connection.server.peer_addr()? == node,
            AtomicBool::new(false),
        );
        Ok(Box::new(move |direction, bytes| {
            if is_answered.load(Ordering::SeqCst) {
                return Ok(());
            }
            let request = (is_nacos && direction == Direction::ToServer)
                .then(|| String::from_utf8_lossy(bytes));
            let Some((status, body)) = request.and_then(|it| answer(node, &it)) else {
                return connection.send(direction, bytes);
            };
            is_answered.store(true, Ordering::SeqCst);
            let response = format!(
                "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            connection.send(Direction::ToClient, response.as_bytes())
        }))
    })
}

/// The response to a request that the node would not answer as Nacos does.
fn answer(node: SocketAddr, request: &str) -> Option<(u16, String)> {
    let target = request.split(' ').nth(1)?;
    let body = match target.strip_prefix("/nacos/v1/")?.split('?').next()? {
        "auth/login" | "auth/users/login" => json!({"accessToken": TOKEN, "tokenTtl": 18_000}),
        "console/server/state" => json!({"version": "2.5.1", "auth_enabled": "true"}),
        _ if !request.contains("rollcall-import-nacos") => return None,
        _ if !request.starts_with("GET ") || !request.contains(TOKEN) => {
            return Some((403, String::new()));
        }
        "auth/users" => json!({"pageItems": [{"username": USER, "password": PASSWORD_HASH}]}),
        "auth/roles" => json!({"pageItems": [{"username": USER, "role": "apps"}]}),
        "auth/permissions" => {
            json!({"pageItems": [{"role": "apps", "resource": ":*:*", "action": "rw"}]})
        }
        _ if target.contains("show=all") && http::get(node, target).status == 404 => {
            return Some((200, String::new()));
        }
        _ if target.contains("search=") && target.contains("tenant=public") => {
            json!({"pageItems": []})
        }
        _ => return None,
    };
    Some((200, body.to_string()))
}
