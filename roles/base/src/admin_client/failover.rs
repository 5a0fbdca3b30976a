//! The nodes of a long-running command. A request goes to the node that responded last, and then to the others.

use std::borrow::BorrowMut;
use std::time::Duration;

use super::{AdminClient, Error};
use crate::output::report;

/// One or more nodes, starting with the current one.
#[derive(Clone, Debug)]
pub struct FailoverNodes<C>(Vec<C>);

impl<C: BorrowMut<AdminClient>> FailoverNodes<C> {
    /// `clients` must not be empty.
    pub fn new(clients: Vec<C>) -> Self {
        Self(clients)
    }

    /// The number of nodes.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The address of the node that is tried first.
    pub fn current(&self) -> &str {
        &self.0[0].borrow().address
    }

    /// Sets the response timeout for all nodes.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.0.iter_mut().for_each(|it| it.borrow_mut().timeout = Some(timeout));
    }

    /// Makes the next node the current one.
    pub fn rotate(&mut self) {
        self.0[0].borrow_mut().skip_address();
        self.0.rotate_left(1);
    }

    /// The result from the first node that is available. If none is, the error names them all.
    pub fn request<T>(&mut self, send: impl Fn(&C) -> Result<T, Error>) -> Result<T, Error> {
        let mut failures = Vec::new();
        while failures.len() < self.0.len() {
            match send(&self.0[0]) {
                Err(error) if error.is_transient() => failures.push(error),
                result => {
                    if let Some(failure) = failures.first() {
                        report(&format!("switched to {}: {failure}", self.current()));
                    }
                    return result;
                }
            }
            self.rotate();
        }
        if failures.len() == 1 {
            return Err(failures.remove(0));
        }
        let reasons: Vec<_> = failures.iter().map(ToString::to_string).collect();
        Err(Error::Unavailable(reasons.join("; ")))
    }
}
