//! Tests of drafts, and of the extended records that they need.

use super::gray::{USE_RECORDS, change};
use super::*;
use crate::cluster::{EncodedState, TableRound};
use crate::{FileFormat, UnfilteredConfigs};

fn draft_of(author: &str, data_id: &str, content: &str) -> Arc<ConfigEntry> {
    let entry = Arc::unwrap_or_clone(entry(data_id, content));
    Arc::new(entry.into_draft(author, "why", &md5("1")).unwrap())
}

fn propose(author: &str, data_id: &str, content: &str) -> ConfigCommand {
    ConfigCommand::Put { entry: draft_of(author, data_id, content), expected: ConfigCondition::Any }
}

fn review(reviewer: &str) -> Review {
    Review { reviewer: reviewer.into(), comment: "fine".into() }
}

/// Changes the draft of ann for the entry a, if it has the content 2.
fn decide(change: DraftChange) -> ConfigCommand {
    let expected = ConfigCondition::still(Some(&draft_of("ann", "a", "2")));
    ConfigCommand::Draft { key: key("a"), author: "ann".into(), expected, change: Box::new(change) }
}

fn approve(reviewer: &str, rule: Option<GrayRule>) -> ConfigCommand {
    let replaced = md5("1").into();
    decide(DraftChange::Approve { review: review(reviewer), replaced, rule, at_ms: 9 })
}

fn everyone() -> Option<GrayRule> {
    Some(GrayRule::percentage(100.try_into().unwrap()))
}

fn with_draft() -> ConfigStore {
    extended(&[put("a", "1"), propose("ann", "a", "2")])
}

/// Applies a command under a memory limit, and returns the versions that it adds to the history.
fn record(
    store: &mut ConfigStore,
    command: ConfigCommand,
    memory_limit: usize,
) -> Result<Vec<ConfigVersion>, ConfigRefusal> {
    let context = BatchContext { writes: vec![WriteContext::default()], memory_limit };
    let (batch, mut versions) = (store.edit_batch(command), Vec::new());
    store.apply_batch(&batch, Some(&context), &mut |it| versions.push(it))[0].clone()?;
    Ok(versions)
}

#[test]
fn no_lookup_of_a_client_and_no_change_of_a_gray_version_finds_a_draft() {
    let mut store = extended(&[propose("ann", "a", "2")]);
    let promote = GrayChange::Promote { replaced: ConfigCondition::Any, at_ms: 9 };
    let removal = ConfigCommand::RemoveWithGray { key: key("a"), expected: ConfigCondition::Any };

    assert_eq!((store.versions(&key("a")).count(), store.iter_with_gray().count()), (0, 0));
    assert!(store.find((&key("a"), "draft_ann")).is_none() && !store.has_namespace("public"));
    for command in [change("draft_ann", promote), change("draft_ann", GrayChange::Stop), removal] {
        assert_eq!(store.apply(&command), Ok(0));
    }
    assert_eq!((store.len_all(), store.len_with_gray()), (1, 0));
    assert_eq!(store.memory_bytes(), draft_of("ann", "a", "2").memory_bytes());
}

#[test]
fn the_history_has_no_draft_but_the_author_and_approver_of_its_content() {
    let mut store = extended(&[put("a", "1")]);
    let promote = GrayChange::Promote { replaced: ConfigCondition::Any, at_ms: 9 };
    let approval = Some(Approval { author: "ann".into(), review: review("bob") });
    let relabeled = Arc::new(Arc::unwrap_or_clone(entry("a", "2")).with_tags("x").unwrap());
    for (command, expected) in [
        (propose("ann", "a", "2"), vec![]),
        (approve("bob", everyone()), vec![(PERCENTAGE, approval.clone())]),
        (change(PERCENTAGE, promote), vec![(PERCENTAGE, None), ("", approval)]),
        (put("a", "2"), vec![]),
        (ConfigCommand::Put { entry: relabeled, expected: ConfigCondition::Any }, vec![("", None)]),
        (put("a", "3"), vec![("", None)]),
    ] {
        let versions = record(&mut store, command, usize::MAX).unwrap();

        let found = versions.iter().map(|it| (it.gray_name(), it.summary().approval));
        assert_eq!(Vec::from_iter(found), expected);
    }
    assert_eq!((store.len_all(), store.bytes()), (1, 1));
}

