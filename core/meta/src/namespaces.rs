//! Nacos namespaces: what an id means, which ids may be created, and those that were, in the admin settings.

use std::ops::Bound;

use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::namespace_name;
use rollcall_protocol::nacos::tools::namespaces::{NamespaceInfo, check_id};

use super::config_store::{ConfigKey, ConfigStore, DEFAULT_NAMESPACE};
use super::state::StorageFull;
use super::{MetaCommand, MetaState};

/// The group under which namespaces are stored in the admin settings.
const STORE_GROUP: &str = "NACOS_NAMESPACE";

/// The names that Nacos takes for the default namespace, in upper or lower case.
pub const DEFAULT_ALIASES: [&str; 2] = [DEFAULT_NAMESPACE, "null"];

/// Why no namespace can be created with an id.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum UnusableId {
    /// The id is too long, or has a character that is not allowed.
    Invalid(Message),
    /// Config or naming clients mean the default namespace by it.
    Default(String),
}

impl ToMessage for UnusableId {
    fn to_message(&self) -> Message {
        match self {
            Self::Invalid(cause) => cause.to_message(),
            Self::Default(id) => message!(
                "namespace_is_default",
                "namespace {id} already exists: clients take this id for the default namespace",
                id
            ),
        }
    }
}

/// Whether an id is another name of the default namespace.
#[inline]
pub fn is_alias(id: &str) -> bool {
    id != DEFAULT_NAMESPACE && DEFAULT_ALIASES.iter().any(|it| it.eq_ignore_ascii_case(id))
}

/// The namespace of config entries that a client or an operator means by an id. An alias that has
/// entries of its own means those, so that they stay reachable.
#[inline]
pub fn resolve<'a>(store: &ConfigStore, given: &'a str) -> &'a str {
    let given = given.trim();
    if given.is_empty() || is_alias(given) && !store.has_namespace(given) {
        DEFAULT_NAMESPACE
    } else {
        given
    }
}

/// The key in the namespace that [`resolve`] returns.
pub fn resolve_key(store: &ConfigStore, key: ConfigKey) -> ConfigKey {
    match resolve(store, key.namespace()) {
        DEFAULT_NAMESPACE => key.in_default_namespace(),
        _ => key,
    }
}

/// Checks the id of a namespace to create, whichever way the request arrives.
pub fn check_new_id(id: &str) -> Result<(), UnusableId> {
    check_id(id).map_err(UnusableId::Invalid)?;
    if is_alias(id) || namespace_name(id) == DEFAULT_NAMESPACE {
        return Err(UnusableId::Default(id.to_owned()));
    }
    Ok(())
}

/// The id under which a namespace is stored.
pub fn id(namespace: &str) -> DataInfoId {
    DataInfoId::new(namespace, "", STORE_GROUP)
}

/// Returns whether a namespace was created.
pub fn is_created(settings: &MetaState, namespace: &str) -> bool {
    settings.value(&id(namespace)).is_some()
}

/// The display name and the description of a created namespace.
pub fn info(settings: &MetaState, namespace: &str) -> Option<NamespaceInfo> {
    serde_json::from_str(settings.value(&id(namespace))?).ok()
}

/// Iterates over the ids of the created namespaces, in no meaningful order.
pub fn ids(settings: &MetaState) -> impl Iterator<Item = &str> {
    settings.ids_in(STORE_GROUP, Bound::Unbounded).map(DataInfoId::data_id)
}

/// Iterates over the created namespaces, in no meaningful order.
pub fn all(settings: &MetaState) -> impl Iterator<Item = (&str, NamespaceInfo)> {
    let stored = settings.values_in(STORE_GROUP);
    stored.map(|(id, value)| (id.data_id(), serde_json::from_str(value).unwrap_or_default()))
}

/// Returns the command that stores a namespace. It is refused if another one changes it first.
pub fn put_command(
    settings: &MetaState,
    namespace: &str,
    info: &NamespaceInfo,
) -> Result<MetaCommand, StorageFull> {
    let value = serde_json::to_string(info).expect("strings always serialize to JSON");
    let data_info_id = id(namespace);
    settings.check_client_room(&data_info_id, value.len())?;
    Ok(MetaCommand::Put {
        version: version(settings, &data_info_id).saturating_add(1),
        data_info_id,
        value: value.into(),
    })
}

/// Returns the command that removes a namespace. Its services and config entries stay.
pub fn remove_command(settings: &MetaState, namespace: &str) -> MetaCommand {
    let data_info_id = id(namespace);
    MetaCommand::Remove { version: version(settings, &data_info_id), data_info_id }
}

fn version(settings: &MetaState, id: &DataInfoId) -> i64 {
    settings.provided(id).map_or(0, |stored| stored.version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_of_the_default_namespace_can_be_created() {
        for id in ["public", "Public", "PUBLIC", "null", "NULL", "DEFAULT_INSTANCE_ID"] {
            assert_eq!(check_new_id(id), Err(UnusableId::Default(id.to_owned())));
        }
        assert!(matches!(check_new_id("a b"), Err(UnusableId::Invalid(_))));
        assert_eq!(check_new_id("public-2"), Ok(()));
    }

    #[test]
    fn the_first_of_two_concurrent_creations_wins_and_a_removed_id_can_be_used_again() {
        let mut settings = MetaState::default();
        let info = |name| NamespaceInfo::new(name, None).expect("a valid name");
        let put = |settings: &MetaState, name| {
            put_command(settings, "dev", &info(name)).expect("there is room")
        };

        let (first, second) = (put(&settings, "first"), put(&settings, "second"));
        assert!(settings.apply(first).is_ok());
        assert!(settings.apply(second).is_err());
        assert!(all(&settings).eq([("dev", info("first"))]));

        assert!(settings.apply(remove_command(&settings, "dev")).is_ok());
        assert!(!is_created(&settings, "dev"));
        assert!(settings.apply(put(&settings, "third")).is_ok());
        assert!(is_created(&settings, "dev"));
    }
}
