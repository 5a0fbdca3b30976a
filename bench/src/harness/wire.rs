//! Prepared Bolt requests and expected pushes, so that the load generator's inner loop neither
//! encodes nor decodes.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, RandomState};
use std::iter;
use std::sync::atomic::{AtomicU32, Ordering};

use rollcall_protocol::bolt::{Frame, Head, Kind, Protocol, Status};
use rollcall_protocol::model::names::{DataInfoId, RegisterId, Scope};
use rollcall_protocol::sofa::received_data::{self, Prefix};
use rollcall_protocol::sofa::{
    BaseRegister, Boxes, PublisherRegister, PushResult, ReceivedData, SubscriberRegister,
    publisher_register, result, subscriber_register,
};

/// The zone of all clients.
pub(crate) const ZONE: &str = "DEFAULT_ZONE";
pub(crate) const GROUP: &str = "SOFA";
const APP: &str = "bench";
/// The size of an IPv4 address and a port.
const ADDRESS_LEN: usize = 6;
/// The size of a UUID in binary form.
const UUID_LEN: usize = 16;
const TIMEOUT_MS: i32 = 1_000;
/// The offset of the request id in a version 1 frame.
const REQUEST_ID_AT: usize = 5;
/// Length of a canonical UUID, the form of all registration ids.
const REGISTER_ID_LEN: usize = 36;

/// The number in the name of the current namespace, or 0 for the default one.
static NAMESPACE: AtomicU32 = AtomicU32::new(0);

/// Returns a random number other than 0.
pub(crate) fn random_id() -> u32 {
    (RandomState::new().hash_one(0) as u32).max(1)
}

/// Gives all later registrations a new namespace. A running server remembers the ids and versions of earlier measurements.
pub(crate) fn enter_new_namespace() {
    NAMESPACE.store(random_id(), Ordering::Relaxed);
}

fn namespace() -> Option<String> {
    let number = NAMESPACE.load(Ordering::Relaxed);
    (number != 0).then(|| format!("bench-{number:08x}"))
}

/// Returns a registration id in UUID form that is unique for each `kind` and `number`.
pub(crate) fn register_id(kind: u16, number: usize) -> String {
    // Real ids are random, so scramble the prefix to avoid a sorted order.
    let scrambled = (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    format!("{scrambled:08x}-0000-4000-{kind:04x}-{number:012x}")
}

/// A publisher or subscriber registration.
#[derive(Clone, Debug)]
pub(crate) struct Registration {
    /// The service.
    pub(crate) data_id: String,
    /// The client's id for the registration.
    pub(crate) register_id: String,
    /// The registration's version, which the client increments on every change.
    pub(crate) version: i64,
}

impl Registration {
    fn base(&self) -> BaseRegister<'_> {
        BaseRegister {
            instance_id: namespace().map(Into::into),
            zone: Some(ZONE.into()),
            app_name: Some(APP.into()),
            data_id: Some(self.data_id.as_str().into()),
            group: Some(GROUP.into()),
            regist_id: Some(self.register_id.as_str().into()),
            version: Some(self.version),
            timestamp: Some(1_795_322_736_982 + self.version),
            ..BaseRegister::default()
        }
    }

    /// The minimum size of the registration's data: its names, its id as a binary UUID, the
    /// client's address and `text`.
    pub(crate) fn data_len(&self, text: &str) -> usize {
        let names = [self.data_id.as_str(), GROUP, ZONE, APP];
        names.map(str::len).iter().sum::<usize>() + UUID_LEN + ADDRESS_LEN + text.len()
    }

    /// Appends a frame that publishes `boxes`.
    pub(crate) fn publish(&self, request_id: u32, boxes: &Boxes, out: &mut Vec<u8>) {
        let message = PublisherRegister { base: self.base(), boxes: boxes.clone() };
        head(request_id, publisher_register::CLASS).write(out, |out| message.encode(out));
    }

    /// Appends a frame that subscribes with data center scope.
    pub(crate) fn subscribe(&self, request_id: u32, out: &mut Vec<u8>) {
        let message = SubscriberRegister {
            base: self.base(),
            scope: Scope::DataCenter,
            accept_encoding: None,
            accept_multi: false,
        };
        head(request_id, subscriber_register::CLASS).write(out, |out| message.encode(out));
    }
}

/// Appends a heartbeat.
pub(crate) fn heartbeat(request_id: u32, out: &mut Vec<u8>) {
    Head::heartbeat(Protocol::V1, request_id).write(out, |_| {});
}

