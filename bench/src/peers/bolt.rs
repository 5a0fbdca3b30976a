//! The Bolt client, for Rollcall, the baseline servers and SOFARegistry.

use std::io;

use rollcall_protocol::bolt::{Frame, Kind as FrameKind};
use rollcall_protocol::sofa::{Boxes, ReceivedData, received_data};

use super::{PUBLISHER, PubSubProtocol, Received};
use crate::harness::clients::first_frame;
use crate::harness::kind::Kind;
use crate::harness::passive_clients::is_accepted;
use crate::harness::retries::is_overloaded;
use crate::harness::wire::{self, ExpectedList, Registration};

const DATA_ID: &str = "com.example.Fanout:1.0@DEFAULT";

/// Clients of one service.
#[derive(Debug)]
pub(super) struct Bolt {
    kind: Kind,
    acknowledgement: Vec<u8>,
    register_ids: Vec<String>,
    /// `None` before the first change.
    expected: Option<ExpectedList>,
    /// The publisher's latest request, for a retry.
    last_change: Vec<u8>,
}

impl Bolt {
    /// Creates the clients. Subscriber connections are numbered from 1.
    pub(super) fn new(kind: Kind, subscribers: usize) -> Self {
        Self {
            kind,
            acknowledgement: wire::acknowledgement(),
            register_ids: (1..=subscribers).map(|number| wire::register_id(2, number)).collect(),
            expected: None,
            last_change: Vec::new(),
        }
    }

    /// SOFARegistry refuses a registration that arrives before another thread has recorded the
    /// connection. Rollcall refuses one in overload. Their clients retry.
    fn may_retry(&self, connection: usize, refusal: &Frame<'_>) -> bool {
        let is_early =
            self.kind == Kind::Sofaregistry && connection != PUBLISHER && self.expected.is_none();
        is_early || is_overloaded(refusal)
    }

    fn on_push(&self, subscriber: usize, frame: &Frame<'_>) -> Received {
        let Some(expected) = &self.expected else {
            let push = ReceivedData::decode(frame.content).ok();
            return push.and_then(|push| push.version).map_or(Received::Wrong, Received::Ready);
        };
        let named =
            self.kind.names_subscribers().then(|| self.register_ids[subscriber - 1].as_str());
        expected.version_of(frame.content, named).map_or(Received::Wrong, Received::Value)
    }
}

impl PubSubProtocol for Bolt {
    fn subscribe(&mut self, subscriber: usize, out: &mut Vec<u8>) {
        let registration = Registration {
            data_id: DATA_ID.to_owned(),
            register_id: self.register_ids[subscriber - 1].clone(),
            version: 1,
        };
        registration.subscribe(1, out);
    }

    fn publish(&mut self, change: u64, text: &str, out: &mut Vec<u8>) {
        let boxes: Boxes = [text].into_iter().collect();
        let registration = Registration {
            data_id: DATA_ID.to_owned(),
            register_id: wire::register_id(1, 0),
            version: i64::try_from(change).expect("a run ends"),
        };
        let request_id = u32::try_from(change).expect("a run ends");
        self.last_change.clear();
        registration.publish(request_id, &boxes, &mut self.last_change);
        out.extend_from_slice(&self.last_change);
        self.expected = Some(ExpectedList::new(DATA_ID, boxes));
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        wire::heartbeat(0, out);
    }

    fn must_ping(&self) -> bool {
        true
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>> {
        let Some((frame, len)) = first_frame(bytes)? else {
            return Ok(None);
        };
        let received = match frame.kind {
            FrameKind::Request { .. } if frame.class == received_data::CLASS.as_bytes() => {
                let received = self.on_push(connection, &frame);
                if self.kind.is_acknowledged() {
                    wire::append_as(out, &self.acknowledgement, frame.request_id);
                }
                received
            }
            FrameKind::HeartbeatAck { .. } => Received::Pong,
            FrameKind::Response { .. } if is_accepted(&frame) => Received::Nothing,
            FrameKind::Response { .. } if self.may_retry(connection, &frame) => {
                if connection == PUBLISHER {
                    out.extend_from_slice(&self.last_change);
                } else {
                    self.subscribe(connection, out);
                }
                Received::Nothing
            }
            _ => Received::Wrong,
        };
        Ok(Some((received, len)))
    }
}
