//! `rollcall center`: manages the data centers that this cluster follows.

use rollcall_base::admin_api::settings::{CenterHealth, CenterList, RemoteCenter};
use rollcall_base::admin_client::{Error as StatusError, escaped};
use rollcall_base::output::Output;

use crate::cli::args::CenterAddArgs;
use crate::cli::client::CommandClient;
use crate::cli::table::table;

impl CommandClient {
    /// The remote data centers, with their state on all session nodes.
    pub fn centers(&self, as_json: bool) -> Result<Output, StatusError> {
        let json = self.request("GET", "/api/centers", "")?;
        let list: CenterList = self.parse(&json)?;
        if as_json {
            return Ok(Output::json(&json));
        }
        if list.others.is_empty() {
            return Ok(Output::line(format!("Data center {} follows no other", list.data_center)));
        }
        let centers = list.by_preference();
        let head =
            ["NAME", "STATE", "CURRENT", "REFUSED", "STALE", "PREFERENCE", "FAILOVER", "SERVERS"];
        let notices = centers.iter().flat_map(|center| {
            let health = center.health.iter();
            let lines = health.flat_map(|it| {
                let warnings = it.warnings.iter().map(|it| format!("warning: {it}"));
                it.notices().into_iter().map(String::from).chain(warnings)
            });
            lines.map(|line| format!("{}: {line}", center.name))
        });
        Ok(table(head, centers.iter().map(|it| row(it))).then(Output::lines(notices)))
    }

    /// Adds a remote data center or changes it, and reports what is in effect.
    pub fn add_center(&self, args: &CenterAddArgs) -> Result<Output, StatusError> {
        let CenterAddArgs { name, servers, failover, no_failover, .. } = args;
        let mut path =
            format!("/api/centers/add?name={}&servers={}", escaped(name), escaped(servers));
        path.extend(failover.iter().map(|pattern| format!("&failover={}", escaped(pattern))));
        path.extend(no_failover.then_some("&noFailover=true"));
        let center: RemoteCenter = self.data(self.post_for_data(&path, "")?)?;
        let mut lines = vec![
            format!("Set the addresses of data center {name} to {servers}"),
            failover_line(&center),
        ];
        lines.extend(center.is_paused.then(|| {
            format!("Data center {name} is paused until `rollcall center resume {name}`")
        }));
        Ok(Output::lines(lines))
    }

    /// Stops using a remote data center, or uses it again.
    pub fn pause_center(&self, name: &str, pause: bool) -> Result<Output, StatusError> {
        let word = if pause { "pause" } else { "resume" };
        let data =
            self.post_for_data(&format!("/api/centers/{word}?name={}", escaped(name)), "")?;
        Ok(match pause {
            true => Output::line(format!(
                "Paused data center {name}; consumers get none of its providers until `rollcall center resume {name}`"
            )),
            false => Output::lines([
                format!("Resumed data center {name}"),
                failover_line(&self.data(data)?),
            ]),
        })
    }

    /// Removes a remote data center.
    pub fn remove_center(&self, name: &str) -> Result<Output, StatusError> {
        self.post_for_data(&format!("/api/centers/remove?name={}", escaped(name)), "")?;
        Ok(Output::line(format!(
            "Removed data center {name}; subscribers no longer receive its providers"
        )))
    }
}

fn failover_line(center: &RemoteCenter) -> String {
    match center.failover_order {
        None => "Failover: off".to_owned(),
        Some(order) => format!("Failover: {} (preference {order})", center.failover_list()),
    }
}

fn row(center: &RemoteCenter) -> [String; 8] {
    let count = |of: fn(&CenterHealth) -> u64| center.health.as_ref().map(|it| of(it).to_string());
    let cells = [
        Some(center.name.clone()),
        Some(center.state().to_owned()),
        count(|it| it.current),
        count(|it| it.refused),
        count(|it| it.stale),
        center.failover_order.map(|it| it.to_string()),
        center.failover_order.map(|_| center.failover_list()),
        Some(center.servers.join(",")),
    ];
    cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))
}
