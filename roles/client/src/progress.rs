//! The progress of one call, shared by its caller and the threads that advance it.
//!
//! Steps come from the caller, a driver and the timer. They are reported one at a time and without
//! a lock, so a hook may use the client. The caller gets the result after the last report.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::trace::{Endpoints, Trace};
use crate::{CallStep, Error, Response, Status};

pub(crate) type Outcome = Result<Response, Error>;

pub(crate) enum Step {
    Started,
    Sent(u32, Endpoints),
    Received(Status),
    Finished(Outcome),
}

pub(crate) struct CallProgress(Mutex<ProgressState>);

#[derive(Default)]
struct ProgressState {
    /// The steps that wait for the thread that is reporting.
    steps: Vec<Step>,
    is_reporting: bool,
    /// `None` if the call is not traced, and while a thread is reporting.
    trace: Option<Box<Trace>>,
    /// Whether the last step has arrived.
    is_finished: bool,
    outcome: Option<Outcome>,
    waiter: Option<Waiter>,
}

enum Waiter {
    Task(Waker),
    Function(Box<dyn FnOnce(Outcome) + Send>),
}

impl CallProgress {
    pub(crate) fn new(trace: Option<Box<Trace>>) -> Self {
        Self(Mutex::new(ProgressState { trace, ..ProgressState::default() }))
    }

    fn state(&self) -> MutexGuard<'_, ProgressState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports a step, or leaves it to the thread that is reporting. Steps after the last are ignored.
    pub(crate) fn advance(&self, step: Step) {
        let mut state = self.state();
        if state.is_finished {
            return;
        }
        state.is_finished = matches!(step, Step::Finished(_));
        state.steps.push(step);
        if std::mem::replace(&mut state.is_reporting, true) {
            return;
        }
        let mut trace = state.trace.take();
        while !state.steps.is_empty() {
            let step = state.steps.remove(0);
            drop(state);
            if let Some(trace) = &mut trace {
                report(trace, &step);
            }
            if let Step::Finished(outcome) = step {
                return self.complete(outcome);
            }
            state = self.state();
        }
        state.trace = trace;
        state.is_reporting = false;
    }

    fn complete(&self, outcome: Outcome) {
        let mut state = self.state();
        match state.waiter.take() {
            Some(Waiter::Function(function)) => {
                drop(state);
                function(outcome);
            }
            Some(Waiter::Task(waker)) => {
                state.outcome = Some(outcome);
                drop(state);
                waker.wake();
            }
            None => state.outcome = Some(outcome),
        }
    }

    pub(crate) fn has_outcome(&self) -> bool {
        self.state().outcome.is_some()
    }

    /// Takes the outcome, or wakes this task when there is one.
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<Outcome> {
        let mut state = self.state();
        if let Some(outcome) = state.outcome.take() {
            return Poll::Ready(outcome);
        }
        state.waiter = Some(Waiter::Task(context.waker().clone()));
        Poll::Pending
    }

    /// Passes the outcome to `function`, on the thread that has it first.
    pub(crate) fn on_outcome(&self, function: impl FnOnce(Outcome) + Send + 'static) {
        let mut state = self.state();
        match state.outcome.take() {
            Some(outcome) => {
                drop(state);
                function(outcome);
            }
            None => state.waiter = Some(Waiter::Function(Box::new(function))),
        }
    }
}

fn report(trace: &mut Trace, step: &Step) {
    match step {
        Step::Started => trace.report_started(),
        Step::Sent(request_id, endpoints) => trace.report_sent(*request_id, *endpoints),
        Step::Received(status) => trace.report(&CallStep::Received(*status)),
        Step::Finished(outcome) => {
            let result = outcome.as_ref().map(|_| ()).map_err(Error::clone);
            trace.report(&CallStep::Finished(result));
        }
    }
}
