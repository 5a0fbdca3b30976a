//! The state of one registration, and the handles waiting for it to change.

use std::collections::BTreeMap;
use std::task::{Context, Waker};
use std::time::Duration;

use rollcall_core::client::{Heard, Lists};
use rollcall_core::machine::Instant;

use crate::Event;

/// A registration as its handles see it.
#[derive(Debug)]
pub(crate) struct Topic {
    /// The number of handles.
    pub(crate) users: usize,
    pub(crate) standing: Standing,
    /// When the registration was made or last changed.
    pub(crate) since: Instant,
    /// The lists pushed to a subscriber.
    pub(crate) lists: Lists,
    /// The version and value pushed to a configurator.
    pub(crate) value: Option<(i64, Option<String>)>,
    /// The waiting handles, by number.
    waiting: BTreeMap<u64, Waker>,
}

/// The server's response to a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// No response yet.
    Awaited,
    Taken,
    /// Refused temporarily.
    NotTaken(String),
    Refused(String),
}

impl Topic {
    pub(crate) fn new(since: Instant) -> Self {
        Self {
            users: 0,
            standing: Standing::Awaited,
            since,
            lists: Lists::default(),
            value: None,
            waiting: BTreeMap::new(),
        }
    }

    /// Applies a response or push. Returns false for a push that changes nothing.
    pub(crate) fn take(&mut self, heard: &Heard) -> bool {
        match heard {
            Heard::Taken(_) => self.standing = Standing::Taken,
            Heard::Refused {
                why, is_for_good, ..
            } => {
                self.standing = if *is_for_good {
                    Standing::Refused(why.clone())
                } else {
                    Standing::NotTaken(why.clone())
                }
            }
            Heard::List {
                data_center,
                version,
                zones,
                ..
            } => return self.lists.take(data_center, *version, zones).is_some(),
            Heard::Value { version, value, .. } => {
                let known = self.value.as_ref();
                if known.is_some_and(|(known, _)| version <= known) {
                    return false;
                }
                self.value = Some((*version, value.clone()));
            }
        }
        true
    }

    /// The event for a response or push. `after` is the time that an acknowledgement took.
    pub(crate) fn event(
        &self,
        service: String,
        after: Duration,
        heard: Heard,
        is_news: bool,
    ) -> Event {
        match heard {
            Heard::Taken(_) => Event::Taken { service, after },
            Heard::Refused {
                why, is_for_good, ..
            } => Event::Refused {
                service,
                why,
                is_for_good,
            },
            Heard::List { .. } | Heard::Value { .. } => Event::Told {
                service,
                is_news,
                providers: self.lists.all().map_or(0, |list| list.len()),
            },
        }
    }

    /// Registers a handle to be woken by the next update.
    pub(crate) fn wait(&mut self, user: u64, context: &Context<'_>) {
        self.waiting.insert(user, context.waker().clone());
    }

    /// Takes the wakers of all waiting handles.
    pub(crate) fn woken(&mut self) -> impl Iterator<Item = Waker> {
        std::mem::take(&mut self.waiting).into_values()
    }

    /// The reason for a refusal.
    pub(crate) fn trouble(&self) -> Option<&str> {
        match &self.standing {
            Standing::Awaited | Standing::Taken => None,
            Standing::NotTaken(why) | Standing::Refused(why) => Some(why),
        }
    }
}
