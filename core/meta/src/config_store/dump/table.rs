//! The rows of one table while a script runs, with its primary key and its unique key.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::SqlValue;
use super::budget::DumpBudget;
use super::schema::{FIELDS_MAX, ID, TableSchema};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// The memory of a row in both indexes and in the result, apart from its texts.
const ROW_OVERHEAD_BYTES: usize = 1 << 10;

#[derive(Clone, Default)]
pub(super) struct SqlRow {
    pub(super) line: usize,
    /// The values of [`TableSchema::fields`].
    pub(super) values: [SqlValue; FIELDS_MAX],
}

pub(super) struct SqlTable {
    pub(super) schema: &'static TableSchema,
    /// Empty if the script does not name it.
    pub(super) database: String,
    /// Whether the script has created it. Otherwise it has the columns of the schema.
    pub(super) is_created: bool,
    pub(super) has_trigger: bool,
    pub(super) columns: Vec<String>,
    pub(super) defaults: SqlRow,
    pub(super) ignores_case: bool,
    pub(super) next_id: u64,
    rows: BTreeMap<u64, SqlRow>,
    ids_by_key: BTreeMap<String, u64>,
}

impl SqlRow {
    /// The primary key, or 0 if the table is to choose it.
    fn id(&self) -> Result<u64, Message> {
        let id = self.values[ID].as_deref().map_or(Ok(0), str::parse);
        id.map_err(|_| message!("dump_id", "the id is not a number"))
    }
}

impl SqlTable {
    pub(super) fn new(schema: &'static TableSchema) -> Self {
        let mut defaults = SqlRow::default();
        if let Some(field) = schema.field("tenant_id") {
            defaults.values[field] = Some("".into());
        }
        Self {
            schema,
            database: String::new(),
            is_created: false,
            has_trigger: false,
            columns: schema.columns.split(' ').map(str::to_owned).collect(),
            defaults,
            ignores_case: false,
            next_id: 1,
            rows: BTreeMap::new(),
            ids_by_key: BTreeMap::new(),
        }
    }

    pub(super) fn rows(&self) -> &BTreeMap<u64, SqlRow> {
        &self.rows
    }

    pub(super) fn into_rows(self) -> impl Iterator<Item = SqlRow> {
        self.rows.into_values()
    }

    pub(super) fn position(&self, column: &str) -> Result<usize, Message> {
        let position = self.columns.iter().position(|it| it == column);
        position.ok_or_else(|| {
            message!(
                "dump_unknown_column",
                "it names a column that {name} does not have",
                name = self.schema.name
            )
        })
    }

    /// The form in which texts are equal if the table's collation takes them as equal.
    pub(super) fn comparable<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let text = text.trim_end_matches(' ');
        if self.ignores_case { text.to_lowercase().into() } else { text.into() }
    }

    /// The id of a row that has the id or the unique key of this one.
    pub(super) fn conflict(&self, row: &SqlRow) -> Result<Option<u64>, Message> {
        let same_id = Some(row.id()?).filter(|id| self.rows.contains_key(id));
        Ok(same_id.or_else(|| self.ids_by_key.get(&self.key(row)?).copied()))
    }

    /// Gives a row without an id the next one.
    pub(super) fn assign_id(&mut self, row: &mut SqlRow) -> Result<u64, Message> {
        let mut id = row.id()?;
        if id == 0 {
            id = self.next_id;
            self.next_id = id.saturating_add(1);
        }
        row.values[ID] = Some(id.to_string().into());
        Ok(id)
    }

    pub(super) fn insert(
        &mut self,
        mut row: SqlRow,
        budget: &mut DumpBudget<'_>,
    ) -> Result<(), Message> {
        let id = self.assign_id(&mut row)?;
        budget.keep(self.memory_bytes(&row))?;
        budget.work(self.key_bytes(&row) + ROW_OVERHEAD_BYTES)?;
        if let Some(other) = self.conflict(&row)?.and_then(|id| self.rows.get(&id)) {
            let key = match other.values[ID] == row.values[ID] {
                true => "id".to_owned(),
                false => self.schema.fields[self.schema.unique.clone()].join(", "),
            };
            return Err(message!(
                "dump_duplicate_key",
                "the row has the same {key} as the row on line {line}",
                key,
                line = other.line
            ));
        }
        self.next_id = self.next_id.max(id.saturating_add(1));
        if let Some(key) = self.key(&row) {
            self.ids_by_key.insert(key, id);
        }
        self.rows.insert(id, row);
        Ok(())
    }

    pub(super) fn remove(&mut self, id: u64, budget: &mut DumpBudget<'_>) -> Option<SqlRow> {
        let row = self.rows.remove(&id)?;
        if let Some(key) = self.key(&row) {
            self.ids_by_key.remove(&key);
        }
        budget.release(self.memory_bytes(&row));
        Some(row)
    }

    pub(super) fn truncate(&mut self, budget: &mut DumpBudget<'_>) {
        while let Some((&id, _)) = self.rows.first_key_value() {
            self.remove(id, budget);
        }
        self.next_id = 1;
    }

    /// Removes the rows and the definition.
    pub(super) fn reset(&mut self, budget: &mut DumpBudget<'_>) {
        self.truncate(budget);
        *self = Self::new(self.schema);
    }

    /// A key with a `NULL` conflicts with no other.
    fn key(&self, row: &SqlRow) -> Option<String> {
        let mut key = String::new();
        for value in &row.values[self.schema.unique.clone()] {
            key += &self.comparable(value.as_deref()?);
            key.push('\0');
        }
        Some(key)
    }

    fn key_bytes(&self, row: &SqlRow) -> usize {
        text_bytes(&row.values[self.schema.unique.clone()])
    }

    fn memory_bytes(&self, row: &SqlRow) -> usize {
        ROW_OVERHEAD_BYTES + text_bytes(&row.values) + 2 * self.key_bytes(row)
    }
}

pub(super) fn text_bytes(values: &[SqlValue]) -> usize {
    values.iter().flatten().map(|it| it.len()).sum()
}
