//! The handles behind the public types of both clients. A registration lasts as long as its handle.

use std::sync::Arc;
use std::task::{Context, Poll};

use rollcall_client_core::limits;
use rollcall_client_core::{Change, List, RegistrationKey};
use rollcall_protocol::sofa::Boxes;

use crate::action::{Action, RegistrationChange};
use crate::registry::Registry;
use crate::tracked::{AckStatus, TrackedRegistration};
use crate::wait::wait;
use crate::{Call, Error, Scope, Service};

/// Shared by a client and all its handles. Dropping the last reference shuts the client down.
pub(crate) struct ClientGuard {
    pub(crate) registry: Arc<Registry>,
    /// Whether that drop waits for the registry's acknowledgement, because the program may exit
    /// right after it.
    pub(crate) waits_on_drop: bool,
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.registry.change(|state| state.pool.close());
        if self.waits_on_drop {
            wait(Some(limits::CLIENT_CLOSE_TIMEOUT), |context| {
                self.registry.state().poll_ended(context)
            });
        }
    }
}

/// The handle of one registration.
pub(crate) struct RegistrationHandle {
    shared: Arc<ClientGuard>,
    registration: RegistrationKey,
    number: u64,
}

impl RegistrationHandle {
    /// Creates a handle without registering anything.
    fn new(shared: &Arc<ClientGuard>, registration: impl FnOnce(u64) -> RegistrationKey) -> Self {
        let mut state = shared.registry.state();
        let number = state.next_number();
        let registration = registration(number);
        state.retain(&registration);
        Self { shared: Arc::clone(shared), registration, number }
    }

    /// Prepares a call that registers a publisher. `wrap` makes the public type.
    pub(crate) fn publish_call<P: 'static>(
        shared: &Arc<ClientGuard>,
        service: &Service,
        texts: Result<Boxes, Error>,
        wrap: fn(Self) -> P,
    ) -> Call<P> {
        let prepared = texts.and_then(|texts| {
            let id = service.id()?;
            let handle = Self::new(shared, |number| RegistrationKey::Publisher(id, number));
            Ok((handle.action(RegistrationChange::Publish(texts)), move || wrap(handle)))
        });
        Call::new(Arc::clone(shared), prepared)
    }

    /// Prepares a call that replaces the published strings.
    pub(crate) fn republish_call(&self, texts: Result<Boxes, Error>) -> Call<()> {
        let prepared =
            texts.map(|texts| (self.action(RegistrationChange::Republish(texts)), || ()));
        Call::new(Arc::clone(&self.shared), prepared)
    }

    /// Prepares a call that unregisters. The handle lives until the call ends.
    pub(crate) fn unregister_call(self) -> Call<()> {
        let shared = Arc::clone(&self.shared);
        let action = self.action(RegistrationChange::Unregister);
        Call::new(shared, Ok((action, move || drop(self))))
    }

    /// Prepares a call that registers a subscriber or a configurator.
    fn subscribe_call<S>(
        shared: &Arc<ClientGuard>,
        registration: Result<RegistrationKey, Error>,
        wrap: impl FnOnce(Self) -> S + Send + Sync + 'static,
    ) -> Call<S> {
        let prepared = registration.map(|registration| {
            let handle = Self::new(shared, |_| registration);
            (handle.action(RegistrationChange::Subscribe), move || wrap(handle))
        });
        Call::new(Arc::clone(shared), prepared)
    }

    fn action(&self, change: RegistrationChange) -> Action {
        Action::Change(self.registration.clone(), change)
    }

    pub(crate) fn last_error(&self) -> Option<String> {
        self.shared.registry.state().last_error(&self.registration)
    }

    pub(crate) fn service(&self) -> &str {
        self.registration.service().data_id()
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut TrackedRegistration) -> T) -> T {
        let mut state = self.shared.registry.state();
        let topic = state.topics.get_mut(&self.registration);
        access(topic.expect("a registration exists as long as its handle"))
    }
}

impl Drop for RegistrationHandle {
    fn drop(&mut self) {
        let registry = &self.shared.registry;
        registry.change(|state| state.release(&self.registration));
    }
}

