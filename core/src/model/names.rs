//! The words of the registry as types: what a service is called, who registered it, on which connection.

use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

mod address;
pub(crate) mod brief;
mod interner;
mod uuid;

pub use address::Address;
pub use interner::Interner;
pub use uuid::Uuid;

/// Instance id of a client that names none.
pub const DEFAULT_INSTANCE_ID: &str = "DEFAULT_INSTANCE_ID";
/// Zone of a publisher or subscriber that names none.
pub const DEFAULT_ZONE: &str = "DEFAULT_ZONE";
/// Group of a registration that names none.
pub const DEFAULT_GROUP: &str = "DEFAULT_GROUP";
/// The one data center of 5.4.2's pushes and of `availableSegments`; clients compare the two.
pub const DEFAULT_DATA_CENTER: &str = "DefaultDataCenter";

/// A shared piece of text: zone, application, client version.
pub type Name = arcstr::ArcStr;

/// What is published and subscribed to: data id, instance id (tenant) and group.
///
/// Three parts, never one text that is split: a data id may itself contain the separator `#@#`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "StoredParts", into = "StoredParts")]
pub struct DataInfoId(Arc<DataInfoIdParts>);

/// Drawn anew by each process.
static TABLE_KEY: LazyLock<ahash::RandomState> = LazyLock::new(|| {
    let random = |number: usize| std::hash::RandomState::new().hash_one(number);
    let [one, two, three, four] = std::array::from_fn(random);
    ahash::RandomState::with_seeds(one, two, three, four)
});

/// The three parts one behind the other: one allocation, one comparison. Of instance id and group the defaults are left out, as most have them.
#[derive(Debug, PartialEq, Eq)]
struct DataInfoIdParts {
    ring_hash: u64,
    /// What tables find it by. Whoever chooses names can choose a thousand with one `ring_hash`, for everybody knows how that is made.
    table_hash: u64,
    data_id_len: u32,
    instance_id_len: u32,
    text: Box<str>,
}

/// The form in which operators' values are kept.
#[derive(Serialize, Deserialize)]
struct StoredParts {
    ring_hash: u64,
    data_id: Box<str>,
    instance_id: Box<str>,
    group: Box<str>,
}

impl From<StoredParts> for DataInfoId {
    fn from(stored: StoredParts) -> Self {
        Self::new(&stored.data_id, &stored.instance_id, &stored.group)
    }
}

impl From<DataInfoId> for StoredParts {
    fn from(id: DataInfoId) -> Self {
        Self {
            ring_hash: id.ring_hash(),
            data_id: id.data_id().into(),
            instance_id: id.instance_id().into(),
            group: id.group().into(),
        }
    }
}

impl DataInfoId {
    /// The id with these parts; blank ones become the registry's defaults (`sofaregistry-wire.md` section 4).
    ///
    /// # Panics
    /// If a part is longer than 4 GiB.
    pub fn new(data_id: &str, instance_id: &str, group: &str) -> Self {
        let instance_id = or_default(instance_id, DEFAULT_INSTANCE_ID);
        let group = or_default(group, DEFAULT_GROUP);
        let len = |part: &str| u32::try_from(part.len()).expect("no name has 4 GiB");
        let own_instance_id = unless(instance_id, DEFAULT_INSTANCE_ID);
        let own_group = unless(group, DEFAULT_GROUP);
        Self(Arc::new(DataInfoIdParts {
            ring_hash: ring_hash(data_id, instance_id, group),
            table_hash: TABLE_KEY.hash_one([data_id, instance_id, group]),
            data_id_len: len(data_id),
            instance_id_len: len(own_instance_id),
            text: [data_id, own_instance_id, own_group].concat().into(),
        }))
    }

    /// The data id, as the application named it.
    pub fn data_id(&self) -> &str {
        &self.0.text[..self.0.data_id_len as usize]
    }

    /// The tenant.
    pub fn instance_id(&self) -> &str {
        let behind = &self.0.text[self.0.data_id_len as usize..];
        match &behind[..self.0.instance_id_len as usize] {
            "" => DEFAULT_INSTANCE_ID,
            own => own,
        }
    }

    /// The group.
    pub fn group(&self) -> &str {
        match &self.0.text[(self.0.data_id_len + self.0.instance_id_len) as usize..] {
            "" => DEFAULT_GROUP,
            own => own,
        }
    }

    /// Bytes of its three parts.
    #[expect(
        clippy::len_without_is_empty,
        reason = "no id is empty: it has a group"
    )]
    pub fn len(&self) -> usize {
        let (written, own_instance_id) = (self.0.text.len(), self.0.instance_id_len as usize);
        let own_group = written - self.0.data_id_len as usize - own_instance_id;
        let left_out = |own: usize, default: &str| if own == 0 { default.len() } else { 0 };
        written
            + left_out(own_instance_id, DEFAULT_INSTANCE_ID)
            + left_out(own_group, DEFAULT_GROUP)
    }

    /// Its place on the ring: the same for ever and everywhere.
    pub fn ring_hash(&self) -> u64 {
        self.0.ring_hash
    }

    /// How many owners this shared id has; 1 means that only the caller's own copy is left.
    pub fn owners(&self) -> usize {
        Arc::strong_count(&self.0)
    }

    /// Whether both share one copy.
    pub fn is_same_copy(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn parts(&self) -> [&str; 3] {
        [self.data_id(), self.instance_id(), self.group()]
    }
}

impl PartialEq for DataInfoId {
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
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for DataInfoId {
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
        write!(
            f,
            "{}#@#{}#@#{}",
            self.data_id(),
            self.instance_id(),
            self.group()
        )
    }
}

