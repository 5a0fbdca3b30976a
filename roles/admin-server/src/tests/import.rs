//! Imports during which another writer changes an entry after the comparison.

use std::sync::Arc;

use rollcall_admin::config_store::ScopedConfigs;
use rollcall_admin::config_store::clients::ClientEditor;
use rollcall_admin::config_store::import::{CheckedImport, Consent};
use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::messages::control::ConfigClient;
use rollcall_core::access::{Caller, Protocol};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::Rights;
use rollcall_meta_core::config_store::{ConfigCommand, ConfigCondition, ConfigEntry};

use super::*;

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
        let node = racing(before, "theirs");
        let configs =
            ScopedConfigs::new(node.clone(), Rights::all_configs(), Default::default(), false);
        let checked = CheckedImport::new(
            &configs,
            vec![entry("mine")],
            ImportAction::Overwrite,
            Consent::Preview,
        );

        let result = run_ready(checked.expect("allowed").store(&configs.editor("console")));

        assert!(result.is_err_and(|it| it.to_string().contains("has changed meanwhile")));
        assert_eq!(
            TestPort::of(&node, META).get("/api/config?dataId=a").json()["content"],
            "theirs"
        );
    }
}

#[test]
fn for_a_nacos_client_every_existing_entry_is_a_conflict_and_an_abort_keeps_the_earlier_ones() {
    use ImportAction::{Abort, Create, Overwrite, Skip, Unchanged};
    for (policy, before, meanwhile, actions, content) in [
        (Abort, "mine", "mine", [Create, Abort, Skip], "mine"),
        (Abort, "", "theirs", [Create, Abort, Create], "theirs"),
        (Skip, "mine", "mine", [Create, Skip, Create], "mine"),
        (Skip, "", "theirs", [Create, Skip, Create], "theirs"),
        (Overwrite, "old", "theirs", [Create, Overwrite, Create], "mine"),
        (Overwrite, "mine", "mine", [Create, Unchanged, Create], "mine"),
    ] {
        let node = racing(before, meanwhile);
        let caller = Caller::anonymous(([127, 0, 0, 1], 1).into(), Protocol::NacosHttp);
        let client = ConfigClient { caller, rights: Rights::all_configs() };
        let entries = ["first", "a", "last"].map(|data_id| {
            let key = record::key("", "", data_id).expect("a key");
            Arc::new(ConfigRecord::new(&key, "mine".into()).to_entry(1).expect("an entry"))
        });

        let editor = ClientEditor::new(node.clone(), client);
        let result = run_ready(editor.import(entries.into(), policy));

        let (port, case) = (TestPort::of(&node, META), format!("{policy:?} {before} {meanwhile}"));
        assert_eq!(result.expect("no refusal"), actions, "{case}");
        assert_eq!(port.get("/api/config?dataId=a").json()["content"], content, "{case}");
        assert_eq!(
            port.get("/api/config?dataId=last").status == 200,
            actions[2] == Create,
            "{case}"
        );
    }
}
