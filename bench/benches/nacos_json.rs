//! Decodes the requests that the Java SDK of Nacos sends most often. `bench/json-reader` counts the instructions.

use std::hint::black_box;

use rollcall_protocol::nacos::request::{NacosCall, NacosStreamMessage};

const REPETITIONS: usize = 1_000;
const SERVICE: &str = r#""namespace":"public","serviceName":"shop-order-17","groupName":"DEFAULT_GROUP","module":"naming""#;
const ENTRY: &str = r#""dataId":"entry-17","group":"DEFAULT_GROUP","tenant":"","module":"config""#;
const SPRING: &str = r#""preserved.register.source":"SPRING_CLOUD""#;
const DUBBO: &str = r#""side":"provider","release":"3.2.14","methods":"cancel,create,findById,listByUser,pay,refund",
"deprecated":"false","dubbo":"2.0.2","pid":"8919","interface":"com.example.shop.order.api.OrderService",
"service-name-mapping":"true","version":"1.0.0","timeout":"3000","generic":"false",
"path":"com.example.shop.order.api.OrderService","protocol":"dubbo","application":"shop-order-provider",
"prefer.serialization":"fastjson2,hessian2","background":"false","dynamic":"true","category":"providers",
"anyhost":"true","timestamp":"1790000104729""#;

fn main() {
    let registration = |metadata: &str| {
        format!(
            r#"{SERVICE},"type":"registerInstance","instance":{{"ip":"10.1.0.17","port":8080,"weight":1.0,
"healthy":true,"enabled":true,"ephemeral":true,"clusterName":"DEFAULT","metadata":{{{metadata}}},
"instanceHeartBeatInterval":5000,"instanceHeartBeatTimeOut":15000,"ipDeleteTimeout":30000,"instanceIdGenerator":"simple"}}"#
        )
    };
    let query = format!(r#"{SERVICE},"cluster":"","healthyOnly":false,"udpPort":0"#);
    let subscription = format!(r#"{SERVICE},"subscribe":true,"clusters":"""#);
    let content = r"shop.order.pool1.limit=1234567\n".repeat(160);
    let acknowledgement = r#""resultCode":200,"errorCode":0,"requestId":"1234","success":true"#;
    for (name, kind, fields) in [
        ("health check", "HealthCheckRequest", r#""module":"internal""#.to_owned()),
        ("query", "ServiceQueryRequest", query),
        ("subscription", "SubscribeServiceRequest", subscription),
        ("Spring registration", "InstanceRequest", registration(SPRING)),
        ("Dubbo registration", "InstanceRequest", registration(DUBBO)),
        ("config read", "ConfigQueryRequest", format!(r#"{ENTRY},"notify":false"#)),
        ("config write", "ConfigPublishRequest", format!(r#"{ENTRY},"content":"{content}""#)),
        ("push response", "NotifySubscriberResponse", acknowledgement.to_owned()),
    ] {
        let body = format!(r#"{{"headers":{{}},{}}}"#, fields.replace('\n', ""));
        let message = [field(2, &field(3, kind.as_bytes())), field(3, &field(2, body.as_bytes()))];
        counted(&message.concat(), kind.ends_with("Response"));
        println!("{name}");
    }
}

/// A protobuf field of less than 16 KiB.
fn field(number: u8, value: &[u8]) -> Vec<u8> {
    let length: &[u8] = match value.len() {
        length @ ..0x80 => &[length as u8],
        length => &[length as u8 | 0x80, (length >> 7) as u8],
    };
    [&[number << 3 | 2], length, value].concat()
}

#[inline(never)]
fn counted(message: &[u8], is_response: bool) {
    for _ in 0..REPETITIONS {
        if is_response {
            black_box(NacosStreamMessage::decode(black_box(message))).expect("a valid response");
        } else {
            black_box(NacosCall::decode(black_box(message))).expect("a valid request");
        }
    }
}
