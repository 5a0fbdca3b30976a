//! Gray releases for operators: which listeners get which version, and the changes of a gray version.

use std::sync::Arc;
use std::time::Duration;

use rollcall_base::admin_api::config_store::{GrayStatus, GraySummary};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::config_store::{
    BETA, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, GrayChange, GrayRule, PERCENTAGE,
    Percent, VersionQuery, VersionSummary, address_list,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::listeners::GrayListeners;
use rollcall_protocol::model::names::Name;

use super::{
    ConfigEditor, ConfigNode, ScopedConfigs, condition, find, find_version, invalid, read,
};
use crate::operations::settings;

/// How long to wait after a change before counting listeners. The change ends the long polls that it
/// affects, and their clients are not listeners until they have read it and poll again.
pub const REPOLL_WAIT: Duration = Duration::from_millis(500);
/// The number of addresses that a warning names.
const NAMED_ADDRESSES_MAX: usize = 5;

/// What a promotion may replace.
pub enum Replaces {
    /// The ordinary content that the gray version is based on.
    Unchanged,
    /// The ordinary version that meets this condition.
    Only(ConfigCondition),
}

/// Whether a promotion would undo a change of the ordinary content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PromotionRisk {
    /// The ordinary content is the base.
    Safe,
    /// No base is recorded, but the ordinary content is the same as when the gray version arrived.
    Unlikely,
    /// Neither a base nor the history tells.
    Unknown,
    /// The ordinary content has been changed or deleted.
    Outdated,
}

/// Asks all nodes for the listeners of an entry, which must have a version.
pub async fn status_of(configs: &ScopedConfigs, key: &ConfigKey) -> Result<GrayStatus, ApiError> {
    let node = &*configs.node;
    configs.check_list(key)?;
    if read(node, |it| it.versions(key).next().cloned())?.is_none() {
        find(node, key)?;
    }
    let found = configs.listeners(key).await?;
    let (counted, is_complete) = (&found.list.gray, found.unanswered.is_empty());
    let store = node.configs().clone();
    let summary = |gray: &ConfigEntry, rule: &GrayRule, outdated: Option<Message>| {
        let listeners = counted.counts.get(rule.name()).copied().unwrap_or_default();
        let unmatched = unmatched_warning(rule, listeners, counted).filter(|_| is_complete);
        GraySummary {
            name: rule.name().to_owned(),
            rule: rule.expression().to_owned(),
            bytes: gray.content().len(),
            modified_ms: gray.modified_ms(),
            listeners,
            warnings: unmatched.into_iter().chain(outdated).collect(),
        }
    };
    let mut versions = Vec::new();
    for gray in store.gray_versions(key) {
        let outdated = outdated_warning(configs, gray, store.get(key).map(Arc::as_ref)).await;
        versions.extend(gray.gray().map(|rule| summary(gray, rule, outdated)));
    }
    Ok(GrayStatus {
        versions,
        ordinary_listeners: found.list.count.saturating_sub(counted.counts.values().sum()),
        unanswered: found.unanswered,
    })
}

fn unmatched_warning(
    rule: &GrayRule,
    listeners: usize,
    counted: &GrayListeners,
) -> Option<Message> {
    if let Some(tag) = rule.selected_tag() {
        return (listeners == 0).then(|| message!("gray_tag_unused", "no listener gets the version for the tag {tag}: none has that tag, or the beta takes precedence", tag));
    }
    if let Some(percent) = rule.percent() {
        return (listeners == 0).then(|| message!("gray_percentage_unused", "no listener gets the version for {percent} of the clients: none is among them, or another gray version takes precedence", percent));
    }
    let addresses = rule.addresses().iter().map(ToString::to_string);
    let idle: Vec<_> = addresses.filter(|it| !counted.beta_addresses.contains(&**it)).collect();
    let named: Vec<_> = idle.iter().take(NAMED_ADDRESSES_MAX).map(|it| format!("{it:?}")).collect();
    let addresses = and_more(named.join(", "), idle.len() - named.len());
    let why = message!("gray_address_unused", "no listener has the address {addresses}", addresses);
    match listeners {
        0 => Some(message!("gray_beta_unused", "the beta matches nobody: {why}", why)),
        _ => (!idle.is_empty()).then_some(why),
    }
}

