//! What a stock Nacos stores and scripts send.

use super::*;
use crate::config_entries::config_store_admin::zipped;

#[test]
fn labels_and_data_keys_are_stored_and_only_the_application_and_labels_outlast_a_publish() {
    let mut api = Api::start(Options::cores(1));
    let more = json!({"appName": "shop", "config_tags": "x,y", "desc": "d", "type": "yaml", "encryptedDataKey": "k=="});
    api.call(
        "ConfigPublishRequest",
        "cipher-a",
        json!({"content": "1", "tenant": "PUBLIC", "additionMap": more}),
    );

    assert_eq!(
        api.call("ConfigQueryRequest", "cipher-a", json!({"tenant": "null"}))["encryptedDataKey"],
        "k=="
    );
    assert_eq!(api.get(V1, "cipher-a").header("encrypted-data-key"), Some("k=="));
    assert_eq!(api.get(&format!("{V1}/catalog"), "cipher-a").json()["data"]["configTags"], "x,y");
    for (labels, count) in [("y", 1), ("z,x", 1), ("xy", 0)] {
        let page = api.send(
            "GET",
            V1,
            "",
            "",
            &format!("search=accurate&tenant=Null&config_tags={labels}"),
        );
        assert_eq!(page.json()["totalCount"], count, "{labels}");
    }
    for (form, expected) in [
        ("content=2", json!(["shop", "x,y", "d", "yaml", ""])),
        ("content=2&appName=&config_tags=&desc=", json!(["", null, null, "yaml", ""])),
    ] {
        api.send("POST", V1, "cipher-a", "", form);

        let detail = api.get(V3_ADMIN, "cipher-a").json()["data"].take();
        let fields = ["appName", "configTags", "desc", "type", "encryptedDataKey"];
        assert_eq!(json!(fields.map(|it| &detail[it])), expected);
    }
}

#[test]
fn name_checks_refuse_only_the_creation_of_an_older_name() {
    let name = encode("商店");
    for checks_names in [false, true] {
        let api = Api::start(Options::cores(1).set("nacos.check_names", checks_names));
        let publish = || api.send("POST", V1, &name, "", "content=2&tenant=a.b").status;
        assert_eq!(publish(), if checks_names { 400 } else { 200 });

        config_store::import(
            api.node.nacos(),
            "namespace=a.b",
            "",
            &zipped(&[("DEFAULT_GROUP/商店", b"1")]),
        );

        assert_eq!(publish(), 200);
        assert_eq!(api.send("GET", V1, &name, "", "tenant=a.b").body, "2");
    }
}

#[test]
fn only_a_publish_may_have_a_long_url() {
    let api = Api::start(Options::cores(1));
    let post = |path, content: &str| {
        api.send("POST", path, &format!("a&content={content}"), "", "type=yaml").status
    };

    for bytes in [5_000, 20_000, 500_000] {
        assert_eq!(post(V1, &"%C3%A9+abc".repeat(bytes / 10)), 200);
        assert!(api.get(V2, "a").json()["data"] == "é abc".repeat(bytes / 10), "{bytes}");
    }
    assert_eq!(post(V1, &"x".repeat(limits::CONFIG_URL_BYTES_MAX)), 414);
    assert_eq!(post("/nacos/v1/ns/instance", &"x".repeat(20_000)), 414);
}

#[test]
fn the_largest_entry_passes_over_http_and_grpc_within_a_small_budget() {
    let mut api = Api::start(Options::cores(2).set("session.published_bytes_max", 64 << 20));
    let largest = "port = \"你 80\"\n".repeat(limits::CONFIG_CONTENT_BYTES_MAX / 16);
    assert_eq!(largest.len(), limits::CONFIG_CONTENT_BYTES_MAX);

    config_store::publish(&api.node, "http", &largest);
    let response = api.call("ConfigPublishRequest", "grpc", json!({"content": largest}));

    assert_eq!(response["resultCode"], 200, "{response}");
    assert!(api.get(V2, "grpc").json()["data"] == largest);
    assert!(api.call("ConfigQueryRequest", "http", json!({}))["content"] == largest);
}
