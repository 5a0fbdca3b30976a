//! Manages access keys, which grant permissions for services, for configuration entries and on the
//! admin ports. A key's secret is returned only by the request that adds the key.

use rollcall_base::config::redaction::redact;
use rollcall_base::http::access::AccessPolicy;
use rollcall_base::http::reply;
use rollcall_base::http::reply::ApiError;
use rollcall_core::auth::{ANONYMOUS, AccessKey, AdminRole, Pattern};
use rollcall_core::limits;
use rollcall_core::meta::MetaCommand;
use rollcall_io::http::HttpResponse;
use serde_json::json;

use super::{ApiCall, centers, meta, openness};
use crate::node::AdminNode;
use crate::{gather, settings};

/// `/api/access`.
pub(crate) fn list(node: &dyn AdminNode) -> HttpResponse {
    let keys = AccessKey::all(&node.meta());
    let entries = keys.iter().map(|(name, key)| {
        json!({
            "accessKey": name, "publish": key.publish, "subscribe": key.subscribe, "may": key.power(),
            "readConfig": key.read_config, "writeConfig": key.write_config,
        })
    });
    reply::json(&entries.collect::<Vec<_>>())
}

/// `/api/access/add?name=&publish=&subscribe=&readConfig=&writeConfig=&may=&anyway=`: adds a key, or
/// changes the permissions of an existing key, which keeps its secret.
pub(crate) async fn add(
    node: &dyn AdminNode,
    call: &ApiCall,
    access: &AccessPolicy,
) -> Result<HttpResponse, ApiError> {
    let name = centers::name(call)?;
    if name.contains(':') {
        return Ok(reply::refused("a key name must not contain a colon"));
    }
    let Some(root) = &access.root_secret else {
        return Ok(reply::refused(
            "access keys are derived from the cluster secret, and this cluster has none; set [cluster] secret_file",
        ));
    };
    // The checks and the warnings depend on all keys.
    settings::require_current(node).await?;
    let existing = AccessKey::all(&node.meta());
    if !existing.contains_key(name) && redact(name) != name {
        return Ok(reply::refused(
            "a key name is public, and must not contain a secret",
        ));
    }
    let anyway = call.params.boolean("anyway")?.unwrap_or_default();
    let locks_out = existing.is_empty() && name != ANONYMOUS && !access.requires_keys;
    if locks_out && !anyway {
        let clients = gather::counts(node).await?.connections;
        if clients > 0 {
            return Ok(reply::refused(&format!(
                "adding the first key locks out clients without a key, and {clients} clients are connected; first add a key named \
                 {ANONYMOUS} with their permissions, or pass --anyway"
            )));
        }
    }
    if existing.len() >= limits::ACCESS_KEYS_MAX && !existing.contains_key(name) {
        let why = format!(
            "the limit of {} access keys is reached",
            limits::ACCESS_KEYS_MAX
        );
        return Ok(reply::refused(&why));
    }
    let patterns = |of| {
        let texts = call.params.value(of).unwrap_or_default().split(',');
        let texts = texts.map(str::trim).filter(|text| !text.is_empty());
        texts.map(Pattern::from).collect()
    };
    let may = call
        .params
        .value("may")
        .map_or(Ok(AdminRole::Nothing), str::parse);
    let may = may.map_err(|why: &str| ApiError::Parameter {
        name: "may",
        why: why.to_owned(),
    })?;
    let created_ms = existing.get(name).map_or(node.wall_ms(), |key| key.born_ms);
    let key = AccessKey::new(patterns("publish"), patterns("subscribe"), may, created_ms)
        .with_config(patterns("readConfig"), patterns("writeConfig"));
    let data_info_id = AccessKey::id(name);
    let put = MetaCommand::Put {
        version: meta::next_version(node, &data_info_id),
        data_info_id,
        value: key.value(),
    };
    let data = json!({
        "accessKey": name, "secretKey": key.secret(root, name),
        "readConfig": key.read_config, "writeConfig": key.write_config,
    });
    openness::apply(node, access, vec![put], Some(data)).await
}

/// `/api/access/remove?name=`: revokes a key.
pub(crate) async fn remove(
    node: &dyn AdminNode,
    call: &ApiCall,
    access: &AccessPolicy,
) -> Result<HttpResponse, ApiError> {
    let name = centers::name(call)?;
    // The warnings depend on all keys.
    settings::require_current(node).await?;
    if AccessKey::find(&node.meta(), name).is_none() {
        return Ok(reply::refused(&format!("unknown access key {name:?}")));
    }
    let data_info_id = AccessKey::id(name);
    let remove = MetaCommand::Remove {
        version: meta::next_version(node, &data_info_id),
        data_info_id,
    };
    openness::apply(node, access, vec![remove], None).await
}
