//! Manages remote data centers, whose services are visible to subscribers with global scope, and to
//! all consumers during a failover.

pub(super) mod identity;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use rollcall_base::admin_api::settings::{CenterList, RemoteCenter};
use rollcall_base::config::center_server;
use rollcall_base::http::params::{self, Params};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::text::near_matches;
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::{Pattern, Permission};
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::{MetaCommand, MetaRefusal, MetaState};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use serde_json::json;

use super::{ApiCall, meta, openness, patterns};
use crate::node::{AdminNode, ProposalError};
use crate::operations::settings;
use crate::queries::survey;

/// The delay before a failed proposal of a configured data center is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// `/api/centers?health=`. With `health=false`, no node is queried.
pub async fn list(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let list = match call.params.boolean("health")? {
        Some(false) => configured(node),
        _ => with_health(node).await,
    };
    Ok(reply::json(&list))
}

/// All remote data centers, with their state on all session nodes.
pub async fn with_health(node: &dyn AdminNode) -> CenterList {
    let mut list = configured(node);
    let mut health = survey::centers::gather(node).await;
    list.others.iter_mut().for_each(|it| it.health = health.remove(&*it.name));
    list
}

fn configured(node: &dyn AdminNode) -> CenterList {
    let all = Center::all(&node.meta());
    let others = all.iter().map(|it| describe(it, &all)).collect();
    CenterList { data_center: node.facts().data_center, others }
}

fn describe(center: &Center, all: &[Center]) -> RemoteCenter {
    let has_failover = |it: &Center| !it.options.failover.is_empty();
    let others = all.iter().filter(|it| it.name != center.name && has_failover(it));
    let earlier =
        others.filter(|it| (it.options.rank, &it.name) < (center.options.rank, &center.name));
    RemoteCenter {
        name: center.name.to_string(),
        servers: center.servers.clone(),
        failover: center.options.failover.clone(),
        failover_order: has_failover(center).then(|| earlier.count() + 1),
        is_paused: center.options.is_paused,
        health: None,
    }
}

/// `/api/centers/add?name=&servers=&failover=&noFailover=`: adds a data center, or replaces the
/// servers of an existing one. Options that the request omits are kept.
pub async fn add(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let name = name(call)?;
    if name == node.facts().data_center {
        return Ok(reply::refused(message!(
            "center_is_local",
            "{name:?} is the local data center; use the name of the remote one",
            name
        )));
    }
    let servers = servers(call.params.required("servers")?)?;
    let mut warnings = Vec::new();
    let failover = failover(&call.params, &mut warnings)?;
    // The identity check, the rank and the limit depend on the other data centers.
    settings::require_current(node).await?;
    match identity::check(node, name, &servers).await {
        Ok(doubts) => warnings.extend(doubts),
        Err(why) => return Ok(reply::refused(why)),
    }
    store(node, warnings, |all| {
        let existing = all.iter().find(|center| *center.name == *name);
        let max = limits::CENTERS_MAX;
        if existing.is_none() && all.len() >= max {
            return Err(message!(
                "center_limit",
                "the limit of {max} remote data centers is reached",
                max
            ));
        }
        let mut options = existing.map(|it| it.options.clone()).unwrap_or_default();
        if let Some(patterns) = &failover {
            if patterns.is_empty() {
                options.rank = 0;
            } else if options.failover.is_empty() {
                let highest = all.iter().map(|it| it.options.rank).max();
                options.rank = highest.unwrap_or_default().saturating_add(1).max(node.wall_ms());
            }
            options.failover.clone_from(patterns);
        }
        Ok(Center { options, ..Center::new(name.into(), servers.clone()) })
    })
    .await
}

/// `/api/centers/pause?name=` and `/api/centers/resume?name=`.
pub async fn pause(
    node: &dyn AdminNode,
    call: &ApiCall,
    is_paused: bool,
) -> Result<HttpResponse, ApiError> {
    let name = name(call)?;
    store(node, Vec::new(), |all| {
        let mut center = find(all, name)?.clone();
        center.options.is_paused = is_paused;
        Ok(center)
    })
    .await
}

/// Stores the data center that `decide` derives from the current ones, and responds with it.
async fn store(
    node: &dyn AdminNode,
    warnings: Vec<Message>,
    decide: impl Fn(&[Center]) -> Result<Center, Message>,
) -> Result<HttpResponse, ApiError> {
    let stored = RefCell::new(None);
    let changed = settings::change(node, |state| {
        let all = Center::all(state);
        Ok(decide(&all).map(|center| {
            stored.replace(Some(json!(describe(&center, &all))));
            Some(put(state, &center))
        }))
    });
    Ok(match changed.await? {
        Ok(()) => openness::confirm(stored.take(), warnings, 0),
        Err(why) => reply::refused(why),
    })
}

