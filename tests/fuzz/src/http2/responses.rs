//! Reads the server's output as a strict client would, and asserts that it is valid HTTP/2.

use std::collections::BTreeMap;

use rollcall_protocol::grpc::hpack::HpackDecoder;

use super::super::hpack::{self, Field};
use super::{
    DATA, END_HEADERS, END_STREAM, GO_AWAY, HEADERS, PAYLOAD_BYTES_MAX, PING, RESET, SETTINGS,
    WINDOW_UPDATE,
};

/// What the server has sent on one stream.
#[derive(Debug, Default)]
pub(super) struct Response {
    /// The headers and the trailers.
    fields: Vec<Field>,
    pub(super) data: Vec<u8>,
    pub(super) has_ended: bool,
    pub(super) is_reset: bool,
}

impl Response {
    pub(super) fn field(&self, name: &str) -> Option<&[u8]> {
        let field = self.fields.iter().find(|it| it.name == name.as_bytes());
        field.map(|it| &it.value[..])
    }
}

#[derive(Default)]
pub(super) struct Responses {
    pub(super) streams: BTreeMap<u32, Response>,
    /// The number of pings and settings that the server has acknowledged.
    pub(super) acknowledgements: usize,
    /// Whether the next header block must start with a table size update.
    pub(super) expects_size_update: bool,
    decoder: HpackDecoder<Field>,
    has_settings: bool,
    has_gone_away: bool,
}

impl Responses {
    /// Reads whole frames. `on_data` gets the stream and the length of each DATA frame.
    pub(super) fn read(&mut self, mut bytes: &[u8], mut on_data: impl FnMut(u32, usize)) {
        while let Some((&[l0, l1, l2, kind, flags, id @ ..], rest)) = bytes.split_first_chunk::<9>()
        {
            let id = u32::from_be_bytes(id);
            let (payload, rest) = rest.split_at(u32::from_be_bytes([0, l0, l1, l2]) as usize);
            bytes = rest;
            assert!(payload.len() <= PAYLOAD_BYTES_MAX);
            assert!(self.has_settings || kind == SETTINGS && flags == 0);
            assert!(!self.has_gone_away, "a frame after GOAWAY");
            match (kind, id) {
                (SETTINGS, 0) if flags == 0 => self.has_settings = true,
                (SETTINGS | PING, 0) => self.acknowledgements += 1,
                (GO_AWAY, 0) => self.has_gone_away = true,
                (WINDOW_UPDATE, _) => assert!(payload.len() == 4 && payload != [0; 4]),
                _ => self.on_stream_frame(kind, flags, id, payload),
            }
            if kind == DATA {
                on_data(id, payload.len());
            }
        }
        assert!(bytes.is_empty(), "an incomplete frame");
    }

    fn on_stream_frame(&mut self, kind: u8, flags: u8, id: u32, payload: &[u8]) {
        assert_eq!(id % 2, 1, "a frame on a stream that no client opens");
        let response = self.streams.entry(id).or_default();
        assert!(!response.is_reset, "a frame after RST_STREAM");
        if kind == RESET {
            assert_eq!(payload.len(), 4);
            response.is_reset = true;
            return;
        }
        assert!(!response.has_ended, "a frame after END_STREAM");
        response.has_ended = flags & END_STREAM != 0;
        let has_started = !response.fields.is_empty();
        if kind == DATA {
            assert!(has_started, "data before the headers");
            return response.data.extend_from_slice(payload);
        }
        assert!(kind == HEADERS && flags & END_HEADERS != 0);
        assert!(!std::mem::take(&mut self.expects_size_update) || payload[0] == 0x20);
        let fields = hpack::decode(&mut self.decoder, payload).expect("a valid header block");
        assert_eq!(fields[0].name == b":status", !has_started);
        assert!(!has_started || response.has_ended, "trailers without END_STREAM");
        response.fields.extend(fields);
    }
}
