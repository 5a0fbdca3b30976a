//! The handles behind the public types of both clients. A registration lasts as long as its handle.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rollcall_core::client::{Change, List, RegistrationKey};
use rollcall_core::limits;
use rollcall_core::protocol::sofa::Boxes;

use crate::registry::Registry;
use crate::tracked::{AckStatus, TrackedRegistration};
use crate::wait::wait;
use crate::{Error, Scope, Service};

/// Shared by a client and all its handles. Dropping the last reference shuts the client down.
pub(crate) struct ClientGuard {
    pub(crate) registry: Arc<Registry>,
    /// Whether that drop waits for the registry's acknowledgement, because the program may exit
    /// right after it.
    pub(crate) waits_on_drop: bool,
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.registry.change(|state| state.end());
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
    fn new(
        shared: &Arc<ClientGuard>,
        registration: impl FnOnce(u64) -> RegistrationKey,
        boxes: Boxes,
    ) -> Self {
        shared.registry.change(|state| {
            let number = state.next_number();
            let registration = registration(number);
            state.register(&registration, boxes).handles += 1;
            Self {
                shared: Arc::clone(shared),
                registration,
                number,
            }
        })
    }

    /// Registers a publisher with these strings.
    pub(crate) fn publisher(
        shared: &Arc<ClientGuard>,
        service: &Service,
        texts: Boxes,
    ) -> Result<Self, Error> {
        let id = service.id()?;
        Ok(Self::new(
            shared,
            |number| RegistrationKey::Publisher(id, number),
            texts,
        ))
    }

    /// Replaces the published strings.
    pub(crate) fn republish(&self, texts: Boxes) {
        let registry = &self.shared.registry;
        registry.change(|state| {
            state.register(&self.registration, texts);
        });
    }

    /// Ready when a server has acknowledged the current version, or refused it permanently.
    pub(crate) fn poll_acknowledged(&self, context: &Context<'_>) -> Poll<Result<(), Error>> {
        self.with_state(|topic| match &topic.status {
            AckStatus::Accepted => Poll::Ready(Ok(())),
            AckStatus::Refused(why) => Poll::Ready(Err(Error::Refused {
                service: self.service().to_owned(),
                why: why.clone(),
            })),
            AckStatus::Pending | AckStatus::Retrying(_) => {
                topic.wait(self.number, context);
                Poll::Pending
            }
        })
    }

    /// The error for an acknowledgement that timed out.
    pub(crate) fn timeout_error(&self) -> Error {
        Error::NotTaken {
            service: self.service().to_owned(),
            within: self.timeout(),
            why: self
                .last_error()
                .unwrap_or_else(|| "no response".to_owned()),
        }
    }

    /// Unregisters while the handle still exists.
    pub(crate) fn unregister(&self) {
        let registry = &self.shared.registry;
        registry.change(|state| state.unregister(&self.registration));
    }

    /// Ready when a server has acknowledged the unregistration.
    pub(crate) fn poll_unregistered(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.shared.registry.state();
        if !state.client.is_unregistering(&self.registration) {
            return Poll::Ready(());
        }
        if let Some(topic) = state.topics.get_mut(&self.registration) {
            topic.wait(self.number, context);
        }
        Poll::Pending
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.shared.registry.settings.patience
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
    pub(crate) fn new(
        shared: &Arc<ClientGuard>,
        service: &Service,
        scope: Scope,
    ) -> Result<Self, Error> {
        let id = service.id()?;
        let registration = |_| RegistrationKey::Subscriber(id, scope);
        let handle = RegistrationHandle::new(shared, registration, Boxes::default());
        Ok(Self { handle, seen: None })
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
    pub(crate) fn new(shared: &Arc<ClientGuard>, name: &Service) -> Result<Self, Error> {
        let id = name.id()?;
        let handle = RegistrationHandle::new(
            shared,
            |_| RegistrationKey::Configurator(id),
            Boxes::default(),
        );
        Ok(Self { handle, seen: None })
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
