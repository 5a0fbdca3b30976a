//! Heartbeats as HTTP clients write them.

use rollcall_tests::eventually;
use serde_json::{Value as Json, json};

use super::client::HttpClient;
use super::{BEAT_OK, UNKNOWN, node};

const AT: &str = "ip=10.0.0.7&port=80";

fn timers(interval_ms: u32) -> String {
    format!(
        "metadata=preserved.heart.beat.interval={interval_ms},preserved.heart.beat.timeout=600000,preserved.ip.delete.timeout=900000"
    )
}

fn beat(client: &HttpClient, query: &str) -> Json {
    client.ok("PUT", "instance/beat", query).json()
}

#[test]
fn the_interval_in_the_metadata_is_returned() {
    let node = node(1);
    let client = HttpClient::new(&node);
    client.ok("POST", "instance", &format!("{AT}&{}", timers(1_500)));

    assert_eq!(beat(&client, AT)["clientBeatInterval"], 1_500);
    let of_v2 = client.send("PUT", "v2/ns/instance/beat", AT).json();
    assert_eq!(of_v2, beat(&client, AT));
    eventually("the list has the timers", || {
        client
            .hosts()
            .iter()
            .any(|it| it["instanceHeartBeatInterval"] == 1_500 && it["ipDeleteTimeout"] == 900_000)
    });

    client.ok("PUT", "instance", &format!("{AT}&{}", timers(20_000)));
    assert_eq!(beat(&client, AT)["clientBeatInterval"], 20_000);
}

#[test]
fn a_heartbeat_finds_its_instance_by_address_and_changes_only_its_health() {
    let node = node(1);
    let client = HttpClient::new(&node);
    let fields = "clusterName=EAST&weight=3&healthy=false";
    client.ok("POST", "instance", &format!("{AT}&{fields}&{}", timers(5_000)));
    eventually("the instance is listed", || client.ports() == [80]);
    let mut expected = client.hosts();
    assert_eq!(expected[0]["healthy"], false);

    for query in [
        r#"beat={"ip":"10.0.0.7","port":"80","weight":"1"}"#,
        r#"beat={"ip":"10.0.0.7","port":80,"cluster":"DEFAULT","metadata":null}"#,
        r#"beat={}&ip=10.0.0.7&port=80"#,
        "ip=10.0.0.7&port=80&clusterName=WEST",
        AT,
    ] {
        assert_eq!(beat(&client, query)["code"], BEAT_OK, "{query}");
    }

    expected[0]["healthy"] = json!(true);
    eventually("the instance is healthy", || client.hosts() == expected);
    client.ok("POST", "instance", &format!("{AT}&clusterName=WEST"));
    eventually(
        "the instance has moved",
        || matches!(&client.hosts()[..], [only] if only["clusterName"] == "WEST"),
    );
    client.ok("DELETE", "instance", AT);
    assert_eq!(beat(&client, AT)["code"], UNKNOWN);
}
