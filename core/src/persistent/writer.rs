//! Turns a client's change of a persistent instance or of service settings into commands.
//!
//! Each command carries the version that its decision was based on. If another write got in between,
//! on any node, the meta state refuses the command, and the caller asks for the next step again.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use rollcall_meta_core::state::{InstanceMemory, Quota, StorageFull};
use rollcall_meta_core::{MetaCommand, MetaState, RegistrationSide};
use rollcall_protocol::list_size::{ListScale, UNHEALTHY_BYTES};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::settings::SettingsEdit;
use rollcall_protocol::nacos::{InstanceEdit, PersistentInstance, ServiceSettings};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::author::Author;
use super::instances::{AddressRecords, InstanceRecord};
use super::settings::SettingsRecord;
use crate::access::{Guard, check_name};
use crate::limits;

/// A change that a client asks for.
#[derive(Clone, Debug)]
pub enum PersistentUpdate {
    /// Stores an instance, in place of the client's previous one at that address in any cluster.
    Register(PersistentInstance),
    /// Removes the instance at this address, if there is one.
    Deregister(PersistentInstance),
    /// Changes fields of the instance at this address.
    Edit(PersistentInstance, InstanceEdit),
    EditSettings(DataInfoId, SettingsEdit),
    RemoveSettings(DataInfoId),
}

impl PersistentUpdate {
    /// The service that the change is about.
    pub fn service(&self) -> DataInfoId {
        match self {
            Self::Register(persistent)
            | Self::Deregister(persistent)
            | Self::Edit(persistent, _) => persistent.service.id(),
            Self::EditSettings(service, _) | Self::RemoveSettings(service) => service.clone(),
        }
    }

    /// Refuses a change that can never be stored, so that it takes no memory while it waits.
    pub fn check_size(&self) -> Result<(), Refusal> {
        match self {
            Self::Register(persistent) => {
                check_name("ip", &persistent.instance.ip)?;
                check_name("clusterName", &persistent.instance.cluster)?;
                check_instance_size(persistent)
            }
            // An older release may have stored longer names.
            Self::Deregister(persistent) => check_size(persistent.id(0).data_id().len()),
            Self::Edit(persistent, edit) => {
                check_size(persistent.id(0).data_id().len().max(edit.text_bytes()))
            }
            Self::EditSettings(_, edit) => check_size(edit.text_bytes()),
            Self::RemoveSettings(_) => Ok(()),
        }
    }
}

/// A change, and the client that asks for it. The client may publish the service, or is an operator.
#[derive(Clone, Debug)]
pub struct PersistentWrite {
    /// The client.
    pub author: Author,
    pub address: IpAddr,
    pub change: PersistentUpdate,
}

/// What to do next for a write.
#[derive(Debug, PartialEq)]
pub enum WriteStep {
    /// Commit this command, and ask again.
    Prepare(MetaCommand),
    /// Commit this command, which completes the write.
    Finish(MetaCommand),
    /// There is nothing to change.
    Done,
}

impl From<Option<MetaCommand>> for WriteStep {
    fn from(command: Option<MetaCommand>) -> Self {
        command.map_or(Self::Done, Self::Finish)
    }
}

/// Decides the writes of one node.
#[derive(Debug, Default)]
pub struct PersistentEditor {
    guard: Guard,
    /// The last instance that the search for dormant ones has passed since the keys changed.
    searched: Option<DataInfoId>,
    memory: Option<InstanceMemory>,
}

impl PersistentEditor {
    /// Reloads the access keys, which may have changed.
    pub fn reload_keys(&mut self, meta: &MetaState) {
        if let Some(guard) = self.guard.reloaded(meta) {
            self.guard = guard;
        }
        self.searched = None;
    }

    /// Sets the memory that instances may take.
    pub fn set_memory(&mut self, memory: InstanceMemory) {
        self.memory = Some(memory);
    }

    /// A command that changes nothing. A node that has committed it has applied every earlier write.
    pub fn barrier() -> MetaCommand {
        MetaCommand::Remove {
            data_info_id: DataInfoId::new("barrier", "", PersistentInstance::STORAGE_GROUP),
            version: 0,
        }
    }

