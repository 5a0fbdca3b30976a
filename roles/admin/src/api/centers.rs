//! Manages remote data centers, whose services are visible to subscribers with global scope.

use std::rc::Rc;
use std::time::Duration;

use rollcall_base::admin_api::settings::{CenterList, RemoteCenter};
use rollcall_base::config::center_server;
use rollcall_base::http::params;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::text::near_matches;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::centers::Center;

use super::{ApiCall, meta};
use crate::node::{AdminNode, ProposalError};
use crate::operations::settings;

/// The delay before a failed proposal of a configured data center is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// `/api/centers`.
pub(crate) async fn list(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let centers = Center::all(&node.meta()).into_iter();
    let others = centers.map(|it| RemoteCenter { name: it.name.to_string(), servers: it.servers });
    reply::json(&CenterList { data_center: node.facts().data_center, others: others.collect() })
}

/// `/api/centers/add?name=&servers=`: adds a data center, or replaces the servers of an existing
/// one.
pub(crate) async fn add(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let name = name(call)?;
    if name == node.facts().data_center {
        return Ok(reply::refused(&format!(
            "{name:?} is the local data center; use the name of the remote one"
        )));
    }
    let changed = settings::change(node, |state| {
        let existing = Center::all(state);
        let exists = existing.iter().any(|center| *center.name == *name);
        let max = limits::CENTERS_MAX;
        if !exists && existing.len() >= max {
            let why = format!("the limit of {max} remote data centers is reached");
            return Ok(Err(why));
        }
        let center =
            Center { name: name.into(), servers: servers(call.params.required("servers")?)? };
        Ok(Ok(Some(put(node, &center))))
    });
    changed.await.map(meta::response)
}

fn put(node: &dyn AdminNode, center: &Center) -> MetaCommand {
    let data_info_id = Center::id(&center.name);
    MetaCommand::Put {
        version: meta::next_version(node, &data_info_id),
        data_info_id,
        value: center.value(),
    }
}

/// Adds a data center from the configuration file, unless the cluster already has a record of it,
/// even a removed one. Retries until the cluster accepts or refuses it.
pub async fn configure(node: Rc<dyn AdminNode>, center: Center) {
    while node.meta().provided(&Center::id(&center.name)).is_none() {
        let command = put(&*node, &center);
        match node.propose(command).await {
            Ok(_) => {
                tracing::info!(target: "rollcall::admin::centers", center = &*center.name, "remote data center added")
            }
            Err(ProposalError::Refused(why)) => {
                tracing::error!(target: "rollcall::admin::centers", center = &*center.name, %why, "cannot add the remote data center");
                return;
            }
            Err(_) => rt::sleep(RETRY_DELAY).await,
        }
    }
}

/// `/api/centers/remove?name=`: removes a data center and hides its services.
pub(crate) async fn remove(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let name = name(call)?;
    let changed = settings::change(node, |state| {
        let existing = Center::all(state);
        if !existing.iter().any(|center| *center.name == *name) {
            let near = near_matches::among(name, existing.iter().map(|it| &*it.name));
            return Ok(Err(format!("unknown remote data center {name:?}{near}")));
        }
        let data_info_id = Center::id(name);
        let remove =
            MetaCommand::Remove { version: meta::next_version(node, &data_info_id), data_info_id };
        Ok(Ok(Some(remove)))
    });
    changed.await.map(meta::response)
}

pub(crate) fn name(call: &ApiCall) -> Result<&str, ApiError> {
    let name = call.params.required("name")?;
    let is_plain = !name.contains(|c: char| c.is_whitespace() || c.is_control());
    if is_plain && name.len() <= limits::NAME_BYTES_MAX {
        Ok(name)
    } else {
        Err(ApiError::Parameter {
            name: "name",
            why: format!(
                "must be at most {} bytes long and contain no whitespace",
                limits::NAME_BYTES_MAX
            ),
        })
    }
}

fn servers(text: &str) -> Result<Vec<Box<str>>, ApiError> {
    let server = |text: &str| {
        center_server(text.trim()).ok_or_else(|| ApiError::Parameter {
            name: "servers",
            why: format!(
                "must list session servers (10.1.0.1) or discovery URLs (http://10.1.0.1), not {text:?}"
            ),
        })
    };
    let servers: Result<Vec<_>, _> = text.split(',').map(server).collect();
    params::bounded("servers", servers?)
}
