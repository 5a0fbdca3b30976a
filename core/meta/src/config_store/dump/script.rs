//! Runs the statements of a script in order.

use super::changes::{OnDuplicate, TableChange};
use super::definition::DefinitionParser;
use super::foreign::OTHER_DATABASE_ADVICE;
use super::lexer::{Lexer, SqlToken};
use super::schema::{self, SCHEMAS};
use super::table::{SqlRow, SqlTable};
use super::variables::SqlVariables;
use super::{ConfigInfoRow, DumpError, DumpMessage, NacosDump, TenantInfoRow, unrelated};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// The words that begin a statement that commits the open transaction.
const COMMITTING_WORDS: &str = "commit begin start create alter drop truncate rename lock unlock";
const PRIORITY_WORDS: &str = "low_priority high_priority delayed quick";

pub(super) struct Script<'a> {
    lexer: Lexer<'a>,
    tables: [SqlTable; 2],
    variables: SqlVariables,
    /// The argument of the last `USE`.
    database: String,
    statement_line: usize,
    is_in_transaction: bool,
    /// The line of the first change that is not committed.
    uncommitted_line: Option<usize>,
    lost_backslash_line: Option<usize>,
    warnings: Vec<DumpMessage>,
}

struct TableName {
    database: String,
    table: String,
}

impl<'a> Script<'a> {
    pub(super) fn new(lexer: Lexer<'a>) -> Self {
        Self {
            lexer,
            tables: SCHEMAS.each_ref().map(SqlTable::new),
            variables: SqlVariables::default(),
            database: String::new(),
            statement_line: 1,
            is_in_transaction: false,
            uncommitted_line: None,
            lost_backslash_line: None,
            warnings: Vec::new(),
        }
    }

    pub(super) fn run(mut self) -> Result<NacosDump, DumpError> {
        let is_cut_off = self.statements().map_err(|why| self.error(why))?;
        if let Some(line) = self.uncommitted_line {
            let why = message!(
                "dump_no_commit",
                "no COMMIT follows this change; the file may be incomplete"
            );
            return Err(DumpError { line, why, is_dump: true });
        }
        self.warn_of_losses(is_cut_off);
        let [configs, tenants] = self.tables.map(SqlTable::into_rows);
        let configs = configs.map(|SqlRow { line, values }| {
            let [_, tenant, group, data_id, content, attributes @ ..] = values;
            ConfigInfoRow { line, key: [tenant, group, data_id], content, attributes }
        });
        let tenants = tenants.map(|SqlRow { line, values }| {
            let [_, _, id, name, description, ..] = values;
            TenantInfoRow { line, id, name, description }
        });
        Ok(NacosDump {
            configs: configs.collect(),
            tenants: tenants.collect(),
            warnings: self.warnings,
            lacks_end: self.lexer.markers.first_line().is_some(),
        })
    }

    /// Runs all statements, and returns whether the last one lacks its delimiter.
    fn statements(&mut self) -> Result<bool, Message> {
        while self.lexer.token != SqlToken::EndOfFile {
            self.lexer.advance()?;
            if self.lexer.token == SqlToken::EndOfFile {
                return Ok(false);
            }
            self.statement_line = self.lexer.line;
            self.lexer.budget.temporary_bytes = 0;
            if std::mem::take(&mut self.lexer.has_skipped_assignment) {
                self.variables.forget_user_variables();
            }
            self.statement().map_err(|why| match self.statement_line {
                line if line == self.lexer.line => why,
                line => message!(
                    "dump_statement",
                    "{why} (the statement begins on line {line})",
                    why,
                    line
                ),
            })?;
        }
        Ok(true)
    }

    fn error(&mut self, mut why: Message) -> DumpError {
        if self.lexer.is_cut_off() {
            why = message!("dump_cut_off", "{why}; the file may be incomplete", why);
        }
        DumpError { line: self.lexer.line, why, is_dump: self.lexer.is_dump }
    }

    /// These warnings come first, because the import may lack data.
    fn warn_of_losses(&mut self, is_cut_off: bool) {
        let incomplete = match self.lexer.markers.first_line() {
            Some(line) => {
                Some((line, message!("dump_no_end", "the dump that begins here has no end")))
            }
            None => is_cut_off.then_some((
                self.statement_line,
                message!("dump_no_semicolon", "the last statement has no `;`"),
            )),
        };
        let incomplete = incomplete.map(|(line, what)| DumpMessage {
            line,
            why: message!(
                "dump_incomplete",
                "{what}, so the file may be incomplete; if it is, dump the database again",
                what
            ),
        });
        let backslash = self.lost_backslash_line.map(|line| DumpMessage {
            line,
            why: message!("dump_lost_backslash", "as in MySQL, the content loses a backslash that escapes nothing; to keep it, double it, or {advice}", advice = OTHER_DATABASE_ADVICE),
        });
        self.warnings.splice(..0, incomplete.into_iter().chain(backslash));
    }