/// Whether a text has nothing but white space.
#[inline]
pub(crate) fn is_blank(text: &str) -> bool {
    text.chars().all(char::is_whitespace)
}

/// The text, and the default in place of a blank one.
#[inline]
pub(crate) fn or_default<'a>(text: &'a str, default: &'a str) -> &'a str {
    if is_blank(text) { default } else { text }
}

/// The text, and nothing in place of the default.
fn unless<'a>(text: &'a str, default: &str) -> &'a str {
    if text == default { "" } else { text }
}

/// FNV-1a over the three parts with a separator that no UTF-8 text contains, then a finishing mix.
///
/// Specified for ever: nodes of different builds must agree on it. FNV alone leaves the high bits of short keys alike.
fn ring_hash(data_id: &str, instance_id: &str, group: &str) -> u64 {
    let parts = [data_id, instance_id, group];
    let bytes = parts.iter().flat_map(|part| part.bytes().chain([0xff]));
    let fnv = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    mix(fnv)
}

/// The finalizer of SplitMix64: every input bit reaches every output bit.
pub(crate) fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

/// What [`mix`] made this of.
pub(crate) fn unmix(mixed: u64) -> u64 {
    let value = mixed ^ (mixed >> 31) ^ (mixed >> 62);
    let value = value.wrapping_mul(0x3196_42b2_d24d_8ec3);
    let value = value ^ (value >> 27) ^ (value >> 54);
    let value = value.wrapping_mul(0x96de_1b17_3f11_9089);
    value ^ (value >> 30) ^ (value >> 60)
}

/// What a key or a certificate is in the ids of its registrations. Only the nodes know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner(pub u128);

/// The id a client gives one registration object, for the life of its process.
///
/// All known clients send a canonical UUID, which takes 16 bytes and no allocation here.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RegisterId {
    /// A lower-case hyphenated UUID.
    Uuid(Uuid),
    /// Any other text.
    Text(Arc<str>),
}

impl RegisterId {
    /// The id for this text.
    pub fn new(text: &str) -> Self {
        match Uuid::parse(text.as_bytes()) {
            Some(uuid) => Self::Uuid(uuid),
            None => Self::Text(text.into()),
        }
    }

    /// The id by which nodes know a registration of this owner. Nobody else's is ever the same, whatever its client calls it: so nobody can take it
    /// back or put another in its place.
    #[must_use]
    pub fn owned_by(&self, owner: Owner) -> Self {
        match self {
            Self::Uuid(uuid) => Self::Uuid(uuid.mixed_with(owner.0)),
            Self::Text(text) => Self::Text(format!("{:032x}{text}", owner.0).into()),
        }
    }

    /// What its owner calls it.
    #[must_use]
    pub fn as_called_by(&self, owner: Owner) -> Self {
        match self {
            Self::Uuid(uuid) => Self::Uuid(uuid.mixed_with(owner.0)),
            Self::Text(text) => Self::Text(text.get(32..).unwrap_or_default().into()),
        }
    }

    /// What it is called before those who may not know it: nobody can take a registration back by that.
    #[must_use]
    pub fn alias(&self) -> Self {
        Self::Text(format!("{:016x}", self.digest()).into())
    }

    /// Whether it is a UUID, as all known clients send.
    pub fn is_uuid(&self) -> bool {
        matches!(self, Self::Uuid(_))
    }

    /// What comes first of it: of two that differ there, the order is that of these.
    pub(crate) fn head(&self) -> u64 {
        match self {
            Self::Uuid(uuid) => uuid.head(),
            Self::Text(_) => u64::MAX,
        }
    }

    /// A number made of it, the same on all nodes.
    pub(crate) fn digest(&self) -> u64 {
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

    /// What its text takes beside the id itself.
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

/// One data-plane core of this node, counted from 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CoreId(pub u16);

impl CoreId {
    /// Its place in a table with one entry per core.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// One node of the cluster.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct NodeId(pub u64);

/// One life of a process: a random number that it draws when it starts, and again when it finds that the others took it for dead.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Incarnation(pub u64);

/// One core of one node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Member {
    /// Which node.
    pub node: NodeId,
    /// Which of its cores.
    pub core: CoreId,
}

/// One connection, never used again while the process lives: a slot is reused only under the next generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConnectId {
    /// The core that owns the socket.
    pub core: CoreId,
    /// The place in that core's table.
    pub slot: u32,
    /// How often the place was used before.
    pub generation: u32,
}

impl ConnectId {
    /// Slots from here on are of connections that do not come through the core's own ring: those of other protocols.
    pub const FOREIGN_SLOTS: u32 = 1 << 31;

    /// Whether it is one of those.
    pub fn is_foreign(self) -> bool {
        self.slot >= Self::FOREIGN_SLOTS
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
    fn what_one_calls_a_registration_is_another_one_of_anybody_else() {
        for said in ["6ed653d2-e57c-4947-a14d-f8d1319bf4d4", "any-other", "ü"] {
            let said = RegisterId::new(said);
            let [one, other] = [Owner(7 << 100), Owner(8)].map(|owner| said.owned_by(owner));

            assert_eq!(one.as_called_by(Owner(7 << 100)), said);
            assert_eq!(other.as_called_by(Owner(8)), said);
            assert!(one != said && other != said && one != other);
            assert_eq!(one.is_uuid(), said.is_uuid());
        }
    }

    #[test]
    fn names_chosen_for_one_place_on_the_ring_are_apart_in_tables() {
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
}
