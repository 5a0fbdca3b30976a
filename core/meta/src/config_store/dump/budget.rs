//! Bounds the memory and the work that a script takes.

use crate::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// The memory of a value or of a part of an expression, apart from its text.
pub(super) const VALUE_OVERHEAD_BYTES: usize = 96;
/// Processing this much text counts as one step.
pub(super) const STEP_BYTES: usize = 16;

/// The work that is left for all scripts of one import.
pub struct WorkBudget {
    steps_left: usize,
    is_abandoned: Box<dyn Fn() -> bool>,
}

impl WorkBudget {
    /// The budget for an upload of this size. It ends early once `is_abandoned`.
    pub fn of_upload(bytes: usize, is_abandoned: impl Fn() -> bool + 'static) -> Self {
        let earned = bytes.saturating_mul(limits::DUMP_UPLOAD_STEPS_PER_BYTE);
        let steps = earned.saturating_add(limits::DUMP_UPLOAD_STEPS_MIN);
        Self { steps_left: steps.min(limits::DUMP_STEPS_MAX), is_abandoned: Box::new(is_abandoned) }
    }

    fn spend(&mut self, steps: usize) -> Result<(), Message> {
        if (self.is_abandoned)() {
            return Err(message!("dump_request_ended", "the request has ended"));
        }
        let left = self.steps_left.checked_sub(steps);
        self.steps_left = left.unwrap_or_default();
        left.map(drop).ok_or(message!(
            "dump_too_much_work",
            "the SQL takes too much work; run it in MySQL and import a dump"
        ))
    }
}

impl Default for WorkBudget {
    fn default() -> Self {
        Self { steps_left: limits::DUMP_STEPS_MAX, is_abandoned: Box::new(|| false) }
    }
}

pub(super) struct DumpBudget<'a> {
    reserve: &'a mut dyn FnMut(usize) -> bool,
    reserved_bytes: usize,
    kept_bytes: usize,
    /// The memory of the current statement or row.
    pub(super) temporary_bytes: usize,
    work: &'a mut WorkBudget,
}

impl<'a> DumpBudget<'a> {
    pub(super) fn new(reserve: &'a mut dyn FnMut(usize) -> bool, work: &'a mut WorkBudget) -> Self {
        Self { reserve, reserved_bytes: 0, kept_bytes: 0, temporary_bytes: 0, work }
    }

    /// Accounts for memory that outlives the statement.
    pub(super) fn keep(&mut self, bytes: usize) -> Result<(), Message> {
        self.kept_bytes += bytes;
        self.check()
    }

    pub(super) fn release(&mut self, bytes: usize) {
        self.kept_bytes = self.kept_bytes.saturating_sub(bytes);
    }

    /// Accounts for a temporary value, which exists twice while it is built.
    pub(super) fn add_value(&mut self, bytes: usize) -> Result<(), Message> {
        check_length(bytes)?;
        self.temporary_bytes += VALUE_OVERHEAD_BYTES + 2 * bytes;
        self.check()
    }

    /// Accounts for an operation on a text of this size.
    pub(super) fn work(&mut self, bytes: usize) -> Result<(), Message> {
        self.work.spend(1 + bytes / STEP_BYTES)
    }

    fn check(&mut self) -> Result<(), Message> {
        let (used, limit) = (self.kept_bytes + self.temporary_bytes, limits::DUMP_MEMORY_BYTES_MAX);
        if used > limit {
            return Err(message!(
                "dump_rows_too_large",
                "the rows take too much memory: limit is {limit} bytes",
                limit
            ));
        }
        if used > self.reserved_bytes {
            if !(self.reserve)(used - self.reserved_bytes) {
                return Err(message!(
                    "file_memory_to_read",
                    "there is not enough memory to read it"
                ));
            }
            self.reserved_bytes = used;
        }
        Ok(())
    }
}

pub(super) fn check_length(bytes: usize) -> Result<(), Message> {
    match limits::DUMP_VALUE_BYTES_MAX {
        limit if bytes > limit => Err(message!(
            "dump_value_too_long",
            "a value is too long: limit is {limit} bytes",
            limit
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::read_within;
    use super::*;

    fn failure(work: &mut WorkBudget) -> Option<String> {
        let script = format!("SET @a='{}'; SET @b=REPLACE(@a,'y','z');", "x".repeat(16_000));
        read_within(&mut script.as_bytes(), &mut |_| true, work).err().map(|it| it.why.into())
    }

    #[test]
    fn the_scripts_of_an_import_share_its_work() {
        let mut work = WorkBudget { steps_left: 10_000, ..WorkBudget::default() };

        assert_eq!(failure(&mut work), None);
        let why = (0..10).find_map(|_| failure(&mut work)).expect("the budget ends");
        assert!(why.contains("too much work"), "{why}");
    }

    #[test]
    fn an_abandoned_upload_gets_no_work() {
        let why = failure(&mut WorkBudget::of_upload(1 << 20, || true));

        assert_eq!(why.as_deref(), Some("the request has ended"));
    }
}
