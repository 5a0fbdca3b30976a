//! Identifiers of services, registrations, nodes, cores and connections.

use std::borrow::Cow;
use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

mod address;
pub mod brief;
mod client_class;
mod interner;
mod owner;
mod uuid;

pub use address::CompactAddress;
pub use client_class::ClientClass;
pub use interner::Interner;
pub use owner::{OwnerTag, RegistrationOwner};
pub use uuid::Uuid;

/// The instance id of a client that does not set one.
pub const DEFAULT_INSTANCE_ID: &str = "DEFAULT_INSTANCE_ID";
/// The zone of a publisher or subscriber that does not set one.
pub const DEFAULT_ZONE: &str = "DEFAULT_ZONE";
/// The group of a registration that does not set one.
pub const DEFAULT_GROUP: &str = "DEFAULT_GROUP";
/// The data center name in SOFARegistry 5.4.2's pushes and in `availableSegments`. Clients compare
/// the two.
pub const DEFAULT_DATA_CENTER: &str = "DefaultDataCenter";

/// A shared immutable string, such as a zone, an application or a client version.
pub type Name = arcstr::ArcStr;

/// The identifier of a service: data id, instance id (tenant) and group.
///
/// The parts are never parsed from a joined string, because a data id may itself contain the
/// separator `#@#`.
#[derive(Clone, Debug)]
pub struct DataInfoId(Arc<DataInfoIdParts>);

/// The key for `table_hash`, random for each process.
static TABLE_KEY: LazyLock<ahash::RandomState> = LazyLock::new(|| {
    let random = |number: usize| std::hash::RandomState::new().hash_one(number);
    let [one, two, three, four] = std::array::from_fn(random);
    ahash::RandomState::with_seeds(one, two, three, four)
});

/// The three parts, concatenated so that they need one allocation and one comparison. A default
/// instance id or group is omitted, since most ids have them.
#[derive(Debug, PartialEq, Eq)]
struct DataInfoIdParts {
    ring_hash: u64,
    /// The hash for hash tables. `ring_hash` is unsuitable: its algorithm is public, so a client
    /// could choose a thousand names that collide.
    table_hash: u64,
    data_id_len: u32,
    instance_id_len: u32,
    text: Box<str>,
}

/// The serialized form, used for operators' stored values and for the stored writes of leases.
#[derive(Serialize, Deserialize)]
struct StoredParts<'a> {
    ring_hash: u64,
    #[serde(borrow)]
    data_id: Cow<'a, str>,
    #[serde(borrow)]
    instance_id: Cow<'a, str>,
    #[serde(borrow)]
    group: Cow<'a, str>,
}

impl<'de> Deserialize<'de> for DataInfoId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = StoredParts::deserialize(deserializer)?;
        Ok(Self::new(&stored.data_id, &stored.instance_id, &stored.group))
    }
}

impl Serialize for DataInfoId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let [data_id, instance_id, group] = self.parts().map(Cow::Borrowed);
        let stored = StoredParts { ring_hash: self.ring_hash(), data_id, instance_id, group };
        stored.serialize(serializer)
    }
}

impl DataInfoId {
    /// Creates an id. A blank instance id or group becomes the default, as in SOFARegistry.
    ///
    /// # Panics
    /// If a part is longer than 4 GiB.
    pub fn new(data_id: &str, instance_id: &str, group: &str) -> Self {
        let instance_id = or_default(instance_id, DEFAULT_INSTANCE_ID);
        let group = or_default(group, DEFAULT_GROUP);
        let len = |part: &str| u32::try_from(part.len()).expect("a name is shorter than 4 GiB");
        let own_instance_id = omit_default(instance_id, DEFAULT_INSTANCE_ID);
        let own_group = omit_default(group, DEFAULT_GROUP);
        Self(Arc::new(DataInfoIdParts {
            ring_hash: ring_hash(data_id, instance_id, group),
            table_hash: TABLE_KEY.hash_one([data_id, instance_id, group]),
            data_id_len: len(data_id),
            instance_id_len: len(own_instance_id),
            text: [data_id, own_instance_id, own_group].concat().into(),
        }))
    }

