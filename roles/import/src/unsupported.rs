//! What a Nacos 3 has that would not work after the switch.

use std::collections::BTreeMap;

use rollcall_base::admin_client::escaped;
use rollcall_meta_core::auth::encode_agent_name;
use serde::Deserialize;
use serde_json::Value;

use super::Fallible;
use super::job::ImportJob;
use super::routes::NacosRoute;

const PAGE_SIZE: usize = 100;
/// Ends the listing of a server that ignores the page number.
const PAGES_MAX: usize = 100;

/// Later releases keep these in tables of their own, which the copy of the config entries misses.
const DESCRIPTIONS: [(NacosRoute, &str); 3] = [
    (NacosRoute::McpServers, "MCP server"),
    (NacosRoute::Agents, "agent"),
    (NacosRoute::Prompts, "prompt"),
];
const LACKING: [(NacosRoute, &str); 2] =
    [(NacosRoute::Skills, "skills"), (NacosRoute::AgentSpecs, "agent specs")];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AiPage {
    total_count: usize,
    page_items: Option<Vec<Value>>,
}

/// A line for each finding.
pub(super) fn find(job: &ImportJob<'_>) -> Fallible<Vec<String>> {
    if job.source.major_version()? < 3 {
        return Ok(Vec::new());
    }
    let mut found = Vec::from_iter(lock_clients(job)?);
    for namespace in job.source.namespaces()?.ids {
        for (route, what) in LACKING {
            if page(job, route, &namespace, 1)?.is_some_and(|it| it.total_count > 0) {
                found.push(format!(
                    "Nacos has {what} in the namespace {namespace}, which Rollcall does not support"
                ));
            }
        }
        for (route, what) in DESCRIPTIONS {
            for item in all(job, route, &namespace)? {
                let (name, group, data_ids) = entries_of(route, &item);
                if !has_any(job, &namespace, group, &data_ids)? {
                    let advice =
                        "Nacos keeps it outside its config entries, so create it in Rollcall";
                    found.push(format!("{what} {namespace}/{name} is missing: {advice}"));
                }
            }
        }
    }
    Ok(found)
}

/// Only the node at the URL reports its connections.
fn lock_clients(job: &ImportJob<'_>) -> Fallible<Option<String>> {
    let connections: Option<BTreeMap<String, Value>> =
        job.source.find(NacosRoute::Connections, &[])?;
    let mut clients = connections.iter().flat_map(BTreeMap::values).map(|it| &it["metaInfo"]);
    let address = clients
        .find(|it| it["labels"]["module"] == "lock")
        .map(|it| it["clientIp"].as_str().unwrap_or("?"));
    Ok(address.map(|it| format!("the client at {it} uses the distributed locks of Nacos, which Rollcall does not support")))
}

fn page(
    job: &ImportJob<'_>,
    route: NacosRoute,
    namespace: &str,
    number: usize,
) -> Fallible<Option<AiPage>> {
    let [number, size] = [number, PAGE_SIZE].map(|it| it.to_string());
    job.source.find(
        route,
        &[("namespaceId", namespace), ("search", "blur"), ("pageNo", &number), ("pageSize", &size)],
    )
}

fn all(job: &ImportJob<'_>, route: NacosRoute, namespace: &str) -> Fallible<Vec<Value>> {
    let mut items = Vec::new();
    for number in 1..=PAGES_MAX {
        let Some(AiPage { total_count, page_items }) = page(job, route, namespace, number)? else {
            break;
        };
        items.extend(page_items.unwrap_or_default());
        if number * PAGE_SIZE >= total_count {
            break;
        }
    }
    Ok(items)
}

/// An item's name, and the group and the dataIds of the entries of which Rollcall needs one.
fn entries_of(route: NacosRoute, item: &Value) -> (&str, &'static str, Vec<String>) {
    let [name, id, key] =
        ["name", "id", "promptKey"].map(|it| item[it].as_str().unwrap_or_default());
    match route {
        NacosRoute::McpServers => {
            (name, "mcp-server-versions", vec![format!("{id}-mcp-versions.json")])
        }
        NacosRoute::Agents => (name, "agent", vec![encode_agent_name(name)]),
        _ => (
            key,
            "nacos-ai-prompt",
            ["json", "label-version-mapping.json"].map(|it| format!("{key}.{it}")).into(),
        ),
    }
}

fn has_any(
    job: &ImportJob<'_>,
    namespace: &str,
    group: &str,
    data_ids: &[String],
) -> Fallible<bool> {
    for data_id in data_ids {
        let path = format!(
            "/api/config?namespace={}&group={group}&dataId={}",
            escaped(namespace),
            escaped(data_id)
        );
        match job.target.get::<Value>(&path) {
            Ok(_) => return Ok(true),
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => {}
        }
    }
    Ok(false)
}
