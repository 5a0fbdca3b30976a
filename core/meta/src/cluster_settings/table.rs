//! A record with one row for each of many names.
//!
//! The rows are spread over a fixed number of stored values, so that a table takes few entries of the
//! records' quota, and a change rewrites only a small part of it.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::STORE_GROUP;
use crate::{MetaCommand, MetaState, limits};
use rollcall_protocol::model::names::DataInfoId;

/// The rows of one stored value, by [`row_key`].
pub(super) type Rows<R> = BTreeMap<u64, R>;

/// A table with rows of type `R`.
pub(super) struct Table<R> {
    /// How the names of its stored values begin.
    prefix: &'static str,
    row: PhantomData<R>,
}

/// Stands for a name of any length.
pub(super) fn row_key(name: &str) -> u64 {
    Sha256::digest(name).iter().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte))
}

impl<R: Serialize + DeserializeOwned> Table<R> {
    pub(super) const fn new(prefix: &'static str) -> Self {
        Self { prefix, row: PhantomData }
    }

    /// Whether an id in the group of the records belongs to this table.
    pub(super) fn has_id(&self, id: &DataInfoId) -> bool {
        id.data_id().starts_with(self.prefix)
    }

    pub(super) fn row(&self, settings: &MetaState, name: &str) -> Option<R> {
        parse(settings.value(&self.id(name))?).remove(&row_key(name))
    }

    pub(super) fn all(&self, settings: &MetaState) -> Rows<R> {
        let own = settings.values_in(STORE_GROUP).filter(|(id, _)| self.has_id(id));
        own.flat_map(|(_, value)| parse(value)).collect()
    }

    /// A number that grows with each change of the table.
    pub(super) fn version(&self, settings: &MetaState) -> i64 {
        let own = settings.values_in(STORE_GROUP).filter(|(id, _)| self.has_id(id));
        let versions = own.filter_map(|(id, _)| Some(settings.provided(id)?.version));
        versions.fold(0, i64::wrapping_add)
    }

    /// The command that changes the rows of the value that holds `name`. It is refused if another
    /// command changes that value first.
    pub(super) fn change(
        &self,
        settings: &MetaState,
        name: &str,
        edit: impl FnOnce(&mut Rows<R>),
    ) -> MetaCommand {
        let data_info_id = self.id(name);
        let version = settings.provided(&data_info_id).map_or(1, |it| it.version.saturating_add(1));
        let mut rows = settings.value(&data_info_id).map(parse).unwrap_or_default();
        edit(&mut rows);
        let value =
            serde_json::to_string(&rows).expect("numbers and texts always serialize to JSON");
        MetaCommand::Put { data_info_id, version, value: value.into() }
    }

    fn id(&self, name: &str) -> DataInfoId {
        let part = row_key(name) % limits::RECORD_TABLE_PARTS;
        DataInfoId::new(&format!("{}{part}", self.prefix), "", STORE_GROUP)
    }
}

fn parse<R: DeserializeOwned>(value: &str) -> Rows<R> {
    serde_json::from_str(value).unwrap_or_default()
}
