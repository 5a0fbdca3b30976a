//! `CREATE TABLE` and `ALTER TABLE`: the order of the columns, their defaults and the collation.

use super::expression::Expression;
use super::lexer::Lexer;
use super::table::SqlTable;
use crate::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// The words that begin an element other than a column.
const CONSTRAINT_WORDS: &str = "primary unique key index constraint fulltext foreign check";
/// Within a definition, these words add rows, or begin a statement after a missing semicolon.
const STATEMENT_WORDS: &str =
    "select insert replace update delete truncate drop create alter rename source execute";

/// Parses what follows the name of the table.
pub(super) struct DefinitionParser<'p, 'a> {
    lexer: &'p mut Lexer<'a>,
    table: &'p mut SqlTable,
    /// Whether the first collation of a key column, or else that of the table, ignores case.
    ignores_case: Option<bool>,
}

impl<'p, 'a> DefinitionParser<'p, 'a> {
    pub(super) fn new(lexer: &'p mut Lexer<'a>, table: &'p mut SqlTable) -> Self {
        Self { lexer, table, ignores_case: None }
    }

    pub(super) fn create(mut self) -> Result<(), Message> {
        self.table.columns.clear();
        self.lexer.require("(")?;
        loop {
            match self.lexer.is(CONSTRAINT_WORDS) {
                true => self.lexer.skip_element()?,
                false => self.column()?,
            }
            if !self.lexer.accept(",")? {
                break;
            }
        }
        self.lexer.require(")")?;
        self.options()?;
        while self.lexer.accept(",")? {
            self.options()?;
        }
        self.table.is_created = true;
        self.table.ignores_case = self.ignores_case.unwrap_or(true);
        self.lexer.require_end()
    }

    pub(super) fn alter(mut self) -> Result<(), Message> {
        let options = "disable enable auto_increment engine comment row_format default convert";
        loop {
            let has_column = self.lexer.accept("add modify")?;
            let is_removal = self.lexer.accept("drop")?;
            if self.lexer.is(CONSTRAINT_WORDS)
                || !has_column && !is_removal && self.lexer.is(options)
            {
                self.options()?;
            } else if has_column {
                self.lexer.accept_all("column if")?;
                let may_exist = self.lexer.accept("not")?;
                self.lexer.accept("exists")?;
                let exists = self.table.columns.iter().any(|it| it.as_bytes() == self.lexer.text);
                match may_exist && exists {
                    true => self.options()?,
                    false => self.column()?,
                }
            } else {
                return Err(message!(
                    "dump_alter",
                    "ALTER TABLE can only add or modify columns, keys and options"
                ));
            }
            if !self.lexer.accept(",")? {
                return self.lexer.require_end();
            }
        }
    }

    /// Adds or modifies a column.
    fn column(&mut self) -> Result<(), Message> {
        let name = self.lexer.name()?;
        let field = self.table.schema.field(&name);
        let is_in_key = field.is_some_and(|it| self.table.schema.unique.contains(&it));
        let previous = self.table.position(&name).ok();
        self.table.columns.retain(|it| *it != name);
        let (mut position, mut default) = (previous.unwrap_or(self.table.columns.len()), None);
        while !self.lexer.is_at_end() && !self.lexer.is(", )") {
            if field.is_some() && self.lexer.accept("default")? {
                let value =
                    Expression::parse(self.lexer)?.compute(&|_| None, &mut self.lexer.budget)?;
                default = value.ok_or(message!(
                    "dump_default_type",
                    "the default of an imported column must be a string"
                ))?;
            } else if field.is_some() && self.lexer.is("as") {
                return Err(message!("dump_generated", "an imported column cannot be generated"));
            } else if !is_in_key && self.lexer.accept("collate")? {
                self.lexer.skip_item()?;
            } else if self.lexer.accept("first")? {
                position = 0;
            } else if self.lexer.accept("after")? {
                position = self.table.position(&self.lexer.name()?)? + 1;
            } else if self.lexer.accept("on")? {
                self.lexer.accept("update delete")?;
            } else {
                self.skip_item()?;
            }
        }
        if let Some(field) = field {
            let bytes = default.as_deref().map_or(0, str::len);
            if previous.is_none() && bytes > 0 && !self.table.rows().is_empty() {
                return Err(message!(
                    "dump_add_default",
                    "cannot add {name} with a default to existing rows",
                    name
                ));
            }
            self.lexer.budget.keep(bytes)?;
            self.table.defaults.values[field] = default;
        }
        if self.table.columns.len() >= limits::DUMP_COLUMNS_MAX {
            return Err(message!(
                "dump_column_limit",
                "too many columns: limit is {limit}",
                limit = limits::DUMP_COLUMNS_MAX
            ));
        }
        self.table.columns.insert(position, name);
        Ok(())
    }

    fn options(&mut self) -> Result<(), Message> {
        while !self.lexer.is_at_end() && !self.lexer.is(",") {
            if self.lexer.accept("auto_increment")? {
                self.lexer.accept("=")?;
                let id: u64 = self
                    .lexer
                    .name()?
                    .parse()
                    .map_err(|_| message!("dump_number", "expected a number"))?;
                let last = self.table.rows().last_key_value().map_or(0, |(id, _)| *id);
                self.table.next_id = id.max(last.saturating_add(1));
            } else {
                self.skip_item()?;
            }
        }
        Ok(())
    }

    fn skip_item(&mut self) -> Result<(), Message> {
        if self.lexer.is(STATEMENT_WORDS) {
            return self.lexer.require_end();
        }
        if self.lexer.accept("collate")? {
            self.lexer.accept("=")?;
            self.ignores_case.get_or_insert(self.lexer.text.ends_with(b"_ci"));
        }
        self.lexer.skip_item()
    }
}
