//! The operator's changes of the config entry, and what each application should then have.
//!
//! Each content is a number that exceeds all earlier ones. The steps are chosen so that no application
//! is ever meant to go back to a lower one, as it would if a promotion were not atomic.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::config_store::{key_of, put_command, remove_command};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::config_store::{
    BETA, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigStore, DraftChange,
    GrayChange, GrayClient, GrayRule, HistoryCursor, PERCENTAGE, Percent, Review,
};
use rollcall_protocol::nacos::config_store::{ConfigName, ConfigPublish};

use super::SDKS;
use crate::world::scenario::Scenario;

const TAG: &str = "canary";
const AUTHOR: &str = "author";

/// The steps that a world repeats.
const BETA_STEPS: [Step; 5] =
    [Step::Publish, Step::StartBeta, Step::StartTag, Step::Widen, Step::PromoteBeta];
/// The same in a world with drafts.
const DRAFT_STEPS: [Step; 8] = [
    Step::Publish,
    Step::Propose,
    Step::ApproveForPercentage,
    Step::RaiseAndReject,
    Step::StartTag,
    Step::PromotePercentage,
    Step::StartPercentage,
    Step::Approve,
];

#[derive(Clone, Copy)]
enum Step {
    /// Publishes for all, and then stops the gray versions.
    Publish,
    StartBeta,
    StartTag,
    Widen,
    PromoteBeta,
    Propose,
    /// Also proposes the draft that the next step rejects.
    ApproveForPercentage,
    RaiseAndReject,
    PromotePercentage,
    StartPercentage,
    /// Like `Publish`, through a draft.
    Approve,
}

/// A model of the releases that does not use the store's choice of a version.
#[derive(Default)]
pub(super) struct Releases {
    step_count: usize,
    ordinary: u64,
    beta: Option<u64>,
    tagged: Option<u64>,
    percentage: Option<u64>,
    /// The content that was proposed last.
    draft: u64,
    /// The applications that may see each content that has never been published for all.
    audiences: BTreeMap<u64, BTreeSet<usize>>,
}

#[derive(Clone, Copy)]
struct ContentWrite {
    content: u64,
    now_ms: u64,
}

impl ContentWrite {
    fn publish(self, beta_addresses: String, tag: &str) -> MetaCommand {
        let (content, gray_tag) = (self.content.to_string(), tag.to_owned());
        let publish = ConfigPublish { content, beta_addresses, gray_tag, ..Default::default() };
        MetaCommand::Config(put_command(config_key(), publish, self.now_ms).expect("a valid entry"))
    }

    fn entry(self) -> ConfigEntry {
        let content = self.content.to_string().into();
        ConfigEntry::new(config_key(), content, Default::default(), self.now_ms).expect("an entry")
    }
}

fn put(entry: ConfigEntry) -> MetaCommand {
    MetaCommand::Config(ConfigCommand::Put { entry: entry.into(), expected: ConfigCondition::Any })
}

fn change_gray(name: &str, change: GrayChange) -> MetaCommand {
    let (key, name, expected) = (config_key(), name.into(), ConfigCondition::Any);
    MetaCommand::Config(ConfigCommand::Gray { key, name, expected, change })
}

fn review(change: DraftChange) -> MetaCommand {
    let (key, author, expected) = (config_key(), AUTHOR.into(), ConfigCondition::Any);
    MetaCommand::Config(ConfigCommand::Draft { key, author, expected, change: Box::new(change) })
}

fn verdict() -> Review {
    Review { reviewer: "reviewer".into(), comment: "checked".into() }
}

pub(super) fn config_name() -> ConfigName {
    ConfigName { data_id: "app".to_owned(), group: "G".to_owned(), tenant: String::new() }
}

pub(in crate::world) fn config_key() -> ConfigKey {
    key_of(&config_name()).expect("a valid name")
}

fn has_tag(app: usize) -> bool {
    app.is_multiple_of(3)
}

fn address(app: usize) -> String {
    format!("10.9.0.{app}")
}

pub(super) fn gray_client(app: usize) -> GrayClient {
    GrayClient::new([127, 0, 0, 1].into(), &address(app), if has_tag(app) { TAG } else { "" })
}

/// The content that an application reads, and its MD5.
pub(super) fn config_of(store: &ConfigStore, app: usize) -> (u64, String) {
    let entry = gray_client(app).choose(store.versions(&config_key()));
    entry
        .map(|it| (it.content().parse().expect("a number"), it.md5().to_owned()))
        .unwrap_or_default()
}

fn apps(is_selected: impl Fn(usize) -> bool) -> BTreeSet<usize> {
    (0..SDKS.len()).filter(|&it| is_selected(it)).collect()
}

fn addresses(apps: &BTreeSet<usize>) -> String {
    apps.iter().map(|&it| address(it)).collect::<Vec<_>>().join(",")
}

impl Releases {
    /// The meta nodes have lost data, so the next change sets everything.
    pub(super) fn restart(&mut self) {
        self.step_count = 0;
    }

