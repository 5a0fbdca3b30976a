//! The four call styles. A [`Call`] describes a request, and each style starts it in its own way.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rollcall_client_core::{CallFailure, CallId, Delivery};

use crate::action::{Action, OpenCall, Timing};
use crate::handle::ClientGuard;
use crate::progress::{CallProgress, Step};
use crate::trace::Trace;
use crate::wait::wait;
use crate::{CallStyle, Error, Request, Response, clock};

/// Makes the result of a successful call. It owns the handle that the call is about, so a failed
/// call drops that handle.
type MakeOutput<T> = Box<dyn FnOnce(Response) -> T + Send + Sync>;

/// A request that has not been sent yet. Start it in one of four styles: [`wait`](Self::wait), [`future`](Self::future),
/// [`callback`](Self::callback) or [`oneway`](Self::oneway).
///
/// `T` is the result of the call, and `O` is what `oneway` returns.
///
/// ```no_run
#[doc = include_str!("../examples/call_styles.rs")]
/// ```
#[must_use = "a call does nothing until it is started"]
pub struct Call<T, O = T> {
    shared: Arc<ClientGuard>,
    /// An error if the arguments are invalid.
    prepared: Result<(Action, MakeOutput<T>), Error>,
    timeout: Duration,
    oneway_output: fn(T) -> O,
}

impl<T> Call<T> {
    /// A call on a registration. `output` makes its result.
    pub(crate) fn new(
        shared: Arc<ClientGuard>,
        prepared: Result<(Action, impl FnOnce() -> T + Send + Sync + 'static), Error>,
    ) -> Self {
        let prepared = prepared.map(|(action, output)| {
            let output: MakeOutput<T> = Box::new(move |_| output());
            (action, output)
        });
        Self {
            timeout: shared.registry.settings.patience,
            shared,
            prepared,
            oneway_output: |output| output,
        }
    }
}

impl Call<Response, ()> {
    pub(crate) fn of_request(shared: &Arc<ClientGuard>, request: Request) -> Self {
        let output: MakeOutput<Response> = Box::new(|response| response);
        Self {
            shared: Arc::clone(shared),
            prepared: Ok((Action::Request(request), output)),
            timeout: shared.registry.settings.patience,
            oneway_output: drop,
        }
    }
}

impl<T, O> Call<T, O> {
    /// Sets the timeout of this call, including the time to connect. The default is [`Settings::patience`](crate::Settings::patience).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Starts the call and blocks until it ends. Do not use it in async code.
    pub fn wait(self) -> Result<T, Error> {
        let timeout = self.timeout;
        let mut call = self.start(CallStyle::Blocking, false)?;
        wait(Some(timeout), |context| call.poll(context)).unwrap_or_else(|| {
            call.expire();
            call.wait()
        })
    }

    /// Starts the call at once and returns its future. The future works with any executor, and times out without a runtime.
    /// Awaiting the `Call` itself does the same.
    pub fn future(self) -> CallFuture<T> {
        CallFuture(self.start(CallStyle::Future, true))
    }

    /// Starts the call, and passes its result or its timeout to `callback`, exactly once.
    ///
    /// Callbacks run on threads of their own, in no fixed order. One that blocks or panics affects no connection and no other call.
    ///
    /// # Errors
    /// If the call cannot start, `callback` is dropped without being called:
    /// - [`Error::Unfit`] if an argument is invalid.
    /// - [`Error::Overloaded`] if too many callbacks or requests are outstanding.
    /// - [`Error::Cancelled`] if the publisher was dropped.
    pub fn callback(
        self,
        callback: impl FnOnce(Result<T, Error>) + Send + 'static,
    ) -> Result<(), Error>
    where
        T: 'static,
    {
        let permit = self.shared.registry.callbacks.reserve()?;
        let mut call = self.start(CallStyle::Callback, true)?;
        let progress = Arc::clone(&call.progress);
        progress.on_outcome(move |outcome| {
            permit.run(move || {
                let result = call.end(outcome);
                // The callback may drop the client's last handle, and expects that to shut it down.
                drop(call);
                callback(result);
            });
        });
        Ok(())
    }

    /// Queues the request as a Bolt oneway frame and returns at once. The server sends no response, so a refusal goes unnoticed.
    ///
    /// A registration is sent again after a reconnect, as an ordinary request. A general request is sent at most once, and is dropped
    /// if no connection takes it within the timeout.
    ///
    /// # Errors
    /// As for [`callback`](Self::callback).
    pub fn oneway(self) -> Result<O, Error> {
        let oneway_output = self.oneway_output;
        self.detach(Delivery::Oneway).map(oneway_output)
    }

    /// Changes a registration without waiting. It is retried in the background until it succeeds.
    pub(crate) fn in_background(self) -> Result<T, Error> {
        self.detach(Delivery::Acknowledged)
    }

    fn detach(self, delivery: Delivery) -> Result<T, Error> {
        let (action, output) = self.prepared?;
        match action {
            Action::Change(key, change) => {
                let registry = &self.shared.registry;
                registry.change(|state| change.apply(state, &key, delivery))?;
            }
            Action::Request(_) => {
                drop(open(&self.shared, action, CallStyle::Oneway, self.timeout, true)?)
            }
        }
        Ok(output(Response::default()))
    }

