//! `rollcall history`: prints when instances joined and left lists, and why.

use rollcall_base::admin_api::history::{ChangeHistory, InstanceChange};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, warn};
use rollcall_base::text::near_matches;
use rollcall_protocol::model::names::DataInfoId;

use crate::cli::admin_commands::escaped;
use crate::cli::args::HistoryArgs;
use crate::cli::client::CommandClient;
use crate::cli::instance::{Routes, request};
use crate::cli::no_match::{ScopedName, first_hint};
use crate::cli::table::table;

impl HistoryArgs {
    /// Fetches the changes, and returns them oldest first.
    pub fn run(&self, client: &CommandClient) -> Result<Output, StatusError> {
        let json = self.fetch(client)?;
        let history: ChangeHistory = client.parse(&json)?;
        if !history.unanswered.is_empty() {
            let nodes = history.unanswered.join(", ");
            warn(&format!("changes may be missing: no history from {nodes}"));
        }
        if history.truncated {
            warn("older changes are omitted; raise --limit, or narrow the search with --until");
        }
        if history.entries.is_empty() {
            self.warn_of_no_match(client);
        }
        if self.json {
            return Ok(Output::json(&json));
        }
        if history.entries.is_empty() {
            return Ok(Output::line("No changes found"));
        }
        let head = ["TIME", "SERVICE", "CHANGE", "ADDRESS", "APP", "NODE", "VERSION", "CAUSE"];
        Ok(table(head, history.entries.into_iter().map(row)))
    }

    fn warn_of_no_match(&self, client: &CommandClient) {
        let name = self.service.as_deref().unwrap_or_default();
        let wanted = ScopedName::service(name, self.scope.instance_id(), &self.scope.group);
        let near = first_hint(&[&|| self.near_clients(client).unwrap_or_default(), &|| {
            client.near_services(&wanted)
        }]);
        warn(&format!("no change matches{}{near}", wanted.scope()));
    }

    /// The addresses and applications of other changes that resemble the wanted ones.
    fn near_clients(&self, client: &CommandClient) -> Option<String> {
        let mut wider = self.clone();
        let wanted = wider.app.take().or_else(|| wider.address.take())?;
        let history: ChangeHistory = client.parse(&wider.fetch(client).ok()?).ok()?;
        let names = history.entries.iter().flat_map(|it| [&it.app, &it.address]);
        Some(near_matches::among(&wanted, names).into())
    }

    fn fetch(&self, client: &CommandClient) -> Result<String, StatusError> {
        let [group, instance_id] = [&*self.scope.group, self.scope.instance_id()].map(escaped);
        let mut query = format!("limit={}&group={group}&instanceId={instance_id}", self.limit);
        for (name, value) in [
            ("address", &self.address),
            ("app", &self.app),
            ("since", &self.since),
            ("until", &self.until),
        ] {
            query.extend(value.iter().map(|it| format!("&{name}={}", escaped(it))));
        }
        let Some(service) = self.service.as_deref().map(escaped) else {
            return client.request("GET", &format!("/api/history?{query}"), "");
        };
        let routes = Routes {
            admin: ("GET", format!("/api/history?service={service}&{query}")),
            v1: ("GET", format!("/v1/history/{service}?{query}")),
        };
        // Only the admin API has all groups and all fields, so every caller tries it first.
        let response = client.send("GET", &routes.admin.1, "")?;
        let lacks_credentials = response.status == 401 && client.token.is_none();
        if lacks_credentials || matches!(response.status, 403 | 404 | 501) {
            let json = request(client, &routes, "")?;
            if group.is_empty() || instance_id.is_empty() {
                let id = DataInfoId::new("", self.scope.instance_id(), &self.scope.group);
                let scope = ScopedName::from(&id).scope();
                warn(&format!("without an admin role, only changes{scope} are searched"));
            }
            return Ok(json);
        }
        response.accept(client, &routes.admin.1)
    }
}

fn row(entry: InstanceChange) -> [String; 8] {
    let id = entry.id();
    let is_default = id == DataInfoId::new(&entry.service, "", "");
    let mut cause = entry.cause;
    cause.extend(entry.by.map(|by| format!(": {by}")));
    cause.extend(entry.detail.map(|detail| format!(" ({detail})")));
    let cells = [
        entry.time,
        if is_default { entry.service } else { id.to_string() },
        entry.change,
        entry.address,
        entry.app,
        entry.node.unwrap_or_default(),
        entry.version.map(|it| it.to_string()).unwrap_or_default(),
        cause,
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}
