//! The Java and Python SDKs follow prompts, and release and query MCP servers and agent cards.

use rollcall_tests::addresses::{free_port, own_ip};
use rollcall_tests::config_store::{V1, encode};
use rollcall_tests::{ClientKind, SimClient};
use serde_json::{Value as Json, json};

use super::site::{Site, VERSION, wait_for_agent, wait_for_server, with_endpoint};

const SDKS: [ClientKind; 2] = [ClientKind::NacosAi, ClientKind::NacosPythonAi];
const LABELS: &str = "label-version-mapping.json";
const PROMPT: &str = "greeting";

#[test]
fn sdks_follow_a_prompt_by_default_by_version_and_by_label() {
    let site = Site::start(&SDKS);
    let mut sdks = [site.connect(SDKS[0], 1), site.connect(SDKS[1], 2)];
    for sdk in &mut sdks {
        sdk.command("follow_prompt", json!({"name": "default", "key": PROMPT}));
        sdk.command("follow_prompt", json!({"name": "pinned", "key": PROMPT, "version": "1.0.0"}));
        sdk.command("follow_prompt", json!({"name": "stable", "key": PROMPT, "label": "stable"}));
    }

    publish(&site, "json", &prompt("1.0.0", "Hello"));
    receive(&mut sdks, &[("default", "Hello"), ("pinned", "Hello")]);

    publish(&site, "1.0.0.json", &prompt("1.0.0", "Hello"));
    publish(&site, "json", &prompt("2.0.0", "Welcome"));
    publish(&site, LABELS, &json!({"labels": {"stable": "1.0.0"}}));
    receive(&mut sdks, &[("default", "Welcome"), ("stable", "Hello")]);

    publish(&site, "2.0.0.json", &prompt("2.0.0", "Welcome"));
    publish(&site, LABELS, &json!({"labels": {"stable": "2.0.0"}}));
    publish(&site, "1.0.0.json", &prompt("1.0.0", "Hi"));
    publish(&site, "json", &prompt("3.0.0", "Hey"));
    receive(&mut sdks, &[("default", "Hey"), ("pinned", "Hi"), ("stable", "Welcome")]);
}

#[test]
fn each_sdk_finds_the_mcp_server_and_the_agent_that_the_other_releases() {
    let site = Site::start(&SDKS);
    for (name, owner, reader) in [("java", SDKS[0], SDKS[1]), ("python", SDKS[1], SDKS[0])] {
        let (mut owner, mut reader) = (site.connect(owner, 0), site.connect(reader, 1));
        let address = free_port(own_ip(10));

        owner.command("release_mcp_server", mcp_server(name));
        owner.command("release_agent", json!({"card": agent_card(name)}));
        owner.command("register_endpoints", with_endpoint(json!({}), name, address));

        let server = wait_for_server(&mut reader, name, &[address]);
        assert_eq!(server["versionDetail"]["version"], VERSION, "{server}");
        assert_eq!(server["toolSpec"]["tools"][0]["name"], "forecast", "{server}");
        let card = wait_for_agent(&mut reader, name, &[address]);
        assert_eq!(card["skills"][0]["id"], "forecast", "{card}");

        owner.kill();
        wait_for_server(&mut reader, name, &[]);
        wait_for_agent(&mut reader, name, &[]);
    }
}

fn prompt(version: &str, greeting: &str) -> Json {
    let template = [greeting, " {{name}}"].concat();
    let variables = json!([{"name": "name", "defaultValue": "Ada"}]);
    json!({"version": version, "template": template, "variables": variables})
}

fn publish(site: &Site, suffix: &str, content: &Json) {
    let content = encode(&content.to_string());
    let path = format!("{V1}?dataId={PROMPT}.{suffix}&group=nacos-ai-prompt&content={content}");
    let reply = site.send(0, "POST", &path);
    assert_eq!(reply.status, 200, "{reply:?}");
}

/// Waits until each named subscription of each SDK has rendered the prompt with that greeting.
fn receive(sdks: &mut [SimClient], greetings: &[(&str, &str)]) {
    for sdk in sdks {
        for (subscription, greeting) in greetings {
            sdk.config_until(subscription, Some(format!("{greeting} Ada").as_str()));
        }
    }
}

fn mcp_server(name: &str) -> Json {
    let schema = json!({"type": "object", "properties": {}});
    json!({
        "server": {
            "name": name, "description": "Weather", "protocol": "mcp-sse", "frontProtocol": "mcp-sse",
            "versionDetail": {"version": VERSION}, "remoteServerConfig": {"exportPath": "/sse"},
        },
        "tools": {"tools": [{"name": "forecast", "description": "Tomorrow", "inputSchema": schema}]},
    })
}

fn agent_card(name: &str) -> Json {
    json!({
        "name": name, "description": "Weather", "version": VERSION, "protocolVersion": "0.3.0",
        "url": "http://localhost/a2a", "preferredTransport": "JSONRPC", "capabilities": {},
        "defaultInputModes": ["text/plain"], "defaultOutputModes": ["text/plain"],
        "skills": [{"id": "forecast", "name": "Forecast", "description": "Tomorrow", "tags": []}],
    })
}
