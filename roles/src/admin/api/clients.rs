//! Taking clients off and on again.
//!
//! Two different things: by connection (5.4.2) or by address at this node (6.x) it is done once, and what the client
//! registers later counts. As a lasting change (6.x) the address stays off until it is taken on. Where many applications share an address,
//! one of them can be named beside it, which no version of the original knows.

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

/// `/api/clients/off` and `/on` with `{"connectIds":[…]}`, each `"ip:port"` or the object of 6.x.
///
/// A connection that is not there is success: an operator tells all nodes and only one has it.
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

/// What a form names: all clients at these addresses, or those of one application there.
struct Named {
    ips: Vec<IpAddr>,
    app: Option<Name>,
}

impl Named {
    /// `None` if no address is named.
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

    /// The lasting change.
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

/// `/api/clientManager/clientOff` and `clientOpen` of the session port: the connections that these clients have here.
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

/// The same of the meta port: for good, and for all sessions.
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

/// `/api/clientManager/persistence/…` of the session port: the same, answered with the version of the list.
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

/// `/api/clientManager/clientOffWithSub`: `ips` is a list of `{"address","pub","sub"}`, each with an `"app"` if not all there are meant.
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

/// Proposes the lasting change; the inner error is an answer, not a failure.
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

/// `/api/clientManager/query`: the list, as 6.x shows it, and beside it the applications, if any is off.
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

/// `/api/clientManager/zone/queryClientOff`: the addresses that are off, by session node.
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

/// `{"success":true,"message":""}`: these endpoints have an empty message where others have none.
fn done(met: u64) -> Response {
    let outcome = Outcome {
        success: true,
        message: Some(""),
    };
    reply::with_note(reply::json(&outcome), Came::Met(met))
}
