//! Replaces values that a link has carried recently with one byte, and byte strings with their
//! difference from the previous one.

use rollcall_protocol::encoding::delta::{ByteDelta, DELTA_BASE_BYTES_MAX, DeltaBase};
use rollcall_protocol::encoding::varint::{ByteReader, write_number};

/// Few, because a large node has thousands of links.
const ENTRIES: usize = 128;
/// Set in a reference if the value follows, and replaces the entry.
const NEW: u8 = 0x80;
/// Shorter strings gain nothing from a delta.
const DELTA_BYTES_MIN: usize = 8;

/// A direct-mapped table. The sender chooses each entry. It is allocated at the first use.
#[derive(Debug)]
pub(super) struct Dictionary<T>(Vec<Option<T>>);

impl<T> Default for Dictionary<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Clone + PartialEq> Dictionary<T> {
    /// Appends a reference. If the receiver lacks the value, `write_value` appends that too.
    #[inline]
    pub(super) fn write(
        &mut self,
        hash: u64,
        value: &T,
        out: &mut Vec<u8>,
        write_value: impl FnOnce(&mut Vec<u8>),
    ) {
        let index = hash as u8 & !NEW;
        let entry = self.entry(index);
        if entry.as_ref() == Some(value) {
            return out.push(index);
        }
        *entry = Some(value.clone());
        out.push(index | NEW);
        write_value(out);
    }

    #[inline]
    pub(super) fn read<'a>(
        &mut self,
        input: &mut ByteReader<'a>,
        read_value: impl FnOnce(&mut ByteReader<'a>) -> Option<T>,
    ) -> Option<T> {
        let reference = input.byte()?;
        let entry = self.entry(reference & !NEW);
        if reference & NEW != 0 {
            *entry = Some(read_value(input)?);
        }
        entry.clone()
    }

    fn entry(&mut self, index: u8) -> &mut Option<T> {
        if self.0.is_empty() {
            self.0.resize(ENTRIES, None);
        }
        &mut self.0[usize::from(index)]
    }
}

/// Appends a byte string. The lowest bit of its length shows whether it is a delta.
pub(super) fn write_similar(bytes: &[u8], base: &mut DeltaBase, out: &mut Vec<u8>) {
    if !(DELTA_BYTES_MIN..=DELTA_BASE_BYTES_MAX).contains(&bytes.len()) {
        write_number((bytes.len() as u64) << 1, out);
        return out.extend_from_slice(bytes);
    }
    let delta = base.delta_to(bytes);
    write_number((delta.between.len() as u64) << 1 | 1, out);
    out.extend_from_slice(&[delta.head, delta.tail]);
    out.extend_from_slice(delta.between);
}

/// Reads what [`write_similar`] wrote.
pub(super) fn read_similar<'a: 'b, 'b>(
    input: &mut ByteReader<'a>,
    base: &'b mut DeltaBase,
) -> Option<&'b [u8]> {
    let marked_len: usize = input.number()?;
    let len = marked_len >> 1;
    if marked_len & 1 == 0 {
        return input.take(len);
    }
    let [head, tail] = input.array()?;
    let between = input.take(len).filter(|_| len <= DELTA_BASE_BYTES_MAX)?;
    base.apply(ByteDelta { head, tail, between })
}
