//! Pins the formats of peer messages and the Raft log. Two builds share a cluster during an
//! upgrade, and each build reads what the previous one wrote.
//!
//! `tests/golden/nodes` has one file per protocol version, with the layout of every type that the
//! version added. A released file never changes. To add a message, raise the supported protocol
//! version and record it: `ROLLCALL_RECORD=1 cargo test --workspace --test wire formats`.

use std::fs;
use std::net::{IpAddr, SocketAddr};

use bincode::Options;
use rollcall_cluster::exchange::{
    self, BatchVerdict, ClaimEvent, Denial, OwnerLimit, ToData, ToSession,
};
use rollcall_cluster::link::{Advertised, DialTarget, Hello, LinkNotice, ProtocolRange, Roles};
use rollcall_cluster::load::LoadSigns;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::ToReplica;
use rollcall_cluster::slots::{self, NodeState, SlotCount};
use rollcall_core::access::Protocol;
use rollcall_core::leases::homes::LeaseSubject;
use rollcall_core::leases::{LeaseAction, LeaseContent, LeaseMessage, LeaseReply, OfferOutcome};
use rollcall_core::older_peers::leases::{OldContent, OldMessage, OldOutcome, protocol_12};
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
use rollcall_meta_core::membership::{
    FailoverRoom, HealthReport, HealthSummary, NodeMemory, RoundRequest,
};
use rollcall_meta_core::planner::NodeCondition;
use rollcall_meta_core::{MetaCommand, RegistrationSide, Switch};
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
    let layouts = layouts.with::<BatchVerdict>().with::<ClaimEvent>();
    let layouts = layouts.with::<exchange::DatumChange>().with::<ToData>();
    let layouts = layouts.with::<ToSession>().with::<ToReplica>();
    layouts.with::<PeerPayload>().with::<PeerMessage>().listed()
}

/// The part of [`links`] that protocol 1 has: no appended variants, and no types that only they use.
fn first_links() -> Json {
    links_up_to(&[
        ("Bound", 4),
        ("Change", 2),
        ("Content", 11),
        ("Denial", 2),
        ("ToData", 4),
        ("ToReplica", 2),
        ("ToSession", 4),
    ])
}

/// The part of [`links`] that protocols 12 to 15 have.
fn typed_links() -> Json {
    let mut layouts = links();
    for (name, number) in [("ToData", "6"), ("ToSession", "8")] {
        layouts[name]["ENUM"].as_object_mut().unwrap().remove(number);
    }
    layouts
}

/// The part of [`links`] that protocols 9 to 11 have.
fn untyped_links() -> Json {
    let mut layouts = links();
    for (name, count) in [("ToData", 5), ("ToSession", 6)] {
        let variants = layouts[name]["ENUM"].as_object_mut().unwrap();
        variants.retain(|number, _| number.parse::<u32>().unwrap() < count);
    }
    let later = ["Batch", "BatchVerdict", "ClaimEvent", "ClaimReport"];
    layouts.as_object_mut().unwrap().retain(|name, _| !later.contains(&name.as_str()));
    layouts
}

/// The part of [`untyped_links`] with only the first variants of these enums.
fn links_up_to(variant_counts: &[(&str, u32)]) -> Json {
    let mut layouts = untyped_links();
    for &(name, count) in variant_counts {
        let variants = layouts[name]["ENUM"].as_object_mut().unwrap();
        variants.retain(|number, _| number.parse::<u32>().unwrap() < count);
    }
    loop {
        let text = layouts.to_string();
        let types = layouts.as_object_mut().unwrap();
        let count = types.len();
        types.retain(|name, _| {
            let reference = json!({ "TYPENAME": name }).to_string();
            ["Hello", "IpAddr", "Parcel"].contains(&name.as_str()) || text.contains(&reference)
        });
        if types.len() == count {
            return layouts;
        }
    }
}

/// The layouts of the messages about leases, from the types that differ between protocols.
fn leases<Message: DeserializeOwned, Content: DeserializeOwned, Outcome: DeserializeOwned>() -> Json
{
    let layouts = Layouts::new().with::<IpAddr>().with::<SocketAddr>();
    let layouts = layouts.with::<Protocol>().with::<RefusalKind>();
    let layouts = layouts.with::<LeaseSubject>().with::<LeaseAction>();
    let layouts = layouts.with::<LeaseReply>().with::<Outcome>();
    let layouts = layouts.with::<Content>();
    layouts.with::<Message>().listed()
}

