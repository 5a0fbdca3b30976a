//! The handlers of the meta port (9615): the blacklist and stored values.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use rollcall_base::http::params::{self, Params};
use rollcall_base::http::reply::{self, ApiError, ChangeResult, CommonResponse, GenericResponse};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::address_lists::AddressList;
use rollcall_meta_core::auth::{is_access_id, public_value};
use rollcall_meta_core::cluster_settings::is_record;
use rollcall_meta_core::{Blacklist, MetaCommand, Switch, replicas_id};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::DataInfoId;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{ApiCall, openness};
use crate::node::{AdminNode, ProposalOutcome, split_refusal};
use crate::operations::settings;

/// `/decisionMode`: validates the mode and ignores it. SOFARegistry 5.4.2 stores it but never reads
/// it, so the endpoint exists only for scripts that set it.
pub async fn decision_mode(_: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    match call.request.body.trim_ascii() {
        b"" | b"\"RUNTIME\"" | b"\"OFF\"" => Ok(reply::success()),
        _ => Err(ApiError::Body {
            why: message!("print_switch_body", "must be \"RUNTIME\" or \"OFF\", with the quotes"),
        }),
    }
}

/// `/blacklist/update`: replaces the blacklist.
pub async fn blacklist(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let text = std::str::from_utf8(&call.request.body);
    let text = text.map_err(|_| ApiError::Body {
        why: message!("parameter_encoding", "is not valid UTF-8"),
    })?;
    let command = MetaCommand::Blacklist {
        blacklist: parse_blacklist(text)?,
        text: text.into(),
        version: clock_version(node),
    };
    apply(node, command).await
}

fn parse_blacklist(text: &str) -> Result<Blacklist, ApiError> {
    let body = serde_json::from_str::<Value>(text);
    let body = body.map_err(|error| ApiError::Body {
        why: message!("parameter_json", "is not JSON: {error}", error),
    })?;
    let invalid = |why: Message| ApiError::Body { why };
    let types = body
        .as_object()
        .ok_or_else(|| invalid(message!("expected_object", "must be an object")))?;
    let mut blacklist = Blacklist::default();
    for (name, matches) in types {
        let list = match name.as_str() {
            "FORBIDDEN_PUB" => &mut blacklist.publishers,
            "FORBIDDEN_SUB_BY_PREFIX" => &mut blacklist.subscribers,
            other => {
                return Err(invalid(message!(
                    "blacklist_list",
                    "has the unknown list {other:?}; expected FORBIDDEN_PUB or FORBIDDEN_SUB_BY_PREFIX",
                    other
                )));
            }
        };
        let matches = matches.as_object().ok_or_else(|| {
            invalid(message!("blacklist_field", "field {name} must be an object", name))
        })?;
        for (how, ips) in matches {
            if how != "IP_FULL" {
                return Err(invalid(message!(
                    "blacklist_match",
                    "field {name} supports only IP_FULL, not {how}",
                    name,
                    how
                )));
            }
            list.extend(parse_ips(name, ips)?);
        }
    }
    Ok(blacklist)
}

fn parse_ips(name: &str, ips: &Value) -> Result<BTreeSet<IpAddr>, ApiError> {
    let invalid = |what: &Value| ApiError::Body {
        why: message!(
            "blacklist_addresses",
            "field {name}.IP_FULL must list IP addresses, not {what}",
            name,
            what
        ),
    };
    let parse = |ip: &Value| {
        let parsed = ip.as_str().and_then(|text| text.trim().parse::<IpAddr>().ok());
        parsed.map(|ip| ip.to_canonical()).ok_or_else(|| invalid(ip))
    };
    ips.as_array().ok_or_else(|| invalid(ips))?.iter().map(parse).collect()
}

/// A stored value in a request body.
struct StoredValueRequest {
    id: DataInfoId,
    version: i64,
    data: Option<Arc<str>>,
}

impl StoredValueRequest {
    fn parse(call: &ApiCall) -> Result<Self, ApiError> {
        let body = params::json_body(call.headers(), &call.request.body)?;
        let fields = body
            .as_object()
            .ok_or(ApiError::Body { why: message!("expected_object", "must be an object") })?;
        if let Some(unknown) =
            fields.keys().find(|name| !PERSISTENCE_FIELDS.contains(&name.as_str()))
        {
            let why = message!(
                "body_unknown_field",
                "has the unknown field {unknown:?}; expected {fields}",
                unknown,
                fields = PERSISTENCE_FIELDS.join(", ")
            );
            return Err(ApiError::Body { why });
        }
        let name = |name| {
            text_field(fields, name)?
                .filter(|text| !text.trim().is_empty())
                .ok_or(ApiError::missing(name))
        };
        let id = DataInfoId::new(&name("dataId")?, &name("instanceId")?, &name("group")?);
        if is_record(&id) {
            let why = message!(
                "setting_of_cluster",
                "{id} is a cluster-wide setting: change it in the configuration of all nodes",
                id
            );
            return Err(ApiError::Invalid { why });
        }
        Ok(Self {
            id,
            version: version_field(fields)?,
            data: text_field(fields, "data")?.map(Into::into),
        })
    }
}

const PERSISTENCE_FIELDS: [&str; 5] = ["dataId", "group", "instanceId", "version", "data"];

/// Reads a string field. Like Java's parser, it also accepts a number or a boolean.
fn text_field(fields: &Map<String, Value>, name: &'static str) -> Result<Option<String>, ApiError> {
    match fields.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(scalar @ (Value::Number(_) | Value::Bool(_))) => Ok(Some(scalar.to_string())),
        Some(_) => {
            Err(ApiError::Parameter { name, why: message!("parameter_string", "must be a string") })
        }
    }
}

