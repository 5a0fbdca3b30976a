//! Benchmarks authenticating and authorizing a signed registration when access keys are configured.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use rollcall_cluster::link::Secret;
use rollcall_meta_core::auth::{AccessKey, AccessKeys, AdminRole, Pattern, Permission};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::bolt::{CODEC_HESSIAN, Frame, Kind, Protocol};
use rollcall_protocol::encoding::hessian::Writer;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::sofa::{Credentials, EventType, PublisherRegister, publisher_register};

const NOW_MS: u64 = 1_795_322_700_000;

/// A registration as a signing Java client sends it. A wrong signature takes as long to check as a
/// correct one.
fn registration() -> Vec<u8> {
    let mut register = PublisherRegister::empty();
    register.base.data_id = Some("com.example.orders.Pay:1.0@DEFAULT".into());
    register.base.regist_id = Some("6ed653d2-e57c-4947-a14d-f8d1319bf4d4".into());
    register.base.event_type = EventType::Register;
    register.boxes = ["10.0.0.1:12200?appName=orders"].into_iter().collect();
    let mut content = Vec::new();
    register.encode(&mut content);
    // Replace the trailing empty attribute map.
    content.truncate(content.len() - 2);
    let mut writer = Writer::new(&mut content);
    writer.map();
    for (name, value) in [
        ("!AccessKey", "orders"),
        ("!Algorithm", "HmacSHA256"),
        ("!Timestamp", "1795322700000"),
        ("!Signature", "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="),
    ] {
        writer.text(name);
        writer.text(value);
    }
    writer.end();
    content
}

fn authorize(c: &mut Criterion) {
    let mut meta_state = MetaState::default();
    for number in 0..1_000 {
        let name = format!("orders{}", if number == 0 { "".into() } else { number.to_string() });
        let publish = vec![Pattern::from("com.example.orders.*")];
        let key = AccessKey::new(publish, Vec::new(), AdminRole::Nothing, 0);
        let put =
            MetaCommand::Put { data_info_id: AccessKey::id(&name), version: 1, value: key.value() };
        meta_state.apply(put).expect("there is room");
    }
    let root = Secret::new(b"what only the nodes know").expect("long enough");
    let mut keys = AccessKeys::new(Some(root));
    keys.reload(&meta_state);
    let content = registration();
    let frame = Frame {
        protocol: Protocol::V1,
        kind: Kind::Request { timeout_ms: 10_000 },
        codec: CODEC_HESSIAN,
        request_id: 1,
        class: publisher_register::CLASS.as_bytes(),
        header: &[],
        content: &content,
    };
    let service = DataInfoId::new("com.example.orders.Pay:1.0@DEFAULT", "", "");
    c.bench_function("a signed registration, 1,000 keys", |b| {
        b.iter(|| {
            let credentials = Credentials::of(black_box(&frame)).expect("it shows some");
            let identity = keys.authenticate(&credentials, NOW_MS).map(|(name, _)| name);
            keys.allows(identity.or(Some("orders")), Permission::Publish, &service)
        });
    });
}

criterion_group!(benches, authorize);
criterion_main!(benches);
