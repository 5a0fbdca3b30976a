//! The same client for programs on tokio: its methods are `async`, and a task is behind it instead of a thread.
//!
//! ```no_run
//! use rollcall_client::tokio::Client;
//!
//! # async fn serve() -> Result<(), rollcall_client::Error> {
//! let registry = Client::connect("127.0.0.1:9603")?;
//! let echo = registry.publish("com.example.Echo", ["10.0.0.7:12200"]).await?;
//!
//! let mut list = registry.subscribe("com.example.Echo")?;
//! while let Some(change) = list.next().await {
//!     println!("{} providers", change.list.len());
//! }
//! # drop(echo);
//! # Ok(())
//! # }
//! ```

mod courtesy;
mod driver;

use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use ::tokio::time::timeout;
use futures_core::Stream;

use crate::kept::{Following, Kept, Users, Watching, texts};
use crate::{Change, Error, List, Scope, Service, Settings};

/// A client of the registry, for programs on tokio.
///
/// It has one connection and one task, whatever it registers. A copy is another handle of the same client; all of it ends when the last handle,
/// [`Publisher`], [`Subscriber`] and [`Configurator`] is dropped, or the runtime.
#[derive(Clone)]
pub struct Client {
    users: Arc<Users>,
}

impl Client {
    /// A client of the registry at these addresses; [`Settings`] can say more. Must be called within a runtime, for its task.
    ///
    /// It connects when there is something to register, and goes on trying for as long as it takes. So this fails only where the settings cannot be
    /// used.
    pub fn connect(settings: impl Into<Settings>) -> Result<Self, Error> {
        let users = Users {
            registry: driver::start(settings.into())?,
            can_wait: false,
        };
        Ok(Self {
            users: Arc::new(users),
        })
    }

    /// Publishes these texts, mostly addresses, as a provider of a service. They are listed until the [`Publisher`] is dropped.
    ///
    /// Waits until the registry has them, for [`Settings::patience`] at most. If it has not by then, they are taken back.
    pub async fn publish<T: AsRef<str>>(
        &self,
        service: impl Into<Service>,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<Publisher, Error> {
        let publisher = self.announce(service, strings)?;
        publisher.taken().await?;
        Ok(publisher)
    }

    /// The same without waiting: tried for as long as it takes. For programs that start whether or not there is a registry.
    pub fn announce<T: AsRef<str>>(
        &self,
        service: impl Into<Service>,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<Publisher, Error> {
        let kept = Kept::publisher(&self.users, &service.into(), texts(strings)?)?;
        Ok(Publisher { kept })
    }

    /// Follows who provides a service in this data center.
    pub fn subscribe(&self, service: impl Into<Service>) -> Result<Subscriber, Error> {
        self.subscribe_in(Scope::DataCenter, service)
    }

    /// The same, looking as far as this.
    pub fn subscribe_in(
        &self,
        scope: Scope,
        service: impl Into<Service>,
    ) -> Result<Subscriber, Error> {
        let following = Following::new(&self.users, &service.into(), scope)?;
        Ok(Subscriber { following })
    }

    /// Follows a value that operators set under this name (`persistentData` of SOFARegistry).
    pub fn configure(&self, name: impl Into<Service>) -> Result<Configurator, Error> {
        let watching = Watching::new(&self.users, &name.into())?;
        Ok(Configurator { watching })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.users.registry.settings;
        f.debug_tuple("Client").field(settings).finish()
    }
}

/// A provider of a service, listed for as long as this lives.
#[must_use = "what it has published is taken back when it is dropped"]
pub struct Publisher {
    kept: Kept,
}

impl Publisher {
    /// Publishes other texts in the place of those before, in one change. Waits as [`Client::publish`] does; if the registry has not taken them by
    /// then, they are tried on.
    pub async fn republish<T: AsRef<str>>(
        &self,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<(), Error> {
        self.announce(strings)?;
        self.taken().await
    }

    /// The same without waiting. Of several in a row the registry may be told the last only.
    pub fn announce<T: AsRef<str>>(
        &self,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<(), Error> {
        self.kept.republish(texts(strings)?);
        Ok(())
    }

    /// Takes it back, and waits until the registry knows: from then on nobody new is sent here. Dropping it does the same without waiting, which a
    /// runtime that ends may cut short.
    pub async fn unregister(self) -> Result<(), Error> {
        self.kept.take_back();
        let gone = poll_fn(|context| self.kept.poll_gone(context));
        let gone = timeout(self.kept.patience(), gone).await;
        gone.map_err(|_| self.kept.not_taken())
    }

    /// Why the registry has not taken it, if it has not.
    pub fn trouble(&self) -> Option<String> {
        self.kept.trouble()
    }

    fn taken(&self) -> impl Future<Output = Result<(), Error>> {
        let taken = poll_fn(|context| self.kept.poll_taken(context));
        async {
            let taken = timeout(self.kept.patience(), taken).await;
            taken.unwrap_or_else(|_| Err(self.kept.not_taken()))
        }
    }
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Publisher")
            .field(&self.kept.service())
            .finish()
    }
}

/// Who provides a service, for as long as this lives: a [`Stream`] of [`Change`]s.
///
/// Whoever looks seldom misses nothing but what was there in between: a change tells what is different from the one before that was taken. It ends only if
/// the registry refuses the subscription for good.
pub struct Subscriber {
    following: Following,
}

impl Subscriber {
    /// The list as it was told last; nothing before the first word of a server. It stays while no server answers.
    pub fn peek(&self) -> Option<List> {
        self.following.peek()
    }

    /// The next change. Nothing is lost if this is dropped while it waits.
    pub async fn next(&mut self) -> Option<Change> {
        poll_fn(|context| self.following.poll_change(context)).await
    }

    /// Why the registry does not tell, if it does not.
    pub fn trouble(&self) -> Option<String> {
        self.following.kept.trouble()
    }
}

impl Stream for Subscriber {
    type Item = Change;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Change>> {
        self.following.poll_change(context)
    }
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = self.following.kept.service();
        f.debug_tuple("Subscriber").field(&service).finish()
    }
}

/// A value that operators set, for as long as this lives.
pub struct Configurator {
    watching: Watching,
}

impl Configurator {
    /// The value as it was told last.
    pub fn peek(&self) -> Option<String> {
        self.watching.peek()
    }

    /// The next value, which is nothing where there is none, or no more.
    pub async fn next(&mut self) -> Option<Option<String>> {
        poll_fn(|context| self.watching.poll_value(context)).await
    }
}

impl fmt::Debug for Configurator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.watching.kept.service();
        f.debug_tuple("Configurator").field(&name).finish()
    }
}
