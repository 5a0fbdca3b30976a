//! Gray releases for operators: which listeners get which version, and the changes of a gray version.

use std::sync::Arc;
use std::time::Duration;

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::meta::config_store::{
    BETA, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, GrayChange, GrayRule,
    KeptAttributes,
};
use rollcall_core::model::listeners::GrayListeners;
use rollcall_core::model::names::Name;
use serde::{Deserialize, Serialize};

use super::{
    CHANGED, ConfigEditor, condition, find, find_version, invalid, may_be_stale, warnings,
};
use crate::node::AdminNode;
use crate::settings;
use crate::survey::listeners::cluster_listeners;

pub use rollcall_core::meta::config_store::address_list;

/// How the error for a gray version that does not exist begins.
pub const NO_SUCH_GRAY: &str = "no gray version";
/// How long to wait after a change before counting listeners. The change ends the long polls that it
/// affects, and their clients are not listeners until they have read it and poll again.
pub const REPOLL_WAIT: Duration = Duration::from_millis(500);
/// The number of addresses that a warning names.
const NAMED_ADDRESSES_MAX: usize = 5;

/// The gray versions of an entry, and their listeners on all nodes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GrayStatus {
    /// In their order of precedence.
    pub versions: Vec<GraySummary>,
    /// The number of listeners that match no rule.
    pub ordinary_listeners: usize,
    /// The nodes that did not respond, and whose listeners are not counted.
    pub unanswered: Vec<Name>,
}

/// One gray version, without its content.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GraySummary {
    /// `beta` or `tag_T`.
    pub name: String,
    /// The addresses of a beta, or the tag.
    pub rule: String,
    /// The size of the content.
    pub bytes: usize,
    /// When it was last published, in Unix milliseconds.
    pub modified_ms: u64,
    /// The number of listeners that get it.
    pub listeners: usize,
    /// What an operator should check.
    pub warnings: Vec<String>,
}

/// What a promotion may replace.
pub(crate) enum Replaces {
    /// The ordinary content that the gray version is based on.
    Unchanged,
    /// The ordinary version that meets this condition.
    Only(ConfigCondition),
}

impl GrayStatus {
    /// Asks all nodes for the listeners of an entry. It checks no permission.
    pub(crate) async fn of(node: &dyn AdminNode, key: &ConfigKey) -> Self {
        let found = cluster_listeners(node, key).await;
        let (counted, is_complete) = (&found.list.gray, found.unanswered.is_empty());
        let store = node.meta().configs().clone();
        let summary = |gray: &ConfigEntry, rule: &GrayRule| {
            let listeners = counted.counts.get(rule.name()).copied().unwrap_or_default();
            let unmatched = unmatched_warning(rule, listeners, counted).filter(|_| is_complete);
            let outdated = outdated_warning(gray, store.get(key).map(Arc::as_ref));
            GraySummary {
                name: rule.name().to_owned(),
                rule: expression(rule).to_owned(),
                bytes: gray.content().len(),
                modified_ms: gray.modified_ms(),
                listeners,
                warnings: unmatched.into_iter().chain(outdated).collect(),
            }
        };
        let versions = store.gray_versions(key).filter_map(|it| Some(summary(it, it.gray()?)));
        Self {
            versions: versions.collect(),
            ordinary_listeners: found.list.count.saturating_sub(counted.counts.values().sum()),
            unanswered: found.unanswered,
        }
    }
}

/// The addresses of a beta, or the tag.
pub(crate) fn expression(rule: &GrayRule) -> &str {
    rule.beta_addresses().or(rule.selected_tag()).unwrap_or_default()
}

fn unmatched_warning(rule: &GrayRule, listeners: usize, counted: &GrayListeners) -> Option<String> {
    if let Some(tag) = rule.selected_tag() {
        return (listeners == 0).then(|| format!(
            "no listener gets the version for the tag {tag}: none has that tag, or the beta takes precedence"
        ));
    }
    let addresses = rule.addresses().iter().map(ToString::to_string);
    let idle: Vec<_> = addresses.filter(|it| !counted.beta_addresses.contains(&**it)).collect();
    let named: Vec<_> = idle.iter().take(NAMED_ADDRESSES_MAX).map(|it| format!("{it:?}")).collect();
    let more = match idle.len() - named.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let scope = if listeners == 0 { "the beta matches nobody: " } else { "" };
    (listeners == 0 || !idle.is_empty())
        .then(|| format!("{scope}no listener has the address {}{more}", named.join(", ")))
}

/// Whether a promotion must be forced. A gray version from release 0.6.0 or from Nacos has no base.
/// Its time can then show a later change, but never rule one out.
fn is_outdated(gray: &ConfigEntry, ordinary: Option<&ConfigEntry>) -> bool {
    let started_ms = gray.created_ms().min(gray.modified_ms());
    let is_later = ordinary.is_some_and(|it| it.modified_ms() > started_ms);
    gray.is_outdated(ordinary).unwrap_or(is_later)
}

