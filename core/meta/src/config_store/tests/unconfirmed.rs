//! Tests of reads while the log has writes that are not known to be committed.

use super::gray::{USE_RECORDS, beta};
use super::*;
use crate::UnfilteredConfigs;
use crate::cluster::CommandPiece;
use crate::consensus::LocalLog;

fn logged(command: ConfigCommand) -> ClusterCommand {
    ClusterCommand::Admin(MetaCommand::Config(command))
}

/// A log whose only committed entry is `a`.
fn log_with(unconfirmed: impl IntoIterator<Item = ClusterCommand>) -> LocalLog {
    let mut committed = ClusterState::default();
    committed.apply(ClusterCommand::Admin(USE_RECORDS)).unwrap();
    committed.apply(logged(put("a", "committed"))).unwrap();
    LocalLog { committed, unconfirmed: unconfirmed.into_iter().collect() }
}

fn read(log: &LocalLog, data_id: &str, gray: &str) -> Result<Option<String>, UnconfirmedEntry> {
    let served = log.committed.settings().configs();
    let store = served.clone().with_unconfirmed(log.clone().unconfirmed_configs(served));
    store.read(|it| Some(it.find((&key(data_id), gray))?.content().to_string()))
}

fn store_at(history: u64, last_id: u64) -> ConfigStore {
    ConfigStore::default().with_cursor(Some(HistoryCursor { history, last_id }))
}

#[test]
fn an_unconfirmed_write_is_neither_served_nor_reported_absent() {
    let writes = [
        put("a", "x"),
        beta("10.0.0.1", "x"),
        put("b", "x"),
        ConfigCommand::Remove { key: key("b") },
        put_if("refused", "x", ConfigCondition::Md5("0".into())),
    ];
    let log = log_with(writes.map(logged));

    assert_eq!(read(&log, "a", ""), Ok(Some("committed".to_owned())));
    assert_eq!(read(&log, "a", BETA), Err(UnconfirmedEntry));
    assert_eq!(read(&log, "b", ""), Err(UnconfirmedEntry));
    assert_eq!(read(&log, "b", BETA), Ok(None));
    assert_eq!(read(&log, "refused", ""), Ok(None));
}

#[test]
fn an_entry_is_unconfirmed_if_its_last_piece_is() {
    let large = MetaCommand::Config(put("b", &"x".repeat(limits::COMMAND_PIECE_BYTES)));
    let mut log = log_with(CommandPiece::split(&large, 1, 1).map(ClusterCommand::Piece));
    log.committed.apply(log.unconfirmed.remove(0)).unwrap();

    assert_eq!(read(&log, "b", ""), Err(UnconfirmedEntry));
}

#[test]
fn an_entry_that_the_served_store_has_since_removed_is_absent() {
    let log = log_with([logged(put("b", "x"))]);

    assert!(log.unconfirmed_configs(&store_at(7, 2)).is_empty());
}

#[test]
fn a_store_is_ahead_only_of_an_earlier_part_of_its_history() {
    let others = [ConfigStore::default(), store_at(7, 1), store_at(7, 2), store_at(8, 1)];

    assert_eq!(others.map(|it| store_at(7, 2).is_ahead_of(&it)), [true, true, false, false]);
}
