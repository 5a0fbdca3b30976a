//! Gzip streams that differ only in their first bytes, and share the compressed rest.
//!
//! The first bytes go into a stored deflate block (RFC 1951) ahead of the shared blocks, because some clients
//! read only the first member of a gzip stream (RFC 1952).

use std::io::{self, Write};

use bytes::Bytes;
use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::DeflateEncoder;

/// A gzip header without options, and the first byte of a stored block that is not the last.
const START: [u8; 11] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff, 0];

/// The checksum and the length that end a gzip stream.
pub(crate) type GzipTrailer = [u8; 8];

/// The compressed rest.
#[derive(Debug)]
pub(crate) struct SharedBlocks {
    pub(crate) bytes: Bytes,
    checksum: Hasher,
    source_bytes: u64,
}

impl SharedBlocks {
    /// What goes before and after the blocks in a stream that starts with `own`. `None` if that exceeds a block.
    pub(crate) fn frame(&self, own: &[u8]) -> Option<(Vec<u8>, GzipTrailer)> {
        let len = u16::try_from(own.len()).ok()?;
        let mut checksum = Hasher::new();
        checksum.update(own);
        checksum.combine(&self.checksum);
        let total = u64::from(len) + self.source_bytes;
        let head = [&START[..], &len.to_le_bytes(), &(!len).to_le_bytes(), own].concat();
        Some((head, (total << 32 | u64::from(checksum.finalize())).to_le_bytes()))
    }
}

/// Compresses the rest. Writing fails soon after the blocks exceed their limit.
#[derive(Debug)]
pub(crate) struct BlockWriter {
    encoder: DeflateEncoder<Vec<u8>>,
    checksum: Hasher,
    bytes_max: usize,
}

impl BlockWriter {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            encoder: DeflateEncoder::new(Vec::new(), Compression::fast()),
            checksum: Hasher::new(),
            bytes_max,
        }
    }

    /// Returns `None` if the blocks exceed their limit.
    pub(crate) fn finish(self) -> Option<SharedBlocks> {
        let source_bytes = self.encoder.total_in();
        let bytes = self.encoder.finish().ok().filter(|it| it.len() <= self.bytes_max)?;
        Some(SharedBlocks { bytes: bytes.into(), checksum: self.checksum, source_bytes })
    }
}

impl Write for BlockWriter {
    fn write(&mut self, source: &[u8]) -> io::Result<usize> {
        if self.encoder.get_ref().len() > self.bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let written = self.encoder.write(source)?;
        self.checksum.update(&source[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