/// A warning if a promotion would or might undo a change of the ordinary version.
pub(crate) fn outdated_warning(
    gray: &ConfigEntry,
    ordinary: Option<&ConfigEntry>,
) -> Option<String> {
    let name = gray.gray_name();
    if is_outdated(gray, ordinary) {
        let change = if ordinary.is_some() { "changed" } else { "been deleted" };
        return Some(format!(
            "the ordinary version has {change} since the gray version {name} was published, and a promotion replaces its content"
        ));
    }
    gray.is_outdated(ordinary).is_none().then(|| format!(
        "the content that the gray version {name} is based on is unknown, so its promotion can undo a change of the ordinary content"
    ))
}

/// Gives the gray version that a command publishes its base. A restore and a rollback skip this,
/// because their versions bring their own.
pub async fn with_base(
    node: &dyn AdminNode,
    mut command: ConfigCommand,
    mut kept: KeptAttributes,
) -> (ConfigCommand, KeptAttributes) {
    if let ConfigCommand::Put { entry, .. } = &mut command
        && entry.gray().is_some()
    {
        // A stale replica gives an earlier base, which only makes a promotion ask for confirmation.
        may_be_stale(node).await;
        let store = node.meta().configs().clone();
        let ordinary = store.get(entry.key()).map(Arc::as_ref);
        let previous = store.find(entry.id()).map(Arc::as_ref);
        *entry = Arc::new(ConfigEntry::clone(entry).with_base(ordinary, previous, kept.tags));
        kept.tags = false;
    }
    (command, kept)
}

/// The name in the parameter `gray`, if there is one.
pub(crate) fn name_in(params: &Params) -> Result<Option<Name>, ApiError> {
    let name = params.raw("gray").map(GrayRule::name_of).transpose();
    name.map_err(|error| ApiError::Parameter {
        name: "gray",
        why: format!("must be beta or tag_TAG: {error}"),
    })
}

/// The name in the required parameter `gray`.
pub(crate) fn required_name_in(params: &Params) -> Result<Name, ApiError> {
    name_in(params)?.ok_or_else(|| ApiError::missing("gray"))
}

pub(super) fn no_such_gray(key: &ConfigKey, name: &str) -> ApiError {
    let why = format!("{NO_SUCH_GRAY} {name} of {key}; see `rollcall config gray status`");
    ApiError::NoSuchItem { why }
}

impl Replaces {
    /// The condition in the parameters `replacesMd5`, which is empty for no entry, and `force`.
    pub(crate) fn from_params(params: &Params) -> Result<Self, ApiError> {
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
    pub(crate) async fn stop_gray(
        &self,
        key: &ConfigKey,
        name: &str,
        md5: Option<&str>,
    ) -> Result<(), ApiError> {
        self.rights.check_write(key)?;
        match self.change_gray(key, name, md5, GrayChange::Stop).await? {
            0 => Err(no_such_gray(key, name)),
            _ => Ok(()),
        }
    }

    /// Adds addresses to the beta, and returns whether any was new.
    pub(crate) async fn widen_beta(
        &self,
        key: &ConfigKey,
        addresses: &str,
    ) -> Result<bool, ApiError> {
        self.rights.check_write(key)?;
        let addresses = address_list(addresses).map_err(invalid)?.into();
        let changed = self.change_gray(key, BETA, None, GrayChange::Widen { addresses }).await?;
        if changed == 0 {
            find_version(self.node, key, BETA)?;
        }
        Ok(changed > 0)
    }

    /// Makes the content of a gray version the ordinary content, and removes the gray version, in one write.
    /// Returns the warnings.
    pub(crate) async fn promote_gray(
        &self,
        key: &ConfigKey,
        name: &str,
        md5: Option<&str>,
        replaces: Replaces,
    ) -> Result<Vec<String>, ApiError> {
        self.rights.check_write(key)?;
        settings::require_current(self.node).await?;
        let (gray, ordinary) = (find_version(self.node, key, name)?, find(self.node, key).ok());
        let ordinary = ordinary.as_deref();
        let (replaced, doubt) = match (replaces, outdated_warning(&gray, ordinary)) {
            (Replaces::Only(condition), _) => (condition, None),
            (Replaces::Unchanged, Some(why)) if is_outdated(&gray, ordinary) => {
                let why = format!("{why}; compare them, and pass --force (force=true over HTTP)");
                return Err(ApiError::Conflict { why });
            }
            (Replaces::Unchanged, doubt) => {
                (condition(ordinary.map(ConfigEntry::md5), ordinary.is_none())?, doubt)
            }
        };
        let change = GrayChange::Promote { replaced, at_ms: self.node.wall_ms() };
        self.change_gray(key, name, md5.or(Some(gray.md5())), change).await?;
        let missed = warnings::missed_clients(self.node, &gray.promoted(None, 0));
        Ok(doubt.into_iter().chain(missed).collect())
    }

    async fn change_gray(
        &self,
        key: &ConfigKey,
        name: &str,
        md5: Option<&str>,
        change: GrayChange,
    ) -> Result<usize, ApiError> {
        let conflict = format!("configuration entry {key} or its gray version {name} {CHANGED}");
        let expected = condition(md5, false)?;
        let command = ConfigCommand::Gray { key: key.clone(), name: name.into(), expected, change };
        self.commit(command, KeptAttributes::default(), &conflict).await
    }
}
