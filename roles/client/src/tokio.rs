//! The async client for tokio. It mirrors the blocking [`Client`](crate::Client), and runs in a task instead of a thread.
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

mod ack_delay;
mod driver;

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_core::Stream;

use crate::handle::{
    ClientGuard, ConfigWatchHandle, RegistrationHandle, SubscriptionHandle, texts,
};
use crate::{Call, Change, Error, List, Request, Response, Scope, Service, Settings};

/// An async registry client for tokio.
///
/// A client uses one connection unless [`Settings::connections`] asks for more, and one background task for each. Clones share them.
/// The client shuts down when the last clone, open [`Call`],
/// [`Publisher`], [`Subscriber`] and [`Configurator`] is dropped, or when the runtime shuts down.
#[derive(Clone)]
pub struct Client {
    shared: Arc<ClientGuard>,
}

impl Client {
    /// Creates a client. Pass an address such as `"127.0.0.1:9603"`, or [`Settings`] for more options.
    ///
    /// This does not wait for a server. The client connects when it has something to register, and retries until it succeeds.
    ///
    /// # Errors
    /// [`Error::Settings`] if the settings are invalid or no tokio runtime is running.
    pub fn connect(settings: impl Into<Settings>) -> Result<Self, Error> {
        let shared =
            ClientGuard { registry: driver::start(settings.into())?, waits_on_drop: false };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Registers a provider of a service. The strings are usually addresses. They stay registered until the [`Publisher`] is dropped.
    ///
    /// Waits for the registry's acknowledgement, for at most [`Settings::patience`].
    ///
    /// # Errors
    /// - [`Error::Unfit`] if the service name is empty, or a name or the strings exceed a limit.
    /// - [`Error::Refused`] if the registry refuses the registration permanently.
    /// - [`Error::NotTaken`] if the timeout expires. The registration is then withdrawn.
    pub async fn publish<T: AsRef<str>>(
        &self,
        service: impl Into<Service>,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<Publisher, Error> {
        self.publish_call(service, strings).run_on_tokio().await
    }

    /// Like [`publish`](Self::publish), but returns at once and retries in the background until it succeeds. Use it in programs that must
    /// start while the registry is down.
    pub fn announce<T: AsRef<str>>(
        &self,
        service: impl Into<Service>,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<Publisher, Error> {
        self.publish_call(service, strings).in_background()
    }

    /// Subscribes to the providers of a service in this data center.
    pub fn subscribe(&self, service: impl Into<Service>) -> Result<Subscriber, Error> {
        self.subscribe_in(Scope::DataCenter, service)
    }

    /// Subscribes to the providers of a service in a [`Scope`]: this zone, this data center, or all data centers.
    pub fn subscribe_in(
        &self,
        scope: Scope,
        service: impl Into<Service>,
    ) -> Result<Subscriber, Error> {
        self.subscribe_call(scope, service).in_background()
    }

    /// Watches a configuration value that operators store under this name (`persistentData` in SOFARegistry).
    pub fn configure(&self, name: impl Into<Service>) -> Result<Configurator, Error> {
        self.configure_call(name).in_background()
    }

    /// Prepares [`publish`](Self::publish) for any of the four call styles. If the call fails, the registration is withdrawn.
    pub fn publish_call<T: AsRef<str>>(
        &self,
        service: impl Into<Service>,
        strings: impl IntoIterator<Item = T>,
    ) -> Call<Publisher> {
        let wrap = |handle| Publisher { handle };
        RegistrationHandle::publish_call(&self.shared, &service.into(), texts(strings), wrap)
    }

    /// Prepares [`subscribe_in`](Self::subscribe_in) for any of the four call styles. The call ends when the registry acknowledges the
    /// subscription, which may be before the first list arrives.
    pub fn subscribe_call(&self, scope: Scope, service: impl Into<Service>) -> Call<Subscriber> {
        let wrap = |subscription| Subscriber { subscription };
        SubscriptionHandle::call(&self.shared, &service.into(), scope, wrap)
    }

    /// Prepares [`configure`](Self::configure) for any of the four call styles.
    pub fn configure_call(&self, name: impl Into<Service>) -> Call<Configurator> {
        ConfigWatchHandle::call(&self.shared, &name.into(), |watch| Configurator { watch })
    }

    /// Prepares a general Bolt request for any of the four call styles. It is sent at most once, over a connection that the balancer
    /// chooses. With [`Settings::servers`], the servers may be any Bolt servers. The access key does not sign the request.
    pub fn call(&self, request: Request) -> Call<Response, ()> {
        Call::of_request(&self.shared, request)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.shared.registry.settings;
        f.debug_tuple("Client").field(settings).finish()
    }
}

/// A registered provider of a service. Dropping it unregisters the provider.
#[must_use = "dropping a Publisher unregisters it"]
pub struct Publisher {
    handle: RegistrationHandle,
}

impl Publisher {
    /// Replaces the published strings in one update, and waits as [`Client::publish`] does. If the timeout expires, this returns
    /// [`Error::NotTaken`] and the client keeps retrying in the background.
    pub async fn republish<T: AsRef<str>>(
        &self,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<(), Error> {
        self.republish_call(strings).run_on_tokio().await
    }

    /// Like [`republish`](Self::republish), but returns at once. Of several updates in quick succession, only the last may be sent.
    pub fn announce<T: AsRef<str>>(
        &self,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<(), Error> {
        self.republish_call(strings).in_background()
    }

    /// Unregisters the provider and waits for the registry's acknowledgement, for at most [`Settings::patience`]. Dropping the publisher
    /// also unregisters it, without waiting; if the runtime shuts down right away, that request may not be sent.
    pub async fn unregister(self) -> Result<(), Error> {
        self.unregister_call().run_on_tokio().await
    }

    /// Prepares [`republish`](Self::republish) for any of the four call styles. If the publisher is dropped first, the call fails with
    /// [`Error::Cancelled`].
    pub fn republish_call<T: AsRef<str>>(&self, strings: impl IntoIterator<Item = T>) -> Call<()> {
        self.handle.republish_call(texts(strings))
    }

    /// Prepares [`unregister`](Self::unregister) for any of the four call styles.
    pub fn unregister_call(self) -> Call<()> {
        self.handle.unregister_call()
    }

    /// Returns the reason why the registry has not accepted this publisher, if one is known: a refusal or a connection error.
    pub fn trouble(&self) -> Option<String> {
        self.handle.last_error()
    }
}

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Publisher").field(&self.handle.service()).finish()
    }
}

/// A subscription to the providers of a service. Dropping it unsubscribes.
///
/// It is a [`Stream`] of [`Change`]s. Changes do not queue up: each one holds the latest list and its difference from the list that you
/// last received, so a slow reader only skips intermediate states. The stream ends only if the registry refuses the subscription
/// permanently.
pub struct Subscriber {
    subscription: SubscriptionHandle,
}

impl Subscriber {
    /// Returns the latest provider list without waiting, or `None` before the first push. The list stays available while no server is
    /// reachable.
    pub fn peek(&self) -> Option<List> {
        self.subscription.peek()
    }

    /// Waits for the next change. Returns `None` if the subscription was refused permanently. Cancel safe: dropping the future loses no
    /// change.
    pub async fn next(&mut self) -> Option<Change> {
        poll_fn(|context| self.subscription.poll_change(context)).await
    }

    /// Returns the reason why the registry has not accepted this subscription, if one is known: a refusal or a connection error.
    pub fn trouble(&self) -> Option<String> {
        self.subscription.handle.last_error()
    }
}

impl Stream for Subscriber {
    type Item = Change;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Change>> {
        self.subscription.poll_change(context)
    }
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = self.subscription.handle.service();
        f.debug_tuple("Subscriber").field(&service).finish()
    }
}

/// A subscription to a configuration value that operators set. Dropping it unsubscribes.
pub struct Configurator {
    watch: ConfigWatchHandle,
}

impl Configurator {
    /// Returns the latest value without waiting, or `None` if it is not set or has not been received yet.
    pub fn peek(&self) -> Option<String> {
        self.watch.peek()
    }

    /// Waits for the next value. Returns `Some(None)` if the value is not set or was removed, and `None` if the subscription was refused
    /// permanently.
    pub async fn next(&mut self) -> Option<Option<String>> {
        poll_fn(|context| self.watch.poll_value(context)).await
    }
}

impl fmt::Debug for Configurator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.watch.handle.service();
        f.debug_tuple("Configurator").field(&name).finish()
    }
}
