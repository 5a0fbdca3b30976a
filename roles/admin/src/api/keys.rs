//! Manages access keys, which grant permissions for services, for config entries and on the
//! admin ports. A key's secret is returned only by the request that adds or rotates the key.

mod input;
pub(crate) mod nacos;
pub(crate) mod nacos_roles;
pub(crate) mod users;

use rollcall_base::admin_api::access::{
    KeyCredentials, KeyDescription, KeyPreview, KeyPreviewResponse,
};
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::text::near_matches;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{
    ANONYMOUS, AccessKey, AdminRole, ImportState, Pattern, first_user, is_access_id,
};
use rollcall_protocol::model::names::DataInfoId;
use serde_json::json;

use super::{ApiCall, centers, meta, openness, patterns};
use crate::node::AdminNode;
use crate::operations::access::{self, checks, effects, plan};
use crate::operations::settings;

/// Whether a request changes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRequest {
    Commit,
    Preview,
}

/// `/api/access`.
pub(crate) async fn list(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let keys = AccessKey::all(&node.meta());
    let entries = keys.iter().map(|(name, key)| describe(node, name, key));
    reply::json(&entries.collect::<Vec<_>>())
}

fn describe(node: &dyn AdminNode, name: &str, key: &AccessKey) -> KeyDescription {
    let credentials = (!key.is_plain()).then(|| KeyCredentials {
        has_password: key.password_hash.is_some(),
        imported: key.imported.is_some(),
        changed_since_import: key.imported == Some(ImportState::Changed),
        overlap_until_ms: key.overlap_until_ms(node.wall_ms()),
    });
    KeyDescription {
        access_key: name.to_owned(),
        publish: key.publish.clone(),
        subscribe: key.subscribe.clone(),
        may: key.power(),
        read_config: key.read_config.clone(),
        write_config: key.write_config.clone(),
        propose_config: key.propose_config.clone(),
        roles: node.meta().roles().names_of(name).map(str::to_owned).collect(),
        credentials,
        shared_with_nacos: first_user::is_shared(key),
        secret_key: None,
    }
}

/// Why this key cannot be stored. The node's settings must be current.
async fn obstacle(
    node: &dyn AdminNode,
    call: &ApiCall,
    name: &str,
    key: &AccessKey,
) -> Result<Option<String>, ApiError> {
    let anyway = call.params.boolean("anyway")?.unwrap_or_default();
    checks::obstacle(node, &call.access, name, key, anyway).await
}

/// The response that names the clients that a command would cut off.
async fn preview(
    node: &dyn AdminNode,
    call: &ApiCall,
    commands: &[MetaCommand],
    warnings: Vec<String>,
) -> HttpResponse {
    let cut_offs = effects::foresee(node, &call.access, commands).await;
    reply::json(&KeyPreviewResponse { success: true, data: KeyPreview { cut_offs }, warnings })
}

fn put(node: &dyn AdminNode, name: &str, key: &AccessKey) -> MetaCommand {
    let data_info_id = AccessKey::id(name);
    MetaCommand::Put {
        version: meta::next_version(node, &data_info_id),
        data_info_id,
        value: key.value(),
    }
}

/// Commits an operator's change of a key. The response has the secret, unless the key has a password.
async fn store(
    node: &dyn AdminNode,
    call: &ApiCall,
    name: &str,
    mut key: AccessKey,
    mut warnings: Vec<String>,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let existing = AccessKey::find(&node.meta(), name);
    if existing.is_none() {
        key.follow_removal(&node.meta(), name);
    }
    if let Some(root) = &call.access.root_secret {
        key.identify_password(root, existing.as_ref(), node.wall_ms());
    }
    if existing.as_ref().is_some_and(|it| *it != key) {
        key.imported = key.imported.and(Some(ImportState::Changed));
    }
    if let Some(why) = obstacle(node, call, name, &key).await? {
        return Ok(reply::refused(&why));
    }
    let mut commands = plan::clear_stale_bindings(&node.meta(), name);
    commands.push(put(node, name, &key));
    warnings.extend(last_administrator_warning(node, &commands));
    if request == KeyRequest::Preview {
        return Ok(preview(node, call, &commands, warnings).await);
    }
    let mut data = describe(node, name, &key);
    data.roles.retain(|_| existing.is_some());
    if let (Some(root), None) = (&call.access.root_secret, &key.password_hash) {
        data.secret_key = Some(key.secret(root, name));
    }
    let data = json!(data);
    openness::apply_with_effects(node, &call.access, commands, Some(data), warnings, Vec::new())
        .await
}

/// What to store for a value of a backup. See [`AccessKey::restored_over`].
pub(super) fn restored_value(
    node: &dyn AdminNode,
    id: &DataInfoId,
    value: String,
    hides_hashes: bool,
) -> String {
    let Some(key) = AccessKey::from_stored(id, &value) else {
        return value;
    };
    let merged = AccessKey::find(&node.meta(), id.data_id()).map(|existing| match hides_hashes {
        true => key.clone().restored_without_hashes_over(&existing, node.wall_ms()),
        false => key.clone().restored_over(&existing, node.wall_ms()),
    });
    merged.filter(|it| *it != key).map_or(value, |it| it.value().to_string())
}

/// The key that admits all clients during a restore. No key of an operator has its creation time.
pub(super) fn temporary_anonymous() -> AccessKey {
    let everything = || vec![Pattern::from("*")];
    AccessKey::new(everything(), everything(), AdminRole::Nothing, 0)
        .with_config(everything(), everything())
}

