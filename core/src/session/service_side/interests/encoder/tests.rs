//! Compares lists that are built from kept entries with lists that are encoded from nothing.

use rollcall_cluster::exchange::DatumChange;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::overrides::{self, Override};
use rollcall_protocol::model::names::{RegisterId, mix};
use rollcall_protocol::nacos::{InstanceFilter, service_info};

use super::*;

const HOSTS: [&str; 6] =
    ["a", "ab", "[::1]", "a-host-with-a-long-name-1", "a-host-with-a-long-name-0", "no host"];
const FIELDS: [&str; 5] =
    ["", "nacos.healthy=false", "nacos.enabled=false", "nacos.cluster=EAST", "k=%22,"];
const EDITS: [&str; 4] =
    [r#"{"enabled":false}"#, r#"{"weight":3}"#, r#"{"metadata":{"k":"v"}}"#, "none"];

struct List {
    service: DataInfoId,
    view: DatumView,
    overrides: ServiceOverrides,
    entries: Option<Box<ListEntries>>,
    stats: Stats,
}

fn nacos(clusters: &str, only_healthy: bool) -> InstanceFilter {
    InstanceFilter { clusters: clusters.into(), only_healthy, is_grouped: only_healthy }
}

fn put(id: usize, zone: &str, texts: &[&str]) -> DatumChange {
    DatumChange::Put(Arc::new(Publisher {
        register_id: RegisterId::new(&id.to_string()),
        zone: zone.into(),
        ..Publisher::sample(texts).restamped(id as u64 % 3)
    }))
}

impl List {
    fn new() -> Self {
        let service = DataInfoId::new("s", "", "G");
        Self {
            overrides: ServiceOverrides::new(service.clone()),
            service,
            view: DatumView::new(DatumVersion::UNKNOWN, Vec::new()),
            entries: None,
            stats: Stats::default(),
        }
    }

    fn change(&mut self, change: DatumChange) {
        self.view.apply(self.view.version.successor(), &[change]);
    }

    fn set_override(&mut self, address: &str, edits: &str) {
        let (address, mut meta) = (address.parse().unwrap(), MetaState::default());
        let id = overrides::id(&self.service, &address);
        let value =
            format!(r#"{{"entries":[{{"scope":"keyless","author":"operator","edits":{edits}}}]}}"#)
                .into();
        if edits != "none" {
            meta.apply(MetaCommand::Put { data_info_id: id.clone(), version: 1, value }).unwrap();
        }
        self.overrides.set(address, Override::load(&meta, &id));
    }

    /// Returns the body, and the turns that it took.
    fn encode(&mut self, projection: &Projection) -> (Vec<u8>, usize) {
        let encoder = ListEncoder {
            service: &self.service,
            visibility: Visibility::default(),
            bytes_max: usize::MAX,
            meta: &MetaState::default(),
            overrides: Some(&self.overrides).filter(|it| !it.is_empty()),
        };
        (1..1000)
            .find_map(|turn| {
                Some((
                    encoder
                        .encode(&self.view, projection, &mut self.entries, &mut self.stats)
                        .ok()?,
                    turn,
                ))
            })
            .unwrap()
    }

    fn check_against_oracle(&mut self, filter: InstanceFilter) {
        let publishers = self.overrides.apply(&self.view.publishers(), true, usize::MAX).unwrap();
        let time = time_scale::current(&MetaState::default()).ref_time(self.view.version);
        let (body, visibility) =
            (self.encode(&Projection::Instances(filter.clone())).0, Visibility::default());
        let oracle = |threshold| {
            service_info::encode(
                &self.service,
                &filter,
                threshold,
                visibility,
                time,
                publishers.iter().map(Arc::as_ref),
            )
        };
        assert_eq!(String::from_utf8(body), String::from_utf8(oracle(0.0)));
        let hosts = Vec::from_iter(
            publishers.iter().flat_map(|it| HostEntry::all_of(it, &self.service, visibility)),
        );
        assert_eq!(
            HostList::select(hosts.iter(), &filter, 0.7).encode(&self.service, time),
            oracle(0.7)
        );
    }
}

#[test]
fn kept_entries_give_the_same_lists_after_any_changes() {
    let (mut list, mut state) = (List::new(), 0);
    let mut below = |limit: usize| {
        state += 1;
        mix(state) as usize % limit
    };
    for _ in 0..3_000 {
        let texts = Vec::from_iter((0..below(3)).map(|_| {
            format!(
                "{}:{}?{}&{}",
                HOSTS[below(6)],
                1 + below(2),
                FIELDS[below(5)],
                FIELDS[below(5)]
            )
        }));
        match below(4) {
            0 => list.change(DatumChange::Removed(RegisterId::new(&below(20).to_string()))),
            1 => list.set_override(&format!("{}:1", HOSTS[below(2)]), EDITS[below(4)]),
            _ => list.change(put(
                below(20),
                ["x", "y"][below(2)],
                &Vec::from_iter(texts.iter().map(String::as_str)),
            )),
        }
        if below(2) == 0 {
            list.check_against_oracle(nacos(["", "EAST"][below(2)], below(2) == 0));
        }
        if let Some(projection) =
            [Projection::All, Projection::Json, Projection::Zone("x".into())].get(below(6))
        {
            let (kept, entries) = (list.encode(projection), list.entries.take());
            assert_eq!(kept, list.encode(projection));
            list.entries = entries;
        }
    }
}

#[test]
fn a_long_list_takes_several_turns_and_then_only_its_changes_are_encoded() {
    for projection in [Projection::Json, Projection::Instances(nacos("", false))] {
        let mut list = List::new();
        (1..=5_000).for_each(|id| list.change(put(id, "x", &[&format!("a:{id}")])));
        assert!(list.encode(&projection).1 > 4);

        list.change(put(7, "y", &["b:1"]));
        list.change(DatumChange::Removed(RegisterId::new("8")));
        assert_eq!((list.encode(&projection).1, list.stats.instances_encoded), (1, 5_001));

        list.set_override("a:9", EDITS[1]);
        list.encode(&projection);
        list.set_override("a:10", EDITS[1]);
        assert_eq!((list.encode(&projection).1, list.stats.instances_encoded), (1, 5_003));
    }
}
