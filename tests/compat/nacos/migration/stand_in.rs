//! A stand-in for Nacos: a node without keys, behind relays that answer where Nacos differs from it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use rollcall_tests::relay::Direction;
use rollcall_tests::{Cli, Relay, Rollcall, http};

use super::responder::{NacosRelease, NacosResponder};

pub(super) const USER: &str = "shop";
pub(super) const PASSWORD: &str = "an-old-password";
pub(super) const SIGNING_KEY: &str = "dGhlIGtleSBvZiB0aGUgc3RhbmQtaW4gZm9yIE5hY29z";
pub(super) const PASSWORD_HASH: &str =
    "$2a$04$6xSMfW7Ux8TCIrBC5h6CIOLFezvx6wfaFMnxghc28Rz27f2Lo06lK";
/// The token of that user, signed with that key. It expires in 2100.
pub(super) const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjo0MTAyNDQ0ODAwfQ.Ua57uMnFmncpGxnIFV8tccW7unc0tZls7Xt3267rr6E";

pub(super) struct StandIn {
    pub(super) node: Rollcall,
    /// The address that the command reads.
    pub(super) own_address: Relay,
    responder: Arc<Mutex<NacosResponder>>,
}

impl StandIn {
    pub(super) fn start(release: NacosRelease) -> Self {
        let node = crate::nacos::node(1);
        let responder = Arc::new(Mutex::new(NacosResponder::new(release, &node)));
        Self { own_address: address_for(&node, &responder), node, responder }
    }

    pub(super) fn responder(&self) -> MutexGuard<'_, NacosResponder> {
        self.responder.lock().expect("an unpoisoned lock")
    }

    /// An address for clients. Once it leads elsewhere, it is a plain TCP proxy.
    pub(super) fn address(&self) -> Relay {
        address_for(&self.node, &self.responder)
    }

    pub(super) fn change(&self, method: &str, path: &str) {
        let reply = http::request(self.node.nacos(), method, &format!("/nacos/v1/{path}"), None);
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
    }

    pub(super) fn publish(&self, group: &str, data_id: &str, content: &str) {
        self.change(
            "POST",
            &format!("cs/configs?group={group}&dataId={data_id}&content={content}"),
        );
    }

    pub(super) fn import(&self, nodes: &[Rollcall]) -> Cli {
        let command =
            Cli::line(&format!("import-nacos {} --username {USER}", self.own_address.address));
        nodes
            .iter()
            .fold(command.env("NACOS_PASSWORD", PASSWORD), |it, node| it.at(node.addresses.session))
    }
}

fn address_for(node: &Rollcall, responder: &Arc<Mutex<NacosResponder>>) -> Relay {
    let (node, responder) = (node.nacos(), Arc::clone(responder));
    Relay::with_filter(node.ip(), node, move |connection| {
        let (is_nacos, is_answered) =
            (connection.server.peer_addr()? == node, AtomicBool::new(false));
        let responder = Arc::clone(&responder);
        Ok(Box::new(move |direction, bytes| {
            if is_answered.load(Ordering::SeqCst) {
                return Ok(());
            }
            let request = (is_nacos && direction == Direction::ToServer)
                .then(|| String::from_utf8_lossy(bytes));
            let answer =
                request.and_then(|it| responder.lock().expect("an unpoisoned lock").answer(&it));
            let Some((status, body)) = answer else {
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
