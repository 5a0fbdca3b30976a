//! General Bolt requests and their responses, and the queue in which requests wait for a connection.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::limits;
use rollcall_protocol::bolt::{CODEC_HESSIAN, Frame, Head, Kind, Protocol};

/// The part of a frame that is not reserved for its header and class name.
const BODY_BYTES_MAX: usize = limits::FRAME_BYTES_MAX - 2 * limits::CLASS_NAME_BYTES_MAX;

/// Whether a request gets a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The server responds.
    Acknowledged,
    /// The server sends nothing back, not even an error.
    Oneway,
}

impl Delivery {
    /// The header of a request with Hessian content.
    pub(super) fn head(self, request_id: u32, timeout: Duration, class: &str) -> Head<'_> {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let head = Head::request(Protocol::V1, request_id, timeout_ms, class);
        match self {
            Self::Acknowledged => head,
            Self::Oneway => Head { kind: Kind::OneWay { timeout_ms: -1 }, ..head },
        }
    }
}

/// A Bolt request of any class, with a body that the caller has serialized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    class: String,
    body: Vec<u8>,
    codec: u8,
    key: Option<String>,
}

impl Request {
    /// Creates a request. The class name selects the server's handler.
    pub fn new(class: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self { class: class.into(), body: body.into(), codec: CODEC_HESSIAN, key: None }
    }

    /// Sets the Bolt codec of the body. The default is 1, Hessian.
    #[must_use]
    pub fn codec(mut self, codec: u8) -> Self {
        self.codec = codec;
        self
    }

    /// Sets the key that consistent hashing uses to choose a connection. The default is the class name.
    #[must_use]
    pub fn hash_key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Returns the class name.
    pub fn class(&self) -> &str {
        &self.class
    }

    pub(super) fn key(&self) -> &str {
        self.key.as_deref().unwrap_or(&self.class)
    }
}

/// The successful response to a [`Request`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Response {
    /// The class name of the body; empty if the handler returned nothing.
    pub class: String,
    /// The Bolt codec of the body.
    pub codec: u8,
    /// The serialized result.
    pub body: Vec<u8>,
}

impl Response {
    pub(super) fn of(frame: &Frame<'_>) -> Self {
        Self {
            class: String::from_utf8_lossy(frame.class).into_owned(),
            codec: frame.codec,
            body: frame.content.to_vec(),
        }
    }
}

/// Why a request was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestRefusal {
    /// The class name is empty or too long.
    #[error("class name of {0} bytes: must be 1 to {max}", max = limits::CLASS_NAME_BYTES_MAX)]
    ClassLength(usize),
    /// The body does not fit in a frame.
    #[error("request body of {0} bytes: limit is {max}", max = BODY_BYTES_MAX)]
    BodyTooLarge(usize),
    /// Too many requests are waiting.
    #[error("too many requests wait for a connection: limit is {max} bytes", max = limits::CLIENT_QUEUED_BYTES_MAX)]
    QueueFull,
}

/// A request that waits for its connection.
#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) request: Request,
    pub(super) delivery: Delivery,
    pub(super) timeout: Duration,
}

impl QueuedRequest {
    pub(super) fn write(&self, request_id: u32, out: &mut Vec<u8>) {
        let Request { class, body, codec, .. } = &self.request;
        let head = Head { codec: *codec, ..self.delivery.head(request_id, self.timeout, class) };
        head.write(out, |out| out.extend_from_slice(body));
    }

    /// The memory that the request and its call take, roughly.
    fn bytes(&self) -> usize {
        512 + self.request.class.len() + self.request.key().len() + self.request.body.len()
    }
}

/// The waiting requests of each connection of a pool, in the order of their keys.
#[derive(Debug)]
pub(super) struct RequestQueues<K> {
    by_member: Vec<BTreeMap<K, QueuedRequest>>,
    bytes: usize,
}

impl<K: Ord> RequestQueues<K> {
    pub(super) fn new(members: usize) -> Self {
        let by_member = (0..members).map(|_| BTreeMap::new()).collect();
        Self { by_member, bytes: 0 }
    }

    /// Checks that a request is valid and that there is room for it.
    pub(super) fn admit(&self, queued: &QueuedRequest) -> Result<(), RequestRefusal> {
        let Request { class, body, .. } = &queued.request;
        if !(1..=limits::CLASS_NAME_BYTES_MAX).contains(&class.len()) {
            Err(RequestRefusal::ClassLength(class.len()))
        } else if body.len() > BODY_BYTES_MAX {
            Err(RequestRefusal::BodyTooLarge(body.len()))
        } else if self.bytes + queued.bytes() > limits::CLIENT_QUEUED_BYTES_MAX {
            Err(RequestRefusal::QueueFull)
        } else {
            Ok(())
        }
    }

    /// Adds a request that was admitted.
    pub(super) fn insert(&mut self, member: usize, key: K, queued: QueuedRequest) {
        self.bytes += queued.bytes();
        self.by_member[member].insert(key, queued);
    }

    pub(super) fn pop(&mut self, member: usize) -> Option<(K, QueuedRequest)> {
        let (key, queued) = self.by_member[member].pop_first()?;
        self.bytes -= queued.bytes();
        Some((key, queued))
    }

    /// Removes a request, and returns the member for which it waited.
    pub(super) fn remove(&mut self, key: &K) -> Option<usize> {
        let mut queues = self.by_member.iter_mut().enumerate();
        let (member, queued) = queues.find_map(|(member, it)| Some((member, it.remove(key)?)))?;
        self.bytes -= queued.bytes();
        Some(member)
    }

    pub(super) fn has_requests(&self, member: usize) -> bool {
        !self.by_member[member].is_empty()
    }
}
