//! The Raft file of a meta node: its vote, its log and its latest snapshot. Every write blocks
//! until it is fsynced.
//!
//! The replicated state is stored only in the snapshot, with its last applied log id. A start
//! applies the later log entries again.

use std::fmt;
use std::fs;
use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};

use openraft::EntryPayload;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};
use rollcall_io::encryption::{Cipher, Keyring};
use rollcall_io::file::{read_if_exists, replace};
use rollcall_meta_core::FileFormat;
use rollcall_meta_core::cluster::EncodedState;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::record::{RaftRecordError, decode_record, encode_record};
use super::types::{LogEntry, LogId, RaftSnapshotMeta, Vote};
use crate::database::{
    DatabaseSpec, METADATA, OpenError, SecretTable, begin_write, decode, encode, raise_format,
    read_metadata,
};

/// The name and format of the Raft file.
pub(crate) const SPEC: DatabaseSpec = DatabaseSpec {
    file: "raft.redb",
    // Increase this whenever the encoding of an entry, a vote or the cluster state changes.
    format: 1,
    format_with_configs: 2,
    upgraded_format: 3,
    record_format: 4,
    round_format: 5,
    extended_format: 6,
    oldest_format: 1,
    cache_bytes: 4 << 20,
    remedy: "the file holds the Raft vote and log of this meta node, so never restore an older copy; remove it together with `raft-owner` and \
             `node` to rejoin the cluster as a new node",
    tables: |walk| {
        walk.skip(NEXT_SNAPSHOT);
        walk.secret(&LOG)?;
        walk.secret(&SNAPSHOT)
    },
};
/// Records which node had a Raft file, to detect its loss. A node that forgot its vote could vote
/// twice.
const OWNER_FILE: &str = "raft-owner";
const LOG: SecretTable<u64> = SecretTable::new("log");
const SNAPSHOT: SecretTable<u64> = SecretTable::new("snapshot");
/// The records of a snapshot that is being written in pieces. They are sealed for [`SNAPSHOT`].
const NEXT_SNAPSHOT: TableDefinition<u64, &[u8]> = TableDefinition::new("snapshot.next");
/// The snapshot bytes per record. redb rounds a record and its headers up to a power of two.
const CHUNK_BYTES: usize = (1 << 20) - 256;

/// A single value: its key in the metadata table, and the index in its record header.
#[derive(Clone, Copy, Debug)]
struct RaftValueKey(&'static str, u64);

const NODE: RaftValueKey = RaftValueKey("node", 1);
const VOTE: RaftValueKey = RaftValueKey("vote", 2);
const COMMITTED: RaftValueKey = RaftValueKey("committed", 3);
const PURGED: RaftValueKey = RaftValueKey("purged", 4);
const SNAPSHOT_META: RaftValueKey = RaftValueKey("snapshot", 5);

/// The metadata and length of the stored snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct StoredSnapshotInfo {
    meta: RaftSnapshotMeta,
    bytes: u64,
}

/// The open Raft file.
#[derive(Debug)]
pub struct RaftFile {
    path: PathBuf,
    database: Database,
    cipher: Cipher,
}

/// A failed read or write, with the file's path.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {what}")]
pub(crate) struct RaftFileError {
    pub(crate) path: PathBuf,
    pub(crate) what: String,
}

/// A failure before the file's path is attached.
#[derive(Debug, thiserror::Error)]
enum RaftStorageFault {
    #[error("{0}")]
    Store(redb::Error),
    #[error("{0}")]
    Record(String),
}

impl<E: Into<redb::Error>> From<E> for RaftStorageFault {
    fn from(error: E) -> Self {
        Self::Store(error.into())
    }
}

fn invalid_record(what: impl fmt::Display) -> impl FnOnce(RaftRecordError) -> RaftStorageFault {
    move |flaw| RaftStorageFault::Record(format!("{what} {flaw}"))
}

