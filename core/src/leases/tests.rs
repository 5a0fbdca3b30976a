//! Tests of leases, from a client's request to the lists that subscribers get.

mod access;
mod capacity;
mod claims;
mod cluster;
mod dates;
mod descriptions;
mod expiry;
mod isolation;
mod keys;
mod ordering;
mod requests;

use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::overrides::EndReason;
use rollcall_meta_core::{MetaCommand, overrides};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Instance;
use rollcall_protocol::refusal::RefusalKind;

use super::{LeaseReply, LeaseRequest};
use crate::access::{Caller, Protocol};
use crate::limits;
use cluster::{A, ALL, B, C, D, TestCluster};

/// The response to a request.
type Response = Result<LeaseReply, RefusalKind>;

const REGISTERED: Response = Ok(LeaseReply::Registered { interval_ms: 5_000 });
const RENEWED: Response = Ok(LeaseReply::Renewed { interval_ms: 5_000 });
const FULL_DUE: Response = Ok(LeaseReply::FullHeartbeatDue { interval_ms: 5_000 });
const ENDED: Response = Ok(LeaseReply::Ended);
const UNKNOWN: Response = Ok(LeaseReply::Unknown);
const UNAVAILABLE: Response = Err(RefusalKind::Unavailable);

const ADDRESS: &str = "10.0.0.7:80";
const UNHEALTHY: &str = "10.0.0.7:80?nacos.healthy=false";
const V1: &str = "10.0.0.7:80?v=1";
const V2: &str = "10.0.0.7:80?v=2";
const EAST: &str = "10.0.0.7:80?nacos.cluster=E";
const WEST: &str = "10.0.0.7:80?nacos.cluster=W";
const NEIGHBOR: &str = "10.0.0.8:80";
const NOTHING: [&str; 0] = [];

fn service() -> DataInfoId {
    DataInfoId::new("s", "", "")
}

fn anonymous() -> Caller {
    Caller::anonymous(([10, 0, 0, 7], 5_000).into(), Protocol::NacosHttp)
}

fn instance(text: &str) -> Instance {
    Instance::parse(text).expect("an instance")
}

fn register(text: &str) -> LeaseRequest {
    LeaseRequest::put_instance(service(), &instance(text))
}

fn light_beat(text: &str) -> LeaseRequest {
    LeaseRequest::renew_instance(service(), &instance(text), false)
}

fn full_beat(text: &str) -> LeaseRequest {
    LeaseRequest::renew_instance(service(), &instance(text), true)
}

fn deregister(text: &str) -> LeaseRequest {
    LeaseRequest::end_instance(service(), &instance(text))
}

fn put(value: &str, ttl_s: u64) -> LeaseRequest {
    LeaseRequest::put_provider(service(), "echo", value, Duration::from_secs(ttl_s))
}

fn delete() -> LeaseRequest {
    LeaseRequest::end_provider(service(), "echo")
}

/// A single node, and a cluster.
fn both() -> [TestCluster; 2] {
    [TestCluster::single(), TestCluster::new()]
}

/// The override that disables an instance without a key.
fn offline(address: &str) -> MetaCommand {
    let entry = r#"{"scope":"keyless","author":"anonymous","edits":{"enabled":false}}"#;
    MetaCommand::Put {
        data_info_id: overrides::id(&service(), &address.parse().expect("an address")),
        version: 1,
        value: format!(r#"{{"entries":[{entry}]}}"#).into(),
    }
}
