//! Tests of command sequences on the admin settings.

use super::*;

fn id(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

fn put(state: &mut MetaState, version: i64, value: &str) -> Result<AppliedCommand, MetaRefusal> {
    let command = MetaCommand::Put { data_info_id: id("a"), version, value: value.into() };
    state.apply(command)
}

fn remove(state: &mut MetaState, version: i64) -> Result<AppliedCommand, MetaRefusal> {
    state.apply(MetaCommand::Remove { data_info_id: id("a"), version })
}

fn set_switch(state: &mut MetaState, switch: Switch, on: bool, version: i64) -> AppliedCommand {
    let turned = state.apply(MetaCommand::SetSwitch { switch, on, version });
    turned.expect("a switch can be turned")
}

#[test]
fn a_value_is_replaced_by_a_newer_one_only() {
    let mut state = MetaState::default();

    assert_eq!(put(&mut state, 5, "one").map(|applied| applied.provided), Ok(Some(id("a"))));
    assert_eq!(put(&mut state, 5, "two"), Err(MetaRefusal::NotNewer { held: 5, given: 5 }));
    assert_eq!(put(&mut state, 4, "two"), Err(MetaRefusal::NotNewer { held: 5, given: 4 }));
    assert!(put(&mut state, 6, "two").is_ok());

    let stored = state.provided(&id("a")).expect("a value");
    assert_eq!((stored.version, stored.value.as_deref()), (6, Some("two")));
}

#[test]
fn a_repeated_put_succeeds_without_a_notification() {
    let mut state = MetaState::default();
    put(&mut state, 5, "one").expect("the first value");

    let again = put(&mut state, 5, "one");

    assert_eq!(again, Ok(unchanged(5)));
}

#[test]
fn a_removal_has_a_version_above_the_value_and_is_remembered() {
    let mut state = MetaState::default();
    put(&mut state, 5, "one").expect("the first value");

    assert_eq!(remove(&mut state, 4), Err(MetaRefusal::NotNewer { held: 5, given: 4 }));
    assert_eq!(remove(&mut state, 5).map(|applied| applied.version), Ok(6));

    assert_eq!(state.provided(&id("a")), Some(&Provided { version: 6, value: None }));
    assert_eq!(put(&mut state, 6, "late"), Err(MetaRefusal::NotNewer { held: 6, given: 6 }));
}

#[test]
fn removing_an_unknown_value_changes_nothing() {
    let mut state = MetaState::default();

    assert_eq!(remove(&mut state, 1), Ok(unchanged(1)));

    assert_eq!(state, MetaState::default());
}

#[test]
fn a_switch_has_its_effect_once_and_its_version_grows() {
    let mut state = MetaState::default();

    let stopped = set_switch(&mut state, Switch::StopPush, true, 100);
    let again = set_switch(&mut state, Switch::StopPush, true, 100);
    assert!(state.is_push_stopped());
    let resumed = set_switch(&mut state, Switch::StopPush, false, 90);

    assert_eq!(
        [&stopped.effect, &again.effect, &resumed.effect],
        [&Effect::PushStopped, &Effect::Nothing, &Effect::PushResumed]
    );
    assert_eq!([stopped.version, again.version, resumed.version], [100, 101, 102]);
    assert!(!state.is_push_stopped());
}

#[test]
fn a_switch_never_turned_is_neither_on_nor_off() {
    let mut state = MetaState::default();

    set_switch(&mut state, Switch::SessionRenew, false, 1);

    assert_eq!(state.switch(Switch::SessionRenew), Some(false));
    assert_eq!(state.switch(Switch::DatumExpire), None);
}

#[test]
fn a_blacklist_is_about_one_side_of_a_client() {
    let mut state = MetaState::default();
    let ip: IpAddr = "10.0.0.1".parse().expect("an address");
    let blacklist = Blacklist { publishers: [ip].into(), ..Blacklist::default() };

    let command = MetaCommand::Blacklist { blacklist, text: "{}".into(), version: 1 };
    let applied = state.apply(command).expect("a short list");

    assert_eq!(applied.effect, Effect::BlacklistChanged);
    assert_eq!(applied.provided, Some(Blacklist::data_info_id()));
    assert!(state.is_blacklisted(
        RegistrationSide::Publisher,
        "::ffff:10.0.0.1".parse().expect("an address")
    ));
    assert!(!state.is_blacklisted(RegistrationSide::Subscriber, ip));
}

#[test]
fn a_client_is_off_until_it_is_on_again() {
    let mut state = MetaState::default();
    let ip: IpAddr = "10.0.0.1".parse().expect("an address");
    let client = OffClient { ip, publishers: true, subscribers: false };

    let off = state.apply(MetaCommand::ClientsOff(vec![client])).expect("room");
    assert_eq!(
        (off.version, state.is_client_off(RegistrationSide::Publisher, ip, "pay")),
        (1, true)
    );
    assert!(!state.is_client_off(RegistrationSide::Subscriber, ip, "pay"));
    let on = state.apply(MetaCommand::ClientsOpen(vec![ip])).expect("always");

    assert_eq!(
        (on.version, on.effect),
        (2, Effect::ClientsOpened(ClientSelector::by_addresses([ip])))
    );
    assert!(!state.is_client_off(RegistrationSide::Publisher, ip, "pay"));
}

#[test]
fn one_application_at_an_address_is_off_and_on_by_itself() {
    let mut state = MetaState::default();
    let ip: IpAddr = "10.0.0.1".parse().expect("an address");
    let client = OffClient {
        ip: "::ffff:10.0.0.1".parse().expect("an address"),
        publishers: true,
        subscribers: false,
    };
    let whole = OffClient { ip: "10.0.0.2".parse().expect("an address"), ..client };
    let named = |app: Option<&str>, client| OffApp { app: app.map(Name::from), client };
    let off = vec![named(Some("pay"), client), named(None, whole)];

    let off = state.apply(MetaCommand::AppsOff(off)).expect("room");

    let is_off =
        |state: &MetaState, ip, app| state.is_client_off(RegistrationSide::Publisher, ip, app);
    assert!(is_off(&state, ip, "pay") && is_off(&state, whole.ip, "shop"));
    assert!(!is_off(&state, ip, "shop") && !is_off(&state, ip, ""));
    assert!(!state.is_client_off(RegistrationSide::Subscriber, ip, "pay"));
    let mut publishers = ClientSelector::by_apps([(ip, "pay".into())]);
    publishers.add(ClientSelector::by_addresses([whole.ip]));
    let subscribers = ClientSelector::default();
    assert_eq!(off.effect, Effect::ClientsOff { publishers, subscribers });
    let open = |state: &mut MetaState, command| state.apply(command).expect("always");
    open(&mut state, MetaCommand::ClientsOpen(vec![ip, whole.ip]));
    assert!(is_off(&state, ip, "pay") && !is_off(&state, whole.ip, "shop"));
    let on = open(&mut state, MetaCommand::AppsOpen(vec![(ip, "pay".into())]));
    assert_eq!(
        (on.version, on.effect),
        (3, Effect::ClientsOpened(ClientSelector::by_apps([(ip, "pay".into())])))
    );
    assert!(state.apps_off.is_empty());
}

#[test]
fn addresses_and_applications_that_are_off_have_one_bound() {
    let mut state = MetaState::default();
    let limit = limits::CLIENTS_OFF_MAX;
    let client = |index: usize| OffClient {
        ip: IpAddr::V4(u32::try_from(index).expect("a small number").into()),
        publishers: true,
        subscribers: true,
    };
    let app = |index| OffApp { app: Some("pay".into()), client: client(index) };
    state.apply(MetaCommand::ClientsOff((2..limit).map(client).collect())).expect("room for two");

    assert!(state.apply(MetaCommand::AppsOff(vec![app(1)])).is_ok());
    assert!(state.apply(MetaCommand::ClientsOff(vec![client(1)])).is_ok());
    let full = Err(MetaRefusal::TooManyAddresses { limit });
    assert_eq!(state.apply(MetaCommand::AppsOff(vec![app(7)])), full);
    assert_eq!(state.apply(MetaCommand::ClientsOff(vec![client(0)])), full);
}

#[test]
fn sessions_stop_only_while_pushing_is_stopped() {
    let mut state = MetaState::default();

    let early = state.apply(MetaCommand::Shutdown { requested: true });
    set_switch(&mut state, Switch::StopPush, true, 1);
    let late = state.apply(MetaCommand::Shutdown { requested: true });

    assert_eq!(early, Err(MetaRefusal::NotStopped));
    assert_eq!(late.map(|applied| applied.effect), Ok(Effect::Shutdown));
}

#[test]
fn a_setting_cannot_be_changed_as_if_it_were_a_value() {
    let mut state = MetaState::default();
    let data_info_id = Switch::StopPush.data_info_id();

    let refused = state.apply(MetaCommand::Put {
        data_info_id: data_info_id.clone(),
        version: 1,
        value: ON.into(),
    });

    assert_eq!(refused, Err(MetaRefusal::Reserved { data_info_id }));
}

#[test]
fn values_are_bounded_and_removals_give_way() {
    let mut state = MetaState::default();
    for number in 0..limits::PROVIDED_VALUES_MAX {
        let data_info_id = id(&number.to_string());
        state
            .apply(MetaCommand::Put { data_info_id, version: 1, value: "x".into() })
            .expect("room");
    }

    let full = put(&mut state, 1, "one more");
    state.apply(MetaCommand::Remove { data_info_id: id("7"), version: 1 }).expect("it is there");
    let after_removal = put(&mut state, 1, "one more");

    assert_eq!(full, Err(MetaRefusal::TooManyValues { limit: limits::PROVIDED_VALUES_MAX }));
    assert!(after_removal.is_ok());
    assert_eq!(state.provided(&id("7")), None);
}

#[test]
fn the_last_replica_count_and_rebalancing_switch_apply() {
    let mut state = MetaState::default();
    assert_eq!((state.replicas(), state.is_rebalancing_paused()), (None, false));

    for copies in [2, 5] {
        let command = MetaCommand::SetReplicas { copies, version: 7 };
        state.apply(command).expect("a good command");
    }
    set_switch(&mut state, Switch::SlotMoves, false, 7);

    assert_eq!((state.replicas(), state.is_rebalancing_paused()), (Some(5), true));
}

#[test]
fn wrong_totals_in_a_stored_state_do_not_overflow() {
    let mut state = MetaState::default();
    put(&mut state, 1, "a long value").unwrap();
    (state.provided_bytes, state.off_version) = (0, i64::MAX);

    remove(&mut state, 2).unwrap();
    assert_eq!(state.provided_bytes, 0);

    state.provided_bytes = usize::MAX;
    set_switch(&mut state, Switch::StopPush, true, 3);
    assert!(state.is_push_stopped());

    let opened = state.apply(MetaCommand::ClientsOpen(Vec::new()));
    assert_eq!(opened.map(|applied| applied.version), Ok(i64::MAX));
}