    /// Returns the data id, as the application set it.
    #[inline]
    pub fn data_id(&self) -> &str {
        &self.0.text[..self.0.data_id_len as usize]
    }

    /// Returns the instance id (tenant).
    #[inline]
    pub fn instance_id(&self) -> &str {
        let rest = &self.0.text[self.0.data_id_len as usize..];
        match &rest[..self.0.instance_id_len as usize] {
            "" => DEFAULT_INSTANCE_ID,
            own => own,
        }
    }

    /// Returns the group.
    #[inline]
    pub fn group(&self) -> &str {
        match &self.0.text[(self.0.data_id_len + self.0.instance_id_len) as usize..] {
            "" => DEFAULT_GROUP,
            own => own,
        }
    }

    /// Returns the total length of the three parts in bytes.
    #[expect(clippy::len_without_is_empty, reason = "an id is never empty: it has a group")]
    pub fn len(&self) -> usize {
        let (written, own_instance_id) = (self.0.text.len(), self.0.instance_id_len as usize);
        let own_group = written - self.0.data_id_len as usize - own_instance_id;
        let left_out = |own: usize, default: &str| if own == 0 { default.len() } else { 0 };
        written
            + left_out(own_instance_id, DEFAULT_INSTANCE_ID)
            + left_out(own_group, DEFAULT_GROUP)
    }

    /// Returns the concatenated parts without a default instance id or group, and the lengths of
    /// the first two.
    #[inline]
    pub fn packed(&self) -> (&[u8], [u32; 2]) {
        let lengths = [self.0.data_id_len, self.0.instance_id_len];
        (self.0.text.as_bytes(), lengths)
    }

    /// Returns the position on the hash ring, which is the same on every node and in every version.
    pub fn ring_hash(&self) -> u64 {
        self.0.ring_hash
    }

    /// Returns the reference count. It is 1 if only the caller holds the id.
    pub fn owners(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    /// Returns whether both ids share one allocation.
    pub fn is_same_copy(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn parts(&self) -> [&str; 3] {
        [self.data_id(), self.instance_id(), self.group()]
    }
}

impl PartialEq for DataInfoId {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.is_same_copy(other) || self.0 == other.0
    }
}

impl Eq for DataInfoId {}

impl Hash for DataInfoId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.table_hash.hash(state);
    }
}

impl PartialOrd for DataInfoId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DataInfoId {
    #[inline]
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        if self.is_same_copy(other) {
            return std::cmp::Ordering::Equal;
        }
        let by_hash = self.0.ring_hash.cmp(&other.0.ring_hash);
        by_hash.then_with(|| self.parts().cmp(&other.parts()))
    }
}

impl fmt::Display for DataInfoId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#@#{}#@#{}", self.data_id(), self.instance_id(), self.group())
    }
}

/// Returns whether the text is empty or only whitespace.
#[inline]
pub fn is_blank(text: &str) -> bool {
    text.chars().all(char::is_whitespace)
}

/// Returns the text, or the default if the text is blank.
#[inline]
pub fn or_default<'a>(text: &'a str, default: &'a str) -> &'a str {
    if is_blank(text) { default } else { text }
}

/// Returns the text, or an empty string if the text equals the default.
fn omit_default<'a>(text: &'a str, default: &str) -> &'a str {
    if text == default { "" } else { text }
}

fn ring_hash(data_id: &str, instance_id: &str, group: &str) -> u64 {
    hash_parts([data_id, instance_id, group].map(str::as_bytes))
}

/// FNV-1a over the parts, each followed by a byte that UTF-8 never contains, and then a final mix.
///
/// This must never change, because nodes of different builds must agree on it. FNV alone leaves the
/// high bits of short keys similar.
#[inline]
pub fn hash_parts<const N: usize>(parts: [&[u8]; N]) -> u64 {
    let bytes = parts.iter().flat_map(|part| part.iter().copied().chain([0xff]));
    let fnv = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    mix(fnv)
}

