//! `rollcall emergency`: stops pushes and disables clients in the whole cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use rollcall_base::admin_api::services::{ClientList, RegistrationList};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, warn};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cli::admin_commands::escaped;
use crate::cli::args::{ClientSelectionArgs, EmergencyCommand, Flags};
use crate::cli::client::CommandClient;
use crate::cli::connect::{Listener, open};
use crate::cli::error::Error;
use crate::cli::table::table;

/// Without `persistence`, the session port would change only the current connections.
const CLIENT_MANAGER: &str = "/api/clientManager/persistence";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DisabledResponse {
    client_off_address: BTreeMap<String, DisabledRow>,
    #[serde(default)]
    client_off_applications: Vec<DisabledRow>,
}

#[derive(Deserialize, Serialize)]
struct DisabledRow {
    address: IpAddr,
    app: Option<String>,
    #[serde(rename = "pub")]
    publishers: bool,
    #[serde(rename = "sub")]
    subscribers: bool,
}

/// Runs a subcommand, and returns its output.
pub fn run(flags: Flags, command: EmergencyCommand) -> Result<Output, Error> {
    Ok(match command {
        EmergencyCommand::StopPushes(admin) => {
            open(flags, &admin.http, Listener::Meta)?.post_for_data("/api/pushes/stop", "")?;
            Output::line("Stopped pushes until `rollcall emergency resume-pushes`")
        }
        EmergencyCommand::ResumePushes { only, admin } => {
            resume_pushes(&open(flags, &admin.http, Listener::Meta)?, &only)?
        }
        EmergencyCommand::DisableClient { clients: args, anyway } => {
            let client = open(flags, &args.node.http, Listener::Session)?;
            if !anyway {
                check_matches(&client, &args)?;
            }
            Output::line(format!("Disabled {}", change(&client, "clientOff", &args)?))
        }
        EmergencyCommand::EnableClient(args) => {
            enable(&open(flags, &args.node.http, Listener::Session)?, &args)?
        }
        EmergencyCommand::DisabledClients { json, node } => {
            listing(disabled(&open(flags, &node.http, Listener::Session)?)?, json)
        }
    })
}

fn resume_pushes(client: &CommandClient, only: &[IpAddr]) -> Result<Output, StatusError> {
    if only.is_empty() {
        client.post_for_data("/api/pushes/resume", "")?;
        return Ok(Output::line("Resumed pushes for all clients"));
    }
    client.post_for_data("/api/pushes/resume-only", &json!({ "ips": only }).to_string())?;
    Ok(Output::line(format!("While pushes are stopped, they go only to {}", joined(only))))
}

/// Fails unless each address has a selected client, or is disabled already.
fn check_matches(client: &CommandClient, args: &ClientSelectionArgs) -> Result<(), StatusError> {
    let (known, app) = (disabled(client)?, args.app.as_deref());
    for ip in args.ips.iter().map(IpAddr::to_canonical) {
        if known.iter().any(|it| it.address == ip && (it.app.is_none() || it.app == args.app)) {
            continue;
        }
        match has_client(client, ip, app) {
            Ok(true) => {}
            Ok(false) => {
                let of_app = app.map(|it| format!(" of the application {it}")).unwrap_or_default();
                return Err(StatusError::Refused(format!(
                    "no client{of_app} is connected from {ip}, so nothing was disabled; see `rollcall who {ip}`, or pass --anyway to disable it in advance"
                )));
            }
            // An emergency must not wait for a search.
            Err(error) => {
                warn(&format!("cannot check whether a client is connected from {ip}: {error}"))
            }
        }
    }
    Ok(())
}

fn has_client(client: &CommandClient, ip: IpAddr, app: Option<&str>) -> Result<bool, StatusError> {
    let is_selected = |address: &str, its_app: Option<&str>| {
        let its_ip = address.parse().map(|it: SocketAddr| it.ip()).or_else(|_| address.parse());
        its_ip.is_ok_and(|it| it.to_canonical() == ip) && app.is_none_or(|it| Some(it) == its_app)
    };
    let query = format!("address={}", escaped(&ip.to_string()));
    let connected: ClientList = client.request_json("GET", &format!("/api/clients?{query}"), "")?;
    let mut connections = connected.clients.iter().map(|it| &it.connection);
    if connections.any(|it| is_selected(&it.address, it.app_name.as_deref())) {
        return Ok(true);
    }
    // A provider in its grace period has no connection.
    let list: RegistrationList =
        client.request_json("GET", &format!("/api/registrations?{query}"), "")?;
    if list.registrations.iter().any(|it| is_selected(&it.client, it.app.as_deref())) {
        return Ok(true);
    }
    match connected.silent.first().or(list.silent.first()) {
        Some(node) => Err(StatusError::Unavailable(format!("node {node} did not respond"))),
        None => Ok(false),
    }
}

/// Sends a change, and returns a description of its clients.
fn change(
    client: &CommandClient,
    action: &str,
    args: &ClientSelectionArgs,
) -> Result<String, StatusError> {
    let ips = joined(&args.ips);
    let app = args.app.as_deref().map(|app| format!("&app={}", escaped(app)));
    let form = format!("ips={}{}", escaped(&ips), app.unwrap_or_default());
    client.confirmed(&client.post_form(&format!("{CLIENT_MANAGER}/{action}"), &form)?)?;
    Ok(match &args.app {
        Some(app) => format!("the application {app} at {ips}"),
        None => format!("the clients at {ips}"),
    })
}

/// An address and its applications are disabled separately, so this warns about what remains.
fn enable(client: &CommandClient, args: &ClientSelectionArgs) -> Result<Output, StatusError> {
    let selected = change(client, "clientOpen", args)?;
    let remaining = disabled(client)
        .map_err(|error| error.with_consequence("the change was made, but not checked"))?;
    for row in remaining.iter().filter(|it| args.ips.contains(&it.address)) {
        let app = row.app.as_ref().map(|app| format!(" --app {app}"));
        warn(&format!("{}{} is still disabled", row.address, app.unwrap_or_default()));
    }
    Ok(Output::line(format!("Enabled {selected}")))
}

fn disabled(client: &CommandClient) -> Result<Vec<DisabledRow>, StatusError> {
    let path = format!("{CLIENT_MANAGER}/query");
    let response = client.send("GET", &path, "")?;
    // As in SOFARegistry, the query fails if no client has ever been disabled.
    if response.status == 200 && response.message().as_deref() == Some("data not found") {
        return Ok(Vec::new());
    }
    let all: DisabledResponse = client.data(client.confirmed(&response.accept(client, &path)?)?)?;
    Ok(all.client_off_address.into_values().chain(all.client_off_applications).collect())
}

fn listing(rows: Vec<DisabledRow>, as_json: bool) -> Output {
    if as_json {
        return Output::json(&json!({ "clients": rows }).to_string());
    }
    if rows.is_empty() {
        return Output::line("No client is disabled");
    }
    let state = |is_disabled: bool| String::from(if is_disabled { "disabled" } else { "enabled" });
    let rows = rows.into_iter().map(|it| {
        let app = it.app.unwrap_or_else(|| "(all)".to_owned());
        [it.address.to_string(), app, state(it.publishers), state(it.subscribers)]
    });
    table(["ADDRESS", "APP", "PUBLISHERS", "SUBSCRIBERS"], rows)
}

fn joined(ips: &[IpAddr]) -> String {
    ips.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",")
}
