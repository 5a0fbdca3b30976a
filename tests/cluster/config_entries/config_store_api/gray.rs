//! Betas and versions by tag, as Nacos clients publish, read and follow them.

mod drafts;
mod percentages;

use rollcall_tests::config_store::{LISTENER, LongPoll};

use super::*;

const V3_ADMIN_BETA: &str = "/nacos/v3/admin/cs/config/beta";
const V3_CONSOLE_BETA: &str = "/nacos/v3/console/cs/config/beta";
/// The address and the tag that each client declares.
const CLIENTS: [(&str, &str); 4] =
    [("10.0.0.1", ""), ("10.0.0.2", "canary"), ("10.0.0.3", "canary"), ("10.0.0.4", "")];

/// A client that follows the entry `a` over both gRPC and HTTP.
struct Follower {
    grpc: NacosGrpcClient,
    headers: String,
    content: String,
    md5: String,
}

impl Follower {
    fn connect(api: &Api, (address, tag): (&str, &str)) -> Self {
        Self {
            grpc: config_store::gray_listener(&api.node, "a", address, tag),
            headers: format!("X-Forwarded-For: {address}, 10.0.0.9\r\nVipserver-Tag: {tag}\r\n"),
            content: String::new(),
            md5: String::new(),
        }
    }

    fn poll_form(&self) -> String {
        format!("Listening-Configs=a%02{GROUP}%02{}%01", self.md5)
    }

    fn poll_headers(&self) -> String {
        format!("{}Long-Pulling-Timeout: 120000\r\n", self.headers)
    }

    /// Whether a listen and a poll report a change of the content that it has.
    fn is_outdated(&mut self, api: &Api) -> [bool; 2] {
        let context = json!({"dataId": "a", "group": GROUP, "md5": self.md5});
        let listen = json!({"listen": true, "configListenContexts": [context]});
        let listened = self.grpc.call("ConfigBatchListenRequest", &listen);
        let headers = self.poll_headers() + "Long-Pulling-Timeout-No-Hangup: true\r\n";
        let polled = http::send(api.node.nacos(), "POST", LISTENER, &headers, &self.poll_form());
        assert_eq!((&listened["resultCode"], polled.status), (&json!(200), 200));
        [listened["changedConfigs"] != json!([]), !polled.body.is_empty()]
    }

    /// Does what an SDK does after a notification. Listens must agree with reads, or an SDK would loop.
    fn refresh(&mut self, api: &Api, expected: &str) {
        let case = format!("{:?} expects {expected}", self.headers);
        assert_eq!(self.is_outdated(api), [self.content != expected; 2], "{case}");
        let queried = self.grpc.call("ConfigQueryRequest", &config_store::name("a"));
        let read = api.send("GET", V1, "a", &self.headers, "");
        assert_eq!([queried["content"].as_str(), Some(&*read.body)], [Some(expected); 2], "{case}");
        self.content = read.body;
        self.md5 = queried["md5"].as_str().expect("an MD5").to_owned();
        assert_eq!(self.is_outdated(api), [false; 2], "{case}");
    }
}

/// Like [`follow_change`], for a request to the Nacos API.
fn follow(api: &Api, followers: &mut [Follower], change: [&str; 3], expected: [&str; 4]) {
    let [method, headers, form] = change;
    follow_change(api, followers, expected, || {
        let reply = api.send(method, V1, "a", headers, form);
        assert_eq!(reply.status, 200, "{reply:?}");
    });
}

/// Makes a change, and checks that each follower learns of the content that is meant for it.
fn follow_change(
    api: &Api,
    followers: &mut [Follower],
    expected: [&str; 4],
    change: impl FnOnce(),
) {
    let begin_poll = |(it, expected): (&Follower, &str)| {
        let begin =
            || LongPoll::with_headers(api.node.nacos(), &it.poll_form(), &it.poll_headers());
        (it.content != expected).then(begin)
    };
    let polls: Vec<_> = followers.iter().zip(expected).map(begin_poll).collect();
    let count = polls.iter().flatten().count() as u64;
    eventually("the polls wait", || api.node.metric("rollcall_config_long_polls") == count);

    change();

    for ((follower, poll), expected) in followers.iter_mut().zip(polls).zip(expected) {
        if let Some(poll) = poll {
            assert_eq!(poll.finish(), (200, format!("a%02{GROUP}%01\n")), "{expected}");
            let notification = follower.grpc.next_notification().expect("a notification");
            follower.grpc.acknowledge(&notification);
        }
        follower.refresh(api, expected);
    }
}

