//! Tests the quotas before and after the upgrade.

use std::sync::Arc;

use super::*;
use crate::MetaCommand;
use crate::config_store::HistoryCursor;

/// A group of each quota, in the order of `Quota::ALL`.
const GROUPS: [&str; 7] = [
    "NACOS_PERSISTENT",
    "INSTANCE_OVERRIDE",
    "NACOS_SERVICE",
    "NACOS_NAMESPACE",
    "ACCESS_KEY",
    "CLUSTER_SETTING",
    "CONFIG",
];

pub(in crate::state) fn id(quota: Quota, number: usize) -> DataInfoId {
    DataInfoId::new(&number.to_string(), "", GROUPS[quota as usize])
}

pub(in crate::state) fn store(
    state: &mut MetaState,
    data_info_id: DataInfoId,
    value: Option<Arc<str>>,
) -> Result<(), MetaRefusal> {
    let version = state.provided(&data_info_id).map_or(1, |it| it.version + 1);
    let command = match value {
        Some(value) => MetaCommand::Put { data_info_id, version, value },
        None => MetaCommand::Remove { data_info_id, version },
    };
    state.apply(command).map(drop)
}

fn upgraded(mut state: MetaState) -> MetaState {
    let cursor = HistoryCursor { history: 1, last_id: 0 };
    state.apply(MetaCommand::Upgrade(cursor)).unwrap();
    state
}

/// Adds values of this size while `has_room` allows it, and returns how many the quota then has.
fn fill(
    state: &mut MetaState,
    quota: Quota,
    bytes: usize,
    has_room: fn(&MetaState, &DataInfoId, usize) -> Result<(), StorageFull>,
) -> usize {
    let value: Arc<str> = "x".repeat(bytes).into();
    loop {
        let count = state.usage(quota).values.count;
        let id = id(quota, count);
        if has_room(state, &id, bytes).is_err() || store(state, id, Some(value.clone())).is_err() {
            return count;
        }
    }
}

#[test]
fn each_kind_gets_its_whole_quota_by_count_and_by_bytes() {
    let [mut many, mut large] = [(); 2].map(|()| upgraded(MetaState::default()));
    for quota in Quota::ALL {
        let (limit, next) = (quota.limit(), id(quota, usize::MAX));

        assert_eq!(fill(&mut many, quota, 1, |_, _, _| Ok(())), limit.count);
        assert_eq!(fill(&mut large, quota, (1 << 20) - 100, |_, _, _| Ok(())), limit.bytes >> 20);

        let refusals =
            [StorageFull::Count(quota, limit.count), StorageFull::Bytes(quota, limit.bytes)];
        for (state, full) in [&mut many, &mut large].into_iter().zip(refusals) {
            assert_eq!(state.check_room(&next, 1 << 20), Err(MetaRefusal::Full(full)));
            assert_eq!(state.check_room(&id(quota, 0), 2), Ok(()));
        }
    }
    assert_eq!(
        many.check_room(&AddressList::Reduced.id(), 1),
        many.check_room(&id(Quota::Records, usize::MAX), 1)
    );
}

#[test]
fn a_full_quota_has_a_reserve_for_taking_instances_offline() {
    let mut state = upgraded(MetaState::default());
    for bytes in [1 << 20, 1 << 10, 0] {
        fill(&mut state, Quota::Instances, bytes, MetaState::check_client_room);
    }
    let grow = |bytes: usize| state.check_client_room(&id(Quota::Instances, 0), (1 << 20) + bytes);
    assert!(grow(64).is_ok() && grow(65).is_err());

    assert_eq!(fill(&mut state, Quota::Overrides, 1, MetaState::check_client_room), 18_000);
    assert_eq!(fill(&mut state, Quota::Overrides, 1, MetaState::check_offline_room), 19_000);
}

#[test]
fn clients_share_one_limit_until_the_upgrade_that_it_asks_for() {
    for (bytes, count) in [(1, 9_000), (1 << 20, 32)] {
        let (mut state, other) = (MetaState::default(), id(Quota::Overrides, 0));
        assert!(!state.is_near_shared_limits());

        assert_eq!(fill(&mut state, Quota::Instances, bytes, MetaState::check_client_room), count);

        assert_eq!(state.check_client_room(&other, 1), Err(StorageFull::Shared(Quota::Overrides)));
        assert_eq!(state.check_offline_room(&other, 1), Ok(()));
        assert!(state.is_near_shared_limits());
        let state = upgraded(state);
        assert_eq!(state.check_client_room(&other, 1), Ok(()));
        assert!(!state.is_near_shared_limits());
    }
}

#[test]
fn removals_displace_only_their_own_kind_and_the_same_ones_after_decoding() {
    let churn = |state: &mut MetaState, id: DataInfoId| {
        store(state, id.clone(), Some("x".into())).unwrap();
        store(state, id.clone(), None).unwrap();
        assert!(state.provided(&id).is_some());
    };
    let (mut state, limit) = (upgraded(MetaState::default()), limits::QUOTA_REMOVALS.count);
    (0..500).for_each(|number| churn(&mut state, id(Quota::Keys, number)));
    (0..limit).for_each(|number| churn(&mut state, id(Quota::Instances, number)));
    let mut decoded = upgraded(bincode::deserialize(&bincode::serialize(&state).unwrap()).unwrap());

    for state in [&mut state, &mut decoded] {
        (limit - 100..limit + 500).for_each(|number| churn(state, id(Quota::Instances, number)));
    }

    assert!(state == decoded);
    assert_eq!(state.record_count(), limit + 500);
    assert!((0..500).all(|number| state.provided(&id(Quota::Keys, number)).is_some()));
}
