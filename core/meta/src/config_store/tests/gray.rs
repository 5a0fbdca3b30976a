//! Tests of gray versions, and of the records that they need.

use super::*;
use crate::cluster::EncodedState;
use crate::{FileFormat, UnfilteredConfigs};

pub(super) const USE_RECORDS: MetaCommand =
    MetaCommand::UseRecords(HistoryCursor { history: 7, last_id: 0 });

pub(super) fn gray(rule: GrayRule, content: &str) -> ConfigCommand {
    let entry = Arc::unwrap_or_clone(entry("a", content)).with_gray(Some(rule));
    ConfigCommand::Put { entry: Arc::new(entry), expected: ConfigCondition::Any }
}

pub(super) fn beta(addresses: &str, content: &str) -> ConfigCommand {
    gray(GrayRule::beta(addresses).unwrap(), content)
}

pub(super) fn tagged(tag: &str, content: &str) -> ConfigCommand {
    gray(GrayRule::tag(tag).unwrap(), content)
}

pub(super) fn change(name: &str, change: GrayChange) -> ConfigCommand {
    ConfigCommand::Gray { key: key("a"), name: name.into(), expected: ConfigCondition::Any, change }
}

fn promote(replaced: ConfigCondition) -> ConfigCommand {
    change(BETA, GrayChange::Promote { replaced, at_ms: 9 })
}

fn store_with(commands: &[ConfigCommand]) -> ConfigStore {
    let mut state = MetaState::default();
    state.apply(USE_RECORDS).unwrap();
    let mut store = state.configs().clone();
    commands.iter().for_each(|it| assert_eq!(store.apply(it), Ok(1)));
    store
}

/// What a client of the beta, one with the tag, one with both and another read.
fn reads(store: &ConfigStore) -> [&str; 4] {
    [("10.0.0.1", ""), ("10.0.0.2", "canary"), ("0:0:0:0:0:0:0:1", "canary"), ("10.0.0.4", "x")]
        .map(|(address, tag)| {
            let client = GrayClient::new([10, 0, 0, 1].into(), address, tag);
            client.choose(store.versions(&key("a"))).map_or("-", |it| it.content())
        })
}

#[test]
fn a_client_gets_the_beta_else_its_tag_else_the_ordinary_version() {
    let mut store = store_with(&[]);
    let widen = GrayChange::Widen { addresses: "10.0.0.1,10.0.0.4".into() };
    for (command, expected) in [
        (tagged("canary", "t"), ["-", "t", "t", "-"]),
        (beta("10.0.0.1,::1, 10.0.0.4", "b"), ["b", "t", "b", "-"]),
        (put("a", "1"), ["b", "t", "b", "1"]),
        (put("a0", "other"), ["b", "t", "b", "1"]),
        (change(BETA, widen), ["b", "t", "b", "b"]),
        (beta("10.0.0.2", "c"), ["1", "c", "t", "1"]),
        (change("tag_canary", GrayChange::Stop), ["1", "c", "1", "1"]),
        (ConfigCommand::Remove { key: key("a") }, ["-", "c", "-", "-"]),
        (put("a", "2"), ["2", "c", "2", "2"]),
        (ConfigCommand::RemoveWithGray { key: key("a"), expected: ConfigCondition::Any }, ["-"; 4]),
    ] {
        assert!(matches!(store.apply(&command), Ok(1..)), "{command:?}");
        assert_eq!(reads(&store), expected, "{command:?}");
    }
    assert_eq!((store.len_with_gray(), store.bytes()), (1, "other".len()));
    assert_eq!(store.apply(&change("", GrayChange::Stop)), Ok(0));
}

