//! Disables and enables clients.
//!
//! There are two kinds. A one-time change, by connection (SOFARegistry 5.4.2) or by address on this
//! node (6.x), does not affect later registrations. A persistent change (6.x) keeps the address
//! disabled until it is enabled. As an extension, a request can name one of the applications that
//! share an address.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use rollcall_base::config::SofaFormat;
use rollcall_base::http::params::{self, Params};
use rollcall_base::http::reply::{self, ApiError, ChangeResult, CommonResponse, GenericResponse};
use rollcall_core::query::AdminCommand;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::address_lists::AddressList;
use rollcall_meta_core::{MetaCommand, OffApp, OffClient};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::Name;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{ApiCall, address_lists, session_nodes};
use crate::node::{AdminNode, ProposalOutcome, split_refusal};

/// Whether to disable or enable clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAction {
    Disable,
    Enable,
}

/// A change of the stored list of disabled clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PersistentChange {
    Disable,
    /// Disables the publishers of each client, its subscribers, or both.
    DisableBySide,
    /// Enables clients and closes their connections, so that they register again.
    Enable,
    /// Enables clients and leaves their connections open.
    Reduce,
}

/// `/api/clients/off` and `/on` with `{"connectIds":[…]}`, each `"ip:port"` or a 6.x object.
///
/// An unknown connection is not an error: operators send the request to all nodes, and only one has
/// the connection.
pub async fn connections(
    node: &dyn AdminNode,
    call: &ApiCall,
    action: ClientAction,
) -> Result<HttpResponse, ApiError> {
    if call.request.body.is_empty() {
        return Ok(reply::refused(Message::verbatim("Request can not be null.")));
    }
    let body = params::json_body(call.headers(), &call.request.body)?;
    let connections = connect_ids(&body)?;
    if connections.is_empty() {
        return Ok(reply::refused(Message::verbatim("ConnectIds can not be null.")));
    }
    let command = match action {
        ClientAction::Disable => {
            AdminCommand::DropRegistrations(ClientSelector::by_connections(connections))
        }
        ClientAction::Enable => {
            AdminCommand::Reconnect(ClientSelector::by_connections(connections))
        }
    };
    let affected = node.execute(command).await?;
    Ok(applied(affected))
}

fn connect_ids(body: &Value) -> Result<Vec<SocketAddr>, ApiError> {
    let invalid = || ApiError::Body {
        why: message!("connect_ids_body", "must be {\"connectIds\":[…]} with no other fields"),
    };
    let fields = body.as_object().ok_or_else(invalid)?;
    if fields.keys().any(|name| name != "connectIds") {
        return Err(invalid());
    }
    let ids = match fields.get("connectIds") {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(ids)) => ids,
        Some(_) => return Err(invalid()),
    };
    let addresses: Result<Vec<_>, _> = ids.iter().map(connect_id).collect();
    params::bounded("connectIds", addresses?)
}

fn connect_id(id: &Value) -> Result<SocketAddr, ApiError> {
    let invalid = || {
        let why = message!(
            "connect_ids",
            "must list ip:port or objects with clientHostAddress and clientPort, not {id}",
            id
        );
        ApiError::Parameter { name: "connectIds", why }
    };
    match id {
        Value::String(text) => params::connection("connectIds", text),
        Value::Object(fields) => {
            let host =
                fields.get("clientHostAddress").and_then(Value::as_str).ok_or_else(invalid)?;
            let port = fields.get("clientPort").and_then(Value::as_u64).ok_or_else(invalid)?;
            let port = u16::try_from(port).map_err(|_| invalid())?;
            Ok(SocketAddr::new(params::ip("connectIds", host)?, port))
        }
        _ => Err(invalid()),
    }
}

/// The clients that a form selects: all at these addresses, or those of one application.
struct SelectedClients {
    ips: Vec<IpAddr>,
    app: Option<Name>,
}

impl SelectedClients {
    /// Returns `None` if the form names no address.
    fn from_form(call: &ApiCall) -> Result<Option<Self>, ApiError> {
        let form = Params::from_form(call.headers(), &call.request.body)?;
        let app = form.raw("app");
        let app = app.map(|text| params::app("app", text)).transpose()?;
        let ips = form.value("ips").unwrap_or_default();
        let ips = params::ips("ips", ips)?;
        Ok((!ips.is_empty()).then_some(Self { ips, app }))
    }

