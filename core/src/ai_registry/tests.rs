//! Tests of releases that interleave, and of what a name's permission opens.

use rollcall_meta_core::auth::{AccessKey, AdminRole, NacosPermission};
use rollcall_meta_core::config_store::{ConfigCommand, ConfigCondition, GrayClient};
use rollcall_meta_core::{MetaCommand, MetaState, UnfilteredConfigs};
use rollcall_protocol::model::names::mix;
use serde_json::json;

use super::*;
use crate::access::tests::{caller, guard};
use crate::limits;

struct World {
    state: MetaState,
    rights: Rights,
    now_ms: u64,
}

fn object(value: Value) -> Object {
    serde_json::from_value(value).expect("an object")
}

/// The description and the tool both have the mark.
fn server(name: &str, version: &str, mark: &str, mode: ReleaseMode) -> Release {
    let server = json!({"name": name, "description": mark, "versionDetail": {"version": version}});
    let tools = Some(object(json!({"tools": [{"name": mark}], "toolsMeta": null})));
    let parts = ServerParts { server: object(server), tools, resources: None, endpoint: None };
    parts.release("public", mode, None).expect("a valid server").0
}

fn agent(name: &str, version: &str, is_latest: bool) -> Release {
    Release::of_agent(object(json!({"name": name, "version": version})), "", is_latest)
        .expect("a valid card")
}

impl World {
    fn new() -> Self {
        Self { state: MetaState::default(), rights: Rights::all_configs(), now_ms: 1 }
    }

    fn view(&self) -> AiView<'_> {
        AiView::new(self.state.configs(), "public", &self.rights, "app")
    }

    fn commit(&mut self, command: ConfigCommand) -> bool {
        self.state.apply(MetaCommand::Config(command)).is_ok()
    }

    fn plan(&self, release: &Release) -> Result<ReleaseStep, AiError> {
        release.next(&self.view(), self.now_ms, "today")
    }

    /// Returns the id if the release has ended.
    fn take(&mut self, step: ReleaseStep) -> Option<String> {
        match step {
            ReleaseStep::Store(command) => assert!(self.commit(command)),
            ReleaseStep::Wait => self.now_ms += 10,
            ReleaseStep::List(command, id) => return self.commit(command).then_some(id),
            ReleaseStep::Done(id) => return Some(id),
        }
        None
    }

    fn release(&mut self, release: &Release) -> Result<String, AiError> {
        loop {
            if let Some(id) = self.take(self.plan(release)?) {
                return Ok(id);
            }
        }
    }

    fn detail(&self, name: &str, version: &str) -> Result<Value, AiError> {
        let json = self.view().server(name, "", version)?.encode(&[])?;
        Ok(serde_json::from_str(&json).expect("JSON"))
    }

    fn grant(&mut self, resource: &str) {
        let patterns = NacosPermission::new(resource, "rw", true).expect("a permission").patterns;
        let key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, 1);
        let guard = guard(&[("app", key.with_config(patterns.read_config, patterns.write_config))]);
        self.rights = guard.config_rights(&guard.config_grant(&caller("app", 1))).to_shared();
    }

    fn write_prompt(&mut self, data_id: &str, content: Value) {
        let entry = NewEntry {
            group: "nacos-ai-prompt",
            data_id: data_id.into(),
            content: &object(content),
            tags: String::new(),
        };
        let entry = entry.build("public", "", 1).expect("an entry");
        assert!(self.commit(ConfigCommand::Put { entry, expected: ConfigCondition::Any }));
    }

    fn prompt(&self, [key, version, label, md5]: [&str; 4]) -> Result<Value, AiError> {
        let client = &GrayClient::new([10, 0, 0, 1].into(), "", "");
        let json = self.view().prompt(PromptQuery { key, version, label, md5, client })?;
        Ok(serde_json::from_str(&json).expect("JSON"))
    }
}

#[test]
fn each_version_has_one_winner_whose_release_is_seen_whole_in_any_interleaving() {
    for seed in 0..200 {
        let (mut world, mut winners) = (World::new(), Vec::new());
        let racers = [("1", "a"), ("1", "b"), ("1", "b"), ("2", "c"), ("2", "d")];
        let mut racers = Vec::from_iter(
            racers.map(|it| (it, server("weather", it.0, it.1, ReleaseMode::Add), None)),
        );
        for turn in (0..).map(|it| mix(seed << 32 | it) as usize) {
            let Some(index) = turn.checked_rem(racers.len()) else { break };
            let (_, release, planned) = &mut racers[index];
            // Other racers can act between a plan and its commit.
            match planned.take().map(|it| world.take(it)) {
                Some(Some(id)) => winners.push((racers.remove(index).0, id)),
                Some(None) => {}
                None => match world.plan(release) {
                    Ok(step) => *planned = Some(step),
                    Err(AiError::Exists(_)) => drop(racers.remove(index)),
                    Err(error) => panic!("seed {seed}: {error}"),
                },
            }
            for seen in ["1", "2"].into_iter().filter_map(|it| world.detail("weather", it).ok()) {
                assert_eq!(
                    seen["description"], seen["toolSpec"]["tools"][0]["name"],
                    "seed {seed}"
                );
            }
        }
        winners.sort();
        assert_eq!(Vec::from_iter(winners.iter().map(|it| it.0.0)), ["1", "2"], "seed {seed}");
        for ((version, mark), id) in winners {
            let seen = world.detail("weather", version).expect("a version");
            assert_eq!([&seen["description"], &seen["id"]], [mark, &id], "seed {seed}");
        }
    }
}

