//! Dubbo's map from interfaces to applications. Providers add to it in both registries, so its entries are merged.

/// The group of its config entries.
pub const GROUP: &str = "mapping";

/// `own` with the applications that only `other` has. Returns `None` unless both are lists of names.
pub fn merge(own: &str, other: &str) -> Option<String> {
    let is_plain = |it: char| it.is_alphanumeric() || "-_.,".contains(it);
    if !own.chars().chain(other.chars()).all(is_plain) {
        return None;
    }
    let mut known: std::collections::BTreeSet<_> = own.split(',').chain([""]).collect();
    let added = other.split(',').filter(|it| known.insert(it));
    Some(Vec::from_iter([own].into_iter().chain(added)).join(","))
}
