//! The `WHERE` clause of an `UPDATE` or a `DELETE`.

use super::budget::DumpBudget;
use super::expression::{Expression, check_depth};
use super::lexer::Lexer;
use super::schema::ID;
use super::table::{SqlRow, SqlTable};
use super::variables::SqlVariables;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

const UNSUPPORTED: Message = message!(
    "dump_condition",
    "a condition can only compare id or an imported column with values of its type, using =, IN, IS NULL, AND and OR"
);

pub(super) enum RowCondition {
    All(Vec<Self>),
    Any(Vec<Self>),
    IsNull(usize),
    /// A field, and a text in the form of [`SqlTable::comparable`].
    Equals(usize, String),
}

pub(super) struct ConditionParser<'p, 'a> {
    pub(super) lexer: &'p mut Lexer<'a>,
    pub(super) table: &'p SqlTable,
    pub(super) variables: &'p SqlVariables,
}

impl RowCondition {
    pub(super) fn matches(
        &self,
        row: &SqlRow,
        table: &SqlTable,
        budget: &mut DumpBudget<'_>,
    ) -> Result<bool, Message> {
        budget.work(0)?;
        let (parts, decisive) = match self {
            Self::All(parts) => (parts, false),
            Self::Any(parts) => (parts, true),
            Self::IsNull(field) => return Ok(row.values[*field].is_none()),
            Self::Equals(field, text) => {
                let value = row.values[*field].as_deref();
                budget.work(value.map_or(0, str::len))?;
                return Ok(value.is_some_and(|it| table.comparable(it) == text.as_str()));
            }
        };
        for part in parts {
            if part.matches(row, table, budget)? == decisive {
                return Ok(decisive);
            }
        }
        Ok(!decisive)
    }
}

impl ConditionParser<'_, '_> {
    /// Parses the rest of a statement.
    pub(super) fn parse(&mut self) -> Result<RowCondition, Message> {
        let condition = match self.lexer.accept("where")? {
            true => self.alternatives(0)?,
            false => RowCondition::All(Vec::new()),
        };
        self.lexer.require_end().map(|()| condition)
    }

    fn alternatives(&mut self, depth: usize) -> Result<RowCondition, Message> {
        check_depth(depth)?;
        let mut any = Vec::new();
        while any.is_empty() || self.lexer.accept("or")? {
            let mut all = Vec::new();
            while all.is_empty() || self.lexer.accept("and")? {
                all.push(self.comparison(depth)?);
            }
            any.push(RowCondition::All(all));
        }
        Ok(RowCondition::Any(any))
    }

    fn comparison(&mut self, depth: usize) -> Result<RowCondition, Message> {
        self.lexer.budget.add_value(4 * size_of::<RowCondition>())?;
        if self.lexer.accept("(")? {
            let inner = self.alternatives(depth + 1)?;
            return self.lexer.require(")").map(|()| inner);
        }
        let field = self.table.schema.field(&self.lexer.name()?).ok_or(UNSUPPORTED)?;
        if self.lexer.accept("=")? {
            return self.equality(field);
        }
        if self.lexer.accept("is")? {
            return self.lexer.require("null").map(|()| RowCondition::IsNull(field));
        }
        if !self.lexer.accept("in")? {
            return Err(UNSUPPORTED);
        }
        self.lexer.require("(")?;
        let mut any = Vec::new();
        while any.is_empty() || self.lexer.accept(",")? {
            any.push(self.equality(field)?);
        }
        self.lexer.require(")").map(|()| RowCondition::Any(any))
    }

    fn equality(&mut self, field: usize) -> Result<RowCondition, Message> {
        // Beside a number, a hexadecimal literal is not text.
        if field == ID && (self.lexer.is("x") || self.lexer.text.starts_with(b"0x")) {
            return Err(UNSUPPORTED);
        }
        let expression = Expression::parse(self.lexer)?;
        let value = expression.compute(&|it| self.variables.resolve(it), &mut self.lexer.budget)?;
        let Some(text) = value.ok_or(UNSUPPORTED)? else {
            return Ok(RowCondition::Any(Vec::new()));
        };
        self.lexer.budget.add_value(text.len())?;
        self.lexer.budget.work(text.len())?;
        let text = match field {
            ID => text.parse::<u64>().map_err(|_| UNSUPPORTED)?.to_string(),
            // MySQL would convert the column to a number.
            _ if self.variables.may_be_number(&expression) => return Err(UNSUPPORTED),
            _ => self.table.comparable(&text).into_owned(),
        };
        Ok(RowCondition::Equals(field, text))
    }
}