    /// The bytes that a registration adds to the list of its service. Other writes add none.
    pub fn list_growth(&self, write: &PersistentWrite, meta: &MetaState) -> usize {
        let PersistentUpdate::Register(persistent) = &write.change else {
            return 0;
        };
        let scale = ListScale::new(&persistent.service.id());
        let size = |it: &PersistentInstance| scale.instance_size(&it.instance.to_string());
        let id = AddressRecords::load(persistent, meta).id_for(&write.author, &self.guard);
        let replaced = id.ok().and_then(|id| InstanceRecord::load(&id, meta));
        let replaced = replaced.filter(|record| !record.is_dormant(&self.guard));
        size(persistent).saturating_sub(replaced.map_or(0, |record| size(&record.persistent)))
    }

    /// Decides the next step of a write.
    pub fn step(
        &mut self,
        write: &PersistentWrite,
        meta: &MetaState,
    ) -> Result<WriteStep, Refusal> {
        check_client(write.address, meta)?;
        let (author, guard) = (&write.author, &self.guard);
        match &write.change {
            PersistentUpdate::Register(persistent) => self.register(persistent, author, meta),
            PersistentUpdate::Deregister(persistent) => {
                let records = AddressRecords::find(persistent, meta);
                // A further step would find only the instances of other keys, and be denied.
                let is_shared = records.is_shared();
                Ok(match &records.changeable_by(author, guard)?[..] {
                    [] => WriteStep::Done,
                    [(id, only)] if is_shared || only.persistent.is_at_same_address(persistent) => {
                        WriteStep::Finish(removal(id, meta))
                    }
                    [(id, _), ..] => WriteStep::Prepare(removal(id, meta)),
                })
            }
            PersistentUpdate::Edit(persistent, edit) => {
                let records = AddressRecords::find(persistent, meta);
                let records = records.changeable_by(author, guard)?;
                self.edit(records, edit, meta)
            }
            PersistentUpdate::EditSettings(service, edit) => {
                let id = settings_id(service)?;
                let mut record = SettingsRecord::load(service, meta).unwrap_or_default();
                record.edit(edit, author, guard, service)?;
                let value = record.value();
                check_size(value.len())?;
                self.put(id, value, meta)
            }
            PersistentUpdate::RemoveSettings(service) => {
                let id = settings_id(service)?;
                let Some(record) = SettingsRecord::load(service, meta) else {
                    return Ok(WriteStep::Done);
                };
                record.check_removal(author, guard, service)?;
                Ok(WriteStep::Finish(removal(&id, meta)))
            }
        }
    }

    /// Stores an instance, and then removes those that it replaces in other clusters.
    ///
    /// A record is removed only in favor of one with a higher version and id, in that order, so
    /// concurrent registrations in two clusters cannot remove each other.
    fn register(
        &mut self,
        persistent: &PersistentInstance,
        author: &Author,
        meta: &MetaState,
    ) -> Result<WriteStep, Refusal> {
        let value = persistent.value(Some(author));
        let mut ids =
            (0..limits::NACOS_PERSISTENT_KEYS_PER_ADDRESS_MAX).map(|it| persistent.id(it));
        let Some(id) = ids.find(|id| meta.value(id) == Some(&*value)) else {
            let id = AddressRecords::load(persistent, meta).id_for(author, &self.guard)?;
            // A lagging node sees the other clusters only after this commit.
            return Ok(match self.put(id, value, meta)? {
                WriteStep::Finish(command) => WriteStep::Prepare(command),
                step => step,
            });
        };
        let mut replaced = AddressRecords::in_other_clusters(persistent, meta);
        replaced
            .retain(|(other, record)| *other != id && record.yields_to(author.name(), &self.guard));
        let Some((other, _)) = replaced.pop() else {
            return Ok(WriteStep::Done);
        };
        let other_version = version_of(&other, meta);
        Ok(if (version_of(&id, meta), &id) < (other_version, &other) {
            WriteStep::Prepare(MetaCommand::Put {
                data_info_id: id,
                version: other_version.saturating_add(1),
                value,
            })
        } else if replaced.is_empty() {
            WriteStep::Finish(removal(&other, meta))
        } else {
            WriteStep::Prepare(removal(&other, meta))
        })
    }

