//! What is known of one registration, and who waits to know more.

use std::collections::BTreeMap;
use std::task::{Context, Waker};
use std::time::Duration;

use rollcall_core::client::{Heard, Lists};
use rollcall_core::machine::Instant;

use crate::Event;

/// A registration as those see it who have made it.
#[derive(Debug)]
pub(crate) struct Topic {
    /// How many have it in hand.
    pub(crate) users: usize,
    pub(crate) standing: Standing,
    /// Since when it is to be as it is.
    pub(crate) since: Instant,
    /// What a subscriber was told.
    pub(crate) lists: Lists,
    /// What a configurator was told, and in which version.
    pub(crate) value: Option<(i64, Option<String>)>,
    /// Each by its number.
    waiting: BTreeMap<u64, Waker>,
}

/// What servers say of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Nothing yet.
    Awaited,
    Taken,
    /// It is not taken for the time being.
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

    /// Takes in what a server tells. Says whether that is different from before.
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

    /// What was taken in so long after it could be told, as an event.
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

    /// Has a user woken by the next news.
    pub(crate) fn wait(&mut self, user: u64, context: &Context<'_>) {
        self.waiting.insert(user, context.waker().clone());
    }

    /// There are news: whoever waits is to be woken.
    pub(crate) fn woken(&mut self) -> impl Iterator<Item = Waker> {
        std::mem::take(&mut self.waiting).into_values()
    }

    /// Why it is not taken.
    pub(crate) fn trouble(&self) -> Option<&str> {
        match &self.standing {
            Standing::Awaited | Standing::Taken => None,
            Standing::NotTaken(why) | Standing::Refused(why) => Some(why),
        }
    }
}
