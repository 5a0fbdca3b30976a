//! Clients that wait for each response, and the writes that were acknowledged to them.
//!
//! Each write has its own service or config entry, so that no later write can hide its loss.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rollcall_tests::cluster::concurrently;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{ClientKind, Registration, Rollcall, config_store};
use serde_json::{Value as Json, json};

use crate::fleet::application::Application;
use crate::fleet::catalog::LOAD_GROUP;

const WRITE_INTERVAL: Duration = Duration::from_millis(500);
/// The newest writes may not have reached the node that is read.
const READ_ATTEMPTS: usize = 5;
const READS_AT_ONCE: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriteKind {
    BoltRegistration,
    GrpcRegistration,
    ConfigWrite,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WriteCounts {
    pub(super) acknowledged: usize,
    failed: usize,
    slowest: Duration,
}

#[derive(Default)]
struct WriteLog {
    acknowledged: Vec<(WriteKind, String)>,
    counts: BTreeMap<WriteKind, WriteCounts>,
}

/// The writers stop when this is dropped.
#[derive(Default)]
pub(super) struct Writers {
    log: Arc<Mutex<WriteLog>>,
    /// The threads that write to the nodes that survive. Each ends with its connection.
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// The node `victim` gets only config writes, because registrations end with their connection.
    pub(super) fn start(nodes: &[Rollcall], victim: usize) -> Self {
        let mut writers = Self::default();
        for (index, node) in nodes.iter().enumerate() {
            let mut client = NacosGrpcClient::connect(node.nacos_grpc());
            let configs = writers.spawn(WriteKind::ConfigWrite, index, move |name| {
                let entry = json!({"dataId": name, "group": config_store::GROUP, "content": name});
                is_success(&client.call("ConfigPublishRequest", &entry))
            });
            if index == victim {
                continue;
            }
            let mut client = NacosGrpcClient::connect(node.nacos_grpc());
            let grpc = writers.spawn(WriteKind::GrpcRegistration, index, move |name| {
                is_success(&client.register(name, &json!({"ip": "127.3.0.1", "port": 80})))
            });
            let mut client = node.client();
            let bolt = writers.spawn(WriteKind::BoltRegistration, index, move |name| {
                let (group, service) = name.split_once("@@").expect("a grouped name");
                let registration =
                    Registration { group: group.into(), ..Registration::new(service, service) };
                let request = registration.publish(Some(&["127.3.0.2:80".into()]));
                Some(client.register(&request).success)
            });
            writers.threads.extend([configs, grpc, bolt]);
        }
        writers
    }

    /// `write` returns whether it was acknowledged, or `None` once its connection has ended.
    fn spawn(
        &self,
        kind: WriteKind,
        node: usize,
        mut write: impl FnMut(&str) -> Option<bool> + Send + 'static,
    ) -> JoinHandle<()> {
        self.log().counts.entry(kind).or_default();
        let log = Arc::downgrade(&self.log);
        thread::spawn(move || {
            for number in 0_u32.. {
                thread::sleep(WRITE_INTERVAL);
                if log.strong_count() == 0 {
                    return;
                }
                let name = match kind {
                    WriteKind::ConfigWrite => format!("{kind:?}-n{node}-{number}"),
                    _ => format!("{LOAD_GROUP}@@{kind:?}-n{node}-{number}"),
                };
                let started_at = Instant::now();
                let (Some(is_acknowledged), Some(log)) = (write(&name), log.upgrade()) else {
                    return;
                };
                let mut log = log.lock().expect("an unpoisoned lock");
                let counts = log.counts.entry(kind).or_default();
                counts.slowest = counts.slowest.max(started_at.elapsed());
                if is_acknowledged {
                    counts.acknowledged += 1;
                    log.acknowledged.push((kind, name));
                } else {
                    counts.failed += 1;
                }
            }
        })
    }

    fn log(&self) -> MutexGuard<'_, WriteLog> {
        self.log.lock().expect("an unpoisoned lock")
    }

    /// Makes one registration and one config write with each gRPC SDK. An overloaded node may refuse them.
    pub(super) fn write_through_sdks(&self, applications: &mut [Application], minute: usize) {
        let writers = applications.iter_mut().filter(|it| {
            it.sdk.stays_connected() && it.sdk.kind.is_nacos() && it.sdk.kind != ClientKind::Gateway
        });
        concurrently(writers, |application| {
            let name = format!("{}-minute-{minute}", application.sdk.name);
            for (kind, result) in [
                (WriteKind::GrpcRegistration, application.publish(&name)),
                (WriteKind::ConfigWrite, application.publish_config(&name, &name)),
            ] {
                match result {
                    Ok(()) => self.log().acknowledged.push((kind, name.clone())),
                    Err(error) => println!("{kind:?} {name} was not acknowledged: {error:.200}"),
                }
            }
        });
    }

    /// The results of the raw clients since the last call.
    pub(super) fn take_counts(&self) -> Vec<(WriteKind, WriteCounts)> {
        let mut log = self.log();
        log.counts.iter_mut().map(|(&kind, counts)| (kind, std::mem::take(counts))).collect()
    }

    pub(super) fn are_connected(&self) -> bool {
        !self.threads.iter().any(JoinHandle::is_finished)
    }

    /// The acknowledged writes that a node does not return.
    pub(super) fn missing_at(&self, node: &Rollcall) -> Vec<(WriteKind, String)> {
        let mut missing = self.log().acknowledged.clone();
        println!("reading {} acknowledged writes at {}", missing.len(), node.nacos());
        let mut client = NacosGrpcClient::connect(node.nacos_grpc());
        for _ in 0..READ_ATTEMPTS {
            thread::sleep(WRITE_INTERVAL);
            missing =
                missing.chunks(READS_AT_ONCE).flat_map(|it| unreadable(&mut client, it)).collect();
        }
        missing
    }
}

fn is_success(response: &Json) -> Option<bool> {
    (!response.is_null()).then(|| response["resultCode"] == 200)
}

fn unreadable(
    client: &mut NacosGrpcClient,
    writes: &[(WriteKind, String)],
) -> Vec<(WriteKind, String)> {
    let reads = writes.iter().map(|(kind, name)| match kind {
        WriteKind::ConfigWrite => ("ConfigQueryRequest", config_store::name(name)),
        _ => ("ServiceQueryRequest", json!({"serviceName": name})),
    });
    let responses = client.call_at_once(&Vec::from_iter(reads));
    let missing = writes.iter().zip(responses).filter(|((kind, name), response)| match kind {
        WriteKind::ConfigWrite => response["content"] != *name,
        _ => response["serviceInfo"]["hosts"][0]["healthy"] != true,
    });
    missing.map(|(write, _)| write.clone()).collect()
}
