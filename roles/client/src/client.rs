//! The blocking client.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::thread::{self, Thread};
use std::time::Duration;

use crate::driver::ThreadDriver;
use crate::handle::{
    ClientGuard, ConfigWatchHandle, RegistrationHandle, SubscriptionHandle, texts,
};
use crate::wait::wait;
use crate::{Call, Change, Error, List, Request, Response, Scope, Service, Settings};

/// A blocking registry client.
///
/// A client uses one connection unless [`Settings::connections`] asks for more, and one background thread for each. Clones share them.
/// The client shuts down when the last clone, open [`Call`],
/// [`Publisher`], [`Subscriber`] and [`Configurator`] is dropped.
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
    /// [`Error::Settings`] if the settings are invalid or the background thread cannot be started.
    pub fn connect(settings: impl Into<Settings>) -> Result<Self, Error> {
        let registry = ThreadDriver::start(settings.into())?;
        let shared = ClientGuard { registry, waits_on_drop: true };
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
    pub fn publish<T: AsRef<str>>(
        &self,
        service: impl Into<Service>,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<Publisher, Error> {
        self.publish_call(service, strings).wait()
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
    ///
    /// ```no_run
    #[doc = include_str!("../examples/bolt_request.rs")]
    /// ```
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
    pub fn republish<T: AsRef<str>>(
        &self,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<(), Error> {
        self.republish_call(strings).wait()
    }

    /// Like [`republish`](Self::republish), but returns at once. Of several updates in quick succession, only the last may be sent.
    pub fn announce<T: AsRef<str>>(
        &self,
        strings: impl IntoIterator<Item = T>,
    ) -> Result<(), Error> {
        self.republish_call(strings).in_background()
    }

    /// Unregisters the provider and waits for the registry's acknowledgement, for at most [`Settings::patience`]. Dropping the publisher
    /// also unregisters it, without waiting.
    pub fn unregister(self) -> Result<(), Error> {
        self.unregister_call().wait()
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
/// It is a blocking iterator of [`Change`]s. Changes do not queue up: each one holds the latest list and its difference from the list that
/// you last received, so a slow reader only skips intermediate states. The iterator ends only if the registry refuses the subscription
/// permanently.
///
/// ```no_run
/// # fn main() -> Result<(), rollcall_client::Error> {
/// # let registry = rollcall_client::Client::connect("127.0.0.1:9603")?;
/// for change in registry.subscribe("com.example.Echo")? {
///     change.went.iter().for_each(|provider| println!("- {provider}"));
///     change.came.iter().for_each(|provider| println!("+ {provider}"));
/// }
/// # Ok(())
/// # }
/// ```
pub struct Subscriber {
    subscription: SubscriptionHandle,
}

impl Subscriber {
    /// Returns the latest provider list without waiting, or `None` before the first push. The list stays available while no server is
    /// reachable.
    pub fn peek(&self) -> Option<List> {
        self.subscription.peek()
    }

    /// Waits at most `time` for the next change. Returns `None` on timeout, or if the subscription was refused permanently.
    pub fn next_within(&mut self, time: Duration) -> Option<Change> {
        wait(Some(time), |context| self.subscription.poll_change(context)).flatten()
    }

    /// Calls `call` for each change, on a dedicated thread, until the returned [`Calls`] is dropped.
    pub fn on_change(mut self, mut call: impl FnMut(Change) + Send + 'static) -> Calls {
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&is_over);
        let thread = thread::spawn(move || {
            let mut next = || {
                wait(None, |context| {
                    if ends.load(Ordering::Acquire) {
                        Poll::Ready(None)
                    } else {
                        self.subscription.poll_change(context)
                    }
                })
            };
            while let Some(change) = next().flatten() {
                call(change);
            }
        });
        Calls { is_over, thread: thread.thread().clone() }
    }

    /// Returns the reason why the registry has not accepted this subscription, if one is known: a refusal or a connection error.
    pub fn trouble(&self) -> Option<String> {
        self.subscription.handle.last_error()
    }
}

impl Iterator for Subscriber {
    type Item = Change;

    fn next(&mut self) -> Option<Change> {
        wait(None, |context| self.subscription.poll_change(context)).flatten()
    }
}

impl fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = self.subscription.handle.service();
        f.debug_tuple("Subscriber").field(&service).finish()
    }
}

/// The handle returned by [`Subscriber::on_change`]. Dropping it stops the callbacks and unsubscribes.
#[must_use = "dropping Calls stops the callbacks"]
#[derive(Debug)]
pub struct Calls {
    is_over: Arc<AtomicBool>,
    thread: Thread,
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

/// A subscription to a configuration value that operators set. Dropping it unsubscribes.
///
/// It is a blocking iterator. Each item is the next value, or `None` if the value is not set or was removed. The iterator ends only if the
/// registry refuses the subscription permanently.
pub struct Configurator {
    watch: ConfigWatchHandle,
}

impl Configurator {
    /// Returns the latest value without waiting, or `None` if it is not set or has not been received yet.
    pub fn peek(&self) -> Option<String> {
        self.watch.peek()
    }
}

impl Iterator for Configurator {
    type Item = Option<String>;

    fn next(&mut self) -> Option<Option<String>> {
        wait(None, |context| self.watch.poll_value(context)).flatten()
    }
}

impl fmt::Debug for Configurator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.watch.handle.service();
        f.debug_tuple("Configurator").field(&name).finish()
    }
}
