//! MCP servers, agents and prompts, over gRPC and HTTP.

use std::thread;

use rollcall_tests::access::Key;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::http::{self, Reply};
use rollcall_tests::{Cli, Cluster, Rollcall, eventually};
use serde_json::{Value as Json, json};

use super::node;

const MCP: &str = "/nacos/v3/admin/ai/mcp";

fn release(name: &str, version: &str, tool: &str) -> Json {
    let server = json!({
        "name": name, "protocol": "mcp-sse", "description": tool, "versionDetail": {"version": version},
        "remoteServerConfig": {"exportPath": "/sse"},
    });
    json!({"mcpName": name, "serverSpecification": server, "toolSpecification": {"tools": [{"name": tool}]}})
}

fn endpoint(name: &str, version: &str, kind: &str) -> Json {
    json!({"mcpName": name, "address": "127.1.0.1", "port": 8000, "version": version, "type": kind})
}

fn query(client: &mut NacosGrpcClient, name: &str, version: &str) -> Json {
    client.call("QueryMcpServerRequest", &json!({"mcpName": name, "version": version}))
}

fn send(node: &Rollcall, method: &str, fields: &[(&str, Json)]) -> Reply {
    let pair = |(name, value): &(&str, Json)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("{name}={}", rollcall_tests::config_store::encode(&text))
    };
    let form = Vec::from_iter(fields.iter().map(pair)).join("&");
    http::send(
        node.nacos(),
        method,
        MCP,
        "Content-Type: application/x-www-form-urlencoded\r\n",
        &form,
    )
}

#[test]
fn replicas_that_release_at_once_have_one_winner_and_their_endpoints_follow_them() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let mut replicas =
        Vec::from_iter((0..6).map(|it| NacosGrpcClient::connect(nodes[it % 3].nacos_grpc())));

    let responses = thread::scope(|scope| {
        let racing = replicas.iter_mut().enumerate().map(|(index, it)| {
            scope.spawn(move || {
                it.call("ReleaseMcpServerRequest", &release("weather", "1", &index.to_string()))
            })
        });
        Vec::from_iter(Vec::from_iter(racing).into_iter().map(|it| it.join().expect("a response")))
    });

    let winner = responses.iter().position(|it| it["resultCode"] == 200).expect("a winner");
    assert_eq!(responses.iter().filter(|it| it["errorCode"] == 409).count(), 5, "{responses:?}");
    let (mut owner, mut reader) = (replicas.remove(0), replicas.remove(0));
    assert_eq!(
        owner.call("McpServerEndpointRequest", &endpoint("weather", "1", "registerEndpoint"))["resultCode"],
        200
    );
    let mut wait_for = |endpoints: Json| {
        eventually("the endpoints follow", || {
            let detail = query(&mut reader, "weather", "")["mcpServerDetailInfo"].take();
            assert_eq!(
                [&detail["description"], &detail["toolSpec"]["tools"][0]["name"]],
                [&json!(winner.to_string()); 2]
            );
            detail["id"] == responses[winner]["mcpId"] && detail["backendEndpoints"] == endpoints
        });
    };
    wait_for(json!([{"address": "127.1.0.1", "port": 8000, "path": "/sse"}]));
    drop(owner);
    wait_for(json!([]));
}

#[test]
fn a_replica_that_has_missed_an_equal_release_succeeds_and_a_deregistration_needs_no_version() {
    let node = node(1);
    let [mut first, mut second] = [(); 2].map(|()| NacosGrpcClient::connect(node.nacos_grpc()));
    assert_eq!(query(&mut second, "weather", "2")["errorCode"], 404);
    for version in ["1", "2"] {
        assert_eq!(
            first.call("ReleaseMcpServerRequest", &release("weather", version, "a"))["resultCode"],
            200
        );
    }

    let codes = [(); 2].map(|()| {
        second.call("ReleaseMcpServerRequest", &release("weather", "2", "a"))["errorCode"].take()
    });

    assert_eq!(codes, [0, 409]);
    for (version, kind, count) in [("2", "registerEndpoint", 1), ("", "deregisterEndpoint", 0)] {
        assert_eq!(
            second.call("McpServerEndpointRequest", &endpoint("weather", version, kind))["type"],
            kind
        );
        let detail = query(&mut first, "weather", "2")["mcpServerDetailInfo"].take();
        assert_eq!(detail["backendEndpoints"].as_array().map(Vec::len), Some(count), "{detail}");
    }
}

