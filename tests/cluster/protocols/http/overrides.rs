//! Instance overrides through the `/v1` API.

use rollcall_tests::events::SseStream;
use rollcall_tests::{Options, Registration, Rollcall, eventually, http};
use serde_json::json;

const OVERRIDE: &str = "/v1/services/shop/10.0.0.1:80/override";

/// A node with one Bolt provider, and a stream that has seen it.
fn node_with_provider() -> (Rollcall, rollcall_tests::RawClient, SseStream) {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let mut provider = node.client();
    provider.register_ok(&Registration::new("shop", "p").publish(Some(&["10.0.0.1:80".into()])));
    let mut stream = SseStream::subscribe(node.nacos(), "/v1/services/shop");
    while stream.next().is_empty() {}
    (node, provider, stream)
}

#[test]
fn an_override_is_set_read_and_lifted() {
    let (node, _provider, mut stream) = node_with_provider();
    let port = node.addresses.session;
    assert_eq!(http::get(port, OVERRIDE).status, 404);

    let change = r#"{"enabled":false,"weight":2.5,"metadata":{"reason":"deploy"}}"#;
    let set = http::request(port, "PUT", OVERRIDE, Some(change));

    assert_eq!(set.json(), json!({"success": true}));
    while !stream.next().is_empty() {}
    let instance = || http::get(port, "/v1/instances/shop").json()["instances"][0].take();
    eventually("the instance is overridden", || instance()["overridden"] == true);
    let shown = ["address", "enabled", "weight", "metadata"].map(|it| instance()[it].take());
    assert_eq!(json!(shown), json!(["10.0.0.1:80", false, 2.5, {"reason": "deploy"}]));
    eventually("the override is returned", || {
        http::get(port, OVERRIDE).json()["instances"][0]["enabled"] == false
    });

    assert_eq!(http::request(port, "DELETE", OVERRIDE, None).status, 200);

    while stream.next() != ["10.0.0.1:80"] {}
    eventually("the override is gone", || http::get(port, OVERRIDE).status == 404);
}

#[test]
fn an_invalid_override_is_refused() {
    let (node, _provider, _stream) = node_with_provider();
    let put = |path, body| http::request(node.nacos(), "PUT", path, Some(body)).status;

    for body in [
        "",
        "{}",
        "[false]",
        "enabled=false",
        r#"{"enable":false}"#,
        r#"{"enabled":"no"}"#,
        r#"{"weight":-1}"#,
    ] {
        assert_eq!(put(OVERRIDE, body), 400, "{body}");
    }
    let offline = r#"{"enabled":false}"#;
    assert_eq!(put("/v1/services/shop/no-port/override", offline), 400);
    assert_eq!(put("/v1/services/shop/10.0.0.2:80/override", offline), 404);
}