    /// The commands of the next change, which may publish or propose `content`.
    pub(super) fn next_commands(
        &mut self,
        content: u64,
        scenario: &Scenario,
        now_ms: u64,
    ) -> Vec<MetaCommand> {
        let write = ContentWrite { content, now_ms };
        if !scenario.has_gray_releases {
            self.ordinary = content;
            return vec![write.publish(String::new(), "")];
        }
        let steps = if scenario.has_drafts { &DRAFT_STEPS[..] } else { &BETA_STEPS };
        let step = steps[self.step_count % steps.len()];
        self.step_count += 1;
        let mut commands = self.commands_of(step, write);
        if matches!(step, Step::Publish | Step::Approve) {
            // In another order, a listener could fall back on the older content of another gray version.
            let names = scenario.has_drafts.then_some(PERCENTAGE).into_iter().chain([TAG, BETA]);
            let stop = |name| remove_command(config_key(), name).expect("a name");
            commands.extend(names.map(stop).map(MetaCommand::Config));
            (self.beta, self.tagged, self.percentage) = (None, None, None);
        }
        commands
    }

    fn commands_of(&mut self, step: Step, write: ContentWrite) -> Vec<MetaCommand> {
        let (content, cursor) = (write.content, HistoryCursor { history: 1, last_id: 0 });
        let promotion = GrayChange::Promote { replaced: ConfigCondition::Any, at_ms: write.now_ms };
        match step {
            Step::Publish => {
                self.release_to_all(content);
                vec![write.publish(String::new(), "")]
            }
            Step::StartBeta => {
                self.beta = Some(content);
                let audience = self.audiences.entry(content).or_insert(apps(|it| it % 2 == 1));
                vec![MetaCommand::UseRecords(cursor), write.publish(addresses(audience), "")]
            }
            Step::StartTag => {
                self.tagged = Some(content);
                self.audiences.insert(content, apps(has_tag));
                vec![write.publish(String::new(), TAG)]
            }
            Step::Widen => {
                let added = apps(|it| it % 3 == 1);
                self.audiences.entry(self.beta.expect("a beta")).or_default().extend(&added);
                vec![change_gray(BETA, GrayChange::Widen { addresses: addresses(&added).into() })]
            }
            Step::PromoteBeta => {
                let beta = self.beta.take().expect("a beta");
                self.release_to_all(beta);
                vec![change_gray(BETA, promotion)]
            }
            Step::Propose => vec![MetaCommand::UseExtendedRecords(cursor), self.propose(write)],
            Step::ApproveForPercentage => {
                let rule = GrayRule::percentage(self.release_to_percentage(self.draft, 1));
                vec![self.approval(Some(rule), write), self.propose(write)]
            }
            Step::RaiseAndReject => {
                let raised = self.release_to_percentage(self.percentage.expect("a percentage"), 2);
                let rejection = review(DraftChange::Reject(verdict()));
                vec![change_gray(PERCENTAGE, GrayChange::Raise(raised)), rejection]
            }
            Step::PromotePercentage => {
                let promoted = self.percentage.take().expect("a percentage");
                self.release_to_all(promoted);
                vec![change_gray(PERCENTAGE, promotion)]
            }
            Step::StartPercentage => {
                let rule = GrayRule::percentage(self.release_to_percentage(content, 2));
                vec![put(write.entry().with_gray(Some(rule)))]
            }
            Step::Approve => {
                let commands = vec![self.propose(write), self.approval(None, write)];
                self.release_to_all(content);
                commands
            }
        }
    }

    fn release_to_all(&mut self, content: u64) {
        self.ordinary = content;
        self.audiences.remove(&content);
    }

    /// Returns the lowest percentage that selects `count` of the listeners without a tag. The audience
    /// only grows, so a listener that a raise deselects goes back.
    fn release_to_percentage(&mut self, content: u64, count: usize) -> Percent {
        let lowest = |app| Percent::selecting(&config_key(), &gray_client(app).address);
        let listeners = apps(|it| SDKS[it].is_grpc() && !has_tag(it));
        let mut percentages = Vec::from_iter(listeners.into_iter().map(lowest));
        percentages.sort();
        let percent = percentages[count - 1];
        self.percentage = Some(content);
        self.audiences.entry(content).or_default().extend(apps(|it| lowest(it) <= percent));
        percent
    }

    fn propose(&mut self, write: ContentWrite) -> MetaCommand {
        self.draft = write.content;
        self.audiences.insert(write.content, BTreeSet::new());
        put(write.entry().into_draft(AUTHOR, "", "").expect("a valid draft"))
    }

    fn approval(&self, rule: Option<GrayRule>, write: ContentWrite) -> MetaCommand {
        let replaced = ContentWrite { content: self.ordinary, ..write }.entry().md5().into();
        review(DraftChange::Approve { review: verdict(), replaced, rule, at_ms: write.now_ms })
    }

    /// Whether a content has been proposed, and not approved.
    pub(super) fn is_draft(&self, content: u64) -> bool {
        self.audiences.get(&content).is_some_and(BTreeSet::is_empty)
    }

    pub(super) fn is_for_percentage(&self, content: u64) -> bool {
        self.percentage == Some(content)
    }

    pub(super) fn is_meant_for(&self, app: usize, content: u64) -> bool {
        self.audiences.get(&content).is_none_or(|it| it.contains(&app))
    }

    /// The content that an application has once all changes have reached it.
    pub(super) fn expected(&self, app: usize) -> u64 {
        let mut gray = [self.beta, self.tagged, self.percentage].into_iter().flatten();
        gray.find(|&it| self.is_meant_for(app, it)).unwrap_or(self.ordinary)
    }
}