/// The layouts of the commands in the Raft log, without those about config entries.
fn first_commands() -> Json {
    let mut layouts = config_commands();
    let types = layouts.as_object_mut().unwrap();
    types.retain(|name, _| !name.starts_with("Config"));
    let variants = types["MetaCommand"]["ENUM"].as_object_mut().unwrap();
    variants.retain(|number, _| number.parse::<u32>().unwrap() < 10);
    layouts
}

/// The part of [`commands`] that protocol 4 has.
fn config_commands() -> Json {
    let mut layouts = upgraded_commands();
    for (name, count) in
        [("MetaCommand", 12), ("ClusterCommand", 6), ("ConfigPart", 7), ("ConfigRefusal", 6)]
    {
        let variants = layouts[name]["ENUM"].as_object_mut().unwrap();
        variants.retain(|number, _| number.parse::<u32>().unwrap() < count);
    }
    let later = [
        "BatchContext",
        "CommandPiece",
        "ConfigAuthor",
        "HistoryCursor",
        "KeptAttributes",
        "UploadId",
        "WriteContext",
    ];
    layouts.as_object_mut().unwrap().retain(|name, _| !later.contains(&name.as_str()));
    layouts
}

/// The part of [`commands`] that protocol 8 has.
fn upgraded_commands() -> Json {
    let mut layouts = record_commands();
    for (name, count) in
        [("MetaCommand", 14), ("ConfigCommand", 4), ("ConfigPart", 9), ("ConfigRefusal", 8)]
    {
        let variants = layouts[name]["ENUM"].as_object_mut().unwrap();
        variants.retain(|number, _| number.parse::<u32>().unwrap() < count);
    }
    let later = ["EncodedRule", "EntryRecord", "GrayChange"];
    layouts.as_object_mut().unwrap().retain(|name, _| !later.contains(&name.as_str()));
    layouts
}

/// The part of [`commands`] that protocol 9 has.
fn record_commands() -> Json {
    let mut layouts = round_commands();
    layouts["ClusterCommand"]["ENUM"].as_object_mut().unwrap().remove("7");
    layouts.as_object_mut().unwrap().remove("TableRound");
    layouts
}