impl PromotionRisk {
    async fn of(node: &dyn ConfigNode, gray: &ConfigEntry, ordinary: Option<&ConfigEntry>) -> Self {
        if let Some(is_outdated) = gray.is_outdated(ordinary) {
            return if is_outdated { Self::Outdated } else { Self::Safe };
        }
        let (key, limit) = (Some(gray.key().clone()), limits::CONFIG_VERSIONS_PAGE_MAX);
        let page = node.config_versions(VersionQuery { key, limit, ..VersionQuery::default() });
        Self::from_history(&page.await.unwrap_or_default().versions, gray, ordinary)
    }

    /// For a gray version from release 0.6.0 or from Nacos, which record no base. The newest version is first.
    fn from_history(
        versions: &[VersionSummary],
        gray: &ConfigEntry,
        ordinary: Option<&ConfigEntry>,
    ) -> Self {
        let is_start =
            |it: &VersionSummary| it.gray_name.as_str() == gray.gray_name() && it.before.is_none();
        let Some(start) = versions.iter().position(is_start) else {
            return Self::Unknown;
        };
        if let Some(change) = versions[..start].iter().rfind(|it| it.gray_name.is_empty()) {
            let base = change.before.as_ref().map(|it| it.md5.as_str());
            let is_same = base == ordinary.map(ConfigEntry::md5);
            return if is_same { Self::Unlikely } else { Self::Outdated };
        }
        // Times that contradict the history show that it lacks a change, such as one before a backup.
        let started_ms = gray.created_ms().min(gray.modified_ms());
        let lacks_change = ordinary.is_some_and(|it| it.modified_ms() > started_ms);
        if lacks_change { Self::Unknown } else { Self::Unlikely }
    }

    fn warning(self, name: &str, ordinary: Option<&ConfigEntry>) -> Option<Message> {
        let change = change_of(ordinary);
        match self {
            Self::Safe => None,
            Self::Unlikely | Self::Unknown => Some(message!(
                "gray_base_unknown",
                "the content that the gray version {name} is based on is unknown, so its promotion can undo a change of the ordinary content",
                name
            )),
            Self::Outdated => Some(message!(
                "gray_outdated",
                "the ordinary version has {change} since the gray version {name} was published, and a promotion replaces its content",
                change,
                name
            )),
        }
    }
}

/// A warning if a promotion would or might undo a change of the ordinary version.
pub async fn outdated_warning(
    configs: &ScopedConfigs,
    gray: &ConfigEntry,
    ordinary: Option<&ConfigEntry>,
) -> Option<Message> {
    PromotionRisk::of(&*configs.node, gray, ordinary).await.warning(gray.gray_name(), ordinary)
}

/// The name in the parameter `gray`, if there is one.
pub fn name_in(params: &Params) -> Result<Option<Name>, ApiError> {
    let name = params.raw("gray").map(GrayRule::name_of).transpose();
    name.map_err(|error| ApiError::Parameter {
        name: "gray",
        why: message!(
            "parameter_gray_name",
            "must be beta, tag_TAG or {percentage}: {error}",
            percentage = PERCENTAGE,
            error
        ),
    })
}

/// The name in the required parameter `gray`.
pub fn required_name_in(params: &Params) -> Result<Name, ApiError> {
    name_in(params)?.ok_or_else(|| ApiError::missing("gray"))
}

pub(super) fn no_such_gray(key: &ConfigKey, name: &str) -> ApiError {
    let why = message!(
        "no_gray",
        "no gray version {name} of {key}; see `rollcall config gray status`",
        name,
        key
    );
    ApiError::NoSuchItem { why }
}

impl Replaces {
    /// The condition in the parameters `replacesMd5`, which is empty for no entry, and `force`.
    pub fn from_params(params: &Params) -> Result<Self, ApiError> {
        Ok(match params.raw("replacesMd5") {
            Some("") => Self::Only(ConfigCondition::Absent),
            Some(md5) => Self::Only(condition(Some(md5), false)?),
            None if params.boolean("force")? == Some(true) => Self::Only(ConfigCondition::Any),
            None => Self::Unchanged,
        })
    }
}

