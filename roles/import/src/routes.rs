//! The paths that an import reads in each version of Nacos, and what their responses mean.
//!
//! Callers use the parameters and the shapes of Nacos 1 and 2. Those of Nacos 3 are translated here.

use std::collections::BTreeMap;

use rollcall_base::config::redaction::redact;
use serde_json::{Value, json};

use super::response::nacos::{
    CatalogInstances, CatalogSettings, ClusterDetailV3, EntryRow, EntryVersion, GrayRuleV3, GrayV3,
    HistoryRow, NamespaceRow, PageSize, PermissionRow, ResultCode, RoleRow, RowPage, UserRow,
};
use super::response::{decode, parse};
use super::target::query;

/// The codes with which Nacos confirms that it has no such resource, and no such service.
const ABSENT_CODES: [i64; 2] = [20_004, 21_008];

/// A family of paths. `V1` includes the few that Nacos 2 has only under `v2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceApi {
    V1,
    V3,
}

/// Something that an import reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NacosRoute {
    State,
    Namespaces,
    ServiceNames,
    /// All services of a namespace, with their instances.
    Overview,
    Instances,
    Settings,
    Switches,
    Clients,
    /// The instances that one client has registered.
    Published,
    EntryNames,
    EntrySearch,
    Entry,
    Beta,
    /// A version by tag. Nacos 3.0 and the first releases of 3.2 lack this route.
    Tagged,
    /// A page of the history of an entry.
    History,
    HistoryRecord,
    Users,
    Roles,
    Permissions,
    /// The gRPC connections of one node.
    Connections,
    McpServers,
    Agents,
    Prompts,
    Skills,
    AgentSpecs,
}

