//! The gRPC calls of the flood. They are encoded once, and their responses are searched instead of parsed.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use rollcall_tests::config_store;
use rollcall_tests::grpc::{
    self, ACK, DATA, END_HEADERS, END_STREAM, HEADERS, PING, PUSH_STREAM, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, frame,
};
use serde_json::json;

use super::connection::{FloodConnection, FloodProtocol, FloodResponse};
use crate::fleet::catalog::{self, LOAD_GROUP, OPEN_SERVICES};

const CYCLE_CALLS: usize = 64;
const INSTANCES: usize = 4;
const FRAME_HEAD_BYTES: usize = 9;
const MESSAGE_HEAD_BYTES: usize = 5;
/// Calls leave this much of the window to the acknowledgements of pushes.
const WINDOW_RESERVE_BYTES: usize = 8 << 10;

pub(super) struct GrpcRequests {
    /// The messages that repeat.
    cycle: Vec<Vec<u8>>,
    header_block: Vec<u8>,
    last_stream: u32,
    window_bytes: usize,
    /// What has arrived of the response to each open call.
    responses: BTreeMap<u32, Vec<u8>>,
    pushed: Vec<u8>,
}

impl GrpcRequests {
    /// Connects as the Java SDK, whose calls of these types a node may all refuse.
    pub(super) fn connect(server: SocketAddr, client: usize) -> FloodConnection {
        let setup =
            json!({"clientVersion": "Nacos-Java-Client:v2.5.1", "labels": {"AppName": "flood"}});
        let setup = grpc::encode("ConnectionSetupRequest", &setup, None);
        let preface = [
            grpc::preface_with_open_windows(),
            grpc::head(PUSH_STREAM, "/BiRequestStream/requestBiStream"),
            frame(DATA, 0, PUSH_STREAM, &setup),
        ];
        let requests = Self {
            cycle: (client..client + CYCLE_CALLS).map(|step| call(client, step)).collect(),
            header_block: grpc::head(0, "/Request/request").split_off(FRAME_HEAD_BYTES),
            last_stream: PUSH_STREAM,
            window_bytes: grpc::WINDOW_DEFAULT as usize - setup.len(),
            responses: BTreeMap::new(),
            pushed: Vec::new(),
        };
        FloodConnection::open(server, &preface.concat(), requests)
    }

    fn on_pushed(&mut self, bytes: &[u8], output: &mut Vec<u8>) {
        self.pushed.extend_from_slice(bytes);
        while let Some(&[_, length @ ..]) = self.pushed.first_chunk::<MESSAGE_HEAD_BYTES>() {
            let end = MESSAGE_HEAD_BYTES + u32::from_be_bytes(length) as usize;
            let Some(message) = self.pushed.get(..end) else {
                return;
            };
            if let Some(response) = acknowledgement(&String::from_utf8_lossy(message)) {
                self.window_bytes = self.window_bytes.saturating_sub(response.len());
                output.extend(frame(DATA, 0, PUSH_STREAM, &response));
            }
            self.pushed.drain(..end);
        }
    }

    fn end_call(&mut self, stream: u32) -> Option<FloodResponse> {
        let message = self.responses.remove(&stream)?;
        let text = String::from_utf8_lossy(&message);
        Some(match text.contains(r#""resultCode":200"#) {
            true => Ok(()),
            false => Err(text.into_owned()),
        })
    }
}

/// Most calls are registrations. Reads go to a service and to the settings of the applications.
fn call(client: usize, step: usize) -> Vec<u8> {
    let (kind, body) = match step % 32 {
        0 => (
            "ConfigPublishRequest",
            json!({"dataId": format!("flood-{client}"), "group": config_store::GROUP, "content": step.to_string()}),
        ),
        16 => (
            "SubscribeServiceRequest",
            json!({"serviceName": OPEN_SERVICES[0], "subscribe": true, "clusters": ""}),
        ),
        2 | 10 | 18 | 26 => ("ServiceQueryRequest", json!({"serviceName": OPEN_SERVICES[0]})),
        5 | 13 | 21 | 29 => ("ConfigQueryRequest", config_store::name(catalog::SETTINGS)),
        other => {
            let service = format!("flood-{}", client + step % INSTANCES);
            let change = if other == 7 { "deregisterInstance" } else { "registerInstance" };
            // As many entries as a Dubbo provider has. They cost the node more than the flood.
            let metadata: BTreeMap<_, _> =
                (0..20).map(|key| (format!("key{key}"), step.to_string())).collect();
            let instance = json!({"ip": "127.4.0.1", "port": client + 1, "metadata": metadata});
            (
                "InstanceRequest",
                json!({"serviceName": service, "groupName": LOAD_GROUP, "type": change, "instance": instance}),
            )
        }
    };
    grpc::encode(kind, &body, None)
}

fn acknowledgement(request: &str) -> Option<Vec<u8>> {
    let kind =
        ["NotifySubscriber", "ClientDetection"].into_iter().find(|it| request.contains(it))?;
    let (id, _) = request.split_once(r#""requestId":""#)?.1.split_once('"')?;
    let response = json!({"requestId": id, "resultCode": 200});
    Some(grpc::encode(&format!("{kind}Response"), &response, None))
}

impl FloodProtocol for GrpcRequests {
    fn write_request(&mut self, output: &mut Vec<u8>) -> bool {
        let message = &self.cycle[self.last_stream as usize / 2 % CYCLE_CALLS];
        if self.window_bytes < message.len() + WINDOW_RESERVE_BYTES {
            return false;
        }
        self.window_bytes -= message.len();
        self.last_stream += 2;
        self.responses.insert(self.last_stream, Vec::new());
        output.extend(frame(HEADERS, END_HEADERS, self.last_stream, &self.header_block));
        output.extend(frame(DATA, END_STREAM, self.last_stream, message));
        true
    }

    fn read_frame(
        &mut self,
        input: &[u8],
        output: &mut Vec<u8>,
    ) -> Option<(usize, Option<FloodResponse>)> {
        let [l0, l1, l2, kind, flags, stream @ ..] = *input.first_chunk::<FRAME_HEAD_BYTES>()?;
        let stream = u32::from_be_bytes(stream);
        let end = FRAME_HEAD_BYTES + u32::from_be_bytes([0, l0, l1, l2]) as usize;
        let payload = input.get(FRAME_HEAD_BYTES..end)?;
        match kind {
            SETTINGS if flags & ACK == 0 => output.extend(frame(SETTINGS, ACK, 0, &[])),
            PING if flags & ACK == 0 => output.extend(frame(PING, ACK, 0, payload)),
            WINDOW_UPDATE if stream == 0 => {
                self.window_bytes +=
                    u32::from_be_bytes(payload.try_into().expect("an increment")) as usize;
            }
            DATA if stream == PUSH_STREAM => self.on_pushed(payload, output),
            DATA => {
                self.responses.get_mut(&stream).expect("an open call").extend_from_slice(payload)
            }
            HEADERS if flags & END_STREAM == 0 => {}
            HEADERS | RST_STREAM => return Some((end, self.end_call(stream))),
            _ => {}
        }
        Some((end, None))
    }
}