#[test]
fn the_admin_routes_create_change_list_and_remove_a_server_with_a_direct_endpoint() {
    let node = node(2);
    let write = |method, version: &str, port: u16| {
        let server =
            json!({"name": "maps", "protocol": "mcp-sse", "version": version, "future": [1]});
        let direct =
            json!({"type": "DIRECT", "data": {"address": "127.1.0.2", "port": port.to_string()}});
        let reply = send(
            &node,
            method,
            &[("serverSpecification", server), ("endpointSpecification", direct)],
        );
        (reply.status, reply.json()["code"].take())
    };
    let get = |query: &str| http::get(node.nacos(), &format!("{MCP}{query}")).json();

    let results = [
        write("PUT", "1", 1),
        write("POST", "1", 1),
        write("POST", "2", 2),
        write("PUT", "2", 2),
        write("PUT", "2", 3),
    ];

    assert_eq!(json!(results), json!([[404, 50_000], [200, 0], [409, 20_005], [200, 0], [200, 0]]));
    eventually("only the last address is listed", || {
        get("?mcpName=maps")["data"]["backendEndpoints"]
            == json!([{"address": "127.1.0.2", "port": 3}])
    });
    let item = get("/list?search=blur&mcpName=ap")["data"]["pageItems"][0].take();
    let detail =
        get(&format!("?mcpId={}&version=1", item["id"].as_str().expect("an id")))["data"].take();
    assert_eq!(
        [&item["version"], &detail["version"], &detail["future"]],
        [&json!("2"), &json!("1"), &json!([1])]
    );
    assert_eq!(
        [&get("?mcpName=maps&version=3")["code"], &get("/list?mcpName=ap")["data"]["totalCount"]],
        [50_001, 0]
    );
    assert_eq!(send(&node, "POST", &[("serverSpecification", json!("{"))]).status, 400);

    assert_eq!(send(&node, "DELETE", &[("mcpName", json!("maps"))]).status, 200);
    let backup = Cli::line("backup").at(node.addresses.meta).ok();
    assert!(!backup.contains("maps"), "{backup}");
}

#[test]
fn a_release_that_meets_a_removal_leaves_the_server_whole() {
    let node = node(2);
    for round in 0..10 {
        let name = format!("maps-{round}");
        let server = json!({"name": name, "protocol": "stdio", "version": "1"});
        let create = || send(&node, "POST", &[("serverSpecification", server.clone())]).status;
        assert_eq!(create(), 200);

        thread::scope(|scope| {
            scope.spawn(|| send(&node, "DELETE", &[("mcpName", json!(name))]));
            eventually("the server is created again", || create() == 200);
        });

        assert_eq!(http::get(node.nacos(), &format!("{MCP}?mcpName={name}")).status, 200);
    }
}

