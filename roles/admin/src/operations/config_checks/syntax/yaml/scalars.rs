//! Reads plain, quoted and block scalars. Their values serve to find repeated keys and to check tags.

use std::iter;

use super::cursor::{Cursor, is_blank, is_line_end};
use crate::operations::config_checks::syntax::Finding;
use rollcall_protocol::message;

/// The letters that may follow a backslash, and the characters that they stand for.
const ESCAPES: [&str; 2] =
    ["0abtnvfre \"\\N_LP", "\0\x07\x08\t\n\x0b\x0c\r\x1b \"\\\u{85}\u{a0}\u{2028}\u{2029}"];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Context {
    /// Outside brackets. A line that begins left of `margin` ends a plain scalar.
    Block { margin: usize },
    /// Inside brackets, where indentation has no meaning.
    Flow,
}

/// Reads a scalar without quotes, and the blanks after it on its last line.
pub(super) fn plain(cursor: &mut Cursor<'_>, context: Context) -> Result<String, Finding> {
    check_plain_start(cursor, context)?;
    let mut value = take_plain_word(cursor, context).to_owned();
    loop {
        let blanks = cursor.take_while(|it| it == ' ' || it == '\t');
        let (mut ahead, mut breaks) = (*cursor, 0);
        while ahead.eat_line_break() {
            if ahead.rest().starts_with("---") || ahead.is_at_marker("...") {
                return Ok(value);
            }
            ahead.take_while(|it| it == ' ');
            breaks += 1;
        }
        let is_outside = matches!(context, Context::Block { margin } if ahead.column() < margin);
        if ahead.peek() == '#' || breaks > 0 && is_outside {
            return Ok(value);
        }
        let word = take_plain_word(&mut ahead, context);
        if word.is_empty() {
            return Ok(value);
        }
        fold(&mut value, blanks, breaks);
        value += word;
        *cursor = ahead;
    }
}

fn check_plain_start(cursor: &Cursor<'_>, context: Context) -> Result<(), Finding> {
    let (first, is_alone) = (cursor.peek(), is_blank(cursor.peek_second()));
    let is_reserved = match first {
        '-' if is_alone => {
            return Err(
                cursor.broken(message!("yaml_misplaced_item", "a list item cannot begin here"))
            );
        }
        '?' | ':' => is_alone || context == Context::Flow,
        _ => ",]}|>%@`".contains(first),
    };
    if is_reserved {
        return Err(cursor.broken(message!(
            "yaml_first_character",
            "a key or value that begins with {first} needs quotes",
            first
        )));
    }
    if is_blank(first) || cursor.is_at_document_end() {
        return Err(cursor.broken(message!("yaml_key_or_value", "expected a key or a value")));
    }
    Ok(())
}

fn take_plain_word<'a>(cursor: &mut Cursor<'a>, context: Context) -> &'a str {
    let start = *cursor;
    let is_end = |it| is_blank(it) || context == Context::Flow && ",[]{}".contains(it);
    loop {
        cursor.take_while(|it| it != ':' && !is_end(it) && (it, context) != ('?', Context::Flow));
        if is_end(cursor.peek_second()) || !cursor.eat(':') {
            return cursor.since(start);
        }
    }
}

/// Appends the blanks between two words, or what the line breaks between them stand for.
fn fold(value: &mut String, blanks: &str, breaks: usize) {
    match breaks {
        0 => value.push_str(blanks),
        1 => value.push(' '),
        _ => value.extend(iter::repeat_n('\n', breaks - 1)),
    }
}

/// Reads a scalar in single or double quotes. Its lines may have any indentation.
pub(super) fn quoted(cursor: &mut Cursor<'_>) -> Result<String, Finding> {
    let start = *cursor;
    let (quote, mut value) = (cursor.take(), String::new());
    loop {
        let (mut blanks, mut breaks) = (cursor.take_while(|it| it == ' ' || it == '\t'), 0);
        while cursor.eat_line_break() {
            blanks = cursor.take_while(|it| it == ' ' || it == '\t');
            breaks += 1;
        }
        if cursor.is_at_end() || cursor.is_at_marker("---") || cursor.is_at_marker("...") {
            return Err(start.broken(message!(
                "yaml_unclosed",
                "this {open} is not closed",
                open = quote
            )));
        }
        fold(&mut value, blanks, breaks);
        match cursor.take() {
            '\'' if quote == '\'' && cursor.eat('\'') => value.push('\''),
            '\\' if quote == '"' && is_line_end(cursor.peek()) => {}
            '\\' if quote == '"' => value.push(escaped(cursor)?),
            letter if letter == quote => return Ok(value),
            letter => value.push(letter),
        }
        value += cursor.take_while(|it| !is_blank(it) && it != quote && it != '\\');
    }
}

/// Reads what follows a backslash.
fn escaped(cursor: &mut Cursor<'_>) -> Result<char, Finding> {
    let letter = cursor.take();
    let known = match letter {
        'x' => code_point(cursor, 2),
        'u' => code_point(cursor, 4),
        'U' => code_point(cursor, 8),
        _ => ESCAPES[0].find(letter).and_then(|index| ESCAPES[1].chars().nth(index)),
    };
    known.ok_or_else(|| {
        cursor.broken(message!(
            "yaml_escape",
            "invalid escape \\{letter}; write \\\\ or use single quotes",
            letter
        ))
    })
}

fn code_point(cursor: &mut Cursor<'_>, digits: usize) -> Option<char> {
    let mut code = 0;
    for _ in 0..digits {
        code = code << 4 | cursor.peek().to_digit(16)?;
        cursor.take();
    }
    // Java accepts half a surrogate pair. A private character stands for it.
    let is_surrogate = (0xd800..0xe000).contains(&code);
    char::from_u32(if is_surrogate { code + 0xf_0000 } else { code })
}

/// Reads a scalar that begins with `|` or `>`, and returns its lines with their indentation.
pub(super) fn block<'a>(cursor: &mut Cursor<'a>, margin: usize) -> Result<&'a str, Finding> {
    let (sign, options) = (cursor.take(), cursor.take_word());
    let step = options.strip_prefix(['+', '-']).or(options.strip_suffix(['+', '-']));
    let step = step.unwrap_or(options).as_bytes();
    cursor.skip_spaces()?;
    if !matches!(step, [] | [b'1'..=b'9']) || !cursor.is_at_line_end() {
        let why = message!(
            "yaml_block_text",
            "the text after {sign} must begin on the next line, or be in quotes",
            sign
        );
        return Err(cursor.broken(why));
    }
    cursor.take_line();
    let start = *cursor;
    let mut indent = margin.max(1) + step.first().map_or(0, |digit| usize::from(digit - b'1'));
    let mut is_indent_known = !step.is_empty();
    while cursor.eat_line_break() {
        let spaces = cursor.take_while(|it| it == ' ').len();
        if !is_indent_known {
            indent = indent.max(spaces);
        }
        if !is_line_end(cursor.peek()) {
            if spaces < indent {
                break;
            }
            is_indent_known = true;
            cursor.take_line();
        }
    }
    Ok(cursor.since(start).trim())
}
