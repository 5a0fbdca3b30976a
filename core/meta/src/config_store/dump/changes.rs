//! `INSERT`, `REPLACE`, `UPDATE` and `DELETE`.

use super::backslashes::{BackslashCheck, PlainReading};
use super::condition::ConditionParser;
use super::expression::Expression;
use super::foreign::OTHER_DATABASE_ADVICE;
use super::lexer::Lexer;
use super::table::{SqlRow, SqlTable, text_bytes};
use super::variables::SqlVariables;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// What happens to a row whose key exists.
pub(super) enum OnDuplicate {
    Fail,
    Ignore,
    Replace,
    Update(Vec<FieldAssignment>),
}

pub(super) struct FieldAssignment {
    field: usize,
    value: Expression,
}

/// Parses and applies what follows the name of the table.
pub(super) struct TableChange<'p, 'a> {
    pub(super) lexer: &'p mut Lexer<'a>,
    pub(super) table: &'p mut SqlTable,
    pub(super) variables: &'p SqlVariables,
    /// The line of the first content that may have lost a backslash.
    pub(super) lost_backslash_line: &'p mut Option<usize>,
}

impl TableChange<'_, '_> {
    pub(super) fn insert(&mut self, mut on_duplicate: OnDuplicate) -> Result<(), Message> {
        let rows = self.new_rows()?;
        if self.lexer.accept("on")? {
            for word in ["duplicate", "key", "update"] {
                self.lexer.require(word)?;
            }
            on_duplicate = OnDuplicate::Update(self.assignments()?);
        }
        self.lexer.require_end()?;
        let mut unused_ids = 0;
        for row in rows {
            // An error names the line of its row.
            self.lexer.line = row.line;
            self.lexer.budget.release(pending_bytes(&row));
            unused_ids += self.insert_row(row, &on_duplicate)?;
        }
        // InnoDB reserves an id for each row, and discards those that the statement leaves over.
        self.table.next_id = self.table.next_id.saturating_add(unused_ids);
        Ok(())
    }

    /// Returns whether any row has matched.
    pub(super) fn update(&mut self) -> Result<bool, Message> {
        self.lexer.require("set")?;
        let assignments = self.assignments()?;
        let ids = self.matching_ids()?;
        for id in &ids {
            self.update_row(*id, &assignments, None)?;
        }
        Ok(!ids.is_empty())
    }

    pub(super) fn delete(&mut self) -> Result<(), Message> {
        for id in self.matching_ids()? {
            self.table.remove(id, &mut self.lexer.budget);
        }
        Ok(())
    }

    /// All rows are read first, because the rule for duplicates follows them.
    fn new_rows(&mut self) -> Result<Vec<SqlRow>, Message> {
        if self.lexer.accept("set")? {
            let (line, assignments) = (self.lexer.line, self.assignments()?);
            return Ok(vec![self.new_row(line, &assignments)?]);
        }
        let (positions, count_min) = self.column_list()?;
        let SqlTable { schema, columns, .. } = &*self.table;
        let columns: Vec<_> =
            positions.iter().map(|it| (*it, schema.field(&columns[*it]))).collect();
        if !self.lexer.accept("values value")? {
            return Err(self.lexer.expected("`VALUES`"));
        }
        let mut rows = Vec::new();
        while rows.is_empty() || self.lexer.accept(",")? {
            let (line, mut count, mut assignments) = (self.lexer.line, 0, Vec::new());
            self.lexer.budget.temporary_bytes = 0;
            self.lexer.require("(")?;
            let mut check = BackslashCheck::default();
            while count == 0 || self.lexer.accept(",")? {
                let (position, field) = columns.get(count).copied().unzip();
                let value = self.value(position, &mut check)?;
                if let Some(field) = field.flatten() {
                    assignments.push(FieldAssignment { field, value });
                }
                count += 1;
            }
            if !self.lexer.is(")") {
                return Err(self
                    .lexer
                    .expected(message!("dump_after_value", "`,` or `)` after a value")));
            }
            self.lexer.line = line;
            if !(count_min..=columns.len()).contains(&count) {
                return Err(message!(
                    "dump_value_count",
                    "the row has {count} values for {count_2} columns",
                    count,
                    count_2 = columns.len()
                ));
            }
            self.check_backslashes(check, line)?;
            rows.push(self.new_row(line, &assignments)?);
            self.lexer.advance()?;
        }
        Ok(rows)
    }

    /// Parses the value for the column at `position`.
    fn value(
        &mut self,
        position: Option<usize>,
        check: &mut BackslashCheck,
    ) -> Result<Expression, Message> {
        let value = Expression::parse(self.lexer)?;
        let plain = self.lexer.plain_reading.take();
        // The string may have ended with a backslash, and run into the next one.
        if plain.as_ref().is_some_and(PlainReading::has_escape)
            && !self.lexer.is_at_end()
            && !self.lexer.is(", ) where on limit order collate")
        {
            return Err(message!(
                "dump_backslash_string",
                "a string with backslashes runs into other text; check its quotes, or {advice}",
                advice = OTHER_DATABASE_ADVICE
            ));
        }
        if let (Some(position), Expression::Literal(Some(text))) = (position, &value) {
            check.add(&self.table.columns[position], text, plain);
        }
        Ok(value)
    }

