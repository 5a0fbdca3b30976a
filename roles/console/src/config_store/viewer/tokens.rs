//! Splits YAML, properties, JSON and XML into tokens for highlighting, in linear time.
//!
//! Any text is accepted, and its tokens concatenate to it. Only the syntax check finds errors.

#[cfg(test)]
mod tests;

const PLAIN: &str = "";
const KEY: &str = "key";
const STRING: &str = "string";
const LITERAL: &str = "literal";
const COMMENT: &str = "comment";

const LINE_ENDS: [char; 2] = ['\r', '\n'];
const SPACES: [char; 2] = [' ', '\t'];
const BLANKS: [char; 4] = [' ', '\t', '\r', '\n'];

#[derive(Clone, Copy)]
pub(super) struct Token<'a> {
    /// The class in the style sheet. Empty for plain text.
    pub(super) class: &'static str,
    pub(super) text: &'a str,
}

pub(super) fn tokenize<'a>(kind: &str, text: &'a str) -> Vec<Token<'a>> {
    let mut scanner = Scanner { rest: text, tokens: Vec::new() };
    let mut yaml = Yaml::default();
    scanner.skip(&['\u{feff}']);
    while !scanner.rest.is_empty() {
        match kind {
            "yaml" => yaml.line(&mut scanner),
            "properties" => property(&mut scanner),
            "json" => json(&mut scanner),
            "xml" => xml(&mut scanner),
            _ => scanner.take(PLAIN, text.len()),
        }
    }
    scanner.tokens
}

struct Scanner<'a> {
    rest: &'a str,
    tokens: Vec<Token<'a>>,
}

impl Scanner<'_> {
    /// Takes `length` bytes, rounded up to whole characters, or as many as are left.
    fn take(&mut self, class: &'static str, length: usize) {
        let (text, rest) = self.rest.split_at(self.rest.ceil_char_boundary(length));
        self.tokens.extend((!text.is_empty()).then_some(Token { class, text }));
        self.rest = rest;
    }

    fn take_until(&mut self, class: &'static str, ends: &[char]) {
        self.take(class, self.rest.find(ends).unwrap_or(self.rest.len()));
    }

    fn take_through(&mut self, class: &'static str, end: &str) {
        self.take(class, self.rest.find(end).map_or(self.rest.len(), |at| at + end.len()));
    }

    fn skip(&mut self, letters: &[char]) {
        self.take(PLAIN, self.rest.len() - self.rest.trim_start_matches(letters).len());
    }

    /// Takes a value of `length` bytes, which is a key if a colon follows.
    fn take_value(&mut self, class: &'static str, length: usize) {
        let after = self.rest.get(length..).unwrap_or_default().trim_start_matches(SPACES);
        self.take(if after.starts_with(':') { KEY } else { class }, length);
    }

    /// The offset of the first of `ends` from `start` on that no backslash escapes.
    fn find_unescaped(&self, mut start: usize, ends: &[u8]) -> usize {
        loop {
            match self.rest.as_bytes().get(start..).unwrap_or_default() {
                [b'\\', b'\r', b'\n', ..] => start += 3,
                [b'\\', ..] => start += 2,
                [byte, ..] if !ends.contains(byte) => start += 1,
                _ => return start,
            }
        }
    }

    /// The length of a quoted text that has no escapes.
    fn quoted_length(&self, quote: char) -> usize {
        self.rest.match_indices(quote).nth(1).map_or(self.rest.len(), |(at, _)| at + 1)
    }
}

fn json(scanner: &mut Scanner<'_>) {
    const SIGNS: [char; 10] = ['{', '}', '[', ']', ',', ':', ' ', '\t', '\r', '\n'];
    scanner.skip(&SIGNS);
    if scanner.rest.starts_with('"') {
        scanner.take_value(STRING, scanner.find_unescaped(1, b"\"\r\n") + 1);
    } else {
        scanner.take_until(LITERAL, &SIGNS);
    }
}

fn property(scanner: &mut Scanner<'_>) {
    scanner.skip(&BLANKS);
    if scanner.rest.starts_with(['#', '!']) {
        return scanner.take_until(COMMENT, &LINE_ENDS);
    }
    scanner.take(KEY, scanner.find_unescaped(0, b"=: \t\r\n"));
    scanner.skip(&SPACES);
    scanner.take(PLAIN, scanner.rest.starts_with(['=', ':']).into());
    scanner.skip(&SPACES);
    scanner.take(STRING, scanner.find_unescaped(0, b"\r\n"));
}