    /// Runs a statement up to its delimiter.
    fn statement(&mut self) -> Result<(), Message> {
        if self.lexer.is(COMMITTING_WORDS) {
            (self.is_in_transaction, self.uncommitted_line) = (false, None);
        }
        match self.lexer.word() {
            "insert" => self.insert(OnDuplicate::Fail)?,
            "replace" => self.insert(OnDuplicate::Replace)?,
            "update" => self.update()?,
            "delete" => self.delete()?,
            "create" => self.create()?,
            "alter" => self.alter()?,
            "drop" => self.drop_tables()?,
            "truncate" => self.truncate()?,
            "set" => self.set()?,
            "delimiter" => self.lexer.change_delimiter()?,
            "use" => {
                let name = self.lexer.command_argument(b";")?;
                self.database = String::from_utf8_lossy(&name).to_ascii_lowercase();
            }
            "begin" | "start" => {
                self.lexer.accept("start")?;
                self.is_in_transaction = self.lexer.is("begin transaction");
            }
            "rollback" if self.uncommitted_line.is_some() => {
                return Err(message!(
                    "dump_rollback",
                    "ROLLBACK of imported rows is not supported"
                ));
            }
            "commit" | "rollback" => self.is_in_transaction = false,
            _ if self.lexer.is_at_end() || self.lexer.is(unrelated::FIRST_WORDS) => {}
            _ => {
                return Err(self
                    .lexer
                    .expected(message!("dump_unsupported", "a supported statement of MySQL")));
            }
        }
        if let Some(table) = unrelated::skip(&mut self.lexer, &mut self.variables)? {
            self.tables[table].has_trigger = true;
        }
        Ok(())
    }

    fn set(&mut self) -> Result<(), Message> {
        self.lexer.advance()?;
        self.variables.assign_all(&mut self.lexer)?;
        if self.commits_each_change() {
            self.uncommitted_line = None;
        }
        Ok(())
    }

    fn insert(&mut self, mut on_duplicate: OnDuplicate) -> Result<(), Message> {
        self.lexer.advance()?;
        self.lexer.accept_all(PRIORITY_WORDS)?;
        if self.lexer.accept("ignore")? {
            on_duplicate = OnDuplicate::Ignore;
        }
        self.lexer.accept("into")?;
        let name = self.table_name()?;
        match name.table.as_str() {
            "config_info_beta" | "config_info_tag" | "config_info_gray" => {
                self.warn(message!("dump_grays", "gray versions are not imported"));
            }
            "config_tags_relation" => {
                self.warn(message!("dump_tags", "the tags of entries are not imported"))
            }
            table if schema::NACOS_TABLES.split(' ').any(|it| it == table) => {}
            _ => self.warn(message!(
                "dump_unknown_tables",
                "the rows of unknown tables, such as this one, are not imported"
            )),
        }
        match self.find(name)? {
            Some(table) => self.change(table)?.insert(on_duplicate),
            None => Ok(()),
        }
    }

    fn update(&mut self) -> Result<(), Message> {
        self.lexer.advance()?;
        self.lexer.accept_all(PRIORITY_WORDS)?;
        if let Some(table) = self.table()?
            && !self.change(table)?.update()?
        {
            self.warn(message!(
                "dump_idle_update",
                "the UPDATE matches no row of this file, so it has no effect"
            ));
        }
        Ok(())
    }

    fn delete(&mut self) -> Result<(), Message> {
        self.lexer.advance()?;
        self.lexer.accept_all(PRIORITY_WORDS)?;
        if self.lexer.accept("from")?
            && let Some(table) = self.table()?
        {
            self.change(table)?.delete()?;
        }
        Ok(())
    }

