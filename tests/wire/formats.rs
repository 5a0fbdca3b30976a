//! Pins the formats of peer messages and the Raft log. Builds with a common protocol can share
//! a cluster, and each build reads what the previous one wrote.
//!
//! In `tests/golden/nodes`, the file of the lowest supported protocol has the layouts of all its types, and
//! each later one what it adds. `stored.json` has the Raft commands and snapshots. To add a message, raise
//! the supported protocol version and record it: `ROLLCALL_RECORD=1 cargo test --workspace --test wire formats`.

use std::fs;
use std::net::{IpAddr, SocketAddr};

use bincode::Options;
use rollcall_cluster::exchange::{
    self, BatchVerdict, ClaimEvent, Denial, OwnerLimit, ToData, ToSession,
};
use rollcall_cluster::lease::{LeaseAction, LeaseOutcome, Standing};
use rollcall_cluster::link::{Advertised, DialTarget, Hello, LinkNotice, ProtocolRange, Roles};
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::slots::{self, NodeState, SlotCount};
use rollcall_core::query::names::{NamePage, NameQuery, ServiceContent};
use rollcall_core::query::totals::{RegistryTotals, TotalsQuery};
use rollcall_meta_core::auth::{
    AccessRole, AdminRole, ImportState, NacosPermission, Proof, RolePermissions,
};
use rollcall_meta_core::centers::{Center, CenterOptions};
use rollcall_meta_core::cluster::{
    ClusterCommand, ClusterId, ClusterState, NodeRecord, TableRound,
};
use rollcall_meta_core::config_store::{
    Approval, ConfigAttributes, ConfigBatch, ConfigCommand, ConfigCondition, ConfigEntry,
    ConfigKey, ConfigPart, ConfigRefusal, ConfigVersion, DraftChange, DraftScope, EntryRecord,
    GrayChange, GrayRule, HistoryCursor, Review, VersionSummary,
};
use rollcall_meta_core::membership::{HealthReport, HealthSummary, RoundRequest};
use rollcall_meta_core::{MetaCommand, RegistrationSide, Switch};
use rollcall_protocol::model::caller::Protocol;
use rollcall_protocol::model::names::{ClientClass, NodeId, RegisterId};
use rollcall_protocol::refusal::RefusalKind;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use serde_reflection::{Samples, Tracer, TracerConfig};

use crate::golden;

/// The serde layouts of some types and of all the types that they contain.
struct Layouts {
    tracer: Tracer,
    samples: Samples,
}

impl Layouts {
    fn new() -> Self {
        // The default value must be a valid slot count, or percentage.
        let config = TracerConfig::default().default_u16_value(8).default_u8_value(1);
        Self { tracer: Tracer::new(config), samples: Samples::new() }
    }

    /// Traces a type. All variants of an enum are found only if it is traced on its own.
    fn with<T: DeserializeOwned>(mut self) -> Self {
        let traced = self.tracer.trace_type::<T>(&self.samples);
        traced.unwrap_or_else(|error| panic!("{}: {error}", std::any::type_name::<T>()));
        self
    }

    fn listed(self) -> Json {
        let registry = self.tracer.registry();
        serde_json::to_value(registry.unwrap_or_else(|error| panic!("{error}"))).unwrap()
    }
}

/// The layouts of the handshake and of the messages between sessions, owners and replicas.
fn links() -> Json {
    let layouts = Layouts::new()
        .with::<DialTarget>()
        .with::<ClientClass>()
        .with::<IpAddr>()
        .with::<SocketAddr>();
    let layouts = layouts.with::<Hello>().with::<RegisterId>();
    let layouts = layouts.with::<OwnerLimit>().with::<Denial>();
    let layouts = layouts.with::<Proof>().with::<RefusalKind>().with::<Standing>();
    let layouts = layouts.with::<Protocol>().with::<LeaseAction>().with::<LeaseOutcome>();
    let layouts = layouts.with::<BatchVerdict>().with::<ClaimEvent>();
    let layouts = layouts.with::<exchange::DatumChange>().with::<ToData>();
    let layouts = layouts.with::<ToSession>().with::<ToReplica>();
    layouts.with::<PeerPayload>().with::<PeerMessage>().listed()
}

/// The layouts of the commands in the Raft log.
fn commands() -> Json {
    let layouts = Layouts::new().with::<RegistrationSide>().with::<Switch>();
    let layouts = layouts.with::<GrayRule>().with::<EntryRecord>();
    let layouts = layouts.with::<Approval>().with::<DraftChange>().with::<DraftScope>();
    let layouts = layouts.with::<ConfigCondition>().with::<GrayChange>().with::<ConfigCommand>();
    let layouts = layouts.with::<ConfigPart>().with::<ConfigRefusal>();
    let layouts = layouts.with::<IpAddr>().with::<NodeState>();
    let layouts = layouts.with::<MetaCommand>().with::<slots::TableChange>();
    layouts.with::<ClusterCommand>().listed()
}

/// A command that writes one config entry.
fn config_write() -> ClusterCommand {
    let key = ConfigKey::new("dev", "group", "shop.yaml").unwrap();
    let attributes =
        ConfigAttributes { kind: "yaml".into(), app: "shop".into(), description: "prices".into() };
    let entry = ConfigEntry::new(key, "a: 1".into(), attributes, 7).unwrap();
    ClusterCommand::Admin(MetaCommand::ConfigBatch(ConfigBatch {
        writer: 3,
        sequence: 4,
        is_retry: false,
        commands: vec![ConfigCommand::Put { entry: entry.into(), expected: ConfigCondition::Any }],
    }))
}

