//! A placeholder stands in for an instance that is still registered in Nacos.
//!
//! It is a `/v1` provider whose name is a prefix and the id of a Nacos instance. So it counts as a Nacos instance, but no client's
//! heartbeat renews it. Nacos lists leave it out while its address has another registration.

use crate::model::names::RegisterId;

use super::{Instance, repeated_register_id};

/// The key that owns the placeholders. The admin token may not publish.
pub const KEY: &str = "nacos-import";

/// No host contains an `@`, so no instance has such an id.
const PREFIX: &str = "nacos-placeholder@";

/// The provider name for an instance whose address and cluster have occurred `repeat` times before.
pub fn name(instance: &Instance, repeat: usize) -> String {
    format!("{PREFIX}{}", repeated_register_id(instance, repeat))
}

/// The registration id of a provider, if it is a placeholder.
pub fn register_id(provider: &str) -> Option<RegisterId> {
    provider.starts_with(PREFIX).then(|| RegisterId::new(provider))
}

/// The provider name in the id of a placeholder, without the owner that may precede it.
pub fn name_in(id: &RegisterId) -> Option<&str> {
    let RegisterId::Text(text) = id else {
        return None;
    };
    let name = match text.strip_prefix('~') {
        Some(scoped) => scoped.split_once('~')?.1,
        None => text,
    };
    name.starts_with(PREFIX).then_some(name)
}
