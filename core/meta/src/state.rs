//! The admin settings as a deterministic state machine: each command returns its effect on
//! sessions.

mod access_values;
mod admission;
mod groups;
mod history_forks;
mod import;
mod memory;
mod quota;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::config_store::{ConfigStore, ConfigVersion, EntryLayout};
use super::{
    AppliedCommand, Blacklist, Effect, MetaCommand, MetaRefusal, OffApp, OffClient,
    RegistrationSide, Switch, replicas_id,
};
use crate::FileFormat;
use crate::limits;
use groups::GroupIndex;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{DataInfoId, Name};

pub use access_values::AccessValues;
pub use admission::OversizedSetting;
pub use memory::InstanceMemory;
pub use quota::{Quota, StorageFull};

/// The version with which nodes store the first user. An operator's change takes its version from the clock.
pub(crate) const FIRST_USER_VERSION: i64 = 1;

/// All admin settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetaState {
    pub(super) provided: BTreeMap<DataInfoId, Provided>,
    #[serde(skip)]
    groups: GroupIndex,
    /// Not part of this encoding, which stored states fix. A cluster's snapshot
    /// and the settings file store the entries separately.
    #[serde(skip)]
    configs: ConfigStore,
    /// Follows from the history of `configs`, which the replicas of the cores lack.
    #[serde(skip)]
    is_upgraded: bool,
    provided_bytes: usize,
    /// Cached beside the stored text, because it is read before every push.
    push_stopped: bool,
    blacklist: Blacklist,
    off: BTreeMap<IpAddr, OffSince>,
    off_version: i64,
    shutdown: bool,
    /// Must stay last: older formats are the same bytes without this field.
    apps_off: BTreeMap<IpAddr, BTreeMap<Name, OffSince>>,
}

/// Reaches the config entries without a check of permissions. It is a trait, so that code which only gets
/// the settings, such as a handler, cannot call it by mistake.
pub trait UnfilteredConfigs {
    fn configs(&self) -> &ConfigStore;
}

impl UnfilteredConfigs for MetaState {
    #[inline]
    fn configs(&self) -> &ConfigStore {
        &self.configs
    }
}

/// A stored value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provided {
    /// The value's version, which only increases.
    pub version: i64,
    /// `None` after a removal, which retains its version so that a later value cannot be older.
    pub value: Option<Arc<str>>,
}

/// A disabled client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffSince {
    /// The address, and which registrations are disabled.
    pub client: OffClient,
    /// The list's version when the client was added.
    pub version: i64,
}

impl MetaState {
    /// Applies a command, or returns why it is refused. The proposer needs the result, and every
    /// node acts on the effect.
    pub fn apply(&mut self, command: MetaCommand) -> Result<AppliedCommand, MetaRefusal> {
        self.apply_with_history(command, &mut drop)
    }

    /// Like [`Self::apply`], and passes on each version that the command adds to the history.
    pub fn apply_with_history(
        &mut self,
        command: MetaCommand,
        on_version: &mut dyn FnMut(ConfigVersion),
    ) -> Result<AppliedCommand, MetaRefusal> {
        match command {
            MetaCommand::Put { data_info_id, version, value } => {
                self.put(data_info_id, version, value)
            }
            MetaCommand::Remove { data_info_id, version } => self.remove(data_info_id, version),
            MetaCommand::SetSwitch { switch, on, version } => self.set_switch(switch, on, version),
            MetaCommand::Blacklist { blacklist, text, version } => {
                self.set_blacklist(blacklist, text, version)
            }
            MetaCommand::ClientsOff(clients) => {
                let whole = clients.into_iter().map(|client| OffApp { app: None, client });
                self.disable_clients(whole.collect())
            }
            MetaCommand::ClientsOpen(ips) => Ok(self.enable_addresses(ips)),
            MetaCommand::AppsOff(clients) => self.disable_clients(clients),
            MetaCommand::AppsOpen(apps) => Ok(self.enable_apps(apps)),
            MetaCommand::Shutdown { requested } => self.set_shutdown(requested),
            MetaCommand::SetReplicas { copies, version } => {
                let value = copies.max(1).to_string().into();
                Ok(self.store_setting(replicas_id(), version, value, Effect::Nothing))
            }
            MetaCommand::Config(command) => {
                let changed = self.configs.apply(&command).map_err(MetaRefusal::Config)?;
                Ok(AppliedCommand::of_configs(Arc::new([Ok(changed)])))
            }
            MetaCommand::ConfigBatch(batch) => {
                Ok(AppliedCommand::of_configs(self.configs.apply_batch(&batch, None, &mut drop)))
            }
            MetaCommand::RecordedBatch(batch, context) => {
                let results = self.configs.apply_batch(&batch, Some(&context), on_version);
                Ok(AppliedCommand::of_configs(results))
            }
            MetaCommand::Upgrade(cursor) => {
                self.configs.begin_history(cursor);
                self.is_upgraded = true;
                Ok(unchanged(0))
            }
            MetaCommand::UseRecords(cursor) | MetaCommand::UseExtendedRecords(cursor) => {
                self.configs.migrate_to(command.layout());
                self.apply(MetaCommand::Upgrade(cursor))
            }
        }
    }

