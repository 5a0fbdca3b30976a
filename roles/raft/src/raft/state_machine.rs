//! openraft's state machine. Commands are applied in memory; snapshots are encoded and decoded on
//! the disk thread.

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{AsyncRuntime, EntryPayload, ErrorSubject, ErrorVerb, RaftSnapshotBuilder};
use rollcall_meta_core::UnfilteredConfigs;
use rollcall_meta_core::cluster::{ClusterState, CommandResult, EncodedState};
use rollcall_meta_core::consensus::LocalLog;
use rollcall_meta_core::limits;

use super::compaction::LogGrowth;
use super::disk::RaftDisk;
use super::event_queue::ConsensusEventQueue;
use super::file::{RaftFile, RaftFileError};
use super::log::storage_error;
use super::succession::MemberNames;
use super::types::{
    Instant, LogEntry, LogId, Membership, RaftSnapshotMeta, Runtime, Snapshot, StorageError,
    TypeConfig,
};

/// The applied state, with its last log id and membership.
#[derive(Clone, Debug, Default)]
pub(super) struct AppliedState {
    pub(super) last: Option<LogId>,
    pub(super) membership: Membership,
    pub(super) state: ClusterState,
}

impl AppliedState {
    /// Loads the latest snapshot of a file.
    pub(super) fn load(file: &RaftFile) -> Result<Option<Self>, RaftFileError> {
        let stored = file.snapshot()?;
        stored.map(|(meta, data)| decode_snapshot(file, meta, &data)).transpose()
    }

    /// Applies the next log entry and returns the outcome of its command.
    pub(super) fn apply(&mut self, entry: &LogEntry) -> Option<CommandResult> {
        self.last = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(entry.log_id), membership.clone());
                None
            }
            EntryPayload::Normal(command) => Some(self.state.apply(command.clone())),
        }
    }

    pub(super) fn meta(&self) -> RaftSnapshotMeta {
        let (term, index) = self.last.map_or((0, 0), |last| (last.leader_id.term, last.index));
        RaftSnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
            snapshot_id: format!("{term}-{index}"),
        }
    }
}

/// The part of the state machine that its node reads.
#[derive(Debug, Default)]
pub(crate) struct Replica {
    applied: RefCell<AppliedState>,
    last_command: Cell<Option<u64>>,
    pub(super) growth: RefCell<LogGrowth>,
    /// Has one more reference while a snapshot is being built.
    builders: Rc<()>,
    /// The snapshot that openraft last read, and when. It reads the snapshot again for each attempt to reach a node that is down.
    served: RefCell<Option<(RaftSnapshotMeta, Arc<EncodedState>, Instant)>>,
}

