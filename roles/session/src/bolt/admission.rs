//! Holds the Bolt requests that admission control does not start at once.

use rollcall_cluster::admission::{OVERLOADED, RequestSource, RequestTraits, WorkClass};
use rollcall_io::net::{Flow, Net};
use rollcall_protocol::bolt::{self, Decoded, Frame, Kind};
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::refusal::RefusalKind;
use rollcall_protocol::sofa::{self, register_response};

use super::{Bolt, ClientHandler};
use crate::admission::HeldRequest;

/// Where the bytes of a request are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameOrigin {
    /// In its connection, which can pause and offer it again.
    Socket,
    /// It has left the admission queue, so it must be handled even without credit at its home core.
    Queue,
}

impl ClientHandler {
    /// A client that sends many requests ahead is slowed down instead of refused.
    #[inline(never)]
    pub(super) fn hold(
        &mut self,
        id: ConnectId,
        class: WorkClass,
        (frame, bytes): (&Frame<'_>, &[u8]),
        out: &mut Vec<u8>,
    ) -> Flow {
        let source = RequestSource::Connection(id);
        if self.requests.borrow_mut().try_pause(source, class) {
            return Flow::Pause;
        }
        let traits = RequestTraits {
            source,
            class,
            is_deregistration: class == WorkClass::Registration && sofa::is_unregistration(frame),
            is_refusable: !matches!(frame.kind, Kind::OneWay { .. }),
            bytes: bytes.len(),
        };
        let now = self.engine.now().monotonic;
        let held =
            self.requests.borrow_mut().hold(now, traits, HeldRequest::Bolt(id, bytes.into()));
        if held.is_err() {
            self.shed(frame, out);
        }
        Flow::Continue
    }

    pub(crate) fn start_held(&mut self, id: ConnectId, bytes: &[u8], net: &mut Net<Bolt>) {
        let error = self.handle_held(id, bytes);
        if !error.is_empty()
            && let Some(out) = net.out(id)
        {
            out.bytes().extend(error);
        }
        net.resume(id);
    }

    pub(crate) fn refuse_held(&mut self, id: ConnectId, bytes: &[u8], net: &mut Net<Bolt>) {
        if let (Ok(Decoded::Frame { frame, .. }), Some(out)) = (bolt::decode(bytes), net.out(id)) {
            self.shed(&frame, out.bytes());
        }
        net.resume(id);
    }

    /// Drops the waiting requests of a closed connection, except for its deregistrations.
    pub(super) fn end_held(&mut self, id: ConnectId) {
        let deregistrations = self.requests.borrow_mut().on_closed(RequestSource::Connection(id));
        for request in deregistrations {
            if let HeldRequest::Bolt(id, bytes) = request {
                self.handle_held(id, &bytes);
            }
        }
    }

    /// Returns the response if the request is invalid.
    fn handle_held(&mut self, id: ConnectId, bytes: &[u8]) -> Vec<u8> {
        let mut error = Vec::new();
        if let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) {
            self.start_request(id, &frame, FrameOrigin::Queue, &mut error);
        }
        error
    }

    fn shed(&mut self, frame: &Frame<'_>, out: &mut Vec<u8>) {
        self.stats.responses_refused += 1;
        self.count_refusal(RefusalKind::Busy);
        register_response::write_retry(out, frame, OVERLOADED);
    }
}
