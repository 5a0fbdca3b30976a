//! The Compose file.

use std::process::Command;

use rollcall_tests::drivers::require;
use rollcall_tests::{RawClient, Registration, eventually};
use serde_json::Value;

use super::TUNING;
use super::chart::items;
use super::containers::Containers;

#[test]
fn the_services_of_the_compose_file_form_a_cluster() {
    require("the Compose file", &["docker-compose"]);
    let mut compose = Command::new("docker-compose");
    compose.args(["--file", &format!("{TUNING}/compose/compose.yaml")]);
    compose.args(["config", "--format", "json"]);
    compose.env("CLUSTER_SECRET", "the-secret-of-this-cluster");
    let rendered = compose.env("ADMIN_TOKEN", "the-token-of-this-cluster");
    let rendered = rendered.output().unwrap();
    assert!(rendered.status.success(), "{rendered:?}");
    let project: Value = serde_json::from_slice(&rendered.stdout).unwrap();
    let services = project["services"].as_object().unwrap();

    let mut containers = Containers::new(3);
    for (name, service) in services {
        assert_eq!(service["hostname"], *name);
        containers.start(name, name, &flags(service), &[]);
    }

    for (name, service) in services {
        let words = items(&service["healthcheck"]["test"])[1..].iter();
        let check: Vec<_> = words.map(text).collect();
        eventually("the health check passes", || containers.exec(name, &check.join(" ")).is_ok());
    }
    let mut publisher = RawClient::connect(containers.address("rollcall-1", 9600));
    let mut subscriber = RawClient::connect(containers.address("rollcall-3", 9600));
    let service = Registration::new("service", "publisher");
    publisher.register_ok(&service.publish(Some(&["10.0.0.7:80".into()])));
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["10.0.0.7:80"]);
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn flags(service: &Value) -> Vec<String> {
    let volume = &service["volumes"][0];
    let mut flags = vec![
        format!("--read-only={}", service["read_only"]),
        format!("--cap-drop {}", text(&service["cap_drop"][0])),
        format!("--security-opt {}", text(&service["security_opt"][0])),
        format!("--volume {}:{}", text(&volume["source"]), text(&volume["target"])),
    ];
    let variables = service["environment"].as_object().unwrap().iter();
    flags.extend(variables.map(|(name, value)| format!("--env {name}={}", text(value))));
    flags
}
