//! Zip export and import over HTTP.

use rollcall_tests::Cli;

use super::*;
use crate::config_entries::config_store_admin::zipped;

#[test]
fn an_export_is_imported_with_its_attributes_under_each_policy() {
    let api = Api::start(Options::cores(1));
    let attributes = "type=json&appName=shop&desc=d&config_tags=x,y&encryptedDataKey=k";
    api.send("POST", V1, "cipher-b", "", &format!("content=2&{attributes}"));
    config_store::publish(&api.node, "a", "1");
    config_store::publish(&api.node, "d", "3");
    let detail = |namespace: &str| {
        api.send("GET", V1, "cipher-b", "", &format!("show=all&tenant={namespace}")).json()
    };
    let id = detail("")["id"].as_str().expect("an id").to_owned();
    let one = config_store::export(api.node.nacos(), &format!("export=true&ids={id}"), "");
    let all = config_store::export(api.node.nacos(), "exportV2=true&ids=&tenant=", "");

    for (zip, policy, expected) in [
        (&one, "", [1, 0]),
        (&all, "ABORT", [1, 1]),
        (&all, "SKIP", [1, 2]),
        (&all, "OVERWRITE", [3, 0]),
    ] {
        let reply = config_store::import(
            api.node.nacos(),
            &format!("namespace=dev&policy={policy}"),
            "",
            zip,
        )
        .json();

        let data = &reply["data"];
        assert_eq!([&data["succCount"], &data["skipCount"]], expected, "{reply}");
        assert_eq!(data["failData"][0]["dataId"] == "cipher-b", policy == "ABORT");
    }
    let imported = detail("dev");
    let fields = ["content", "type", "appName", "desc", "configTags", "encryptedDataKey"];
    assert_eq!(fields.map(|it| &imported[it]), ["2", "json", "shop", "d", "x,y", "k"]);
}

#[test]
fn a_file_that_is_damaged_empty_or_too_large_for_the_node_stores_nothing() {
    let api = Api::start(Options::cores(1).set("session.published_bytes_max", 64 << 20));
    let import = |zip: &[u8]| config_store::import(api.node.nacos(), "", "", zip);
    let flawed = zipped(&[("G/a", b"1"), ("G/a b", b"1")]);

    assert_eq!(codes(&import(&flawed[..50])), (200, json!(100_004)));
    assert_eq!(codes(&import(&zipped(&[]))), (200, json!(100_005)));
    let nameless = zipped(&[("G/a", b"1"), (".metadata.yml", b"metadata: [{group: G}]")]);
    assert_eq!(codes(&import(&nameless)), (200, json!(100_002)));
    let numbers = format!("{{\"metadata\":[{}1]}}", "1,".repeat(760_000));
    let other_json = zipped(&[("G/a", b"1"), (".metadata.yml", numbers.as_bytes())]);
    assert_eq!(codes(&import(&other_json)), (200, json!(100_004)));
    let items = format!("metadata:\n{}", "- {group: G, dataId: a}\n".repeat(60_000));
    let bomb = zipped(&[("G/a", b"1"), (".metadata.yml", items.as_bytes())]);
    assert_eq!(import(&bomb).status, 413);

    let data = import(&flawed).json()["data"].take();
    assert_eq!(data["succCount"], 1);
    assert_eq!(data["unrecognizedData"][0]["itemName"], "G/a b");

    let only_b = b"metadata: [{group: G, dataId: b, type: text}]";
    let partly_listed = zipped(&[("G/b", b"1"), ("G/c", b"1"), (".metadata.yml", only_b)]);
    let data = import(&partly_listed).json()["data"].take();
    assert_eq!(data["succCount"], 1);
    assert_eq!(data["unrecognizedData"][0]["itemName"], "G/c");
}

#[test]
fn unusual_names_survive_an_export_over_http_and_on_the_command_line() {
    let api = Api::start(Options::cores(1));
    let nacos = api.node.nacos();
    let names = [".", "..", ".metadata.yml", "__MACOSX", "._x", "C:", "null", "a", "A"];
    for name in names {
        let form = format!("group={name}&dataId={name}&content=of{name}&appName=a%3Db");
        assert_eq!(http::post_form(nacos, V1, &form).body, "true", "{name}");
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let run = |line: &str| {
        let mut command = Cli::line(line).at(api.node.addresses.meta).command();
        let output = command.current_dir(directory.path()).output().expect("the binary runs");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{line}: {stderr}");
        stderr
    };

    for (query, namespace) in [("export=true", "older"), ("exportV2=true", "newer")] {
        let zip = config_store::export(nacos, query, "");
        let reply = config_store::import(nacos, &format!("namespace={namespace}"), "", &zip).json();
        assert_eq!(reply["data"], json!({"succCount": names.len(), "skipCount": 0}));
    }
    let warnings = run("config export a.zip");
    run("config import a.zip --namespace command");

    assert!(warnings.contains("which only Rollcall imports: 7"), "{warnings}");
    for namespace in ["older", "newer", "command"] {
        for name in names {
            let path = format!("{V1}?show=all&tenant={namespace}&group={name}&dataId={name}");
            let entry = http::get(nacos, &path).json();
            assert_eq!(entry["content"], format!("of{name}"), "{namespace}");
            assert_eq!(entry["appName"], "a=b", "{namespace}");
        }
    }
}