fn xml(scanner: &mut Scanner<'_>) {
    scanner.take_until(PLAIN, &['<']);
    match scanner.rest.as_bytes() {
        [b'<', b'!', b'-', b'-', ..] => scanner.take_through(COMMENT, "-->"),
        [b'<', b'!', b'[', ..] => scanner.take_through(STRING, "]]>"),
        [b'<', b'!' | b'?', ..] => scanner.take_through(COMMENT, ">"),
        _ => xml_tag(scanner),
    }
}

fn xml_tag(scanner: &mut Scanner<'_>) {
    scanner.take_until(KEY, &[' ', '\t', '\r', '\n', '>']);
    loop {
        scanner.skip(&[' ', '\t', '\r', '\n', '=']);
        match scanner.rest.as_bytes() {
            [] | [b'<', ..] => return,
            [b'>', ..] | [b'/', b'>', ..] => return scanner.take_through(KEY, ">"),
            [quote @ (b'"' | b'\''), ..] => {
                scanner.take(STRING, scanner.quoted_length(char::from(*quote)));
            }
            _ => scanner.take_until(LITERAL, &[' ', '\t', '\r', '\n', '=', '<', '>']),
        }
    }
}

/// What a line of YAML passes on to the next.
#[derive(Default)]
struct Yaml {
    /// The number of open brackets.
    depth: usize,
    /// The column of the last key or dash.
    parent_column: usize,
    /// Whether the lines that are indented beyond that column are a block scalar.
    is_in_block: bool,
}

impl Yaml {
    fn line(&mut self, scanner: &mut Scanner<'_>) {
        scanner.skip(&LINE_ENDS);
        let start = scanner.rest.len();
        scanner.skip(&SPACES);
        self.is_in_block &=
            start - scanner.rest.len() > self.parent_column || scanner.rest.starts_with(LINE_ENDS);
        if self.is_in_block {
            return scanner.take_until(STRING, &LINE_ENDS);
        }
        while !scanner.rest.is_empty() && !scanner.rest.starts_with(LINE_ENDS) {
            let column = start - scanner.rest.len();
            self.token(scanner, column);
            if scanner.tokens.last().is_some_and(|it| it.class == KEY || it.text == "-") {
                self.parent_column = column;
            }
            scanner.skip(&SPACES);
        }
    }

    fn token(&mut self, scanner: &mut Scanner<'_>, column: usize) {
        match scanner.rest.as_bytes() {
            [b'#', ..] => scanner.take_until(COMMENT, &LINE_ENDS),
            [b'-', b'-', b'-', ..] if column == 0 => scanner.take(PLAIN, 3),
            [b'-' | b'?' | b':', after @ ..] if is_separate(after) => scanner.take(PLAIN, 1),
            [b'[' | b'{', ..] => {
                self.depth += 1;
                scanner.take(PLAIN, 1);
            }
            [sign @ (b']' | b'}' | b',' | b':'), ..] if self.depth > 0 => {
                self.depth -= usize::from(matches!(sign, b']' | b'}'));
                scanner.take(PLAIN, 1);
            }
            [b'|' | b'>', ..] if self.depth == 0 => {
                self.is_in_block = true;
                scanner.take_until(PLAIN, &BLANKS);
            }
            [b'&' | b'*' | b'!', ..] => {
                scanner.take_until(LITERAL, &[' ', '\t', '\r', '\n', ',', ']', '}']);
            }
            [b'"', ..] => scanner.take_value(STRING, scanner.find_unescaped(1, b"\"") + 1),
            [b'\'', ..] => scanner.take_value(STRING, scanner.quoted_length('\'')),
            _ => {
                let text = self.plain_scalar(scanner.rest);
                scanner.take_value(if is_literal(text) { LITERAL } else { STRING }, text.len());
            }
        }
    }

    /// The unquoted key or value at the start of `text`. It has at least the first character.
    fn plain_scalar<'a>(&self, text: &'a str) -> &'a str {
        let is_end = |at: &usize| match &text.as_bytes()[*at..] {
            [b'\r' | b'\n', ..] | [b' ' | b'\t', b'#', ..] => true,
            [b':', after @ ..] => is_separate(after),
            [b',' | b'[' | b']' | b'{' | b'}', ..] => self.depth > 0,
            _ => false,
        };
        text[..(1..text.len()).find(is_end).unwrap_or(text.len())].trim_end_matches(SPACES)
    }
}

/// Whether the text `after` a sign makes it an indicator, and not a part of a word.
fn is_separate(after: &[u8]) -> bool {
    after.first().is_none_or(u8::is_ascii_whitespace)
}

fn is_literal(text: &str) -> bool {
    let is_number = text.ends_with(|it: char| it.is_ascii_digit()) && text.parse::<f64>().is_ok();
    is_number || ["true", "false", "null", "~"].iter().any(|it| it.eq_ignore_ascii_case(text))
}
