//! Splits a script into tokens, by the rules of the `mysql` client and of the server.

use super::backslashes::PlainReading;
use super::budget::{DumpBudget, check_length};
use super::completeness::OpenMarkers;
use super::foreign::{self, OTHER_DATABASE_ADVICE};
use super::input::ScriptInput;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

/// Longer than any name in MySQL.
const NAME_BYTES_MAX: usize = 256;
const DELIMITER_BYTES_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SqlToken {
    /// A keyword, a name or a number.
    Word,
    /// A name in backticks.
    Name,
    Text,
    Symbol(u8),
    /// The end of a statement.
    Delimiter,
    EndOfFile,
}

/// The settings of the connection that change the meaning of literals.
#[derive(Default)]
pub(super) struct SqlMode {
    pub(super) has_plain_backslashes: bool,
    pub(super) has_ansi_quotes: bool,
    pub(super) has_other_charset: bool,
}

pub(super) struct Lexer<'a> {
    input: ScriptInput<'a>,
    pub(super) budget: DumpBudget<'a>,
    pub(super) mode: SqlMode,
    /// The current token, and the line on which it begins.
    pub(super) token: SqlToken,
    pub(super) line: usize,
    /// Its text without quotes and escapes. Words and names are in lower case.
    pub(super) text: Vec<u8>,
    /// Whether `text` has only the beginning of a long token.
    pub(super) is_skimming: bool,
    /// Whether skipped parentheses have held a `:=`, which may have changed any variable.
    pub(super) has_skipped_assignment: bool,
    /// The other reading of the last string, if the two differ.
    pub(super) plain_reading: Option<PlainReading>,
    pub(super) markers: OpenMarkers,
    /// Whether anything so far is found only in a dump.
    pub(super) is_dump: bool,
    delimiter: Vec<u8>,
    /// Whether this is within `/*! */`, whose content the server runs.
    is_in_versioned_comment: bool,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(input: ScriptInput<'a>, budget: DumpBudget<'a>) -> Self {
        Self {
            input,
            budget,
            mode: SqlMode::default(),
            token: SqlToken::Delimiter,
            line: 1,
            text: Vec::new(),
            is_skimming: false,
            has_skipped_assignment: false,
            plain_reading: None,
            markers: OpenMarkers::default(),
            is_dump: false,
            delimiter: b";".to_vec(),
            is_in_versioned_comment: false,
        }
    }

    /// The current token if it is a word, or else an empty text.
    pub(super) fn word(&self) -> &str {
        match self.token {
            SqlToken::Word => str::from_utf8(&self.text).unwrap_or_default(),
            _ => "",
        }
    }

    /// Whether the current token is one of these words or symbols, which spaces separate.
    pub(super) fn is(&self, options: &str) -> bool {
        let mut options = options.as_bytes().split(|it| *it == b' ');
        matches!(self.token, SqlToken::Word | SqlToken::Symbol(_))
            && options.any(|it| it == self.text)
    }

    pub(super) fn is_at_end(&self) -> bool {
        matches!(self.token, SqlToken::Delimiter | SqlToken::EndOfFile)
    }

    /// Whether the script ends here, without a delimiter.
    pub(super) fn is_cut_off(&mut self) -> bool {
        self.token != SqlToken::Delimiter && self.input.peek().is_ok_and(<[u8]>::is_empty)
    }

    /// Consumes the current token if it is one of these.
    pub(super) fn accept(&mut self, options: &str) -> Result<bool, Message> {
        match self.is(options) {
            true => self.advance().map(|()| true),
            false => Ok(false),
        }
    }

    /// Consumes any number of these tokens, and returns whether there was one.
    pub(super) fn accept_all(&mut self, options: &str) -> Result<bool, Message> {
        let has_any = self.is(options);
        while self.accept(options)? {}
        Ok(has_any)
    }

    pub(super) fn require(&mut self, token: &str) -> Result<(), Message> {
        match self.accept(token)? {
            true => Ok(()),
            false => Err(self.expected(format!("`{}`", token.to_ascii_uppercase()))),
        }
    }

    pub(super) fn require_end(&self) -> Result<(), Message> {
        if self.is_at_end() {
            Ok(())
        } else {
            Err(self.expected(message!("dump_statement_end", "the end of the statement")))
        }
    }

    pub(super) fn expected(&self, what: impl ToMessage) -> Message {
        match self.token {
            SqlToken::EndOfFile => {
                message!("dump_expected_at_end", "expected {what}, but the file ends", what)
            }
            SqlToken::Word if !self.text.is_ascii() => {
                message!(
                    "dump_expected_ascii",
                    "expected {what}, but found a letter, space or quote that is not ASCII",
                    what
                )
            }
            SqlToken::Symbol(..b' ') => message!(
                "dump_expected_printable",
                "expected {what}, but found a control character",
                what
            ),
            _ => message!("dump_expected", "expected {what}", what),
        }
    }

    /// Consumes a name.
    pub(super) fn name(&mut self) -> Result<String, Message> {
        if self.token == SqlToken::Text {
            return Err(message!(
                "dump_string_as_name",
                "expected a name, not a string; {advice}",
                advice = OTHER_DATABASE_ADVICE
            ));
        }
        if !matches!(self.token, SqlToken::Word | SqlToken::Name)
            || self.text.len() > NAME_BYTES_MAX
        {
            return Err(self.expected(message!("dump_a_name", "a name")));
        }
        let name = String::from_utf8_lossy(&self.text).into_owned();
        self.advance().map(|()| name)
    }

    /// Consumes one token, or a pair of parentheses with its content.
    pub(super) fn skip_item(&mut self) -> Result<(), Message> {
        let mut depth = 0_usize;
        loop {
            match self.token {
                SqlToken::Symbol(b'(') => depth += 1,
                SqlToken::Symbol(b':') if depth > 0 => self.has_skipped_assignment = true,
                SqlToken::Symbol(b')') => {
                    depth = depth
                        .checked_sub(1)
                        .ok_or(message!("dump_parenthesis", "unexpected `)`"))?
                }
                SqlToken::Delimiter | SqlToken::EndOfFile => return Err(self.expected("`)`")),
                _ => {}
            }
            self.advance()?;
            if depth == 0 {
                return Ok(());
            }
        }
    }

    /// Consumes the rest of an element of a list.
    pub(super) fn skip_element(&mut self) -> Result<(), Message> {
        while !self.is_at_end() && !self.is(", )") {
            self.skip_item()?;
        }
        Ok(())
    }

    /// Reads the argument of the client's commands `USE` and `DELIMITER`, which need no delimiter.
    pub(super) fn command_argument(&mut self, stop: &[u8]) -> Result<Vec<u8>, Message> {
        self.input.skip_while(|it| it.is_ascii_whitespace())?;
        self.text.clear();
        if let [quote @ (b'`' | b'\'' | b'"'), ..] = *self.input.peek()? {
            self.read_quoted(quote, false)?;
        } else {
            while self.input.peek()?.first().is_some_and(|it| *it > b' ' && !stop.contains(it)) {
                self.copy(1)?;
            }
        }
        self.token = SqlToken::Delimiter;
        match self.text.len() {
            1..=NAME_BYTES_MAX => Ok(self.text.clone()),
            _ => Err(message!("dump_command_argument", "the command has no valid argument")),
        }
    }

    pub(super) fn change_delimiter(&mut self) -> Result<(), Message> {
        self.delimiter = self.command_argument(b"")?;
        if self.delimiter.len() > DELIMITER_BYTES_MAX {
            return Err(message!(
                "dump_delimiter",
                "the delimiter is too long: limit is {limit} bytes",
                limit = DELIMITER_BYTES_MAX
            ));
        }
        Ok(())
    }

    /// Reads the next token.
    pub(super) fn advance(&mut self) -> Result<(), Message> {
        self.skip_blanks()?;
        self.text.clear();
        let next = self.input.peek()?;
        self.token = match *next {
            // Some DOS programs end a file with Ctrl-Z.
            [] | [0x1a] => SqlToken::EndOfFile,
            _ if next.starts_with(&self.delimiter) => {
                self.input.consume(self.delimiter.len());
                SqlToken::Delimiter
            }
            [quote @ (b'\'' | b'"' | b'`'), ..] => {
                let is_name = quote == b'`' || quote == b'"' && self.mode.has_ansi_quotes;
                self.read_quoted(quote, !is_name && !self.mode.has_plain_backslashes)?;
                self.check_closing_quote()?;
                if is_name { SqlToken::Name } else { SqlToken::Text }
            }
            [b'\\', ..] => {
                return Err(message!(
                    "dump_stray_backslash",
                    "a backslash is outside a string; check the quotes before it"
                ));
            }
            [byte, ..] if is_in_word(byte) => self.read_word().map(|()| SqlToken::Word)?,
            [byte, ..] => self.copy(1).map(|()| SqlToken::Symbol(byte))?,
        };
        if self.token != SqlToken::Text {
            self.text.make_ascii_lowercase();
        }
        Ok(())
    }

    fn skip_blanks(&mut self) -> Result<(), Message> {
        let is_first = self.token == SqlToken::Delimiter;
        let is_in_line = |byte| byte != b'\n' && byte != b'\r';
        loop {
            self.line = self.input.line;
            if is_first {
                self.observe_line()?;
            }
            let count = match self.input.peek()? {
                [b'\r', next, ..] if self.line == 1 && is_in_line(*next) => {
                    self.input.line_break = b'\r';
                    1
                }
                [b' ' | b'\t'..=b'\r', ..] => 1,
                // Files that were joined have several byte order marks.
                [0xef, 0xbb, 0xbf, ..] => 3,
                [b'#', ..] | [b'-', b'-'] | [b'-', b'-', ..=b' ', ..] => {
                    self.input.skip_while(is_in_line).map(|()| 0)?
                }
                [b'-', b'-', ..] if is_first => self.input.skip_while(is_in_line).map(|()| 0)?,
                [b'/', b'*', ..] => self.open_comment().map(|()| 0)?,
                [b'*', b'/', ..] if self.is_in_versioned_comment => {
                    self.is_in_versioned_comment = false;
                    2
                }
                _ => return Ok(()),
            };
            self.input.consume(count);
        }
    }

    /// Looks at the beginning of a statement, or of a comment between statements.
    fn observe_line(&mut self) -> Result<(), Message> {
        let next = self.input.peek()?;
        if next.first().is_none_or(u8::is_ascii_whitespace) {
            return Ok(());
        }
        self.markers.observe(next, self.line);
        let refusal = foreign::refusal(next);
        self.is_dump |= refusal.is_some() || self.markers.first_line().is_some();
        refusal.map_or(Ok(()), Err)
    }

    fn open_comment(&mut self) -> Result<(), Message> {
        self.input.consume(2);
        let next = self.input.peek()?;
        // mariadb-dump addresses its client with a version that no server has.
        if let [b'!', version @ ..] | [b'M', b'!', version @ ..] = next
            && !version.starts_with(b"999999")
        {
            let count = next.len() - version.len();
            self.input.consume(count);
            self.is_in_versioned_comment = true;
            return self.input.skip_while(|it| it.is_ascii_digit());
        }
        while !self.input.peek()?.starts_with(b"*/") {
            if self.input.peek()?.is_empty() {
                return Err(message!(
                    "dump_open_comment",
                    "the comment that begins here does not end"
                ));
            }
            self.input.consume(1);
        }
        self.input.consume(2);
        Ok(())
    }

    fn read_word(&mut self) -> Result<(), Message> {
        loop {
            let next = self.input.peek()?;
            if !next.first().is_some_and(|it| is_in_word(*it)) || next.starts_with(&self.delimiter)
            {
                return Ok(());
            }
            let is_plain = |it: &&u8| is_in_word(**it) && Some(*it) != self.delimiter.first();
            let count = next.iter().take_while(is_plain).count();
            self.copy(count.max(1))?;
        }
    }

    fn read_quoted(&mut self, quote: u8, has_escapes: bool) -> Result<(), Message> {
        let has_cr_lines = self.input.line_break == b'\r';
        self.input.consume(1);
        self.plain_reading = None;
        loop {
            let next = self.input.peek()?;
            let (count, byte) = match *next {
                [] => {
                    return Err(message!(
                        "dump_open_quote",
                        "the quote that opens here is not closed"
                    ));
                }
                [first, second, ..] if first == quote && second == quote => (2, quote),
                [first, ..] if first == quote => break,
                // The client reads lines, so a checkout on Windows stores the same text.
                [b'\r', b'\n', ..] => (2, b'\n'),
                [b'\r', ..] if has_cr_lines => (1, b'\n'),
                [b'\\', b'\r', b'\n', ..] if has_escapes => (3, b'\n'),
                [b'\\', b'%' | b'_', ..] => (1, b'\\'),
                [b'\\', escaped, ..] if has_escapes => (2, unescape(escaped)),
                _ => {
                    let is_plain = |it: &&u8| **it != quote && **it != b'\\' && **it != b'\r';
                    let count = next.iter().take_while(is_plain).count();
                    self.copy(count.max(1))?;
                    continue;
                }
            };
            let source = self.input.consume(count);
            if has_escapes
                && !self.is_skimming
                && source.first() != Some(&quote)
                && source != [byte]
            {
                self.plain_reading.get_or_insert_default().add_replaced(&self.text, source);
            }
            if self.make_room(1)? {
                self.text.push(byte);
            }
        }
        self.input.consume(1);
        Ok(())
    }

    /// After a stray quote in a skipped statement, the next statements would pass for a string.
    /// That string spans lines, and ends where the text of a real one begins.
    fn check_closing_quote(&mut self) -> Result<(), Message> {
        if !self.is_skimming || self.input.line == self.line {
            return Ok(());
        }
        let next = self.input.peek()?;
        if next.first().is_some_and(|it| is_in_word(*it)) && !next.starts_with(&self.delimiter) {
            return Err(message!(
                "dump_open_string",
                "the string that begins here runs into other text; check its quotes"
            ));
        }
        Ok(())
    }

    /// Moves input to the token's text.
    fn copy(&mut self, count: usize) -> Result<(), Message> {
        let is_kept = self.make_room(count)?;
        let bytes = self.input.consume(count);
        if is_kept {
            self.text.extend_from_slice(bytes);
        }
        Ok(())
    }

    /// Returns whether further bytes of the token are kept.
    fn make_room(&mut self, count: usize) -> Result<bool, Message> {
        if self.is_skimming && self.text.len() > NAME_BYTES_MAX {
            return Ok(false);
        }
        let needed = self.text.len() + count;
        if needed > self.text.capacity() {
            check_length(needed)?;
            self.budget.keep(needed.next_power_of_two() - self.text.capacity())?;
            self.text.reserve_exact(needed.next_power_of_two() - self.text.len());
        }
        Ok(true)
    }
}

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'0' => 0,
        b'b' => 8,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'Z' => 0x1a,
        other => other,
    }
}