/// The SplitMix64 finalizer: every input bit affects every output bit.
pub fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// The inverse of [`mix`].
pub fn unmix(mixed: u64) -> u64 {
    let value = mixed ^ (mixed >> 31) ^ (mixed >> 62);
    let value = value.wrapping_mul(0x3196_42b2_d24d_8ec3);
    let value = value ^ (value >> 27) ^ (value >> 54);
    let value = value.wrapping_mul(0x96de_1b17_3f11_9089);
    value ^ (value >> 30) ^ (value >> 60)
}

/// The id that a client gives one registration for the lifetime of its process.
///
/// All known clients send a canonical UUID, which is stored in 16 bytes without allocation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RegisterId {
    /// A lower-case hyphenated UUID.
    Uuid(Uuid),
    /// Any other text.
    Text(Arc<str>),
}

impl RegisterId {
    /// Creates an id from its text.
    pub fn new(text: &str) -> Self {
        match Uuid::parse(text.as_bytes()) {
            Some(uuid) => Self::Uuid(uuid),
            None => Self::Text(text.into()),
        }
    }

    /// Returns a pseudonym for clients that must not learn the id. It cannot be used to remove the
    /// registration.
    #[must_use]
    pub fn alias(&self) -> Self {
        Self::Text(format!("{:016x}", self.digest()).into())
    }

    /// Returns whether the id is a UUID, as all known clients send.
    pub fn is_uuid(&self) -> bool {
        matches!(self, Self::Uuid(_))
    }

    /// Returns a sort prefix: ids with different prefixes are ordered as their prefixes are.
    pub fn sort_prefix(&self) -> u64 {
        match self {
            Self::Uuid(uuid) => uuid.sort_prefix(),
            Self::Text(_) => u64::MAX,
        }
    }

    /// Returns a hash that is the same on all nodes.
    pub fn digest(&self) -> u64 {
        let word = |chunk: &[u8]| {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            u64::from_le_bytes(word)
        };
        match self {
            Self::Uuid(uuid) => uuid.digest(),
            Self::Text(text) => {
                let words = text.as_bytes().chunks(8).map(word);
                words.fold(text.len() as u64, |sum, word| mix(sum ^ word))
            }
        }
    }

    /// Returns the heap memory of the id's text.
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Uuid(_) => 0,
            Self::Text(text) => text.len(),
        }
    }

    /// Calls `with` with the id's text, without allocating.
    pub fn with_text<R>(&self, with: impl FnOnce(&str) -> R) -> R {
        match self {
            Self::Uuid(uuid) => {
                let text = uuid.text();
                with(std::str::from_utf8(&text).expect("hexadecimal digits and hyphens are ASCII"))
            }
            Self::Text(text) => with(text),
        }
    }
}

impl fmt::Display for RegisterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_text(|text| f.write_str(text))
    }
}

impl fmt::Debug for RegisterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A data core of this node, numbered from 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CoreId(pub u16);

impl CoreId {
    /// Returns the index into a table with one entry per core.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// The id of a cluster node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct NodeId(pub u64);

/// One run of a process: a random number chosen at startup, and again when the node finds that the
/// cluster declared it down.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Incarnation(pub u64);

/// The address of one core of one node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct NodeCore {
    /// The node.
    pub node: NodeId,
    /// The core on that node.
    pub core: CoreId,
}

/// The id of a connection. It is unique within a process, because a slot is reused only with the
/// next generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConnectId {
    /// The core that owns the socket.
    pub core: CoreId,
    /// The index in that core's connection table.
    pub slot: u32,
    /// How often the slot was used before.
    pub generation: u32,
}

impl ConnectId {
    /// The first slot of virtual connections: those of other protocols, which do not use the core's
    /// own network ring.
    pub const FIRST_VIRTUAL_SLOT: u32 = 1 << 31;

    /// The bit in the generation of a virtual connection that marks a gRPC client.
    pub const GRPC_GENERATION_BIT: u32 = 1 << 31;

    /// The bit in the generation of a gRPC connection that marks [`ClientClass::SlowGrpc`].
    pub const SLOW_GENERATION_BIT: u32 = 1 << 30;

