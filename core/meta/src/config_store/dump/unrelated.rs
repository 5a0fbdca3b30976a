//! Skips a statement, unless it may change one of the two tables.
//!
//! That also finds a statement that a missing semicolon has joined to the previous one.

use super::lexer::{Lexer, SqlToken};
use super::schema::{self, SCHEMAS};
use super::variables::SqlVariables;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// The words that begin the other statements of a script. `SOURCE` and `EXECUTE` are missing,
/// because they run statements that cannot be seen.
pub(super) const FIRST_WORDS: &str = "select show describe desc explain lock unlock flush analyze \
    optimize check repair grant revoke rename load call do savepoint release change stop reset \
    install with";
/// After these words, a table is only read, or its name stands for something else.
const READING_WORDS: &str = "select show describe desc explain lock flush analyze optimize check \
    repair on like references database schema add modify column set where";
const WRITING_WORDS: &str = "insert into update delete truncate drop alter create rename join";
/// These words run unseen statements, but are also valid as names.
const INDIRECT_WORDS: &str = "source execute";
/// No statement ends with one of these, or with a word of the first two lists.
const CONTINUING_TOKENS: &str = ", . = < > + - * / ; from table exists as and or not by to key index \
    change after distinct case when then else if declare grant revoke replication";

/// Consumes the rest of the statement. If that creates a trigger on one of the two tables, returns its position.
pub(super) fn skip(
    lexer: &mut Lexer<'_>,
    variables: &mut SqlVariables,
) -> Result<Option<usize>, Message> {
    let (mut is_trigger, mut table_with_trigger) = (false, None);
    let (mut is_query, mut is_reading, mut may_assign) = (lexer.is("select"), false, false);
    let mut may_be_complete = true;
    lexer.is_skimming = true;
    while !lexer.is_at_end() {
        if may_be_complete && lexer.is(INDIRECT_WORDS) {
            let word = lexer.word().to_ascii_uppercase();
            return Err(message!(
                "dump_word",
                "{word} is not supported; if this is a name, put it in backticks",
                word
            ));
        }
        is_trigger |= lexer.is("trigger");
        if is_trigger && lexer.token != SqlToken::Text {
            table_with_trigger = table_with_trigger.or(schema::position(&lexer.text));
        }
        may_be_complete =
            ![CONTINUING_TOKENS, READING_WORDS, WRITING_WORDS].into_iter().any(|it| lexer.is(it));
        if lexer.is(READING_WORDS) || is_query && lexer.is("from join") {
            (is_reading, may_assign) = (true, false);
        } else if lexer.is(WRITING_WORDS) {
            (is_reading, may_assign) = (false, true);
            is_query &= !lexer.is("delete");
        } else if lexer.accept("replace")? {
            // It is also the name of a function.
            is_reading &= lexer.is("(");
            continue;
        } else if lexer.accept("@")? {
            if matches!(lexer.token, SqlToken::Word | SqlToken::Name) {
                let name = lexer.name()?;
                if may_assign || lexer.is(": =") {
                    variables.forget(&format!("@{name}"));
                }
            }
            continue;
        } else if !is_reading
            && lexer.token != SqlToken::Text
            && let Some(table) = schema::position(&lexer.text)
        {
            let name = SCHEMAS[table].name;
            return Err(message!(
                "dump_table_use",
                "this use of {name} is not supported, or a `;` is missing before it",
                name
            ));
        }
        lexer.skip_item()?;
    }
    lexer.is_skimming = false;
    Ok(table_with_trigger)
}
