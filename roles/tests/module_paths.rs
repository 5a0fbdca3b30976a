//! Every module that a release made public is still reachable at that path. This file compiles
//! only while that holds.
#![expect(unused_imports, reason = "resolving the paths is the check")]

use rollcall::admin::{
    AccessPolicy as _, AdminNode as _, AdminPeerQuery as _, AdminServer as _, AdvertisedBolt as _,
    ClusterFacts as _, ConfigFacts as _, DiscoveryPreference as _, LargeResponsePermit as _,
    NodeEntry as _, NodeFacts as _, NodePhase as _, Pending as _, ProposalError as _,
    ProposalOutcome as _, QueryError as _, RaftFacts as _, Role as _, Roles as _, SlotFacts as _,
    metrics as _,
};
use rollcall::args::{help as _, manual as _};
use rollcall::meta::raft::{
    InvalidRaftMessage as _, LatencyTotals as _, RaftConsensus as _, RaftNode as _, RaftPeers as _,
    RaftStartError as _, RaftStatus as _, RaftTimings as _, RecoveryPoint as _, Unreachable as _,
};
use rollcall::meta::{
    InvalidRaftMessage as _, LatencyTotals as _, RaftConsensus as _, RaftNode as _, RaftPeers as _,
    RaftStartError as _, RaftStatus as _, RaftTimings as _, RecoveryPoint as _, Unreachable as _,
};
use rollcall::runtime::{admin_client as _, exit as _, host as _, log as _, systemd as _};
use rollcall::session::connections as _;
use rollcall::{
    admin as _, args as _, certificates as _, cli as _, completion as _, config as _,
    connections as _, demo as _, door as _, error as _, host as _, journal as _, log as _,
    look as _, meta as _, metrics as _, node as _, orders as _, runtime as _, session as _,
    shell as _, status as _, systemd as _, top as _, version as _,
};
use rollcall_admin::configs as _;
use rollcall_base::runtime::{
    admin_client as _, change_trace as _, client_move as _, config_feed as _, exit as _, host as _,
    keys as _, log as _, memory_shares as _, messages as _, near_matches as _, node_guard as _,
    passwords as _, port_hint as _, printable as _, release as _, systemd as _, tls as _,
};
use rollcall_base::{config_archive as _, config_kind as _};
use rollcall_core::data::journal::{manifest as _, record as _, replay as _, segment as _};
use rollcall_core::data::{datum as _, journal as _};
use rollcall_core::dns::{
    answer as _, names as _, providers as _, question as _, rates as _, sought as _, zones as _,
};
use rollcall_core::message::{
    cancel_address_request as _, configurator_register as _, multi_received_data as _, packed as _,
    publisher_register as _, received_config_data as _, received_data as _, register_response as _,
    result as _, server_exception as _, subscriber_register as _, sync_config_request as _,
    sync_config_response as _,
};
use rollcall_core::meta::{
    balance as _, cluster as _, consensus as _, drained as _, founding as _, leases as _,
    planner as _, reports as _, state as _,
};
use rollcall_core::nacos::{
    datagram as _, form as _, grpc as _, instance as _, payload as _, persistent as _,
    request as _, response as _, service_info as _, settings as _,
};
use rollcall_core::session::{
    answer as _, connections as _, lane as _, pushes as _, questions as _, refusal as _,
    request as _,
};
use rollcall_core::slots::{assigner as _, plan as _};
use rollcall_core::{
    access as _, bolt as _, budget as _, centers as _, client as _, clients as _, copy as _,
    data as _, declare as _, digest as _, dns as _, exchange as _, fence as _, hessian as _,
    limits as _, link as _, machine as _, message as _, meta as _, nacos as _, names as _,
    parcel as _, plain as _, publisher as _, query as _, session as _, sets as _, slots as _,
    stats as _, tables as _, version as _,
};
use rollcall_core::{
    gateway::config as _, gateway_table as _, meta::config as _, nacos::config as _,
};
use rollcall_io::executor::rt as _;
use rollcall_io::{
    allocator as _, clock as _, datagrams as _, desk as _, executor as _, file as _, grpc as _,
    host as _, http as _, interfaces as _, links as _, listener as _, mesh as _, net as _,
    probe as _, raft_runtime as _, reach as _, seldom as _, signal as _, tls as _,
};

#[test]
fn an_old_path_names_the_same_type_as_the_current_one() {
    use std::any::TypeId;

    assert_eq!(
        TypeId::of::<rollcall::door::AdminClient>(),
        TypeId::of::<rollcall::cli::client::CommandClient>()
    );
    assert_eq!(
        TypeId::of::<rollcall_core::message::Boxes>(),
        TypeId::of::<rollcall_core::model::boxes::Boxes>()
    );
    assert_eq!(
        TypeId::of::<rollcall_core::names::DataInfoId>(),
        TypeId::of::<rollcall_core::model::names::DataInfoId>()
    );
}
use rollcall_admin::{
    audit as _, catalog as _, config_checks as _, dns_names as _, history as _, overrides as _,
    settings as _,
};
use rollcall_io::{
    allocator as _, cpu_quotas as _, cpu_wait as _, datagrams as _, interfaces as _, mesh as _,
    process_group as _, program_pages as _, raft_runtime as _, signal as _, tcp_client as _,
    udp_server as _,
};