    fn create(&mut self) -> Result<(), Message> {
        self.lexer.advance()?;
        let is_replacing = self.lexer.accept_all("or replace")?;
        if !self.lexer.accept("table")? {
            return Ok(());
        }
        let may_exist = self.lexer.accept_all("if not exists")?;
        let Some(table) = self.table()?.map(|it| &mut self.tables[it]) else {
            return Ok(());
        };
        if is_replacing {
            table.truncate(&mut self.lexer.budget);
        } else if may_exist && (table.is_created || !table.rows().is_empty()) {
            return Ok(());
        } else if !table.rows().is_empty() {
            return Err(message!(
                "dump_table_exists",
                "{name} already exists",
                name = table.schema.name
            ));
        }
        DefinitionParser::new(&mut self.lexer, table).create()
    }

    fn alter(&mut self) -> Result<(), Message> {
        self.lexer.advance()?;
        if self.lexer.accept("table")?
            && let Some(table) = self.table()?
        {
            DefinitionParser::new(&mut self.lexer, &mut self.tables[table]).alter()?;
        }
        Ok(())
    }

    fn drop_tables(&mut self) -> Result<(), Message> {
        self.lexer.advance()?;
        if self.lexer.accept("database schema")? {
            self.lexer.accept_all("if exists")?;
            let database = self.lexer.name()?;
            if self.tables.iter().any(|it| it.database.is_empty() && !it.rows().is_empty()) {
                return Err(message!(
                    "dump_drop",
                    "this may drop the rows above; name their database with USE"
                ));
            }
            for table in self.tables.iter_mut().filter(|it| it.database == database) {
                table.reset(&mut self.lexer.budget);
            }
        }
        while self.lexer.accept("table tables ,")? {
            self.lexer.accept_all("if exists")?;
            if let Some(table) = self.table()? {
                self.tables[table].reset(&mut self.lexer.budget);
            }
        }
        Ok(())
    }

    fn truncate(&mut self) -> Result<(), Message> {
        self.lexer.accept_all("truncate table")?;
        if let Some(table) = self.table()? {
            self.tables[table].truncate(&mut self.lexer.budget);
        }
        Ok(())
    }

    /// Consumes the name of a table, and returns its position if it is one of the two.
    fn table(&mut self) -> Result<Option<usize>, Message> {
        let name = self.table_name()?;
        self.find(name)
    }

    fn table_name(&mut self) -> Result<TableName, Message> {
        // Other databases put names in double quotes.
        self.lexer.is_dump |= self.lexer.token == SqlToken::Text;
        let first = self.lexer.name()?;
        let name = match self.lexer.accept(".")? {
            true => TableName { database: first, table: self.lexer.name()? },
            false => TableName { database: self.database.clone(), table: first },
        };
        // Text from a web page may have a no-break space, which MySQL takes for a part of the name.
        let mut parts = name.table.split(|it: char| !it.is_ascii() && !it.is_alphanumeric());
        if !name.table.is_ascii() && parts.any(|it| schema::position(it.as_bytes()).is_some()) {
            return Err(message!(
                "dump_table_name",
                "a space or quote beside the name of the table is not ASCII"
            ));
        }
        Ok(name)
    }

    fn find(&mut self, name: TableName) -> Result<Option<usize>, Message> {
        let Some(position) = schema::position(name.table.as_bytes()) else {
            return Ok(None);
        };
        self.lexer.is_dump = true;
        let table = &mut self.tables[position];
        if name.database.is_empty() || name.database == table.database {
            return Ok(Some(position));
        }
        if !table.database.is_empty() {
            if !table.rows().is_empty() {
                return Err(message!(
                    "dump_second_database",
                    "a second database has {table}; dump only one",
                    table = name.table
                ));
            }
            table.reset(&mut self.lexer.budget);
        }
        table.database = name.database;
        Ok(Some(position))
    }

    fn change(&mut self, table: usize) -> Result<TableChange<'_, 'a>, Message> {
        if self.tables[table].has_trigger {
            return Err(message!(
                "dump_trigger",
                "this change runs a trigger, which is not supported"
            ));
        }
        if !self.commits_each_change() {
            self.uncommitted_line.get_or_insert(self.statement_line);
        }
        Ok(TableChange {
            lexer: &mut self.lexer,
            table: &mut self.tables[table],
            variables: &self.variables,
            lost_backslash_line: &mut self.lost_backslash_line,
        })
    }

    fn commits_each_change(&self) -> bool {
        !self.is_in_transaction && self.variables.has_autocommit()
    }

    fn warn(&mut self, why: Message) {
        if !self.warnings.iter().any(|it| it.why == why) {
            self.warnings.push(DumpMessage { line: self.statement_line, why });
        }
    }
}
