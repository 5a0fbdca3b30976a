//! Typical messages and their parts, for tests.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{MalformedPeerFrame, PeerDecoder, PeerEncoder, PeerMessage, PeerPayload};
use crate::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, Incarnation, NodeId, RegisterId, mix,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};

const SESSION: Incarnation = Incarnation(0x9e37_79b9_7f4a_7c15);

pub(super) fn message(slot: u16, content: PeerPayload) -> PeerMessage {
    PeerMessage {
        incarnation: SESSION,
        table_version: TableVersion { generation: 0, number: 300 },
        epoch: Epoch(3),
        slot: Slot(slot),
        content,
    }
}

pub(super) fn service(number: u64) -> DataInfoId {
    DataInfoId::new(&format!("com.example.Service{number}"), "", "")
}

/// Returns a publisher of its own connection, with a random string of this length.
pub(super) fn publisher(number: u64, bytes: usize) -> Arc<Publisher> {
    let at = 1_800_000_000_000 + number * 1_003;
    let random = mix(number + 1);
    let id = format!("{:08x}-0000-4000-8000-{:012x}", random >> 32, random >> 16);
    let letter = |index| char::from(b'a' + (mix(random ^ index) % 26) as u8);
    let text: String = (0..bytes as u64).map(letter).collect();
    Arc::new(Publisher {
        register_id: RegisterId::new(&id),
        holder: Holder {
            node: NodeId(0x1234_5678_9abc_def0),
            incarnation: SESSION.0,
            connect_id: ConnectId { core: CoreId(1), slot: (random % 3_000) as u32, generation: 1 },
        },
        precedence: Precedence { version: 1, timestamp: at as i64 - 7, stamp: at << 16 },
        address: SocketAddr::from(([10, 0, 0, 7], 40_000 + (random % 9_999) as u16)).into(),
        registered: Registered(at),
        zone: "DEFAULT_ZONE".into(),
        app: "orders".into(),
        boxes: [&*text].into_iter().collect(),
    })
}

pub(super) fn encode_frame(encoder: &mut PeerEncoder, messages: &[PeerMessage]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for message in messages {
        encoder.encode(message, &mut bytes);
    }
    bytes
}

pub(super) fn decode_frame(
    decoder: &mut PeerDecoder,
    frame: &[u8],
) -> Result<Vec<PeerMessage>, MalformedPeerFrame> {
    let mut messages = Vec::new();
    decoder.decode(frame, |message| messages.push(message))?;
    Ok(messages)
}
