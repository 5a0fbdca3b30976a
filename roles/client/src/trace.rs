//! Call tracing: the hook of [`Settings::on_call`], and a `tracing` span for each call.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rollcall_client_core::RegistrationKey;
use tracing::field::{Empty, display};
use tracing::{Dispatch, Level, Span, dispatcher};

use crate::settings::OnCall;
use crate::{Error, Settings, Status};

const TARGET: &str = "rollcall_client::call";

static LAST_ID: AtomicU64 = AtomicU64::new(0);

/// A call, as the hook of [`Settings::on_call`] sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallInfo {
    /// A number that identifies the call within this process.
    pub id: u64,
    /// What the call does.
    pub operation: Operation,
    /// How the call was made.
    pub style: CallStyle,
    /// The Bolt class name of the request.
    pub class: String,
    /// The name of the service; `None` for a general request.
    pub service: Option<String>,
    /// The Bolt request id, once the request is sent.
    pub request_id: Option<u32>,
    /// The server's address, once the request is sent.
    pub peer: Option<SocketAddr>,
    /// The client's address on that connection. The server's spans name it `peer`.
    pub local: Option<SocketAddr>,
    /// The time since the call started.
    pub elapsed: Duration,
}

/// What a call does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Registers or updates a publisher.
    Publish,
    /// Subscribes to a service.
    Subscribe,
    /// Subscribes to a configuration value.
    Configure,
    /// Removes a publisher or a subscription.
    Unregister,
    /// Sends a general [`Request`](crate::Request).
    Request,
}

/// How a call was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallStyle {
    /// A thread waits for the result.
    Blocking,
    /// A future waits for the result.
    Future,
    /// A callback gets the result.
    Callback,
    /// The server sends no response.
    Oneway,
    /// Nothing waits for this request: it follows `announce`, `subscribe`, a dropped handle or a reconnect. The call starts when the
    /// request is written.
    Background,
}

/// A step of a call. `Started` is the first and `Finished` the last, and each comes exactly once.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallStep {
    /// The call has started.
    Started,
    /// A request was written to a connection. This repeats if a registration is retried.
    Sent,
    /// The response to that request has arrived, with this Bolt status.
    Received(Status),
    /// The call has ended.
    Finished(Result<(), Error>),
}

/// The two ends of a connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Endpoints {
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) local: Option<SocketAddr>,
}

impl CallInfo {
    pub(crate) fn of_request(class: &str, style: CallStyle) -> Self {
        Self {
            id: LAST_ID.fetch_add(1, Ordering::Relaxed) + 1,
            operation: Operation::Request,
            style,
            class: class.to_owned(),
            service: None,
            request_id: None,
            peer: None,
            local: None,
            elapsed: Duration::ZERO,
        }
    }

    pub(crate) fn of_registration(
        registration: &RegistrationKey,
        is_removal: bool,
        style: CallStyle,
    ) -> Self {
        let operation = match registration {
            _ if is_removal => Operation::Unregister,
            RegistrationKey::Publisher(..) => Operation::Publish,
            RegistrationKey::Subscriber(..) => Operation::Subscribe,
            RegistrationKey::Configurator(_) => Operation::Configure,
        };
        Self {
            operation,
            service: Some(registration.service().data_id().to_owned()),
            ..Self::of_request(registration.class(), style)
        }
    }
}

/// Reports the steps of one call.
pub(crate) struct Trace {
    info: CallInfo,
    hook: Option<OnCall>,
    started_at: Instant,
    /// The span, and the subscriber of the thread that started the call. Other threads may have
    /// another subscriber.
    span: Span,
    dispatch: Dispatch,
}

impl Trace {
    /// Whether a hook or a subscriber wants calls to be traced.
    pub(crate) fn is_wanted(settings: &Settings) -> bool {
        settings.on_call.is_some() || tracing::enabled!(target: TARGET, Level::DEBUG)
    }

    pub(crate) fn new(settings: &Settings, info: CallInfo) -> Box<Self> {
        Box::new(Self {
            info,
            hook: settings.on_call.clone(),
            started_at: Instant::now(),
            span: Span::none(),
            dispatch: dispatcher::get_default(Dispatch::clone),
        })
    }

    pub(crate) fn report_started(&mut self) {
        let CallInfo { operation, style, class, service, .. } = &self.info;
        self.span = tracing::debug_span!(
            target: TARGET, "call", ?operation, ?style, class = class.as_str(), service = service.as_deref(),
            request_id = Empty, peer = Empty, local = Empty, error = Empty,
        );
        self.report(&CallStep::Started);
    }

    pub(crate) fn report_sent(&mut self, request_id: u32, endpoints: Endpoints) {
        let Endpoints { peer, local } = endpoints;
        self.info.request_id = Some(request_id);
        (self.info.peer, self.info.local) = (peer, local);
        self.span.record("request_id", request_id);
        self.span.record("peer", peer.map(display));
        self.span.record("local", local.map(display));
        self.report(&CallStep::Sent);
    }

    pub(crate) fn report(&mut self, step: &CallStep) {
        self.info.elapsed = self.started_at.elapsed();
        dispatcher::with_default(&self.dispatch, || {
            self.span.in_scope(|| {
                log(&self.span, step);
                if let Some(hook) = &self.hook {
                    // A panic must not end the thread that serves a connection.
                    drop(catch_unwind(AssertUnwindSafe(|| hook(&self.info, step))));
                }
            });
            if matches!(step, CallStep::Finished(_)) {
                self.span = Span::none();
            }
        });
    }
}

fn log(span: &Span, step: &CallStep) {
    match step {
        CallStep::Started => tracing::debug!(target: TARGET, "started"),
        CallStep::Sent => tracing::debug!(target: TARGET, "sent"),
        CallStep::Received(status) => tracing::debug!(target: TARGET, %status, "received"),
        CallStep::Finished(result) => {
            span.record("error", result.as_ref().err().map(display));
            tracing::debug!(target: TARGET, "finished");
        }
    }
}
