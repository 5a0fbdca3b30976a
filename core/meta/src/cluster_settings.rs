//! Configuration values that must be the same on all nodes.
//!
//! The leader records them in the admin settings, so a node with another value cannot change the
//! cluster's behavior. A recorded value changes when all nodes that it concerns are configured
//! with the same new one.

pub mod deleted_namespaces;
pub mod draft_ends;
pub mod purges;
pub mod sign_outs;
mod table;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{MetaCommand, MetaState, time_scale};
use crate::limits;
use rollcall_cluster::link::Roles;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::DataInfoId;

/// The group under which the values are recorded.
const STORE_GROUP: &str = "CLUSTER_SETTING";

/// A cluster-wide setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClusterSetting {
    /// The number of nodes that store each slot.
    Copies,
    /// How long the publishers of a lost session node stay listed, in milliseconds.
    GraceMs,
}

/// The values in one node's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfiguredSettings {
    /// `[cluster] copies`.
    pub copies: u8,
    /// `[session] grace_ms`.
    pub grace_ms: u64,
}

impl Default for ConfiguredSettings {
    fn default() -> Self {
        Self { copies: limits::COPIES_DEFAULT, grace_ms: limits::GRACE.as_secs() * 1_000 }
    }
}

/// Returns whether an id belongs to the cluster's own records, and so not to an operator or a client.
pub fn is_record(id: &DataInfoId) -> bool {
    id.group() == STORE_GROUP
        && (ClusterSetting::ALL.iter().any(|it| it.id() == *id)
            || *id == time_scale::id()
            || *id == absent_nodes_id()
            || *id == importer_id()
            || *id == first_user_id()
            || *id == history_forks_id()
            || *id == nacos_tokens_id()
            || *id == encrypted_links_id()
            || purges::TABLE.has_id(id)
            || draft_ends::TABLE.has_id(id)
            || sign_outs::TABLE.has_id(id)
            || deleted_namespaces::TABLE.has_id(id))
}

/// The id under which the signing key of Nacos is stored.
pub fn nacos_tokens_id() -> DataInfoId {
    DataInfoId::new("access.nacos_tokens", "", STORE_GROUP)
}

/// The id of a record that the settings of an earlier release can have. Nothing reads its value.
fn encrypted_links_id() -> DataInfoId {
    DataInfoId::new("links.encrypted", "", STORE_GROUP)
}

/// The id under which a node records that the first user has existed.
pub(super) fn first_user_id() -> DataInfoId {
    DataInfoId::new("access.first_user", "", STORE_GROUP)
}

/// The id under which a node records that it is importing its settings.
pub(super) fn importer_id() -> DataInfoId {
    DataInfoId::new("cluster.importer", "", STORE_GROUP)
}

/// The id under which a recovery records where the history of config entries was left.
pub(super) fn history_forks_id() -> DataInfoId {
    DataInfoId::new("config.history_forks", "", STORE_GROUP)
}

/// The id under which the leader records the nodes that are expected back.
pub fn absent_nodes_id() -> DataInfoId {
    DataInfoId::new("cluster.absent_nodes", "", STORE_GROUP)
}

impl ClusterSetting {
    pub const ALL: [Self; 2] = [Self::Copies, Self::GraceMs];

    /// The configuration key, for messages.
    pub fn key(self) -> &'static str {
        match self {
            Self::Copies => "[cluster] copies",
            Self::GraceMs => "[session] grace_ms",
        }
    }

    /// Whether a node with these roles acts on the setting, and so has a say in its value.
    pub fn concerns(self, roles: Roles) -> bool {
        match self {
            Self::Copies => roles.meta,
            Self::GraceMs => roles.data,
        }
    }

    /// The cluster's value, once the leader has recorded one.
    pub fn recorded(self, settings: &MetaState) -> Option<u64> {
        let stored = settings.provided(&self.id())?;
        stored.value.as_deref()?.parse().ok()
    }

    /// The command that records a value.
    pub fn record(self, settings: &MetaState, value: u64) -> MetaCommand {
        let stored = settings.provided(&self.id());
        MetaCommand::Put {
            data_info_id: self.id(),
            version: stored.map_or(1, |stored| stored.version.saturating_add(1)),
            value: value.to_string().into(),
        }
    }

    fn id(self) -> DataInfoId {
        let name = match self {
            Self::Copies => "cluster.copies",
            Self::GraceMs => "session.grace_ms",
        };
        DataInfoId::new(name, "", STORE_GROUP)
    }
}

impl ConfiguredSettings {
    /// The configured value of a setting.
    pub fn get(self, setting: ClusterSetting) -> u64 {
        match setting {
            ClusterSetting::Copies => u64::from(self.copies),
            ClusterSetting::GraceMs => self.grace_ms,
        }
    }

    /// The number of copies in effect. `rollcall copies` takes precedence over the configuration.
    pub fn effective_copies(self, settings: &MetaState) -> usize {
        let recorded = || u8::try_from(ClusterSetting::Copies.recorded(settings)?).ok();
        let copies = settings.replicas().or_else(recorded);
        usize::from(copies.unwrap_or(self.copies).max(1))
    }

    /// The grace period in effect.
    pub fn effective_grace(self, settings: &MetaState) -> Duration {
        let recorded = ClusterSetting::GraceMs.recorded(settings);
        Duration::from_millis(recorded.unwrap_or(self.grace_ms))
    }

    /// Describes each value that the cluster overrides. A node may leave a setting that does not
    /// concern it at the default.
    pub fn differences(self, roles: Roles, settings: &MetaState) -> Vec<Message> {
        let difference = |setting: ClusterSetting| {
            let (own, recorded) = (self.get(setting), setting.recorded(settings)?);
            let is_unset = !setting.concerns(roles) && own == Self::default().get(setting);
            let is_overridden = setting == ClusterSetting::Copies && settings.replicas().is_some();
            let key = setting.key();
            (own != recorded && !is_unset && !is_overridden).then(|| {
                message!("health_setting_differs", "{key} is {own} on this node, but the cluster uses {recorded}; set the same value on all nodes", key, own, recorded)
            })
        };
        let all = ClusterSetting::ALL.into_iter();
        all.filter_map(difference).collect()
    }
}