fn version_field(fields: &Map<String, Value>) -> Result<i64, ApiError> {
    let text = text_field(fields, "version")?.ok_or(ApiError::missing("version"))?;
    let version = text.trim().parse::<i64>().ok().filter(|version| *version >= 0);
    version.ok_or_else(|| ApiError::Parameter {
        name: "version",
        why: message!(
            "parameter_value_version",
            "must be an integer from 0 to 2^63 - 1, not {text}",
            text
        ),
    })
}

/// `/persistentData/put`.
pub async fn put(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let StoredValueRequest { id, version, data } = StoredValueRequest::parse(call)?;
    let value = data.ok_or(ApiError::missing("data"))?;
    prepare_change(node, call, &id).await?;
    openness::apply(node, call, vec![put_command(id, version, value)?], None, Vec::new()).await
}

/// Checks the caller's role. For a key or a role it also catches up, because the guards depend on all keys.
async fn prepare_change(
    node: &dyn AdminNode,
    call: &ApiCall,
    id: &DataInfoId,
) -> Result<(), ApiError> {
    call.check_may_set(id)?;
    if is_access_id(id) {
        settings::require_current(node).await?;
    }
    Ok(())
}

/// The command that stores a value. The id of a built-in setting yields that setting's own command.
pub fn put_command(id: DataInfoId, version: i64, value: Arc<str>) -> Result<MetaCommand, ApiError> {
    if let Some(switch) = Switch::ALL.into_iter().find(|switch| switch.data_info_id() == id) {
        let on = value.parse().map_err(|_| ApiError::Parameter {
            name: "data",
            why: message!(
                "parameter_switch",
                "must be true or false for {id}, not {value:?}",
                id,
                value
            ),
        })?;
        return Ok(MetaCommand::SetSwitch { switch, on, version });
    }
    if id == Blacklist::data_info_id() {
        let blacklist = parse_blacklist(&value)?;
        return Ok(MetaCommand::Blacklist { blacklist, text: value, version });
    }
    if id == replicas_id() {
        let copies = super::cluster::parse_replica_count("data", &value)?;
        return Ok(MetaCommand::SetReplicas { copies, version });
    }
    if AddressList::ALL.iter().any(|list| list.id() == id) {
        AddressList::parse(&value).map_err(|why| ApiError::Parameter { name: "data", why })?;
    }
    Ok(MetaCommand::Put { data_info_id: id, version, value })
}

/// `/persistentData/remove`.
pub async fn remove(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let StoredValueRequest { id, version, .. } = StoredValueRequest::parse(call)?;
    prepare_change(node, call, &id).await?;
    let remove = MetaCommand::Remove { data_info_id: id, version };
    openness::apply(node, call, vec![remove], None, Vec::new()).await
}

pub async fn apply(node: &dyn AdminNode, command: MetaCommand) -> Result<HttpResponse, ApiError> {
    match split_refusal(node.propose(command).await)? {
        Ok(ProposalOutcome { affected: 0, .. }) => Ok(reply::success()),
        Ok(ProposalOutcome { affected, .. }) => {
            Ok(reply::with_result(reply::success(), ChangeResult::Applied(affected)))
        }
        Err(refusal) => Ok(reply::refused(refusal.to_message())),
    }
}

/// The response to a change that may have been refused.
pub(super) fn response(outcome: Result<(), Message>) -> HttpResponse {
    outcome.map_or_else(reply::refused, |()| reply::success())
}

/// `/persistentData/query?dataInfoId=`.
pub async fn provided(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct StoredValueJson<'a> {
        data_id: &'a str,
        group: &'a str,
        instance_id: &'a str,
        version: i64,
        data: std::sync::Arc<str>,
    }
    let id = params::data_info_id("dataInfoId", call.params.required("dataInfoId")?)?;
    let meta = node.meta();
    let data = meta.provided(&id).and_then(|provided| {
        Some(StoredValueJson {
            data_id: id.data_id(),
            group: id.group(),
            instance_id: id.instance_id(),
            version: provided.version,
            data: public_value(&id, provided.value.as_ref()?)?,
        })
    });
    Ok(reply::json(&GenericResponse { success: true, message: None, data }))
}

/// `/datacenter/query`.
pub async fn data_center(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    reply::json(&CommonResponse { success: true, message: Some(&node.facts().data_center) })
}

/// `/shutdown/update` with the form field `shutdown`.
pub async fn shutdown(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let form = Params::from_form(call.headers(), &call.request.body)?;
    let text = form.required("shutdown")?;
    let requested = text.parse().map_err(|_| ApiError::Parameter {
        name: "shutdown",
        why: message!("parameter_boolean", "must be true or false, not {text:?}", text),
    })?;
    apply(node, MetaCommand::Shutdown { requested }).await
}

/// `/shutdown/query`.
pub async fn shutdown_query(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    reply::json(&json!({ "switch": node.meta().is_shutdown_requested().to_string() }))
}

/// The version for a setting: the wall clock, as in SOFARegistry 5.4.2. The meta state raises it if
/// it would not increase.
pub(crate) fn clock_version(node: &dyn AdminNode) -> i64 {
    i64::try_from(node.wall_ms()).unwrap_or(i64::MAX)
}

/// The clock version, raised if necessary above the version stored under `id`.
pub(crate) fn next_version(node: &dyn AdminNode, id: &DataInfoId) -> i64 {
    let stored = node.meta().provided(id).map(|it| it.version);
    let now = clock_version(node);
    stored.map_or(now, |stored| now.max(stored.saturating_add(1)))
}