    /// The versions that applying this command next adds to the history.
    pub fn versions_of(&self, command: &MetaCommand) -> Vec<ConfigVersion> {
        let mut versions = Vec::new();
        if let MetaCommand::RecordedBatch(batch, context) = command {
            self.configs.clone().apply_batch(batch, Some(context), &mut |it| versions.push(it));
        }
        versions
    }

    /// Whether a [`MetaCommand::Upgrade`] has been applied.
    pub fn is_upgraded(&self) -> bool {
        self.is_upgraded
    }

    /// Whether a [`MetaCommand::UseRecords`] has been applied.
    pub fn uses_records(&self) -> bool {
        self.configs.layout() >= EntryLayout::Record
    }

    /// Whether a [`MetaCommand::UseExtendedRecords`] has been applied.
    pub fn uses_extended_records(&self) -> bool {
        self.configs.layout() == EntryLayout::Extended
    }

    /// Whether the config store is in use, and [`MetaCommand::UseExtendedRecords`] has yet to raise its format.
    pub fn has_older_format(&self) -> bool {
        !self.uses_extended_records() && (self.is_upgraded || self.configs.is_used())
    }

    /// Whether the settings should be upgraded before this command.
    pub fn wants_upgrade(&self, command: &MetaCommand) -> bool {
        !self.is_upgraded && (command.is_large() || self.is_near_shared_limits())
    }

    /// The format of the files that store these settings.
    pub fn file_format(&self) -> FileFormat {
        match (self.is_upgraded, self.configs.is_used()) {
            _ if self.uses_extended_records() => FileFormat::ExtendedRecords,
            _ if self.uses_records() => FileFormat::Records,
            (true, _) => FileFormat::Upgraded,
            (false, true) => FileFormat::Configs,
            (false, false) => FileFormat::Settings,
        }
    }

    /// Replaces the config entries, after both were decoded.
    #[must_use]
    pub fn with_configs(self, configs: ConfigStore) -> Self {
        Self { is_upgraded: self.is_upgraded || configs.cursor().is_some(), configs, ..self }
    }

    /// Returns whether pushes are stopped.
    pub fn is_push_stopped(&self) -> bool {
        self.push_stopped
    }

    /// Returns whether operators have paused the expiry of publishers whose sessions or clients are
    /// gone.
    pub fn is_expiry_paused(&self) -> bool {
        self.switch(Switch::DatumExpire) == Some(false)
    }

    /// Returns whether operators have paused rebalancing.
    pub fn is_rebalancing_paused(&self) -> bool {
        self.switch(Switch::SlotMoves) == Some(false)
    }

    /// Returns the number of nodes that store each service, if operators set it at runtime.
    pub fn replicas(&self) -> Option<u8> {
        let stored = self.provided.get(&replicas_id())?;
        stored.value.as_deref()?.parse().ok()
    }

    /// Returns whether a client's publishers, or subscribers, are refused.
    #[inline]
    pub fn is_blacklisted(&self, side: RegistrationSide, ip: IpAddr) -> bool {
        let list = match side {
            RegistrationSide::Publisher => &self.blacklist.publishers,
            RegistrationSide::Subscriber => &self.blacklist.subscribers,
        };
        !list.is_empty() && list.contains(&ip.to_canonical())
    }

    /// Returns whether this kind of registration is disabled for a client of this application.
    #[inline]
    pub fn is_client_off(&self, side: RegistrationSide, ip: IpAddr, app: &str) -> bool {
        let is_any_off = !self.off.is_empty() || !self.apps_off.is_empty();
        is_any_off && self.has_off_entry(side, ip, app)
    }

    #[inline(never)]
    fn has_off_entry(&self, side: RegistrationSide, ip: IpAddr, app: &str) -> bool {
        let ip = ip.to_canonical();
        let whole = self.off.get(&ip);
        let of_app = self.apps_off.get(&ip).and_then(|apps| apps.get(app));
        let mut entries = whole.into_iter().chain(of_app);
        entries.any(|off| match side {
            RegistrationSide::Publisher => off.client.publishers,
            RegistrationSide::Subscriber => off.client.subscribers,
        })
    }

