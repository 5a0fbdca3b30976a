//! Frameworks register MCP servers and agents, and the router calls a tool.
//!
//! Each application has two replicas at different nodes. The first releases the version, and the second must find that
//! release compatible with itself. The Java SDK observes from the third node.

use std::net::SocketAddr;

use rollcall_tests::ClientKind::{NacosAi, NacosMcp, SpringAi};
use rollcall_tests::addresses::{free_port, own_ip};
use rollcall_tests::{ClientKind, SimClient, eventually};
use serde_json::{Value as Json, json};

use super::site::{Site, wait_for_agent, wait_for_server, with_endpoint};

const GREETER: &str = "greeter";
const CALCULATOR: &str = "calculator";

#[test]
fn spring_ai_alibaba_is_listed_as_an_mcp_server_and_an_agent_until_it_stops() {
    let site = Site::start(&[SpringAi, NacosAi]);
    let mut observer = site.connect(NacosAi, 2);

    let (first, first_address) = serve(&site, SpringAi, GREETER, 0);
    let (second, second_address) = serve(&site, SpringAi, GREETER, 1);

    let server = wait_for_server(&mut observer, GREETER, &[first_address, second_address]);
    assert_eq!(server["toolSpec"]["tools"][0]["name"], "greet", "{server}");
    wait_for_agent(&mut observer, GREETER, &[first_address, second_address]);

    first.kill();
    wait_for_server(&mut observer, GREETER, &[second_address]);
    let card = wait_for_agent(&mut observer, GREETER, &[second_address]);
    assert_eq!(card["url"], format!("http://{second_address}/a2a"));

    second.kill();
    wait_for_server(&mut observer, GREETER, &[]);
    // Without endpoints, a card is returned as released, with the address of the replica that released it.
    wait_for_agent(&mut observer, GREETER, &[first_address]);
}

#[test]
fn the_router_finds_and_calls_a_tool_of_the_python_wrapper() {
    let site = Site::start(&[NacosMcp, NacosAi]);
    let mut observer = site.connect(NacosAi, 2);
    let (first, first_address) = serve(&site, NacosMcp, CALCULATOR, 0);
    wait_for_server(&mut observer, CALCULATOR, &[first_address]);
    let (second, second_address) = serve(&site, NacosMcp, CALCULATOR, 1);
    wait_for_server(&mut observer, CALCULATOR, &[first_address, second_address]);
    first.kill();
    wait_for_server(&mut observer, CALCULATOR, &[second_address]);

    let mut router = SimClient::start(NacosMcp);
    router.command("start_router", site.login_at(2));

    // No description has the keyword, so only the search by meaning finds the server.
    let search = json!({"task_description": "compute a sum", "key_words": "arithmetic"});
    eventually("the router finds the server", || {
        call(&mut router, "search_mcp_server", &search).contains(CALCULATOR)
    });
    let tools = call(&mut router, "add_mcp_server", &json!({"mcp_server_name": CALCULATOR}));
    assert!(tools.contains("Adds two numbers"), "{tools}");
    let params = json!({"a": 40, "b": 2}).to_string();
    let usage = json!({"mcp_server_name": CALCULATOR, "mcp_tool_name": "add", "params": params});
    let sum = call(&mut router, "use_tool", &usage);
    assert!(sum.contains("text='42'"), "{sum}");

    // The router has written the server's description back, which must not fix its endpoints.
    second.kill();
    let server = wait_for_server(&mut observer, CALCULATOR, &[]);
    assert_eq!(server["toolSpec"]["tools"][0]["name"], "add", "{server}");
}

/// Starts a replica of an application, which registers at this node.
fn serve(site: &Site, kind: ClientKind, name: &str, node: usize) -> (SimClient, SocketAddr) {
    let (mut replica, address) = (SimClient::start(kind), free_port(own_ip(10)));
    replica.command("serve", with_endpoint(site.login_at(node), name, address));
    (replica, address)
}

/// Calls one of the router's own tools, and returns its text.
fn call(router: &mut SimClient, tool: &str, arguments: &Json) -> String {
    let text = router.query("call_router", json!({"name": tool, "arguments": arguments}));
    text.expect("the router responds").as_str().expect("text").to_owned()
}