    fn check_backslashes(&mut self, check: BackslashCheck, line: usize) -> Result<(), Message> {
        if check.may_have_lost_one()? {
            self.lost_backslash_line.get_or_insert(line);
        }
        Ok(())
    }

    /// The position of the column for each value of a row, and how many values a row has at least.
    fn column_list(&mut self) -> Result<(Vec<usize>, usize), Message> {
        let SqlTable { schema, columns, is_created, .. } = &*self.table;
        if !self.lexer.accept("(")? {
            let count_min = if *is_created { columns.len() } else { schema.columns_min };
            return Ok(((0..columns.len()).collect(), count_min));
        }
        let mut positions = Vec::new();
        while positions.is_empty() || self.lexer.accept(",")? {
            let position = self.table.position(&self.lexer.name()?)?;
            if positions.contains(&position) {
                return Err(message!("dump_column_twice", "it names a column twice"));
            }
            positions.push(position);
        }
        self.lexer.require(")")?;
        let count = positions.len();
        Ok((positions, count))
    }

    fn new_row(&mut self, line: usize, assignments: &[FieldAssignment]) -> Result<SqlRow, Message> {
        let mut row = SqlRow { line, ..self.table.defaults.clone() };
        self.assign(&mut row, assignments, None)?;
        self.lexer.budget.work(text_bytes(&row.values))?;
        self.lexer.budget.keep(pending_bytes(&row)).map(|()| row)
    }

    /// Returns how many generated ids it leaves to the next row: one for a duplicate, or none.
    fn insert_row(&mut self, mut row: SqlRow, on_duplicate: &OnDuplicate) -> Result<u64, Message> {
        let next_id = self.table.next_id;
        self.table.assign_id(&mut row)?;
        // Storing the row takes its id.
        let generated = std::mem::replace(&mut self.table.next_id, next_id) - next_id;
        while let Some(id) = self.table.conflict(&row)? {
            match on_duplicate {
                OnDuplicate::Fail => break,
                OnDuplicate::Ignore => return Ok(generated),
                OnDuplicate::Replace => drop(self.table.remove(id, &mut self.lexer.budget)),
                OnDuplicate::Update(changes) => {
                    return self.update_row(id, changes, Some(&row)).map(|()| generated);
                }
            }
        }
        self.table.insert(row, &mut self.lexer.budget).map(|()| 0)
    }

    fn update_row(
        &mut self,
        id: u64,
        assignments: &[FieldAssignment],
        inserted: Option<&SqlRow>,
    ) -> Result<(), Message> {
        let Some(mut row) = self.table.remove(id, &mut self.lexer.budget) else {
            return Ok(());
        };
        self.assign(&mut row, assignments, inserted)?;
        self.table.insert(row, &mut self.lexer.budget)
    }

    /// Parses a list of `column = value`, and returns those for the kept columns.
    fn assignments(&mut self) -> Result<Vec<FieldAssignment>, Message> {
        let (line, mut assignments) = (self.lexer.line, Vec::new());
        let mut check = BackslashCheck::default();
        loop {
            let column = self.lexer.name()?;
            let position = self.table.position(&column)?;
            self.lexer.require("=")?;
            let value = self.value(Some(position), &mut check)?;
            if let Some(field) = self.table.schema.field(&column) {
                assignments.push(FieldAssignment { field, value });
            }
            if !self.lexer.accept(",")? {
                return self.check_backslashes(check, line).map(|()| assignments);
            }
        }
    }

    /// As in MySQL, each assignment sees the previous ones. `VALUES()` refers to `inserted`.
    fn assign(
        &mut self,
        row: &mut SqlRow,
        assignments: &[FieldAssignment],
        inserted: Option<&SqlRow>,
    ) -> Result<(), Message> {
        let (schema, temporary_bytes) = (self.table.schema, self.lexer.budget.temporary_bytes);
        let column = |row: &SqlRow, name: &str| Some(row.values[schema.field(name)?].clone());
        for FieldAssignment { field, value } in assignments {
            let resolve = |expression: &Expression| match expression {
                Expression::Default => Some(self.table.defaults.values[*field].clone()),
                Expression::Column(name) => column(row, name),
                Expression::Call(_, arguments) => match arguments.as_slice() {
                    [Expression::Column(name)] => column(inserted?, name),
                    _ => None,
                },
                other => self.variables.resolve(other),
            };
            let Some(value) = value.compute(&resolve, &mut self.lexer.budget)? else {
                return Err(message!(
                    "dump_cannot_compute",
                    "cannot compute {field}: only strings, CONCAT, REPLACE and variables from SET are supported",
                    field = schema.fields[*field]
                ));
            };
            row.values[*field] = value;
        }
        self.lexer.budget.temporary_bytes = temporary_bytes;
        Ok(())
    }

    fn matching_ids(&mut self) -> Result<Vec<u64>, Message> {
        let (table, variables) = (&*self.table, self.variables);
        let condition = ConditionParser { lexer: self.lexer, table, variables }.parse()?;
        let mut ids = Vec::new();
        for (id, row) in table.rows() {
            if condition.matches(row, table, &mut self.lexer.budget)? {
                ids.push(*id);
            }
        }
        Ok(ids)
    }
}

/// The memory of a row that is not in the table yet.
fn pending_bytes(row: &SqlRow) -> usize {
    4 * size_of::<SqlRow>() + text_bytes(&row.values)
}
