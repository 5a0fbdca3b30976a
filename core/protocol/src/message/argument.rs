//! What a message takes as an argument.
//!
//! It is not every type with a text, so that an error cannot lose its key on the way.

use std::borrow::Cow;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::{Content, Message};

/// A value that is a message, or a verbatim part of one.
pub trait ToMessage {
    fn to_message(&self) -> Message;

    fn into_message(self) -> Message
    where
        Self: Sized,
    {
        self.to_message()
    }
}

macro_rules! verbatim {
    ($($type:ty),+) => {$(
        impl ToMessage for $type {
            fn to_message(&self) -> Message {
                Message::verbatim(self)
            }
        }
    )+};
}

verbatim!(
    str,
    char,
    bool,
    u8,
    u16,
    u32,
    u64,
    usize,
    i32,
    i64,
    f64,
    fmt::Arguments<'_>,
    Cow<'_, str>,
    Box<str>
);
verbatim!(IpAddr, SocketAddr, arcstr::ArcStr);
#[cfg(feature = "server")]
verbatim!(serde_json::Value, serde_json::Error);

impl ToMessage for String {
    fn to_message(&self) -> Message {
        Message::verbatim(self)
    }

    fn into_message(self) -> Message {
        Message(Content::Verbatim(self))
    }
}

impl ToMessage for Message {
    fn to_message(&self) -> Message {
        self.clone()
    }

    fn into_message(self) -> Message {
        self
    }
}

impl<T: ToMessage + ?Sized> ToMessage for &T {
    fn to_message(&self) -> Message {
        (**self).to_message()
    }
}

impl<T: ToMessage + ?Sized> ToMessage for Arc<T> {
    fn to_message(&self) -> Message {
        (**self).to_message()
    }
}
