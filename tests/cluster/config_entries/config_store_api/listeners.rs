//! Changes of config entries reach gRPC listeners and long polls.

use rollcall_tests::config_store::{self, GROUP, LISTENER, LongPoll, V1, poll_form};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cluster, Options, Rollcall, cpu, eventually, http};
use serde_json::json;

const LISTENERS: &str = "rollcall_config_listeners";
const LONG_POLLS: &str = "rollcall_config_long_polls";

fn wait_for(node: &Rollcall, metric: &str, value: u64) {
    eventually(&format!("{metric} is {value}"), || node.metric(metric) == value);
}

/// Acknowledges notifications up to the first for `data_id`, and returns the dataIds before it.
fn skip_to(client: &NacosGrpcClient, data_id: &str) -> Vec<String> {
    let names = std::iter::repeat_with(|| {
        let notification = client.next_notification().expect("the connection is open");
        client.acknowledge(&notification);
        notification["dataId"].as_str().expect("a name").to_owned()
    });
    names.take_while(|it| it != data_id).collect()
}

#[test]
fn a_listener_is_notified_until_it_has_acknowledged_the_last_change() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    for data_id in ["same", "stale"] {
        config_store::publish(&node, data_id, "1");
    }
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    let response = config_store::listen(&mut client, &["canceled", "stale"]);
    assert_eq!(response["changedConfigs"], json!([config_store::name("stale")]));
    config_store::listen(&mut client, &["same", "last"]);
    let spelled = json!({"dataId": "a", "group": GROUP, "tenant": "public"});
    client.call("ConfigBatchListenRequest", &json!({"configListenContexts": [spelled]}));
    let cancel = json!({"listen": false, "configListenContexts": [config_store::name("canceled")]});
    client.call("ConfigBatchListenRequest", &cancel);
    assert_eq!(node.metric(LISTENERS), 4);

    for data_id in ["same", "canceled", "a"] {
        config_store::publish(&node, data_id, "1");
    }
    let first = client.next_notification().expect("a notification");
    assert_eq!([&first["dataId"], &first["tenant"], &first["module"]], ["a", "public", "config"]);
    assert_eq!(client.next_notification().as_ref(), Some(&first), "a retry");

    // These changes come before the acknowledgement, which is not for them.
    (2..10).for_each(|it| config_store::publish(&node, "a", &it.to_string()));
    client.acknowledge(&first);
    while client.next_notification().expect("a notification") == first {}
    let removal = format!("{V1}?dataId=stale&group={GROUP}");
    assert_eq!(http::request(node.nacos(), "DELETE", &removal, None).body, "true");
    assert!(skip_to(&client, "stale").iter().all(|it| it == "a"));
    assert!(node.metric(r#"rollcall_config_notifications_total{kind="retry"}"#) > 0);

    drop(client);
    wait_for(&node, LISTENERS, 0);
}

#[test]
fn a_long_poll_ends_with_a_change_its_timeout_its_connection_or_the_node() {
    let mut node = Rollcall::with(Options::cores(2).with_nacos());
    let server = node.nacos();
    let expiring = LongPoll::with_timeout(server, &poll_form(&["never"]), 1);
    let send = |headers: &str, form: &str| http::send(server, "POST", LISTENER, headers, form);
    let no_hangup = "Long-Pulling-Timeout: 120000\r\nLong-Pulling-Timeout-No-Hangup: true\r\n";
    let reply = send(no_hangup, &poll_form(&["a"]));
    assert_eq!((reply.status, reply.body.as_str()), (200, ""));
    assert_eq!(send("", "Listening-Configs=a%01").status, 400);

    let spelled = format!("Listening-Configs=a%02{GROUP}%02%02public%01");
    let polls = [poll_form(&["a", "b"]), spelled].map(|it| LongPoll::begin(server, &it));
    eventually("the polls wait", || node.metric(LISTENERS) >= 3);
    config_store::publish(&node, "a", "1");

    let changed = format!("a%02{GROUP}%01");
    let expected = [format!("{changed}\n"), format!("a%02{GROUP}%02public%01\n")];
    assert_eq!(polls.map(LongPoll::finish), expected.map(|it| (200, it)));
    assert_eq!(send(no_hangup, &poll_form(&["a", "b"])).body.trim(), changed);
    let short = send("", &poll_form(&["a"]));
    assert_eq!(short.header("probe-modify-response-new"), Some(&*changed));
    assert_eq!(short.header("probe-modify-response"), Some("a:DEFAULT_GROUP;"));
    cpu::release();
    assert_eq!(expiring.finish(), (200, String::new()));

    let [closed, stopped] = [(); 2].map(|()| LongPoll::begin(server, &poll_form(&["b"])));
    wait_for(&node, LONG_POLLS, 2);
    drop(closed);
    wait_for(&node, LISTENERS, 1);
    assert_eq!(node.metric(LONG_POLLS), 1);
    assert!(node.stop().success());
    assert_eq!(stopped.finish(), (200, String::new()));
}

#[test]
fn a_change_on_any_node_reaches_the_listeners_of_every_node() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with_nacos();
    let connect = |node: &Rollcall| {
        let mut client = NacosGrpcClient::connect(node.nacos_grpc());
        assert_eq!(
            config_store::listen(&mut client, &["from0", "from1", "from2"])["resultCode"],
            200
        );
        client
    };

    for (index, writer) in nodes.iter().enumerate() {
        let (data_id, mut clients) =
            (format!("from{index}"), Vec::from_iter(nodes.iter().map(connect)));
        let poll = |node: &Rollcall| LongPoll::begin(node.nacos(), &poll_form(&[&data_id]));
        let polls: Vec<_> = nodes.iter().map(poll).collect();

        // A loaded machine can cause an election.
        let form = format!("dataId={data_id}&group={GROUP}&content=1");
        eventually("the entry is written", || {
            http::post_form(writer.nacos(), V1, &form).status == 200
        });

        for ((node, poll), client) in nodes.iter().zip(polls).zip(&mut clients) {
            // A node that was isolated for a moment has asked its clients to move.
            let (status, body) = poll.finish();
            assert!(status == 503 || body.starts_with(&data_id), "{status} {body}");
            while client.next_notification().is_some_and(|it| it["dataId"] != data_id) {}
            eventually("the node serves the entry", || {
                config_store::get(node, &data_id).body == "1"
            });
        }
    }

    let client = connect(&nodes[0]);
    assert!(nodes[0].stop().success());
    assert_eq!(client.next_notification(), None);
}
