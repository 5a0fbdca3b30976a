//! Pins the fields of the gRPC messages, because some clients fail on a missing or an unknown one.
//!
//! Each expectation is a message that Nacos 2.5.1 sent. The tests name what Rollcall adds to it.

use bytes::Bytes;
use prost::Message as _;
use serde_json::{Value, json};

use crate::model::names::DataInfoId;
use crate::model::publisher::Publisher;
use crate::nacos::config_store::ConfigName;
use crate::nacos::config_store::response::{
    self as config_store, ConfigResponseKind, QueriedConfig,
};
use crate::nacos::payload::Payload;
use crate::nacos::response::{NacosResponse, abilities, liveness_probe, notify};
use crate::nacos::sdk::Sdk;
use crate::nacos::service_info::{HostEntry, HostList};
use crate::nacos::{GrpcMessage, InstanceFilter, Visibility};

const ID: &str = "7";

#[track_caller]
fn assert_message(message: &GrpcMessage, kind: &str, parts: &[&Value]) {
    let whole = [&message.own[..], &message.shared[..]].concat();
    let payload = Payload::decode(&whole[..]).expect("a payload");
    let body: Value = serde_json::from_slice(&payload.body.expect("a body").value).expect("JSON");
    let fields = parts.iter().flat_map(|it| it.as_object().expect("an object").clone());

    assert_eq!(payload.metadata.expect("metadata").r#type, kind);
    assert_eq!(body, Value::Object(fields.collect()), "{kind}");
}

#[track_caller]
fn assert_response(message: &GrpcMessage, kind: &str, own: &Value) {
    let common = json!({"resultCode": 200, "errorCode": 0, "success": true});
    // The responses of Nacos have these fields too, but omit them while they are null.
    let added = json!({"message": "", "requestId": ID});
    assert_message(message, kind, &[&common, own, &added]);
}

#[track_caller]
fn assert_request(message: &GrpcMessage, kind: &str, own: &Value) {
    assert_message(message, kind, &[&json!({"headers": {}}), own]);
}

/// The encoded service with one instance or none, and the same service from Nacos.
fn service(instances: usize) -> (Bytes, Value) {
    let id = DataInfoId::new("shop", "", "G");
    let filter = InstanceFilter { clusters: "".into(), only_healthy: false, is_grouped: false };
    let hosts = HostEntry::all_of(&Publisher::sample(&["a:80"]), &id, Visibility::default());
    let encoded = HostList::select(hosts.iter().take(instances), &filter, 0.0).encode(&id, 9);
    let host = json!({
        "instanceId": "a#80#DEFAULT#G@@shop", "ip": "a", "port": 80, "weight": 1.0,
        "healthy": true, "enabled": true, "ephemeral": true, "clusterName": "DEFAULT",
        "serviceName": "G@@shop", "metadata": {}, "instanceHeartBeatInterval": 5_000,
        "instanceHeartBeatTimeOut": 15_000, "ipDeleteTimeout": 30_000, "instanceIdGenerator": "simple",
    });
    let of_nacos = json!({
        "name": "shop", "groupName": "G", "clusters": "", "cacheMillis": 10_000,
        "hosts": vec![host; instances], "lastRefTime": 9, "checksum": "", "allIPs": false,
        "reachProtectionThreshold": false, "valid": true,
    });
    (encoded.into(), of_nacos)
}

fn assert_lists(sdk: Sdk, list: &Bytes, expected: &Value) {
    let subscribed = NacosResponse::Subscribed(list.clone()).encode(ID, sdk);
    let queried = NacosResponse::Queried(list.clone()).encode(ID, sdk);
    let redated = NacosResponse::Redated { is_query: true, service: list.clone(), ref_time: 9 };
    let redated = redated.encode(ID, sdk);
    let pushed = notify(7, list.clone(), sdk);

    let own = json!({"serviceInfo": expected});
    assert_response(&subscribed, "SubscribeServiceResponse", &own);
    assert_response(&redated, "QueryServiceResponse", &own);
    assert_response(&queried, "QueryServiceResponse", &own);
    let own = json!({"requestId": ID, "module": "naming", "serviceInfo": expected});
    assert_request(&pushed, "NotifySubscriberRequest", &own);
    for message in [subscribed, queried, redated, pushed] {
        let is_shared = list.as_ptr_range().contains(&message.shared.as_ptr());
        assert!(is_shared, "the list is not copied");
    }
}

#[test]
fn hyperf_gets_exactly_the_list_of_nacos_2() {
    for (list, expected) in [0, 1].map(service) {
        assert_lists(Sdk::Hyperf, &list, &expected);
    }
}

#[test]
fn other_clients_also_get_the_field_of_nacos_3() {
    for (list, mut expected) in [0, 1].map(service) {
        expected["allIps"] = false.into();
        for sdk in ["Nacos-Java-Client:v3.2.1", "Nacos-Go-Client:v2.3.2", ""] {
            assert_lists(Sdk::parse(sdk), &list, &expected);
        }
    }
}

#[test]
fn responses_without_a_list_have_the_fields_of_nacos() {
    let published =
        |operation: &'static str, is_batch| NacosResponse::Published { operation, is_batch };
    let no_names = NacosResponse::Listed { count: 0, names: Vec::new() };

    for (response, kind, own) in [
        (
            NacosResponse::ServerCheck("1_a_2".to_owned()),
            "ServerCheckResponse",
            json!({"connectionId": "1_a_2", "supportAbilityNegotiation": true}),
        ),
        (NacosResponse::HealthCheck, "HealthCheckResponse", json!({})),
        (
            published("registerInstance", false),
            "InstanceResponse",
            json!({"type": "registerInstance"}),
        ),
        (
            published("batchRegisterInstance", true),
            "BatchInstanceResponse",
            json!({"type": "batchRegisterInstance"}),
        ),
        (no_names, "ServiceListResponse", json!({"count": 0, "serviceNames": []})),
    ] {
        assert_response(&response.encode(ID, Sdk::Unknown), kind, &own);
    }
}

#[test]
fn configuration_messages_have_the_fields_of_nacos() {
    let name =
        ConfigName { data_id: "d".to_owned(), group: "G".to_owned(), tenant: "dev".to_owned() };
    let entry = QueriedConfig { content: "a", md5: "m", last_modified: 9, encrypted_data_key: "" };
    let found = json!({
        "content": "a", "encryptedDataKey": "", "contentType": "text", "md5": "m",
        "lastModified": 9, "beta": false,
    });
    let changed = json!({"changedConfigs": [{"group": "G", "dataId": "d", "tenant": "dev"}]});
    let notified = json!({
        "requestId": "config-7", "module": "config", "dataId": "d", "group": "G", "tenant": "dev",
    });

    assert_request(&config_store::notification(7, &name), "ConfigChangeNotifyRequest", &notified);
    for (message, kind, own) in [
        (
            config_store::queried(ID, "text", false, entry.encode(0).into()),
            "ConfigQueryResponse",
            found,
        ),
        (ConfigResponseKind::Publish.written(ID), "ConfigPublishResponse", json!({})),
        (ConfigResponseKind::Remove.written(ID), "ConfigRemoveResponse", json!({})),
        (
            config_store::listened(ID, &[]),
            "ConfigChangeBatchListenResponse",
            json!({"changedConfigs": []}),
        ),
        (config_store::listened(ID, &[name]), "ConfigChangeBatchListenResponse", changed),
    ] {
        assert_response(&message, kind, &own);
    }
}

#[test]
fn requests_about_the_connection_have_the_fields_of_nacos() {
    let probe = json!({"requestId": "detection", "module": "internal"});
    // The last five abilities are those of Nacos 3.
    let table = json!({
        "supportPersistentInstanceByGrpc": true, "fuzzyWatch": true, "lock": false, "mcp": true,
        "agent": true, "agentCardV1": false,
    });
    let setup = json!({"requestId": "abilities", "module": "internal", "abilityTable": table});

    assert_request(&liveness_probe(), "ClientDetectionRequest", &probe);
    assert_request(&abilities(), "SetupAckRequest", &setup);
}