#[test]
fn reads_listens_and_long_polls_choose_the_same_version_also_after_a_restart() {
    let mut api = Api::start(Options::cores(2));
    let mut followers = CLIENTS.map(|it| Follower::connect(&api, it));
    let beta = |header| ["POST", header, "content=beta"];
    let last = ["two", "beta", "tag", "beta"];

    for (change, expected) in [
        (["POST", "", "content=one"], ["one"; 4]),
        (beta("betaIps: 10.0.0.1,10.0.0.2\r\n"), ["beta", "beta", "one", "one"]),
        (["POST", "", "content=tag&tag=canary"], ["beta", "beta", "tag", "one"]),
        (["POST", "", "content=two"], ["beta", "beta", "tag", "two"]),
        (beta("betaIps: 10.0.0.2,10.0.0.4\r\n"), last),
    ] {
        follow(&api, &mut followers, change, expected);
    }
    api.node.kill_now();
    api.node.restart();

    let mut followers = CLIENTS.map(|it| Follower::connect(&api, it));
    followers.iter_mut().zip(last).for_each(|(it, expected)| it.refresh(&api, expected));
    follow(&api, &mut followers, ["DELETE", "", "beta=true"], ["two", "tag", "tag", "two"]);
    follow(&api, &mut followers, ["DELETE", "", "tag=tag_canary"], ["two"; 4]);
}

#[test]
fn a_change_of_the_attributes_leaves_the_beta_alone_and_a_removal_ends_it() {
    const METADATA: &str = "/nacos/v3/admin/cs/config/metadata";
    let api = Api::start(Options::cores(1));
    api.send("POST", V1, "a", "", "content=ordinary&type=yaml&config_tags=x");
    api.send("POST", V1, "a", "betaIps: 10.0.0.1\r\n", "content=beta");

    assert_eq!(api.send("PUT", METADATA, "a", "", "desc=prices").json()["data"], true);
    let entry = api.send("GET", V1, "a", "", "show=all").json();
    let fields = ["content", "type", "desc", "configTags"].map(|name| &entry[name]);
    assert_eq!(fields, ["ordinary", "yaml", "prices", "x"]);

    assert_eq!(api.send("GET", V1, "a", "", "beta=true").json()["data"]["content"], "beta");
    assert_eq!(api.send("DELETE", V1, "a", "", "beta=false").body, "true");
    assert_eq!(api.send("GET", V1, "a", "", "").status, 404);
    assert_eq!(api.send("PUT", METADATA, "a", "", "desc=prices").status, 404);
    assert_has_no_beta(&api);
    assert_eq!(api.send("GET", V1, "a", "X-Real-IP: 10.0.0.1\r\n", "").status, 404);
}