#[test]
fn a_card_lists_the_endpoints_of_its_version() {
    let node = node(1);
    let mut agent = NacosGrpcClient::connect(node.nacos_grpc());
    let card = json!({"name": "trip_planner", "version": "1", "url": "http://fixed", "preferredTransport": "GRPC"});
    for _ in 0..2 {
        assert_eq!(
            agent.call("ReleaseAgentCardRequest", &json!({"agentCard": card}))["resultCode"],
            200
        );
    }
    let endpoints = json!([
        {"address": "127.1.0.1", "port": 1, "version": "1", "path": "a2a", "transport": "JSONRPC", "supportTls": true},
        {"address": "::1", "port": 2, "version": "1", "transport": "GRPC", "protocol": "grpc", "query": "a=1"},
    ]);

    agent.call(
        "BatchAgentEndpointRequest",
        &json!({"agentName": "trip_planner", "endpoints": endpoints}),
    );

    let mut read = |kind| {
        let request = json!({"agentName": "trip_planner", "registrationType": kind});
        agent.call("QueryAgentCardRequest", &request)["agentCardDetailInfo"].take()
    };
    let (found, fixed) = (read(""), read("URL"));
    let urls = found["additionalInterfaces"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|it| it["url"].as_str());
    assert_eq!(
        std::collections::BTreeSet::from_iter(urls.flatten()),
        ["grpc://[::1]:2?a=1", "https://127.1.0.1:1/a2a"].into()
    );
    assert_eq!([&found["url"], &fixed["url"]], ["grpc://[::1]:2?a=1", "http://fixed"]);
    assert_eq!(found["latestVersion"], true);
}

#[test]
fn a_prompt_is_absent_current_or_new_over_http_and_grpc() {
    let node = node(1);
    let get = |md5: &str| {
        http::get(node.nacos(), &format!("/nacos/v3/client/ai/prompt?promptKey=hi&md5={md5}"))
    };
    assert_eq!(get("").status, 404);

    let set = Cli::line("config set hi.json --group nacos-ai-prompt").at(node.addresses.meta);
    set.arg(r#"{"version": "1", "template": "Hi {{name}}"}"#).ok();

    let prompt = get("").json()["data"].take();
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    assert_eq!(prompt["template"], "Hi {{name}}");
    assert_eq!(
        client.call("QueryPromptRequest", &json!({"promptKey": "hi"}))["promptInfo"],
        prompt
    );
    assert_eq!(
        client.call("QueryPromptRequest", &json!({"promptKey": "hi", "md5": prompt["md5"]}))["errorCode"],
        304
    );
    assert_eq!(get(prompt["md5"].as_str().expect("an MD5")).status, 304);
}

#[test]
fn a_role_for_one_name_runs_that_server_and_sees_no_other_in_the_console() {
    let node = node(1);
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    client.call("ReleaseMcpServerRequest", &release("payroll", "1", "salaries"));
    let (root, user) = (
        Key::add(&node, "root", &["--may", "administer", "--anyway"]),
        Key::add_user(&node, "dev", &[]),
    );
    for (path, form) in [
        ("role", "role=team&username=dev"),
        ("permission", "role=team&resource=public:*:ai/weather&action=rw"),
    ] {
        let path = format!("/nacos/v3/auth/{path}?{form}");
        assert_eq!(http::request_with(node.nacos(), "POST", &path, &root.bearer()).status, 200);
    }
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    client.token = user.log_in(&node);

    assert_eq!(
        client.call("ReleaseMcpServerRequest", &release("weather", "1", "forecast"))["resultCode"],
        200
    );
    assert_eq!(
        client.call("McpServerEndpointRequest", &endpoint("weather", "1", "registerEndpoint"))["resultCode"],
        200
    );

    assert_eq!(
        query(&mut client, "weather", "")["mcpServerDetailInfo"]["backendEndpoints"][0]["port"],
        8000
    );
    assert_eq!(query(&mut client, "payroll", "")["errorCode"], 403);
    assert_eq!(
        client.call("ReleaseMcpServerRequest", &release("payroll", "2", "a"))["errorCode"],
        403
    );
    let list =
        http::request_with(node.nacos(), "GET", &format!("{MCP}/list"), &user.bearer()).json();
    assert_eq!(list["data"]["totalCount"], 1, "{list}");
    let page =
        crate::security::members::Browser::sign_in(&node, &user).get("/console/configs/ai").body;
    assert!(
        ["forecast", "127.1.0.1:8000"].iter().all(|it| page.contains(it))
            && !page.contains("payroll"),
        "{page}"
    );
}
