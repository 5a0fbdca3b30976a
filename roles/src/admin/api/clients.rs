//! Disables and enables clients.
//!
//! There are two kinds. A one-time change, by connection (SOFARegistry 5.4.2) or by address on this
//! node (6.x), does not affect later registrations. A persistent change (6.x) keeps the address
//! disabled until it is enabled. As an extension, a request can name one of the applications that
//! share an address.

use std::net::{IpAddr, SocketAddr};

use rollcall_core::meta::{MetaCommand, OffApp, OffClient};
use rollcall_core::model::clients::Clients;
use rollcall_core::model::names::Name;
use rollcall_core::query::Order;
use rollcall_io::http::Response;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::{Asked, discovery};
use crate::admin::endpoint::Turn;
use crate::admin::node::{Node, Proposed};
use crate::admin::params::{self, Params};
use crate::admin::reply::{self, Came, Outcome, OutcomeWith, Problem};

/// `/api/clients/off` and `/on` with `{"connectIds":[…]}`, each `"ip:port"` or a 6.x object.
///
/// An unknown connection is not an error: operators send the request to all nodes, and only one has
/// the connection.
pub(in crate::admin) async fn connections(
    node: &dyn Node,
    asked: &Asked,
    turn: Turn,
) -> Result<Response, Problem> {
    if asked.request.body.is_empty() {
        return Ok(reply::refused("Request can not be null."));
    }
    let body = params::json_body(asked.headers(), &asked.request.body)?;
    let connections = connect_ids(&body)?;
    if connections.is_empty() {
        return Ok(reply::refused("ConnectIds can not be null."));
    }
    let order = match turn {
        Turn::Off => Order::Off(Clients::with(connections)),
        Turn::On => Order::Open(Clients::with(connections)),
    };
    let met = node.order(order).await?;
    Ok(done(met))
}

fn connect_ids(body: &Value) -> Result<Vec<SocketAddr>, Problem> {
    let wrong = || Problem::Body {
        why: "must be {\"connectIds\":[…]} with no other fields".into(),
    };
    let fields = body.as_object().ok_or_else(wrong)?;
    if fields.keys().any(|name| name != "connectIds") {
        return Err(wrong());
    }
    let ids = match fields.get("connectIds") {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(ids)) => ids,
        Some(_) => return Err(wrong()),
    };
    let addresses: Result<Vec<_>, _> = ids.iter().map(connect_id).collect();
    params::bounded("connectIds", addresses?)
}

fn connect_id(id: &Value) -> Result<SocketAddr, Problem> {
    let wrong = || {
        let why =
            format!("must list ip:port or objects with clientHostAddress and clientPort, not {id}");
        Problem::Parameter {
            name: "connectIds",
            why,
        }
    };
    match id {
        Value::String(text) => params::connection("connectIds", text),
        Value::Object(fields) => {
            let host = fields
                .get("clientHostAddress")
                .and_then(Value::as_str)
                .ok_or_else(wrong)?;
            let port = fields
                .get("clientPort")
                .and_then(Value::as_u64)
                .ok_or_else(wrong)?;
            let port = u16::try_from(port).map_err(|_| wrong())?;
            Ok(SocketAddr::new(params::ip("connectIds", host)?, port))
        }
        _ => Err(wrong()),
    }
}

/// The clients that a form selects: all at these addresses, or those of one application.
struct Named {
    ips: Vec<IpAddr>,
    app: Option<Name>,
}

impl Named {
    /// Returns `None` if the form names no address.
    fn in_form(asked: &Asked) -> Result<Option<Self>, Problem> {
        let form = Params::of_form(asked.headers(), &asked.request.body)?;
        let app = form.given("app");
        let app = app.map(|text| params::app("app", text)).transpose()?;
        let ips = form.value("ips").unwrap_or_default();
        let ips = params::ips("ips", ips)?;
        Ok((!ips.is_empty()).then_some(Self { ips, app }))
    }

    fn clients(self) -> Clients {
        match self.app {
            None => Clients::at(self.ips),
            Some(app) => Clients::of_apps(self.ips.into_iter().map(|ip| (ip, Name::clone(&app)))),
        }
    }

    /// The command that makes the change persistent.
    fn turned(self, turn: Turn) -> MetaCommand {
        let Self { ips, app } = self;
        let off = |ip| OffApp {
            app: app.clone(),
            client: OffClient {
                ip,
                publishers: true,
                subscribers: true,
            },
        };
        match (turn, &app) {
            (Turn::Off, _) => taking_off(ips.into_iter().map(off).collect()),
            (Turn::On, None) => MetaCommand::ClientsOpen(ips),
            (Turn::On, Some(app)) => {
                MetaCommand::AppsOpen(ips.into_iter().map(|ip| (ip, Name::clone(app))).collect())
            }
        }
    }
}

fn taking_off(clients: Vec<OffApp>) -> MetaCommand {
    if clients.iter().any(|it| it.app.is_some()) {
        MetaCommand::AppsOff(clients)
    } else {
        MetaCommand::ClientsOff(clients.into_iter().map(|it| it.client).collect())
    }
}

/// `/api/clientManager/clientOff` and `clientOpen` on the session port: a one-time change of the
/// clients' connections to this node.
pub(in crate::admin) async fn here(
    node: &dyn Node,
    asked: &Asked,
    turn: Turn,
) -> Result<Response, Problem> {
    let Some(named) = Named::in_form(asked)? else {
        return Ok(reply::refused("ips is empty"));
    };
    let order = match turn {
        Turn::Off => Order::Off(named.clients()),
        Turn::On => Order::Open(named.clients()),
    };
    let met = node.order(order).await?;
    Ok(done(met))
}

