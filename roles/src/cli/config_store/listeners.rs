//! `rollcall config listeners`.

use rollcall_base::admin_api::config_store::ClusterListeners;
use rollcall_base::output::{Output, warn};
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::model::listeners::ListenerState;
use rollcall_protocol::model::names::Name;

use super::request;
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::table::table;

pub(super) fn list(client: &CommandClient, key: &ConfigKey, json: bool) -> Result<Output, Error> {
    let body = request(client, "GET", "/api/config/listeners", key, "")?;
    let ClusterListeners { list, unanswered } = client.parse(&body)?;
    warn_of_unanswered(&unanswered);
    if list.count > list.listeners.len() {
        let (shown, count) = (list.listeners.len(), list.count);
        warn(&format!(
            "only {shown} of {count} listeners are listed; the console pages through all"
        ));
    }
    if json {
        return Ok(Output::json(&body));
    }
    if list.count == 0 {
        return Ok(Output::line(format!("No client listens to {key}")));
    }
    let rows = list.listeners.iter().map(|it| {
        let version = if it.gray.is_empty() { "ordinary" } else { it.gray.as_str() };
        let state = match it.state {
            ListenerState::Notified => "notified",
            ListenerState::Pending => "not acknowledged",
            ListenerState::Denied => "no permission",
        };
        let cells = [
            &*it.address.to_string(),
            version,
            state,
            &it.beta_address,
            &it.tag,
            &it.app,
            &it.node,
        ]
        .map(str::to_owned);
        cells.map(|it| if it.is_empty() { "-".to_owned() } else { it })
    });
    Ok(table(["ADDRESS", "VERSION", "STATE", "BETA_ADDRESS", "TAG", "APP", "NODE"], rows))
}

pub(super) fn warn_of_unanswered(nodes: &[Name]) {
    if !nodes.is_empty() {
        let nodes: Vec<_> = nodes.iter().map(Name::as_str).collect();
        warn(&format!(
            "the listeners of these nodes are missing, because they did not respond: {}",
            nodes.join(", ")
        ));
    }
}
