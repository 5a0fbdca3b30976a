//! The keys and arguments of messages, which a node sends beside their texts.

use std::borrow::Cow;
use std::iter::Peekable;
use std::sync::Arc;
use std::vec;

use serde::{Deserialize, Serialize};

use super::{Content, Filled, Message};

/// A deeper argument is sent as its text.
const DEPTH_MAX: u8 = 16;

/// The messages of one report in their order, each followed by its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageParts(Vec<MessagePart>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct MessagePart {
    depth: u8,
    /// Its name as an argument.
    name: String,
    key: Option<String>,
    text: String,
}

impl MessageParts {
    pub fn of<'a>(messages: impl IntoIterator<Item = &'a Message>) -> Self {
        let mut parts = Self::default();
        messages.into_iter().for_each(|it| parts.add(0, "", it));
        parts
    }

    fn add(&mut self, depth: u8, name: &str, message: &Message) {
        let key = message.key().filter(|_| depth < DEPTH_MAX).map(str::to_owned);
        self.0.push(MessagePart { depth, name: name.to_owned(), key, text: message.to_string() });
        for (name, value) in message.arguments().iter().filter(|_| depth < DEPTH_MAX) {
            self.add(depth + 1, name, value);
        }
    }

    /// Gives received messages their keys back. One whose text differs stays verbatim.
    pub fn restore<'a>(self, messages: impl IntoIterator<Item = &'a mut Message>) {
        let mut parts = self.0.into_iter().peekable();
        for message in messages {
            if let Some((_, whole)) = take(&mut parts, 0).filter(|it| it.1 == *message) {
                *message = whole;
            }
        }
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

    fn sent(messages: &[Message], parts: MessageParts) -> Vec<String> {
        let mut received = Vec::from_iter(messages.iter().map(Message::verbatim));
        parts.restore(&mut received);
        let catalog =
            |key: &str| Some(if key == "list" { "{first}；{next}" } else { "<{count}>" });
        received.iter().map(|it| it.reworded(&catalog)).collect()
    }

    #[test]
    fn received_messages_are_translated_like_those_that_were_sent() {
        let count = |count: u8| message!("count", "{count} slots", count);
        let all = [Message::join([count(1), count(2)]), Message::verbatim("3 slots"), count(4)];

        assert_eq!(sent(&all, MessageParts::of(&all)), ["<1>；<2>", "3 slots", "<4>"]);
        assert_eq!(
            sent(&all, MessageParts::of(&all[1..])),
            ["1 slots; 2 slots", "3 slots", "4 slots"]
        );
    }

    #[test]
    fn the_depth_of_a_received_message_is_limited() {
        let long = [Message::join((0..300_u16).map(|count| message!("count", "{count}", count)))];

        let shown = sent(&long, MessageParts::of(&long)).remove(0);

        assert!(shown.starts_with("0; 1; ") && shown.ends_with("；<298>；<299>"), "{shown}");
    }
}
