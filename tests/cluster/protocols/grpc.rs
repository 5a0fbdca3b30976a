//! HTTP/2 and gRPC at the level of frames: GOAWAY, errors of the transport, and its limits.

mod frames;

use rollcall_core::limits;
use rollcall_tests::grpc::{
    self, DATA, END_HEADERS, END_STREAM, HEADERS, NacosGrpcClient, PING, RST_STREAM, SETTINGS,
    WINDOW_UPDATE,
};
use rollcall_tests::{CLOSE_TIMEOUT, Options, Rollcall, eventually};
use serde_json::json;

use frames::{FrameClient, UNARY, block};

/// HTTP/2 error codes.
const NO_ERROR: u32 = 0;
const FRAME_SIZE_ERROR: u32 = 6;
const ENHANCE_YOUR_CALM: u32 = 11;
/// Settings that close the window of every call.
const ZERO_WINDOW: &[u8] = &[0, 4, 0, 0, 0, 0];

const REFUSED: &str = "rollcall_nacos_requests_refused_total";
const INCOMPLETE: &str = "rollcall_queue_depth{queue=\"partial_frame_bytes\"}";
const UNSENT: &str = "rollcall_queue_depth{queue=\"write_bytes\"}";

fn options() -> Options {
    Options::cores(1).with_nacos()
}

/// The log lines that contain `text`.
fn lines_with(node: &Rollcall, text: &str) -> usize {
    node.log().iter().filter(|line| line.contains(text)).count()
}

#[test]
fn a_drain_sends_goaway_with_the_last_call_on_both_ports() {
    let mut node = Rollcall::with(options().set("session.drain_ms", 200));
    let mut clients = [node.nacos_grpc(), node.nacos()].map(|at| FrameClient::connect(at, &[]));
    let last_calls = clients.each_mut().map(FrameClient::check_health);

    node.terminate();

    for (client, last_call) in clients.iter_mut().zip(last_calls) {
        assert_eq!(client.go_away(), Some((last_call, NO_ERROR)));
    }
    assert!(node.wait_for_exit(CLOSE_TIMEOUT).success());
}

#[test]
fn an_idle_connection_gets_goaway() {
    let node = Rollcall::with(options().set("session.idle_close_ms", 2_000));

    let mut client = FrameClient::connect(node.nacos_grpc(), &[]);

    assert_eq!(client.go_away().map(|(_, code)| code), Some(NO_ERROR));
}

#[test]
fn a_protocol_error_gets_goaway_with_its_code_and_is_logged() {
    let node = Rollcall::with(options());
    let mut client = FrameClient::connect(node.nacos_grpc(), &[]);
    let last_call = client.check_health();

    client.send(PING, 0, 0, &[0; 7]);

    assert_eq!(client.go_away(), Some((last_call, FRAME_SIZE_ERROR)));
    eventually("the refusal is counted", || node.metric(REFUSED) == 1);
    eventually("the refusal is logged", || lines_with(&node, "invalid HTTP/2 frame size") > 0);
}

#[test]
fn a_client_that_ends_its_stream_gets_a_status_and_goaway() {
    let node = Rollcall::with(options());
    let mut client = FrameClient::connect(node.nacos_grpc(), &[]);

    client.send(DATA, END_STREAM, 1, &[]);

    assert!(client.end_of(1).has_field("grpc-status", "0"));
    assert_eq!(client.go_away(), Some((1, NO_ERROR)));
}

#[test]
fn a_lower_header_table_size_is_confirmed_in_the_first_response() {
    let node = Rollcall::with(options());

    let mut client = FrameClient::connect(node.nacos_grpc(), &[0, 1, 0, 0, 0, 0]);

    assert_eq!(client.until(|it| it.kind == HEADERS).payload[0], 0x20);
}