impl RaftFile {
    /// Opens or creates the file of this node and verifies all its content.
    pub fn open(directory: &Path, node: u64, keys: &Keyring) -> Result<Self, OpenError> {
        let owner = directory.join(OWNER_FILE);
        let failed = |error: io::Error| OpenError::File(owner.clone(), error.into());
        let mark = format!("{node:016x}\n");
        let is_marked = read_if_exists(&owner).map_err(failed)? == Some(mark.clone().into_bytes());
        let path = directory.join(SPEC.file);
        if is_marked && !path.exists() {
            return Err(missing(&path, node));
        }
        let opened = SPEC.open(directory, keys, false, |write| prepare(write, node))?;
        let file = Self { path: opened.path, database: opened.database, cipher: opened.cipher };
        file.verify(node)?;
        if !is_marked {
            replace(&owner, mark.as_bytes())
                .map_err(|error| failed(io::Error::other(error.to_string())))?;
        }
        Ok(file)
    }

    /// Opens the file again after a failure. It is never created, even if the whole directory is empty: this node has voted with it.
    pub(crate) fn reopen(directory: &Path, node: u64, keys: &Keyring) -> Result<Self, OpenError> {
        let path = directory.join(SPEC.file);
        if !path.exists() {
            return Err(missing(&path, node));
        }
        let database = SPEC.reopen(&path);
        let database = database.map_err(|error| SPEC.classify_error(&path, error))?;
        let cipher = SPEC.cipher_of(&path, &database, keys)?;
        let file = Self { path, database, cipher };
        file.verify(node).map(|()| file)
    }

