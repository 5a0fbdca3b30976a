//! The counters of services and instances agree with the lists of the Nacos catalog.

use std::sync::Arc;

use rollcall_cluster::slots::{Slot, SlotCount};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::overrides::{effective_instances, listed_instances};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, RegisterId, mix};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::nacos::Visibility;
use rollcall_protocol::support::tables::Seed;

use crate::data::store::DatumStore;
use crate::query::totals::{RegistryTotals, TotalsQuery};

const SLOTS: SlotCount = SlotCount::new(2);
const IDS: [&str; 4] = ["bolt", "other", "a#1#DEFAULT", "a#1+1#DEFAULT"];
const TEXTS: [&str; 6] = [
    "no address",
    "a:1",
    "a:1?nacos.cluster=EAST",
    "a:1?nacos.ephemeral=false",
    "bolt://A:1?nacos.ephemeral=false",
    "b:1?nacos.enabled=false&x=nacos.ephemeral",
];

fn service(number: usize) -> DataInfoId {
    DataInfoId::new(&(number % 6).to_string(), "", "")
}

fn scan(datums: &DatumStore, query: &TotalsQuery, slot: Slot) -> RegistryTotals {
    let (mut totals, settings) = (RegistryTotals::default(), MetaState::default());
    for (id, datum) in datums.iter().filter(|it| SLOTS.slot_of(it.0.ring_hash()) == slot) {
        let all = datum.publishers().iter().flat_map(|it| effective_instances(&settings, id, it));
        let listed =
            listed_instances(all.filter_map(|it| it.seen_by(query.visibility, true)).collect());
        totals.services +=
            usize::from(!datum.publishers().is_empty() && !query.uncounted.contains(id));
        totals.instances += listed.len();
        let persistent = listed.iter().filter(|it| !it.instance.ephemeral);
        totals.persistent.extend(persistent.map(|it| RegistryTotals::hash_of(&it.address)));
    }
    totals.persistent.sort_unstable();
    totals
}

#[test]
fn the_totals_equal_a_scan_while_services_change() {
    let mut datums = DatumStore::new(Seed(1));
    datums.index_by_slot(SLOTS);
    for step in 0..400 {
        let [kind, number, id, first, second, view, ..] = mix(step).to_le_bytes().map(usize::from);
        let publisher = Arc::new(Publisher {
            register_id: RegisterId::new(IDS[id % 4]),
            registered: Registered(step),
            ..Publisher::sample(&[TEXTS[first % 6], TEXTS[second % 6]])
        });
        if kind < 40 {
            datums.remove(&service(number));
            datums.get_or_insert(&service(first));
        } else {
            datums.get_or_insert(&service(number)).replace_listed(Arc::clone(&publisher));
            datums.on_change(&service(number), None, Some(&publisher));
        }

        let visibility =
            Visibility { is_isolated: view & 1 == 0, clusters_are_zones: view & 2 == 0 };
        let slot = Slot(u16::from(view & 4 == 0));
        let query =
            TotalsQuery { visibility, slots: Some(vec![slot].into()), uncounted: vec![service(0)] };
        datums.update_counters(visibility);
        let mut totals = datums.totals(&query).unwrap();
        totals.persistent.sort_unstable();
        assert_eq!(totals, scan(&datums, &query, slot), "step {step}");
    }
}
