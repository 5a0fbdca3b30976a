//! `rollcall list`, `show`, `clients` and `who`: searches all nodes, groups and namespaces.

mod digest;
mod registrations;

use rollcall_base::admin_api::services::{
    ClientList, ConnectedClient, RegistrationList, ServiceEntry, ServiceList,
};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, warn};
use rollcall_console::figures;
use rollcall_core::query::contains_ignoring_case;
use rollcall_protocol::model::names::DataInfoId;
use serde_json::json;

use crate::cli::admin_commands::escaped;
use crate::cli::args::{ScopeArgs, ServiceListArgs, ServiceName};
use crate::cli::client::CommandClient;
use crate::cli::instance::{failovers, instance_table};
use crate::cli::no_match::{ScopedName, first_hint};
use crate::cli::table::table;
use registrations::RegistrationRows;

impl CommandClient {
    /// One line for each matching service.
    pub fn list(&self, args: &ServiceListArgs) -> Result<Output, StatusError> {
        let path = path_with(
            "/api/services",
            &[
                ("named", &args.named),
                ("instanceId", args.scope.instance_id()),
                ("group", &args.scope.group),
                ("address", &args.address),
            ],
        );
        let response = self.send("GET", &path, "")?;
        let has_client_api = matches!(response.status, 401 | 403 | 404) && args.address.is_empty();
        let body = match response.accept(self, &path) {
            Err(refusal) if has_client_api => return self.list_one_group(args, &refusal),
            body => body?,
        };
        let list: ServiceList = self.parse(&body)?;
        warn_of_silent(&list.silent);
        if list.services.is_empty() {
            self.warn_of_no_service(args);
        }
        if args.json {
            return Ok(Output::json(&body));
        }
        let asked = DataInfoId::new("", args.scope.instance_id(), &args.scope.group);
        let services = list.services.iter();
        Ok(Output::lines(services.map(|it| arguments_of(&it.id(), &asked))))
    }

    /// Lists through the client API, which needs no admin role and shows one group at a time.
    fn list_one_group(
        &self,
        args: &ServiceListArgs,
        refusal: &StatusError,
    ) -> Result<Output, StatusError> {
        let scope = DataInfoId::new("", args.scope.instance_id(), &args.scope.group);
        let (group, instance_id) = (scope.group(), scope.instance_id());
        let mut names = self.services(&scope)?;
        names.retain(|name| contains_ignoring_case(name, &args.named));
        let listed = ScopedName::from(&scope).scope();
        warn(&format!("only the services{listed} are listed: {refusal}"));
        if names.is_empty() {
            self.warn_of_no_service(args);
        }
        if !args.json {
            return Ok(Output::lines(names));
        }
        let entry = |name| json!({"service": name, "instanceId": instance_id, "group": group});
        let services: Vec<_> = names.iter().map(entry).collect();
        Ok(Output::json(&json!({ "services": services }).to_string()))
    }

    fn warn_of_no_service(&self, args: &ServiceListArgs) {
        let wanted = ScopedName::service(&args.named, args.scope.instance_id(), &args.scope.group);
        let near = match &*args.address {
            "" => self.near_services(&wanted),
            address => first_hint(&[&|| self.near_services_at(&wanted, address), &|| {
                self.near_addresses(address)
            }]),
        };
        warn(&format!("no service matches{}{near}", wanted.scope()));
    }

    /// The publishers and subscribers of a service on all nodes, in each group and namespace that
    /// the arguments leave open.
    pub fn show(&self, service: &ServiceName, json: bool) -> Result<Output, StatusError> {
        let asked = service.id();
        let (mut ids, mut silent) = (vec![asked.clone()], Vec::new());
        // Whether `asked` has defaults that the user has not named, and that no listed service has.
        let mut is_guess = false;
        if service.group.is_empty() || service.instance_id().is_empty() {
            let filters = [
                ("service", &*service.service),
                ("instanceId", service.instance_id()),
                ("group", &service.group),
            ];
            let list: ServiceList =
                self.request_json("GET", &path_with("/api/services", &filters), "")?;
            ids.extend(list.services.iter().map(ServiceEntry::id).filter(|id| *id != asked));
            is_guess = list.services.iter().all(|it| it.id() != asked);
            silent = list.silent;
        }
        let (mut rows, mut denied) = (RegistrationRows::default(), Vec::new());
        let mut remote = Vec::new();
        for id in &ids {
            let path = format!("/digest/all/data/query?dataInfoId={}", escaped(&id.to_string()));
            let [name, instance_id, group] =
                [id.data_id(), id.instance_id(), id.group()].map(escaped);
            let subscribers = format!("service={name}&instanceId={instance_id}&group={group}");
            let response = self.send("GET", &path, "")?;
            let is_denied = response.status == 403;
            match response.accept(self, &path) {
                Err(_) if is_denied && is_guess && *id == asked => {}
                Err(refusal) if is_denied => denied.push((id, refusal)),
                body => {
                    rows.add(self, digest::parse(self, &body?)?, &subscribers);
                    remote.extend(failovers(self, id));
                }
            }
        }
        for (id, refusal) in denied {
            if rows.is_empty() {
                return Err(refusal);
            }
            warn(&format!("the service{} is left out: {refusal}", ScopedName::from(id).scope()));
        }
        warn_of_silent(&silent);
        if rows.is_empty() && remote.is_empty() {
            let name = &service.service;
            let wanted = ScopedName::service(name, service.instance_id(), &service.group);
            let (scope, near) = (wanted.scope(), self.near_services(&wanted));
            warn(&format!("{name} has no publishers or subscribers{scope}{near}"));
        }
        if json {
            return Ok(rows.json(&silent, &remote));
        }
        Ok(remote.into_iter().fold(rows.by_service(&asked), |output, it| {
            let name =
                arguments_of(&DataInfoId::new(&it.service, &it.instance_id, &it.group), &asked);
            let title = format!("{name} has failed over to data center {}", it.center);
            output.then(Output::line(title)).then(instance_table(it.instances))
        }))
    }

