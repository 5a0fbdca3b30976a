//! The encoding of the cluster state in snapshots.
//!
//! A state without config entries has only its fields. The first is an option, so it begins
//! with the byte 0 or 1. A state that has used its configuration store begins with the byte 2 and
//! that store. An upgraded state begins with the byte 3,
//! the store, the end of its history and the incomplete commands. With the byte 4 instead, its entries
//! can be records. A state that uses rounds begins with the byte 5, the store, whether its entries can be
//! records, the optional end of its history, and the incomplete commands. A state with extended records begins
//! with the byte 6, and has whether it uses rounds in the place of whether its entries can be records.

use std::fmt;

use serde::de::{self, DeserializeOwned, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ClusterState, Uploads};
use crate::MetaState;
use crate::config_store::{ConfigStore, EntryLayout};
use crate::{FileFormat, UnfilteredConfigs};

const NONE: u8 = 0;
const SOME: u8 = 1;
const WITH_CONFIGS: u8 = 2;
const UPGRADED: u8 = 3;
const WITH_RECORDS: u8 = 4;
const WITH_ROUNDS: u8 = 5;
const EXTENDED: u8 = 6;
/// The marker, the store, what an upgrade adds, the two parts of the option, and the other fields.
const PARTS_MAX: usize = 6;

impl ClusterState {
    /// Whether an encoded state has a store of config entries.
    pub fn has_configs(encoded: &[u8]) -> bool {
        format_of(encoded) >= FileFormat::Configs
    }
}

/// The format of a file that stores a state with this beginning.
pub(super) fn format_of(encoded: &[u8]) -> FileFormat {
    match encoded.first() {
        Some(&EXTENDED) => FileFormat::ExtendedRecords,
        Some(&WITH_ROUNDS) => FileFormat::Rounds,
        Some(&WITH_RECORDS) => FileFormat::Records,
        Some(&UPGRADED) => FileFormat::Upgraded,
        Some(&WITH_CONFIGS) => FileFormat::Configs,
        _ => FileFormat::Settings,
    }
}

/// Encodes a state with this store in place of its own.
pub(super) struct WithStore<'a>(pub(super) &'a ClusterState, pub(super) &'a ConfigStore);

impl Serialize for ClusterState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        WithStore(self, self.settings.configs()).serialize(serializer)
    }
}

impl Serialize for WithStore<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(
            ClusterState {
                parameters,
                version,
                nodes,
                slots,
                ended,
                settings,
                uploads,
                uses_rounds,
            },
            store,
        ) = self;
        let fields = (parameters, version, nodes, slots, ended, settings);
        if settings.uses_extended_records() {
            (EXTENDED, store, (uses_rounds, store.cursor(), uploads), fields).serialize(serializer)
        } else if *uses_rounds {
            let upgrades = (settings.uses_records(), store.cursor(), uploads);
            (WITH_ROUNDS, store, upgrades, fields).serialize(serializer)
        } else if let Some(cursor) = store.cursor() {
            let marker = if settings.uses_records() { WITH_RECORDS } else { UPGRADED };
            (marker, store, (cursor, uploads), fields).serialize(serializer)
        } else if settings.configs().is_used() {
            (WITH_CONFIGS, store, fields).serialize(serializer)
        } else {
            fields.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for ClusterState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(PARTS_MAX, StateVisitor)
    }
}

struct StateVisitor;

impl<'de> Visitor<'de> for StateVisitor {
    type Value = ClusterState;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a cluster state")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<ClusterState, A::Error> {
        let (mut tag, mut configs): (u8, _) = (next(&mut parts)?, ConfigStore::default());
        let mut uploads = Uploads::default();
        let mut uses_rounds = tag == WITH_ROUNDS;
        if matches!(tag, WITH_CONFIGS..=EXTENDED) {
            configs = next(&mut parts)?;
            let (mut uses_records, mut cursor) = (tag == WITH_RECORDS, None);
            if tag == EXTENDED {
                (uses_rounds, cursor, uploads) = next(&mut parts)?;
                configs = configs.with_layout(EntryLayout::Extended);
            } else if uses_rounds {
                (uses_records, cursor, uploads) = next(&mut parts)?;
            } else if tag != WITH_CONFIGS {
                let (end, incomplete) = next(&mut parts)?;
                (cursor, uploads) = (Some(end), incomplete);
            }
            if uses_records {
                configs = configs.with_layout(EntryLayout::Record);
            }
            configs = configs.with_cursor(cursor);
            tag = next(&mut parts)?;
        }
        let parameters = match tag {
            NONE => None,
            SOME => Some(next(&mut parts)?),
            other => {
                let found = Unexpected::Unsigned(other.into());
                return Err(de::Error::invalid_value(found, &self));
            }
        };
        let (version, nodes, slots, ended, settings): (_, _, _, _, MetaState) = next(&mut parts)?;
        Ok(ClusterState {
            parameters,
            version,
            nodes,
            slots,
            ended,
            settings: settings.with_configs(configs),
            uploads,
            uses_rounds,
        })
    }
}

fn next<'de, T: DeserializeOwned, A: SeqAccess<'de>>(parts: &mut A) -> Result<T, A::Error> {
    let part = parts.next_element()?;
    part.ok_or_else(|| de::Error::custom("a part of the cluster state is missing"))
}
