//! The Nacos configuration API: reads, writes and lists on every path. `listeners.rs` has the changes.

mod archives;
mod gray;
mod history;
mod listeners;
mod maintenance;
mod stock;

use rollcall_core::limits;
use rollcall_tests::config_store::{self, GROUP, V1, encode};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Options, Registration, Rollcall, eventually};
use serde_json::{Value as Json, json};

const V2: &str = "/nacos/v2/cs/config";
const V3_CLIENT: &str = "/nacos/v3/client/cs/config";
const V3_ADMIN: &str = "/nacos/v3/admin/cs/config";
/// The MD5 of `a=1`.
const MD5: &str = "3872c9ae3f427af0be0ead09d07ae2cf";

struct Api {
    node: Rollcall,
    grpc: NacosGrpcClient,
}

impl Api {
    fn start(options: Options) -> Self {
        let node = Rollcall::with(options.with_nacos());
        let grpc = NacosGrpcClient::connect(node.nacos_grpc());
        Self { node, grpc }
    }

    /// Sends a request about one entry, with the group under both of its names.
    fn send(&self, method: &str, path: &str, data_id: &str, headers: &str, form: &str) -> Reply {
        let path = format!("{path}?dataId={data_id}&group={GROUP}&groupName={GROUP}");
        http::send(self.node.nacos(), method, &path, headers, form)
    }

    fn get(&self, path: &str, data_id: &str) -> Reply {
        self.send("GET", path, data_id, "", "")
    }

    fn call(&mut self, kind: &str, data_id: &str, mut fields: Json) -> Json {
        (fields["dataId"], fields["group"]) = (data_id.into(), GROUP.into());
        self.grpc.call(kind, &fields)
    }

    /// The content of an entry on each path.
    fn read_everywhere(&mut self, data_id: &str) -> [Json; 5] {
        [
            self.get(V1, data_id).body.into(),
            self.get(V2, data_id).json()["data"].take(),
            self.get(V3_CLIENT, data_id).json()["data"]["content"].take(),
            self.get(V3_ADMIN, data_id).json()["data"]["content"].take(),
            self.call("ConfigQueryRequest", data_id, json!({}))["content"].take(),
        ]
    }
}

fn codes(reply: &Reply) -> (u16, Json) {
    (reply.status, reply.json()["code"].take())
}

#[test]
fn every_path_has_the_fields_and_codes_of_nacos() {
    let mut api = Api::start(Options::cores(2));
    let reply = api.get(V1, "a");
    assert_eq!((reply.status, reply.body.trim()), (404, "config data not exist"));
    for (path, status) in [(V2, 404), (V3_CLIENT, 200), (V3_ADMIN, 404)] {
        assert_eq!(codes(&api.get(path, "a")), (status, json!(20_004)), "{path}");
        assert_eq!(codes(&api.get(path, "")), (400, json!(10_000)), "{path}");
        assert_eq!(codes(&api.get(path, "a/b")), (400, json!(20_002)), "{path}");
    }
    let missing = api.call("ConfigQueryRequest", "a", json!({}));
    assert_eq!((&missing["errorCode"], &missing["beta"]), (&json!(300), &json!(false)));

    let form = "content=a%3D1&type=properties&appName=shop&desc=about&tenant=public&tag=";
    assert_eq!(api.send("POST", V1, "a", "", form).body, "true");

    let reply = api.get(V1, "a");
    let headers = ["content-md5", "config-type", "content-type"].map(|it| reply.header(it));
    assert_eq!(headers, [MD5, "properties", "text/plain;charset=UTF-8"].map(Some));
    let queried = api.call("ConfigQueryRequest", "a", json!({"tenant": "public"}));
    assert_eq!([&queried["md5"], &queried["contentType"]], [MD5, "properties"]);
    assert!(queried["lastModified"].as_u64() > Some(1_700_000_000_000), "{queried}");
    let detail = api.get(V3_ADMIN, "a").json()["data"].take();
    let fields = ["namespaceId", "groupName", "appName", "desc"].map(|it| &detail[it]);
    assert_eq!(fields, ["public", GROUP, "shop", "about"]);
    assert_eq!(api.call("ConfigQueryRequest", "a", json!({"tenant": "dev"}))["errorCode"], 300);
    assert_eq!(api.send("POST", V1, "a", "", "content=+").status, 400);
    assert_eq!(http::get(api.node.nacos(), "/nacos/v1/cs/health").body, "UP");
    assert_every_path_removes(&mut api);
}