    /// Edits the next of the instances that the edit would change. Each keeps its author.
    fn edit(
        &mut self,
        mut records: Vec<(DataInfoId, InstanceRecord)>,
        edit: &InstanceEdit,
        meta: &MetaState,
    ) -> Result<WriteStep, Refusal> {
        records.retain(|(_, record)| !record.is_dormant(&self.guard));
        if records.is_empty() {
            return Err(Refusal::new(RefusalKind::NotFound, "instance not found"));
        }
        records.retain_mut(|(_, record)| {
            let before = record.persistent.instance.clone();
            edit.apply(&mut record.persistent.instance);
            record.persistent.instance != before
        });
        let Some((id, InstanceRecord { persistent, author })) = records.pop() else {
            return Ok(WriteStep::Done);
        };
        check_instance_size(&persistent)?;
        Ok(match self.put(id, persistent.value(author.as_ref()), meta)? {
            WriteStep::Finish(command) if !records.is_empty() => WriteStep::Prepare(command),
            step => step,
        })
    }

    /// Stores a value, after dormant instances have made room for it if necessary.
    fn put(
        &mut self,
        id: DataInfoId,
        value: Arc<str>,
        meta: &MetaState,
    ) -> Result<WriteStep, Refusal> {
        let memory = self.memory.map_or(Ok(()), |it| meta.check_memory(&id, value.len(), it));
        if let Err(full) = meta.check_client_room(&id, value.len()).and(memory)
            && !only_changes_health(&id, &value, meta)
        {
            let may_evict =
                Quota::of(&id) == Quota::Instances || matches!(full, StorageFull::Shared(_));
            let evicted = may_evict.then(|| self.next_evictable(meta)).flatten();
            let step = evicted.map(|id| WriteStep::Prepare(removal(&id, meta)));
            return step.ok_or_else(|| Refusal::new(RefusalKind::Busy, full.to_string()));
        }
        Ok(WriteStep::Finish(MetaCommand::Put {
            version: version_of(&id, meta).saturating_add(1),
            data_info_id: id,
            value,
        }))
    }

    fn next_evictable(&mut self, meta: &MetaState) -> Option<DataInfoId> {
        let start = self.searched.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        for id in
            meta.ids_in(PersistentInstance::STORAGE_GROUP, start).take(limits::STORED_SCAN_MAX)
        {
            self.searched = Some(id.clone());
            if InstanceRecord::load(id, meta).is_some_and(|it| it.is_dormant(&self.guard)) {
                return Some(id.clone());
            }
        }
        None
    }
}

fn version_of(id: &DataInfoId, meta: &MetaState) -> i64 {
    meta.provided(id).map_or(0, |stored| stored.version)
}

fn removal(id: &DataInfoId, meta: &MetaState) -> MetaCommand {
    MetaCommand::Remove { data_info_id: id.clone(), version: version_of(id, meta) }
}

/// The id of a service's settings. It must not be that of another service's.
fn settings_id(service: &DataInfoId) -> Result<DataInfoId, Refusal> {
    let id = ServiceSettings::id(service);
    if ServiceSettings::service(&id).as_ref() == Some(service) {
        return Ok(id);
    }
    let message = "a service cannot have settings if its group contains @@ or ends with @";
    Err(Refusal::new(RefusalKind::Malformed, message))
}

fn check_client(address: IpAddr, meta: &MetaState) -> Result<(), Refusal> {
    let side = RegistrationSide::Publisher;
    if meta.is_blacklisted(side, address) || meta.is_client_off(side, address, "") {
        let message = format!("an operator has disabled publishing from {address}");
        return Err(Refusal::new(RefusalKind::Denied, message));
    }
    Ok(())
}

/// Such a change needs no room. The part of the quota that clients cannot fill is enough for all instances.
fn only_changes_health(id: &DataInfoId, value: &str, meta: &MetaState) -> bool {
    let healthy = |value: &str| {
        let (mut persistent, author) = PersistentInstance::from_stored::<Author>(id, value)?;
        persistent.instance.healthy = true;
        Some(persistent.value(author.as_ref()))
    };
    meta.value(id).and_then(healthy).is_some_and(|stored| Some(stored) == healthy(value))
}

fn check_instance_size(persistent: &PersistentInstance) -> Result<(), Refusal> {
    let health = usize::from(!persistent.instance.healthy) * UNHEALTHY_BYTES;
    check_size(persistent.value(None::<&Author>).len() - health)
}

fn check_size(bytes: usize) -> Result<(), Refusal> {
    let limit = limits::NACOS_PERSISTENT_INSTANCE_BYTES_MAX;
    if bytes <= limit {
        return Ok(());
    }
    let message =
        format!("persistent instance or service settings of {bytes} bytes: limit is {limit}");
    Err(Refusal::new(RefusalKind::TooLarge, message))
}
