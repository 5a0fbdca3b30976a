//! Tests of the store of config entries.

mod drafts;
mod gray;
mod history;
mod percent;
mod unconfirmed;

use std::sync::Arc;

use super::*;
use crate::cluster::{ClusterCommand, ClusterState};
use crate::limits;
use crate::{MetaCommand, MetaRefusal, MetaState, UnfilteredConfigs};

pub(crate) const UPGRADE: MetaCommand =
    MetaCommand::Upgrade(HistoryCursor { history: 7, last_id: 0 });

const EXTEND: MetaCommand =
    MetaCommand::UseExtendedRecords(HistoryCursor { history: 7, last_id: 0 });

/// A store with extended records, after these commands.
fn extended(commands: &[ConfigCommand]) -> ConfigStore {
    let mut state = MetaState::default();
    state.apply(EXTEND).unwrap();
    let mut store = state.configs().clone();
    commands.iter().for_each(|it| assert_eq!(store.apply(it), Ok(1)));
    store
}

fn apply(store: &mut ConfigStore, batch: &ConfigBatch) -> Arc<[ConfigResult]> {
    store.apply_batch(batch, None, &mut drop)
}

fn in_advance(store: &ConfigStore, batch: &ConfigBatch) -> Option<Arc<[ConfigResult]>> {
    store.results_if_unchanged(batch, None)
}

fn key(data_id: &str) -> ConfigKey {
    ConfigKey::new("", "group", data_id).expect("a valid key")
}

fn entry_at(key: ConfigKey, content: Arc<str>, now_ms: u64) -> Arc<ConfigEntry> {
    let entry = ConfigEntry::new(key, content, ConfigAttributes::default(), now_ms);
    Arc::new(entry.expect("a small entry"))
}

pub(crate) fn entry(data_id: &str, content: &str) -> Arc<ConfigEntry> {
    entry_at(key(data_id), content.into(), 1)
}

pub(crate) fn put(data_id: &str, content: &str) -> ConfigCommand {
    put_if(data_id, content, ConfigCondition::Any)
}

fn put_if(data_id: &str, content: &str, expected: ConfigCondition) -> ConfigCommand {
    let entry = entry(data_id, content);
    ConfigCommand::Put { entry, expected }
}

fn cas(content: &str, cas_md5: &str) -> ConfigCommand {
    put_if("a", content, ConfigCondition::from_cas_md5(cas_md5))
}

fn md5(content: &str) -> String {
    entry("a", content).md5().to_owned()
}

fn batch(writer: u64, sequence: u64, commands: &[ConfigCommand]) -> ConfigBatch {
    ConfigBatch { writer, sequence, is_retry: false, commands: commands.to_vec() }
}

fn content<'a>(store: &'a ConfigStore, data_id: &str) -> Option<&'a str> {
    store.get(&key(data_id)).map(|it| &**it.content())
}

#[test]
fn keys_follow_the_rules_of_nacos() {
    let error = |namespace, group, data_id| {
        let refused = ConfigKey::new(namespace, group, data_id).expect_err("an invalid key");
        refused.to_string()
    };
    let long = "d".repeat(257);

    assert_eq!(ConfigKey::new("public", "group", "a"), Ok(key("a")));
    assert_eq!((key("a").namespace(), key("a").tenant()), ("public", ""));
    assert!(ConfigKey::new("dev_1-a", "g.:", "org.Echo:1.0::provider:a-b_c").is_ok());
    assert_eq!(error("", " ", "a"), "group is required");
    assert_eq!(error("", "g", &long), "dataId of 257 bytes: limit is 256");
    assert_eq!(key("a").check_strict(), Ok(()));
    for (namespace, data_id) in [("a.b", "a"), ("", "商店é"), (&long[..128], "a")] {
        let older = ConfigKey::new(namespace, "g", data_id).expect("an older name");
        assert!(older.check_strict().is_err(), "{older}");
    }
    for (namespace, data_id) in [("a#b", "a"), ("", "a/b"), ("", "a b"), ("", "*")] {
        assert!(error(namespace, "g", data_id).starts_with("invalid "));
    }
}

#[test]
fn the_md5_is_that_of_the_utf8_bytes() {
    assert_eq!(md5("a"), "0cc175b9c0f1b6a831c399e269772661");
    assert_eq!(md5("中文"), "a7bac2239fcdcb3a067903d8077c4a07");
}

#[test]
fn compare_and_set_has_one_winner_and_creates_a_missing_entry() {
    let mut store = ConfigStore::default();
    let conflict = Err(ConfigRefusal::Conflict);

    assert_eq!(store.apply(&cas("one", "0")), Ok(1));
    assert_eq!(store.apply(&cas("one", "0")), conflict);
    assert_eq!(store.apply(&cas("two", &md5("one"))), Ok(1));
    assert_eq!(store.apply(&cas("two", &md5("one"))), conflict);
    assert_eq!(store.apply(&cas("two", &md5("two"))), Ok(0));
    assert_eq!(store.apply(&cas("three", "")), Ok(1));

    let remove_if = |content| ConfigCommand::RemoveIf { key: key("a"), md5: md5(content).into() };
    assert_eq!(store.apply(&remove_if("two")), conflict);
    assert_eq!(store.apply(&remove_if("three")), Ok(1));
    let strict = ConfigCondition::Md5(md5("three").into());
    assert_eq!(store.apply(&put_if("a", "four", strict)), conflict);
    assert_eq!(store.apply(&cas("four", &md5("other"))), Ok(1));
}

