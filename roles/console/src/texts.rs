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
//! The key of a [message](rollcall_protocol::message!) follows `message.`, and its text has only values. The English
//! catalog has it only if the source's text would mislead here, for example by naming an option of a command.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use maud::{Html, Output, ToHtml};
use rollcall_protocol::message::ToMessage;

use super::language::Language;

const ENGLISH: &str = include_str!("texts/en.txt");
const CHINESE: &str = include_str!("texts/zh-CN.txt");
const MESSAGE_PREFIX: &str = "message.";

type Catalog = BTreeMap<&'static str, &'static str>;

/// Renders the text with a key, and with values that are given as `name = value`.
macro_rules! sentence {
    ($key:expr $(, $name:ident = $value:expr)* $(,)?) => {
        $crate::texts::fill($key, &[$((stringify!($name), &$value as &dyn maud::ToHtml)),*])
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
    let rest = catalog(Language::current()).range(prefix..).map(|(key, text)| (*key, *text));
    rest.take_while(move |(key, _)| key.starts_with(prefix))
}

/// See [`sentence`].
pub(crate) fn fill(key: &'static str, values: &[(&str, &dyn ToHtml)]) -> Html {
    Template(text(key), values).to_html()
}

/// A text with markup, and the values of its placeholders.
struct Template<'a>(&'a str, &'a [(&'a str, &'a dyn ToHtml)]);

impl ToHtml for Template<'_> {
    fn append_html_to(&self, out: &mut Output) {
        write(self.0, self.1, out);
    }
}

fn write(mut template: &str, values: &[(&str, &dyn ToHtml)], out: &mut Output) {
    let find = |name: &str| values.iter().find(|it| it.0 == name).map(|it| it.1);
    while let Some(start) = template.find(['{', '`', '[']) {
        let (plain, marked) = template.split_at(start);
        out.push(plain);
        let (mark, rest) = marked.split_at(1);
        template = if mark == "{"
            && let Some((name, rest)) = rest.split_once('}')
            && let Some(value) = find(name)
        {
            out.push(value);
            rest
        } else if mark == "`"
            && let Some((code, rest)) = rest.split_once('`')
        {
            out.push_already_escaped("<code>");
            write(code, values, out);
            out.push_already_escaped("</code>");
            rest
        } else if mark == "["
            && let Some((label, rest)) = rest.split_once(']')
            && let Some((name, rest)) = rest.strip_prefix('(').and_then(|it| it.split_once(')'))
            && let Some(target) = find(name)
        {
            out.push_already_escaped("<a href=\"");
            out.push(target);
            out.push_already_escaped("\">");
            write(label, values, out);
            out.push_already_escaped("</a>");
            rest
        } else {
            out.push(mark);
            rest
        };
    }
    out.push(template);
}

/// An error, a warning or a status that the API also reports, in the console's words.
pub fn translated(message: impl ToMessage) -> String {
    let texts = catalog(Language::current());
    message.into_message().reworded(&|key| texts.get(&*format!("{MESSAGE_PREFIX}{key}")).copied())
}
