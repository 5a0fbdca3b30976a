//! An error, a warning or a status, as a key with arguments.
//!
//! The API, the commands and the log show its English text. The console translates it by its key, and a
//! program tells one from another by its key, so nothing has to recognize a text.

mod argument;
pub mod keyed;

use std::borrow::{Borrow, Cow};
use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use argument::ToMessage;

/// Makes a [`Message`] of a key, an English text and its arguments, which are `name` or `name = value`.
///
/// The text has each argument as `{name}`, or in quotes as `{name:?}`. Without arguments, it is a constant.
/// A test of the console fails if a key has no translation.
#[macro_export]
macro_rules! message {
    ($key:literal, $text:literal $(,)?) => {
        $crate::message::Message::fixed(&[$key, $text])
    };
    ($key:literal, $text:literal, $($name:ident $(= $value:expr)?),+ $(,)?) => {
        $crate::message::Message::filled(
            &[$key, $text],
            &[$((stringify!($name), &$crate::message!(@value $name $($value)?))),+],
        )
    };
    (@value $name:ident) => { $name };
    (@value $name:ident $value:expr) => { $value };
}

/// See [`message!`](crate::message!). It compares and serializes as its English text. [`keyed`] carries all
/// of it to another node.
#[derive(Clone)]
pub struct Message(Content);

#[derive(Clone)]
enum Content {
    Verbatim(String),
    /// The key and the text.
    Fixed(&'static [&'static str; 2]),
    Filled(Arc<Filled>),
}

struct Filled {
    key: Cow<'static, str>,
    /// Another node does not send it.
    template: Option<&'static str>,
    text: String,
    arguments: Vec<Argument>,
}

/// A name and a value.
type Argument = (Cow<'static, str>, Message);

impl Message {
    /// A text that no language changes: a name, a number, or the words of a library or of another program.
    pub fn verbatim(text: impl fmt::Display) -> Self {
        Self(Content::Verbatim(text.to_string()))
    }

    /// For the macro.
    pub const fn fixed(key_and_text: &'static [&'static str; 2]) -> Self {
        Self(Content::Fixed(key_and_text))
    }

    /// For the macro.
    pub fn filled(
        [key, template]: &'static [&'static str; 2],
        given: &[(&'static str, &dyn ToMessage)],
    ) -> Self {
        let arguments =
            given.iter().map(|(name, value)| (Cow::Borrowed(*name), value.to_message()));
        let arguments = Vec::from_iter(arguments);
        let mut text = fill(template, &arguments, &|it| it.as_str().to_owned());
        text.shrink_to_fit();
        let filled = Filled { key: Cow::Borrowed(key), template: Some(template), text, arguments };
        Self(Content::Filled(Arc::new(filled)))
    }

    /// Joins the messages with semicolons.
    pub fn join(all: impl IntoIterator<Item = Self>) -> Self {
        all.into_iter().reduce(Self::followed_by).unwrap_or_default()
    }

    /// Appends another message after a semicolon.
    #[must_use]
    pub fn followed_by(self, next: Self) -> Self {
        message!("list", "{first}; {next}", first = self, next)
    }

    /// Joins the messages with commas.
    pub fn enumerate(all: impl IntoIterator<Item = Self>) -> Self {
        let both =
            |first: Self, next: Self| message!("enumeration", "{first}, {next}", first, next);
        all.into_iter().reduce(both).unwrap_or_default()
    }

    /// Says what a message is about: a file, an entry or a node.
    pub fn about(subject: impl ToMessage, what: Self) -> Self {
        message!("about", "{subject}: {what}", subject, what)
    }

    /// About how much memory it takes, with its arguments.
    pub fn memory_bytes(&self) -> usize {
        let own = self.filling().map_or(0, |it| 2 * size_of_val(it) + it.key.len());
        let arguments = self
            .arguments()
            .iter()
            .map(|(name, it)| size_of_val(name) + name.len() + it.memory_bytes());
        size_of::<Self>() + self.len() + own + arguments.sum::<usize>()
    }

    /// `None` for a verbatim text.
    pub fn key(&self) -> Option<&str> {
        match &self.0 {
            Content::Verbatim(_) => None,
            Content::Fixed([key, _]) => Some(key),
            Content::Filled(it) => Some(&it.key),
        }
    }

    /// The English text.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Content::Verbatim(text) => text,
            Content::Fixed([_, text]) => text,
            Content::Filled(it) => &it.text,
        }
    }

    /// The text in other words. `catalog` returns the template for a key, also for those of the arguments.
    pub fn reworded(&self, catalog: &dyn Fn(&str) -> Option<&'static str>) -> String {
        let own = self.filling().and_then(|it| it.template);
        match self.key().and_then(catalog).or(own) {
            Some(template) => fill(template, self.arguments(), &|it| it.reworded(catalog)),
            None => self.as_str().to_owned(),
        }
    }

    fn arguments(&self) -> &[Argument] {
        self.filling().map_or(&[], |it| &it.arguments)
    }

    fn filling(&self) -> Option<&Filled> {
        if let Content::Filled(it) = &self.0 { Some(it) } else { None }
    }
}

/// Replaces `{name}` and `{name:?}`. Any other brace stays.
fn fill(mut template: &str, arguments: &[Argument], show: &dyn Fn(&Message) -> String) -> String {
    let mut text = String::with_capacity(2 * template.len());
    while let Some((before, rest)) = template.split_once('{') {
        text.push_str(before);
        let (mark, after) = rest.split_once('}').unwrap_or_default();
        let name = mark.trim_end_matches(":?");
        template = match arguments.iter().find(|it| it.0 == name) {
            Some((_, value)) => {
                text += &if name == mark { show(value) } else { format!("{:?}", show(value)) };
                after
            }
            None => {
                text.push('{');
                rest
            }
        };
    }
    text + template
}

impl Default for Message {
    fn default() -> Self {
        Self(Content::Verbatim(String::new()))
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl From<Message> for String {
    fn from(message: Message) -> Self {
        if let Content::Verbatim(text) = message.0 { text } else { message.as_str().to_owned() }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self)
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl std::error::Error for Message {}

impl Borrow<str> for Message {
    fn borrow(&self) -> &str {
        self
    }
}

impl AsRef<str> for Message {
    fn as_ref(&self) -> &str {
        self
    }
}

impl<T: AsRef<str> + ?Sized> PartialEq<T> for Message {
    fn eq(&self, other: &T) -> bool {
        self.as_str() == other.as_ref()
    }
}

impl Eq for Message {}

impl PartialOrd for Message {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Message {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other)
    }
}

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(ToMessage::into_message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_stays_text_in_every_wording() {
        let (name, cause) =
            ("a \"{cause}\"", message!("inner", "it is {count} {too} long", count = 3_u8));
        let outer = message!("outer", "{{name:?}: {cause}", name, cause);

        assert_eq!(outer, r#"{"a \"{cause}\"": it is 3 {too} long"#);
        let only_inner = |key: &str| (key == "inner").then_some("<{count}>");
        assert_eq!(outer.reworded(&only_inner), r#"{"a \"{cause}\"": <3>"#);
        let both = |key: &str| only_inner(key).or(Some("{cause} {name}"));
        assert_eq!(outer.reworded(&both), r#"<3> a "{cause}""#);
    }

    #[test]
    fn a_text_that_reads_like_a_message_has_no_key() {
        let message = message!("busy", "the node is busy");
        let lookalike = Message::verbatim(&message);

        assert_eq!(
            [&message, &lookalike].map(|it| it.reworded(&|_| Some("忙"))),
            ["忙", "the node is busy"]
        );
    }
}
