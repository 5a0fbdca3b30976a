//! The texts of the console, in the [current language](Language::current).
//!
//! Each language is one catalog with lines of `KEY = TEXT`. A text is a whole sentence or label, and can have:
//!
//! | Part | Becomes |
//! |---|---|
//! | `{name}` | The value with that name. It stays text, unless it is markup already. |
//! | `` `text` `` | Code |
//! | `[text](name)` | A link to the value with that name |
//!
//! The console shares its errors and warnings with the API and the commands, which are English. The English text
//! of a key that begins with `message.` is therefore a pattern, by which [`message`] recognizes one of them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::LazyLock;

use maud::{Markup, PreEscaped, Render};

use super::language::Language;

const ENGLISH: &str = include_str!("texts/en.txt");
const CHINESE: &str = include_str!("texts/zh-CN.txt");
const MESSAGE_PREFIX: &str = "message.";
/// A value of a message whose name begins like this is a message too.
const NESTED_PREFIX: &str = "cause";
/// How deep such values are translated.
const NESTING_MAX: usize = 4;

type Catalog = BTreeMap<&'static str, &'static str>;

/// Renders the text with a key, and with values that are given as `name = value`.
macro_rules! sentence {
    ($key:expr $(, $name:ident = $value:expr)* $(,)?) => {
        $crate::texts::fill($key, &[$((stringify!($name), &$value as &dyn maud::Render)),*])
    };
}
pub(crate) use sentence;

fn lines(source: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    source.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.split_once(" = "))
}

fn catalog(language: Language) -> &'static Catalog {
    static CATALOGS: LazyLock<[Catalog; 2]> =
        LazyLock::new(|| [ENGLISH, CHINESE].map(|it| lines(it).collect()));
    match language {
        Language::English => &CATALOGS[0],
        Language::Chinese => &CATALOGS[1],
    }
}

/// The text with a key, which has no values and no markup.
pub fn text(key: &'static str) -> &'static str {
    catalog(Language::current()).get(key).copied().unwrap_or(key)
}

/// The keys with a prefix, and their texts.
pub(crate) fn texts_in(prefix: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    section(Language::current(), prefix)
}

fn section(
    language: Language,
    prefix: &'static str,
) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rest = catalog(language).range(prefix..).map(|(key, text)| (*key, *text));
    rest.take_while(move |(key, _)| key.starts_with(prefix))
}

/// See [`sentence`].
pub(crate) fn fill(key: &'static str, values: &[(&str, &dyn Render)]) -> Markup {
    let mut out = String::new();
    write(text(key), values, &mut out);
    PreEscaped(out)
}

fn write(mut template: &str, values: &[(&str, &dyn Render)], out: &mut String) {
    let find = |name: &str| values.iter().find(|it| it.0 == name).map(|it| it.1);
    while let Some(start) = template.find(['{', '`', '[']) {
        let (plain, marked) = template.split_at(start);
        plain.render_to(out);
        let (mark, rest) = marked.split_at(1);
        template = if mark == "{"
            && let Some((name, rest)) = rest.split_once('}')
            && let Some(value) = find(name)
        {
            value.render_to(out);
            rest
        } else if mark == "`"
            && let Some((code, rest)) = rest.split_once('`')
        {
            out.push_str("<code>");
            write(code, values, out);
            out.push_str("</code>");
            rest
        } else if mark == "["
            && let Some((label, rest)) = rest.split_once(']')
            && let Some((name, rest)) = rest.strip_prefix('(').and_then(|it| it.split_once(')'))
            && let Some(target) = find(name)
        {
            out.push_str("<a href=\"");
            target.render_to(out);
            out.push_str("\">");
            write(label, values, out);
            out.push_str("</a>");
            rest
        } else {
            out.push_str(mark);
            rest
        };
    }
    template.render_to(out);
}

/// An error, a warning or a status that the API also reports. One that no catalog has stays English.
pub fn message(english: impl Display) -> String {
    match Language::current() {
        Language::English => english.to_string(),
        Language::Chinese => translate(&english.to_string(), NESTING_MAX),
    }
}

fn translate(english: &str, depth: usize) -> String {
    let patterns = section(Language::English, MESSAGE_PREFIX).filter(|_| depth > 0);
    let matching =
        patterns.filter_map(|(key, pattern)| Some((key, pattern, values_in(pattern, english)?)));
    let matching = matching.filter(|(_, pattern, values)| !takes_outer_message(pattern, values));
    // The most specific pattern leaves the least to its values.
    let best =
        matching.min_by_key(|(_, _, values)| values.iter().map(|it| it.1.len()).sum::<usize>());
    let Some((key, _, values)) = best else {
        return english.to_owned();
    };
    let mut out = String::new();
    for (literal, name) in parts(text(key)) {
        out.push_str(literal);
        match values.iter().find(|it| Some(it.0) == name) {
            Some((name, value)) if name.starts_with(NESTED_PREFIX) => {
                out.push_str(&translate(value, depth - 1))
            }
            Some((_, value)) => out.push_str(value),
            None => {}
        }
    }
    out
}

/// Whether a pattern that begins with a value has matched only because a value took the beginning of
/// a message around it, such as "Resolved: 3" for a count.
fn takes_outer_message(pattern: &str, values: &[(&str, &str)]) -> bool {
    let inner = values.iter().take(values.len().saturating_sub(pattern.ends_with('}').into()));
    let mut plain = inner.filter(|(name, _)| !name.starts_with(NESTED_PREFIX));
    pattern.starts_with('{') && plain.any(|(_, value)| value.contains(": ") || value.contains("; "))
}

/// Splits a text into its literal parts, each with the name of the value that follows it. The last has none.
fn parts(template: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let mut rest = Some(template);
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let value =
            text.split_once('{').and_then(|(literal, it)| Some((literal, it.split_once('}')?)));
        rest = value.map(|(_, (_, after))| after);
        Some(value.map_or((text, None), |(literal, (name, _))| (literal, Some(name))))
    })
}

/// The values with which `pattern` gives `message`. Each is as short as possible.
fn values_in<'a>(pattern: &'a str, message: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
    let mut parts = parts(pattern);
    let (first, mut name) = parts.next()?;
    let (mut rest, mut values) = (message.strip_prefix(first)?, Vec::new());
    for (literal, next) in parts {
        let (value, after) = match next {
            Some(_) => rest.split_once(literal)?,
            None => (rest.strip_suffix(literal)?, ""),
        };
        values.push((name?, value));
        (rest, name) = (after, next);
    }
    rest.is_empty().then_some(values)
}