#[test]
fn a_promotion_is_one_write_that_keeps_the_attributes_and_ends_with_the_ordinary_version() {
    let described = Arc::unwrap_or_clone(entry("a", "1")).with_tags("prices").unwrap();
    let first = ConfigCommand::Put { entry: Arc::new(described), expected: ConfigCondition::Any };
    let mut store = store_with(&[first, beta("10.0.0.1", "b")]);
    let commands =
        [promote(ConfigCondition::Absent), promote(ConfigCondition::Md5(md5("1").into()))];
    let context = BatchContext { writes: vec![WriteContext::default(); 2], memory_limit: 0 };
    let mut versions = Vec::new();

    let results =
        store.apply_batch(&batch(1, 1, &commands), Some(&context), &mut |it| versions.push(it));

    assert_eq!(*results, [Err(ConfigRefusal::Conflict), Ok(2)]);
    assert_eq!((reads(&store), store.len_with_gray()), (["b"; 4], 1));
    assert_eq!(store.get(&key("a")).map(|it| (it.tags(), it.modified_ms())), Some(("prices", 9)));
    assert!(versions.iter().map(ConfigVersion::gray_name).eq([BETA, ""]));
}

#[test]
fn the_time_of_a_gray_version_changes_only_with_its_content() {
    let mut store = store_with(&[beta("10.0.0.1", "b")]);

    for (content, expected) in [("b", 1), ("c", 5)] {
        let entry = Arc::unwrap_or_clone(entry_at(key("a"), content.into(), 5));
        let entry = Arc::new(entry.with_gray(GrayRule::beta("10.0.0.2").ok()));
        assert_eq!(
            store.apply(&ConfigCommand::Put { entry, expected: ConfigCondition::Any }),
            Ok(1)
        );
        assert_eq!(store.find((&key("a"), BETA)).map(|it| it.modified_ms()), Some(expected));
    }
}

#[test]
fn a_gray_version_keeps_its_base_through_edits() {
    let [bad, fixed] = ["bad", "fixed"].map(|it| Arc::unwrap_or_clone(entry("a", it)));
    let draft = |content: &str| ConfigEntry::clone(&beta("10.0.0.1", content).entries()[0]);

    let started = draft("1").with_tags("x,y").unwrap().with_base(Some(&bad), None, None, true);
    let edited = draft("2").with_base(Some(&fixed), Some(&started), None, true);
    let reset = draft("fixed").with_base(Some(&fixed), Some(&edited), None, false);
    let merged = draft("3").with_base(Some(&fixed), Some(&reset), None, true);
    let alone = draft("1").with_base(None, None, None, true);
    let unknown = draft("2").with_base(Some(&bad), Some(&draft("1")), None, true);

    let outdated =
        |it: &ConfigEntry| [Some(&bad), Some(&fixed), None].map(|now| it.is_outdated(now));
    assert_eq!(outdated(&edited), [false, true, true].map(Some));
    assert_eq!(outdated(&merged), [true, false, true].map(Some));
    assert_eq!(outdated(&alone), [true, true, false].map(Some));
    assert_eq!(outdated(&unknown), [None; 3]);
    assert_eq!([edited.tags(), merged.tags(), alone.promoted(None, 1).tags()], ["x,y", "", ""]);
}

#[test]
fn a_label_that_looks_like_a_base_stays_text() {
    let draft = ConfigEntry::clone(&beta("10.0.0.1", "1").entries()[0]);
    for end in ["", "none", draft.md5()] {
        let tags = format!("x,rollcall-base={end}");

        let labeled = draft.clone().with_tags(&tags).unwrap();
        let started = labeled.clone().with_base(None, None, None, false);
        let promoted = started.promoted(None, 1);

        let all = [&labeled, &started, &promoted];
        assert_eq!(all.map(ConfigEntry::tags), [tags.as_str(); 3]);
        assert_eq!(all.map(ConfigEntry::base), [None, Some(""), None]);
        assert!(promoted.is_equivalent(&labeled.with_gray(None)));
    }
}

