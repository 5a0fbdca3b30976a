//! Manages access keys, which grant permissions for services, for config entries and on the
//! admin ports. A key's secret is returned only by the request that adds or rotates the key.

mod input;
pub mod nacos;
pub mod nacos_roles;
pub mod users;

use std::cell::RefCell;

use rollcall_base::admin_api::access::{KeyCredentials, KeyDescription};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::text::near_matches;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{AccessKey, ImportState, PasswordHash, first_user};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use serde_json::json;

use super::{ApiCall, centers, openness, patterns};
use crate::node::AdminNode;
use crate::operations::access::{
    self, AccessError, AccessWriter, ChangeOptions, checks, plan, temporary_key,
};
use crate::operations::settings;

/// Whether a request changes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRequest {
    Commit,
    Preview,
}

impl KeyRequest {
    fn options(self, call: &ApiCall) -> Result<ChangeOptions, ApiError> {
        let options = openness::options(call)?;
        Ok(ChangeOptions { is_dry_run: options.is_dry_run || self == Self::Preview, ..options })
    }
}

/// `/api/access`.
pub async fn list(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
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

/// Makes a key from the one that exists.
type KeyEdit<'a> = &'a dyn Fn(Option<&AccessKey>) -> Result<AccessKey, AccessError>;

/// What an operator's change makes of a key.
fn edited(
    meta: &MetaState,
    call: &ApiCall,
    name: &str,
    edit: KeyEdit<'_>,
) -> Result<AccessKey, AccessError> {
    let existing = AccessKey::find(meta, name).filter(|it| !temporary_key::is_temporary(name, it));
    let mut key = edit(existing.as_ref())?;
    if existing.is_none() && !temporary_key::was_last(meta, name) {
        key.follow_removal(meta, name);
    }
    if let Some(root) = &call.access.root_secret {
        key.identify_password(root, existing.as_ref(), call.node.wall_ms());
    }
    if existing.is_some_and(|it| it != key) {
        key.imported = key.imported.and(Some(ImportState::Changed));
    }
    Ok(key)
}

/// Commits an operator's change of a key. The response has the secret, unless the key has a password.
/// The node must have caught up with the cluster.
async fn store(
    node: &dyn AdminNode,
    call: &ApiCall,
    options: ChangeOptions,
    edit: KeyEdit<'_>,
    notes: Vec<Message>,
) -> Result<HttpResponse, AccessError> {
    let name = input::name(call)?;
    let key = edited(&node.meta(), call, name, edit)?;
    // A dry run names the clients that the first key would lock out.
    let anyway = options.anyway || options.is_dry_run;
    if let Some(why) = checks::obstacle(node, &call.access, name, &key, anyway).await? {
        return Err(AccessError::Refused(why));
    }
    let stored = RefCell::new(key);
    let plan = |meta: &MetaState| {
        stored.replace(edited(meta, call, name, edit)?);
        let mut commands = plan::clear_stale_bindings(meta, name);
        commands.push(plan::put_key(meta, name, &stored.borrow()));
        Ok(commands)
    };
    let mut writer = AccessWriter::new(node, &call.access, options);
    writer.commit(&plan).await?;
    let key = stored.into_inner();
    let mut data = describe(node, name, &key);
    if let (Some(root), None) = (&call.access.root_secret, &key.password_hash) {
        data.secret_key = Some(key.secret(root, name));
    }
    Ok(openness::report(writer.finish(notes), options, Some(json!(data))))
}

/// `/api/access/add?name=&publish=&subscribe=&readConfig=&writeConfig=&proposeConfig=&may=&anyway=`: adds a
/// key, or changes the permissions of an existing key. That keeps its secret, unless the body has another
/// `password`. A request with only a password keeps the permissions.
pub async fn add(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let (name, may, options) =
        (input::name(call)?, input::admin_role(call)?, request.options(call)?);
    settings::require_current(node).await?;
    let current = AccessKey::find(&node.meta(), name).filter(|it| !it.lacks_hash());
    let hash = input::password_hash(call, current.and_then(|it| it.password_hash)).await?;
    let (current, now_ms) = (AccessKey::find(&node.meta(), name), node.wall_ms());
    if current.is_none() && hash.is_none() && centers::name(call)?.contains(':') {
        return Ok(reply::refused(message!(
            "key_name_colon",
            "a key name must not contain a colon"
        )));
    }
    let mut warnings = Vec::new();
    let stored = |permission| current.as_ref().map_or(&[][..], |it| it.patterns(permission));
    let given = patterns::from_request(call, &stored, &mut warnings);
    let mut wanted = AccessKey::new(given.publish, given.subscribe, may, now_ms)
        .with_config(given.read_config, given.write_config);
    wanted.propose_config = given.propose_config;
    wanted.password_hash.clone_from(&hash);
    let keeps_permissions = hash.is_some() && !input::has_permissions(call);
    let edit = |existing: Option<&AccessKey>| {
        let Some(existing) = existing else {
            return Ok(wanted.clone());
        };
        let key = if keeps_permissions { existing } else { &wanted };
        let key = key.clone().with_secrets_of(existing);
        if hash.is_none() || hash == key.password_hash {
            return Ok(key);
        }
        rotated(key, hash.clone(), now_ms, now_ms)
    };
    store(node, call, options, &edit, warnings).await.or_else(openness::fail)
}

/// `/api/access/rotate?name=&untilMs=&forMs=`: gives a key another secret, or the `password` in the body.
pub async fn rotate(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let (name, options) = (input::name(call)?, request.options(call)?);
    let hash = input::password_hash(call, None).await?;
    settings::require_current(node).await?;
    let now_ms = node.wall_ms();
    let edit = |existing: Option<&AccessKey>| {
        let key = existing.ok_or_else(|| unknown_key(&node.meta(), name))?;
        rotated(key.clone(), hash.clone(), now_ms, input::until_ms(call, now_ms)?)
    };
    store(node, call, options, &edit, Vec::new()).await.or_else(openness::fail)
}

fn rotated(
    mut key: AccessKey,
    hash: Option<PasswordHash>,
    now_ms: u64,
    until_ms: u64,
) -> Result<AccessKey, AccessError> {
    key.rotate(hash, now_ms, until_ms).map_err(|it| AccessError::Refused(it.to_message()))?;
    Ok(key)
}

fn unknown_key(meta: &MetaState, name: &str) -> AccessError {
    let near = near_matches::among(name, AccessKey::all(meta).keys());
    AccessError::Refused(message!("key_unknown", "unknown access key {name:?}{near}", name, near))
}

/// `/api/access/remove?name=&anyway=`: revokes a key.
pub async fn remove(
    node: &dyn AdminNode,
    call: &ApiCall,
    request: KeyRequest,
) -> Result<HttpResponse, ApiError> {
    let (name, options) = (input::name(call)?, request.options(call)?);
    let plan = |meta: &MetaState| match AccessKey::find(meta, name) {
        Some(_) => Ok(vec![plan::remove(meta, AccessKey::id(name))]),
        None => Err(unknown_key(meta, name)),
    };
    let mut writer = AccessWriter::begin(node, &call.access, options).await?;
    match writer.commit(&plan).await {
        Ok(()) => access::forget_bindings(node, name).await,
        Err(error) if error.is_lockout() => {
            return Ok(reply::refused(message!(
                "key_after_leak",
                "{error}; after a leak, replace its secret with `rollcall access rotate-key --overlap 0`",
                error = openness::explain(&error)
            )));
        }
        Err(error) => return openness::fail(error),
    }
    Ok(openness::report(writer.finish(Vec::new()), options, None))
}