pub(crate) fn head(request_id: u32, class: &str) -> Head<'_> {
    Head::request(Protocol::V1, request_id, TIMEOUT_MS, class)
}

/// Returns a value of length `bytes` (at least 16) that is unique for each change.
pub(crate) fn text(change: u64, bytes: usize) -> String {
    let mut text = format!("{change:016x}");
    text.extend(iter::repeat_n('x', bytes.saturating_sub(text.len())));
    text
}

/// Like [`text`], but filled with pseudo-random hexadecimal digits, which no encoding can shorten by
/// reference to another value.
pub(crate) fn random_text(change: u64, bytes: usize) -> String {
    let mut text = text(change, 0);
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    while text.len() < bytes {
        text += &format!("{:016x}", hasher.hash_one((change, text.len())));
    }
    text.truncate(bytes.max(16));
    text
}

/// Builds a stand-in for a version 1 push that is too large to decode. It has the request id but no
/// content.
pub(crate) fn oversized_push(frame: &[u8]) -> Frame<'_> {
    Frame {
        protocol: Protocol::V1,
        kind: Kind::Request { timeout_ms: TIMEOUT_MS },
        codec: rollcall_protocol::bolt::CODEC_HESSIAN,
        request_id: request_id_of(frame),
        class: received_data::CLASS.as_bytes(),
        header: &[],
        content: &[],
    }
}

/// The request id of a complete version 1 frame.
pub(crate) fn request_id_of(frame: &[u8]) -> u32 {
    let mut request_id = [0; 4];
    request_id.copy_from_slice(&frame[REQUEST_ID_AT..][..4]);
    u32::from_be_bytes(request_id)
}

/// Appends a prepared frame with the given request id.
pub(crate) fn append_as(out: &mut Vec<u8>, frame: &[u8], request_id: u32) {
    let at = out.len() + REQUEST_ID_AT;
    out.extend_from_slice(frame);
    out[at..][..4].copy_from_slice(&request_id.to_be_bytes());
}

/// Returns the standard acknowledgement of a push, to be sent with [`append_as`].
pub(crate) fn acknowledgement() -> Vec<u8> {
    let head = Head {
        protocol: Protocol::V1,
        kind: Kind::Response { status: Status::Success },
        codec: rollcall_protocol::bolt::CODEC_HESSIAN,
        request_id: 0,
        class: result::CLASS,
    };
    let message = PushResult { success: true, message: None };
    let mut out = Vec::new();
    head.write(&mut out, |out| message.encode(out));
    out
}

/// Encodes the content of a push of `boxes` to one subscriber.
pub(crate) fn push_content(
    data_id: &str,
    register_id: &str,
    version: i64,
    boxes: &Boxes,
) -> Vec<u8> {
    let mut content = push_prefix(data_id, register_id, version);
    content.extend(push_list(boxes));
    content
}

fn push_prefix(data_id: &str, register_id: &str, version: i64) -> Vec<u8> {
    let id = DataInfoId::new(data_id, &namespace().unwrap_or_default(), GROUP);
    let prefix = Prefix {
        data_info_id: &id,
        segment: "DefaultDataCenter",
        scope: Scope::DataCenter,
        version,
        local_zone: ZONE,
    };
    let mut out = Vec::new();
    let register_id = RegisterId::new(register_id);
    received_data::write_prefix(&mut out, &prefix, iter::once(&register_id));
    out
}

fn push_list(boxes: &Boxes) -> Vec<u8> {
    received_data::encode_body(iter::once((ZONE, iter::once(boxes))))
}

/// A template of a service's push to one subscriber, up to the list.
#[derive(Debug)]
pub(crate) struct PushTemplate {
    bytes: Vec<u8>,
    version_at: usize,
    register_id_at: usize,
}

/// The parts of a push, extracted without decoding it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PushParts<'a> {
    /// The datum version.
    pub(crate) version: i64,
    /// The encoded list.
    pub(crate) list: &'a [u8],
    register_id: &'a [u8],
}

impl PushTemplate {
    /// Builds the template with Rollcall's own encoder.
    pub(crate) fn new(data_id: &str) -> Self {
        let register_id = register_id(0xffff, 0);
        let version = 0x1122_3344_5566_7788;
        let bytes = push_prefix(data_id, &register_id, version);
        let offset_of = |needle: &[u8]| {
            let found = bytes.windows(needle.len()).position(|window| window == needle);
            found.expect("it was just written")
        };
        Self {
            version_at: offset_of(&version.to_be_bytes()),
            register_id_at: offset_of(register_id.as_bytes()),
            bytes,
        }
    }