    /// Returns the value stored under an id, or its removal. Returns `None` if there never was one.
    pub fn provided(&self, data_info_id: &DataInfoId) -> Option<&Provided> {
        self.provided.get(data_info_id)
    }

    /// Iterates over all values and removals, in id order.
    pub fn all_provided(&self) -> impl Iterator<Item = (&DataInfoId, &Provided)> {
        self.provided.iter()
    }

    /// Returns a switch's position, or `None` if it was never set.
    pub fn switch(&self, switch: Switch) -> Option<bool> {
        let provided = self.provided.get(&switch.data_info_id())?;
        provided.value.as_deref().map(|value| value == ON)
    }

    pub fn blacklist(&self) -> &Blacklist {
        &self.blacklist
    }

    /// Iterates over the addresses whose clients are disabled.
    pub fn clients_off(&self) -> impl Iterator<Item = &OffSince> {
        self.off.values()
    }

    /// Returns whether exactly this entry is disabled.
    pub fn is_off(&self, off: &OffApp) -> bool {
        let ip = off.client.ip.to_canonical();
        let stored = self.stored_off(off);
        stored.is_some_and(|stored| stored.client == OffClient { ip, ..off.client })
    }

    /// The entry for the same address and application, whichever registrations it disables.
    fn stored_off(&self, off: &OffApp) -> Option<&OffSince> {
        let ip = off.client.ip.to_canonical();
        match &off.app {
            None => self.off.get(&ip),
            Some(app) => self.apps_off.get(&ip)?.get(app),
        }
    }

    /// Iterates over the disabled applications, in address order.
    pub fn apps_off(&self) -> impl Iterator<Item = (&Name, &OffSince)> {
        self.apps_off.values().flatten()
    }

    /// Returns how often the list of disabled clients has changed.
    pub fn clients_off_version(&self) -> i64 {
        self.off_version
    }

    /// Returns whether the sessions were asked to stop.
    pub fn is_shutdown_requested(&self) -> bool {
        self.shutdown
    }

    fn put(
        &mut self,
        data_info_id: DataInfoId,
        version: i64,
        value: Arc<str>,
    ) -> Result<AppliedCommand, MetaRefusal> {
        check_not_reserved(&data_info_id)?;
        let stored = self.provided.get(&data_info_id);
        match stored {
            Some(stored) if stored.version == version && stored.value.as_ref() == Some(&value) => {
                return Ok(unchanged(version));
            }
            Some(stored) if stored.version >= version => {
                return Err(MetaRefusal::NotNewer { held: stored.version, given: version });
            }
            _ => (),
        }
        self.check_room(&data_info_id, value.len())?;
        Ok(self.store(data_info_id, version, Some(value), Effect::Nothing))
    }

    fn remove(
        &mut self,
        data_info_id: DataInfoId,
        version: i64,
    ) -> Result<AppliedCommand, MetaRefusal> {
        check_not_reserved(&data_info_id)?;
        let Some(stored) = self.provided.get(&data_info_id) else {
            return Ok(unchanged(version));
        };
        if stored.value.is_none() {
            return Ok(unchanged(stored.version));
        }
        if stored.version > version {
            return Err(MetaRefusal::NotNewer { held: stored.version, given: version });
        }
        // A client drops a value only for a newer version, but operators often pass the version
        // that they are removing.
        let version = version.max(stored.version.saturating_add(1));
        self.trim_removals(Quota::of(&data_info_id));
        Ok(self.store(data_info_id, version, None, Effect::Nothing))
    }

    fn set_switch(
        &mut self,
        switch: Switch,
        on: bool,
        version: i64,
    ) -> Result<AppliedCommand, MetaRefusal> {
        let was_stopped = self.push_stopped;
        let effect = match switch {
            Switch::StopPush if on && !was_stopped => Effect::PushStopped,
            Switch::StopPush if !on && was_stopped => Effect::PushResumed,
            _ => Effect::Nothing,
        };
        if switch == Switch::StopPush {
            self.push_stopped = on;
        }
        let value = if on { ON } else { OFF };
        Ok(self.store_setting(switch.data_info_id(), version, value.into(), effect))
    }

    fn set_blacklist(
        &mut self,
        blacklist: Blacklist,
        text: Arc<str>,
        version: i64,
    ) -> Result<AppliedCommand, MetaRefusal> {
        let limit = limits::BLACKLIST_ADDRESSES_MAX;
        if blacklist.publishers.len().max(blacklist.subscribers.len()) > limit {
            return Err(MetaRefusal::TooManyAddresses { limit });
        }
        let id = Blacklist::data_info_id();
        self.check_room(&id, text.len())?;
        self.blacklist = blacklist;
        Ok(self.store_setting(id, version, text, Effect::BlacklistChanged))
    }

