//! Name interning, so that ten thousand publishers in one zone share its name, and all publishers
//! of a service share its id.

use ahash::RandomState;
use hashbrown::HashTable;

use super::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId, Name, or_default};
use crate::limits;
use crate::support::tables::{Seed, SeededMap};

/// The number of names at which unused names are first swept.
const FIRST_SWEEP: usize = 1024;

/// The interned names and service ids of one core. A name that is too long to be accepted is not
/// retained.
#[derive(Debug)]
pub struct Interner {
    names: SeededMap<Name, ()>,
    sweep_names_at: usize,
    /// Keyed by the parts, so that a known id is found without allocating or computing the ring
    /// hash.
    services: HashTable<DataInfoId>,
    sweep_services_at: usize,
    hasher: RandomState,
}

impl Interner {
    /// Creates an empty interner.
    pub fn new(seed: Seed) -> Self {
        Self {
            names: seed.map(),
            sweep_names_at: FIRST_SWEEP,
            services: HashTable::new(),
            sweep_services_at: FIRST_SWEEP,
            hasher: seed.hasher(),
        }
    }

    /// Returns the shared instance of this text. Unused names are freed by the time the number of
    /// names has doubled.
    pub fn intern(&mut self, text: &str) -> Name {
        if let Some((name, ())) = self.names.get_key_value(text) {
            return Name::clone(name);
        }
        if text.len() > limits::NAME_BYTES_MAX {
            return Name::from(text);
        }
        if self.names.len() >= self.sweep_names_at {
            self.names.retain(|name, ()| Name::strong_count(name) != Some(1));
            self.sweep_names_at = next_sweep(self.names.len());
        }
        let name = Name::from(text);
        self.names.insert(Name::clone(&name), ());
        name
    }

    /// Returns the shared id with these parts, as [`DataInfoId::new`] creates it. Unused ids are
    /// freed like names.
    pub fn data_info_id(&mut self, data_id: &str, instance_id: &str, group: &str) -> DataInfoId {
        let parts = [
            data_id,
            or_default(instance_id, DEFAULT_INSTANCE_ID),
            or_default(group, DEFAULT_GROUP),
        ];
        let hash = self.hasher.hash_one(parts);
        if let Some(existing) = self.services.find(hash, |existing| existing.parts() == parts) {
            return existing.clone();
        }
        if self.services.len() >= self.sweep_services_at {
            self.services.retain(|id| id.owners() > 1);
            self.sweep_services_at = next_sweep(self.services.len());
        }
        let [data_id, instance_id, group] = parts;
        let id = DataInfoId::new(data_id, instance_id, group);
        if parts.iter().any(|part| part.len() > limits::NAME_BYTES_MAX) {
            return id;
        }
        let hash_of = |id: &DataInfoId| self.hasher.hash_one(id.parts());
        self.services.insert_unique(hash, id.clone(), hash_of);
        id
    }
}

fn next_sweep(len: usize) -> usize {
    (len * 2).max(FIRST_SWEEP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_names_are_shared() {
        let mut names = Interner::new(Seed(1));

        let [one, same, other] = [("a", ""), ("a", DEFAULT_INSTANCE_ID), ("a", "tenant")]
            .map(|(data_id, instance_id)| names.data_info_id(data_id, instance_id, "g"));

        assert_eq!(one, DataInfoId::new("a", "", "g"));
        assert_eq!(one.owners(), 3, "two of ours and the table's");
        assert_eq!(one, same);
        assert_ne!(one, other);
        assert_eq!(names.intern("zone").as_ptr(), names.intern("zone").as_ptr());
    }

    #[test]
    fn parts_that_join_to_the_same_text_are_not_shared() {
        let mut names = Interner::new(Seed(1));

        let joined = names.data_info_id("ab", "c", "d");
        let split = names.data_info_id("a", "bc", "d");

        assert_eq!(split, DataInfoId::new("a", "bc", "d"));
        assert_ne!(joined, split);
    }

    #[test]
    fn a_name_over_the_limit_is_not_retained() {
        let (mut names, long) = (Interner::new(Seed(1)), "n".repeat(limits::NAME_BYTES_MAX + 1));

        assert_eq!(names.data_info_id("a", "", &long).group(), long);
        assert_eq!(names.intern(&long), long);
        assert!(names.services.is_empty() && names.names.is_empty());
    }

    #[test]
    fn unused_names_are_freed() {
        let mut names = Interner::new(Seed(1));
        let retained: Vec<_> =
            (0..10).map(|number| names.data_info_id(&format!("kept {number}"), "", "")).collect();

        for number in 0..10 * FIRST_SWEEP {
            names.data_info_id(&number.to_string(), "", "");
            names.intern(&number.to_string());
        }

        assert!(names.services.len() <= FIRST_SWEEP);
        assert!(names.names.len() <= FIRST_SWEEP);
        for (number, id) in retained.iter().enumerate() {
            let same = names.data_info_id(&format!("kept {number}"), "", "");
            assert!(std::ptr::eq(same.data_id(), id.data_id()));
        }
    }
}
