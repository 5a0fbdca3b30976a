//! The handles behind the public types of both clients. A registration lasts as long as its handle.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rollcall_core::client::{Change, List, Registration};
use rollcall_core::limits;
use rollcall_core::protocol::sofa::Boxes;

use crate::registry::Registry;
use crate::topic::{Standing, Topic};
use crate::wait::wait;
use crate::{Error, Scope, Service};

/// Shared by a client and all its handles. Dropping the last reference shuts the client down.
pub(crate) struct Users {
    pub(crate) registry: Arc<Registry>,
    /// Whether that drop waits for the registry's acknowledgement, because the program may exit
    /// right after it.
    pub(crate) can_wait: bool,
}

impl Drop for Users {
    fn drop(&mut self) {
        self.registry.change(|state| state.end());
        if self.can_wait {
            wait(Some(limits::CLIENT_GOODBYE_MAX), |context| {
                self.registry.state().poll_ended(context)
            });
        }
    }
}

/// The handle of one registration.
pub(crate) struct Kept {
    users: Arc<Users>,
    registration: Registration,
    number: u64,
}

impl Kept {
    fn new(
        users: &Arc<Users>,
        registration: impl FnOnce(u64) -> Registration,
        boxes: Boxes,
    ) -> Self {
        users.registry.change(|state| {
            let number = state.next_number();
            let registration = registration(number);
            state.register(&registration, boxes).users += 1;
            Self {
                users: Arc::clone(users),
                registration,
                number,
            }
        })
    }

    /// Registers a publisher with these strings.
    pub(crate) fn publisher(
        users: &Arc<Users>,
        service: &Service,
        texts: Boxes,
    ) -> Result<Self, Error> {
        let id = service.id()?;
        Ok(Self::new(
            users,
            |number| Registration::Publisher(id, number),
            texts,
        ))
    }

    /// Replaces the published strings.
    pub(crate) fn republish(&self, texts: Boxes) {
        let registry = &self.users.registry;
        registry.change(|state| {
            state.register(&self.registration, texts);
        });
    }

    /// Ready when a server has acknowledged the current version, or refused it permanently.
    pub(crate) fn poll_taken(&self, context: &Context<'_>) -> Poll<Result<(), Error>> {
        self.look(|topic| match &topic.standing {
            Standing::Taken => Poll::Ready(Ok(())),
            Standing::Refused(why) => Poll::Ready(Err(Error::Refused {
                service: self.service().to_owned(),
                why: why.clone(),
            })),
            Standing::Awaited | Standing::NotTaken(_) => {
                topic.wait(self.number, context);
                Poll::Pending
            }
        })
    }

    /// The error for an acknowledgement that timed out.
    pub(crate) fn not_taken(&self) -> Error {
        Error::NotTaken {
            service: self.service().to_owned(),
            within: self.patience(),
            why: self.trouble().unwrap_or_else(|| "no response".to_owned()),
        }
    }

    /// Unregisters while the handle still exists.
    pub(crate) fn take_back(&self) {
        let registry = &self.users.registry;
        registry.change(|state| state.unregister(&self.registration));
    }

    /// Ready when a server has acknowledged the unregistration.
    pub(crate) fn poll_gone(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.users.registry.state();
        if !state.client.takes_back(&self.registration) {
            return Poll::Ready(());
        }
        if let Some(topic) = state.topics.get_mut(&self.registration) {
            topic.wait(self.number, context);
        }
        Poll::Pending
    }

    pub(crate) fn patience(&self) -> Duration {
        self.users.registry.settings.patience
    }

    pub(crate) fn trouble(&self) -> Option<String> {
        self.users.registry.state().trouble(&self.registration)
    }

    pub(crate) fn service(&self) -> &str {
        self.registration.service().data_id()
    }

    fn look<T>(&self, look: impl FnOnce(&mut Topic) -> T) -> T {
        let mut state = self.users.registry.state();
        let topic = state.topics.get_mut(&self.registration);
        look(topic.expect("it is there while somebody has it in hand"))
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        let registry = &self.users.registry;
        registry.change(|state| state.release(&self.registration));
    }
}

/// A subscription, and the last list returned to the caller.
pub(crate) struct Following {
    pub(crate) kept: Kept,
    seen: Option<List>,
}

impl Following {
    pub(crate) fn new(users: &Arc<Users>, service: &Service, scope: Scope) -> Result<Self, Error> {
        let id = service.id()?;
        let registration = |_| Registration::Subscriber(id, scope);
        let kept = Kept::new(users, registration, Boxes::default());
        Ok(Self { kept, seen: None })
    }

    pub(crate) fn peek(&self) -> Option<List> {
        self.kept.look(|topic| topic.lists.all().cloned())
    }

    /// Ready when the list differs from the last one returned, or with `None` after a permanent
    /// refusal.
    pub(crate) fn poll_change(&mut self, context: &Context<'_>) -> Poll<Option<Change>> {
        let (number, seen) = (self.kept.number, &self.seen);
        let list = self.kept.look(|topic| match topic.lists.all() {
            Some(list) if Some(list) != seen.as_ref() => Poll::Ready(Some(list.clone())),
            _ if matches!(topic.standing, Standing::Refused(_)) => Poll::Ready(None),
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
pub(crate) struct Watching {
    pub(crate) kept: Kept,
    seen: Option<i64>,
}

impl Watching {
    pub(crate) fn new(users: &Arc<Users>, name: &Service) -> Result<Self, Error> {
        let id = name.id()?;
        let kept = Kept::new(users, |_| Registration::Configurator(id), Boxes::default());
        Ok(Self { kept, seen: None })
    }

    pub(crate) fn peek(&self) -> Option<String> {
        self.kept.look(|topic| topic.value.clone()?.1)
    }

    pub(crate) fn poll_value(&mut self, context: &Context<'_>) -> Poll<Option<Option<String>>> {
        let (number, seen) = (self.kept.number, &mut self.seen);
        self.kept.look(|topic| match &topic.value {
            Some((version, value)) if *seen != Some(*version) => {
                *seen = Some(*version);
                Poll::Ready(Some(value.clone()))
            }
            _ if matches!(topic.standing, Standing::Refused(_)) => Poll::Ready(None),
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
