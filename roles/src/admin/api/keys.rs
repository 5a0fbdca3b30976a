//! Manages access keys, which grant publish, subscribe and admin permissions. A key's secret is
//! returned only by the request that adds the key.

use rollcall_core::auth::{ANONYMOUS, Key, Pattern, Power};
use rollcall_core::limits;
use rollcall_core::meta::MetaCommand;
use rollcall_io::http::Response;
use serde_json::json;

use super::{Asked, centers, meta};
use crate::admin::auth::access::Access;
use crate::admin::node::Node;
use crate::admin::reply::{OutcomeWith, Problem};
use crate::admin::{gather, reply};

/// `/api/access`.
pub(in crate::admin) fn list(node: &dyn Node) -> Response {
    let keys = Key::all(&node.meta());
    let entries = keys.iter().map(|(name, key)| {
        json!({
            "accessKey": name, "publish": key.publish, "subscribe": key.subscribe, "may": key.power(),
        })
    });
    reply::json(&entries.collect::<Vec<_>>())
}

/// `/api/access/add?name=&publish=&subscribe=&may=&anyway=`: adds a key, or changes the permissions
/// of an existing key, which keeps its secret.
pub(in crate::admin) async fn add(
    node: &dyn Node,
    asked: &Asked,
    access: &Access,
) -> Result<Response, Problem> {
    let name = centers::name(asked)?;
    if name.contains(':') {
        return Ok(reply::refused("a key name must not contain a colon"));
    }
    let Some(root) = &access.root else {
        return Ok(reply::refused(
            "access keys are derived from the cluster secret, and this cluster has none; set [cluster] secret_file",
        ));
    };
    let known = Key::all(&node.meta());
    let is_so = |name| asked.params.value(name) == Some("true");
    let shuts_out = known.is_empty() && name != ANONYMOUS && !access.demands_keys;
    if shuts_out && !is_so("anyway") {
        let clients = gather::counts(node).await?.connections;
        if clients > 0 {
            return Ok(reply::refused(&format!(
                "adding the first key locks out clients without a key, and {clients} clients are connected; first add a key named \
                 {ANONYMOUS} with their permissions, or pass --anyway"
            )));
        }
    }
    if known.len() >= limits::ACCESS_KEYS_MAX && !known.contains_key(name) {
        let why = format!(
            "the limit of {} access keys is reached",
            limits::ACCESS_KEYS_MAX
        );
        return Ok(reply::refused(&why));
    }
    let patterns = |of| {
        let texts = asked.params.value(of).unwrap_or_default().split(',');
        let texts = texts.map(str::trim).filter(|text| !text.is_empty());
        texts.map(Pattern::from).collect()
    };
    let may = asked
        .params
        .value("may")
        .map_or(Ok(Power::Nothing), str::parse);
    let may = may.map_err(|why: &str| Problem::Parameter {
        name: "may",
        why: why.to_owned(),
    })?;
    let born_ms = known.get(name).map_or(node.wall_ms(), |key| key.born_ms);
    let key = Key::new(patterns("publish"), patterns("subscribe"), may, born_ms);
    let data_info_id = Key::id(name);
    let put = MetaCommand::Put {
        version: meta::next_version(node, &data_info_id),
        data_info_id,
        value: key.value(),
    };
    match reply::of_command(node.propose(put).await)? {
        Err(refusal) => Ok(reply::refused(&refusal.to_string())),
        Ok(_) => Ok(reply::json(&OutcomeWith {
            success: true,
            message: None,
            data: json!({ "accessKey": name, "secretKey": key.secret(root, name) }),
        })),
    }
}

/// `/api/access/remove?name=`: revokes a key.
pub(in crate::admin) async fn remove(node: &dyn Node, asked: &Asked) -> Result<Response, Problem> {
    let name = centers::name(asked)?;
    if Key::find(&node.meta(), name).is_none() {
        return Ok(reply::refused(&format!("unknown access key {name:?}")));
    }
    let data_info_id = Key::id(name);
    let remove = MetaCommand::Remove {
        version: meta::next_version(node, &data_info_id),
        data_info_id,
    };
    meta::apply(node, remove).await
}
