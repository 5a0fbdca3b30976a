//! Link frames: a fixed header, a checksum, and a body whose length is checked before memory is
//! allocated.
//!
//! ```text
//!  0  4  length of the body
//!  4  4  CRC-32 of everything else in the frame
//!  8  1  protocol version
//!  9  1  kind
//! 10  2  topic: selects the handler of a request or notice
//! 12  8  number: pairs a reply with its request
//! 20  …  body
//! ```
//! All numbers are little-endian.

/// The size of the frame header.
pub const HEADER_BYTES: usize = 20;
/// Shorter frames are padded to this length for their checksum. `crc32fast` reads short input byte by byte, which
/// takes longer than vector instructions take for the padded frame.
const PADDED_BYTES: usize = 192;

/// A frame, borrowed from the buffer it was received in, or about to be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkFrame<'a> {
    /// The negotiated protocol version, or the handshake format during the handshake.
    pub version: u8,
    /// The frame type.
    pub kind: LinkFrameKind,
    /// Selects the receiver's handler.
    pub topic: LinkTopic,
    /// Pairs a reply with its request. Each side numbers its own requests.
    pub number: u64,
    /// The payload.
    pub body: &'a [u8],
}

/// Selects the receiver's handler for a request or a notice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkTopic(pub u16);

/// The type of a link frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum LinkFrameKind {
    /// The dialer's identity and nonce.
    Hello = 1,
    /// The dialed node's nonce.
    Challenge = 2,
    /// The dialer's proof that it knows the secret.
    Proof = 3,
    /// The dialed node's identity and proof.
    Welcome = 4,
    /// The dialer confirms that it reached the expected node.
    Confirm = 5,
    /// One side refuses the link.
    Refusal = 6,
    /// A heartbeat.
    Heartbeat = 7,
    /// Continues the dialer's message stream on its newest link. `number` distinguishes that link
    /// from earlier ones.
    Stream = 8,
    /// A request that expects a reply.
    Request = 9,
    /// The reply to a request.
    Reply = 10,
    /// The receiver has no handler for the topic, or the handler has no reply.
    Unserved = 11,
    /// A message that expects no reply.
    Notice = 12,
}

impl LinkFrameKind {
    /// Returns the name used in error messages.
    fn name(self) -> &'static str {
        match self {
            Self::Hello => "hello",
            Self::Challenge => "challenge",
            Self::Proof => "proof",
            Self::Welcome => "welcome",
            Self::Confirm => "confirm",
            Self::Refusal => "refusal",
            Self::Heartbeat => "alive",
            Self::Stream => "stream",
            Self::Request => "request",
            Self::Reply => "reply",
            Self::Unserved => "unserved",
            Self::Notice => "notice",
        }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        let kinds = [
            Self::Hello,
            Self::Challenge,
            Self::Proof,
            Self::Welcome,
            Self::Confirm,
            Self::Refusal,
            Self::Heartbeat,
            Self::Stream,
            Self::Request,
            Self::Reply,
            Self::Unserved,
            Self::Notice,
        ];
        kinds.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Why received bytes are not a valid frame. The connection is unusable afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkFrameError {
    /// The body exceeds the limit.
    #[error("frame of {bytes} bytes: limit is {max}")]
    TooLong {
        /// The body length in the header.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// The checksum does not match.
    #[error("frame checksum mismatch")]
    Checksum,
    /// The frame type is unknown.
    #[error("unknown frame type {0}")]
    UnknownKind(u8),
    /// The frame type is not valid at this point.
    #[error("unexpected {} frame", .0.name())]
    Unexpected(LinkFrameKind),
    /// The body is malformed for its frame type.
    #[error("malformed {} frame", .0.name())]
    Body(LinkFrameKind),
}

impl LinkFrame<'_> {
    /// Creates a frame without a topic, number or body.
    pub fn bare(version: u8, kind: LinkFrameKind) -> Self {
        Self { version, kind, topic: LinkTopic::default(), number: 0, body: &[] }
    }

    /// Appends the encoded frame.
    ///
    /// # Panics
    /// If the body is longer than 4 GiB. Senders check the limit first.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let begin = out.len();
        out.extend_from_slice(&[0; HEADER_BYTES]);
        out.extend_from_slice(self.body);
        self.seal(&mut out[begin..]);
    }

    /// Writes the header for a body that is already in `bytes`, after [`HEADER_BYTES`] of reserved
    /// space. `self.body` is ignored.
    ///
    /// # Panics
    /// As [`Self::encode`] does.
    pub fn seal(&self, bytes: &mut [u8]) {
        let (header, body) = bytes
            .split_first_chunk_mut::<HEADER_BYTES>()
            .expect("the caller reserved space for the header");
        let length = u32::try_from(body.len()).expect("a frame is shorter than 4 GiB");
        header[..4].copy_from_slice(&length.to_le_bytes());
        header[8] = self.version;
        header[9] = self.kind as u8;
        header[10..12].copy_from_slice(&self.topic.0.to_le_bytes());
        header[12..].copy_from_slice(&self.number.to_le_bytes());
        let checksum = checksum(header, body);
        header[4..8].copy_from_slice(&checksum.to_le_bytes());
    }
}