#[test]
fn the_entries_of_an_abandoned_release_are_invisible_and_give_way() {
    let mut world = World::new();
    world.take(world.plan(&server("weather", "1", "lost", ReleaseMode::Add)).expect("a step"));
    assert!(matches!(world.detail("weather", "1"), Err(AiError::NoItem(_))));

    world.release(&server("weather", "1", "next", ReleaseMode::Add)).expect("a release");

    assert!(world.now_ms >= limits::AI_RELEASE_ABANDONED_MS);
    assert_eq!(
        world.detail("weather", "").expect("a version")["toolSpec"],
        json!({"tools": [{"name": "next"}]})
    );
}

#[test]
fn removing_the_latest_version_keeps_the_others() {
    let mut world = World::new();
    for version in ["1", "2"] {
        world.release(&server("weather", version, version, ReleaseMode::Add)).expect("a release");
    }
    assert_eq!(world.detail("weather", "").expect("a version")["version"], "1");

    let removal = world.view().server_removal("weather", "", "1", 1).expect("a version");

    assert!(world.commit(removal.unlist) && removal.entries.len() == 2);
    let all = json!([{"version": "2", "release_date": "today", "is_latest": true}]);
    assert_eq!(world.detail("weather", "").expect("a version")["allVersions"], all);
    let (_, listed) = world.view().indexes(AiKind::Server, |_| true, 0..9);
    assert_eq!(listed[0].list_item()["description"], "2");
}

#[test]
fn the_permission_for_one_name_reaches_no_entry_of_another() {
    let mut world = World::new();
    let id = world.release(&server("payroll", "1", "secret", ReleaseMode::Add)).expect("a release");
    world.release(&agent("a-b", "1", true)).expect("a release");
    world.write_prompt("a.b.json", json!({"template": "secret"}));
    world.grant("public:*:ai/a");
    world.now_ms += limits::AI_RELEASE_ABANDONED_MS;

    assert!(
        matches!(world.detail("payroll", ""), Err(AiError::Refused(it)) if it.kind == RefusalKind::Denied)
    );
    assert!(matches!(world.view().server("a", &id, ""), Err(AiError::NoItem(_))));
    assert_eq!(world.view().indexes(AiKind::Server, |_| true, 0..9).0, 0);
    for mode in [ReleaseMode::Create, ReleaseMode::Add, ReleaseMode::Replace] {
        let server = object(json!({"name": "a", "id": id, "version": "1"}));
        let parts = ServerParts { server, tools: None, resources: None, endpoint: None };
        assert!(matches!(
            world.release(&parts.release("public", mode, None).expect("valid").0),
            Err(AiError::Refused(_))
        ));
    }
    assert!(matches!(world.release(&agent("a", "b-1", true)), Err(AiError::Refused(_))));
    assert!(matches!(world.prompt(["a", "b", "", ""]), Err(AiError::NoItem(_))));
    assert_eq!(world.release(&agent("a", "1", true)), Ok("a".to_owned()));
    world.grant("public:*:config/a*");
    assert!(matches!(world.detail("payroll", ""), Err(AiError::Refused(_))));
}

#[test]
fn an_agent_has_the_entries_and_the_service_that_nacos_gives_it() {
    let mut world = World::new();
    for (version, is_latest) in [("1", false), ("2", true), ("3", false)] {
        assert_eq!(
            world.release(&agent("my agent_1", version, is_latest)),
            Ok("____:my_032agent_095_049".into())
        );
    }

    let card = world.view().agent("my agent_1", "", "").expect("a card");

    let service = card.service.clone().expect("a service").id();
    assert_eq!(
        (service.data_id(), service.group()),
        ("____:my_032agent_095_049::2", "agent-endpoints")
    );
    for resource in ["public:*:ai/my agent_1", "public:DEFAULT_GROUP:ai/my*", "public:*:ai/*"] {
        let patterns = NacosPermission::new(resource, "w", true).expect("a permission").patterns;
        assert!(patterns.publish.iter().any(|it| it.covers(&service)), "{resource}");
    }
    assert!(world.view().agent("my agent_1", "", "URL").expect("a card").service.is_none());
}

#[test]
fn a_prompt_is_selected_by_version_or_label_and_is_not_sent_twice() {
    let mut world = World::new();
    world.write_prompt("hi.json", json!({"version": "2", "template": "two"}));
    world.write_prompt("hi.1.json", json!({"template": "one"}));
    world.write_prompt("hi.label-version-mapping.json", json!({"labels": {"stable": "1"}}));
    let template = |version, label| {
        world.prompt(["hi", version, label, ""]).ok().map(|it| it["template"].clone())
    };

    for (version, label, expected) in [
        ("", "", "two"),
        ("2", "", "two"),
        ("", "latest", "two"),
        ("1", "", "one"),
        ("", "stable", "one"),
    ] {
        assert_eq!(template(version, label), Some(expected.into()), "{version} {label}");
    }
    assert_eq!([template("3", ""), template("", "beta")], [None, None]);
    let latest = world.prompt(["hi", "", "", ""]).expect("a prompt");
    assert_eq!(
        world.prompt(["hi", "", "", latest["md5"].as_str().expect("an MD5")]),
        Err(AiError::Unchanged)
    );
    world.write_prompt("hi.json", json!({"tempalte": "typo"}));
    assert!(
        matches!(world.prompt(["hi", "", "", ""]), Err(AiError::Refused(it)) if it.message.contains("hi.json"))
    );
}