    /// A table of the clients of all nodes.
    pub fn clients(&self, json: bool) -> Result<Output, StatusError> {
        let body = self.request("GET", "/api/clients", "")?;
        let ClientList { clients, silent } = self.parse(&body)?;
        warn_of_silent(&silent);
        if clients.is_empty() {
            warn("no client is connected");
        }
        Ok(if json { Output::json(&body) } else { client_table(clients) })
    }

    /// The publishers of an address, and all that the clients at the address have registered.
    pub fn who(&self, address: &str, scope: &ScopeArgs, json: bool) -> Result<Output, StatusError> {
        let query = format!("address={}", escaped(address));
        let list: RegistrationList =
            self.request_json("GET", &format!("/api/registrations?{query}"), "")?;
        warn_of_silent(&list.silent);
        if list.registrations.is_empty() {
            if !self.has_client_at(&query)? {
                return Err(StatusError::Refused(format!(
                    "no provider has published {address}, and no client is connected from it{}; see `rollcall clients`",
                    self.near_addresses(address)
                )));
            }
            warn(&format!("the clients at {address} have registered nothing"));
        }
        let (selected, others): (Vec<_>, Vec<_>) =
            list.registrations.into_iter().partition(|it| scope.includes(&it.id()));
        if selected.is_empty() && !others.is_empty() {
            let wanted = ScopedName::service("", scope.instance_id(), &scope.group);
            let near = wanted.hint(others.iter().map(|it| ScopedName::from(&it.id())));
            warn(&format!("{address} has registered nothing{}{near}", wanted.scope()));
        }
        let mut rows = RegistrationRows::default();
        rows.add(self, selected, &query);
        Ok(if json { rows.json(&list.silent, &[]) } else { rows.by_client() })
    }

    fn has_client_at(&self, query: &str) -> Result<bool, StatusError> {
        let list: ClientList = self.request_json("GET", &format!("/api/clients?{query}"), "")?;
        Ok(!list.clients.is_empty())
    }
}

fn warn_of_silent(nodes: &[String]) {
    for node in nodes {
        warn(&format!("the result may be incomplete: node {node} did not respond"));
    }
}

/// A path with its non-empty parameters.
fn path_with(path: &str, parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs = given.map(|(name, value)| format!("{name}={}", escaped(value)));
    format!("{path}?{}", pairs.collect::<Vec<_>>().join("&"))
}

/// A service's name, with the flags for the parts of its id that differ from `asked`.
fn arguments_of(id: &DataInfoId, asked: &DataInfoId) -> String {
    let mut text = id.data_id().to_owned();
    if id.group() != asked.group() {
        text.push_str(&format!(" --group {}", id.group()));
    }
    if id.instance_id() != asked.instance_id() {
        text.push_str(&format!(" --instance-id {}", id.instance_id()));
    }
    text
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

/// The table has a node column only in a cluster.
fn client_table(clients: Vec<ConnectedClient>) -> Output {
    let has_nodes = clients.iter().any(|it| it.node.is_some());
    let head = [
        "CLIENT",
        "APP",
        "PROTOCOL",
        "VERSION",
        "PUBLISHERS",
        "SUBSCRIBERS",
        "WATCHERS",
        if has_nodes { "NODE" } else { "" },
        "RECEIVED",
        "SENT",
        "KEY",
    ];
    let rows = clients.into_iter().map(|ConnectedClient { connection: it, node }| {
        [
            it.address,
            or_dash(it.app_name),
            it.protocol,
            or_dash(it.client_version),
            it.publishers.to_string(),
            it.subscribers.to_string(),
            it.watchers.to_string(),
            node.unwrap_or_default(),
            figures::bytes(it.received_bytes),
            figures::bytes(it.sent_bytes),
            or_dash((!it.access_keys.is_empty()).then(|| it.access_keys.join(","))),
        ]
    });
    table(head, rows)
}
