//! Bounds the memory and the work that a script takes.

use crate::limits;

/// The memory of a value or of a part of an expression, apart from its text.
pub(super) const VALUE_OVERHEAD_BYTES: usize = 96;
/// Processing this much text counts as one step.
const STEP_BYTES: usize = 16;

pub(super) struct DumpBudget<'a> {
    reserve: &'a mut dyn FnMut(usize) -> bool,
    reserved_bytes: usize,
    kept_bytes: usize,
    /// The memory of the current statement or row.
    pub(super) temporary_bytes: usize,
    steps: usize,
}

impl<'a> DumpBudget<'a> {
    pub(super) fn new(reserve: &'a mut dyn FnMut(usize) -> bool) -> Self {
        Self { reserve, reserved_bytes: 0, kept_bytes: 0, temporary_bytes: 0, steps: 0 }
    }

    /// Accounts for memory that outlives the statement.
    pub(super) fn keep(&mut self, bytes: usize) -> Result<(), String> {
        self.kept_bytes += bytes;
        self.check()
    }

    pub(super) fn release(&mut self, bytes: usize) {
        self.kept_bytes = self.kept_bytes.saturating_sub(bytes);
    }

    /// Accounts for a temporary value, which exists twice while it is built.
    pub(super) fn add_value(&mut self, bytes: usize) -> Result<(), String> {
        check_length(bytes)?;
        self.temporary_bytes += VALUE_OVERHEAD_BYTES + 2 * bytes;
        self.check()
    }

    /// Accounts for an operation on a text of this size.
    pub(super) fn work(&mut self, bytes: usize) -> Result<(), String> {
        self.steps += 1 + bytes / STEP_BYTES;
        if self.steps > limits::DUMP_STEPS_MAX {
            return Err("the script takes too much work; run it in MySQL and import a dump".into());
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        let (used, limit) = (self.kept_bytes + self.temporary_bytes, limits::DUMP_MEMORY_BYTES_MAX);
        if used > limit {
            return Err(format!("the rows take too much memory: limit is {limit} bytes"));
        }
        if used > self.reserved_bytes {
            if !(self.reserve)(used - self.reserved_bytes) {
                return Err("there is not enough memory to read it".into());
            }
            self.reserved_bytes = used;
        }
        Ok(())
    }
}

pub(super) fn check_length(bytes: usize) -> Result<(), String> {
    match limits::DUMP_VALUE_BYTES_MAX {
        limit if bytes > limit => Err(format!("a value is too long: limit is {limit} bytes")),
        _ => Ok(()),
    }
}
