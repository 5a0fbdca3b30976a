//! The settings of a service, with their authors.
//!
//! A health check can mark an instance unhealthy, and a lower protect threshold can drop it from
//! lists. Neither may happen to one key's instance because of another key. A check therefore applies
//! only to its author's instances and to keyless ones, and a threshold belongs to the key that set it.

use std::sync::Arc;

use rollcall_meta_core::MetaState;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::ServiceSettings;
use rollcall_protocol::nacos::settings::{InstanceCheck, SettingsEdit};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde::{Deserialize, Serialize};

use super::author::Author;
use super::instances::InstanceRecord;
use crate::access::Guard;

/// The stored value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SettingsRecord {
    /// What lists and older releases read. It has the newest check of each cluster.
    #[serde(flatten)]
    settings: ServiceSettings,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    threshold_author: Option<Author>,
    /// The newest is last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    authored_checks: Vec<AuthoredCheck>,
}

/// The health check that one client set for one cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AuthoredCheck {
    cluster: String,
    pub(super) check: InstanceCheck,
    pub(super) author: Author,
    /// It applies to the instances of all keys: an operator set it, or nobody needed a key.
    covers_all: bool,
}

impl SettingsRecord {
    pub(super) fn load(service: &DataInfoId, meta: &MetaState) -> Option<Self> {
        let value = meta.value(&ServiceSettings::id(service))?;
        let mut record: Self = serde_json::from_str(value).unwrap_or_default();
        // An older release records no authors, and drops those that it finds.
        if record.authored_checks.is_empty() {
            let checks = record.settings.checks.iter();
            let checks = checks.map(|(cluster, check)| AuthoredCheck {
                cluster: cluster.clone(),
                check: check.clone(),
                author: Author::default(),
                covers_all: true,
            });
            record.authored_checks = checks.collect();
        }
        Some(record)
    }

    pub(super) fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("strings and numbers always serialize to JSON").into()
    }

    /// The newest check that applies to an instance.
    pub(super) fn check_of(&self, record: &InstanceRecord) -> Option<&AuthoredCheck> {
        let (cluster, key_name) = (&record.persistent.instance.cluster, record.key_name());
        self.authored_checks.iter().rev().find(|it| {
            it.cluster == *cluster
                && (it.covers_all || key_name.is_none() || key_name == it.author.name())
        })
    }

    pub(super) fn edit(
        &mut self,
        edit: &SettingsEdit,
        author: &Author,
        guard: &Guard,
        service: &DataInfoId,
    ) -> Result<(), Refusal> {
        // Client libraries send the threshold with every update.
        let threshold = edit.protect_threshold;
        if let Some(threshold) = threshold.filter(|&it| it != self.settings.protect_threshold) {
            check_owners(self.threshold_author.iter(), author, guard, service)?;
            self.settings.protect_threshold = threshold;
            self.threshold_author = (threshold > 0.0 && !guard.is_open()).then(|| author.clone());
        }
        if let Some(metadata) = &edit.metadata {
            self.settings.metadata.clone_from(metadata);
        }
        if let Some((cluster, check)) = &edit.check {
            self.set_check(AuthoredCheck {
                cluster: cluster.clone(),
                check: check.clone(),
                author: Author {
                    is_operator: author.is_operator && !guard.is_open(),
                    ..author.clone()
                },
                covers_all: author.is_operator || guard.is_open(),
            });
        }
        Ok(())
    }

    /// Checks that `author` may remove all of the settings.
    pub(super) fn check_removal(
        &self,
        author: &Author,
        guard: &Guard,
        service: &DataInfoId,
    ) -> Result<(), Refusal> {
        let of_checks = self.authored_checks.iter().map(|it| &it.author);
        check_owners(of_checks.chain(&self.threshold_author), author, guard, service)
    }

    fn set_check(&mut self, new: AuthoredCheck) {
        self.authored_checks.retain(|old| {
            let is_same_scope = !old.covers_all && old.author.name() == new.author.name();
            old.cluster != new.cluster || !(new.covers_all || is_same_scope)
        });
        let checks = &mut self.settings.checks;
        checks.insert(new.cluster.clone(), new.check.clone());
        self.authored_checks.push(new);
    }
}

/// Checks that `author` may undo what `owners` have set.
fn check_owners<'a>(
    mut owners: impl Iterator<Item = &'a Author>,
    author: &Author,
    guard: &Guard,
    service: &DataInfoId,
) -> Result<(), Refusal> {
    let is_foreign = |owner: &Author| {
        owner.is_operator || owner.name() != author.name() && owner.is_owner(guard, service)
    };
    if author.is_operator || guard.is_open() || !owners.any(is_foreign) {
        return Ok(());
    }
    let message =
        "this setting of the service was made by an operator or with a different access key";
    Err(Refusal::new(RefusalKind::Denied, message))
}
