//! Drafts change nothing on the Nacos ports.

use rollcall_core::config_store::entry_id;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_tests::Cli;
use rollcall_tests::access::Key;

use super::*;

/// The name under which the drafts of the key `ann` are stored.
const DRAFT_NAME: &str = "draft_ann";
/// An entry, a name without an entry, and a name in a namespace without entries.
const DRAFTS: [(&str, &str); 3] = [("public", "a"), ("public", "b"), ("dev", "c")];
/// The routes that read one entry, or search for it.
const READS: [&str; 17] = [
    "v1/cs/configs?",
    "v1/cs/configs?show=all",
    "v1/cs/configs?beta=true",
    "v1/cs/configs?search=accurate",
    "v1/cs/configs?search=blur&config_detail=*proposed*",
    "v1/cs/configs/catalog?",
    "v1/cs/history?search=accurate",
    "v1/cs/history?nid=2",
    "v1/cs/history/previous?",
    "v1/cs/history/configs?",
    "v1/console/namespaces?",
    "v2/cs/config?",
    "v3/client/cs/config?",
    "v3/admin/cs/config?",
    "v3/admin/cs/config/beta?",
    "v3/admin/cs/config/list?search=blur",
    "v3/admin/cs/history/list?",
];

/// What the Nacos ports answer about the names of the drafts, also to a client that takes [`DRAFT_NAME`] for a tag.
fn answers(api: &mut Api) -> Vec<String> {
    let (mut answers, headers) = (Vec::new(), format!("Vipserver-Tag: {DRAFT_NAME}\r\n"));
    for (namespace, data_id) in DRAFTS {
        let name = format!("tenant={namespace}&group={GROUP}&groupName={GROUP}&dataId={data_id}");
        for named in ["", DRAFT_NAME] {
            for route in READS {
                let path = format!("/nacos/{route}&{name}&tag={named}");
                let reply = http::request_with(api.node.nacos(), "GET", &path, &headers);
                assert!([200, 404].contains(&reply.status), "{path}: {reply:?}");
                answers.push(format!("{path}: {} {}", reply.status, reply.body));
            }
            let fields = json!({"tenant": namespace, "tag": named});
            answers.push(api.call("ConfigQueryRequest", data_id, fields).to_string());
        }
        let zip = config_store::export(api.node.nacos(), &format!("exportV2=true&{name}"), "");
        let zip = zip::ZipArchive::new(std::io::Cursor::new(zip)).expect("a zip file");
        answers.extend(zip.file_names().map(|it| it.expect("a name").into_owned()));
    }
    answers
}

#[test]
fn no_route_reveals_or_changes_a_draft() {
    let mut api = Api::start(Options::cores(1));
    Key::add(&api.node, "anonymous", &["--read-config", "*", "--write-config", "*"]);
    let (ann, admin) = (
        Key::add(&api.node, "ann", &["--propose-config", "*", "--read-config", "*"]),
        api.node.addresses.meta,
    );
    let config = |line: &str| Cli::line(&format!("config {line}")).at(admin).key(Some(&ann)).ok();
    config_store::publish(&api.node, "a", "a=1");
    let mut follower = Follower::connect(&api, ("10.0.0.1", ""));
    follower.refresh(&api, "a=1");
    let before = answers(&mut api);

    for (namespace, data_id) in DRAFTS {
        config(&format!("draft propose {data_id} proposed --namespace {namespace}"));
    }

    assert_eq!(answers(&mut api), before);
    follower.refresh(&api, "a=1");
    assert_eq!(api.node.metric_sum("rollcall_config_notifications_total"), 0);

    let drafts = config("draft list --all --json");
    assert_eq!(drafts.matches(r#""ann""#).count(), DRAFTS.len(), "{drafts}");
    let id = |(namespace, data_id)| {
        entry_id(&ConfigKey::new(namespace, GROUP, data_id).expect("a name"))
    };
    let ids = Json::from_iter(DRAFTS.map(|it| json!({"cfgId": id(it)}))).to_string();
    let path = format!("{V1}?clone=true&tenant=prod");
    let cloned = http::request(api.node.nacos(), "POST", &path, Some(&ids)).json();
    assert_eq!(cloned["data"]["succCount"], 1, "{cloned}");
    assert_eq!(api.send("GET", V1, "a", "", "tenant=prod").body, "a=1");
    for form in [
        "beta=true".to_owned(),
        format!("tag={DRAFT_NAME}"),
        format!("delType=ids&ids={}", id(DRAFTS[1])),
        String::new(),
    ] {
        assert_eq!(api.send("DELETE", V1, "b", "", &form).status, 200, "{form}");
    }
    assert_eq!(config("draft list --all --json"), drafts);
}