/// The commands that leave a draft, and an approved gray version for a percentage.
fn draft_writes() -> Vec<ClusterCommand> {
    let key = ConfigKey::new("dev", "group", "shop.yaml").unwrap();
    let entry =
        ConfigEntry::new(key.clone(), "a: 2".into(), ConfigAttributes::default(), 7).unwrap();
    let [first, second] = ["ann", "eve"].map(|author| ConfigCommand::Put {
        entry: entry.clone().into_draft(author, "note", "").unwrap().into(),
        expected: ConfigCondition::Absent,
    });
    let change = Box::new(DraftChange::Approve {
        review: Review { reviewer: "bob".into(), comment: "fine".into() },
        replaced: "".into(),
        rule: Some(GrayRule::percentage(10.try_into().unwrap())),
        at_ms: 8,
    });
    let approval =
        ConfigCommand::Draft { key, author: "ann".into(), expected: ConfigCondition::Any, change };
    let extend = MetaCommand::UseExtendedRecords(HistoryCursor { history: 5, last_id: 6 });
    let commands = [extend].into_iter().chain([first, second, approval].map(MetaCommand::Config));
    commands.map(ClusterCommand::Admin).collect()
}

/// The snapshot of a new cluster after two nodes have joined and after `last`, in hexadecimal.
fn snapshot(last: impl IntoIterator<Item = ClusterCommand>) -> String {
    let mut state = ClusterState::default();
    let founded = ClusterCommand::Bootstrap { cluster: ClusterId(1), slots: SlotCount::new(8) };
    let joined = [1, 2].map(|id| {
        ClusterCommand::NodeJoined(NodeRecord {
            id: NodeId(id),
            incarnation: 10 + id,
            name: "node".into(),
            roles: Roles::ALL,
            advertised: Advertised::default(),
            zone: "zone".into(),
            weight: 2,
            version: "1".into(),
            has_previous_data: false,
        })
    });
    for command in [founded].into_iter().chain(joined).chain(last) {
        state.apply(command).unwrap();
    }
    let bytes = bincode::DefaultOptions::new().serialize(&state).unwrap();
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The layouts that a protocol version added, or all those of the lowest one.
fn added_in(protocol: u8) -> Json {
    let new = Layouts::new;
    match protocol {
        18 => {
            let rounds =
                new().with::<NodeState>().with::<slots::TableChange>().with::<RoundRequest>();
            json!({
                "health": new().with::<HealthReport>().with::<HealthSummary>().with::<LinkNotice>().listed(),
                "links": links(),
                "names": new().with::<ServiceContent>().with::<NameQuery>().with::<NamePage>().listed(),
                "rounds": rounds.with::<TotalsQuery>().with::<RegistryTotals>().listed(),
                "versions": new().with::<IpAddr>().with::<ConfigVersion>().with::<VersionSummary>().listed(),
            })
        }
        _ => panic!("list the types of protocol {protocol} here"),
    }
}

/// A snapshot with each first byte.
fn snapshots() -> [String; 6] {
    let cursor = HistoryCursor { history: 5, last_id: 6 };
    [
        snapshot(None),
        snapshot([config_write()]),
        snapshot([ClusterCommand::Admin(MetaCommand::Upgrade(cursor))]),
        snapshot([ClusterCommand::Admin(MetaCommand::UseRecords(cursor)), config_write()]),
        snapshot([ClusterCommand::Round(TableRound::default()), config_write()]),
        snapshot(draft_writes()),
    ]
}

/// The id and the value of a data center with every option.
fn stored_center() -> Json {
    let options = CenterOptions { failover: vec!["shop.*".into()], rank: 7, is_paused: true };
    let center = Center { options, ..Center::new("west".into(), vec!["10.1.0.1:9600".into()]) };
    json!([Center::id("west").to_string(), &*center.value()])
}

/// The id and the value of a role with every field.
fn stored_role() -> Json {
    let nacos = NacosPermission::new("shop:*:*", "rw", false).unwrap();
    let patterns = nacos.patterns.clone();
    let role = AccessRole {
        permissions: RolePermissions { patterns, may: AdminRole::Read, nacos: vec![nacos] },
        members: ["ann".into()].into(),
        imported: Some(ImportState::Unchanged),
    };
    json!([AccessRole::id("shop").to_string(), &*role.value()])
}

/// Compares layouts with a recorded file. With `ROLLCALL_RECORD`, a file that `may_change` is written first.
fn assert_recorded(name: &str, ours: &Json, may_change: bool) {
    let file = golden::folder().join(format!("nodes/{name}.json"));
    if may_change && std::env::var_os("ROLLCALL_RECORD").is_some() {
        fs::write(&file, serde_json::to_string_pretty(ours).unwrap() + "\n").unwrap();
    }
    let recorded = fs::read_to_string(&file);
    let recorded = recorded.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let recorded: Json = serde_json::from_str(&recorded).unwrap();

    for part in [ours, &recorded].into_iter().flat_map(|it| it.as_object().unwrap().keys()) {
        assert_eq!(ours[part], recorded[part], "{part} differ from {}", file.display());
    }
}

#[test]
fn formats_of_a_protocol_never_change() {
    let ProtocolRange { lowest, highest } = ProtocolRange::SUPPORTED;
    for protocol in lowest..=highest {
        assert_recorded(&protocol.to_string(), &added_in(protocol), protocol == highest);
    }
}

#[test]
fn stored_commands_and_snapshots_keep_their_formats() {
    let ours = json!({
        "center": stored_center(), "commands": commands(), "role": stored_role(), "snapshots": snapshots(),
    });

    assert_recorded("stored", &ours, false);
}
