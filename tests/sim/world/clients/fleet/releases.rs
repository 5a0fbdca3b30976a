//! The operator's changes of the config entry, and what each application should then have.
//!
//! Each content is a number that exceeds all earlier ones. The steps are chosen so that no application
//! is ever meant to go back to a lower one, as it would if a promotion were not atomic.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_core::gateway::config_store::{key_of, put_command, remove_command};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::config_store::{
    BETA, ConfigCommand, ConfigCondition, ConfigKey, ConfigStore, GrayChange, GrayClient,
    HistoryCursor,
};
use rollcall_protocol::nacos::config_store::{ConfigName, ConfigPublish};

use super::SDKS;

const TAG: &str = "canary";

#[derive(Clone, Copy, Default)]
enum Step {
    /// Publishes for all, and then stops the gray versions.
    #[default]
    Publish,
    StartBeta,
    StartTag,
    Widen,
    Promote,
}

/// A model of the releases that does not use the store's choice of a version.
#[derive(Default)]
pub(super) struct Releases {
    next: Step,
    ordinary: u64,
    beta: Option<u64>,
    tagged: Option<u64>,
    /// The applications that may see each content that has never been published for all.
    audiences: BTreeMap<u64, BTreeSet<usize>>,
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
        self.next = Step::Publish;
    }

    /// The commands of the next change, which may publish `content`.
    pub(super) fn next_commands(
        &mut self,
        content: u64,
        has_gray: bool,
        now_ms: u64,
    ) -> Vec<MetaCommand> {
        let publish = |beta_addresses, tag: &str| {
            let (content, gray_tag) = (content.to_string(), tag.to_owned());
            let publish = ConfigPublish { content, beta_addresses, gray_tag, ..Default::default() };
            MetaCommand::Config(put_command(config_key(), publish, now_ms).expect("a valid entry"))
        };
        let stop = |name| MetaCommand::Config(remove_command(config_key(), name).expect("a name"));
        let change_beta = |change| {
            let (key, name, expected) = (config_key(), BETA.into(), ConfigCondition::Any);
            vec![MetaCommand::Config(ConfigCommand::Gray { key, name, expected, change })]
        };
        match self.next {
            _ if !has_gray => {
                self.ordinary = content;
                vec![publish(String::new(), "")]
            }
            Step::Publish => {
                self.audiences.remove(&content);
                (self.next, self.ordinary) = (Step::StartBeta, content);
                (self.beta, self.tagged) = (None, None);
                vec![publish(String::new(), ""), stop(TAG), stop(BETA)]
            }
            Step::StartBeta => {
                (self.next, self.beta) = (Step::StartTag, Some(content));
                let audience = self.audiences.entry(content).or_insert(apps(|it| it % 2 == 1));
                let records = MetaCommand::UseRecords(HistoryCursor { history: 1, last_id: 0 });
                vec![records, publish(addresses(audience), "")]
            }
            Step::StartTag => {
                (self.next, self.tagged) = (Step::Widen, Some(content));
                self.audiences.insert(content, apps(has_tag));
                vec![publish(String::new(), TAG)]
            }
            Step::Widen => {
                self.next = Step::Promote;
                let added = apps(|it| it % 3 == 1);
                self.audiences.entry(self.beta.expect("a beta")).or_default().extend(&added);
                change_beta(GrayChange::Widen { addresses: addresses(&added).into() })
            }
            Step::Promote => {
                (self.next, self.ordinary) = (Step::Publish, self.beta.take().expect("a beta"));
                self.audiences.remove(&self.ordinary);
                change_beta(GrayChange::Promote { replaced: ConfigCondition::Any, at_ms: now_ms })
            }
        }
    }

    pub(super) fn is_meant_for(&self, app: usize, content: u64) -> bool {
        self.audiences.get(&content).is_none_or(|it| it.contains(&app))
    }

    /// The content that an application has once all changes have reached it.
    pub(super) fn expected(&self, app: usize) -> u64 {
        let mut gray = self.beta.into_iter().chain(self.tagged);
        gray.find(|&it| self.is_meant_for(app, it)).unwrap_or(self.ordinary)
    }
}
