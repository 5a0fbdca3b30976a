//! Each kind of stored value has its own quota, so that none can crowd out another.
//!
//! Until the settings are upgraded, `apply` has one limit for all values, as in earlier releases.

use serde::{Deserialize, Serialize};

use super::{MetaState, is_reserved};
use crate::MetaRefusal;
use crate::address_lists::AddressList;
use crate::limits::{self, ValueAmount};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;

/// The part of a quota's bytes, and of the number of overrides, that clients may fill.
const CLIENT_PERCENT: usize = 90;
/// The part that they may fill to take instances offline. The rest is for operators.
const RESERVE_PERCENT: usize = 95;

/// A kind of stored value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quota {
    /// Persistent instances.
    Instances,
    /// Overrides of instances.
    Overrides,
    /// Service settings.
    Services,
    /// Created namespaces.
    Namespaces,
    /// Access keys.
    Keys,
    /// The cluster's own records, switches, address lists, data centers and drained nodes.
    Records,
    /// Operators' persistent data.
    Data,
}

impl Quota {
    pub(super) const ALL: [Self; 7] = [
        Self::Instances,
        Self::Overrides,
        Self::Services,
        Self::Namespaces,
        Self::Keys,
        Self::Records,
        Self::Data,
    ];
    const OF_CLIENTS: [Self; 4] =
        [Self::Instances, Self::Overrides, Self::Services, Self::Namespaces];

    /// The quota that a value counts against. `apply` depends on it, so all releases must agree.
    pub fn of(id: &DataInfoId) -> Self {
        match id.group() {
            "NACOS_PERSISTENT" => Self::Instances,
            "INSTANCE_OVERRIDE" => Self::Overrides,
            "NACOS_SERVICE" => Self::Services,
            "NACOS_NAMESPACE" => Self::Namespaces,
            "ACCESS_KEY" => Self::Keys,
            "CLUSTER_SETTING" | "DATA_CENTER" | "DRAINED_NODE" | "NACOS_SWITCH" => Self::Records,
            "CONFIG" if is_reserved(id) || AddressList::ALL.iter().any(|it| it.id() == *id) => {
                Self::Records
            }
            _ => Self::Data,
        }
    }

    fn limit(self) -> ValueAmount {
        match self {
            Self::Instances => limits::QUOTA_INSTANCES,
            Self::Overrides => limits::QUOTA_OVERRIDES,
            Self::Services => limits::QUOTA_SERVICES,
            Self::Namespaces => limits::QUOTA_NAMESPACES,
            Self::Keys => limits::QUOTA_KEYS,
            Self::Records => limits::QUOTA_RECORDS,
            Self::Data => limits::QUOTA_DATA,
        }
    }
}

impl ToMessage for Quota {
    fn to_message(&self) -> Message {
        match self {
            Self::Instances => message!("quota_instances", "persistent instances"),
            Self::Overrides => message!("quota_overrides", "overrides"),
            Self::Services => message!("quota_services", "service settings"),
            Self::Namespaces => message!("quota_namespaces", "namespaces"),
            Self::Keys => message!("quota_keys", "access keys"),
            Self::Records => message!("quota_records", "cluster records"),
            Self::Data => message!("quota_data", "persistent data"),
        }
    }
}

/// There is no room for a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum StorageFull {
    /// A quota allows only this many values.
    Count(Quota, usize),
    /// A quota allows only this many bytes.
    Bytes(Quota, usize),
    /// The settings are not upgraded, and clients have filled their share.
    Shared(Quota),
    /// Persistent instances may take only this much memory.
    Memory(usize),
}

impl ToMessage for StorageFull {
    fn to_message(&self) -> Message {
        match self {
            Self::Count(quota, limit) => message!(
                "quota_of_entries",
                "the quota of {quota} is full: the limit of {limit} entries is reached",
                quota,
                limit
            ),
            Self::Bytes(quota, limit) => message!(
                "quota_of_bytes",
                "the quota of {quota} is full: the values would exceed the limit of {limit} bytes",
                quota,
                limit
            ),
            Self::Shared(quota) => message!(
                "quota_shared",
                "the quota of {quota} is full: until the next write has upgraded the settings, persistent instances, overrides, service settings and namespaces share {count} entries and {bytes} bytes",
                quota,
                count = limits::NACOS_PERSISTENT_MAX,
                bytes = limits::NACOS_PERSISTENT_BYTES_MAX
            ),
            Self::Memory(limit) => message!(
                "quota_of_memory",
                "the quota of persistent instances is full: they would exceed the limit of {limit} bytes of a node's memory budget; add memory, or raise [session] published_bytes_max",
                limit
            ),
        }
    }
}

impl MetaState {
    /// Checks that a client may store `value_bytes` under `id`. A value that does not grow always
    /// fits, and one that grows a little may use the reserve.
    pub fn check_client_room(
        &self,
        id: &DataInfoId,
        value_bytes: usize,
    ) -> Result<(), StorageFull> {
        let percent =
            if is_small(self.growth(id, value_bytes)) { RESERVE_PERCENT } else { CLIENT_PERCENT };
        self.check_share(id, value_bytes, percent)
    }

    /// Like [`Self::check_client_room`], with the reserve for taking instances offline.
    pub fn check_offline_room(
        &self,
        id: &DataInfoId,
        value_bytes: usize,
    ) -> Result<(), StorageFull> {
        self.check_share(id, value_bytes, RESERVE_PERCENT)
    }