impl NacosRoute {
    /// The path below the context path, if that API has one.
    pub(super) fn path(self, api: SourceApi) -> Option<&'static str> {
        let only_v3 = |path| (api == SourceApi::V3).then_some(path);
        let (v1, v3) = match self {
            Self::State => ("v1/console/server/state", Some("v3/admin/core/state")),
            Self::Namespaces => ("v1/console/namespaces", Some("v3/admin/core/namespace/list")),
            Self::ServiceNames => ("v1/ns/service/names", None),
            Self::Overview => ("v1/ns/catalog/services", Some("v3/admin/ns/service/list")),
            Self::Instances => ("v1/ns/catalog/instances", None),
            Self::Settings => ("v1/ns/catalog/service", Some("v3/admin/ns/service")),
            Self::Switches => ("v1/ns/operator/switches", Some("v3/admin/ns/ops/switches")),
            Self::Clients => ("v2/ns/client/list", Some("v3/admin/ns/client/list")),
            Self::Published => {
                ("v2/ns/client/publish/list", Some("v3/admin/ns/client/publish/list"))
            }
            Self::EntryNames => ("v1/cs/history/configs", Some("v3/admin/cs/history/configs")),
            Self::EntrySearch => ("v1/cs/configs", Some("v3/admin/cs/config/list")),
            Self::Entry => ("v1/cs/configs", Some("v3/admin/cs/config")),
            Self::Beta => ("v1/cs/configs", Some("v3/admin/cs/config/beta")),
            Self::Tagged => return only_v3("v3/admin/cs/config/gray"),
            Self::Connections => return only_v3("v3/admin/core/loader/current"),
            Self::McpServers => return only_v3("v3/admin/ai/mcp/list"),
            Self::Agents => return only_v3("v3/admin/ai/a2a/list"),
            Self::Prompts => return only_v3("v3/admin/ai/prompt/list"),
            Self::Skills => return only_v3("v3/admin/ai/skills/list"),
            Self::AgentSpecs => return only_v3("v3/admin/ai/agentspecs/list"),
            Self::History => ("v1/cs/history", Some("v3/admin/cs/history/list")),
            Self::HistoryRecord => ("v1/cs/history", Some("v3/admin/cs/history")),
            Self::Users => ("v1/auth/users", Some("v3/auth/user/list")),
            Self::Roles => ("v1/auth/roles", Some("v3/auth/role/list")),
            Self::Permissions => ("v1/auth/permissions", Some("v3/auth/permission/list")),
        };
        match api {
            SourceApi::V1 => Some(v1),
            SourceApi::V3 => v3,
        }
    }

    /// The query string: the given parameters, and those that select the route.
    pub(super) fn parameters(self, api: SourceApi, pairs: &[(&str, &str)]) -> String {
        let fixed: &[(&str, &str)] = match (self, api) {
            (Self::Overview, _) => &[("withInstances", "true")],
            (Self::EntrySearch, _) => &[("search", "accurate"), ("dataId", ""), ("group", "")],
            (Self::Users | Self::Roles | Self::Permissions, _) => &[("search", "accurate")],
            (Self::Entry, SourceApi::V1) => &[("show", "all")],
            (Self::Beta, SourceApi::V1) => &[("beta", "true")],
            (Self::History, SourceApi::V1) => &[("search", "accurate")],
            _ => &[],
        };
        let mut all = BTreeMap::new();
        for &(name, value) in fixed.iter().chain(pairs) {
            match (api, name, value.split_once("@@")) {
                (SourceApi::V3, "tenant", _) => all.insert("namespaceId", value),
                (SourceApi::V3, "group", _) => all.insert("groupName", value),
                (SourceApi::V3, "serviceName", Some((group, service))) => {
                    all.insert("groupName", group);
                    all.insert(name, service)
                }
                _ => all.insert(name, value),
            };
        }
        query(&Vec::from_iter(all))
    }

    /// The result in a response, or `None` if Nacos has no such path. It is null only if Nacos confirms that the item is absent.
    pub(super) fn interpret(
        self,
        api: SourceApi,
        status: u16,
        body: &[u8],
    ) -> Result<Option<Value>, String> {
        let parsed = serde_json::from_slice::<Value>(body).ok();
        let code = parsed.as_ref().and_then(code_in);
        let is_absent = match (self, api) {
            (Self::Entry, SourceApi::V1) => status == 200 && body.trim_ascii().is_empty(),
            (Self::Settings | Self::Instances, SourceApi::V1) => status == 404,
            (Self::Entry | Self::Beta | Self::Tagged | Self::Settings | Self::Published, _) => {
                code.is_some_and(|it| ABSENT_CODES.contains(&it))
            }
            _ => false,
        };
        match status {
            _ if is_absent => Ok(Some(Value::Null)),
            200 => self
                .normalize(api, parsed.ok_or("the response is not JSON")?)
                .map(Some),
            _ if is_unknown_path(status) => Ok(None),
            401 | 403 => Err("permission denied; --username must name an administrator".to_owned()),
            400 => Err(redact(&String::from_utf8_lossy(body))
                .chars()
                .take(200)
                .collect()),
            300..=399 => Err("redirects are not followed; check the URL".to_owned()),
            // The console port of Nacos 3 returns 500 for a path that it lacks.
            _ if self == Self::State => Err("check that the URL has the clients' port, not the console's; if it does, check the log of Nacos".to_owned()),
            _ => Err("check the log of Nacos".to_owned()),
        }
    }

    fn normalize(self, api: SourceApi, body: Value) -> Result<Value, String> {
        let result = match (self, api) {
            (_, SourceApi::V3) => self.translate(unwrapped(body)?),
            (Self::Namespaces | Self::Beta | Self::Clients | Self::Published, _) => {
                Some(unwrapped(body)?)
            }
            _ => Some(body),
        };
        result
            .filter(|it| self.is_well_formed(it))
            .ok_or_else(|| "the response is incomplete or malformed".to_owned())
    }

    /// Gives a result of Nacos 3 the shape of Nacos 2.
    fn translate(self, mut result: Value) -> Option<Value> {
        match self {
            Self::Overview if is_partial(&result) => return None,
            Self::Overview => return result.get_mut("pageItems").map(Value::take),
            Self::Settings => return translate_settings(result),
            Self::EntryNames => translate_entries(&mut result)?,
            Self::EntrySearch => translate_entries(result.get_mut("pageItems")?)?,
            Self::Beta if result.is_object() => {
                let beta: GrayV3 = decode(&result).ok()?;
                let rule: GrayRuleV3 = parse(beta.gray_rule.as_bytes())?;
                result.as_object_mut()?.insert("betaIps".to_owned(), rule.expr.into());
            }
            // An operator can give any name to any rule, and the copy takes its tag from the name.
            Self::Tagged => {
                let version: GrayV3 = decode(&result).ok()?;
                let rule: GrayRuleV3 = parse(version.gray_rule.as_bytes())?;
                let tag = version.gray_name.strip_prefix("tag_")?;
                return (&*rule.kind == "tag" && rule.expr == tag).then_some(result);
            }
            Self::Published => {
                for row in result.as_array_mut()? {
                    rename(row.get_mut("publisherInfo")?, "clusterName", "cluster");
                    rename(row, "publisherInfo", "registeredInstance");
                    rename(row, "namespaceId", "namespace");
                    rename(row, "groupName", "group");
                }
            }
            _ => {}
        }
        Some(result)
    }

    /// Whether a result has the fields whose absence would delete or blank a copy.
    fn is_well_formed(self, result: &Value) -> bool {
        match self {
            Self::State | Self::ServiceNames | Self::Switches => result.is_object(),
            Self::Overview | Self::Clients | Self::Published => result.is_array(),
            // Every Nacos has the default namespace, and the user who reads the list.
            Self::Namespaces => decode::<Vec<NamespaceRow>>(result).is_ok_and(|it| !it.is_empty()),
            Self::Users => {
                decode::<RowPage<UserRow>>(result).is_ok_and(|it| !it.page_items.is_empty())
            }
            Self::Roles => decode::<RowPage<RoleRow>>(result).is_ok(),
            Self::Permissions => decode::<RowPage<PermissionRow>>(result).is_ok(),
            Self::Instances => decode::<CatalogInstances>(result).is_ok(),
            Self::Settings => decode::<CatalogSettings>(result).is_ok(),
            Self::EntryNames => decode::<Vec<EntryRow>>(result).is_ok(),
            Self::EntrySearch => decode::<RowPage<EntryRow>>(result).is_ok(),
            Self::Entry | Self::Tagged => decode::<EntryVersion>(result).is_ok(),
            Self::History => decode::<RowPage<HistoryRow>>(result).is_ok(),
            Self::Beta => {
                result.is_null()
                    || decode::<EntryVersion>(result).is_ok_and(|it| it.beta_ips.0.is_some())
            }
            Self::HistoryRecord
            | Self::Connections
            | Self::McpServers
            | Self::Agents
            | Self::Prompts
            | Self::Skills
            | Self::AgentSpecs => result.is_object(),
        }
    }
}