    /// Starts the call and awaits it with tokio's timer, which needs no thread.
    #[cfg(feature = "tokio")]
    pub(crate) async fn run_on_tokio(self) -> Result<T, Error> {
        use std::future::poll_fn;

        let timeout = self.timeout;
        let mut call = self.start(CallStyle::Future, false)?;
        let ended = poll_fn(|context| call.poll(context));
        if let Ok(result) = ::tokio::time::timeout(timeout, ended).await {
            return result;
        }
        call.expire();
        poll_fn(|context| call.poll(context)).await
    }

    fn start(self, style: CallStyle, needs_timer: bool) -> Result<StartedCall<T>, Error> {
        let (action, output) = self.prepared?;
        let (id, progress) = open(&self.shared, action, style, self.timeout, needs_timer)?;
        Ok(StartedCall { id, progress, output: Some(output), shared: self.shared })
    }
}

/// Carries out an action and opens its call. With `needs_timer`, the timer thread enforces the timeout.
fn open(
    shared: &ClientGuard,
    action: Action,
    style: CallStyle,
    timeout: Duration,
    needs_timer: bool,
) -> Result<(CallId, Arc<CallProgress>), Error> {
    let (registry, settings) = (&shared.registry, &shared.registry.settings);
    let trace = Trace::is_wanted(settings).then(|| Trace::new(settings, action.info(style)));
    let progress = Arc::new(CallProgress::new(trace));
    progress.advance(Step::Started);
    let delivery = match style {
        CallStyle::Oneway => Delivery::Oneway,
        _ => Delivery::Acknowledged,
    };
    let deadline = needs_timer.then(|| clock::monotonic() + timeout);
    let opened = registry.change(|state| -> Result<_, Error> {
        if let Some(deadline) = deadline {
            state.timer.arm(registry, deadline)?;
        }
        let (progress, subject) = (Arc::clone(&progress), action.subject());
        let id = action.start(state, delivery, Timing { timeout, deadline })?;
        state.calls.insert(id, OpenCall { progress, subject, timeout });
        Ok(id)
    });
    let id = opened.inspect_err(|error| progress.advance(Step::Finished(Err(error.clone()))))?;
    Ok((id, progress))
}

impl<T, O> IntoFuture for Call<T, O> {
    type Output = Result<T, Error>;
    type IntoFuture = CallFuture<T>;

    fn into_future(self) -> CallFuture<T> {
        self.future()
    }
}

impl<T, O> fmt::Debug for Call<T, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut call = f.debug_struct("Call");
        call.field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

/// A call whose result has not been taken. It keeps the client alive, and dropping it cancels the call.
struct StartedCall<T> {
    id: CallId,
    progress: Arc<CallProgress>,
    /// `None` once the result is taken.
    output: Option<MakeOutput<T>>,
    shared: Arc<ClientGuard>,
}

impl<T> StartedCall<T> {
    fn poll(&mut self, context: &Context<'_>) -> Poll<Result<T, Error>> {
        self.progress.poll(context).map(|outcome| self.end(outcome))
    }

    fn wait(&mut self) -> Result<T, Error> {
        wait(None, |context| self.poll(context)).unwrap_or(Err(Error::Cancelled))
    }

    fn end(&mut self, outcome: Result<Response, Error>) -> Result<T, Error> {
        let output = self.output.take().ok_or(Error::Cancelled)?;
        outcome.map(output)
    }

    fn expire(&self) {
        self.fail(CallFailure::TimedOut);
    }

    /// Does nothing if the call has finished.
    fn fail(&self, failure: CallFailure) {
        let registry = &self.shared.registry;
        registry.change(|state| state.pool.finish(self.id, Err(failure)));
    }
}

impl<T> Drop for StartedCall<T> {
    fn drop(&mut self) {
        if self.output.is_some() {
            self.fail(CallFailure::Cancelled);
        }
    }
}

/// The result of a [`Call`] that is under way. It needs no particular runtime.
///
/// Dropping it withdraws a new registration, and a general request that is not sent yet. An update or a removal still takes effect.
#[must_use = "dropping a CallFuture cancels the call"]
pub struct CallFuture<T>(Result<StartedCall<T>, Error>);

impl<T> CallFuture<T> {
    /// Blocks until the call ends. Do not use it in async code.
    pub fn wait(self) -> Result<T, Error> {
        self.0?.wait()
    }

    /// Returns whether the result is available.
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            Ok(call) => call.progress.has_outcome(),
            Err(_) => true,
        }
    }
}

impl<T> Future for CallFuture<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match &mut self.0 {
            Ok(call) => std::task::ready!(call.poll(context)),
            Err(error) => Err(error.clone()),
        };
        // A finished future must not keep the client alive.
        self.0 = Err(Error::Cancelled);
        Poll::Ready(result)
    }
}

impl<T> fmt::Debug for CallFuture<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut future = f.debug_struct("CallFuture");
        future.field("is_finished", &self.is_finished()).finish()
    }
}