#[test]
fn an_update_keeps_the_creation_time_and_a_repetition_both_times() {
    let mut store = ConfigStore::default();
    let write = |content: &str, now_ms| ConfigCommand::Put {
        entry: entry_at(key("a"), content.into(), now_ms),
        expected: ConfigCondition::Any,
    };

    let results = [write("one", 1), write("two", 2), write("two", 3)].map(|it| store.apply(&it));

    assert_eq!(results, [Ok(1), Ok(1), Ok(0)]);
    let stored = store.get(&key("a")).expect("an entry");
    assert_eq!((stored.created_ms(), stored.modified_ms()), (1, 2));
}

#[test]
fn a_repeated_batch_has_its_first_results_and_an_abandoned_one_no_effect() {
    let mut store = ConfigStore::default();
    let first = batch(1, 1, &[cas("one", "0"), cas("two", "0")]);
    let expected = [Ok(1), Err(ConfigRefusal::Conflict)];

    assert_eq!(*apply(&mut store, &first), expected);
    apply(&mut store, &batch(2, 1, &[put("a", "later")]));
    assert_eq!(*apply(&mut store, &first), expected);
    apply(&mut store, &batch(1, 3, &[put("b", "x")]));
    assert!(apply(&mut store, &batch(1, 2, &[put("a", "late")])).is_empty());

    assert_eq!(content(&store, "a"), Some("later"));
}

#[test]
fn only_commands_that_change_nothing_have_results_in_advance() {
    let store: ConfigStore = [entry("a", "one")].into_iter().collect();
    let missing = ConfigCommand::Remove { key: key("b") };

    let results = in_advance(&store, &batch(1, 1, &[put("a", "one"), cas("two", "0"), missing]));

    let expected = [Ok(0), Err(ConfigRefusal::Conflict), Ok(0)];
    assert_eq!(results.as_deref(), Some(&expected[..]));
    let there_and_back = [put("a", "two"), put("a", "one")];
    assert_eq!(in_advance(&store, &batch(1, 1, &there_and_back)), None);
}

#[test]
fn a_retry_has_no_results_in_advance() {
    let mut store = ConfigStore::default();
    let winner = batch(1, 1, &[cas("one", "0")]);
    apply(&mut store, &winner);
    let retry = ConfigBatch { is_retry: true, ..batch(2, 1, &[put("a", "one")]) };

    assert_eq!(in_advance(&store, &winner), None);
    assert_eq!(in_advance(&store, &retry), None);
}

#[test]
fn entries_are_listed_by_namespace_and_from_a_name() {
    let keys = (0..3_000).map(|number| {
        let namespace = ["a", "", "z"][number % 3];
        ConfigKey::new(namespace, "group", &format!("{number:04}")).expect("a valid key")
    });
    let store: ConfigStore = keys.map(|key| entry_at(key, "x".into(), 1)).collect();

    let counts = [("a", 1_000), ("public", 1_000), ("z", 1_000)];
    assert!(store.namespaces().eq(counts));
    assert_eq!((store.count_in(""), store.count_in("b")), (1_000, 0));
    assert!(store.iter_namespace("z").eq(store.iter().skip(2_000)));
    assert!(store.iter_from(["public", "group", "0002"]).eq(store.iter().skip(1_001)));
    assert_eq!(["group", "other"].map(|it| store.count_in_group("public", it)), [1_000, 0]);
}

#[test]
fn the_number_of_entries_is_limited_and_a_refused_command_changes_nothing() {
    let limit = limits::CONFIG_ENTRIES_MAX;
    let entries = (1..limit).map(|number| entry(&format!("{number:06}"), ""));
    let mut store: ConfigStore = entries.collect();
    let two = ConfigCommand::put_all([entry("a", "x"), entry("b", "x")], true);
    let full = Err(ConfigRefusal::TooManyEntries { limit });

    assert_eq!(store.apply(&two[0]), full);
    assert_eq!(store.len(), limit - 1);
    assert_eq!(store.apply(&put("a", "x")), Ok(1));
    assert_eq!(store.apply(&put("b", "x")), full);
    assert_eq!(store.apply(&put("a", "y")), Ok(1));
}