#[test]
fn a_call_that_is_not_served_gets_the_status_of_the_specification() {
    const GRPC: &str = "application/grpc";
    let node = Rollcall::with(options());
    let mut client = FrameClient::connect(node.nacos_grpc(), &[]);
    let health = grpc::encode("HealthCheckRequest", &json!({}), None);
    let compressed = [&[1], &health[1..]].concat();
    let length =
        u32::try_from(rollcall_core::limits::GRPC_MESSAGE_BYTES_MAX + 1).expect("a length");
    let too_large = [&[0][..], &length.to_be_bytes()].concat();
    let cases = [
        ("POST", UNARY, "text/plain", &health, (":status", "415")),
        ("PUT", UNARY, GRPC, &health, (":status", "405")),
        ("POST", "/Other/method", GRPC, &health, ("grpc-status", "12")),
        ("POST", UNARY, GRPC, &compressed, ("grpc-accept-encoding", "identity")),
        ("POST", UNARY, GRPC, &too_large, ("grpc-status", "8")),
    ];

    for (method, path, content_type, message, (name, value)) in cases {
        let pseudo = block(&[(":method", method), (":scheme", "http"), (":path", path)]);
        let regular = block(&[("content-type", content_type), ("grpc-encoding", "gzip")]);
        let id = client.next_id();
        client.send(HEADERS, END_HEADERS, id, &[pseudo, regular].concat());
        client.send(DATA, END_STREAM, id, message);

        let end = client.until(|it| {
            it.stream == id && (it.has_field(name, value) || it.flags & END_STREAM != 0)
        });
        assert!(end.has_field(name, value), "{method} {path}: {end:?}");
    }

    client.check_health();
    eventually("all refusals are counted", || node.metric(REFUSED) == cases.len() as u64);
}

#[test]
fn a_flood_of_control_frames_or_resets_closes_only_its_connection() {
    let node = Rollcall::with(options());
    let mut bystander = NacosGrpcClient::connect(node.nacos_grpc());
    let floods: [fn(u32) -> Vec<u8>; 4] = [
        |_| grpc::frame(PING, 0, 0, &[0; 8]),
        |_| grpc::frame(SETTINGS, 0, 0, &[]),
        |_| grpc::frame(DATA, 0, 1, &[]),
        |id| [grpc::head(id, UNARY), grpc::frame(RST_STREAM, 0, id, &[0, 0, 0, 8])].concat(),
    ];

    for flood in floods {
        let mut client = FrameClient::connect(node.nacos_grpc(), &[]);
        let go_away = (0..100).find_map(|_| {
            let batch: Vec<_> = (0..2_000).flat_map(|_| flood(client.next_id())).collect();
            client.send_bytes(&batch);
            client.ping().go_away()
        });
        assert_eq!(go_away.map(|(_, code)| code), Some(ENHANCE_YOUR_CALM));
        assert_eq!(bystander.call("HealthCheckRequest", &json!({}))["resultCode"], 200);
    }

    eventually("the refusal is logged", || lines_with(&node, "too many HTTP/2 control frames") > 0);
    eventually("all refusals are counted", || node.metric(REFUSED) == floods.len() as u64);
}

#[test]
fn incomplete_messages_count_against_the_limit_of_the_core() {
    let node = Rollcall::with(options());
    let mut client = FrameClient::connect(node.nacos_grpc(), &[]);
    let calls: Vec<_> = (0..20).map(|_| client.open()).collect();
    // Each call announces 8 MiB.
    calls.iter().for_each(|&id| client.send(DATA, 0, id, &[0, 0, 0x80, 0, 0]));
    let part = [0; 16 << 10];
    let rounds = limits::PARTIAL_BYTES_PER_CORE_MAX / part.len() / calls.len() + 1;

    for round in 0..rounds {
        if round.is_multiple_of(16) {
            // Only complete messages show that the client is alive.
            client.start_call("HealthCheckRequest", &json!({}));
        }
        calls.iter().for_each(|&id| client.send(DATA, 0, id, &part));
    }

    assert!(client.end_of(calls[0]).has_field("grpc-status", "8"));
    client.check_health();
    eventually("the memory is free", || node.metric(INCOMPLETE) == 0);
    eventually("the refusal is logged", || {
        lines_with(&node, "exceed this core's memory limit") > 0
    });
    assert!(node.metric(REFUSED) >= calls.len() as u64);
}

