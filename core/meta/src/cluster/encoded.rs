//! The bytes of a snapshot, without a copy of the config entries.
//!
//! The entries are most of a large state. They are held decoded, so the live state shares them, and
//! each is encoded only when its bytes are read.

use std::sync::Arc;
use std::{fmt, io};

use super::ClusterState;
use super::encoding::{WithStore, format_of};
use crate::config_store::{ConfigEntry, shared};
use crate::{FileFormat, UnfilteredConfigs};

/// The marker and the number of entries.
const HEAD_BYTES: usize = 1 + 8;

/// An encoded [`ClusterState`], or the beginning of one.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct EncodedState {
    /// The marker and the number of entries, if the state has a store.
    head: Option<(u8, u64)>,
    /// Each with the offset at which it ends.
    entries: Vec<(usize, Arc<ConfigEntry>)>,
    /// The bytes after them.
    rest: Vec<u8>,
}

impl EncodedState {
    /// Encodes a state.
    pub fn of(state: &ClusterState) -> Self {
        let store = state.settings.configs();
        let rest = bincode::serialize(&WithStore(state, &store.with_entries([])));
        let mut encoded = Self {
            rest: rest.expect("strings, numbers and lists always serialize"),
            ..Self::default()
        };
        encoded.take_head();
        encoded.head = encoded.head.map(|(marker, _)| (marker, store.len_all() as u64));
        for entry in store.iter_all() {
            encoded.add(Arc::clone(entry));
        }
        encoded
    }

    /// The number of bytes.
    pub fn len(&self) -> usize {
        self.entries_end() + self.rest.len()
    }

    /// Whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The format of a file that stores the state.
    pub fn file_format(&self) -> FileFormat {
        format_of(&self.read(0, 1))
    }

    /// Appends the next bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.rest.extend_from_slice(bytes);
        self.take_head();
        let start = self.entries_end();
        // An entry that cannot be decoded is incomplete. Otherwise `decode` fails in the end.
        while self.lacks_entries()
            && let Some(unread) = self.rest.get(self.entries_end() - start..)
            && let Ok(entry) = bincode::deserialize(unread)
        {
            self.add(shared(entry));
        }
        let used = self.entries_end() - start;
        self.rest.drain(..used.min(self.rest.len()));
    }

    /// Up to `bytes_max` bytes from `offset` on.
    pub fn read(&self, offset: usize, bytes_max: usize) -> Vec<u8> {
        let length = self.len().saturating_sub(offset).min(bytes_max);
        let mut window = Window { skip: offset, room: length, bytes: Vec::with_capacity(length) };
        let first = self.entries.partition_point(|(end, _)| *end <= offset);
        match (self.entries[..first].last(), self.head) {
            (Some((end, _)), _) => window.skip -= end,
            (None, Some(head)) => window.encode(&head),
            (None, None) => {}
        }
        let mut entries = self.entries[first..].iter();
        while window.room > 0
            && let Some((_, entry)) = entries.next()
        {
            window.encode(entry);
        }
        window.add(&self.rest);
        window.bytes
    }

    /// All bytes, in pieces of this size.
    pub fn pieces(&self, size: usize) -> impl Iterator<Item = Vec<u8>> {
        (0..self.len()).step_by(size).map(move |offset| self.read(offset, size))
    }

    /// The state, unless the bytes are incomplete or invalid.
    pub fn decode(&self) -> Option<ClusterState> {
        let Some((marker, _)) = self.head else {
            return bincode::deserialize(&self.rest).ok();
        };
        if self.lacks_entries() {
            return None;
        }
        let without_entries = [&[marker][..], &0_u64.to_le_bytes(), &self.rest].concat();
        let mut state: ClusterState = bincode::deserialize(&without_entries).ok()?;
        let entries = self.entries.iter().map(|(_, it)| Arc::clone(it));
        let store = state.settings.configs().with_entries(entries);
        state.settings = state.settings.with_configs(store);
        Some(state)
    }

    fn take_head(&mut self) {
        if self.head.is_none()
            && ClusterState::has_configs(&self.rest)
            && let Ok(head) = bincode::deserialize(&self.rest)
        {
            self.head = Some(head);
            self.rest.drain(..HEAD_BYTES);
        }
    }

    fn lacks_entries(&self) -> bool {
        self.head.is_some_and(|(_, count)| count > self.entries.len() as u64)
    }

    fn entries_end(&self) -> usize {
        let head_end = self.head.map_or(0, |_| HEAD_BYTES);
        self.entries.last().map_or(head_end, |(end, _)| *end)
    }

    fn add(&mut self, entry: Arc<ConfigEntry>) {
        let bytes = bincode::serialized_size(&entry).ok().and_then(|it| usize::try_from(it).ok());
        self.entries.push((self.entries_end() + bytes.unwrap_or_default(), entry));
    }
}

impl fmt::Debug for EncodedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an encoded state of {} bytes", self.len())
    }
}

/// Keeps a range of the bytes that it is given.
struct Window {
    skip: usize,
    room: usize,
    bytes: Vec<u8>,
}

impl Window {
    fn add(&mut self, bytes: &[u8]) {
        let skipped = self.skip.min(bytes.len());
        let kept = self.room.min(bytes.len() - skipped);
        self.bytes.extend_from_slice(&bytes[skipped..skipped + kept]);
        self.skip -= skipped;
        self.room -= kept;
    }

    fn encode(&mut self, value: &impl serde::Serialize) {
        bincode::serialize_into(self, value).expect("a window takes all bytes");
    }
}

impl io::Write for Window {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.add(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::cluster::{ClusterCommand, CommandPiece, TableRound};
    use crate::config_store::tests::{UPGRADE, put};

    #[test]
    fn pieces_of_any_size_are_the_plain_encoding_and_share_the_live_entries() {
        let write = |name, bytes| MetaCommand::Config(put(name, &"é".repeat(bytes)));
        let whole = [
            MetaCommand::ClientsOpen(Vec::new()),
            write("encoded-1", 1),
            write("encoded-2", 300),
            UPGRADE,
        ];
        let pieces =
            CommandPiece::split(&write("encoded-3", 40_000), 1, 1).map(ClusterCommand::Piece);
        let mut state = ClusterState::default();
        for command in whole.map(ClusterCommand::Admin).into_iter().chain(pieces) {
            state.apply(command).unwrap();
            let (plain, sent) = (bincode::serialize(&state).unwrap(), EncodedState::of(&state));
            assert_eq!(sent.file_format(), state.settings.file_format());
            let mut with_rounds = state.clone();
            with_rounds.apply(ClusterCommand::Round(TableRound::default())).unwrap();
            assert_eq!(EncodedState::of(&with_rounds).decode(), Some(with_rounds));
            for size in [1, 9, 100, 1 << 20] {
                let mut received = EncodedState::default();
                assert!(sent.pieces(size).eq(plain.chunks(size)));
                let (last, most) = plain.split_last().unwrap();
                most.chunks(size).for_each(|it| received.push(it));
                assert_eq!(received.decode(), None);
                received.push(&[*last]);

                let decoded = received.decode().unwrap();
                assert_eq!((&received, &decoded), (&sent, &state));
                let mut pairs =
                    decoded.settings.configs().iter().zip(state.settings.configs().iter());
                assert!(pairs.all(|(a, b)| Arc::ptr_eq(a, b)));
            }
        }
        assert_eq!(state.settings.configs().len(), 3);
    }
}