    /// The command that makes a one-time change.
    fn into_one_time(self, action: ClientAction) -> AdminCommand {
        let clients = match self.app {
            None => ClientSelector::by_addresses(self.ips),
            Some(app) => {
                ClientSelector::by_apps(self.ips.into_iter().map(|ip| (ip, Name::clone(&app))))
            }
        };
        match action {
            ClientAction::Disable => AdminCommand::DropRegistrations(clients),
            ClientAction::Enable => AdminCommand::Reconnect(clients),
        }
    }

    /// The command that makes the change persistent.
    fn into_command(self, action: ClientAction) -> MetaCommand {
        let Self { ips, app } = self;
        let off = |ip| OffApp {
            app: app.clone(),
            client: OffClient { ip, publishers: true, subscribers: true },
        };
        match (action, &app) {
            (ClientAction::Disable, _) => disable_command(ips.into_iter().map(off).collect()),
            (ClientAction::Enable, None) => MetaCommand::ClientsOpen(ips),
            (ClientAction::Enable, Some(app)) => {
                MetaCommand::AppsOpen(ips.into_iter().map(|ip| (ip, Name::clone(app))).collect())
            }
        }
    }
}

fn disable_command(clients: Vec<OffApp>) -> MetaCommand {
    if clients.iter().any(|it| it.app.is_some()) {
        MetaCommand::AppsOff(clients)
    } else {
        MetaCommand::ClientsOff(clients.into_iter().map(|it| it.client).collect())
    }
}

/// `/api/clientManager/clientOff` and `clientOpen` on the session port: a one-time change of the
/// clients' connections to this node.
pub async fn on_this_node(
    node: &dyn AdminNode,
    call: &ApiCall,
    action: ClientAction,
) -> Result<HttpResponse, ApiError> {
    let Some(selector) = SelectedClients::from_form(call)? else {
        return Ok(reply::refused(Message::verbatim("ips is empty")));
    };
    let affected = node.execute(selector.into_one_time(action)).await?;
    Ok(applied(affected))
}

/// `/api/clientManager/zone/clientOff` and `clientOpen`: the same on all session nodes of this zone.
pub async fn in_this_zone(
    node: &dyn AdminNode,
    call: &ApiCall,
    action: ClientAction,
) -> Result<HttpResponse, ApiError> {
    let Some(selector) = SelectedClients::from_form(call)? else {
        return Ok(reply::refused(Message::verbatim("ips is empty")));
    };
    let outcome = session_nodes::execute_in_zone(node, selector.into_one_time(action)).await?;
    Ok(outcome.map_or_else(reply::refused, applied))
}

/// `/api/clientManager/…` on the meta port: a persistent change on all session nodes.
pub async fn persistent(
    node: &dyn AdminNode,
    call: &ApiCall,
    kind: PersistentChange,
) -> Result<HttpResponse, ApiError> {
    match change(node, call, kind).await? {
        Ok(proposed) => Ok(applied(proposed.affected)),
        Err(why) => Ok(reply::refused(why)),
    }
}

/// `/api/clientManager/persistence/…` on the session port: a persistent change that returns the
/// version of the list of disabled clients.
pub async fn versioned(
    node: &dyn AdminNode,
    call: &ApiCall,
    kind: PersistentChange,
) -> Result<HttpResponse, ApiError> {
    let (version, result) = match change(node, call, kind).await? {
        Ok(proposed) => (Some(proposed.applied.version), ChangeResult::Applied(proposed.affected)),
        Err(why) => (None, ChangeResult::Refused(why)),
    };
    let message = match &result {
        ChangeResult::Refused(why) => Some(why.as_str()),
        ChangeResult::Applied(_) => None,
    };
    let response =
        reply::json(&GenericResponse { success: version.is_some(), message, data: version });
    Ok(reply::with_result(response, result))
}

/// The command for `clientOffWithSub`, whose `ips` is a list of `{"address","pub","sub"}`, each with
/// an optional `"app"`. Returns `None` if the form has no list.
fn by_side_command(call: &ApiCall, format: SofaFormat) -> Result<Option<MetaCommand>, ApiError> {
    let form = Params::from_form(call.headers(), &call.request.body)?;
    let Some(text) = form.value("ips") else {
        return Ok(None);
    };
    if form.raw("app").is_some() {
        return Err(ApiError::Parameter {
            name: "app",
            why: message!(
                "app_not_accepted",
                "is not accepted on this path; set \"app\" in each entry of ips"
            ),
        });
    }
    let clients: Vec<Value> = serde_json::from_str(text).map_err(|_| invalid_entry())?;
    let clients = clients.iter().map(|client| entry(client, format));
    let clients = params::bounded("ips", clients.collect::<Result<_, _>>()?)?;
    Ok(Some(disable_command(clients)))
}

