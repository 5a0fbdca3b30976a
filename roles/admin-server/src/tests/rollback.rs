//! Rollbacks on a node whose history or entries lag behind.

use std::sync::Arc;

use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::config_store::{
    ConfigAuthor, ConfigCommand, ConfigCondition, ConfigEntry, ConfigVersion, HistoryCursor,
};

use super::*;

const UNDO: &str = "/api/config/rollback?dataId=a";

fn entry(content: &str) -> Arc<ConfigEntry> {
    let key = record::key("", "", "a").expect("a key");
    Arc::new(ConfigRecord::new(&key, content.into()).to_entry(1).expect("an entry"))
}

fn put(content: &str) -> MetaCommand {
    MetaCommand::Config(ConfigCommand::Put {
        entry: entry(content),
        expected: ConfigCondition::Any,
    })
}

/// A node whose only version changed an older entry from `good` to `bad`.
fn node_with(current: &str, last_id: u64) -> Rc<FakeNode> {
    let node = empty();
    for command in [put(current), MetaCommand::Upgrade(HistoryCursor { history: 1, last_id })] {
        node.meta.borrow_mut().apply(command).expect("room");
    }
    node.versions.borrow_mut().push(ConfigVersion {
        id: 1,
        key: entry("bad").key().clone(),
        at_ms: 1,
        author: ConfigAuthor::default(),
        before: Some(entry("good")),
        after: Some(entry("bad")),
    });
    node
}

#[test]
fn only_a_complete_history_tells_the_last_change() {
    for (current, last_id, status, content) in
        [("bad", 1, 200, "good"), ("bad", 3, 503, "bad"), ("other", 1, 503, "other")]
    {
        let port = TestPort::of(&node_with(current, last_id), META);

        assert_eq!(port.post(UNDO, "").status, status);
        assert_eq!(port.get("/api/config?dataId=a").json()["content"], content);
        assert_eq!(port.post(&format!("{UNDO}&version=1"), "").status, 200);
    }
}

#[test]
fn a_rollback_yields_to_a_concurrent_change() {
    let node = node_with("bad", 1);
    node.unapplied.borrow_mut().push(put("theirs"));
    let port = TestPort::of(&node, META);

    assert_eq!(port.post(UNDO, "").status, 409);
    assert_eq!(port.get("/api/config?dataId=a").json()["content"], "theirs");
}
