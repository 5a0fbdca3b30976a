//! Compresses a long list once for all gRPC clients of a core, a slice in each turn.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::io::Write as _;
use std::rc::Rc;

use bytes::Bytes;

use crate::encoding::gzip::{BlockWriter, GzipTrailer, SharedBlocks};
use crate::limits;
use crate::nacos::GrpcMessage;

/// A list that is compressed, or will be. It stays without blocks if they would be longer.
#[derive(Debug)]
pub(super) struct CompressedList {
    source: Bytes,
    blocks: OnceCell<Option<SharedBlocks>>,
}

impl CompressedList {
    pub(super) fn is_finished(&self) -> bool {
        self.blocks.get().is_some()
    }

    /// The gzip stream of `own` followed by the list.
    pub(super) fn after(&self, own: &[u8]) -> Option<(GrpcMessage, GzipTrailer)> {
        let blocks = self.blocks.get()?.as_ref()?;
        let (head, trailer) = blocks.frame(own)?;
        let (own, shared) = (head.into(), blocks.bytes.clone());
        Some((GrpcMessage::of_parts(own, shared), trailer))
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
    encoder: BlockWriter,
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
        let list = Rc::new(CompressedList { source: source.clone(), blocks: OnceCell::new() });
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
                encoder: BlockWriter::new(list.source.len()),
                rest: list.source.clone(),
            });
            let slice = progress.rest.split_to(budget.min(progress.rest.len()));
            budget -= slice.len();
            let written = progress.encoder.write_all(&slice);
            if written.is_ok() && !progress.rest.is_empty() {
                self.progress = Some(progress);
                break;
            }
            list.blocks.get_or_init(|| written.ok().and_then(|()| progress.encoder.finish()));
            self.finished.extend(self.waiting.pop_front());
        }
        self.finished.len() > before
    }

    /// Frees the finished lists.
    pub fn forget_finished(&mut self) {
        self.source_bytes -= self.finished.drain(..).map(|it| it.source.len()).sum::<usize>();
    }
}