    fn verify(&self, node: u64) -> Result<(), OpenError> {
        self.check(node).map_err(|fault| match fault {
            RaftStorageFault::Store(error) => SPEC.classify_error(&self.path, error),
            RaftStorageFault::Record(what) => SPEC.damaged(&self.path, what),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads everything, so that damage is found before the node takes part in Raft.
    fn check(&self, node: u64) -> Result<(), RaftStorageFault> {
        match self.read_value::<u64>(NODE)? {
            Some(owner) if owner == node => {}
            owner => {
                let owner = owner.unwrap_or_default();
                let what = format!(
                    "the file belongs to node id {owner:016x}, but this node's id is {node:016x}"
                );
                return Err(RaftStorageFault::Record(what));
            }
        }
        self.read_value::<Vote>(VOTE)?;
        self.read_value::<LogId>(COMMITTED)?;
        let purged = self.read_value::<LogId>(PURGED)?;
        let first = purged.map_or(0, |purged| purged.index + 1);
        let log = self.database.begin_read()?.open_table(LOG.0)?;
        for (expected, record) in (first..).zip(log.iter()?) {
            let (index, bytes) = record?;
            if index.value() != expected {
                return Err(RaftStorageFault::Record(format!("log entry {expected} is missing")));
            }
            entry(&self.cipher, expected, bytes.value())?;
        }
        self.read_snapshot(|_| ()).map(drop)
    }

    /// The last vote.
    pub(crate) fn vote(&self) -> Result<Option<Vote>, RaftFileError> {
        self.with_path(self.read_value(VOTE))
    }

    /// The commit index as of the last append.
    pub(crate) fn committed(&self) -> Result<Option<LogId>, RaftFileError> {
        self.with_path(self.read_value(COMMITTED))
    }

    /// The last purged entry.
    pub(crate) fn purged(&self) -> Result<Option<LogId>, RaftFileError> {
        self.with_path(self.read_value(PURGED))
    }

    /// The last entry of the log.
    pub(crate) fn last(&self) -> Result<Option<LogId>, RaftFileError> {
        self.with_path(self.read_last())
    }

    fn read_last(&self) -> Result<Option<LogId>, RaftStorageFault> {
        let log = self.database.begin_read()?.open_table(LOG.0)?;
        let last = log.last()?;
        let last = last.map(|(index, bytes)| entry(&self.cipher, index.value(), bytes.value()));
        last.transpose().map(|entry| entry.map(|entry| entry.log_id))
    }

    /// The existing entries of a range, up to `bytes_max` but at least one.
    pub(crate) fn entries(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, RaftFileError> {
        self.with_path(self.read_entries(range, bytes_max))
    }

    fn read_entries(
        &self,
        range: impl RangeBounds<u64>,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>, RaftStorageFault> {
        let (mut entries, mut bytes_read) = (Vec::new(), 0);
        let log = self.database.begin_read()?.open_table(LOG.0)?;
        for record in log.range((range.start_bound().cloned(), range.end_bound().cloned()))? {
            let (index, bytes) = record?;
            bytes_read += bytes.value().len();
            if bytes_read > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry(&self.cipher, index.value(), bytes.value())?);
        }
        Ok(entries)
    }

    /// Writes a vote.
    pub(crate) fn save_vote(&self, vote: &Vote) -> Result<(), RaftFileError> {
        self.transact(|write| Ok(put(write, VOTE, vote)?))
    }

    /// Appends entries and saves the commit index in the same transaction.
    pub(crate) fn append(
        &self,
        entries: &[LogEntry],
        committed: Option<LogId>,
    ) -> Result<(), RaftFileError> {
        self.transact(|write| {
            let mut log = write.open_table(LOG.0)?;
            for entry in entries {
                let index = entry.log_id.index;
                let record = encode_record(index, &encode(entry));
                log.insert(index, &*LOG.seal(&self.cipher, &index, record))?;
            }
            let format = entries.iter().map(format_of).max().unwrap_or_default();
            raise_format(write, SPEC.format_for(format))?;
            committed.map_or(Ok(()), |committed| Ok(put(write, COMMITTED, &committed)?))
        })
    }

    /// Removes the entries from this index on.
    pub(crate) fn truncate(&self, from: u64) -> Result<(), RaftFileError> {
        self.transact(|write| Ok(write.open_table(LOG.0)?.retain_in(from.., |_, _| false)?))
    }

    /// Removes the entries up to and including this one.
    pub(crate) fn purge(&self, to: LogId) -> Result<(), RaftFileError> {
        self.transact(|write| purge_log(write, to))
    }

    /// Whether the stored snapshot includes this entry.
    pub(crate) fn has_snapshot_of(&self, entry: LogId) -> Result<bool, RaftFileError> {
        let stored = self.snapshot_meta()?;
        Ok(stored.is_some_and(|meta| meta.last_log_id >= Some(entry)))
    }

    /// The metadata of the latest snapshot.
    pub(crate) fn snapshot_meta(&self) -> Result<Option<RaftSnapshotMeta>, RaftFileError> {
        let stored = self.with_path(self.read_value::<StoredSnapshotInfo>(SNAPSHOT_META))?;
        Ok(stored.map(|stored| stored.meta))
    }

    /// The latest snapshot.
    pub(crate) fn snapshot(
        &self,
    ) -> Result<Option<(RaftSnapshotMeta, EncodedState)>, RaftFileError> {
        let mut data = EncodedState::default();
        let meta = self.with_path(self.read_snapshot(|chunk| data.push(chunk)))?;
        Ok(meta.map(|meta| (meta, data)))
    }

    fn read_snapshot(
        &self,
        mut on_chunk: impl FnMut(&[u8]),
    ) -> Result<Option<RaftSnapshotMeta>, RaftStorageFault> {
        let Some(info) = self.read_value::<StoredSnapshotInfo>(SNAPSHOT_META)? else {
            return Ok(None);
        };
        let mut found = 0;
        for record in self.database.begin_read()?.open_table(SNAPSHOT.0)?.iter()? {
            let (number, bytes) = record?;
            let number = number.value();
            let record = SNAPSHOT.open(&self.cipher, &number, bytes.value())?;
            let chunk = decode_record(number, &record);
            let chunk = chunk.map_err(invalid_record(format_args!("snapshot piece {number}")))?;
            found += chunk.len() as u64;
            on_chunk(chunk);
        }
        if found != info.bytes {
            let written = info.bytes;
            let what = format!("snapshot has {found} bytes, expected {written}");
            return Err(RaftStorageFault::Record(what));
        }
        Ok(Some(info.meta))
    }

    /// Saves a snapshot, unless a newer one is stored.
    pub(crate) fn save_snapshot(
        &self,
        meta: &RaftSnapshotMeta,
        data: &EncodedState,
    ) -> Result<(), RaftFileError> {
        self.transact(|write| {
            if self.has_newer_snapshot(meta)? {
                return Ok(());
            }
            put_snapshot(write, &self.cipher, meta, data)
        })
    }

    /// Writes a piece of a snapshot beside the stored one, from record `first` on. Returns the number of the next record.
    pub(crate) fn stage_snapshot(&self, first: u64, piece: &[u8]) -> Result<u64, RaftFileError> {
        self.transact(|write| {
            put_chunks(write, &self.cipher, NEXT_SNAPSHOT, first, piece.chunks(CHUNK_BYTES))
        })?;
        Ok(first + piece.len().div_ceil(CHUNK_BYTES) as u64)
    }

    /// Like [`Self::save_snapshot`], after all pieces of `data` were staged.
    pub(crate) fn save_staged_snapshot(
        &self,
        meta: &RaftSnapshotMeta,
        data: &EncodedState,
    ) -> Result<(), RaftFileError> {
        self.transact(|write| {
            if self.has_newer_snapshot(meta)? {
                write.delete_table(NEXT_SNAPSHOT)?;
                return Ok(());
            }
            write.delete_table(SNAPSHOT.0)?;
            write.rename_table(NEXT_SNAPSHOT, SNAPSHOT.0)?;
            put_snapshot_info(write, meta, data)
        })
    }

    /// Saves a leader's snapshot and, in the same transaction, purges the entries that it includes. Does nothing if a newer one is stored.
    pub(crate) fn install_snapshot(
        &self,
        meta: &RaftSnapshotMeta,
        data: &EncodedState,
    ) -> Result<(), RaftFileError> {
        self.transact(|write| {
            if self.has_newer_snapshot(meta)? {
                return Ok(());
            }
            put_snapshot(write, &self.cipher, meta, data)?;
            meta.last_log_id.map_or(Ok(()), |last| purge_log(write, last))
        })
    }

    fn has_newer_snapshot(&self, meta: &RaftSnapshotMeta) -> Result<bool, RaftStorageFault> {
        let stored = self.read_value::<StoredSnapshotInfo>(SNAPSHOT_META)?;
        Ok(stored.is_some_and(|stored| stored.meta.last_log_id > meta.last_log_id))
    }

    /// Replaces the snapshot and clears the log, which then continues after the snapshot.
    pub(crate) fn reset_to_snapshot(
        &self,
        meta: &RaftSnapshotMeta,
        data: &EncodedState,
    ) -> Result<(), RaftFileError> {
        self.transact(|write| {
            put_snapshot(write, &self.cipher, meta, data)?;
            write.open_table(LOG.0)?.retain(|_, _| false)?;
            if let Some(last) = meta.last_log_id {
                put(write, PURGED, &last)?;
                put(write, COMMITTED, &last)?;
            }
            Ok(())
        })
    }

    /// Deletes the Raft state of a node that has stopped being a voter.
    pub fn remove(directory: &Path) -> io::Result<()> {
        // The owner file goes first. Without it, a missing Raft file is not an error.
        [OWNER_FILE, SPEC.file]
            .into_iter()
            .try_for_each(|name| fs::remove_file(directory.join(name)))
    }

    /// Whether the directory belongs to a meta node.
    pub fn exists_in(directory: &Path) -> bool {
        directory.join(OWNER_FILE).exists()
    }

    /// Whether the directory has no Raft state at all, so that a start creates an empty one.
    pub fn is_absent_from(directory: &Path) -> bool {
        // A file that cannot be examined is not absent.
        let is_absent = |name| matches!(directory.join(name).try_exists(), Ok(false));
        [OWNER_FILE, SPEC.file].into_iter().all(is_absent)
    }

    fn read_value<T: DeserializeOwned>(
        &self,
        metadata_key: RaftValueKey,
    ) -> Result<Option<T>, RaftStorageFault> {
        let RaftValueKey(key, index) = metadata_key;
        let Some(bytes) = read_metadata(&self.database, key)? else {
            return Ok(None);
        };
        let body = decode_record(index, &bytes).map_err(invalid_record(key))?;
        decode(body).map(Some).ok_or(RaftRecordError::Undecodable).map_err(invalid_record(key))
    }

    /// Runs one atomic write transaction.
    fn transact(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<(), RaftStorageFault>,
    ) -> Result<(), RaftFileError> {
        let written =
            begin_write(&self.database).map_err(RaftStorageFault::from).and_then(|write| {
                change(&write)?;
                Ok(write.commit()?)
            });
        self.with_path(written)
    }

    fn with_path<T>(&self, result: Result<T, RaftStorageFault>) -> Result<T, RaftFileError> {
        result.map_err(|fault| RaftFileError { path: self.path.clone(), what: fault.to_string() })
    }
}

fn missing(path: &Path, node: u64) -> OpenError {
    let what = format!("the file is missing, but this node (id {node:016x}) has voted with it");
    SPEC.damaged(path, what)
}

fn purge_log(write: &WriteTransaction, to: LogId) -> Result<(), RaftStorageFault> {
    write.open_table(LOG.0)?.retain_in(..=to.index, |_, _| false)?;
    Ok(put(write, PURGED, &to)?)
}

fn put_snapshot(
    write: &WriteTransaction,
    cipher: &Cipher,
    meta: &RaftSnapshotMeta,
    data: &EncodedState,
) -> Result<(), RaftStorageFault> {
    put_chunks(write, cipher, SNAPSHOT.0, 0, data.pieces(CHUNK_BYTES))?;
    put_snapshot_info(write, meta, data)
}

/// Writes snapshot records from number `first` on. Record 0 replaces the table.
fn put_chunks(
    write: &WriteTransaction,
    cipher: &Cipher,
    table: TableDefinition<u64, &[u8]>,
    first: u64,
    data: impl Iterator<Item = impl AsRef<[u8]>>,
) -> Result<(), RaftStorageFault> {
    if first == 0 {
        write.delete_table(table)?;
    }
    let mut chunks = write.open_table(table)?;
    for (number, chunk) in (first..).zip(data) {
        let record = encode_record(number, chunk.as_ref());
        chunks.insert(number, &*SNAPSHOT.seal(cipher, &number, record))?;
    }
    Ok(())
}

fn put_snapshot_info(
    write: &WriteTransaction,
    meta: &RaftSnapshotMeta,
    data: &EncodedState,
) -> Result<(), RaftStorageFault> {
    raise_format(write, SPEC.format_for(data.file_format()))?;
    let info = StoredSnapshotInfo { meta: meta.clone(), bytes: data.len() as u64 };
    Ok(put(write, SNAPSHOT_META, &info)?)
}

/// Writes the initial content of a new file.
fn prepare(write: &WriteTransaction, node: u64) -> Result<(), redb::Error> {
    write.open_table(LOG.0)?;
    write.open_table(SNAPSHOT.0)?;
    put(write, NODE, &node)
}

fn put(
    write: &WriteTransaction,
    metadata_key: RaftValueKey,
    value: &impl Serialize,
) -> Result<(), redb::Error> {
    let RaftValueKey(key, index) = metadata_key;
    let mut metadata = write.open_table(METADATA)?;
    metadata.insert(key, &*encode_record(index, &encode(value)))?;
    Ok(())
}

fn format_of(entry: &LogEntry) -> FileFormat {
    match &entry.payload {
        EntryPayload::Normal(command) => command.file_format(),
        EntryPayload::Blank | EntryPayload::Membership(_) => FileFormat::Settings,
    }
}

/// Decodes a log record.
fn entry(cipher: &Cipher, index: u64, bytes: &[u8]) -> Result<LogEntry, RaftStorageFault> {
    let what = format_args!("log entry {index}");
    let record = LOG.open(cipher, &index, bytes)?;
    let body = decode_record(index, &record).map_err(invalid_record(what))?;
    let stored = decode::<LogEntry>(body).filter(|entry| entry.log_id.index == index);
    stored.ok_or(RaftRecordError::Undecodable).map_err(invalid_record(what))
}

#[cfg(test)]
mod tests;
