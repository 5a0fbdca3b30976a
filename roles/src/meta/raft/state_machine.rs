//! openraft's state machine. Commands are applied in memory; snapshots are encoded and decoded on
//! the disk thread.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, ErrorSubject, ErrorVerb, RaftSnapshotBuilder};
use rollcall_core::meta::cluster::{ClusterState, CommandResult};

use super::disk::RaftDisk;
use super::event_queue::ConsensusEventQueue;
use super::file::{RaftFile, RaftFileError};
use super::log::storage_error;
use super::succession::MemberNames;
use super::types::{
    LogEntry, LogId, Membership, RaftSnapshotMeta, Snapshot, StorageError, TypeConfig,
};
use crate::meta::database::{decode, encode};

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
        stored
            .map(|(meta, data)| decode_snapshot(file, meta, &data))
            .transpose()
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
        let (term, index) = self
            .last
            .map_or((0, 0), |last| (last.leader_id.term, last.index));
        RaftSnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
            snapshot_id: format!("{term}-{index}"),
        }
    }
}

/// The state machine of one node.
#[derive(Debug)]
pub(crate) struct ClusterStateMachine {
    disk: RaftDisk,
    applied: AppliedState,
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
        let mut replica = Self {
            disk,
            applied: AppliedState::default(),
            events,
            names,
        };
        if let Some(applied) = stored {
            replica.replace(applied);
        }
        Ok(replica)
    }

    fn replace(&mut self, applied: AppliedState) {
        self.applied = applied;
        self.update_names();
        let index = self.applied.last.map_or(0, |last| last.index);
        self.events
            .borrow_mut()
            .replace_state(index, &self.applied.state);
    }

    fn apply_entry(&mut self, entry: LogEntry) -> Option<CommandResult> {
        let outcome = self.applied.apply(&entry);
        self.update_names();
        if let EntryPayload::Normal(command) = entry.payload {
            let mut feed = self.events.borrow_mut();
            feed.commit(entry.log_id.index, command, &self.applied.state);
        }
        outcome
    }

    fn update_names(&self) {
        let mut names = self.names.borrow_mut();
        names.update(&self.applied.membership, &self.applied.state);
    }
}

/// Decodes a snapshot.
fn decode_snapshot(
    file: &RaftFile,
    meta: RaftSnapshotMeta,
    data: &[u8],
) -> Result<AppliedState, RaftFileError> {
    let state = decode(data).ok_or_else(|| RaftFileError {
        path: file.path().to_owned(),
        what: format!("snapshot {} cannot be decoded", meta.snapshot_id),
    })?;
    Ok(AppliedState {
        last: meta.last_log_id,
        membership: meta.last_membership,
        state,
    })
}

impl RaftStateMachine<TypeConfig> for ClusterStateMachine {
    type SnapshotBuilder = ClusterSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Option<CommandResult>>, StorageError>
    where
        I: IntoIterator<Item = LogEntry>,
    {
        Ok(entries
            .into_iter()
            .map(|entry| self.apply_entry(entry))
            .collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        ClusterSnapshotBuilder {
            disk: self.disk.clone(),
            // The clone shares the stored values.
            applied: self.applied.clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Bytes>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &RaftSnapshotMeta,
        snapshot: Box<Bytes>,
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
        let applied = installed
            .await
            .map_err(storage_error(subject, ErrorVerb::Write))?;
        self.replace(applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let stored = self.disk.run_on_snapshot(|file| file.snapshot()).await;
        let stored =
            stored.map_err(storage_error(ErrorSubject::Snapshot(None), ErrorVerb::Read))?;
        let bytes = stored.as_ref().map_or(0, |(_, data)| data.len());
        self.disk.snapshot_size().set(bytes);
        Ok(stored.map(|(meta, data)| snapshot(meta, data)))
    }
}

/// Builds a snapshot of the state at the time of its creation.
#[derive(Debug)]
pub(crate) struct ClusterSnapshotBuilder {
    disk: RaftDisk,
    applied: AppliedState,
}

impl RaftSnapshotBuilder<TypeConfig> for ClusterSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let (applied, size) = (self.applied.clone(), self.disk.snapshot_size().clone());
        let written = self.disk.run_on_snapshot(move |file| {
            let (meta, data) = (applied.meta(), encode(&applied.state));
            size.set(data.len());
            file.save_snapshot(&meta, &data)?;
            Ok(snapshot(meta, data))
        });
        let subject = ErrorSubject::Snapshot(Some(self.applied.meta().signature()));
        written
            .await
            .map_err(storage_error(subject, ErrorVerb::Write))
    }
}

fn snapshot(meta: RaftSnapshotMeta, data: Vec<u8>) -> Snapshot {
    Snapshot {
        meta,
        snapshot: Box::new(data.into()),
    }
}