#[test]
fn addresses_may_have_spaces_but_no_ports_or_ranges() {
    for parse in [address_list, declared_address_list] {
        assert_eq!(parse(" 10.0.0.1, ::1\n10.0.0.2,").unwrap(), "10.0.0.1,::1,10.0.0.2");
        for text in [" ,", "10.0.0.0/8", "10.0.0.1-9", "10.0.0.*", "10.0.0.1:80", "[::1]:80"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
    for text in ["pod-1", "[::1]", "fe80::1%eth0"] {
        assert!(address_list(text).is_err() && declared_address_list(text).is_ok(), "{text}");
    }
}

#[test]
fn an_entry_with_only_gray_versions_is_listed_once_in_its_place() {
    let store = store_with(&[put("0", "1"), put("b", "1"), tagged("t", "t"), beta("::1", "b")]);
    let after = key("a");

    let all = store.merge_gray_only(store.iter(), None);

    assert!(all.map(|it| it.gray_name()).eq(["", BETA, ""]));
    assert_eq!(store.merge_gray_only(store.iter().skip(1), Some(&after)).count(), 1);
}

#[test]
fn gray_versions_are_limited_like_entries_and_in_number() {
    let tags: Vec<_> = (0..10).map(|it| tagged(&it.to_string(), "t")).collect();
    let mut store = store_with(&tags);

    assert_eq!(store.apply(&beta("a", "b")), Err(ConfigRefusal::TooManyGrayVersions { limit: 10 }));
    assert_eq!(store.apply(&tagged("3", "u")), Ok(1));
    assert!(store.is_used() && store.iter().next().is_none());
    let write = ConfigWrite::new(tagged("3", "longer"), ConfigAuthor::default(), 1);
    let refusal = store.result_with_records(&write, store.memory_bytes());
    assert!(matches!(refusal, Err(ConfigRefusal::OutOfMemory { .. })));
    assert!(GrayRule::beta(&"1".repeat(limits::CONFIG_BETA_ADDRESSES_BYTES_MAX + 1)).is_err());
    for tag in ["", "a b", "a,b", "seventeen-letters"] {
        assert_eq!(GrayRule::tag(tag), Err(InvalidTag));
    }
}

#[test]
fn a_stored_log_keeps_the_legacy_layout_until_it_uses_records() {
    let labelled = Arc::unwrap_or_clone(entry("b", "1")).with_tags("x:1").unwrap();
    let labelled = Arc::new(labelled.with_data_key("k").unwrap());
    let put_labelled =
        ConfigCommand::Put { entry: Arc::clone(&labelled), expected: ConfigCondition::Any };
    let mut state = ClusterState::default();
    for command in [UPGRADE, MetaCommand::Config(put_labelled), MetaCommand::Config(put("a", "1"))]
    {
        state.apply(ClusterCommand::Admin(command)).unwrap();
    }
    let is_packed = |state: &ClusterState| {
        bincode::serialize(state).unwrap().windows(7).any(|it| it == b":3:x:1k")
    };
    let first_gray = MetaCommand::Config(beta("10.0.0.1", "b"));
    assert!(is_packed(&state));
    assert!(state.apply(ClusterCommand::Admin(first_gray.clone())).is_err());

    for command in [USE_RECORDS, first_gray] {
        state.apply(ClusterCommand::Admin(command)).unwrap();
    }

    let (sent, mut received) = (EncodedState::of(&state), EncodedState::default());
    sent.pieces(7).for_each(|it| received.push(&it));
    assert_eq!(
        (sent.file_format(), received.decode().as_ref()),
        (FileFormat::Records, Some(&state))
    );
    let store = state.settings().configs();
    assert!(!is_packed(&state) && store.get(&key("b")).unwrap().has_same_value(&labelled));
    for entry in store.iter_with_gray() {
        let command = ConfigCommand::Put {
            entry: Arc::clone(entry),
            expected: ConfigCondition::Md5(md5("").into()),
        };
        assert!(bincode::serialized_size(&command).unwrap() <= command.encoded_bytes_max() as u64);
    }
}

#[test]
fn the_gray_versions_of_a_single_node_seed_its_cluster() {
    let standalone =
        MetaState::default().with_configs(store_with(&[put("a", "1"), beta("10.0.0.1", "b")]));
    let mut cluster = MetaState::default();

    for command in standalone.commands_to_import(&MetaState::default()) {
        cluster.apply(command).unwrap();
    }

    assert_eq!(reads(cluster.configs()), ["b", "1", "1", "1"]);
}