fn invalid_entry() -> ApiError {
    let why = message!(
        "address_sides",
        "must be a list of {\"address\":…,\"pub\":…,\"sub\":…} with pub or sub set to true"
    );
    ApiError::Parameter { name: "ips", why }
}

fn entry(client: &Value, format: SofaFormat) -> Result<OffApp, ApiError> {
    let flag = |name: &str| client.get(name).and_then(Value::as_bool);
    let address = client.get("address").and_then(Value::as_str);
    // In SOFARegistry 6.x, `pub` is true unless it is given.
    let publishers = flag("pub").unwrap_or(format == SofaFormat::V6);
    let subscribers = flag("sub").unwrap_or(false);
    if !publishers && !subscribers {
        return Err(invalid_entry());
    }
    let app = match client.get("app") {
        None | Some(Value::Null) => None,
        Some(app) => Some(params::app("app", app.as_str().unwrap_or_default())?),
    };
    let client = OffClient {
        ip: params::ip("ips", address.ok_or_else(invalid_entry)?)?,
        publishers,
        subscribers,
    };
    Ok(OffApp { app, client })
}

/// Proposes the persistent change. The inner error is a refusal, which is returned with status 200.
async fn change(
    node: &dyn AdminNode,
    call: &ApiCall,
    kind: PersistentChange,
) -> Result<Result<ProposalOutcome, Message>, ApiError> {
    let command = match kind {
        PersistentChange::DisableBySide => by_side_command(call, node.facts().sofa_format)?,
        PersistentChange::Disable => {
            SelectedClients::from_form(call)?.map(|it| it.into_command(ClientAction::Disable))
        }
        PersistentChange::Enable | PersistentChange::Reduce => {
            let selector = SelectedClients::from_form(call)?;
            let ips = selector.iter().flat_map(|it| &it.ips).copied().collect();
            let is_reduced = kind == PersistentChange::Reduce;
            if let Err(refusal) = mark_reduced(node, ips, is_reduced).await? {
                return Ok(Err(refusal));
            }
            selector.map(|it| it.into_command(ClientAction::Enable))
        }
    };
    let Some(command) = command else {
        return Ok(Err(Message::verbatim("ips is empty")));
    };
    let proposed = split_refusal(node.propose(command).await)?;
    Ok(proposed.map_err(|refusal| refusal.to_message()))
}

/// Records whether these clients keep their connections when the next command enables them.
async fn mark_reduced(
    node: &dyn AdminNode,
    ips: BTreeSet<IpAddr>,
    is_reduced: bool,
) -> Result<Result<(), Message>, ApiError> {
    let mark = |reduced: &mut Vec<IpAddr>| {
        reduced.retain(|ip| !ips.contains(ip));
        if is_reduced {
            reduced.extend(&ips);
        }
    };
    address_lists::update(node, AddressList::Reduced, mark).await
}

/// `/api/clientManager/query`: the disabled addresses in the 6.x format, plus the disabled
/// applications if there are any.
pub async fn query(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct DisabledClientList {
        version: i64,
        client_off_address: Map<String, Value>,
        reduces: Vec<IpAddr>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        client_off_applications: Vec<Value>,
    }
    let meta = node.meta();
    if meta.clients_off_version() == 0 {
        return reply::json(&GenericResponse {
            success: false,
            message: Some("data not found"),
            data: (),
        });
    }
    let entries = meta.clients_off().map(|off| {
        let address = off.client.ip.to_string();
        let entry = json!({
            "version": off.version, "address": address, "pub": off.client.publishers, "sub": off.client.subscribers,
        });
        (address, entry)
    });
    let apps = meta.apps_off().map(|(app, off)| {
        json!({
            "address": off.client.ip.to_string(), "app": &**app, "pub": off.client.publishers, "sub": off.client.subscribers,
            "version": off.version,
        })
    });
    let disabled: BTreeSet<_> = meta.clients_off().map(|off| off.client.ip).collect();
    let mut reduces = AddressList::Reduced.read(&meta);
    reduces.retain(|ip| !disabled.contains(ip));
    let data = DisabledClientList {
        version: meta.clients_off_version(),
        client_off_address: entries.collect(),
        reduces,
        client_off_applications: apps.collect(),
    };
    reply::json(&GenericResponse { success: true, message: None, data })
}

/// `{"success":true,"message":""}`: these endpoints return an empty message instead of null.
fn applied(affected: u64) -> HttpResponse {
    let outcome = CommonResponse { success: true, message: Some("") };
    reply::with_result(reply::json(&outcome), ChangeResult::Applied(affected))
}
