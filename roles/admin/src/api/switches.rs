//! The switches of the meta port, and the clients that receive pushes while pushes are stopped.

use rollcall_base::config::SofaFormat;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::address_lists::AddressList;
use rollcall_meta_core::{MetaCommand, Switch};
use rollcall_protocol::message;
use rollcall_protocol::message::ToMessage;
use serde_json::{Map, json};

use super::{ApiCall, address_lists, meta};
use crate::node::{AdminNode, split_refusal};

/// `/digest/pushSwitch`: the fields of SOFARegistry 5.4.2 and of 6.x, which do not collide.
pub async fn push_switch(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let is_v6 = node.facts().sofa_format == SofaFormat::V6;
    let (settings, mut fields) = (node.meta(), Map::new());
    let mut add = |name: &str, text: &str| fields.insert(name.to_owned(), text.into());
    if settings.switch(Switch::StopPush).is_none() {
        add("msg", "OperationStatus is NOTFOUND");
    }
    let is_stopped = settings.is_push_stopped();
    add("pushSwitch", if is_stopped { "closed" } else { "open" });
    add("stopPush", &is_stopped.to_string());
    let ips = AddressList::GrayOpen.read(&settings);
    if !ips.is_empty() {
        add("grayPushSwitch", &json!({ "ips": ips }).to_string());
    } else if is_v6 {
        add("gray push switch msg", "data is empty");
        add("grayPushSwitch", "");
    }
    reply::json(&fields)
}

/// `/renewSwitch/get`: the switches as strings, with `"null"` for one that was never set.
pub async fn renew_switches(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    let meta = node.meta();
    let text = |switch| meta.switch(switch).map_or("null".to_owned(), |on| on.to_string());
    reply::json(&json!({
        "enableDataDatumExpire": text(Switch::DatumExpire),
        "enableDataRenewSnapshot": text(Switch::SessionRenew),
    }))
}

/// `/stopPushDataSwitch/…` and `/renewSwitch/…`. Stopping or resuming pushes also empties the list
/// of `grayOpen`.
pub async fn set(
    node: &dyn AdminNode,
    switches: &[Switch],
    on: bool,
) -> Result<HttpResponse, ApiError> {
    for &switch in switches {
        let command = MetaCommand::SetSwitch { switch, on, version: meta::clock_version(node) };
        if let Err(refusal) = split_refusal(node.propose(command).await)? {
            return Ok(reply::refused(refusal.to_message()));
        }
    }
    if !switches.contains(&Switch::StopPush) {
        return Ok(reply::success());
    }
    let cleared = address_lists::update(node, AddressList::GrayOpen, Vec::clear).await?;
    Ok(meta::response(cleared))
}

/// `/stopPushDataSwitch/grayOpen` with `{"ips":[…]}`: replaces the list of clients that receive
/// pushes while pushes are stopped.
pub async fn gray_open(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    reply::check_type(call.headers(), reply::JSON)?;
    let text = std::str::from_utf8(&call.request.body);
    let ips = match text {
        Ok(text) if text.trim_start().starts_with('{') => AddressList::parse(text),
        _ => Err(message!("addresses_body", "must be {\"ips\":[…]}")),
    };
    let ips = ips.map_err(|why| ApiError::Body { why })?;
    let replace = |stored: &mut Vec<_>| stored.clone_from(&ips);
    let replaced = address_lists::update(node, AddressList::GrayOpen, replace).await?;
    Ok(meta::response(replaced))
}