fn assert_every_path_removes(api: &mut Api) {
    for path in [V1, V2, V3_ADMIN] {
        config_store::publish(&api.node, "gone", "x");
        // Removing nothing succeeds too.
        for _ in 0..2 {
            assert!(api.send("DELETE", path, "gone", "", "").body.contains("true"));
            assert_eq!(api.get(V1, "gone").status, 404, "{path}");
        }
    }
    assert_eq!(api.call("ConfigRemoveRequest", "a", json!({}))["resultCode"], 200);
    assert_eq!(api.get(V1, "a").status, 404);
}

#[test]
fn compare_and_set_creates_an_entry_or_replaces_the_expected_content() {
    let mut api = Api::start(Options::cores(1));
    let publish = |api: &mut Api, content, md5| {
        api.call("ConfigPublishRequest", "a", json!({"content": content, "casMd5": md5}))
    };

    assert_eq!(publish(&mut api, "a=1", "0")["resultCode"], 200);
    assert_eq!(publish(&mut api, "a=2", "0")["errorCode"], 500);
    assert_eq!(api.send("POST", V1, "a", "casMd5: 0\r\n", "content=2").status, 500);
    let refused = api.send("POST", V2, "a", "casMd5: 0\r\n", "content=2");
    assert_eq!(codes(&refused), (500, json!(20_005)));
    assert_eq!(api.get(V1, "a").body, "a=1");

    let header = format!("casMd5: {MD5}\r\n");
    assert_eq!(api.send("POST", V1, "a", &header, "content=2").body, "true");
    assert_eq!(publish(&mut api, "a=3", MD5)["errorCode"], 500);
    assert_eq!(api.get(V1, "a").body, "2");
}

#[test]
fn content_of_any_kind_comes_back_byte_for_byte() {
    let mut api = Api::start(Options::cores(1));
    // A control character takes three bytes in a form, and six in JSON.
    let escaped = "\u{1}".repeat(limits::CONFIG_OLDER_CONTENT_BYTES_MAX);
    let unusual = " a=%41+b&c\r\n\t\"\\\0é你😀\u{2028} \n";

    for (data_id, path, content) in
        [("v1", V1, unusual), ("v2", V2, "None"), ("v3", V3_ADMIN, &escaped)]
    {
        let reply = api.send("POST", path, data_id, "", &format!("content={}", encode(content)));
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
        assert!(api.read_everywhere(data_id).iter().all(|it| it == content), "{path}");
    }
    config_store::publish(&api.node, "v1", &escaped);
    let response = api.call("ConfigPublishRequest", "grpc", json!({"content": escaped}));
    assert_eq!(response["resultCode"], 200, "{response}");
    assert!(api.get(V1, "grpc").body == escaped);

    let too_large = "x".repeat(limits::CONFIG_CONTENT_BYTES_MAX + 1);
    let reply = api.send("POST", V1, "v1", "", &format!("content={too_large}"));
    assert!(reply.status == 413 && reply.body.contains("limit is 8388608"), "{}", reply.body);
    let response = api.call("ConfigPublishRequest", "grpc", json!({"content": too_large}));
    assert_eq!(response["errorCode"], 400);
}

