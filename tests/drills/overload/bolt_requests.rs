//! The Bolt requests of the flood: changes of a few publishers, and a subscription.

use std::net::SocketAddr;

use rollcall_tests::Registration;
use rollcall_tests::frame::{Frame, FrameKind, HEARTBEAT};
use rollcall_tests::hessian::Value;
use rollcall_tests::messages::{self, RegisterResult};
use rollcall_tests::raw::acknowledgement;

use super::connection::{FloodConnection, FloodProtocol, FloodResponse};
use crate::fleet::catalog::{LOAD_GROUP, OPEN_SERVICES};

/// Marks the place of the version in an encoded request.
const VERSION_PLACEHOLDER: i64 = 0x1122_3344_5566_7788;
const CYCLE_REQUESTS: usize = 32;
const PUBLISHERS: usize = 4;

pub(super) struct BoltRequests {
    /// The requests that repeat, each with the offset of its version.
    cycle: Vec<(Frame, usize)>,
    last_id: u32,
}

impl BoltRequests {
    pub(super) fn connect(server: SocketAddr, client: usize) -> FloodConnection {
        let cycle = (0..CYCLE_REQUESTS).map(|step| request(client, step)).collect();
        FloodConnection::open(server, &[], Self { cycle, last_id: 0 })
    }
}

fn request(client: usize, step: usize) -> (Frame, usize) {
    let registration = |service: &str| {
        Registration::new(service, &format!("{client} of {service}")).version(VERSION_PLACEHOLDER)
    };
    let (class, message) = if step == client % CYCLE_REQUESTS {
        ("SubscriberRegister", registration(OPEN_SERVICES[0]).subscribe("global"))
    } else {
        let service = format!("flood-{}", client + step % PUBLISHERS);
        let value = format!("127.4.0.1:{}?step={step}", client + 1);
        (
            "PublisherRegister",
            Registration { group: LOAD_GROUP.into(), ..registration(&service) }
                .publish(Some(&[value.into()])),
        )
    };
    let content = message.encode();
    let offset =
        content.windows(size_of::<i64>()).position(|it| it == VERSION_PLACEHOLDER.to_be_bytes());
    (Frame::request(0, &messages::class(class), content), offset.expect("a version"))
}

impl FloodProtocol for BoltRequests {
    fn write_request(&mut self, output: &mut Vec<u8>) -> bool {
        self.last_id += 1;
        let (frame, offset) = &mut self.cycle[self.last_id as usize % CYCLE_REQUESTS];
        let version = i64::from(self.last_id).to_be_bytes();
        frame.id = self.last_id;
        frame.content[*offset..][..version.len()].copy_from_slice(&version);
        output.extend(frame.encode());
        true
    }

    fn read_frame(
        &mut self,
        input: &[u8],
        output: &mut Vec<u8>,
    ) -> Option<(usize, Option<FloodResponse>)> {
        let (frame, length) = Frame::decode(input)?;
        let response = match frame.kind {
            FrameKind::Response(0) => {
                let result = RegisterResult::of(&Value::decode(&frame.content));
                match result.success && !result.refused {
                    true => Ok(()),
                    false => Err(String::from_utf8_lossy(&frame.content).into_owned()),
                }
            }
            FrameKind::Response(status) => Err(format!("Bolt status {status}")),
            FrameKind::Request | FrameKind::OneWay => {
                let answer = match frame.command {
                    HEARTBEAT => frame.response(0, "", Vec::new()),
                    _ => acknowledgement(&frame, true),
                };
                output.extend(answer.encode());
                return Some((length, None));
            }
        };
        Some((length, Some(response)))
    }
}