impl Replica {
    /// The applied state. Must not be held across an `await`.
    pub(super) fn state(&self) -> Ref<'_, ClusterState> {
        Ref::map(self.applied.borrow(), |applied| &applied.state)
    }

    /// The index of the last applied command, unless the state comes from a snapshot.
    pub(super) fn last_command(&self) -> Option<u64> {
        self.last_command.get()
    }

    /// The applied state, and the commands that follow it in the file.
    pub(super) async fn local_log(&self, disk: &RaftDisk) -> Result<LocalLog, RaftFileError> {
        let applied = self.applied.borrow().clone();
        let next = applied.last.map_or(0, |last| last.index.saturating_add(1));
        let entries = disk.run(move |file| file.entries(next.., usize::MAX)).await?;
        // A leader's snapshot may have replaced the first entries meanwhile.
        let is_contiguous = entries.first().is_some_and(|first| first.log_id.index == next);
        let entries = if is_contiguous { entries } else { Vec::new() };
        let commands = entries.into_iter().filter_map(|entry| match entry.payload {
            EntryPayload::Normal(command) => Some(command),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        Ok(LocalLog { committed: applied.state, unconfirmed: commands.collect() })
    }

    pub(super) fn is_building_snapshot(&self) -> bool {
        Rc::strong_count(&self.builders) > 1
    }

    pub(super) fn expire_served_snapshot(&self) {
        let mut served = self.served.borrow_mut();
        served.take_if(|(_, _, at)| at.elapsed() >= limits::META_CATCH_UP_IDLE);
    }
}

/// The state machine of one node.
#[derive(Debug)]
pub(crate) struct ClusterStateMachine {
    disk: RaftDisk,
    replica: Rc<Replica>,
    events: Rc<RefCell<ConsensusEventQueue>>,
    names: Rc<RefCell<MemberNames>>,
}

impl ClusterStateMachine {
    /// Loads the latest snapshot. `events` receives that state and every later change.
    pub(crate) async fn load(
        disk: RaftDisk,
        events: Rc<RefCell<ConsensusEventQueue>>,
        names: Rc<RefCell<MemberNames>>,
    ) -> Result<Self, RaftFileError> {
        let stored = disk.run(AppliedState::load).await?;
        let machine = Self { disk, replica: Rc::default(), events, names };
        if let Some(applied) = stored {
            machine.replace(applied);
        }
        Ok(machine)
    }

    pub(super) fn replica(&self) -> Rc<Replica> {
        Rc::clone(&self.replica)
    }

    fn replace(&self, applied: AppliedState) {
        self.update_names(&applied);
        let index = applied.last.map_or(0, |last| last.index);
        self.events.borrow_mut().replace_state(index, &applied.state);
        self.replica.applied.replace(applied);
        self.replica.last_command.set(None);
        self.replica.growth.borrow_mut().on_snapshot();
    }

    fn apply_entry(&self, entry: LogEntry) -> Option<CommandResult> {
        let (mut applied, index) = (self.replica.applied.borrow_mut(), entry.log_id.index);
        let outcome = applied.apply(&entry);
        self.update_names(&applied);
        let bytes = bincode::serialized_size(&entry).ok();
        let bytes = bytes.and_then(|bytes| usize::try_from(bytes).ok());
        self.replica.growth.borrow_mut().on_applied(index, bytes.unwrap_or_default());
        if let EntryPayload::Normal(command) = entry.payload {
            self.replica.last_command.set(Some(index));
            self.events.borrow_mut().commit(index, command, &applied.state);
        }
        outcome
    }

    fn update_names(&self, applied: &AppliedState) {
        let mut names = self.names.borrow_mut();
        names.update(&applied.membership, &applied.state);
    }
}

fn decode_snapshot(
    file: &RaftFile,
    meta: RaftSnapshotMeta,
    data: &EncodedState,
) -> Result<AppliedState, RaftFileError> {
    let state = data.decode().ok_or_else(|| RaftFileError {
        path: file.path().to_owned(),
        what: format!("snapshot {} cannot be decoded", meta.snapshot_id),
    })?;
    Ok(AppliedState { last: meta.last_log_id, membership: meta.last_membership, state })
}

impl RaftStateMachine<TypeConfig> for ClusterStateMachine {
    type SnapshotBuilder = ClusterSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        let applied = self.replica.applied.borrow();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Option<CommandResult>>, StorageError>
    where
        I: IntoIterator<Item = LogEntry>,
    {
        Ok(entries.into_iter().map(|entry| self.apply_entry(entry)).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.replica.growth.borrow_mut().on_snapshot();
        ClusterSnapshotBuilder {
            disk: self.disk.clone(),
            _counted: Rc::clone(&self.replica.builders),
            events: Rc::clone(&self.events),
            last_event: self.events.borrow().last_index(),
            // The clone shares the stored values and the config entries.
            applied: self.replica.applied.borrow().clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Arc<EncodedState>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &RaftSnapshotMeta,
        snapshot: Box<Arc<EncodedState>>,
    ) -> Result<(), StorageError> {
        let meta = meta.clone();
        let signature = meta.signature();
        self.disk.snapshot_size().set(snapshot.len());
        let installed = self.disk.run_on_snapshot(move |file| {
            let applied = decode_snapshot(file, meta.clone(), &snapshot)?;
            file.install_snapshot(&meta, &snapshot)?;
            Ok(applied)
        });
        let subject = ErrorSubject::Snapshot(Some(signature));
        let applied = installed.await.map_err(storage_error(subject, ErrorVerb::Write))?;
        self.replace(applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let served = self.replica.served.take();
        let stored = self.disk.run_on_snapshot(move |file| {
            let current = file.snapshot_meta()?;
            match served.filter(|(meta, ..)| Some(meta) == current.as_ref()) {
                Some((meta, data, _)) => Ok(Some((meta, data))),
                None => Ok(file.snapshot()?.map(|(meta, data)| (meta, Arc::new(data)))),
            }
        });
        let failed = storage_error(ErrorSubject::Snapshot(None), ErrorVerb::Read);
        let Some((meta, data)) = stored.await.map_err(failed)? else {
            return Ok(None);
        };
        self.disk.snapshot_size().set(data.len());
        let served = (meta.clone(), data.clone(), Instant::now());
        self.replica.served.replace(Some(served));
        Ok(Some(snapshot(meta, data)))
    }
}

/// Builds a snapshot of the state at the time of its creation.
#[derive(Debug)]
pub(crate) struct ClusterSnapshotBuilder {
    disk: RaftDisk,
    _counted: Rc<()>,
    events: Rc<RefCell<ConsensusEventQueue>>,
    /// The index of the last command that the state includes.
    last_event: u64,
    applied: AppliedState,
}

impl ClusterSnapshotBuilder {
    /// Encodes and saves the state. Each piece of a large one is a job of its own, so that the log is written in between.
    async fn save(&self) -> Result<Arc<EncodedState>, RaftFileError> {
        let (applied, size) = (self.applied.clone(), self.disk.snapshot_size().clone());
        // The time allowed for the job follows the size, and the state may have grown manyfold since the previous snapshot.
        let configs = applied.state.settings().configs();
        let estimate = configs.bytes() + configs.len() * limits::CONFIG_OVERHEAD_BYTES;
        size.set(size.get().max(estimate));
        let is_small = |data: &EncodedState| data.len() <= limits::RAFT_SNAPSHOT_WRITE_BYTES;
        let encoded = self.disk.run_on_snapshot(move |file| {
            let data = Arc::new(EncodedState::of(&applied.state));
            size.set(data.len());
            if is_small(&data) {
                file.save_snapshot(&applied.meta(), &data)?;
            }
            Ok(data)
        });
        let data = encoded.await?;
        if is_small(&data) {
            return Ok(data);
        }
        let mut record = 0;
        let size = limits::RAFT_SNAPSHOT_WRITE_BYTES;
        for offset in (0..data.len()).step_by(size) {
            let data = Arc::clone(&data);
            record = self
                .disk
                .run(move |file| file.stage_snapshot(record, &data.read(offset, size)))
                .await?;
        }
        let meta = self.applied.meta();
        let save = move |file: &RaftFile| file.save_staged_snapshot(&meta, &data).map(|()| data);
        self.disk.run_on_snapshot(save).await
    }
}

impl RaftSnapshotBuilder<TypeConfig> for ClusterSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        // A node that starts from a snapshot does not replay the writes before it, so their versions must be in the
        // history by then.
        let has_history = self.applied.state.settings().configs().is_used();
        while has_history && !self.events.borrow().is_saved(self.last_event) {
            Runtime::sleep(limits::CONFIG_SAVE_POLL_INTERVAL).await;
        }
        let meta = self.applied.meta();
        let failed =
            storage_error(ErrorSubject::Snapshot(Some(meta.signature())), ErrorVerb::Write);
        Ok(snapshot(meta, self.save().await.map_err(failed)?))
    }
}

fn snapshot(meta: RaftSnapshotMeta, data: Arc<EncodedState>) -> Snapshot {
    Snapshot { meta, snapshot: Box::new(data) }
}
