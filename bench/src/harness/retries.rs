//! Repeats the Bolt registrations that a server refuses temporarily, as real clients do.
//!
//! Rollcall may refuse only for overload. SOFARegistry also refuses requests that arrive before another
//! thread has recorded their connection.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rollcall_cluster::admission::OVERLOADED;
use rollcall_protocol::bolt::{Frame, Kind};

use crate::harness::clients::first_frame;
use crate::harness::passive_clients::is_accepted;
use crate::harness::wire;

/// Replacements for request ids start here, above those that scenarios choose.
const SPARE_IDS_FROM: u32 = 1 << 30;

/// Registrations that were sent but not yet answered.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    /// Whether every refusal is temporary, whatever its reason.
    pub(crate) repeats_any_refusal: bool,
    /// The number of retries.
    pub(crate) count: usize,
    /// Frames by connection and request id.
    pending: BTreeMap<(usize, u32), Vec<u8>>,
    spare_ids_used: u32,
}

impl Retries {
    /// Remembers frames, and returns the bytes to send. A refusal names only its request id, so an id
    /// that is in use is replaced.
    pub(super) fn track(&mut self, connection: usize, mut frames: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(frames.len());
        while let Ok(Some((frame, len))) = first_frame(frames) {
            let mut request_id = frame.request_id;
            if matches!(frame.kind, Kind::Request { .. }) {
                while self.pending.contains_key(&(connection, request_id)) {
                    self.spare_ids_used = (self.spare_ids_used + 1) % SPARE_IDS_FROM;
                    request_id = SPARE_IDS_FROM + self.spare_ids_used;
                }
                self.pending.insert((connection, request_id), frames[..len].to_vec());
            }
            wire::append_as(&mut out, &frames[..len], request_id);
            frames = &frames[len..];
        }
        out.extend_from_slice(frames);
        out
    }

    pub(super) fn has_pending(&self, connection: usize) -> bool {
        self.pending.range((connection, 0)..=(connection, u32::MAX)).next().is_some()
    }

    /// Returns the request id by which the scenario knows a frame. For a temporary refusal it returns `None`,
    /// and appends the request to `out`.
    pub(super) fn on_frame(
        &mut self,
        connection: usize,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
    ) -> Option<u32> {
        let key = (connection, frame.request_id);
        let (Kind::Response { .. }, Entry::Occupied(request)) =
            (&frame.kind, self.pending.entry(key))
        else {
            return Some(frame.request_id);
        };
        if is_overloaded(frame) || self.repeats_any_refusal && !is_accepted(frame) {
            wire::append_as(out, request.get(), frame.request_id);
            self.count += 1;
            return None;
        }
        Some(wire::request_id_of(&request.remove()))
    }
}

/// Whether a response is a refusal for overload. The message is its last field, so it needs no decoding.
pub(crate) fn is_overloaded(response: &Frame<'_>) -> bool {
    response.content.ends_with(OVERLOADED.as_bytes())
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::sofa::register_response::write_retry;

    use super::*;

    fn subscription(number: usize) -> Vec<u8> {
        let registration = wire::Registration {
            data_id: "service".to_owned(),
            register_id: wire::register_id(2, number),
            version: 1,
        };
        let mut frame = Vec::new();
        registration.subscribe(1, &mut frame);
        frame
    }

    fn decoded(bytes: &[u8]) -> Frame<'_> {
        first_frame(bytes).expect("valid").expect("complete").0
    }

    /// Returns the retry, if there is one.
    fn refuse(retries: &mut Retries, request: &[u8], reason: &str) -> Option<Vec<u8>> {
        let (mut response, mut out) = (Vec::new(), Vec::new());
        write_retry(&mut response, &decoded(request), reason);
        retries.on_frame(7, &decoded(&response), &mut out).is_none().then_some(out)
    }

    #[test]
    fn overload_repeats_the_refused_one_of_two_requests_with_the_same_id() {
        let mut retries = Retries::default();
        let [first, second] = [1, 2].map(|it| retries.track(7, &subscription(it)));

        for request in [&second, &first, &second] {
            assert_eq!(refuse(&mut retries, request, OVERLOADED).as_ref(), Some(request));
        }
        assert_eq!(retries.count, 3);
        let mut last = Vec::new();
        write_retry(&mut last, &decoded(&second), "invalid");
        assert_eq!(retries.on_frame(7, &decoded(&last), &mut Vec::new()), Some(1));
    }

    #[test]
    fn another_refusal_is_final_unless_the_server_may_refuse() {
        for repeats_any_refusal in [false, true] {
            let mut retries = Retries { repeats_any_refusal, ..Retries::default() };
            let request = retries.track(7, &subscription(1));

            let retry = refuse(&mut retries, &request, "unknown connection");

            assert_eq!(retry.is_some(), repeats_any_refusal);
            assert_eq!(retries.has_pending(7), repeats_any_refusal);
        }
    }
}