/// The command has the version after the stored one, so it is refused if another change came first.
fn put(state: &MetaState, center: &Center) -> MetaCommand {
    let data_info_id = Center::id(&center.name);
    let version = state.provided(&data_info_id).map_or(1, |it| it.version.saturating_add(1));
    MetaCommand::Put { version, data_info_id, value: center.value() }
}

/// Adds a data center from the configuration file, unless the cluster already has a record of it,
/// even a paused or removed one. Retries until the cluster accepts or refuses it.
pub async fn configure(node: Rc<dyn AdminNode>, center: Center) {
    while node.meta().provided(&Center::id(&center.name)).is_none() {
        let command = put(&node.meta(), &center);
        match node.propose(command).await {
            Ok(_) => {
                tracing::info!(target: "rollcall::admin::centers", center = &*center.name, "remote data center added")
            }
            // This node had not seen the record yet.
            Err(ProposalError::Refused(MetaRefusal::NotNewer { .. })) => return,
            Err(ProposalError::Refused(why)) => {
                tracing::error!(target: "rollcall::admin::centers", center = &*center.name, %why, "cannot add the remote data center");
                return;
            }
            Err(_) => rt::sleep(RETRY_DELAY).await,
        }
    }
}

/// `/api/centers/remove?name=`: removes a data center and hides its services.
pub async fn remove(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let name = name(call)?;
    let changed = settings::change(node, |state| {
        Ok(find(&Center::all(state), name).map(|_| {
            let data_info_id = Center::id(name);
            let version = meta::next_version(node, &data_info_id);
            Some(MetaCommand::Remove { version, data_info_id })
        }))
    });
    changed.await.map(meta::response)
}

fn find<'a>(all: &'a [Center], name: &str) -> Result<&'a Center, Message> {
    all.iter().find(|center| *center.name == *name).ok_or_else(|| {
        let near = near_matches::among(name, all.iter().map(|it| &*it.name));
        message!("center_unknown", "unknown remote data center {name:?}{near}", name, near)
    })
}

pub fn name(call: &ApiCall) -> Result<&str, ApiError> {
    let name = call.params.required("name")?;
    let is_plain = !name.contains(|c: char| c.is_whitespace() || c.is_control());
    if is_plain && name.len() <= limits::NAME_BYTES_MAX {
        Ok(name)
    } else {
        Err(ApiError::Parameter {
            name: "name",
            why: message!(
                "center_name",
                "must be at most {limit} bytes long and contain no whitespace",
                limit = limits::NAME_BYTES_MAX
            ),
        })
    }
}

fn servers(text: &str) -> Result<Vec<Box<str>>, ApiError> {
    let server = |text: &str| {
        center_server(text.trim()).ok_or_else(|| ApiError::Parameter {
            name: "servers",
            why: message!("center_servers", "must list session servers (10.1.0.1) or discovery URLs (http://10.1.0.1), not {text:?}", text),
        })
    };
    let servers: Result<Vec<_>, _> = text.split(',').map(server).collect();
    params::bounded("servers", servers?)
}

/// The patterns in all parameters `failover`, or none for `noFailover`. `None` keeps the stored ones.
fn failover(
    params: &Params,
    warnings: &mut Vec<Message>,
) -> Result<Option<Vec<Pattern>>, ApiError> {
    let invalid = |why: Message| Err(ApiError::Parameter { name: "failover", why });
    let lists = params.pairs().filter(|(name, _)| *name == "failover");
    let mut texts = Vec::new();
    for text in lists.flat_map(|(_, list)| list.split(',')).map(str::trim) {
        let (count_max, bytes_max) = (limits::CENTER_PATTERNS_MAX, limits::NAME_BYTES_MAX);
        if text.is_empty() || text.len() > bytes_max || text.contains(char::is_control) {
            return invalid(message!(
                "center_patterns",
                "must list patterns of 1 to {bytes_max} bytes without control characters",
                bytes_max
            ));
        } else if text.split("#@#").count() > 3 {
            return invalid(message!(
                "center_pattern",
                "must be SERVICE[#@#NAMESPACE[#@#GROUP]], not {text:?}",
                text
            ));
        } else if texts.contains(&text) {
            continue;
        } else if texts.len() == count_max {
            return invalid(message!(
                "center_pattern_count",
                "must list at most {count_max} patterns",
                count_max
            ));
        }
        texts.push(text);
    }
    match (params.boolean("noFailover")?.unwrap_or_default(), texts.is_empty()) {
        (true, false) => {
            invalid(message!("center_no_failover", "cannot be combined with noFailover"))
        }
        (false, true) => Ok(None),
        _ => Ok(Some(patterns::parse(&texts.join(","), Permission::Subscribe, &[], warnings))),
    }
}
