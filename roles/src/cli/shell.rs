//! A registry client for the shell, over the `/v1` HTTP API.

mod publish;
mod subscribe;

use std::time::Duration;

use rollcall_base::admin_client::{Error as StatusError, FailoverNodes};
use rollcall_protocol::model::names::DataInfoId;

use crate::cli::admin_commands::escaped;
use crate::cli::args::ServiceName;
use crate::cli::client::CommandClient;

pub use publish::publish;
pub use subscribe::subscribe;

/// The nodes of a long-running command.
pub type Nodes = FailoverNodes<CommandClient>;

/// The delay before a request is retried that no node could serve.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl CommandClient {
    /// The names of all services in the namespace and the group of `scope`.
    pub fn services(&self, scope: &DataInfoId) -> Result<Vec<String>, StatusError> {
        let [group, instance_id] = [scope.group(), scope.instance_id()].map(escaped);
        self.request_json(
            "GET",
            &format!("/v1/services?group={group}&instanceId={instance_id}"),
            "",
        )
    }
}

fn path(service: &ServiceName, suffix: &str, more: &str) -> String {
    let [name, group, instance_id] =
        [&*service.service, &service.group, service.instance_id()].map(escaped);
    format!("/v1/services/{name}{suffix}?group={group}&instanceId={instance_id}{more}")
}
