//! The console's editor, when someone else changes the description of the entry meanwhile.

use std::sync::Arc;

use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_base::config::MaskedString;
use rollcall_cluster::link::Secret;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{AccessKey, AdminRole};
use rollcall_meta_core::config_store::{ConfigCommand, ConfigCondition};

use super::*;

const TOKEN: &str = "correct-horse-battery";
const EDITOR: &str = "/console/config/edit";

/// Stores the entry `a` with the content `old`.
fn describe(description: &str) -> MetaCommand {
    let mut record = ConfigRecord::new(&record::key("", "", "a").expect("a key"), "old".into());
    record.description = Some(description.to_owned());
    let entry = Arc::new(record.to_entry(1).expect("an entry"));
    MetaCommand::Config(ConfigCommand::Put { entry, expected: ConfigCondition::Any })
}

/// An open editor of the entry `a`, whose description someone else has then changed to `theirs`.
struct Edit {
    reader: TestPort,
    writer: TestPort,
    /// The hidden fields of the form.
    hidden: String,
}

impl Edit {
    /// A node that `is_behind` has not applied their change yet.
    fn begin(is_behind: bool) -> Self {
        let node = empty();
        let root = Secret::new(b"what only the nodes know").expect("long enough");
        let mut key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, 1);
        key.read_config.push("a".into());
        key.write_config.push("a".into());
        let writer = format!("writer:{}", key.secret(&root, "writer"));
        let data_info_id = AccessKey::id("writer");
        node.apply(MetaCommand::Put { data_info_id, version: 1, value: key.value() })
            .expect("room");
        node.apply(describe("first")).expect("room");
        let token = Some(MaskedString::new(TOKEN.to_owned()));
        let access = AccessPolicy { token, root_secret: Some(root), ..AccessPolicy::default() };
        let admin = AdminServer::new(node.clone(), access);
        let [reader, writer] = [TOKEN, &writer].map(|secret| {
            // A refusal shows a comparison, which runs on another thread.
            TestPort { admin: Rc::clone(&admin), has_executor: true, ..TestPort::of(&node, META) }
                .with("authorization", &format!("Bearer {secret}"))
                .with("content-type", "application/x-www-form-urlencoded")
        });
        let hidden = hidden_fields(&reader);
        if is_behind {
            node.cluster.replace(Some(fake::two_nodes()));
            node.unapplied.borrow_mut().push(describe("theirs"));
        } else {
            node.apply(describe("theirs")).expect("room");
        }
        Self { reader, writer, hidden }
    }

    /// Submits the form with the content `new`.
    fn save(&self, description: &str) -> TestResponse {
        let fields = format!("dataId=a&type=text&app=&tags=&description={description}&content=new");
        self.writer.post(EDITOR, &(fields + &self.hidden))
    }

    /// The content and the description.
    fn stored(&self) -> [Value; 2] {
        let mut entry = self.reader.get("/api/config?dataId=a").json();
        ["content", "description"].map(|name| entry[name].take())
    }
}

fn hidden_fields(port: &TestPort) -> String {
    let page = port.get(&format!("{EDITOR}?dataId=a")).body;
    let field = |name| {
        let (_, rest) = page.split_once(&format!(r#"name="{name}" value=""#)).expect("a field");
        format!("&{name}={}", rest.split_once('"').expect("a closing quote").0)
    };
    ["md5", "base"].map(field).concat()
}

#[test]
fn saving_keeps_the_new_description_of_another_editor() {
    for is_behind in [false, true] {
        let edit = Edit::begin(is_behind);

        let saved = edit.save("first");

        assert_eq!(saved.status, StatusCode::SEE_OTHER, "{}", saved.body);
        assert_eq!(edit.stored(), ["new", "theirs"]);
    }
}

#[test]
fn two_edits_of_the_description_conflict() {
    for is_behind in [false, true] {
        let mut edit = Edit::begin(is_behind);

        let refused = edit.save("mine");

        assert_eq!(refused.status, StatusCode::CONFLICT, "{}", refused.body);
        assert!(refused.body.contains("someone else has changed the description"));
        assert!(refused.body.contains("\nmine</textarea>"), "{}", refused.body);
        assert_eq!(edit.stored(), ["old", "theirs"]);

        edit.hidden = hidden_fields(&edit.reader);
        assert_eq!(edit.save("mine").status, StatusCode::SEE_OTHER);
        assert_eq!(edit.stored(), ["new", "mine"]);
    }
}