/// An entry with the longest key, attributes and content.
fn largest_entry() -> Arc<ConfigEntry> {
    let text = |bytes| "x".repeat(bytes);
    let key = ConfigKey::new(&text(64), &text(128), &text(256)).expect("a valid key");
    let attributes = ConfigAttributes {
        kind: text(limits::CONFIG_KIND_BYTES_MAX).into(),
        app: text(limits::CONFIG_APP_BYTES_MAX).into(),
        description: text(limits::CONFIG_DESCRIPTION_BYTES_MAX).into(),
    };
    let content = text(limits::CONFIG_CONTENT_BYTES_MAX).into();
    let entry = ConfigEntry::new(key, content, attributes, 1)
        .and_then(|it| it.with_tags(&text(limits::CONFIG_TAGS_BYTES_MAX)))
        .and_then(|it| it.with_data_key(&text(limits::CONFIG_DATA_KEY_BYTES_MAX)));
    Arc::new(entry.expect("the limits"))
}

#[test]
fn the_size_of_an_entry_and_of_all_content_is_limited() {
    let largest = largest_entry();
    let too_large = format!("{}x", largest.content()).into();
    let refusal = ConfigEntry::new(key("a"), too_large, ConfigAttributes::default(), 1);
    let message = "config content of 8388609 bytes: limit is 8388608";
    assert_eq!(refusal.expect_err("too large").to_string(), message);

    let content = largest.content();
    let entries = (0..32).map(|it| entry_at(key(&it.to_string()), Arc::clone(content), 1));
    let mut store = ConfigStore::default();
    for command in ConfigCommand::put_all(entries, false) {
        assert_eq!(store.apply(&command), Ok(1));
    }

    let limit = limits::CONFIG_TOTAL_BYTES_MAX;
    let full = Err(ConfigRefusal::TooManyBytes { limit });
    assert_eq!(store.apply(&put("a", "x")), full);
    assert_eq!(store.apply(&put("0", "x")), Ok(1));
    assert_eq!(store.apply(&put("a", "x")), Ok(1));
}

#[test]
fn a_command_takes_no_more_room_than_the_limits_assume() {
    let mut command = ConfigCommand::Put {
        entry: largest_entry(),
        expected: ConfigCondition::from_cas_md5(&md5("")),
    };

    for layout in [EntryLayout::Legacy, EntryLayout::Record] {
        command.set_layout(layout);
        let encoded = bincode::serialize(&command).expect("a command");
        assert!(encoded.len() <= command.encoded_bytes_max());
    }

    assert_eq!(command.encoded_bytes_max(), limits::CONFIG_COMMAND_BYTES_MAX);
}

#[test]
fn no_debug_output_or_error_shows_the_content() {
    let mut state = MetaState::default();
    let command = MetaCommand::Config(cas("hunter2", "0"));

    let applied = state.apply(command.clone());
    let refusal = state.apply(command.clone()).expect_err("a conflict");

    assert_eq!(refusal, MetaRefusal::Config(ConfigRefusal::Conflict));
    let shown = format!("{state:?} {command:?} {applied:?} {refusal:?} {refusal}");
    assert!(!shown.contains("hunter2") && !shown.contains(&md5("hunter2")));
}

#[test]
fn a_snapshot_has_another_layout_only_once_the_store_is_used() {
    let mut state = ClusterState::default();
    let unused = bincode::serialize(&state).expect("a state");
    assert!(!ClusterState::has_configs(&unused));

    let removal = ConfigCommand::Remove { key: key("a") };
    for (sequence, command) in (1..).zip([put("a", "x"), removal]) {
        let command = MetaCommand::ConfigBatch(batch(1, sequence, &[command]));
        state.apply(ClusterCommand::Admin(command)).expect("room");

        let encoded = bincode::serialize(&(&state, 7_u8)).expect("a state");
        assert!(ClusterState::has_configs(&encoded));
        let decoded: (ClusterState, u8) = bincode::deserialize(&encoded).expect("a state");
        assert_eq!(decoded, (state.clone(), 7));
        // Earlier releases begin with an option, and so cannot misread it.
        assert!(bincode::deserialize::<Option<u8>>(&encoded).is_err());
    }
}

#[test]
fn only_the_first_of_two_edits_from_the_same_state_is_applied() {
    let mut store = ConfigStore::from_iter([entry("a", "x")]);
    let [first, second] = ["first", "second"].map(|description| {
        let described = Arc::unwrap_or_clone(entry("a", "x")).with_description(description);
        let described = Arc::new(described.expect("a short text"));
        let command = ConfigCommand::Put { entry: described, expected: ConfigCondition::Any };
        let write = ConfigWrite::new(command, ConfigAuthor::default(), 1);
        ConfigWrite { seen: Some(entry("a", "x")), ..write }
    });
    assert!(!second.undoes_change_in(&store));
    let batches = [&first, &second].map(|it| store.edit_batch(it.command.clone()));

    for batch in &batches {
        apply(&mut store, batch);
    }

    assert_eq!(store.get(&key("a")).map(|it| it.description()), Some("first"));
    assert_eq!([&first, &second].map(|it| it.undoes_change_in(&store)), [false, true]);
    let other = second.keeping(KeptAttributes { description: true, ..KeptAttributes::default() });
    assert!(!other.undoes_change_in(&store));
    assert!(!store.has_passed(&store.edit_batch(other.command)));
}