/// The part of [`commands`] that protocols 10 to 14 have.
fn round_commands() -> Json {
    let mut layouts = commands();
    for (name, count) in [
        ("MetaCommand", 15),
        ("ConfigCommand", 6),
        ("ConfigCondition", 4),
        ("ConfigPart", 10),
        ("ConfigRefusal", 10),
        ("EncodedRule", 2),
        ("GrayChange", 3),
    ] {
        let variants = layouts[name]["ENUM"].as_object_mut().unwrap();
        variants.retain(|number, _| number.parse::<u32>().unwrap() < count);
    }
    let later = ["Approval", "Draft", "DraftChange", "DraftScope", "Review"];
    layouts.as_object_mut().unwrap().retain(|name, _| !later.contains(&name.as_str()));
    layouts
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

/// The layouts that a protocol version added.
fn added_in(protocol: u8) -> Json {
    match protocol {
        1 => {
            json!({ "links": first_links(), "commands": first_commands(), "snapshot": snapshot(None) })
        }
        2 => {
            let health = Layouts::new().with::<HealthReport>().with::<HealthSummary>();
            json!({ "links": health.with::<LinkNotice>().listed() })
        }
        3 => json!({ "links": leases::<OldMessage, OldContent, OldOutcome>() }),
        4 => json!({ "commands": config_commands(), "snapshot": snapshot(Some(config_write())) }),
        5 => {
            let mut links = links_up_to(&[("Content", 15)]);
            links["ToSession"] = first_links()["ToSession"].take();
            let to_data = links["ToData"]["ENUM"].as_object_mut().unwrap();
            to_data.retain(|_, variant| variant.get("Version").is_none());
            json!({ "links": links })
        }
        6 => {
            let mut added = Layouts::new().with::<NodeCondition>().listed();
            added["ToData"] = untyped_links()["ToData"].take();
            added["ToSession"] = untyped_links()["ToSession"].take();
            json!({ "links": added })
        }
        7 => {
            let names =
                Layouts::new().with::<ServiceContent>().with::<NameQuery>().with::<NamePage>();
            json!({ "links": names.listed() })
        }
        8 => {
            let versions =
                Layouts::new().with::<IpAddr>().with::<ConfigVersion>().with::<VersionSummary>();
            let upgrade = MetaCommand::Upgrade(HistoryCursor { history: 5, last_id: 6 });
            let snapshot = snapshot(Some(ClusterCommand::Admin(upgrade)));
            json!({ "links": versions.listed(), "commands": upgraded_commands(), "snapshot": snapshot })
        }
        9 => {
            let records = MetaCommand::UseRecords(HistoryCursor { history: 5, last_id: 6 });
            json!({
                "links": untyped_links(), "load": Layouts::new().with::<LoadSigns>().listed(), "commands": record_commands(),
                "snapshot": snapshot([ClusterCommand::Admin(records), config_write()]),
            })
        }
        10 => {
            let requests = Layouts::new().with::<NodeState>().with::<slots::TableChange>();
            json!({
                "links": requests.with::<RoundRequest>().with::<TotalsQuery>().with::<RegistryTotals>().listed(),
                "commands": round_commands(),
                "snapshot": snapshot([ClusterCommand::Round(TableRound::default()), config_write()]),
            })
        }
        11 => {
            json!({ "links": Layouts::new().with::<NodeMemory>().with::<FailoverRoom>().listed() })
        }
        12 => json!({
            "links": typed_links(),
            "leases": leases::<protocol_12::Message, protocol_12::Content, OfferOutcome>(),
        }),
        13 => json!({
            "leases": leases::<LeaseMessage, LeaseContent, OfferOutcome>(),
            "role": stored_role(),
        }),
        14 => json!({ "center": stored_center() }),
        15 => json!({ "commands": commands(), "snapshot": snapshot(draft_writes()) }),
        16 => json!({ "links": links() }),
        17 => json!({ "leases": Layouts::new().with::<Proof>().listed() }),
        _ => panic!("list the types of protocol {protocol} here"),
    }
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

#[test]
fn a_command_that_release_0_5_0_cannot_read_is_held_back() {
    let file = golden::folder().join("nodes/8.json");
    let recorded: Json = serde_json::from_str(&fs::read_to_string(file).unwrap()).unwrap();
    let (key, name) = (ConfigKey::new("", "group", "a").unwrap(), "beta".into());
    let stop =
        ConfigCommand::Gray { key, name, expected: ConfigCondition::Any, change: GrayChange::Stop };
    let held_back = [
        MetaCommand::UseRecords(HistoryCursor { history: 5, last_id: 6 }),
        MetaCommand::Config(stop),
        MetaCommand::Config(ConfigCommand::RemoveWithGray {
            key: ConfigKey::new("", "group", "a").unwrap(),
            expected: ConfigCondition::Any,
        }),
    ];

    let variants = |layouts: &Json| -> usize {
        let types = layouts.as_object().unwrap().iter();
        // These occur only inside a command that is held back, or in its result.
        let inner = ["EncodedRule", "GrayChange", "ConfigPart", "ConfigRefusal"];
        let enums = types.filter(|(name, _)| !inner.contains(&name.as_str()));
        enums.filter_map(|(_, it)| it["ENUM"].as_object()).map(|it| it.len()).sum()
    };
    assert_eq!(
        variants(&record_commands()),
        variants(&recorded["commands"]) + held_back.len(),
        "the leader must hold back a command until all members can read it"
    );
    assert!(
        held_back.iter().all(|it| ClusterState::default().settings().excludes_releases_with(it))
    );
}

#[test]
fn formats_of_a_protocol_never_change() {
    let highest = ProtocolRange::SUPPORTED.highest;
    // Supported links and stored data also use the types that the earliest protocols added.
    for protocol in 1..=highest {
        let file = golden::folder().join(format!("nodes/{protocol}.json"));
        let ours = added_in(protocol);
        if protocol == highest && std::env::var_os("ROLLCALL_RECORD").is_some() {
            let text = serde_json::to_string_pretty(&ours).unwrap();
            fs::write(&file, text + "\n").unwrap();
        }

        let recorded = fs::read_to_string(&file);
        let recorded = recorded.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let recorded: Json = serde_json::from_str(&recorded).unwrap();

        for part in ["links", "leases", "commands", "snapshot", "role", "center"] {
            assert_eq!(
                ours[part],
                recorded[part],
                "nodes that speak protocol {protocol} would not understand this build: {part} differ from {}",
                file.display()
            );
        }
    }
}