#[test]
fn a_promotion_with_the_addresses_as_a_parameter_is_refused() {
    let api = Api::start(Options::cores(1));
    let publish = |form| api.send("POST", V1, "a", "", form);
    let read = |ip| api.send("GET", V1, "a", &format!("X-Real-IP: {ip}\r\n"), "").body;
    publish("content=old");
    assert_eq!(publish("content=new&betaIps=10.0.0.1").body, "true");

    for form in ["content=new&betaIps=10.0.0.1", "content=newer&betaIps=10.0.0.1"] {
        let refused = publish(form);
        assert!(refused.status == 400 && refused.body.contains("omit it"), "{refused:?}");
    }

    assert_eq!(publish("content=new&betaIps=10.0.0.1,10.0.0.2").body, "true");
    assert_eq!(["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(read), ["new", "new", "old"]);
}

#[test]
fn gray_versions_have_the_fields_and_codes_of_nacos() {
    let mut api = Api::start(Options::cores(1));
    api.send("POST", V1, "a", "", "content=ordinary&type=yaml");
    assert_has_no_beta(&api);
    // The addresses take precedence over the tag.
    let beta =
        json!({"content": "a=1", "additionMap": {"betaIps": "10.0.0.1,10.0.0.2", "tag": "x"}});
    let tagged = json!({"content": "tagged", "additionMap": {"tag": "canary"}});
    for fields in [beta, tagged] {
        assert_eq!(api.call("ConfigPublishRequest", "a", fields)["resultCode"], 200);
    }

    assert_reads_name_their_version(&mut api);
    assert_beta_is_described(&api);
    let history = api.send("GET", "/nacos/v1/cs/history", "a", "", "search=accurate").json();
    let kinds =
        [0, 1, 2].map(|it| ["publishType", "grayName"].map(|name| &history["pageItems"][it][name]));
    assert_eq!(kinds, [["gray", "tag_canary"], ["gray", "beta"], ["formal", ""]]);

    let publish = |number| api.send("POST", V1, "a", "", &format!("content=1&tag=t{number}"));
    (3..=10).for_each(|number| assert_eq!(publish(number).body, "true"));
    let refused = publish(11);
    assert!(refused.status == 400 && refused.body.contains("limit of 10 gray"), "{refused:?}");

    // Stopping nothing succeeds too.
    for path in [V3_ADMIN_BETA, V3_CONSOLE_BETA] {
        assert_eq!(api.send("DELETE", path, "a", "", "").json()["data"], true, "{path}");
        assert_has_no_beta(&api);
    }
    let stopped = api.send("DELETE", V1, "a", "", "beta=true").json();
    assert_eq!(stopped, json!({"code": 200, "message": "stop beta ok", "data": true}));
    assert_eq!(
        api.call("ConfigRemoveRequest", "a", json!({"tag": "tag_canary"}))["resultCode"],
        200
    );
    assert_eq!(api.send("GET", V1, "a", "", "tag=canary").status, 404);
    assert!(api.read_everywhere("a").iter().all(|it| it == "ordinary"));

    // A beta needs no ordinary content, and selects a client that declares nothing by its connection.
    assert_eq!(api.send("POST", V2, "b", "betaIps: 127.0.0.1\r\n", "content=only").status, 200);
    assert_eq!(api.get(V1, "b").body, "only");
    assert_eq!(api.call("ConfigQueryRequest", "b", json!({}))["content"], "only");
    assert_eq!(api.send("GET", V1, "b", "X-Real-IP: 10.0.0.1\r\n", "").status, 404);
}

fn assert_has_no_beta(api: &Api) {
    let described = api.send("GET", V1, "a", "", "beta=true").json();
    assert_eq!(described, json!({"code": 200, "message": "query beta ok", "data": null}));
    assert_eq!(codes(&api.get(V3_ADMIN_BETA, "a")), (404, json!(20_004)));
    let console = api.get(V3_CONSOLE_BETA, "a").json();
    assert_eq!([&console["code"], &console["data"]], [&json!(0), &Json::Null]);
}

fn assert_reads_name_their_version(api: &mut Api) {
    let (in_beta, tagged) = ("X-Real-IP: 10.0.0.1\r\n", "Vipserver-Tag: canary\r\n");
    for (headers, form, content, is_beta, tag) in [
        (in_beta, "", "a=1", Some("true"), None),
        (tagged, "", "tagged", None, Some("canary")),
        ("", "tag=canary", "tagged", None, Some("canary")),
        ("Vipserver-Tag: other\r\n", "", "ordinary", None, None),
    ] {
        let reply = api.send("GET", V1, "a", headers, form);
        let marks = ["isbeta", "tag", "config-type"].map(|it| reply.header(it));
        assert_eq!(
            (&*reply.body, marks),
            (content, [is_beta, tag, Some("yaml")]),
            "{headers}{form}"
        );
        let v3 = api.send("GET", V3_CLIENT, "a", headers, form).json()["data"].take();
        let fields = json!([v3["content"], v3["beta"], v3["tag"]]);
        assert_eq!(fields, json!([content, is_beta.is_some(), tag]));
    }
    assert_eq!(api.send("GET", V1, "a", in_beta, "").header("content-md5"), Some(MD5));
    assert_eq!(api.send("GET", V1, "a", "", "tag=other").status, 404);

    let mut client = NacosGrpcClient::connect_declaring(api.node.nacos_grpc(), "10.0.0.2", "");
    let beta = client.call("ConfigQueryRequest", &config_store::name("a"));
    assert_eq!(json!([beta["beta"], beta["md5"], beta["contentType"]]), json!([true, MD5, "yaml"]));
    let tagged = api.call("ConfigQueryRequest", "a", json!({"tag": "canary"}));
    assert_eq!(json!([tagged["content"], tagged["beta"]]), json!(["tagged", false]));
    // The Go and Python SDKs declare this field a boolean.
    assert_eq!(tagged.get("tag"), None);
    assert_eq!(api.call("ConfigQueryRequest", "a", json!({"tag": "other"}))["errorCode"], 300);
}

fn assert_beta_is_described(api: &Api) {
    let addresses = "10.0.0.1,10.0.0.2";
    let v1 = api.send("GET", V1, "a", "", "beta=true").json();
    assert_eq!(v1["code"], 200);
    assert_eq!(["content", "md5", "betaIps"].map(|it| &v1["data"][it]), ["a=1", MD5, addresses]);
    for path in [V3_ADMIN_BETA, V3_CONSOLE_BETA] {
        let beta = api.get(path, "a").json()["data"].take();
        assert_eq!([&beta["content"], &beta["grayName"]], ["a=1", "beta"], "{path}");
        let rule = serde_json::from_str(beta["grayRule"].as_str().expect("text"));
        let expected =
            json!({"type": "beta", "version": "1.0.0", "expr": addresses, "priority": i32::MAX});
        assert_eq!(rule.ok(), Some(expected), "{path}");
    }
}
