//! Large admin commands, which enter the log in pieces.
//!
//! A proposer commits one piece at a time. So no link carries much at once, and heartbeats and other
//! commands pass between the pieces. The command takes effect with its last piece, or not at all.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::ClusterRefusal;
use crate::MetaCommand;
use crate::limits;
use rollcall_protocol::machine::Instant;

/// Identifies one attempt to commit a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct UploadId {
    incarnation: u64,
    number: u64,
}

/// A part of an encoded [`MetaCommand`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandPiece {
    upload: UploadId,
    index: usize,
    is_last: bool,
    bytes: Arc<ByteBuf>,
}

/// The pieces of each incomplete command. The command that has been idle longest is first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Uploads(Vec<(UploadId, Vec<CommandPiece>)>);

/// The remaining pieces of a command.
pub struct CommandPieces {
    upload: UploadId,
    encoded: Vec<u8>,
    offset: usize,
    index: usize,
    /// That of the next piece.
    pub size: usize,
}

/// The most bytes that a node commits at once. It follows the speed of the node's recent commits.
#[derive(Clone, Copy, Debug, Default)]
pub struct CommitSize {
    bytes: usize,
    expires_at: Instant,
}

impl CommitSize {
    pub fn at(self, now: Instant) -> usize {
        if now < self.expires_at { self.bytes } else { limits::COMMAND_PIECE_BYTES }
    }

    /// The size after a commit of this many bytes. A small one does not show that the links are fast.
    #[must_use]
    pub fn after_commit(self, now: Instant, bytes: usize, elapsed: Duration) -> Self {
        let (size, expires_at) = (self.at(now), now + limits::COMMAND_PIECE_SIZE_LIFETIME);
        if elapsed > limits::COMMAND_PIECE_DURATION_MAX {
            Self { bytes: limits::COMMAND_PIECE_BYTES.max(size / 2), ..self }
        } else if bytes >= size && elapsed < limits::COMMAND_PIECE_DURATION_MAX / 2 {
            Self { bytes: limits::COMMAND_PIECE_BYTES_MAX.min(2 * size), expires_at }
        } else if bytes >= size / 2 {
            Self { bytes: size, expires_at }
        } else {
            self
        }
    }
}

impl Iterator for CommandPieces {
    type Item = CommandPiece;

    fn next(&mut self) -> Option<CommandPiece> {
        let bytes = self.encoded[self.offset..].chunks(self.size).next()?;
        self.offset += bytes.len();
        self.index += 1;
        Some(CommandPiece {
            upload: self.upload,
            index: self.index - 1,
            is_last: self.offset == self.encoded.len(),
            bytes: Arc::new(ByteBuf::from(bytes)),
        })
    }
}

impl CommandPiece {
    /// Splits a command. `number` must be new for the proposer's `incarnation`.
    pub fn split(command: &MetaCommand, incarnation: u64, number: u64) -> CommandPieces {
        CommandPieces {
            upload: UploadId { incarnation, number },
            encoded: bincode::serialize(command)
                .expect("strings, numbers and lists always serialize"),
            offset: 0,
            index: 0,
            size: limits::COMMAND_PIECE_BYTES,
        }
    }

    /// Whether the piece completes its command.
    pub fn is_last(&self) -> bool {
        self.is_last
    }
}

impl fmt::Debug for CommandPiece {
    /// Omits the bytes, which may hold passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "piece {} of {:?}", self.index, self.upload)
    }
}

impl Uploads {
    /// Returns the command that a piece completes. A repeated piece has no effect.
    pub(super) fn add(
        &mut self,
        piece: CommandPiece,
    ) -> Result<Option<MetaCommand>, ClusterRefusal> {
        let (id, is_last) = (piece.upload, piece.is_last);
        let position = self.0.iter().position(|(other, _)| *other == id);
        let received = position.map_or(0, |at| self.0[at].1.len());
        if piece.index < received {
            return Ok(None);
        } else if piece.index > received {
            return Err(ClusterRefusal::Incomplete);
        }
        let mut pieces = position.map_or_else(Vec::new, |at| self.0.remove(at).1);
        pieces.push(piece);
        if is_last {
            let parts: Vec<_> = pieces.iter().map(|it| it.bytes.as_slice()).collect();
            return bincode::deserialize(&parts.concat())
                .map(Some)
                .map_err(|_| ClusterRefusal::Incomplete);
        }
        self.0.push((id, pieces));
        self.evict(id.incarnation);
        Ok(None)
    }

    pub(super) fn remove_those_of(&mut self, incarnation: u64) {
        self.0.retain(|(id, _)| id.incarnation != incarnation);
    }

    fn evict(&mut self, incarnation: u64) {
        let mut own = (0..self.0.len()).filter(|&at| self.0[at].0.incarnation == incarnation);
        if let Some(abandoned) = own.nth_back(limits::UPLOADS_PER_NODE_MAX) {
            self.0.remove(abandoned);
        }
        let size = |piece: &CommandPiece| piece.bytes.len().max(limits::COMMAND_PIECE_BYTES);
        while self.0.iter().flat_map(|(_, it)| it).map(size).sum::<usize>()
            > limits::UPLOADS_BYTES_MAX
        {
            self.0.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_store::tests::put;

    fn command(pieces: usize) -> MetaCommand {
        MetaCommand::Config(put("a", &"x".repeat((pieces - 1) * limits::COMMAND_PIECE_BYTES)))
    }

    #[test]
    fn a_command_is_complete_once_whatever_is_repeated_or_skipped() {
        let mut uploads = Uploads::default();
        let pieces: Vec<_> = CommandPiece::split(&command(3), 1, 1).collect();

        let results = [0, 2, 1, 0, 2, 2].map(|it| uploads.add(pieces[it].clone()));

        let missing = || Err(ClusterRefusal::Incomplete);
        assert!(
            results == [Ok(None), missing(), Ok(None), Ok(None), Ok(Some(command(3))), missing()]
        );
        assert_eq!(uploads, Uploads::default());
    }

    #[test]
    fn pieces_grow_only_while_large_commits_are_fast() {
        let (mut pieces, now) = (CommandPiece::split(&command(30), 1, 1), Instant(0));
        let mut size = CommitSize::default().after_commit(now, 1_000, Duration::ZERO);

        let kib = [200, 5, 100, 5, 5, 200, 5].map(|millis| {
            pieces.size = size.at(now);
            let bytes = pieces.next().unwrap().bytes.len();
            size = size.after_commit(now, bytes, Duration::from_millis(millis));
            bytes >> 10
        });

        assert_eq!(kib, [60, 60, 120, 120, 240, 240, 120]);
        let later = now + limits::COMMAND_PIECE_SIZE_LIFETIME / 2;
        size = size.after_commit(later, 1_000, Duration::ZERO);
        let times = [later, now + limits::COMMAND_PIECE_SIZE_LIFETIME];
        assert_eq!(times.map(|it| size.at(it) >> 10), [240, 60]);
    }

    #[test]
    fn abandoned_commands_are_bounded() {
        let (mut uploads, command) = (Uploads::default(), command(101));
        let mut abandon = |incarnation, number| {
            for piece in CommandPiece::split(&command, incarnation, number).take(100) {
                assert_eq!(uploads.add(piece), Ok(None));
            }
            uploads.0.len()
        };

        assert_eq!([1, 2, 3, 4].map(|it| abandon(1, it)), [1, 2, 3, 3]);
        assert_eq!([2, 3, 4].map(|it| abandon(it, 1)), [4, 5, 5]);
    }
}
