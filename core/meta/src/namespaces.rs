//! The Nacos namespaces that were created, stored in the admin settings.

use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use super::state::StorageFull;
use super::{MetaCommand, MetaState};

/// The group under which namespaces are stored in the admin settings.
const STORE_GROUP: &str = "NACOS_NAMESPACE";

/// The id under which a namespace is stored.
pub fn id(namespace: &str) -> DataInfoId {
    DataInfoId::new(namespace, "", STORE_GROUP)
}

/// Returns whether a namespace was created.
pub fn is_created(settings: &MetaState, namespace: &str) -> bool {
    settings.value(&id(namespace)).is_some()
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
