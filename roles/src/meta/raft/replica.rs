//! openraft's state machine. Commands are applied in memory; snapshots are encoded and decoded on
//! the disk thread.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, ErrorSubject, ErrorVerb, RaftSnapshotBuilder};
use rollcall_core::meta::cluster::{ClusterState, Outcome};

use super::disk::Disk;
use super::feed::Feed;
use super::file::{FileError, RaftFile};
use super::log::told;
use super::types::{LogEntry, LogId, Membership, Meta, Snapshot, StorageError, TypeConfig};
use crate::meta::database::{decode, encode};

/// The applied state, with its last log id and membership.
#[derive(Clone, Debug, Default)]
pub(super) struct Applied {
    pub(super) last: Option<LogId>,
    pub(super) membership: Membership,
    pub(super) state: ClusterState,
}

impl Applied {
    /// Loads the latest snapshot of a file.
    pub(super) fn of(file: &RaftFile) -> Result<Option<Self>, FileError> {
        let held = file.snapshot()?;
        held.map(|(meta, data)| read(file, meta, &data)).transpose()
    }

    /// Applies the next log entry and returns the outcome of its command.
    pub(super) fn take(&mut self, entry: &LogEntry) -> Option<Outcome> {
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

    pub(super) fn meta(&self) -> Meta {
        let (term, index) = self
            .last
            .map_or((0, 0), |last| (last.leader_id.term, last.index));
        Meta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
            snapshot_id: format!("{term}-{index}"),
        }
    }
}

/// The state machine of one node.
#[derive(Debug)]
pub(crate) struct Replica {
    disk: Disk,
    applied: Applied,
    feed: Rc<RefCell<Feed>>,
}

impl Replica {
    /// Loads the latest snapshot. `feed` receives that state and every later change.
    pub(crate) async fn load(disk: Disk, feed: Rc<RefCell<Feed>>) -> Result<Self, FileError> {
        let held = disk.run(Applied::of).await?;
        let mut replica = Self {
            disk,
            applied: Applied::default(),
            feed,
        };
        if let Some(applied) = held {
            replica.replace(applied);
        }
        Ok(replica)
    }

    fn replace(&mut self, applied: Applied) {
        self.applied = applied;
        let index = self.applied.last.map_or(0, |last| last.index);
        self.feed.borrow_mut().jump(index, &self.applied.state);
    }

    fn take(&mut self, entry: LogEntry) -> Option<Outcome> {
        let outcome = self.applied.take(&entry);
        if let EntryPayload::Normal(command) = entry.payload {
            let mut feed = self.feed.borrow_mut();
            feed.commit(entry.log_id.index, command, &self.applied.state);
        }
        outcome
    }
}

/// Decodes a snapshot.
fn read(file: &RaftFile, meta: Meta, data: &[u8]) -> Result<Applied, FileError> {
    let state = decode(data).ok_or_else(|| FileError {
        path: file.path().to_owned(),
        what: format!("snapshot {} cannot be decoded", meta.snapshot_id),
    })?;
    Ok(Applied {
        last: meta.last_log_id,
        membership: meta.last_membership,
        state,
    })
}

impl RaftStateMachine<TypeConfig> for Replica {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Option<Outcome>>, StorageError>
    where
        I: IntoIterator<Item = LogEntry>,
    {
        Ok(entries.into_iter().map(|entry| self.take(entry)).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        Builder {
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
        meta: &Meta,
        snapshot: Box<Bytes>,
    ) -> Result<(), StorageError> {
        let meta = meta.clone();
        let signature = meta.signature();
        let installed = self.disk.run(move |file| {
            let applied = read(file, meta.clone(), &snapshot)?;
            file.save_snapshot(&meta, &snapshot)?;
            Ok(applied)
        });
        let subject = ErrorSubject::Snapshot(Some(signature));
        let applied = installed.await.map_err(told(subject, ErrorVerb::Write))?;
        self.replace(applied);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let held = self.disk.run(|file| file.snapshot()).await;
        let held = held.map_err(told(ErrorSubject::Snapshot(None), ErrorVerb::Read))?;
        Ok(held.map(|(meta, data)| snapshot(meta, data)))
    }
}

/// Builds a snapshot of the state at the time of its creation.
#[derive(Debug)]
pub(crate) struct Builder {
    disk: Disk,
    applied: Applied,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let applied = self.applied.clone();
        let written = self.disk.run(move |file| {
            let (meta, data) = (applied.meta(), encode(&applied.state));
            file.save_snapshot(&meta, &data)?;
            Ok(snapshot(meta, data))
        });
        let subject = ErrorSubject::Snapshot(Some(self.applied.meta().signature()));
        written.await.map_err(told(subject, ErrorVerb::Write))
    }
}

fn snapshot(meta: Meta, data: Vec<u8>) -> Snapshot {
    Snapshot {
        meta,
        snapshot: Box::new(data.into()),
    }
}
