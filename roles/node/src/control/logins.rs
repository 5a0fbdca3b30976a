//! Links provisional logins to a key whose hash came from elsewhere, such as from Nacos. Such a hash
//! does not give the id of its password, so only the next login shows that the two belong together.

use std::convert::Infallible;

use rollcall_admin::{AdminNode, settings};
use rollcall_base::messages::LoginLink;
use rollcall_core::auth::AccessKey;
use rollcall_core::meta::{MetaCommand, MetaState};

/// Commits a link, unless the key has lost the secret meanwhile.
pub(super) async fn link(node: &dyn AdminNode, link: &LoginLink) {
    let command = |state: &MetaState| {
        let data_info_id = AccessKey::id(&link.name);
        let mut key = AccessKey::find(state, &link.name)?;
        // The lowest possible version, so that any change by an operator wins.
        let version = state.provided(&data_info_id)?.version.checked_add(1)?;
        let is_change = key.link_login(link.born_ms, link.password_id, node.wall_ms());
        is_change.then(|| MetaCommand::Put { data_info_id, version, value: key.value() })
    };
    // After a failure, the next login causes another attempt.
    let _ = settings::update(node, |state| Ok::<_, Infallible>(command(state).into())).await;
}
