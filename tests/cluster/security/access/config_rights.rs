//! What each kind of caller can do with a config entry, through each port.
//!
//! A row is judged by its effect: what the response shows, or whether the entry changes.

use std::net::SocketAddr;

use rollcall_tests::access::Key;
use rollcall_tests::config_store::{self, GROUP, V1};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, Rollcall, http};
use serde_json::{Value as Json, json};

const CONTENT: &str = "hunter2";
const CONTENT_MD5: &str = "2ab96390c7dbe3439de74d0c9b0b1767";
const FORM: &str = "Content-Type: application/x-www-form-urlencoded\r\n";
const JSON: &str = "Content-Type: application/json\r\n";

/// The flags of each key, with the letter that stands for it. `-` is the caller without a key.
const KEYS: [(char, &str); 9] = [
    ('A', "--may administer"),
    ('O', "--may operate"),
    ('L', "--may read"),
    ('r', "--read-config entry-*"),
    ('w', "--write-config entry-*"),
    ('b', "--read-config entry-* --write-config entry-*"),
    ('p', "--propose-config entry-*"),
    ('x', "--read-config other --write-config other"),
    ('s', "--publish * --subscribe *"),
];

/// Tries an operation, and returns whether it had its effect.
type Operation = fn(&Attempt<'_>) -> bool;

/// Each operation, with the callers that succeed while there is no key `anonymous`, and while that key
/// may read the entries.
#[rustfmt::skip]
const TABLE: &[(&str, Operation, &str, &str)] = &[
    ("read over gRPC", |it| it.grpc("ConfigQueryRequest", json!({})).contains(CONTENT), "Arb", ALL),
    ("read over HTTP", |it| it.nacos("GET", V1, "").contains(CONTENT), "Arb", ALL),
    ("search over HTTP", |it| it.nacos("GET", V1, "search=blur&pageNo=1&pageSize=9").contains(CONTENT), "Arb", ALL),
    ("read with the API", |it| it.get("/api/config").contains(CONTENT), "Arb", ALL),
    ("read a version with the API", |it| it.get("/api/config/version").contains(CONTENT), "Arb", ALL),
    ("export with the API", |it| it.get_all("/api/configs/export").contains(CONTENT), "Arb", ALL),
    ("back up with the API", |it| it.get_all("/api/operators").contains(CONTENT), "A", "A"),
    ("see the MD5 with the API", |it| it.get_all("/api/configs").contains(CONTENT_MD5), "Arb", ALL),
    ("read in the console", |it| it.get("/console/config").contains(CONTENT), "Arb", KEYED),
    ("read a version in the console", |it| it.get("/console/config/version").contains(CONTENT), "Arb", KEYED),
    ("open the editor", |it| it.get("/console/config/edit").contains(CONTENT), "Ab", "Awbp"),
    ("search content in the console", |it| it.get_all("/console/configs?containing=hunt").contains("er2"), "Arb", KEYED),
    // An admin role below the highest shows the names, but only on the admin ports.
    ("list with the API", |it| it.get_all("/api/configs").contains(&it.data_id), "AOLrb", ALL),
    ("list in the console", |it| it.get_all("/console/configs").contains(&it.data_id), "AOLrb", KEYED),
    ("list over HTTP", |it| it.nacos("GET", "/nacos/v1/cs/history/configs", "tenant=").contains(&it.data_id), "Arb", ALL),
    ("write over gRPC", |it| it.changes(|| it.grpc("ConfigPublishRequest", json!({"content": "new"}))), "Awb", "Awb"),
    ("write over HTTP", |it| it.changes(|| it.nacos("POST", V1, "content=new")), "Awb", "Awb"),
    ("write with the API", |it| it.changes(|| it.post("/api/config/set", &json!({"content": "new"}))), "Awb", "Awb"),
    ("delete over gRPC", |it| it.changes(|| it.grpc("ConfigRemoveRequest", json!({}))), "Awb", "Awb"),
    ("delete over HTTP", |it| it.changes(|| it.nacos("DELETE", V1, "")), "Awb", "Awb"),
    ("delete with the API", |it| it.changes(|| it.post("/api/config/delete", &json!({}))), "Awb", "Awb"),
    ("delete in the console", |it| it.changes(|| it.submit("/console/config/delete", "")), "Awb", "Awb"),
    ("import over HTTP", |it| it.imports_archive(), "Awb", "Awb"),
    ("import with the API", |it| it.changes(|| it.store("/api/configs/import?onConflict=overwrite")), "Awb", "Awb"),
    ("restore with the API", |it| it.changes(|| it.store("/api/operators")), "A", "A"),
    // The outcome of a condition confirms a guess, so it also needs the permission to read.
    ("compare and set over gRPC", |it| it.changes(|| it.grpc("ConfigPublishRequest", json!({"content": "new", "casMd5": CONTENT_MD5}))), "Ab", "Awb"),
    ("compare and set with the API", |it| it.changes(|| it.post("/api/config/set", &json!({"content": "new", "ifMd5": CONTENT_MD5}))), "Ab", "Awb"),
    ("write in the console", |it| it.changes(|| it.submit("/console/config/edit", &format!("content=new&md5={CONTENT_MD5}"))), "Ab", "Awb"),
    ("roll back with the API", |it| it.rolls_back(), "Ab", "Awb"),
    ("propose with the API", |it| it.proposes(|| it.post("/api/config/draft/propose", &json!({"content": "new"}))), "Awbp", "Awbp"),
    ("propose in the console", |it| it.proposes(|| it.submit("/console/config/draft/propose", "content=new")), "Awbp", "Awbp"),
    ("approve with the API", |it| it.approves(), "Ab", "Awb"),
];
const ALL: &str = "AOLrwbpxs-";
/// The console asks a caller without a key to sign in.
const KEYED: &str = "AOLrwbpxs";

/// One caller and an entry of its own, which has [`CONTENT`].
#[derive(Clone)]
struct Attempt<'a> {
    node: &'a Rollcall,
    key: Option<&'a Key>,
    owner: &'a Key,
    data_id: String,
}