/// A subscription, and the last list returned to the caller.
pub(crate) struct SubscriptionHandle {
    pub(crate) handle: RegistrationHandle,
    seen: Option<List>,
}

impl SubscriptionHandle {
    /// Prepares a call that subscribes. `wrap` makes the public type.
    pub(crate) fn call<S: 'static>(
        shared: &Arc<ClientGuard>,
        service: &Service,
        scope: Scope,
        wrap: fn(Self) -> S,
    ) -> Call<S> {
        let registration = service.id().map(|id| RegistrationKey::Subscriber(id, scope));
        let wrap = move |handle| wrap(Self { handle, seen: None });
        RegistrationHandle::subscribe_call(shared, registration, wrap)
    }

    pub(crate) fn peek(&self) -> Option<List> {
        self.handle.with_state(|topic| topic.lists.all().cloned())
    }

    /// Ready when the list differs from the last one returned, or with `None` after a permanent
    /// refusal.
    pub(crate) fn poll_change(&mut self, context: &Context<'_>) -> Poll<Option<Change>> {
        let (number, seen) = (self.handle.number, &self.seen);
        let list = self.handle.with_state(|topic| match topic.lists.all() {
            Some(list) if Some(list) != seen.as_ref() => Poll::Ready(Some(list.clone())),
            _ if matches!(topic.status, AckStatus::Refused(_)) => Poll::Ready(None),
            _ => {
                topic.wait(number, context);
                Poll::Pending
            }
        });
        list.map(|list| {
            let list = list?;
            let seen = self.seen.replace(list.clone());
            Some(Change::between(&seen.unwrap_or_default(), list))
        })
    }
}

/// A configuration watch, and the last version returned to the caller.
pub(crate) struct ConfigWatchHandle {
    pub(crate) handle: RegistrationHandle,
    seen: Option<i64>,
}

impl ConfigWatchHandle {
    /// Prepares a call that subscribes. `wrap` makes the public type.
    pub(crate) fn call<C: 'static>(
        shared: &Arc<ClientGuard>,
        name: &Service,
        wrap: fn(Self) -> C,
    ) -> Call<C> {
        let registration = name.id().map(RegistrationKey::Configurator);
        let wrap = move |handle| wrap(Self { handle, seen: None });
        RegistrationHandle::subscribe_call(shared, registration, wrap)
    }

    pub(crate) fn peek(&self) -> Option<String> {
        self.handle.with_state(|topic| topic.value.clone()?.1)
    }

    pub(crate) fn poll_value(&mut self, context: &Context<'_>) -> Poll<Option<Option<String>>> {
        let (number, seen) = (self.handle.number, &mut self.seen);
        self.handle.with_state(|topic| match &topic.value {
            Some((version, value)) if *seen != Some(*version) => {
                *seen = Some(*version);
                Poll::Ready(Some(value.clone()))
            }
            _ if matches!(topic.status, AckStatus::Refused(_)) => Poll::Ready(None),
            _ => {
                topic.wait(number, context);
                Poll::Pending
            }
        })
    }
}

/// Collects a publisher's strings and checks them against the server's limits.
pub(crate) fn texts<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Result<Boxes, Error> {
    let texts: Vec<_> = texts.into_iter().collect();
    let boxes: Boxes = texts.iter().map(AsRef::as_ref).collect();
    let (count, size) = (boxes.count(), boxes.bytes().len());
    let fault = if count > limits::BOXES_PER_PUBLISHER_MAX {
        let limit = limits::BOXES_PER_PUBLISHER_MAX;
        format!("{count} strings in one publisher: limit is {limit}")
    } else if size > TEXT_BYTES_MAX {
        format!("{size} bytes of data in one publisher: limit is {TEXT_BYTES_MAX}")
    } else {
        return Ok(boxes);
    };
    Err(Error::Unfit(fault))
}

/// The part of a frame that is not reserved for names.
const TEXT_BYTES_MAX: usize = limits::FRAME_BYTES_MAX - (16 << 10);