    /// Splits a push into its parts. Returns `None` if it does not match the template.
    pub(crate) fn split<'a>(&self, content: &'a [u8]) -> Option<PushParts<'a>> {
        let (prefix, list) = content.split_at_checked(self.bytes.len())?;
        let version_end = self.version_at + 8;
        let id_end = self.register_id_at + REGISTER_ID_LEN;
        let is_same = |from: usize, to: usize| prefix[from..to] == self.bytes[from..to];
        let is_match = is_same(0, self.version_at)
            && is_same(version_end, self.register_id_at)
            && is_same(id_end, prefix.len());
        let version = prefix[self.version_at..version_end].try_into();
        is_match.then(|| PushParts {
            version: i64::from_be_bytes(version.expect("eight bytes")),
            register_id: &prefix[self.register_id_at..id_end],
            list,
        })
    }
}

impl PushParts<'_> {
    /// Whether the push is addressed to exactly this subscriber.
    pub(crate) fn is_for(&self, register_id: &str) -> bool {
        self.register_id == register_id.as_bytes()
    }
}

/// Returns the encoded length of a list in which each of `publishers` has published `boxes`.
pub(crate) fn list_len(boxes: &Boxes, publishers: usize) -> usize {
    let publishers = iter::repeat_n(boxes, publishers);
    received_data::body_len(iter::once((ZONE, publishers)))
}

/// The list that every subscriber of a service must receive.
#[derive(Debug)]
pub(crate) struct ExpectedList {
    template: PushTemplate,
    list: Vec<u8>,
    boxes: Boxes,
}

impl ExpectedList {
    /// Expects a list with a single publisher.
    pub(crate) fn new(data_id: &str, boxes: Boxes) -> Self {
        Self { template: PushTemplate::new(data_id), list: push_list(&boxes), boxes }
    }

    /// Returns the version of a push if it carries exactly this list for the subscriber.
    pub(crate) fn version_of(&self, content: &[u8], register_id: Option<&str>) -> Option<i64> {
        self.version_if_same_bytes(content, register_id)
            .or_else(|| self.version_if_same_meaning(content, register_id))
    }

    /// The fast path: compares bytes with the output of Rollcall's own encoder.
    fn version_if_same_bytes(&self, content: &[u8], register_id: Option<&str>) -> Option<i64> {
        let push = self.template.split(content)?;
        let is_same = push.list == self.list && register_id.is_none_or(|id| push.is_for(id));
        is_same.then_some(push.version)
    }

    fn version_if_same_meaning(&self, content: &[u8], register_id: Option<&str>) -> Option<i64> {
        let push = ReceivedData::decode(content).ok()?;
        let is_same = push.data.len() == 1
            && push.data[0] == (ZONE.to_owned(), self.boxes.clone())
            && register_id.is_none_or(|id| push.subscriber_regist_ids == [id]);
        push.version.filter(|_| is_same)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_of_the_expected_list_yields_its_version() {
        let boxes: Boxes = ["a"].into_iter().collect();
        let expected = ExpectedList::new("service", boxes.clone());
        let me = register_id(1, 7);

        let content = push_content("service", &me, 1 << 50, &boxes);

        assert_eq!(expected.version_of(&content, Some(&me)), Some(1 << 50));
        assert_eq!(expected.version_of(&content, None), Some(1 << 50));
    }

    #[test]
    fn a_push_of_another_list_or_for_another_subscriber_is_not_expected() {
        let expected = ExpectedList::new("service", ["a"].into_iter().collect());
        let (me, other) = (register_id(1, 7), register_id(1, 8));

        let wrong_list = push_content("service", &me, 1 << 50, &["b"].into_iter().collect());
        let wrong_subscriber =
            push_content("service", &other, 1 << 50, &["a"].into_iter().collect());

        assert_eq!(expected.version_of(&wrong_list, Some(&me)), None);
        assert_eq!(expected.version_of(&wrong_subscriber, Some(&me)), None);
    }

    #[test]
    fn a_text_has_its_length_and_names_its_change() {
        assert_eq!(text(1, 20), "0000000000000001xxxx");
        assert_ne!(text(1, 16), text(2, 16));
    }
}
