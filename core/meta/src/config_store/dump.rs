//! Reads the tables `config_info` and `tenant_info` from a MySQL script, such as a dump of Nacos.
//!
//! The result is what the tables hold after the `mysql` client has run the script. A statement that
//! may change them is either applied or an error. Other statements are skipped without being stored.

mod backslashes;
mod budget;
mod changes;
mod completeness;
mod condition;
mod definition;
mod expression;
mod foreign;
mod input;
mod lexer;
mod schema;
mod script;
mod table;
mod unrelated;
mod variables;

use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use std::io::Read;
use std::sync::Arc;

pub use budget::WorkBudget;

/// A value of a column. `None` is `NULL`.
pub type SqlValue = Option<Arc<str>>;

/// What a script leaves in the tables, in the order of the ids.
#[derive(Default, PartialEq, Eq)]
pub struct NacosDump {
    /// The rows of `config_info`.
    pub configs: Vec<ConfigInfoRow>,
    /// The rows of `tenant_info`.
    pub tenants: Vec<TenantInfoRow>,
    /// The first of each kind of statement that has less effect than its author may expect.
    pub warnings: Vec<DumpMessage>,
    /// Whether the dump is truncated. If so, the first warning reports it.
    pub lacks_end: bool,
}

/// A config entry. It has no `Debug`, so that it cannot be logged.
#[derive(PartialEq, Eq)]
pub struct ConfigInfoRow {
    /// The line on which the row begins.
    pub line: usize,
    /// `tenant_id`, `group_id` and `data_id`.
    pub key: [SqlValue; 3],
    /// The column `content`.
    pub content: SqlValue,
    /// `type`, `app_name`, `c_desc` and `encrypted_data_key`.
    pub attributes: [SqlValue; 4],
}

/// A namespace.
#[derive(PartialEq, Eq)]
pub struct TenantInfoRow {
    /// The line on which the row begins.
    pub line: usize,
    /// The column `tenant_id`.
    pub id: SqlValue,
    /// The column `tenant_name`.
    pub name: SqlValue,
    /// The column `tenant_desc`.
    pub description: SqlValue,
}

/// A warning. It quotes nothing of the script, which may hold passwords.
#[derive(Debug, PartialEq, Eq)]
pub struct DumpMessage {
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong.
    pub why: Message,
}

impl ToMessage for DumpMessage {
    fn to_message(&self) -> Message {
        message!("in_line", "line {line}: {why}", line = self.line, why = self.why)
    }
}

/// Why a script cannot be read. Like a warning, it quotes nothing.
#[derive(Debug, PartialEq, Eq)]
pub struct DumpError {
    /// The line, counted from 1.
    pub line: usize,
    /// What is wrong.
    pub why: Message,
    /// Whether the file is evidently a dump. Otherwise it may not be SQL at all.
    pub is_dump: bool,
}

impl ToMessage for DumpError {
    fn to_message(&self) -> Message {
        message!("in_line", "line {line}: {why}", line = self.line, why = self.why)
    }
}

/// Reads a script in UTF-8 or UTF-16. It asks `reserve` for memory first, and fails at a refusal.
pub fn read(
    source: &mut dyn Read,
    reserve: &mut dyn FnMut(usize) -> bool,
) -> Result<NacosDump, DumpError> {
    read_within(source, reserve, &mut WorkBudget::default())
}

/// Like [`read`], for one of the scripts that share `work`.
pub fn read_within(
    source: &mut dyn Read,
    reserve: &mut dyn FnMut(usize) -> bool,
    work: &mut WorkBudget,
) -> Result<NacosDump, DumpError> {
    let lexer =
        lexer::Lexer::new(input::ScriptInput::new(source), budget::DumpBudget::new(reserve, work));
    script::Script::new(lexer).run()
}

#[cfg(test)]
mod tests;
