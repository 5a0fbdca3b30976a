//! Imports during which another writer changes an entry after the comparison.

use std::sync::Arc;

use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::config_store::{ConfigCommand, ConfigCondition, ConfigEntry};

use super::*;
use crate::auth::config_store_rights::ConfigRights;
use crate::config_store::ConfigEditor;
use crate::config_store::import::{CheckedImport, Consent};
use crate::config_store::record::{self, ConfigRecord};

fn entry(content: &str) -> Arc<ConfigEntry> {
    let key = record::key("", "", "a").expect("a key");
    Arc::new(ConfigRecord::new(&key, content.into()).to_entry(1).expect("an entry"))
}

/// A node whose entry is `before`, and becomes `meanwhile` ahead of the next write. An empty text is no entry.
fn racing(before: &str, meanwhile: &str) -> Rc<FakeNode> {
    let set = |content: &str| {
        MetaCommand::Config(match content {
            "" => ConfigCommand::Remove { key: entry("any").key().clone() },
            _ => ConfigCommand::Put { entry: entry(content), expected: ConfigCondition::Any },
        })
    };
    let node = empty();
    node.facts.borrow_mut().configs.memory_limit = 1 << 20;
    node.meta.borrow_mut().apply(set(before)).expect("room");
    node.unapplied.borrow_mut().push(set(meanwhile));
    node
}

#[test]
fn an_import_reports_the_result_of_its_write() {
    for (policy, before, meanwhile, action, content) in [
        ("abort", "", "mine", json!("unchanged"), "mine"),
        ("abort", "", "theirs", Value::Null, "theirs"),
        ("skip", "", "theirs", json!("skip"), "theirs"),
        ("overwrite", "", "theirs", json!("overwrite"), "mine"),
        ("overwrite", "old", "mine", json!("unchanged"), "mine"),
        ("overwrite", "old", "", json!("create"), "mine"),
    ] {
        let port = TestPort::of(&racing(before, meanwhile), META);
        let path = format!("/api/configs/import?onConflict={policy}");

        let reply = port.post(&path, r#"{"configs":[{"dataId":"a","content":"mine"}]}"#);

        let case = format!("{policy} {before:?} {meanwhile:?}: {}", reply.body);
        assert_eq!(reply.status, if action.is_null() { 409 } else { 200 }, "{case}");
        assert_eq!(reply.json()["data"]["actions"][0], action, "{case}");
        assert_eq!(port.get("/api/config?dataId=a").json()["content"], content, "{case}");
    }
}

#[test]
fn a_previewed_import_replaces_only_what_it_has_shown() {
    for before in ["", "old"] {
        let (node, rights) = (racing(before, "theirs"), ConfigRights::all());
        let editor = ConfigEditor { node: &node, rights: &rights, author: Default::default() };
        let checked =
            CheckedImport::new(&node, &rights, vec![entry("mine")], ImportAction::Overwrite);

        let result = run_ready(checked.expect("allowed").store(&editor, Consent::Preview));

        assert!(result.is_err_and(|it| it.to_string().contains("has changed meanwhile")));
        assert_eq!(
            TestPort::of(&node, META).get("/api/config?dataId=a").json()["content"],
            "theirs"
        );
    }
}