    /// The class of this connection's client. The id carries it to every node that has its publishers.
    pub fn client_class(self) -> ClientClass {
        if !self.is_grpc() {
            ClientClass::Other
        } else if self.generation & Self::SLOW_GENERATION_BIT == 0 {
            ClientClass::Grpc
        } else {
            ClientClass::SlowGrpc
        }
    }

    /// Returns whether this is the connection of a gRPC client.
    pub fn is_grpc(self) -> bool {
        self.is_virtual() && self.generation & Self::GRPC_GENERATION_BIT != 0
    }

    /// Returns whether this is a virtual connection.
    pub fn is_virtual(self) -> bool {
        self.slot >= Self::FIRST_VIRTUAL_SLOT
    }
}

impl fmt::Display for ConnectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.core.0, self.slot, self.generation)
    }
}

/// Which publishers a subscriber sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Scope {
    /// Publishers in the subscriber's zone.
    Zone,
    /// Publishers in all zones of the local data center.
    DataCenter,
    /// Publishers in all data centers.
    Global,
}

impl Scope {
    /// Parses the protocol's name of a scope. A missing or unknown name means `Zone`, as in SOFARegistry 5.4.2.
    pub fn from_wire(text: Option<&str>) -> Self {
        match text {
            Some("dataCenter") => Self::DataCenter,
            Some("global") => Self::Global,
            _ => Self::Zone,
        }
    }

    /// Returns the protocol's name of the scope: `zone`, `dataCenter` or `global`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Zone => "zone",
            Self::DataCenter => "dataCenter",
            Self::Global => "global",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serialized_id_keeps_the_order_of_its_fields_and_spells_out_the_defaults() {
        let id = DataInfoId::new("a\"é", "", "");
        let parts =
            r#""data_id":"a\"é","instance_id":"DEFAULT_INSTANCE_ID","group":"DEFAULT_GROUP""#;
        let stored = format!(r#"{{"ring_hash":{},{parts}}}"#, id.ring_hash());

        assert_eq!(serde_json::to_string(&id).expect("plain data"), stored);
        assert_eq!(serde_json::from_str::<DataInfoId>(&stored).expect("an id"), id);
        // A reader cannot lend its text.
        assert_eq!(serde_json::from_reader::<_, DataInfoId>(stored.as_bytes()).expect("an id"), id);
    }

    #[test]
    fn a_canonical_uuid_needs_no_allocation_and_keeps_its_text() {
        let text = "6ed653d2-e57c-4947-a14d-f8d1319bf4d4";

        let id = RegisterId::new(text);

        assert!(matches!(id, RegisterId::Uuid(_)));
        assert_eq!(id.to_string(), text);
    }

    #[test]
    fn an_upper_case_uuid_stays_the_text_it_is() {
        let text = "6ED653D2-E57C-4947-A14D-F8D1319BF4D4";

        assert_eq!(RegisterId::new(text).to_string(), text);
    }

    #[test]
    fn ring_hash_collisions_do_not_collide_in_hash_maps() {
        let table = crate::support::tables::Seed(1).hasher();
        let [one, other] =
            ["B2R2RLPw2pr2y", "GEQK9HQZj29pg"].map(|chosen| DataInfoId::new(chosen, "", ""));

        assert_eq!(one.ring_hash(), other.ring_hash());
        assert_ne!(table.hash_one(&one), table.hash_one(&other));
    }

    #[test]
    fn parts_that_join_to_the_same_text_are_different_ids() {
        let joined = DataInfoId::new("a#@#b", "c", "d");
        let split = DataInfoId::new("a", "b#@#c", "d");

        assert_ne!(joined, split);
        assert_ne!(joined.ring_hash(), split.ring_hash());
    }

    #[test]
    fn mix_is_as_specified() {
        assert_eq!(mix(0x1), 0x5692_161d_100b_05e5);
        assert_eq!(mix(0x9e37_79b9_7f4a_7c15), 0xe220_a839_7b1d_cdaf);
        assert_eq!(mix(0xffff_ffff_ffff_ffff), 0xb4d0_55fc_f2cb_bd7b);
        assert_eq!(unmix(0x5692_161d_100b_05e5), 1);
    }
}