/// Nacos 3 returns 410 for an API that is turned off, and the naming module 501 for a path that it lacks.
pub(super) fn is_unknown_path(status: u16) -> bool {
    matches!(status, 404 | 410 | 501)
}

/// Whether a page has fewer rows than its list.
pub(super) fn is_partial(page: &Value) -> bool {
    decode::<PageSize>(page).is_ok_and(|size| {
        let count = size.page_items.map_or(0, |it| it.len());
        size.total_count.0.is_some_and(|total| total > count as u64)
    })
}

fn unwrapped(mut body: Value) -> Result<Value, String> {
    if let Some(code) = code_in(&body).filter(|it| ![0, 200].contains(it)) {
        return Err(format!("error code {code}; check the log of Nacos"));
    }
    body.get_mut("data").map(Value::take).ok_or_else(|| "the response has no data".to_owned())
}

fn code_in(body: &Value) -> Option<i64> {
    decode::<ResultCode>(body).ok()?.code.0
}

fn translate_settings(mut service: Value) -> Option<Value> {
    let by_name = service.as_object_mut()?.remove("clusterMap")?;
    let clusters = by_name.as_object().into_iter().flatten().map(|(name, it)| {
        let it: ClusterDetailV3 = decode(it).ok()?;
        Some(json!({
            "name": name,
            "healthChecker": it.health_checker,
            "defaultCheckPort": it.healthy_check_port,
            "useIPPort4Check": it.use_instance_port_for_check,
            "metadata": it.metadata,
        }))
    });
    rename(&mut service, "serviceName", "name");
    Some(json!({"service": service, "clusters": clusters.collect::<Option<Value>>()?}))
}

fn translate_entries(list: &mut Value) -> Option<()> {
    for row in list.as_array_mut()? {
        rename(row, "groupName", "group");
        rename(row, "modifyTime", "lastModified");
    }
    Some(())
}

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(fields) = object.as_object_mut()
        && let Some(value) = fields.remove(from)
    {
        fields.insert(to.to_owned(), value);
    }
}

#[cfg(test)]
mod tests;
