//! The state of one registration, and the handles waiting for it to change.

use std::collections::BTreeMap;
use std::task::{Context, Waker};
use std::time::Duration;

use rollcall_client_core::{ProviderLists, ServerEvent};
use rollcall_protocol::machine::Instant;

use crate::Event;

/// A registration as its handles see it.
#[derive(Debug)]
pub(crate) struct TrackedRegistration {
    /// The number of handles.
    pub(crate) handles: usize,
    pub(crate) status: AckStatus,
    /// When the registration was made or last changed.
    pub(crate) since: Instant,
    /// The lists pushed to a subscriber.
    pub(crate) lists: ProviderLists,
    /// The version and value pushed to a configurator.
    pub(crate) value: Option<(i64, Option<String>)>,
    /// The waiting handles, by number.
    waiting: BTreeMap<u64, Waker>,
}

/// The server's response to a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AckStatus {
    /// No response yet.
    Pending,
    Accepted,
    /// Refused temporarily.
    Retrying(String),
    Refused(String),
}

impl TrackedRegistration {
    pub(crate) fn new(since: Instant) -> Self {
        Self {
            handles: 0,
            status: AckStatus::Pending,
            since,
            lists: ProviderLists::default(),
            value: None,
            waiting: BTreeMap::new(),
        }
    }

    /// Applies a response or push. Returns false for a push that changes nothing.
    pub(crate) fn apply(&mut self, update: &ServerEvent) -> bool {
        match update {
            ServerEvent::Accepted(_) => self.status = AckStatus::Accepted,
            ServerEvent::Refused { reason, is_permanent, .. } => {
                self.status = if *is_permanent {
                    AckStatus::Refused(reason.clone())
                } else {
                    AckStatus::Retrying(reason.clone())
                }
            }
            ServerEvent::List { data_center, version, zones, .. } => {
                return self.lists.apply(data_center, *version, zones).is_some();
            }
            ServerEvent::Value { version, value, .. } => {
                let current = self.value.as_ref();
                if current.is_some_and(|(current, _)| version <= current) {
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
        update: ServerEvent,
        is_news: bool,
    ) -> Event {
        match update {
            ServerEvent::Accepted(_) => Event::Taken { service, after },
            ServerEvent::Refused { reason, is_permanent, .. } => {
                Event::Refused { service, why: reason, is_for_good: is_permanent }
            }
            ServerEvent::List { .. } | ServerEvent::Value { .. } => Event::Told {
                service,
                is_news,
                providers: self.lists.all().map_or(0, |list| list.len()),
            },
        }
    }

    /// Registers a handle to be woken by the next update.
    pub(crate) fn wait(&mut self, handle: u64, context: &Context<'_>) {
        self.waiting.insert(handle, context.waker().clone());
    }

    /// Takes the wakers of all waiting handles.
    pub(crate) fn take_wakers(&mut self) -> impl Iterator<Item = Waker> {
        std::mem::take(&mut self.waiting).into_values()
    }

    /// The reason for a refusal.
    pub(crate) fn refusal(&self) -> Option<&str> {
        match &self.status {
            AckStatus::Pending | AckStatus::Accepted => None,
            AckStatus::Retrying(why) | AckStatus::Refused(why) => Some(why),
        }
    }
}