#[test]
fn of_two_simultaneous_decisions_only_the_first_succeeds() {
    let expected = ConfigCondition::still(Some(&draft_of("ann", "a", "2")));
    let edit = ConfigCommand::Put { entry: draft_of("ann", "a", "3"), expected };
    let decisions = [
        approve("bob", None),
        approve("eve", everyone()),
        decide(DraftChange::Reject(review("bob"))),
        decide(DraftChange::Withdraw),
        edit,
    ];
    let publish = cas("4", &md5("1"));
    let pairs = decisions.iter().flat_map(|first| decisions.iter().map(move |it| (first, it)));
    for (first, second) in pairs.chain([(&publish, &decisions[0]), (&decisions[0], &publish)]) {
        let mut store = with_draft();
        assert!(matches!(store.apply(first), Ok(1..)));
        let before = store.clone();

        assert_eq!(store.apply(second), Err(ConfigRefusal::Conflict), "{first:?} {second:?}");
        assert_eq!(store, before);
    }
}

#[test]
fn an_approval_needs_another_user_a_waiting_draft_and_a_free_gray_name() {
    let mut store = with_draft();
    assert_eq!(store.apply(&approve("ann", None)), Err(ConfigRefusal::OwnDraft));
    let as_draft = draft_of("eve", "a", "2").gray().cloned();
    assert_eq!(store.apply(&approve("bob", as_draft)), Err(ConfigRefusal::Conflict));
    store.apply(&gray::gray(everyone().unwrap(), "5")).unwrap();
    assert_eq!(store.apply(&approve("bob", everyone())), Err(ConfigRefusal::GrayReleaseRunning));

    store.apply(&decide(DraftChange::Reject(review("bob")))).unwrap();

    let mut again = approve("eve", None);
    if let ConfigCommand::Draft { expected, .. } = &mut again {
        *expected = ConfigCondition::still(store.draft(&key("a"), "ann").map(Arc::as_ref));
    }
    assert_eq!(store.apply(&again), Err(ConfigRefusal::Conflict));
    assert_eq!(store.apply(&propose("ann", "a", "2")), Ok(1));
    assert_eq!((store.apply(&approve("eve", None)), content(&store, "a")), (Ok(2), Some("2")));
}

#[test]
fn a_gray_release_from_a_draft_is_based_on_the_reviewed_content() {
    let mut store = with_draft();

    store.apply(&approve("bob", everyone())).unwrap();

    let gray = store.find((&key("a"), PERCENTAGE)).unwrap();
    assert_eq!((gray.base(), &**gray.content()), (Some(&*md5("1")), "2"));
    assert_eq!(content(&store, "a"), Some("1"));
}

#[test]
fn the_revision_covers_all_that_a_reviewer_sees() {
    let plain = || Arc::unwrap_or_clone(entry("a", "2"));
    let drafts = [
        plain().into_draft("ann", "", ""),
        plain().into_draft("ann", "x", ""),
        plain().into_draft("ann", "", "x"),
        plain().into_draft("annx", "", ""),
        plain().with_data_key("x").unwrap().into_draft("ann", "", ""),
        plain().with_description("x").unwrap().into_draft("ann", "", ""),
        plain().into_draft("ann", "", "").unwrap().rejected(review("bob")),
        Arc::unwrap_or_clone(entry("a", "2x")).into_draft("ann", "", ""),
    ];

    let revisions = drafts.map(|it| it.unwrap().draft().unwrap().revision().to_owned());

    assert_eq!(std::collections::BTreeSet::from_iter(&revisions).len(), revisions.len());
}

#[test]
fn the_number_of_drafts_is_limited_for_an_author_an_entry_and_the_store() {
    type Names = fn(usize) -> [usize; 2];
    let cases: [(_, _, Names); 3] = [
        (DraftScope::Author, limits::CONFIG_AUTHOR_DRAFTS_MAX, |number| [0, number]),
        (DraftScope::Entry, limits::CONFIG_ENTRY_DRAFTS_MAX, |number| [number, 0]),
        (DraftScope::Store, limits::CONFIG_DRAFTS_MAX, |number| [number, number]),
    ];
    for (scope, limit, names) in cases {
        let command = |number, content| {
            let [author, data_id] = names(number).map(|it| it.to_string());
            propose(&author, &data_id, content)
        };
        let mut store = extended(&Vec::from_iter((0..limit).map(|it| command(it, "2"))));

        let refusal = store.apply(&command(limit, "2"));

        assert_eq!(refusal, Err(ConfigRefusal::TooManyDrafts { scope, limit }));
        assert_eq!(store.apply(&command(0, "longer")), Ok(1));
    }
}