    fn disable_clients(&mut self, clients: Vec<OffApp>) -> Result<AppliedCommand, MetaRefusal> {
        let limit = limits::CLIENTS_OFF_MAX;
        let stored = self.off.len() + self.apps_off().count();
        if stored.saturating_add(clients.len()) > limit {
            return Err(MetaRefusal::TooManyAddresses { limit });
        }
        let of = |is_selected: fn(&OffClient) -> bool| -> ClientSelector {
            let selected = clients.iter().filter(|it| is_selected(&it.client));
            selected.map(OffApp::selector_entry).collect()
        };
        let effect = Effect::ClientsOff {
            publishers: of(|client| client.publishers),
            subscribers: of(|client| client.subscribers),
        };
        for OffApp { app, client } in clients {
            let ip = client.ip.to_canonical();
            let since = OffSince { client: OffClient { ip, ..client }, version: self.off_version };
            match app {
                None => self.off.insert(ip, since),
                Some(app) => self.apps_off.entry(ip).or_default().insert(app, since),
            };
        }
        Ok(self.changed_clients(effect))
    }

    fn enable_addresses(&mut self, ips: Vec<IpAddr>) -> AppliedCommand {
        for ip in &ips {
            self.off.remove(&ip.to_canonical());
        }
        self.changed_clients(Effect::ClientsOpened(ClientSelector::by_addresses(ips)))
    }

    /// An address that was disabled as a whole stays disabled. Enabling must use the same
    /// parameters as disabling.
    fn enable_apps(&mut self, apps: Vec<(IpAddr, Name)>) -> AppliedCommand {
        for (ip, app) in &apps {
            if let Entry::Occupied(mut entry) = self.apps_off.entry(ip.to_canonical()) {
                entry.get_mut().remove(app);
                if entry.get().is_empty() {
                    entry.remove();
                }
            }
        }
        self.changed_clients(Effect::ClientsOpened(ClientSelector::by_apps(apps)))
    }

    fn changed_clients(&mut self, effect: Effect) -> AppliedCommand {
        self.off_version = self.off_version.saturating_add(1);
        AppliedCommand { version: self.off_version, provided: None, effect }
    }

    fn set_shutdown(&mut self, requested: bool) -> Result<AppliedCommand, MetaRefusal> {
        if requested && !self.push_stopped {
            return Err(MetaRefusal::NotStopped);
        }
        self.shutdown = requested;
        let effect = if requested { Effect::Shutdown } else { Effect::Nothing };
        Ok(AppliedCommand { version: 0, provided: None, effect })
    }

    /// Stores one of the registry's own settings. Its version comes from a clock, and is raised if
    /// it would not increase.
    fn store_setting(
        &mut self,
        id: DataInfoId,
        version: i64,
        value: Arc<str>,
        effect: Effect,
    ) -> AppliedCommand {
        let least =
            self.provided.get(&id).map_or(i64::MIN, |stored| stored.version.saturating_add(1));
        self.store(id, version.max(least), Some(value), effect)
    }

    fn store(
        &mut self,
        id: DataInfoId,
        version: i64,
        value: Option<Arc<str>>,
        effect: Effect,
    ) -> AppliedCommand {
        let length = |value: &Option<Arc<str>>| value.as_ref().map_or(0, |value| value.len());
        // The total is read from files and snapshots, so it may disagree with the values.
        self.provided_bytes = self.provided_bytes.saturating_add(length(&value));
        let after = Provided { version, value };
        let before = self.provided.insert(id.clone(), after.clone());
        self.groups.on_replaced(&id, before.as_ref(), Some(&after));
        if let Some(before) = before {
            self.provided_bytes = self.provided_bytes.saturating_sub(length(&before.value));
        }
        AppliedCommand { version, provided: Some(id), effect }
    }
}

/// The stored values of a switch, as in SOFARegistry 5.4.2.
const ON: &str = "true";
const OFF: &str = "false";

fn unchanged(version: i64) -> AppliedCommand {
    AppliedCommand { version, provided: None, effect: Effect::Nothing }
}

/// Whether an id belongs to a setting that has its own command.
pub fn is_reserved(id: &DataInfoId) -> bool {
    id.group() == "CONFIG"
        && (Switch::ALL.iter().any(|switch| switch.data_info_id() == *id)
            || [Blacklist::data_info_id(), replicas_id()].contains(id))
}

fn check_not_reserved(id: &DataInfoId) -> Result<(), MetaRefusal> {
    if is_reserved(id) { Err(MetaRefusal::Reserved { data_info_id: id.clone() }) } else { Ok(()) }
}

#[cfg(test)]
mod tests;