impl ConfigEditor<'_> {
    /// Removes a gray version, which must have the MD5 if one is given.
    pub async fn stop_gray(
        &self,
        key: &ConfigKey,
        name: &str,
        md5: Option<&str>,
    ) -> Result<(), ApiError> {
        self.configs.check_write(key)?;
        self.check_condition(key, &condition(md5, false)?)?;
        match self.change_gray(key, name, md5, GrayChange::Stop).await? {
            0 => Err(no_such_gray(key, name)),
            _ => Ok(()),
        }
    }

    /// Adds addresses to the beta, and returns whether any was new.
    pub async fn widen_beta(&self, key: &ConfigKey, addresses: &str) -> Result<bool, ApiError> {
        self.configs.check_write(key)?;
        let addresses = address_list(addresses).map_err(invalid)?.into();
        let changed = self.change_gray(key, BETA, None, GrayChange::Widen { addresses }).await?;
        if changed == 0 {
            find_version(self.node, key, BETA)?;
        }
        Ok(changed > 0)
    }

    /// Raises the percentage of a gray release, and returns whether it was lower.
    pub async fn raise_percent(&self, key: &ConfigKey, percent: Percent) -> Result<bool, ApiError> {
        self.configs.check_write(key)?;
        let changed = self.change_gray(key, PERCENTAGE, None, GrayChange::Raise(percent)).await?;
        if changed == 0 {
            find_version(self.node, key, PERCENTAGE)?;
        }
        Ok(changed > 0)
    }

    /// Makes the content of a gray version the ordinary content, and removes the gray version, in one write.
    /// Returns the warnings.
    pub async fn promote_gray(
        &self,
        key: &ConfigKey,
        name: &str,
        md5: Option<&str>,
        replaces: Replaces,
    ) -> Result<Vec<Message>, ApiError> {
        self.configs.check_write(key)?;
        self.check_condition(key, &condition(md5, false)?)?;
        if let Replaces::Only(replaced) = &replaces {
            self.check_condition(key, replaced)?;
        }
        settings::require_current(self.node).await?;
        let (gray, ordinary) = (find_version(self.node, key, name)?, find(self.node, key).ok());
        let ordinary = ordinary.as_deref();
        let risk = PromotionRisk::of(self.node, &gray, ordinary).await;
        let (replaced, doubt) = match (replaces, risk.warning(name, ordinary)) {
            (Replaces::Only(condition), _) => (condition, None),
            (Replaces::Unchanged, Some(why)) if risk != PromotionRisk::Unlikely => {
                let why = message!(
                    "gray_needs_force",
                    "{why}; compare them, and pass --force (force=true over HTTP)",
                    why
                );
                return Err(ApiError::Conflict { why });
            }
            (Replaces::Unchanged, doubt) => {
                (condition(ordinary.map(ConfigEntry::md5), ordinary.is_none())?, doubt)
            }
        };
        let change = GrayChange::Promote { replaced, at_ms: self.node.wall_ms() };
        self.change_gray(key, name, md5.or(Some(gray.md5())), change).await?;
        let missed = self.configs.missed_clients(&gray.promoted(None, 0));
        Ok(doubt.into_iter().chain(missed).collect())
    }

    async fn change_gray(
        &self,
        key: &ConfigKey,
        name: &str,
        md5: Option<&str>,
        change: GrayChange,
    ) -> Result<usize, ApiError> {
        let conflict = message!(
            "gray_conflict",
            "config entry {key} or its gray version {name} was changed or deleted: its content does not have the expected MD5",
            key,
            name
        );
        let expected = condition(md5, false)?;
        let command = ConfigCommand::Gray { key: key.clone(), name: name.into(), expected, change };
        self.commit(self.write(command), &conflict).await
    }
}

fn and_more(named: String, count: usize) -> Message {
    match count {
        0 => named.into_message(),
        _ => message!("and_more", "{named} and {count} more", named, count),
    }
}

/// What has happened to an ordinary version that is not as it was.
pub(super) fn change_of(ordinary: Option<&ConfigEntry>) -> Message {
    match ordinary {
        Some(_) => message!("ordinary_changed", "changed"),
        None => message!("ordinary_deleted", "been deleted"),
    }
}
