//! Manages access keys, which grant permissions for services, for config entries and on the
//! admin ports. A key's secret is returned only by the request that adds or rotates the key.

mod input;
pub(crate) mod nacos;
mod patterns;

use rollcall_base::admin_api::access::{
    KeyCredentials, KeyDescription, KeyPreview, KeyPreviewResponse,
};
use rollcall_base::config::redaction::redact;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::text::near_matches;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{
    ANONYMOUS, AccessKey, AdminRole, ImportState, Pattern, Permission, first_user,
};
use rollcall_protocol::model::names::DataInfoId;
use serde_json::json;

use super::{ApiCall, centers, meta, openness};
use crate::node::AdminNode;
use crate::operations::settings;
use crate::queries::gather;

/// Whether a request changes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRequest {
    Commit,
    Preview,
}

/// `/api/access`.
pub(crate) async fn list(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let keys = AccessKey::all(&node.meta());
    let entries = keys.iter().map(|(name, key)| describe(name, key, node.wall_ms()));
    reply::json(&entries.collect::<Vec<_>>())
}

fn describe(name: &str, key: &AccessKey, now_ms: u64) -> KeyDescription {
    let credentials = (!key.is_plain()).then(|| KeyCredentials {
        has_password: key.password_hash.is_some(),
        imported: key.imported.is_some(),
        changed_since_import: key.imported == Some(ImportState::Changed),
        overlap_until_ms: key.overlap_until_ms(now_ms),
    });
    KeyDescription {
        access_key: name.to_owned(),
        publish: key.publish.clone(),
        subscribe: key.subscribe.clone(),
        may: key.power(),
        read_config: key.read_config.clone(),
        write_config: key.write_config.clone(),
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
    let refuse = |why: &str| Ok(Some(why.to_owned()));
    if call.access.root_secret.is_none() {
        return refuse(
            "access keys are derived from the cluster secret, and this cluster has none; set [cluster] secret_file",
        );
    }
    if !key.is_plain() && name == ANONYMOUS {
        return refuse(
            "the key anonymous stands for clients without credentials, so it has no password and cannot be rotated",
        );
    }
    let anyway = call.params.boolean("anyway")?.unwrap_or_default();
    let existing = AccessKey::all(&node.meta());
    if existing.contains_key(name) {
        return Ok(None);
    }
    if redact(name) != name {
        return refuse("a key name is public, and must not contain a secret");
    }
    let locks_out = existing.is_empty() && name != ANONYMOUS && !call.access.requires_keys;
    if locks_out && !anyway {
        // Scripts rely on the exit code, so the clients of other nodes cause only a warning.
        let clients = gather::counts(node).await?.connections;
        if clients > 0 {
            let lines = openness::foresee(node, &call.access, &[put(node, name, key)]).await;
            let named = lines.iter().fold(String::new(), |all, line| format!("{all}; {line}"));
            return refuse(&format!(
                "adding the first key locks out clients without a key, and {clients} clients are connected; first add a key named \
                 {ANONYMOUS} with their permissions, or pass --anyway{named}"
            ));
        }
    }
    let limit = limits::ACCESS_KEYS_MAX;
    Ok((existing.len() >= limit).then(|| format!("the limit of {limit} access keys is reached")))
}

/// The response that names the clients that a command would cut off.
async fn preview(
    node: &dyn AdminNode,
    call: &ApiCall,
    command: MetaCommand,
    warnings: Vec<String>,
) -> HttpResponse {
    let cut_offs = openness::foresee(node, &call.access, &[command]).await;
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
    warnings: Vec<String>,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let existing = AccessKey::find(&node.meta(), name);
    if let Some(root) = &call.access.root_secret {
        key.identify_password(root, existing.as_ref(), node.wall_ms());
    }
    if existing.is_some_and(|it| it != key) {
        key.imported = key.imported.and(Some(ImportState::Changed));
    }
    if let Some(why) = obstacle(node, call, name, &key).await? {
        return Ok(reply::refused(&why));
    }
    if request == KeyRequest::Preview {
        return Ok(preview(node, call, put(node, name, &key), warnings).await);
    }
    let mut data = describe(name, &key, node.wall_ms());
    if let (Some(root), None) = (&call.access.root_secret, &key.password_hash) {
        data.secret_key = Some(key.secret(root, name));
    }
    let (commands, data) = (vec![put(node, name, &key)], json!(data));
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
    for command in commands.extract_if(.., |it| is_key(it)) {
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

/// `/api/access/add?name=&publish=&subscribe=&readConfig=&writeConfig=&may=&anyway=`: adds a key, or
/// changes the permissions of an existing key. That keeps its secret, unless the body has another `password`.
pub(crate) async fn add(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let name = input::name(call)?;
    let may = call.params.value("may").map_or(Ok(AdminRole::Nothing), str::parse);
    let may = may.map_err(|why: &str| ApiError::Parameter { name: "may", why: why.to_owned() })?;
    // The checks and the warnings depend on all keys.
    settings::require_current(node).await?;
    let current = AccessKey::find(&node.meta(), name).filter(|it| !it.lacks_hash());
    let hash = input::password_hash(call, current.and_then(|it| it.password_hash)).await?;
    let (existing, now_ms) = (AccessKey::find(&node.meta(), name), node.wall_ms());
    let mut warnings = Vec::new();
    let [publish, subscribe, read, write] = [
        ("publish", Permission::Publish),
        ("subscribe", Permission::Subscribe),
        ("readConfig", Permission::ReadConfig),
        ("writeConfig", Permission::WriteConfig),
    ]
    .map(|(parameter, permission)| {
        let list = call.params.value(parameter).unwrap_or_default();
        patterns::parse(list, permission, existing.as_ref(), &mut warnings)
    });
    let mut key = AccessKey::new(publish, subscribe, may, now_ms).with_config(read, write);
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
    if request == KeyRequest::Preview {
        return Ok(preview(node, call, remove, Vec::new()).await);
    }
    openness::apply(node, &call.access, vec![remove], None).await
}
