//! `SET`: the variables of a script, and the settings that change how it is read.

use std::collections::BTreeMap;

use super::budget::VALUE_OVERHEAD_BYTES;
use super::expression::{Expression, variable_name};
use super::lexer::Lexer;
use super::{SqlValue, foreign};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

const SQL_MODE: &str = "@@sql_mode";
const CHARSET: &str = "@@character_set_client";
const AUTOCOMMIT: &str = "@@autocommit";
/// A setting that every dump of PostgreSQL has. Its strings have other escapes.
const POSTGRES_SETTING: &str = "@@standard_conforming_strings";

/// The variables whose values are known. A setting that is not known has its default.
#[derive(Default)]
pub(super) struct SqlVariables(BTreeMap<String, SqlVariable>);

struct SqlVariable {
    value: SqlValue,
    may_be_number: bool,
}

impl SqlVariables {
    pub(super) fn resolve(&self, expression: &Expression) -> Option<SqlValue> {
        let Expression::Variable(name) = expression else {
            return None;
        };
        // Scripts append to the mode, whose default has no effect here.
        self.0
            .get(name)
            .map(|it| it.value.clone())
            .or_else(|| (name == SQL_MODE).then(|| Some("".into())))
    }

    /// Whether MySQL may take a value for a number. The types of its settings are not known.
    pub(super) fn may_be_number(&self, expression: &Expression) -> bool {
        match expression {
            Expression::Variable(name) => {
                name.starts_with("@@") || self.0.get(name).is_some_and(|it| it.may_be_number)
            }
            other => matches!(other, Expression::Integer(_)),
        }
    }

    pub(super) fn forget(&mut self, name: &str) {
        self.0.remove(name);
    }

    /// Keeps only the settings that change how the script is read.
    pub(super) fn forget_user_variables(&mut self) {
        let settings = [SQL_MODE, CHARSET, AUTOCOMMIT].map(|it| self.0.remove_entry(it));
        self.0 = settings.into_iter().flatten().collect();
    }

    pub(super) fn has_autocommit(&self) -> bool {
        let value = self.0.get(AUTOCOMMIT).and_then(|it| it.value.as_deref());
        !matches!(value, Some("0" | "off" | "false"))
    }

    /// Applies the assignments after `SET`, and stops at anything else.
    ///
    /// As in MySQL, all values are computed before any is assigned.
    pub(super) fn assign_all(&mut self, lexer: &mut Lexer<'_>) -> Result<(), Message> {
        let mut assignments = Vec::new();
        loop {
            let is_charset = lexer.accept_all("names charset character set")?;
            let name = if is_charset { CHARSET.to_owned() } else { variable_name(lexer)? };
            if !lexer.accept_all(": =")? && !is_charset {
                break;
            }
            let expression =
                if name == SQL_MODE { self.parse_mode(lexer)? } else { Expression::parse(lexer)? };
            let may_be_number = self.may_be_number(&expression);
            let value = match expression {
                Expression::Column(word) if name.starts_with("@@") => Some(Some(word.into())),
                other => other.compute(&|it| self.resolve(it), &mut lexer.budget)?,
            };
            if lexer.accept("collate")? {
                lexer.skip_item()?;
            }
            let is_complete = lexer.is_at_end() || lexer.is(",");
            lexer.budget.add_value(name.len())?;
            assignments.push((name, value.filter(|_| is_complete), may_be_number));
            if !lexer.accept(",")? {
                break;
            }
        }
        for (name, value, may_be_number) in assignments {
            self.assign(name, value, may_be_number, lexer)?;
        }
        Ok(())
    }

    /// The mode decides how strings are read, so it must be known. Scripts often change it in a subquery.
    fn parse_mode(&self, lexer: &mut Lexer<'_>) -> Result<Expression, Message> {
        let is_subquery = lexer.accept_all("( select")?;
        let mode = match lexer.accept("ifnull")? {
            true => self.parse_saved_mode(lexer)?,
            false => Expression::parse(lexer)?,
        };
        if is_subquery {
            lexer.require(")")?;
        }
        if matches!(mode, Expression::Call(..) | Expression::Unsupported)
            && mode.compute(&|it| self.resolve(it), &mut lexer.budget)?.is_none()
        {
            return Err(message!("dump_sql_mode", "cannot compute sql_mode"));
        }
        Ok(mode)
    }

    /// The arguments of `IFNULL(@variable, mode)`, with which HeidiSQL restores the mode.
    fn parse_saved_mode(&self, lexer: &mut Lexer<'_>) -> Result<Expression, Message> {
        lexer.require("(")?;
        let saved = Expression::Variable(variable_name(lexer)?);
        lexer.require(",")?;
        let fallback = Expression::parse(lexer)?;
        lexer.require(")")?;
        Ok(if self.resolve(&saved).flatten().is_some() { saved } else { fallback })
    }

    fn assign(
        &mut self,
        name: String,
        value: Option<SqlValue>,
        may_be_number: bool,
        lexer: &mut Lexer<'_>,
    ) -> Result<(), Message> {
        let text = value.as_ref().and_then(Option::as_deref).unwrap_or_default();
        lexer.budget.work(text.len())?;
        let has = |word: &str| text.split(',').any(|it| it.trim().eq_ignore_ascii_case(word));
        match name.as_str() {
            SQL_MODE => {
                lexer.mode.has_plain_backslashes = has("no_backslash_escapes");
                lexer.mode.has_ansi_quotes = has("ansi_quotes") || has("ansi");
            }
            CHARSET => {
                let compatible = ["", "utf8", "utf8mb3", "utf8mb4", "binary"];
                lexer.mode.has_other_charset = !compatible.into_iter().any(has);
            }
            POSTGRES_SETTING => {
                lexer.is_dump = true;
                return Err(foreign::POSTGRES);
            }
            _ => {}
        }
        let bytes = |it: &SqlValue| {
            2 * VALUE_OVERHEAD_BYTES + name.len() + it.as_deref().map_or(0, str::len)
        };
        if let Some(previous) = self.0.remove(&name) {
            lexer.budget.release(bytes(&previous.value));
        }
        if let Some(value) = value {
            lexer.budget.keep(bytes(&value))?;
            self.0.insert(name, SqlVariable { value, may_be_number });
        }
        Ok(())
    }
}
