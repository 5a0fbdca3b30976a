//! Compresses a long list once for all gRPC clients of a core, a slice in each turn.
//!
//! Each push begins with bytes of its own. They go into a stored deflate block (RFC 1951) ahead of the shared
//! blocks, because some clients read only the first member of a gzip stream (RFC 1952).

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::io::Write as _;
use std::rc::Rc;

use bytes::Bytes;
use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::DeflateEncoder;

use crate::limits;
use crate::protocol::nacos::GrpcMessage;

/// A gzip header without options, and the first byte of a stored block that is not the last.
const START: [u8; 11] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff, 0];

/// The checksum and the length that end a gzip stream.
pub(super) type GzipTrailer = [u8; 8];

/// A list that is compressed, or will be. It stays without blocks if they would be no shorter.
#[derive(Debug)]
pub(super) struct CompressedList {
    source: Bytes,
    blocks: OnceCell<Option<(Bytes, Hasher)>>,
}

impl CompressedList {
    pub(super) fn is_finished(&self) -> bool {
        self.blocks.get().is_some()
    }

    /// The gzip stream of `own` followed by the list.
    pub(super) fn after(&self, own: &[u8]) -> Option<(GrpcMessage, GzipTrailer)> {
        let (blocks, of_list) = self.blocks.get()?.as_ref()?;
        let len = u16::try_from(own.len()).ok()?;
        let mut checksum = Hasher::new();
        checksum.update(own);
        checksum.combine(of_list);
        let total = (own.len() + self.source.len()) as u64;
        let message = GrpcMessage {
            own: [&START[..], &len.to_le_bytes(), &(!len).to_le_bytes(), own]
                .concat()
                .into(),
            shared: blocks.clone(),
        };
        Some((
            message,
            (total << 32 | u64::from(checksum.finalize())).to_le_bytes(),
        ))
    }
}

/// The lists of one core that wait for compression, and the latest finished ones.
#[derive(Debug, Default)]
pub struct ListCompressor {
    waiting: VecDeque<Rc<CompressedList>>,
    finished: VecDeque<Rc<CompressedList>>,
    source_bytes: usize,
    /// The state of the first waiting list.
    progress: Option<Progress>,
}

#[derive(Debug)]
struct Progress {
    encoder: DeflateEncoder<Vec<u8>>,
    checksum: Hasher,
    rest: Bytes,
}

impl ListCompressor {
    /// Returns `None` if the list is short, or too much is waiting.
    pub(super) fn request(&mut self, source: &Bytes) -> Option<Rc<CompressedList>> {
        if !(limits::GRPC_COMPRESS_BYTES_MIN..=limits::GRPC_COMPRESS_BYTES_MAX)
            .contains(&source.len())
        {
            return None;
        }
        let mut known = self.finished.iter().chain(&self.waiting);
        if let Some(list) = known.rfind(|it| std::ptr::eq(&*it.source, &**source)) {
            return Some(Rc::clone(list));
        }
        if self.waiting.iter().map(|it| it.source.len()).sum::<usize>()
            > limits::GRPC_COMPRESS_AHEAD_BYTES_MAX
        {
            return None;
        }
        while self.source_bytes + source.len() > limits::GRPC_COMPRESS_BYTES_MAX {
            self.source_bytes -= self.finished.pop_front()?.source.len();
        }
        let list = Rc::new(CompressedList {
            source: source.clone(),
            blocks: OnceCell::new(),
        });
        self.source_bytes += source.len();
        // Bounded by the loop above.
        self.waiting.push_back(Rc::clone(&list));
        Some(list)
    }

    /// The size of the lists that it holds. The cache of their home core usually shares them.
    pub fn bytes(&self) -> usize {
        self.source_bytes
    }

    /// Whether [`Self::advance`] has nothing to do.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Compresses one slice. Returns true if that finished a list.
    pub fn advance(&mut self) -> bool {
        let (mut budget, before) = (limits::GRPC_COMPRESS_SLICE_BYTES, self.finished.len());
        while budget > 0
            && let Some(list) = self.waiting.front()
        {
            let mut progress = self.progress.take().unwrap_or_else(|| Progress {
                encoder: DeflateEncoder::new(Vec::new(), Compression::fast()),
                checksum: Hasher::new(),
                rest: list.source.clone(),
            });
            let slice = progress.rest.split_to(budget.min(progress.rest.len()));
            budget -= slice.len();
            progress.checksum.update(&slice);
            let written = progress.encoder.write_all(&slice);
            if written.is_ok() && !progress.rest.is_empty() {
                self.progress = Some(progress);
                break;
            }
            let blocks = written.and_then(|()| progress.encoder.finish()).ok();
            let blocks = blocks.filter(|it| it.len() < list.source.len());
            list.blocks
                .get_or_init(|| blocks.map(|it| (it.into(), progress.checksum)));
            self.finished.extend(self.waiting.pop_front());
        }
        self.finished.len() > before
    }

    /// Frees the finished lists.
    pub fn forget_finished(&mut self) {
        self.source_bytes -= self
            .finished
            .drain(..)
            .map(|it| it.source.len())
            .sum::<usize>();
    }
}
