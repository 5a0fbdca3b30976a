//! The end of a sign-in, and of the requests that it has begun.

use std::io::{Read, Write};

use rollcall_tests::cluster::restart_all;
use rollcall_tests::{Cluster, Rollcall, eventually, http};

use super::{ADMIN_PASSWORD, Console, assert_page, node_with_a_team, twice};

const TOKEN: &str = "correct-horse-battery";

impl Console {
    /// Another browser with the same cookie.
    fn copy_at(&self, node: &Rollcall) -> Self {
        Self { address: node.addresses.session, cookie: self.cookie.clone() }
    }

    /// Sends the head of a form, and returns once the node has admitted it.
    fn begin_form(&self, path: &str, form: &str) -> std::net::TcpStream {
        let Self { address, cookie } = self;
        let head = format!(
            "POST /console/{path} HTTP/1.1\r\nHost: {address}\r\nOrigin: http://{address}\r\nCookie: {cookie}\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\
             Expect: 100-continue\r\nConnection: close\r\n\r\n",
            form.len()
        );
        let stream = http::begin(*address, head.as_bytes());
        eventually("the node asks for the body", || http::peek_status(&stream) == Some(100));
        stream
    }
}

#[test]
fn a_sign_out_ends_the_copies_of_its_cookie_on_all_nodes_and_no_other_sign_in() {
    let cluster = Cluster::new().set("access.first_password", ADMIN_PASSWORD);
    let cluster = cluster.set("admin.token", TOKEN).set("admin.trust_loopback", true);
    let mut nodes = cluster.start_all();
    let mut pairs = Vec::new();
    for (name, password) in [("nacos", ADMIN_PASSWORD), ("", TOKEN)] {
        let [other, mut own] = [&nodes[1], &nodes[0]]
            .map(|node| Console::sign_in(node, name, password).expect("the right password"));
        let copy = own.copy_at(&nodes[2]);
        assert!(copy.is_signed_in());

        assert_eq!(own.post("sign-out", "").status, 303);

        pairs.push((copy, other));
    }

    for is_restarted in [false, true] {
        if is_restarted {
            nodes.iter_mut().for_each(Rollcall::kill);
            restart_all(&mut nodes);
        }
        for (node, (copy, other)) in
            nodes.iter().flat_map(|node| pairs.iter().map(move |it| (node, it)))
        {
            eventually("only the copy has ended", || {
                !copy.copy_at(node).is_signed_in() && other.copy_at(node).is_signed_in()
            });
        }
    }

    nodes[1..].iter_mut().for_each(Rollcall::kill);
    let mut alone = pairs[0].1.copy_at(&nodes[0]);
    let refused = alone.post("sign-out", "");
    assert_page(&refused, 503, "you may still be signed in");
    assert!(refused.header("set-cookie").is_none() && refused.body.contains("Sign out"));
}

#[test]
fn a_form_whose_body_arrives_after_the_sign_out_changes_nothing() {
    let (node, mut admin) = node_with_a_team();
    let form = format!("user=eve&{}", twice("hush-2"));
    let mut stream = admin.begin_form("users/add", &form);

    admin.change("sign-out", "");
    stream.write_all(form.as_bytes()).expect("the connection is open");

    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    assert!(response.contains("HTTP/1.1 401"), "{response}");
    let admin = Console::sign_in(&node, "nacos", ADMIN_PASSWORD).expect("the first user");
    assert_eq!(admin.get("user?user=eve").status, 404);
}

#[test]
fn a_download_ends_with_the_password_that_has_begun_it() {
    const ENTRIES: usize = 40;
    const ENTRY_BYTES: usize = 500_000;
    let (node, mut admin) = node_with_a_team();
    let (address, content) = (node.addresses.session, "x".repeat(ENTRY_BYTES));
    let bearer = format!("Authorization: Bearer nacos:{ADMIN_PASSWORD}\r\n");
    for number in 0..ENTRIES {
        let (path, body) =
            (format!("/api/config/set?dataId={number}"), format!("{{\"content\":\"{content}\"}}"));
        let headers = format!("{bearer}Content-Type: application/json\r\n");
        assert_eq!(http::send(address, "POST", &path, &headers, &body).status, 200);
    }
    let request = format!(
        "GET /api/configs/export HTTP/1.1\r\nHost: localhost\r\n{bearer}Connection: close\r\n\r\n"
    );
    let mut stream = http::begin(address, request.as_bytes());
    eventually("the download begins", || http::peek_status(&stream) == Some(200));

    admin.change("password", &format!("currentPassword={ADMIN_PASSWORD}&{}", twice("hush-2")));

    let mut received = Vec::new();
    // The node may reset the connection.
    let _ = stream.read_to_end(&mut received);
    assert!(received.len() < ENTRIES * ENTRY_BYTES && !received.ends_with(b"\r\n0\r\n\r\n"));
}
