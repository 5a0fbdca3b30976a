//! The outcome of a health probe of a persistent instance.

/// The outcome of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The instance answered as a healthy one does.
    Passed,
    /// It did not answer, or is busy.
    Failed,
    /// Its port is closed, or it answered with an error.
    Refused,
}

impl ProbeResult {
    /// The outcome of an HTTP probe with this response status.
    pub fn of_status(status: Option<u16>) -> Self {
        match status {
            Some(200) => Self::Passed,
            Some(302 | 503) | None => Self::Failed,
            Some(_) => Self::Refused,
        }
    }
}