impl Attempt<'_> {
    fn name(&self) -> String {
        format!("dataId={}&group={GROUP}", self.data_id)
    }

    fn as_owner(&self) -> Self {
        Self { key: Some(self.owner), ..self.clone() }
    }

    fn bearer(&self) -> String {
        self.key.map(Key::bearer).unwrap_or_default()
    }

    fn send(&self, to: SocketAddr, method: &str, path: &str, kind: &str, body: &str) -> String {
        // A request from this host that has passed a proxy gets no local trust.
        let headers = format!("{}X-Forwarded-For: 10.0.0.1\r\n{kind}", self.bearer());
        let reply = http::send(to, method, path, &headers, body);
        if reply.status == 200 { reply.body } else { String::new() }
    }

    fn grpc(&self, kind: &str, mut fields: Json) -> String {
        let mut client = NacosGrpcClient::connect(self.node.nacos_grpc());
        client.token = self.key.map(|it| it.log_in(self.node).expect("a token"));
        (fields["dataId"], fields["group"]) = (json!(self.data_id), json!(GROUP));
        client.call(kind, &fields).to_string()
    }

    fn nacos(&self, method: &str, path: &str, query: &str) -> String {
        self.send(self.node.nacos(), method, &format!("{path}?{}&{query}", self.name()), "", "")
    }

    fn get_all(&self, path: &str) -> String {
        self.send(self.node.addresses.meta, "GET", path, "", "")
    }

    fn get(&self, path: &str) -> String {
        self.get_all(&format!("{path}?{}", self.name()))
    }

    fn post_all(&self, path: &str, body: &Json) -> String {
        self.send(self.node.addresses.meta, "POST", path, JSON, &body.to_string())
    }

    fn post(&self, path: &str, body: &Json) -> String {
        self.post_all(&format!("{path}?{}", self.name()), body)
    }

    fn store(&self, path: &str) -> String {
        let entry = json!({"namespace": "public", "group": GROUP, "dataId": self.data_id, "content": "new"});
        self.post_all(path, &json!({"configs": [entry]}))
    }

    fn submit(&self, path: &str, fields: &str) -> String {
        let (path, form) = (format!("{path}?{}", self.name()), format!("{}&{fields}", self.name()));
        self.send(self.node.addresses.meta, "POST", &path, FORM, &form)
    }

    fn set(&self, content: &str) {
        assert_ne!(self.as_owner().post("/api/config/set", &json!({"content": content})), "");
    }

    fn changes(&self, request: impl FnOnce() -> String) -> bool {
        let content = || self.as_owner().nacos("GET", V1, "");
        let before = content();
        request();
        content() != before
    }

    fn imports_archive(&self) -> bool {
        let query = format!("exportV2=true&{}", self.name());
        let zip = config_store::export(self.node.nacos(), &query, &self.owner.bearer());
        self.set("new");
        let headers = self.bearer();
        self.changes(|| {
            config_store::import(self.node.nacos(), "policy=overwrite", &headers, &zip).body
        })
    }

    fn rolls_back(&self) -> bool {
        self.set("new");
        self.changes(|| self.post("/api/config/rollback", &json!({})))
    }

    fn proposes(&self, request: impl FnOnce() -> String) -> bool {
        request();
        self.as_owner().get("/api/configs/drafts").contains(&self.data_id)
    }

    fn approves(&self) -> bool {
        let proposed =
            self.as_owner().post("/api/config/draft/propose", &json!({"content": "new"}));
        let proposed: Json = serde_json::from_str(&proposed).expect("a proposal");
        let revision = proposed["data"]["revision"].as_str().expect("a revision");
        let query = format!("{}&author=owner&revision={revision}", self.name());
        self.changes(|| self.post_all(&format!("/api/config/draft/approve?{query}"), &json!({})))
    }
}

/// Runs the table, and compares it with the column that `expected` chooses.
fn check(anonymous: &str, expected: fn([&str; 2]) -> &str) {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let add = |name: &str, flags: &str| Key::add(&node, name, &Vec::from_iter(flags.split(' ')));
    let owner = add("owner", "--may administer");
    let keys = KEYS.map(|(letter, flags)| (letter, add(&format!("key-{letter}"), flags)));
    if !anonymous.is_empty() {
        add("anonymous", anonymous);
    }
    let mut faults = Vec::new();
    for (row, &(name, operation, private, public)) in TABLE.iter().enumerate() {
        let callers = keys.iter().map(|(letter, key)| (*letter, Some(key))).chain([('-', None)]);
        let succeeded = callers.filter_map(|(letter, key)| {
            let data_id = format!("entry-{row}-{letter}");
            let attempt = Attempt { node: &node, key, owner: &owner, data_id };
            attempt.set(CONTENT);
            let has_effect = operation(&attempt);
            attempt.as_owner().nacos("DELETE", V1, "");
            has_effect.then_some(letter)
        });
        let (succeeded, expected) = (String::from_iter(succeeded), expected([private, public]));
        if succeeded != expected {
            faults.push(format!("{name}: {succeeded}, expected {expected}"));
        }
    }

    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn each_caller_can_do_exactly_what_its_permissions_allow_on_every_port() {
    check("", |[private, _]| private);
}

#[test]
fn every_key_also_has_the_permissions_of_the_anonymous_key_on_every_port() {
    check("--read-config entry-*", |[_, public]| public);
}