/// `/api/clientManager/clientOff` and `clientOpen` on the meta port: a persistent change on all
/// session nodes.
pub(in crate::admin) async fn lasting(
    node: &dyn Node,
    asked: &Asked,
    turn: Turn,
) -> Result<Response, Problem> {
    match change(node, asked, turn).await? {
        Ok(proposed) => Ok(done(proposed.met)),
        Err(why) => Ok(reply::refused(&why)),
    }
}

/// `/api/clientManager/persistence/…` on the session port: a persistent change that returns the
/// version of the list of disabled clients.
pub(in crate::admin) async fn versioned(
    node: &dyn Node,
    asked: &Asked,
    turn: Turn,
) -> Result<Response, Problem> {
    let (version, came) = match change(node, asked, turn).await? {
        Ok(proposed) => (Some(proposed.applied.version), Came::Met(proposed.met)),
        Err(why) => (None, Came::Refused(why)),
    };
    let message = match &came {
        Came::Refused(why) => Some(why.as_str()),
        Came::Met(_) => None,
    };
    let response = reply::json(&OutcomeWith {
        success: version.is_some(),
        message,
        data: version,
    });
    Ok(reply::with_note(response, came))
}

/// `/api/clientManager/clientOffWithSub`: `ips` is a list of `{"address","pub","sub"}`, each with
/// an optional `"app"`.
pub(in crate::admin) async fn lasting_by_side(
    node: &dyn Node,
    asked: &Asked,
) -> Result<Response, Problem> {
    let form = Params::of_form(asked.headers(), &asked.request.body)?;
    let Some(text) = form.value("ips") else {
        return Ok(reply::refused("ips is empty"));
    };
    if form.given("app").is_some() {
        return Err(Problem::Parameter {
            name: "app",
            why: "is not accepted on this path; set \"app\" in each entry of ips".into(),
        });
    }
    let clients: Vec<Value> = serde_json::from_str(text).map_err(|_| no_entry())?;
    let clients = clients.iter().map(entry).collect::<Result<Vec<_>, _>>()?;
    let clients = params::bounded("ips", clients)?;
    match reply::of_command(node.propose(taking_off(clients)).await)? {
        Ok(proposed) => Ok(done(proposed.met)),
        Err(refusal) => Ok(reply::refused(&refusal.to_string())),
    }
}

fn no_entry() -> Problem {
    let why = "must be a list of {\"address\":…,\"pub\":…,\"sub\":…} with pub or sub set to true";
    Problem::Parameter {
        name: "ips",
        why: why.into(),
    }
}

fn entry(client: &Value) -> Result<OffApp, Problem> {
    let is_set = |name: &str| client.get(name).and_then(Value::as_bool).unwrap_or(false);
    let address = client.get("address").and_then(Value::as_str);
    let (publishers, subscribers) = (is_set("pub"), is_set("sub"));
    if !publishers && !subscribers {
        return Err(no_entry());
    }
    let app = match client.get("app") {
        None | Some(Value::Null) => None,
        Some(app) => Some(params::app("app", app.as_str().unwrap_or_default())?),
    };
    let client = OffClient {
        ip: params::ip("ips", address.ok_or_else(no_entry)?)?,
        publishers,
        subscribers,
    };
    Ok(OffApp { app, client })
}

/// Proposes the persistent change. The inner error is a refusal, which is returned with status 200.
async fn change(
    node: &dyn Node,
    asked: &Asked,
    turn: Turn,
) -> Result<Result<Proposed, String>, Problem> {
    let Some(named) = Named::in_form(asked)? else {
        return Ok(Err("ips is empty".into()));
    };
    let proposed = reply::of_command(node.propose(named.turned(turn)).await)?;
    Ok(proposed.map_err(|refusal| refusal.to_string()))
}

/// `/api/clientManager/query`: the disabled addresses in the 6.x format, plus the disabled
/// applications if there are any.
pub(in crate::admin) fn query(node: &dyn Node) -> Response {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct List {
        version: i64,
        client_off_address: Map<String, Value>,
        reduces: [(); 0],
        #[serde(skip_serializing_if = "Vec::is_empty")]
        client_off_applications: Vec<Value>,
    }
    let meta = node.meta();
    if meta.clients_off_version() == 0 {
        return reply::json(&OutcomeWith {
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
    let data = List {
        version: meta.clients_off_version(),
        client_off_address: entries.collect(),
        reduces: [],
        client_off_applications: apps.collect(),
    };
    reply::json(&OutcomeWith {
        success: true,
        message: None,
        data,
    })
}

/// `/api/clientManager/zone/queryClientOff`: the disabled addresses, by session node.
pub(in crate::admin) fn query_zone(node: &dyn Node, asked: &Asked) -> Response {
    let host = discovery::own_host(node, &node.facts(), &asked.request);
    let ips: Vec<String> = node
        .meta()
        .clients_off()
        .map(|off| off.client.ip.to_string())
        .collect();
    let data = json!({ host: { "success": true, "ips": ips } });
    reply::json(&OutcomeWith {
        success: true,
        message: None,
        data,
    })
}

/// `{"success":true,"message":""}`: these endpoints return an empty message instead of null.
fn done(met: u64) -> Response {
    let outcome = Outcome {
        success: true,
        message: Some(""),
    };
    reply::with_note(reply::json(&outcome), Came::Met(met))
}
