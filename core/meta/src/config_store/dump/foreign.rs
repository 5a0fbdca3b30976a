//! Recognizes the parts of a dump that are not the SQL of MySQL, so that the error says what to do.

use rollcall_protocol::message;
use rollcall_protocol::message::Message;

/// How to import the rows of a database whose strings and names follow the SQL standard.
pub(super) const OTHER_DATABASE_ADVICE: Message = message!(
    "dump_other_database",
    "if the file is from PostgreSQL or another database, keep only its INSERT statements, and put `SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES';` before them"
);
pub(super) const POSTGRES: Message = message!(
    "dump_postgres",
    "this is a dump of PostgreSQL, not of MySQL; export the entries in the Nacos console, or keep only the INSERT statements of `pg_dump --column-inserts`, and put `SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES';` before them"
);
const PROGRAM_MESSAGE: Message = message!(
    "dump_program_message",
    "this is a message of the dump program, such as its password warning, and not SQL; delete the message, or if it reports a failure, dump the database again"
);

/// The beginnings of pg_dump's custom, tar and plain formats, and the lines that only it writes.
const POSTGRES_MARKS: [&[u8]; 7] = [
    b"PGDMP",
    b"toc.dat\0",
    b"-- PostgreSQL database dump",
    b"-- PostgreSQL database cluster dump",
    b"\\restrict ",
    b"\\connect ",
    b"COPY public.",
];
/// What precedes the colon in a message. `2>&1` and `docker exec -t` put messages into the dump.
const SPEAKERS: [&str; 7] =
    ["mysqldump", "mysqlpump", "mariadb-dump", "mysql", "mariadb", "warning", "enter password"];
const SPEAKER_BYTES_MAX: usize = 200;

/// Why a script cannot have `text` in place of a statement, or of a comment between statements.
pub(super) fn refusal(text: &[u8]) -> Option<Message> {
    if POSTGRES_MARKS.iter().any(|it| text.starts_with(it)) {
        return Some(POSTGRES);
    }
    is_program_message(text).then_some(PROGRAM_MESSAGE)
}

fn is_program_message(text: &[u8]) -> bool {
    if matches!(text, [b'#' | b'-', ..] | [b'/', b'*', ..]) {
        return false;
    }
    let line = text.iter().take(SPEAKER_BYTES_MAX).take_while(|it| !b"\r\n;'\"`".contains(it));
    let Some(colon) = text[..line.count()].windows(2).position(|it| it == b": ") else {
        return false;
    };
    let path = String::from_utf8_lossy(&text[..colon]).to_ascii_lowercase();
    let name = path.rsplit(['/', '\\']).next().unwrap_or_default();
    SPEAKERS.contains(&name.trim_end().trim_end_matches(".exe"))
}