    /// Whether the limits from before the upgrade are about to refuse a value. The margins cover the
    /// commands in flight and the cluster's own records.
    pub fn is_near_shared_limits(&self) -> bool {
        let (all, clients) = (self.total(&Quota::ALL), self.total(&Quota::OF_CLIENTS));
        !self.is_upgraded
            && (all.count >= limits::NACOS_PERSISTENT_MAX
                || all.bytes >= limits::PROVIDED_BYTES_MAX / 8 * 7
                || clients.bytes + limits::HTTP_BODY_BYTES_MAX
                    >= limits::NACOS_PERSISTENT_BYTES_MAX)
    }

    /// Checks that a value fits. Before the upgrade, the oldest removal makes room for a new one.
    pub(super) fn check_room(&mut self, id: &DataInfoId, bytes: usize) -> Result<(), MetaRefusal> {
        if self.is_upgraded {
            return self.check_quota(id, bytes, Quota::of(id).limit()).map_err(MetaRefusal::Full);
        }
        if self.provided_bytes.saturating_add(bytes) > limits::PROVIDED_BYTES_MAX {
            return Err(MetaRefusal::TooManyBytes { limit: limits::PROVIDED_BYTES_MAX });
        }
        let limit = limits::PROVIDED_VALUES_MAX;
        if self.provided.len() < limit || self.provided.contains_key(id) {
            return Ok(());
        }
        let oldest = Quota::ALL.iter().filter_map(|&it| self.usage(it).removals.first());
        let (_, oldest) = oldest.min().cloned().ok_or(MetaRefusal::TooManyValues { limit })?;
        self.forget(&oldest);
        Ok(())
    }

    /// Makes room for one more removal. A store within the shared limits forgets none, so that a
    /// stored log is replayed with the results that it had.
    pub(super) fn trim_removals(&mut self, quota: Quota) {
        let limit = limits::QUOTA_REMOVALS;
        while self.is_upgraded && self.provided.len() > limits::PROVIDED_VALUES_MAX {
            let usage = self.usage(quota);
            let is_full = usage.removals.len() >= limit.count || usage.removal_bytes >= limit.bytes;
            let Some((_, oldest)) = usage.removals.first().filter(|_| is_full).cloned() else {
                return;
            };
            self.forget(&oldest);
        }
    }

    /// What storing `value_bytes` under `id` adds, without the id.
    pub(super) fn growth(&self, id: &DataInfoId, value_bytes: usize) -> ValueAmount {
        let replaced = self.value(id).map(str::len);
        ValueAmount {
            count: usize::from(replaced.is_none()),
            bytes: value_bytes.saturating_sub(replaced.unwrap_or(0)),
        }
    }

    fn forget(&mut self, id: &DataInfoId) {
        let removal = self.provided.remove(id);
        self.groups.on_replaced(id, removal.as_ref(), None);
    }

    fn check_share(
        &self,
        id: &DataInfoId,
        value_bytes: usize,
        percent: usize,
    ) -> Result<(), StorageFull> {
        let quota = Quota::of(id);
        if self.is_upgraded {
            let mut limit = quota.limit();
            limit.bytes = limit.bytes * percent / 100;
            if quota == Quota::Overrides {
                limit.count = limit.count * percent / 100;
            }
            return self.check_quota(id, value_bytes, limit);
        }
        let limit = ValueAmount {
            count: limits::NACOS_PERSISTENT_MAX * percent / CLIENT_PERCENT,
            bytes: limits::NACOS_PERSISTENT_BYTES_MAX * percent / CLIENT_PERCENT,
        };
        let (used, growth) = (self.total(&Quota::OF_CLIENTS), self.growth(id, value_bytes));
        check(quota, used, growth, limit).map_err(|_| StorageFull::Shared(quota))
    }

    fn check_quota(
        &self,
        id: &DataInfoId,
        value_bytes: usize,
        limit: ValueAmount,
    ) -> Result<(), StorageFull> {
        let quota = Quota::of(id);
        let (mut used, mut growth) = (self.usage(quota).values, self.growth(id, value_bytes));
        if quota != Quota::Data {
            used.bytes += self.usage(quota).id_bytes;
            growth.bytes += growth.count * id.len();
        }
        check(quota, used, growth, limit)
    }

    fn total(&self, quotas: &[Quota]) -> ValueAmount {
        let values = || quotas.iter().map(|&quota| self.usage(quota).values);
        ValueAmount {
            count: values().map(|it| it.count).sum(),
            bytes: values().map(|it| it.bytes).sum(),
        }
    }
}

/// Whether a change adds no value, and few bytes.
pub(super) fn is_small(growth: ValueAmount) -> bool {
    growth.count == 0 && growth.bytes <= limits::SMALL_GROWTH_BYTES_MAX
}

fn check(
    quota: Quota,
    used: ValueAmount,
    growth: ValueAmount,
    limit: ValueAmount,
) -> Result<(), StorageFull> {
    if growth.count > 0 && used.count >= limit.count {
        Err(StorageFull::Count(quota, limit.count))
    } else if growth.bytes > limit.bytes.saturating_sub(used.bytes) {
        Err(StorageFull::Bytes(quota, limit.bytes))
    } else {
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests;
