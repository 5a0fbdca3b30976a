//! A registry client for the shell, over the `/v1` HTTP API.

mod nodes;
mod publish;
mod subscribe;

use std::time::Duration;

use crate::cli::admin_commands::escaped;
use crate::cli::args::ServiceName;
use crate::cli::client::CommandClient;
use crate::cli::status::StatusError;

pub use nodes::Nodes;
pub use publish::publish;
pub use subscribe::subscribe;

/// The delay before a request is retried that no node could serve.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl CommandClient {
    /// The names of all services of a group.
    pub fn services(&self, group: &str) -> Result<Vec<String>, StatusError> {
        let group = escaped(group);
        self.request_json("GET", &format!("/v1/services?group={group}"), "")
    }
}

fn path(service: &ServiceName, suffix: &str, more: &str) -> String {
    let [name, group, instance_id] =
        [&service.service, &service.group, &service.instance_id].map(|part| escaped(part));
    format!("/v1/services/{name}{suffix}?group={group}&instanceId={instance_id}{more}")
}
