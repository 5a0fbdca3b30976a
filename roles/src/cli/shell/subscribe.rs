//! `rollcall subscribe`: prints the providers of a service and their changes.

use std::collections::BTreeSet;
use std::thread;

use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, report, warn};
use serde::Deserialize;

use super::{Nodes, RETRY_DELAY, path};
use crate::cli::admin_commands::escaped;
use crate::cli::args::ServiceName;
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::no_match::ScopedName;

/// The long-poll wait in seconds, which is shorter than the request timeout.
const WAIT_S: u64 = 4;

/// A version of a service's provider list.
#[derive(Deserialize)]
struct ProviderList {
    version: String,
    providers: Vec<Provider>,
    #[serde(skip)]
    json: String,
}

#[derive(Deserialize)]
struct Provider {
    value: String,
}

impl ProviderList {
    fn parse(node: &CommandClient, json: String) -> Result<Self, StatusError> {
        let list: Self = node.parse(&json)?;
        Ok(Self { json, ..list })
    }

    /// The distinct published values.
    fn values(&self) -> BTreeSet<String> {
        self.providers.iter().map(|it| it.value.clone()).collect()
    }
}

/// Prints the list, and unless `once` every change. With `as_json`, each version is one line with the whole list.
pub fn subscribe(
    mut nodes: Nodes,
    service: &ServiceName,
    once: bool,
    as_json: bool,
) -> Result<(), Error> {
    let first = path(service, "", "");
    let mut list = nodes.request(|node| {
        let response = node.send("GET", &first, "")?;
        ProviderList::parse(node, node.accept_and_warn(response, &first)?)
    })?;
    if list.providers.is_empty() {
        let wanted = ScopedName::from(&service.id());
        let near = nodes.request(|node| Ok(node.near_services(&wanted)))?;
        warn(&format!("{} has no providers{}{near}", service.service, wanted.scope()));
    }
    let mut previous = BTreeSet::new();
    loop {
        let now = list.values();
        let output = match (as_json, once) {
            (true, _) => Output::json(&list.json),
            (false, true) => Output::lines(&now),
            (false, false) => {
                let gone = previous.difference(&now).map(|it| format!("- {it}"));
                Output::lines(gone.chain(now.difference(&previous).map(|it| format!("+ {it}"))))
            }
        };
        if !output.print_to_reader()? || once {
            return Ok(());
        }
        (list, previous) = (next_list(&mut nodes, service, &list.version)?, now);
    }
}

/// The next list with another version. The request is retried while no node is available; a refusal is an error.
fn next_list(
    nodes: &mut Nodes,
    service: &ServiceName,
    version: &str,
) -> Result<ProviderList, StatusError> {
    let path = path(service, "", &format!("&wait={WAIT_S}&after={}", escaped(version)));
    let poll = |node: &CommandClient| match node.send("GET", &path, "")? {
        response if response.status == 304 => Ok(None),
        response => ProviderList::parse(node, response.accept(node, &path)?).map(Some),
    };
    let mut is_subscribed = true;
    loop {
        let list = match nodes.request(poll) {
            Err(error) if error.is_transient() => {
                if std::mem::take(&mut is_subscribed) {
                    report(&format!(
                        "not subscribed, so the list may be out of date: {error} (retrying)"
                    ));
                }
                thread::sleep(RETRY_DELAY);
                continue;
            }
            list => list?,
        };
        if !std::mem::replace(&mut is_subscribed, true) {
            report("subscribed again");
        }
        if let Some(list) = list {
            return Ok(list);
        }
    }
}