#[test]
fn a_search_selects_and_pages_entries() {
    let api = Api::start(Options::cores(1));
    let padding = "x".repeat(limits::HTTP_CHUNK_BYTES);
    for (data_id, more) in [
        ("app-1.yml", "type=yaml"),
        ("app-2.yml", "type=yaml&appName=shop"),
        ("app-3.json", "type=json"),
        ("app-4.yml", "tenant=dev"),
    ] {
        let form = format!("content=of+{data_id}{padding}&{more}");
        assert_eq!(api.send("POST", V1, data_id, "", &form).body, "true");
    }
    let get = |path: &str| http::get(api.node.nacos(), path).json();
    let numbers = |items: &Json| {
        let items = items.as_array().expect("a list").iter();
        String::from_iter(items.map(|it| &it["dataId"].as_str().expect("a name")[4..5]))
    };

    for (query, expected) in [
        ("search=accurate&dataId=&group=", "123"),
        ("search=accurate&dataId=app-*&group=", ""),
        ("search=accurate&dataId=app-2.yml&group=DEFAULT_GROUP", "2"),
        ("search=blur&dataId=*.yml&group=DEF*", "12"),
        ("search=blur&appName=shop", "2"),
        ("search=blur&types=json,xml", "3"),
        ("search=blur&tenant=dev", "4"),
        ("search=blur&tenant=*", "4123"),
    ] {
        assert_eq!(numbers(&get(&format!("{V1}?{query}"))["pageItems"]), expected, "{query}");
    }
    let page = get(&format!("{V1}?search=blur&pageNo=2&pageSize=2"));
    let counts = ["totalCount", "pageNumber", "pagesAvailable"].map(|it| &page[it]);
    assert_eq!(counts, [3, 2, 2]);
    assert_eq!(page["pageItems"][0]["content"], format!("of app-3.json{padding}"));
    assert_eq!(
        numbers(&get(&format!("{V2}/searchDetail?config_detail=*app-1*"))["pageItems"]),
        "1"
    );
    assert_eq!(numbers(&get(&format!("{V3_ADMIN}/list?type=yaml"))["data"]["pageItems"]), "12");
    assert_eq!(numbers(&get("/nacos/v2/cs/history/configs?namespaceId=dev")["data"]), "4");
    assert_eq!(get(&format!("{V3_ADMIN}/list?pageSize=0"))["code"], 20_002);
}

#[test]
fn unsupported_features_are_refused_by_name_and_content_reaches_no_log_or_configurator() {
    let options = Options::cores(1).set("log.filter", "trace").set("nacos.traced", "127.0.0.1");
    let mut api = Api::start(options);
    let empty = json!({"tag": "", "betaIps": null, "config_tags": "", "encryptedDataKey": ""});
    let published = json!({"content": "hunter2", "additionMap": empty});
    assert_eq!(api.call("ConfigPublishRequest", "a", published)["resultCode"], 200);

    assert_unsupported_features_are_refused(&mut api);
    assert_eq!(api.send("POST", V1, "a", "betaIps: 10.0.0.1\r\n", "content=hunter3").body, "true");

    assert!(api.read_everywhere("a").iter().all(|it| it == "hunter2"));
    let mut configurator = api.node.client();
    configurator.register_ok(&Registration::new("a", "configurator").configure());
    assert!(!format!("{:?}", configurator.config()).contains("hunter"));
    let has_logged = |text| api.node.log().iter().any(|line| line.contains(text));
    eventually("the last call is logged", || has_logged("query config"));
    assert!(has_logged("publish config") && !has_logged("hunter"));
}

fn assert_unsupported_features_are_refused(api: &mut Api) {
    for (method, path, more, feature) in [
        ("POST", V1, "grayName=beta", "grayName"),
        ("DELETE", V2, "grayName=beta", "grayName"),
        ("POST", V1, "tag=a/b", "invalid tag"),
        ("POST", V1, "hunter4%", "percent escape"),
    ] {
        let reply = api.send(method, path, "a", "", &format!("content=hunter3&{more}"));
        assert!(reply.status == 400 && reply.body.contains(feature), "{reply:?}");
    }
    let tagged = json!({"content": "hunter3", "additionMap": {"tag": "a/b"}});
    for (kind, fields, feature) in [
        ("ConfigPublishRequest", json!({"additionMap": "hunter3"}), "malformed"),
        ("ConfigPublishRequest", tagged, "invalid tag"),
        ("ConfigFuzzyWatchRequest", json!({}), "groupKeyPattern"),
        ("ConfigRemoveRequest", json!({"tag": "a/b"}), "invalid tag"),
    ] {
        let response = api.call(kind, "a", fields);
        assert!(
            response["resultCode"] == 500 && response.to_string().contains(feature),
            "{response}"
        );
    }
}