#[test]
fn a_client_that_reads_nothing_holds_one_list_however_often_it_queries() {
    const LIST_BYTES: u64 = 1 << 20;
    let node = Rollcall::with(options());
    let mut provider = NacosGrpcClient::connect(node.nacos_grpc());
    let metadata = json!({"text": "x".repeat(LIST_BYTES as usize)});
    let instance = json!({"ip": "10.0.0.1", "port": 80, "metadata": metadata});
    assert_eq!(provider.register("shop", &instance)["resultCode"], 200);
    let query = json!({"serviceName": "shop"});
    eventually("the instance is listed", || {
        let list = NacosGrpcClient::connect(node.nacos_grpc()).call("ServiceQueryRequest", &query);
        list["serviceInfo"]["hosts"][0].is_object()
    });
    eventually("the list is sent", || node.metric(UNSENT) == 0);
    let mut client = FrameClient::connect(node.nacos_grpc(), ZERO_WINDOW);
    let first = client.start_call("ServiceQueryRequest", &query);
    eventually("the unread list is counted", || node.metric(UNSENT) > LIST_BYTES);

    for _ in 0..20 {
        client.start_call("ServiceQueryRequest", &query);
    }
    // This window fits an error but no list.
    let last = client.start_call("ServiceQueryRequest", &query);
    client.send(WINDOW_UPDATE, 0, last, &1_000_u32.to_be_bytes());

    let response = client.until(|it| it.stream == last && it.kind == DATA).payload;
    assert!(String::from_utf8_lossy(&response).contains("\"resultCode\":500"));
    assert!(node.metric(UNSENT) < 2 * LIST_BYTES);
    for stream in [0, first] {
        client.send(WINDOW_UPDATE, 0, stream, &(1_u32 << 30).to_be_bytes());
    }
    assert!(client.end_of(first).has_field("grpc-status", "0"));
    drop(client);
    eventually("the memory is free", || node.metric(UNSENT) == 0);
}

#[test]
fn unread_pushes_do_not_hold_up_lookups() {
    let node = Rollcall::with(options());
    let mut provider = NacosGrpcClient::connect(node.nacos_grpc());
    let metadata = json!({"text": "x".repeat(limits::SEND_QUEUE_BYTES_MAX)});
    provider.register("long", &json!({"ip": "10.0.0.1", "port": 80, "metadata": metadata}));
    provider.subscribe("long");
    while provider.next_push().expect("a push")["hosts"] == json!([]) {}
    let mut client = FrameClient::connect(node.nacos_grpc(), ZERO_WINDOW);
    let window = (1_u32 << 30).to_be_bytes();
    client.send(WINDOW_UPDATE, 0, 0, &window);

    for service in ["long", "short", "short", "long"] {
        for kind in ["SubscribeServiceRequest", "ServiceQueryRequest"] {
            let call = client.start_call(kind, &json!({"serviceName": service, "subscribe": true}));
            client.send(WINDOW_UPDATE, 0, call, &window);

            let response = client.until(|it| it.stream == call && it.kind == DATA).payload;
            let response = String::from_utf8_lossy(&response);
            assert!(
                response.contains("\"resultCode\":200"),
                "{kind} of {service}: {response:.300}"
            );
            client.end_of(call);
        }
    }

    client.send(WINDOW_UPDATE, 0, frames::STREAM, &window);
    client.until(|it| {
        it.stream == frames::STREAM && String::from_utf8_lossy(&it.payload).contains("short")
    });
}

#[test]
fn grpc_connections_on_both_ports_share_the_connection_limit_of_bolt() {
    let node = Rollcall::with(options().set("session.connections_max", 3));
    let mut bolt = node.client();
    bolt.heartbeat();
    let mut clients = [node.nacos(), node.nacos_grpc()].map(|at| FrameClient::connect(at, &[]));
    clients.iter_mut().for_each(|client| drop(client.ping()));

    // The reset can arrive before `connect` returns.
    let _refused = std::net::TcpStream::connect(node.nacos_grpc());

    let counter = "rollcall_connections_refused_total{reason=\"total_limit\"}";
    eventually("the refusal is counted", || node.metric(counter) == 1);
    eventually("the refusal is logged", || lines_with(&node, "3 connections are open") > 0);
}
