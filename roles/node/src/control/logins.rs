//! Links provisional logins to a key whose hash came from elsewhere, such as from Nacos. Such a hash
//! does not give the id of its password, so only the next login shows that the two belong together.
//! Also links the logins that this node has answered with a temporary id.

use std::convert::Infallible;

use rollcall_admin::AdminNode;
use rollcall_admin::operations::settings;
use rollcall_base::http::access::AccessPolicy;
use rollcall_core::limits;
use rollcall_meta_core::auth::{AccessKey, LoginLink};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::machine::Instant;

use crate::admin_settings::AdminSettings;

/// Looks for the keys of late logins after every change of the keys, and at intervals for a late hash
/// or a failed commit.
pub(crate) struct LateLoginWatch {
    access: AccessPolicy,
    keys_version: u64,
    due_at: Instant,
}

impl LateLoginWatch {
    pub(crate) fn new(access: AccessPolicy) -> Self {
        Self { access, keys_version: 0, due_at: Instant::default() }
    }

    pub(super) fn missing_links(
        &mut self,
        settings: &AdminSettings,
        now: Instant,
    ) -> Vec<LoginLink> {
        let Some(root) = &self.access.root_secret else {
            return Vec::new();
        };
        if self.keys_version == settings.keys_version() && now < self.due_at {
            return Vec::new();
        }
        self.keys_version = settings.keys_version();
        self.due_at = now + limits::LATE_LOGIN_CHECK_INTERVAL;
        self.access.node_guard.late_login_links(root, &settings.state())
    }
}

/// Commits a link, unless the key has lost the secret meanwhile.
pub(super) async fn link(node: &dyn AdminNode, link: &LoginLink) {
    let command = |state: &MetaState| {
        let data_info_id = AccessKey::id(&link.name);
        let mut key = AccessKey::find(state, &link.name)?;
        // The lowest possible version, so that any change by an operator wins.
        let version = state.provided(&data_info_id)?.version.checked_add(1)?;
        let is_change = link.apply(&mut key, node.wall_ms());
        is_change.then(|| MetaCommand::Put { data_info_id, version, value: key.value() })
    };
    // After a failure, the next login or check causes another attempt.
    let _ = settings::update(node, |state| Ok::<_, Infallible>(command(state).into())).await;
}