/// Decodes the first frame of `bytes`, and returns it with its length. Returns `None` while the
/// frame is incomplete.
pub fn decode(
    bytes: &[u8],
    body_max: usize,
) -> Result<Option<(LinkFrame<'_>, usize)>, LinkFrameError> {
    let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let [l0, l1, l2, l3, c0, c1, c2, c3, version, kind, t0, t1, number @ ..] = *header;
    let length = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    if length > body_max {
        return Err(LinkFrameError::TooLong { bytes: length, max: body_max });
    }
    let Some(body) = rest.get(..length) else {
        return Ok(None);
    };
    if checksum(header, body) != u32::from_le_bytes([c0, c1, c2, c3]) {
        return Err(LinkFrameError::Checksum);
    }
    let frame = LinkFrame {
        version,
        kind: LinkFrameKind::from_byte(kind).ok_or(LinkFrameError::UnknownKind(kind))?,
        topic: LinkTopic(u16::from_le_bytes([t0, t1])),
        number: u64::from_le_bytes(number),
        body,
    };
    Ok(Some((frame, HEADER_BYTES + length)))
}

fn checksum(header: &[u8; HEADER_BYTES], body: &[u8]) -> u32 {
    if let Some(start) = PADDED_BYTES.checked_sub(HEADER_BYTES - 4 + body.len()) {
        // Leading zeros leave a register of zero unchanged. The standard register of all ones is equivalent to
        // inverting the first four bytes.
        let mut padded = [0; PADDED_BYTES];
        padded[start..start + 4].copy_from_slice(&[!header[0], !header[1], !header[2], !header[3]]);
        padded[start + 4..start + 16].copy_from_slice(&header[8..]);
        padded[start + 16..].copy_from_slice(body);
        let mut hasher = crc32fast::Hasher::new_with_initial(u32::MAX);
        hasher.update(&padded);
        return hasher.finalize();
    }
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header[..4]);
    hasher.update(&header[8..]);
    hasher.update(body);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits;

    const MAX: usize = limits::LINK_FRAME_BYTES_MAX;

    #[test]
    fn the_checksum_is_the_standard_crc_at_every_length() {
        let body: Vec<u8> = (0..=u8::MAX).rev().collect();
        for length in 0..body.len() {
            let mut bytes = Vec::new();
            LinkFrame { body: &body[..length], ..request() }.encode(&mut bytes);

            let expected = crc32fast::hash(&[&bytes[..4], &bytes[8..]].concat());
            assert_eq!(bytes[4..8], expected.to_le_bytes(), "{length}");
        }
    }

    fn request() -> LinkFrame<'static> {
        LinkFrame {
            version: 1,
            kind: LinkFrameKind::Request,
            topic: LinkTopic(0x0203),
            number: 0x0a0b_0c0d_0e0f_1011,
            body: b"who is there",
        }
    }

    fn bytes(frame: LinkFrame<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        frame.encode(&mut out);
        out
    }

    #[test]
    fn round_trip() {
        let mut bytes = bytes(request());
        let length = bytes.len();
        LinkFrame::bare(1, LinkFrameKind::Heartbeat).encode(&mut bytes);

        assert_eq!(decode(&bytes, MAX), Ok(Some((request(), length))));
        let second = decode(&bytes[length..], MAX);
        assert_eq!(second, Ok(Some((LinkFrame::bare(1, LinkFrameKind::Heartbeat), HEADER_BYTES))));
    }

    #[test]
    fn golden_bytes() {
        let bytes = bytes(request());

        assert_eq!(bytes[..4], [12, 0, 0, 0]);
        assert_eq!(bytes[4..8], 0xc566_e2bf_u32.to_le_bytes());
        assert_eq!(bytes[8..12], [1, 9, 3, 2]);
        assert_eq!(bytes[12..20], [0x11, 0x10, 15, 14, 13, 12, 11, 10]);
        assert_eq!(&bytes[20..], b"who is there");
    }

    #[test]
    fn every_truncation_waits_for_more() {
        let bytes = bytes(request());

        for length in 0..bytes.len() {
            assert_eq!(decode(&bytes[..length], MAX), Ok(None), "{length} bytes");
        }
    }

    #[test]
    fn every_flipped_bit_is_an_error_or_waits_for_a_body_that_is_longer() {
        let bytes = bytes(request());

        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let decoded = decode(&flipped, MAX);
            let is_length = bit < 32;
            assert!(decoded.is_err() || is_length && decoded == Ok(None), "bit {bit}: {decoded:?}");
        }
    }

    #[test]
    fn the_length_is_checked_before_the_body_arrives() {
        let mut header = bytes(request())[..HEADER_BYTES].to_vec();
        header[..4].copy_from_slice(&u32::MAX.to_le_bytes());

        let refused = decode(&header, MAX).expect_err("too long");

        let message = format!("frame of 4294967295 bytes: limit is {MAX}");
        assert_eq!(refused.to_string(), message);
    }

    #[test]
    fn an_unknown_kind_is_an_error() {
        let mut bytes = bytes(LinkFrame::bare(1, LinkFrameKind::Heartbeat));
        bytes[9] = 200;
        let header = bytes.first_chunk().expect("a head");
        let sum = checksum(header, &[]);
        bytes[4..8].copy_from_slice(&sum.to_le_bytes());

        assert_eq!(decode(&bytes, MAX), Err(LinkFrameError::UnknownKind(200)));
    }
}
