//! Retries registrations that a server refuses temporarily.
//!
//! SOFARegistry records a new connection on another thread and refuses requests that arrive
//! earlier. A client that registers right after connecting sometimes hits this race. SOFARegistry's
//! own clients retry, so the benchmark's clients do too. Rollcall must never refuse.

use std::collections::BTreeMap;

use crate::harness::clients::first_frame;
use crate::harness::kind::Kind;

/// Registrations that were sent but not yet accepted.
#[derive(Debug)]
pub(crate) struct Retries {
    may_refuse: bool,
    /// Frames by connection and request id.
    pending: BTreeMap<(usize, u32), Vec<u8>>,
    /// The number of retries.
    pub(crate) count: usize,
}

impl Retries {
    /// Creates an empty tracker for a server of this kind.
    pub(crate) fn new(kind: Kind) -> Self {
        Self {
            may_refuse: kind.has_weaker_guarantees(),
            pending: BTreeMap::new(),
            count: 0,
        }
    }

    /// Remembers sent frames if the server is allowed to refuse them.
    pub(crate) fn on_sent(&mut self, connection: usize, mut frames: &[u8]) {
        while self.may_refuse
            && let Ok(Some((frame, len))) = first_frame(frames)
        {
            let (first, rest) = frames.split_at(len);
            let key = (connection, frame.request_id);
            self.pending.insert(key, first.to_vec());
            frames = rest;
        }
    }

    /// Forgets an accepted registration.
    pub(crate) fn on_accepted(&mut self, connection: usize, request_id: u32) {
        self.pending.remove(&(connection, request_id));
    }

    /// Appends a refused frame to `out` for a retry. Returns false if the server was not allowed to
    /// refuse it.
    pub(crate) fn retry(&mut self, connection: usize, request_id: u32, out: &mut Vec<u8>) -> bool {
        let Some(frame) = self.pending.get(&(connection, request_id)) else {
            return false;
        };
        out.extend_from_slice(frame);
        self.count += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::wire;

    fn heartbeats() -> [Vec<u8>; 2] {
        [1, 2].map(|request_id| {
            let mut frame = Vec::new();
            wire::heartbeat(request_id, &mut frame);
            frame
        })
    }

    #[test]
    fn a_refused_frame_is_retried_until_it_is_accepted() {
        let [first, second] = heartbeats();
        let mut retries = Retries::new(Kind::Sofaregistry);
        retries.on_sent(7, &[first, second.clone()].concat());
        let mut out = Vec::new();

        assert!(retries.retry(7, 2, &mut out));
        assert_eq!(out, second);
        retries.on_accepted(7, 2);

        assert!(!retries.retry(7, 2, &mut out));
        assert!(!retries.retry(8, 1, &mut out));
        assert_eq!(retries.count, 1);
    }

    #[test]
    fn rollcall_must_not_refuse() {
        let mut retries = Retries::new(Kind::Rollcall);

        retries.on_sent(7, &heartbeats().concat());

        assert!(!retries.retry(7, 1, &mut Vec::new()));
    }
}
