//! Credentials stay out of the log, the console, the history, redirects and errors.

use rollcall_tests::access::{Key, run_access};
use rollcall_tests::{Options, Rollcall, eventually, http};

const TOKEN: &str = "the-admin-token-of-this-test";
/// A credential that only its name gives away.
const PASSWORD: &str = "hunter2";
const RELOAD: &str = "/nacos/v2/core/loader/reloadCurrent";

#[test]
fn no_output_repeats_a_credential() {
    let options = Options::cores(1)
        .with_nacos()
        .variable("ROLLCALL__ADMIN__TOKEN", TOKEN)
        .variable("ROLLCALL__ADMIN__TRUST_LOOPBACK", true)
        .variable("ROLLCALL__LOG__FILTER", "info,rollcall=trace");
    let node = Rollcall::with(options);
    let key = Key::add(&node, "ops", &["--may", "administer", "--publish", "*"]);
    let (secret, token) = (&key.secret, key.log_in(&node).expect("a token"));
    let (admin, nacos, bearer) = (node.addresses.session, node.nacos(), key.bearer());
    let mut outputs = Vec::new();

    for given in [
        format!("username=ops&password={secret}"),
        format!("username={secret}&%70assWord={PASSWORD}"),
        format!("accessToken={token}&accessToken={PASSWORD}%zz"),
        format!("to=http%3A%2F%2Fops%3A{PASSWORD}%40host%3Fsignature%3D{PASSWORD}"),
    ] {
        outputs.extend(send_everywhere(&node, &bearer, &given));
    }
    for given in [secret, &token, TOKEN] {
        let output = run_access(&node, &["remove-key", &format!("ops:{given}")]);
        outputs.push(format!("{output:?}"));
    }
    let instance =
        format!("/nacos/v1/ns/instance?serviceName=a&ip=127.0.0.1&port=1&accessToken={token}");
    assert_eq!(http::request(nacos, "POST", &instance, None).status, 200);
    let update = format!("{instance}&metadata=%7B%22password%22:%22{PASSWORD}%22%7D");
    assert_eq!(http::request(nacos, "PUT", &update, None).status, 200);
    let page = |path| http::request_with(admin, "GET", path, &bearer).body;
    eventually("the update is recorded", || page("/api/history").contains("password"));
    outputs.extend(["/api/history", "/console/history", "/console/operators"].map(page));

    let moved = http::get(nacos, &format!("{RELOAD}?username=ops&password={secret}&count=77"));
    let location = moved.header("location").expect("a redirect");
    let path = location.trim_start_matches(&format!("http://{admin}"));
    assert_eq!(http::get(admin, path).status, 200);
    eventually("the change is audited", || node.log().concat().contains("count=77"));

    outputs.extend(node.log());
    let proof = token.rsplit(':').next().expect("a proof");
    outputs.retain(|text| [secret, proof, TOKEN, PASSWORD].iter().any(|it| text.contains(it)));
    assert!(outputs.is_empty(), "{} leaks: {outputs:#?}", outputs.len());
}

/// Sends parameters in queries, paths, values and bodies, and returns the responses.
fn send_everywhere(node: &Rollcall, bearer: &str, given: &str) -> Vec<String> {
    let mut responses = Vec::new();
    for (method, start) in [
        ("GET", &*format!("{RELOAD}?count=100&")),
        ("GET", &format!("{RELOAD}?count=100?")),
        ("GET", "/console/services?"),
        ("GET", "/nacos/v1/missing;"),
        ("GET", "/v1/missing;"),
        ("POST", "/api/access/remove?name="),
        ("POST", "/nacos/v2/ns/instance?serviceName=a&ip=127.0.0.1&port="),
    ] {
        for port in [node.addresses.session, node.nacos()] {
            for headers in [bearer, "Origin: http://localhost\r\n"] {
                let body = if method == "POST" { given } else { "" };
                let reply = http::send(port, method, &format!("{start}{given}"), headers, body);
                responses.push(format!("{reply:?}"));
            }
        }
    }
    responses
}
