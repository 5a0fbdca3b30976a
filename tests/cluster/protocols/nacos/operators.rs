//! Nacos service settings, health checks and the operator APIs.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rollcall_tests::{Options, Registration, Rollcall, cpu, eventually, http};
use serde_json::{Value, json};

use super::node;

fn of_service(node: &Rollcall, method: &str, what: &str) -> http::Reply {
    let path = format!("/nacos/v1/ns/{what}&serviceName=shop");
    http::request(node.nacos(), method, &path, None)
}

fn list(node: &Rollcall) -> Value {
    of_service(node, "GET", "instance/list?healthyOnly=true").json()
}

fn count(list: &Value) -> usize {
    list["hosts"].as_array().expect("a list").len()
}

#[test]
fn all_instances_are_returned_as_healthy_at_the_protect_threshold() {
    let node = node(2);
    for (port, healthy) in [(80, "true"), (81, "false")] {
        let instance = format!("instance?ip=10.0.0.1&port={port}&healthy={healthy}");
        assert_eq!(of_service(&node, "POST", &instance).body, "ok");
    }
    eventually("one instance is healthy", || count(&list(&node)) == 1);
    let before = list(&node)["lastRefTime"].as_u64();

    let set = of_service(&node, "POST", "service?protectThreshold=0.5&metadata=a%3Db");

    assert_eq!(set.body, "ok");
    let service = of_service(&node, "GET", "service?").json();
    assert_eq!(
        (&service["protectThreshold"], &service["metadata"]["a"]),
        (&json!(0.5), &json!("b"))
    );
    eventually("the threshold applies", || count(&list(&node)) == 2);
    let after = list(&node);
    assert_eq!(after["reachProtectionThreshold"], true);
    // Some clients ignore a list that is not newer than the previous one.
    assert!(after["lastRefTime"].as_u64() > before, "{after}");
    assert_eq!(of_service(&node, "DELETE", "service?").status, 400);
    assert_eq!(of_service(&node, "PUT", "service?protectThreshold=0").body, "ok");
    eventually("one instance is healthy again", || count(&list(&node)) == 1);
}

/// Starts a provider that responds with 200, or with 500 while `is_ill` is set.
fn provider(is_ill: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut stream = stream;
            // A TCP health check connects without sending anything.
            let read = stream.read(&mut [0; 1_000]).unwrap_or_default();
            let status = if is_ill.load(Ordering::Relaxed) { 500 } else { 200 };
            let answer = format!("HTTP/1.0 {status} X\r\n\r\n");
            if read > 0 {
                let _ = stream.write_all(answer.as_bytes());
            }
        }
    });
    address
}

#[test]
fn a_persistent_instance_is_probed_at_the_configured_path() {
    let node = node(1);
    cpu::release();
    let is_ill = Arc::new(AtomicBool::new(false));
    let port = provider(Arc::clone(&is_ill)).port();
    let checker = "cluster?clusterName=DEFAULT&healthChecker=%7B%22type%22%3A%22HTTP%22%2C%22path%22%3A%22%2Fhealth%22%7D";
    assert_eq!(of_service(&node, "PUT", checker).body, "ok");
    let instance = format!("ip=127.0.0.1&port={port}&ephemeral=false");
    assert_eq!(of_service(&node, "POST", &format!("instance?{instance}")).body, "ok");
    eventually("the instance is healthy", || count(&list(&node)) == 1);

    is_ill.store(true, Ordering::Relaxed);

    eventually("the HTTP probe fails", || count(&list(&node)) == 0);
    let unlooked = "cluster?clusterName=DEFAULT&healthChecker=%7B%22type%22%3A%22NONE%22%7D";
    assert_eq!(of_service(&node, "PUT", unlooked).body, "ok");
    eventually("probing is off", || count(&list(&node)) == 1);
    let off = format!("health/instance?{instance}&healthy=false");
    assert_eq!(of_service(&node, "PUT", &off).body, "ok");
    eventually("the manual health applies", || count(&list(&node)) == 0);
}

#[test]
fn nacos_and_bolt_services_are_separate_when_sharing_is_off() {
    let options = Options::cores(1).with_nacos();
    let node = Rollcall::with(options.set("nacos.shares_services", "false"));
    let mut other = node.client();
    let registration = Registration::new("shop", "one");
    other.register_ok(&registration.publish(Some(&["10.0.0.2:80".into()])));
    let registration = Registration::new("shop", "all");
    other.register_ok(&registration.subscribe("dataCenter"));

    assert_eq!(of_service(&node, "POST", "instance?ip=10.0.0.1&port=80").body, "ok");

    eventually("the instance is listed", || count(&list(&node)) == 1);
    assert_eq!(list(&node)["hosts"][0]["ip"], "10.0.0.1");
    other.list_of(&["10.0.0.2:80"]);
}

#[test]
fn the_server_list_and_the_namespaces_are_served() {
    let node = node(1);
    let ask = |path: &str| http::get(node.nacos(), path);

    assert_eq!(ask("/nacos/serverlist").body, node.nacos().to_string());
    let namespaces = ask("/nacos/v1/console/namespaces").json();
    assert_eq!(namespaces["data"][0]["namespaceShowName"], "public");
}
