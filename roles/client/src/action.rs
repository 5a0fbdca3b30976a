//! What a call asks of the registry, and the record of a call that is open.

use std::sync::Arc;
use std::time::Duration;

use rollcall_client_core::{CallFailure, CallId, Delivery, RegistrationKey, RequestRefusal};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::sofa::Boxes;

use crate::progress::CallProgress;
use crate::registry::RegistryState;
use crate::tracked::AckStatus;
use crate::{CallInfo, CallStyle, Error, Request, Response};

pub(crate) enum Action {
    Change(RegistrationKey, RegistrationChange),
    Request(Request),
}

pub(crate) enum RegistrationChange {
    /// Registers a new publisher, which is withdrawn if the call fails.
    Publish(Boxes),
    Republish(Boxes),
    /// Registers a subscriber or a configurator, unless another handle has.
    Subscribe,
    Unregister,
}

/// A call that has not finished.
pub(crate) struct OpenCall {
    pub(crate) progress: Arc<CallProgress>,
    pub(crate) subject: Subject,
    pub(crate) timeout: Duration,
}

/// What a call is about.
pub(crate) enum Subject {
    NewPublisher(RegistrationKey),
    Registration(RegistrationKey),
    /// A general request of this class.
    Request(String),
}

/// How long a call may take.
#[derive(Clone, Copy)]
pub(crate) struct Timing {
    pub(crate) timeout: Duration,
    /// When the timer thread ends the call. `None` if the caller has its own timer.
    pub(crate) deadline: Option<Instant>,
}

impl RegistrationChange {
    pub(crate) fn apply(
        self,
        state: &mut RegistryState,
        key: &RegistrationKey,
        delivery: Delivery,
    ) -> Result<(), Error> {
        match self {
            // A call may start after its publisher was dropped, and must not bring it back.
            Self::Republish(_) if !state.pool.is_registered(key) => return Err(Error::Cancelled),
            Self::Publish(boxes) | Self::Republish(boxes) => state.register(key, boxes, delivery),
            Self::Subscribe => state.register(key, Boxes::default(), delivery),
            Self::Unregister => state.unregister(key, delivery),
        }
        Ok(())
    }

    fn is_removal(&self) -> bool {
        matches!(self, Self::Unregister)
    }
}

impl Action {
    pub(crate) fn info(&self, style: CallStyle) -> CallInfo {
        match self {
            Self::Change(key, change) => CallInfo::of_registration(key, change.is_removal(), style),
            Self::Request(request) => CallInfo::of_request(request.class(), style),
        }
    }

    pub(crate) fn subject(&self) -> Subject {
        match self {
            Self::Change(key, RegistrationChange::Publish(_)) => Subject::NewPublisher(key.clone()),
            Self::Change(key, _) => Subject::Registration(key.clone()),
            Self::Request(request) => Subject::Request(request.class().to_owned()),
        }
    }

    /// Carries out the action, and opens a call for its outcome.
    pub(crate) fn start(
        self,
        state: &mut RegistryState,
        delivery: Delivery,
        timing: Timing,
    ) -> Result<CallId, Error> {
        let (key, change) = match self {
            Self::Change(key, change) => (key, change),
            Self::Request(request) => {
                let call = state.pool.submit(request, delivery, timing.timeout, timing.deadline);
                return call.map_err(|refusal| match refusal {
                    RequestRefusal::QueueFull => Error::Overloaded(refusal.to_string()),
                    _ => Error::Unfit(refusal.to_string()),
                });
            }
        };
        let is_removal = change.is_removal();
        change.apply(state, &key, delivery)?;
        // If nothing has changed, no request follows and the outcome is known.
        let outcome = match state.topics.get(&key).map(|topic| &topic.status) {
            _ if is_removal => {
                (!state.pool.is_unregistering(&key)).then(|| Ok(Response::default()))
            }
            Some(AckStatus::Accepted) => Some(Ok(Response::default())),
            Some(AckStatus::Refused(why)) => Some(Err(CallFailure::Refused(why.clone()))),
            _ => None,
        };
        let call = state.pool.await_registration(key, timing.deadline);
        if let Some(outcome) = outcome {
            state.pool.finish(call, outcome);
        }
        Ok(call)
    }
}

impl OpenCall {
    /// Returns the error for a failure, and withdraws a publisher that was never confirmed.
    pub(crate) fn fail(&self, state: &mut RegistryState, failure: CallFailure) -> Error {
        let (key, name) = match &self.subject {
            Subject::NewPublisher(key) | Subject::Registration(key) => {
                (Some(key), key.service().data_id())
            }
            Subject::Request(class) => (None, class.as_str()),
        };
        let (name, within) = (name.to_owned(), self.timeout);
        let or_no_response = |why: Option<String>| why.unwrap_or_else(|| "no response".to_owned());
        let error = match (failure, key) {
            (CallFailure::Refused(why), _) => Error::Refused { service: name, why },
            (CallFailure::Rejected(why), _) => Error::Rejected { service: name, why },
            (CallFailure::Status(status, why), _) => {
                Error::Failed { status, why: why.unwrap_or_else(|| "no message".to_owned()) }
            }
            (CallFailure::TimedOut, Some(key)) => Error::NotTaken {
                service: name,
                within,
                why: or_no_response(state.last_error(key)),
            },
            (CallFailure::TimedOut, None) => Error::TimedOut {
                class: name,
                within,
                why: or_no_response(state.connection_error()),
            },
            (CallFailure::Disconnected, _) => Error::ConnectionClosed,
            (CallFailure::Cancelled, _) => Error::Cancelled,
        };
        if let Subject::NewPublisher(key) = &self.subject {
            state.unregister(key, Delivery::Acknowledged);
        }
        error
    }
}
