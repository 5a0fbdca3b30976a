//! The memory that reading an archive takes. It is reserved before it is used.

use std::cell::{Cell, RefCell};

use rollcall_core::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// Begins each record of a zip file's directory.
const RECORD_SIGNATURE: &[u8] = b"PK\x01\x02";
/// Where a record states the lengths of its name, its extra fields and its comment, and the memory
/// for each byte of them. An extra field of four bytes becomes a struct, and a byte that is not
/// UTF-8 becomes three.
const RECORD_PARTS: [(usize, usize); 3] = [(28, 8), (30, 16), (32, 5)];

/// The memory for the directory of a zip file, which is parsed as a whole before anything is unpacked.
pub fn directory_memory_bytes(zip: &[u8]) -> usize {
    let records = zip.windows(34).filter(|it| it.starts_with(RECORD_SIGNATURE));
    let sizes = records.map(|record| {
        let length = |at: usize| usize::from(u16::from_le_bytes([record[at], record[at + 1]]));
        let parts = RECORD_PARTS.iter().map(|&(at, factor)| factor * length(at));
        limits::CONFIG_ARCHIVED_FILE_BYTES + parts.sum::<usize>()
    });
    sizes.fold(0, usize::saturating_add)
}

/// Refuses metadata about more entries than the store can hold.
pub(super) fn check_count(entries: usize) -> Result<(), Message> {
    match entries <= limits::CONFIG_ENTRIES_MAX {
        true => Ok(()),
        false => Err(message!(
            "zip_listed_limit",
            "it lists too many entries: limit is {limit}",
            limit = limits::CONFIG_ENTRIES_MAX
        )),
    }
}

/// Asks the caller of an import for memory. The first refusal is final.
pub(super) struct ReaderMemory<'a> {
    reserve: RefCell<&'a mut dyn FnMut(usize) -> bool>,
    is_refused: Cell<bool>,
}

impl<'a> ReaderMemory<'a> {
    pub(super) fn new(reserve: &'a mut dyn FnMut(usize) -> bool) -> Self {
        Self { reserve: RefCell::new(reserve), is_refused: Cell::new(false) }
    }

    pub(super) fn reserve(&self, bytes: usize) -> Result<(), Message> {
        self.is_refused.set(self.is_refused.get() || !(self.reserve.borrow_mut())(bytes));
        self.check()
    }

    /// Fails if memory has been refused.
    pub(super) fn check(&self) -> Result<(), Message> {
        match self.is_refused.get() {
            true => {
                Err(message!("file_memory_to_unpack", "there is not enough memory to unpack it"))
            }
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extra_fields_of_the_directory_count() {
        let mut record = [RECORD_SIGNATURE, &[0; 42]].concat();
        assert_eq!(directory_memory_bytes(&record), limits::CONFIG_ARCHIVED_FILE_BYTES);

        record[30..32].copy_from_slice(&60_000_u16.to_le_bytes());

        assert!(directory_memory_bytes(&record.repeat(2)) > 2 * 12 * 60_000);
    }
}
