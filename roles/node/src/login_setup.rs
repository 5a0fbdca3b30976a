//! Creates the first user, and warns if the environment asks for logins that clients do not need.
//!
//! A standalone node stores the user before it opens its ports. A node of a cluster proposes it, and
//! is not ready until then. Neither is open meanwhile, because the setting also requires keys.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use rollcall_admin::AdminNode;
use rollcall_admin::operations::access::temporary_key;
use rollcall_admin::operations::settings;
use rollcall_base::auth::keys;
use rollcall_base::auth::passwords::hash_password;
use rollcall_base::config::Config;
use rollcall_core::persistent::WriteStep;
use rollcall_io::executor::rt;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, closed, first_user, password_salt};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_raft::store::SettingsStore;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What the configuration of a running node asks of logins.
pub(crate) struct LoginSetup {
    /// The configuration, until the cluster has decided on its first user.
    pending: RefCell<Option<Arc<Config>>>,
    /// The variable of the Nacos image that asks for logins.
    switch: Option<String>,
    requires_keys: bool,
}

impl LoginSetup {
    pub(crate) fn new(config: &Config) -> Self {
        let is_pending = config.cluster.is_enabled() && config.access.first_user.is_some();
        Self {
            pending: RefCell::new(is_pending.then(|| Arc::new(config.clone()))),
            switch: config.nacos_image.login_switch.clone(),
            requires_keys: config.access.requires_keys(),
        }
    }

    /// The reason for being unready while the first user cannot log in.
    pub(crate) fn unready_reason(&self, state: &MetaState) -> Option<Message> {
        let is_missing = self.pending.borrow().as_ref().is_some_and(|it| is_due(it, state));
        is_missing.then(|| message!("health_first_user", "creating the first user"))
    }

    /// The warning that clients need no login, although the environment asks for one.
    pub(crate) fn warning(&self, state: &MetaState) -> Option<Message> {
        let switch = self.switch.as_ref()?;
        if !self.requires_keys && !closed::is_closed(state) {
            return Some(message!(
                "logins_not_required",
                "{switch} asks for logins, but the client ports are open: anyone who can reach them can read and change config entries and services; to require logins, set ROLLCALL__ACCESS__FIRST_PASSWORD or ROLLCALL__ACCESS__FIRST_PASSWORD_FILE",
                switch
            ));
        }
        AccessKey::find(state, ANONYMOUS).filter(AccessKey::has_permissions).map(|_| {
            message!("logins_anonymous", "{switch} asks for logins, but the client ports are open for what the key {name} allows; to require logins, create a key for each user, then run `rollcall access remove-key {key}`", switch, name = ANONYMOUS, key = ANONYMOUS)
        })
    }

    /// Creates the first user of a cluster, and logs the warning. Call it once the node has joined.
    pub(crate) async fn complete(&self, node: &dyn AdminNode) {
        // This node may have stopped in the middle of a restore.
        temporary_key::remove(node).await;
        let pending = self.pending.borrow().clone();
        if let Some(config) = pending {
            let mut last_error = String::new();
            while let Err(error) = create_in_cluster(node, &config).await {
                if error != last_error {
                    tracing::warn!(target: "rollcall::node", error, "cannot create the first user; retrying");
                }
                last_error = error;
                rt::sleep(RETRY_INTERVAL).await;
            }
            self.pending.take();
        }
        if let Some(warning) = self.warning(&node.meta()) {
            tracing::warn!(target: "rollcall::node", "{warning}");
        }
    }
}

/// Adds the first user to the settings of a standalone node, if it is due. It also removes the temporary key
/// of a restore during which the node has stopped.
pub(crate) fn create_standalone(
    config: &Config,
    store: &mut SettingsStore,
    state: &mut MetaState,
) -> Result<(), String> {
    if let Some(removal) = temporary_key::removal(state) {
        for command in closed::missing_record(state).into_iter().chain([removal]) {
            commit(&command, store, state)?;
        }
    }
    let is_created = is_due(config, state);
    if is_created {
        commit(&command(config)?, store, state)?;
    }
    if let Some(record) = missing_record(config, state) {
        commit(&record, store, state)?;
    }
    log_outcome(config, state, is_created);
    Ok(())
}

fn commit(
    command: &MetaCommand,
    store: &mut SettingsStore,
    state: &mut MetaState,
) -> Result<(), String> {
    state.apply(command.clone()).map_err(|it| it.to_string())?;
    store.record(command, state).map_err(|it| it.to_string())?;
    Ok(())
}

async fn create_in_cluster(node: &dyn AdminNode, config: &Arc<Config>) -> Result<(), String> {
    let mut is_created = false;
    // A restarted node that has the user needs no leader.
    if is_due(config, &node.meta()) {
        let shared = Arc::clone(config);
        let hashed = rt::on_thread(move || command(&shared)).await;
        let command = hashed.ok_or("cannot start a thread to hash the password")??;
        // The decision depends on all keys, which the version of this one does not prove.
        settings::catch_up(node).await.map_err(|it| it.to_string())?;
        let decide = |state: &MetaState| -> Result<WriteStep, String> {
            Ok(is_due(config, state).then(|| command.clone()).into())
        };
        is_created = settings::update(node, decide).await.map_err(|it| it.to_string())??;
    }
    let record = missing_record(config, &node.meta());
    if let Some(record) = record {
        node.propose(record).await.map_err(|it| it.to_string())?;
    }
    log_outcome(config, &node.meta(), is_created);
    Ok(())
}

fn is_due(config: &Config, state: &MetaState) -> bool {
    config.access.first_user.as_ref().is_some_and(|user| first_user::is_due(state, &user.name))
}

fn missing_record(config: &Config, state: &MetaState) -> Option<MetaCommand> {
    first_user::missing_record(state, &config.access.first_user.as_ref()?.name)
}

/// The command that creates the user. It hashes the password, which is slow.
fn command(config: &Config) -> Result<MetaCommand, String> {
    let root = keys::root_secret(config, &config.node.data_dir);
    let root = root.map_err(|it| it.to_string())?;
    let command = root.zip(config.access.first_user.as_ref()).and_then(|(root, user)| {
        let salt = password_salt(&root, &user.name);
        let hash = hash_password(user.password.reveal().as_bytes(), salt)?;
        Some(first_user::command(&root, &user.name, hash))
    });
    command.ok_or_else(|| "cannot hash the password".to_owned())
}

fn log_outcome(config: &Config, state: &MetaState, is_created: bool) {
    let Some(user) = config.access.first_user.as_ref().map(|it| it.name.as_str()) else {
        return;
    };
    if is_created {
        tracing::info!(target: "rollcall::node", user, "created the first user");
    } else if AccessKey::find(state, user).is_some() {
        tracing::info!(target: "rollcall::node", user, "the first user exists and keeps its password; `rollcall access rotate-key` changes it");
    } else {
        tracing::warn!(target: "rollcall::node", user, "the first user is not created, because it was removed or other keys exist; use `rollcall access add-key`");
    }
}
