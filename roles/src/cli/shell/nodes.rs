//! The nodes of a long-running command. A request goes to the node that responded last, and then to the others.

use std::time::Duration;

use crate::cli::client::CommandClient;
use crate::cli::output::report;
use crate::cli::status::StatusError;

/// One or more nodes, starting with the current one.
#[derive(Clone, Debug)]
pub struct Nodes(Vec<CommandClient>);

impl Nodes {
    /// `clients` must not be empty.
    pub fn new(clients: Vec<CommandClient>) -> Self {
        Self(clients)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(in crate::cli) fn current(&self) -> &str {
        &self.0[0].address
    }

    pub(in crate::cli) fn set_timeout(&mut self, timeout: Duration) {
        self.0.iter_mut().for_each(|it| it.timeout = Some(timeout));
    }

    /// The result from the first node that is available. If none is, the error names them all.
    pub(in crate::cli) fn request<T>(
        &mut self,
        send: impl Fn(&CommandClient) -> Result<T, StatusError>,
    ) -> Result<T, StatusError> {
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
            self.0[0].skip_address();
            self.0.rotate_left(1);
        }
        if failures.len() == 1 {
            return Err(failures.remove(0));
        }
        let reasons: Vec<_> = failures.iter().map(ToString::to_string).collect();
        Err(StatusError::Unavailable(reasons.join("; ")))
    }
}