/// Keeps an open registry open until a restore has stored all its keys. They are committed one by one,
/// so the first would lock out the clients of the others. This also completes an interrupted restore.
pub(super) fn close_after_last_key(
    node: &dyn AdminNode,
    access: &AccessPolicy,
    commands: &mut Vec<MetaCommand>,
    has_more_keys: bool,
) {
    let open = temporary_anonymous();
    let data_info_id = AccessKey::id(ANONYMOUS);
    let is_key = |it: &MetaCommand| matches!(it, MetaCommand::Put { data_info_id, .. } if AccessKey::is_key_id(data_info_id));
    let must_open = !access.requires_keys
        && !AccessKey::any_exists(&node.meta())
        && commands.iter().filter(|it| is_key(it)).count() > usize::from(!has_more_keys);
    if !must_open && AccessKey::find(&node.meta(), ANONYMOUS).as_ref() != Some(&open) {
        return;
    }
    let first_version = meta::next_version(node, &data_info_id);
    let put =
        |version, value| MetaCommand::Put { data_info_id: data_info_id.clone(), version, value };
    let mut keys = Vec::from_iter(must_open.then(|| put(first_version, open.value())));
    let version = first_version.saturating_add(1);
    let mut last = MetaCommand::Remove { data_info_id: data_info_id.clone(), version };
    let is_access = |it: &MetaCommand| matches!(it, MetaCommand::Put { data_info_id, .. } if is_access_id(data_info_id));
    for command in commands.extract_if(.., |it| is_access(it)) {
        match command {
            MetaCommand::Put { data_info_id: id, value, .. } if id == data_info_id => {
                last = put(version, value)
            }
            other => keys.push(other),
        }
    }
    if !has_more_keys || matches!(last, MetaCommand::Put { .. }) {
        keys.push(last);
    }
    commands.splice(..0, keys);
}

/// `/api/access/add?name=&publish=&subscribe=&readConfig=&writeConfig=&proposeConfig=&may=&anyway=`: adds a
/// key, or changes the permissions of an existing key. That keeps its secret, unless the body has another `password`.
pub(crate) async fn add(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let name = input::name(call)?;
    let may = input::admin_role(call)?;
    // The checks and the warnings depend on all keys.
    settings::require_current(node).await?;
    let current = AccessKey::find(&node.meta(), name).filter(|it| !it.lacks_hash());
    let hash = input::password_hash(call, current.and_then(|it| it.password_hash)).await?;
    let (existing, now_ms) = (AccessKey::find(&node.meta(), name), node.wall_ms());
    let mut warnings = Vec::new();
    let stored = |permission| existing.as_ref().map_or(&[][..], |it| it.patterns(permission));
    let given = patterns::from_request(call, &stored, &mut warnings);
    let mut key = AccessKey::new(given.publish, given.subscribe, may, now_ms)
        .with_config(given.read_config, given.write_config);
    key.propose_config = given.propose_config;
    if let Some(existing) = existing {
        key = key.with_secrets_of(&existing);
        if hash.is_some()
            && hash != key.password_hash
            && let Err(error) = key.rotate(hash, now_ms, now_ms)
        {
            return Ok(reply::refused(&error.to_string()));
        }
    } else if hash.is_some() {
        key.password_hash = hash;
    } else if centers::name(call)?.contains(':') {
        return Ok(reply::refused("a key name must not contain a colon"));
    }
    store(node, call, name, key, warnings, request).await
}

/// `/api/access/rotate?name=&untilMs=&forMs=`: gives a key another secret, or the `password` in the body.
pub(crate) async fn rotate(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let name = input::name(call)?;
    let hash = input::password_hash(call, None).await?;
    settings::require_current(node).await?;
    let (existing, now_ms) = (AccessKey::find(&node.meta(), name), node.wall_ms());
    let Some(mut key) = existing else {
        return Ok(unknown_key(node, name));
    };
    match key.rotate(hash, now_ms, input::until_ms(call, now_ms)?) {
        Ok(()) => store(node, call, name, key, Vec::new(), KeyRequest::Commit).await,
        Err(error) => Ok(reply::refused(&error.to_string())),
    }
}

fn unknown_key(node: &dyn AdminNode, name: &str) -> HttpResponse {
    let near = near_matches::among(name, AccessKey::all(&node.meta()).keys());
    reply::refused(&format!("unknown access key {name:?}{near}"))
}

/// `/api/access/remove?name=`: revokes a key.
pub(crate) async fn remove(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let name = input::name(call)?;
    // The warnings depend on all keys.
    settings::require_current(node).await?;
    if AccessKey::find(&node.meta(), name).is_none() {
        return Ok(unknown_key(node, name));
    }
    let data_info_id = AccessKey::id(name);
    let remove =
        MetaCommand::Remove { version: meta::next_version(node, &data_info_id), data_info_id };
    let commands = vec![remove];
    let warnings = Vec::from_iter(last_administrator_warning(node, &commands));
    if request == KeyRequest::Preview {
        return Ok(preview(node, call, &commands, warnings).await);
    }
    let removed =
        openness::apply_with_effects(node, &call.access, commands, None, warnings, Vec::new());
    let response = removed.await?;
    access::forget_bindings(node, name).await;
    Ok(response)
}

/// The commands for keys only warn, because scripts rely on their exit codes.
fn last_administrator_warning(node: &dyn AdminNode, commands: &[MetaCommand]) -> Option<String> {
    checks::removes_last_administrator(&node.meta(), commands).then(|| {
        "no key is left with the admin role administer; managing keys needs the admin token or an operator certificate"
            .to_owned()
    })
}
