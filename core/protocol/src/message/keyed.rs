//! Serializes messages with their keys and arguments, so that another node can translate them.
//!
//! Use it as `#[serde(with = "keyed")]`, on a message, an optional one or a list.

use std::borrow::Cow;
use std::iter::Peekable;
use std::sync::Arc;
use std::{slice, vec};

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Content, Filled, Message};

/// A deeper argument is sent as its text.
const DEPTH_MAX: u8 = 16;

/// A field that consists of messages.
pub trait MessageField: Sized {
    fn messages(&self) -> &[Message];

    /// `None` if the field cannot have that many.
    fn from_messages(messages: Vec<Message>) -> Option<Self>;
}

impl MessageField for Vec<Message> {
    fn messages(&self) -> &[Message] {
        self
    }

    fn from_messages(messages: Vec<Message>) -> Option<Self> {
        Some(messages)
    }
}

impl MessageField for Option<Message> {
    fn messages(&self) -> &[Message] {
        self.as_slice()
    }

    fn from_messages(mut messages: Vec<Message>) -> Option<Self> {
        (messages.len() <= 1).then(|| messages.pop())
    }
}

impl MessageField for Message {
    fn messages(&self) -> &[Message] {
        slice::from_ref(self)
    }

    fn from_messages(messages: Vec<Message>) -> Option<Self> {
        Option::from_messages(messages).flatten()
    }
}

/// A message or an argument. Its own arguments follow it, so that decoding needs no unbounded recursion.
#[derive(Serialize, Deserialize)]
struct MessagePart {
    depth: u8,
    /// Its name as an argument.
    name: String,
    key: Option<String>,
    text: String,
}

pub fn serialize<S: Serializer>(
    field: &impl MessageField,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let mut parts = Vec::new();
    field.messages().iter().for_each(|message| add(&mut parts, 0, "", message));
    parts.serialize(serializer)
}

pub fn deserialize<'de, T: MessageField, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let mut parts = Vec::deserialize(deserializer)?.into_iter().peekable();
    let messages = std::iter::from_fn(|| Some(take(&mut parts, 0)?.1)).collect();
    T::from_messages(messages).ok_or_else(|| D::Error::custom("wrong number of messages"))
}

fn add(parts: &mut Vec<MessagePart>, depth: u8, name: &str, message: &Message) {
    let key = message.key().filter(|_| depth < DEPTH_MAX).map(str::to_owned);
    parts.push(MessagePart { depth, name: name.to_owned(), key, text: message.to_string() });
    for (name, value) in message.arguments().iter().filter(|_| depth < DEPTH_MAX) {
        add(parts, depth + 1, name, value);
    }
}

fn take(parts: &mut Peekable<vec::IntoIter<MessagePart>>, depth: u8) -> Option<super::Argument> {
    let MessagePart { name, key, text, .. } =
        parts.next_if(|it| it.depth == depth && depth <= DEPTH_MAX)?;
    let arguments = std::iter::from_fn(|| take(parts, depth + 1)).collect();
    let content = match key.map(Cow::Owned) {
        Some(key) => Content::Filled(Arc::new(Filled { key, template: None, text, arguments })),
        None => Content::Verbatim(text),
    };
    Some((name.into(), Message(content)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message;

    fn send<T: MessageField>(messages: Vec<Message>) -> Option<T> {
        deserialize(serialize(&messages, serde_json::value::Serializer).expect("JSON")).ok()
    }

    fn translated(messages: Vec<Message>) -> Vec<String> {
        let received: Vec<Message> = send(messages).expect("any number fits");
        let catalog =
            |key: &str| Some(if key == "list" { "{first}；{next}" } else { "<{count}>" });
        received.iter().map(|it| it.reworded(&catalog)).collect()
    }

    #[test]
    fn received_messages_are_translated_like_those_that_were_sent() {
        let count = |count: u8| message!("count", "{count} slots", count);
        let all = vec![Message::join([count(1), count(2)]), Message::verbatim("3 slots"), count(4)];

        assert_eq!(translated(all), ["<1>；<2>", "3 slots", "<4>"]);
    }

    #[test]
    fn a_field_takes_only_its_number_of_messages() {
        let many = |count| vec![Message::verbatim("text"); count];

        assert_eq!(
            [0, 1, 2].map(|count| send::<Message>(many(count)).is_some()),
            [false, true, false]
        );
        assert_eq!(
            [0, 1, 2].map(|count| send::<Option<Message>>(many(count)).is_some()),
            [true, true, false]
        );
    }

    #[test]
    fn the_depth_of_a_received_message_is_limited() {
        let long = Message::join((0..300_u16).map(|count| message!("count", "{count}", count)));

        let shown = translated(vec![long]).remove(0);

        assert!(shown.starts_with("0; 1; ") && shown.ends_with("；<298>；<299>"), "{shown}");
    }
}
