//! The Compose file, and the Compose guide.

use std::fs;
use std::process::Command;

use rollcall_tests::drivers::require;
use rollcall_tests::{RawClient, Registration, eventually};
use serde_json::Value;

use super::TUNING;
use super::chart::items;
use super::containers::Containers;

const PASSWORD: &str = "the-first-password";

/// Renders the Compose file with the two secrets and these variables.
fn render(variables: &[(&str, &str)]) -> Result<Value, String> {
    require("the Compose file", &["docker-compose"]);
    let mut compose = Command::new("docker-compose");
    compose.args(["--file", &format!("{TUNING}/compose/compose.yaml")]);
    compose.args(["config", "--format", "json"]);
    compose.env("CLUSTER_SECRET", "the-secret-of-this-cluster");
    compose.env("ADMIN_TOKEN", "the-token-of-this-cluster");
    let rendered = compose.envs(variables.iter().copied()).output().unwrap();
    serde_json::from_slice(&rendered.stdout)
        .map_err(|_| String::from_utf8(rendered.stderr).unwrap())
}

#[test]
fn the_compose_file_needs_a_password_or_open_ports() {
    let access = |variable| {
        let project = render(&[variable]).unwrap();
        let variables = &project["services"]["rollcall-1"]["environment"];
        ["OPEN", "FIRST_PASSWORD"].map(|it| variables[format!("ROLLCALL__ACCESS__{it}")].clone())
    };

    assert_eq!(access(("FIRST_PASSWORD", PASSWORD)), [Value::Null, PASSWORD.into()]);
    assert_eq!(access(("OPEN_PORTS", "bolt,nacos")), ["bolt,nacos".into(), Value::Null]);
    for variables in [&[][..], &[("FIRST_PASSWORD", "")]] {
        assert!(render(variables).unwrap_err().contains("OPEN_PORTS=bolt,nacos"));
    }
}

#[test]
fn the_services_of_the_compose_file_form_a_cluster_that_requires_logins() {
    let project = render(&[("FIRST_PASSWORD", PASSWORD)]).unwrap();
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
    containers.assert_requires_login("rollcall-2", PASSWORD);
    let allow = "/usr/bin/rollcall access add-key anonymous --publish service --subscribe service";
    containers.exec("rollcall-1", allow).expect("the key is created");
    eventually("the third node has the key", || {
        let keys = containers.exec("rollcall-3", "/usr/bin/rollcall access list");
        keys.is_ok_and(|it| it.contains("service"))
    });
    let mut publisher = RawClient::connect(containers.address("rollcall-1", 9600));
    let mut subscriber = RawClient::connect(containers.address("rollcall-3", 9600));
    let service = Registration::new("service", "publisher");
    publisher.register_ok(&service.publish(Some(&["10.0.0.7:80".into()])));
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["10.0.0.7:80"]);
}

#[test]
fn the_guide_keeps_the_password_and_the_ports_of_a_project() {
    require("the Compose guide", &["docker-compose"]);
    let guide = fs::read_to_string(format!("{TUNING}/../docs/getting-started/replace-nacos.md"));
    let guide = guide.unwrap();
    let blocks = |language: &str| {
        let blocks = guide.split("```").filter_map(|it| it.strip_prefix(language));
        blocks.collect::<Vec<_>>()
    };
    let (yaml, ports) = (blocks("yaml"), "- 18848:8848\n      - 19848:9848");
    let application = format!("services:\n  shop:\n    image: shop{}", yaml[1]);
    let file = yaml[0].replace("# Keep your project's own lines here.", ports);
    let folder = tempfile::Builder::new().prefix("project").tempdir().unwrap();
    fs::write(folder.path().join("compose.yaml"), file.replace("services:\n", &application))
        .unwrap();
    fs::write(folder.path().join(".env"), blocks("ini").concat()).unwrap();

    let mut compose = Command::new("docker-compose");
    compose.args(["config", "--format", "json"]).current_dir(&folder);
    let rendered = compose.output().unwrap();

    assert!(rendered.status.success(), "{rendered:?}");
    let project: Value = serde_json::from_slice(&rendered.stdout).unwrap();
    let (node, shop) = (&project["services"]["nacos"], &project["services"]["shop"]);
    let published = items(&node["ports"]).iter().map(|port| text(&port["published"]));
    assert_eq!(Vec::from_iter(published), ["18848", "19848", "9603"]);
    for password in [
        &node["environment"]["ROLLCALL__ACCESS__FIRST_PASSWORD"],
        &shop["environment"]["SPRING_CLOUD_NACOS_CONFIG_PASSWORD"],
        &shop["environment"]["SPRING_CLOUD_NACOS_DISCOVERY_PASSWORD"],
    ] {
        // The output is a Compose file again, so it doubles each `$`.
        assert_eq!(password, "Pa$$word1");
    }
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