#[test]
fn drafts_leave_most_of_the_memory_to_entries_and_one_author_leaves_room_for_others() {
    let (mut store, limit, large) = (extended(&[]), 16 << 20, "x".repeat(1_000_000));
    let mut scope_of = |command| match record(&mut store, command, limit) {
        Err(ConfigRefusal::DraftsTooLarge { scope, .. }) => Some(scope),
        other => other.map(|_| None).unwrap(),
    };

    let authors = ["ann", "ann", "bob", "eve", "joe", "kim"].into_iter().enumerate();
    let scopes = authors.map(|(number, it)| scope_of(propose(it, &number.to_string(), &large)));

    let (author, all) = (Some(DraftScope::Author), Some(DraftScope::Store));
    assert_eq!(Vec::from_iter(scopes), [None, author, None, None, None, all]);
    assert_eq!(scope_of(put("a", &large.repeat(8))), None);
}

#[test]
fn a_review_with_the_longest_texts_succeeds_in_a_full_store_within_the_assumed_sizes() {
    let comment = "c".repeat(limits::CONFIG_COMMENT_BYTES_MAX).into();
    let review = Review { reviewer: "r".repeat(limits::NAME_BYTES_MAX).into(), comment };
    let replaced = md5("1").into();
    let approval = DraftChange::Approve { review: review.clone(), replaced, rule: None, at_ms: 9 };
    for command in [DraftChange::Reject(review), approval].map(decide) {
        let mut store = with_draft();
        let before = store.memory_bytes();

        record(&mut store, command.clone(), 0).unwrap();

        assert!(store.memory_bytes() <= before);
        let expected = || ConfigCondition::still(Some(&draft_of("ann", "a", "2")));
        let puts = store
            .iter_all()
            .map(|it| ConfigCommand::Put { entry: Arc::clone(it), expected: expected() });
        for it in puts.chain([command]) {
            assert!(bincode::serialized_size(&it).unwrap() <= it.encoded_bytes_max() as u64);
        }
    }
}

#[test]
fn a_draft_needs_the_command_that_extends_the_store_which_holds_for_good() {
    let first = MetaCommand::Config(propose("ann", "a", "2"));
    for rounds in [None, Some(ClusterCommand::Round(TableRound::default()))] {
        let mut state = ClusterState::default();
        for command in rounds.into_iter().chain([ClusterCommand::Admin(USE_RECORDS)]) {
            state.apply(command).unwrap();
        }
        assert!(state.apply(ClusterCommand::Admin(first.clone())).is_err());

        let writes = [put("a", "1"), approve("bob", None), propose("eve", "a", "3")];
        let commands = [EXTEND, USE_RECORDS, first.clone()].into_iter();
        for command in commands.chain(writes.map(MetaCommand::Config)) {
            state.apply(ClusterCommand::Admin(command)).unwrap();
        }

        let (sent, mut received) = (EncodedState::of(&state), EncodedState::default());
        sent.pieces(7).for_each(|it| received.push(&it));
        assert_eq!(received.decode().as_ref(), Some(&state));
        assert_eq!([sent.file_format(), state.file_format()], [FileFormat::ExtendedRecords; 2]);
    }
}

#[test]
fn the_drafts_and_approvals_of_a_single_node_seed_its_cluster() {
    let mut store = with_draft();
    store.apply(&approve("bob", None)).unwrap();
    store.apply(&propose("eve", "a", "3")).unwrap();
    let (standalone, mut cluster) =
        (MetaState::default().with_configs(store), MetaState::default());

    for command in standalone.commands_to_import(&cluster) {
        cluster.apply(command).unwrap();
    }

    assert!(cluster.configs().iter_all().eq(standalone.configs().iter_all()));
    assert_eq!((cluster.configs().len_all(), standalone.commands_to_import(&cluster)), (2, vec![]));
}
