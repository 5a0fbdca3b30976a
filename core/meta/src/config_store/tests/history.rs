//! Tests of what upgraded settings add: versions, kept attributes and the memory limit.

use super::*;
use crate::UnfilteredConfigs;

fn upgraded(entries: &[Arc<ConfigEntry>]) -> MetaState {
    let mut state = MetaState::default().with_configs(entries.iter().cloned().collect());
    state.apply(UPGRADE).unwrap();
    state
}

fn recorded(commands: &[ConfigCommand], kept: KeptAttributes, memory_limit: usize) -> MetaCommand {
    let context = |at_ms| WriteContext { at_ms, kept, ..WriteContext::default() };
    let writes = (0..commands.len() as u64).map(context).collect();
    MetaCommand::RecordedBatch(batch(1, 1, commands), BatchContext { writes, memory_limit })
}

#[test]
fn each_change_of_a_batch_is_one_version_with_both_sides() {
    let mut state = upgraded(&[entry("a", "old")]);
    let removal = ConfigCommand::Remove { key: key("a") };
    let commands =
        [put("a", "new"), put("a", "new"), cas("other", "0"), removal, put("a", "again")];
    let command = recorded(&commands, KeptAttributes::default(), usize::MAX);

    let versions = state.versions_of(&command);
    state.apply(command.clone()).unwrap();
    state.apply(UPGRADE).unwrap();

    let text =
        |it: &Option<Arc<ConfigEntry>>| it.as_ref().map_or("-", |it| it.content()).to_owned();
    let lines = versions
        .iter()
        .map(|it| format!("{} at {}: {} {}", it.id, it.at_ms, text(&it.before), text(&it.after)));
    assert_eq!(Vec::from_iter(lines), ["1 at 0: old new", "2 at 3: new -", "3 at 4: - again"]);
    assert_eq!(state.versions_of(&command), [], "a retry adds none");
    assert_eq!(state.configs().cursor().unwrap().last_id, 3);
}

#[test]
fn labels_and_a_data_key_survive_their_encoding_and_a_write_that_omits_them() {
    let labelled = Arc::unwrap_or_clone(entry("a", "old"))
        .with_tags("é:1,2:")
        .unwrap()
        .with_data_key(":k")
        .unwrap();
    let decoded: Arc<ConfigEntry> =
        bincode::deserialize(&bincode::serialize(&labelled).unwrap()).unwrap();
    assert_eq!(*decoded, labelled);
    let mut state = upgraded(&[decoded]);
    let kept = KeptAttributes { tags: true, ..KeptAttributes::default() };

    state.apply(recorded(&[put("a", "new")], kept, usize::MAX)).unwrap();

    let stored = state.configs().get(&key("a")).unwrap();
    assert_eq!((stored.tags(), stored.data_key()), ("é:1,2:", ""));
}

#[test]
fn a_full_store_takes_corrections_and_one_above_its_limit_takes_what_does_not_grow() {
    let text = |bytes| "x".repeat(bytes);
    let commands = [put("b", "x"), put("a", &text(100_100)), put("a", &text(99_999))];
    for (limit, expected) in
        [(200_000, [true; 3]), (102_000, [false, true, true]), (1, [false, false, true])]
    {
        let mut state = upgraded(&[entry("a", &text(100_000))]);

        let applied = state.apply(recorded(&commands, KeptAttributes::default(), limit)).unwrap();

        assert!(applied.config_results().iter().map(Result::is_ok).eq(expected), "{applied:?}");
    }
}
