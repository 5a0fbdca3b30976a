//! The commands that change a running cluster: `rollcall drain`, `copies`, `moves`,
//! `last-ref-time`, `access` and `meta`.

use std::thread;
use std::time::{Duration, Instant};

use rollcall_base::admin_api::access::KeyDescription;
use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::admin_api::cluster::Recovery;
use rollcall_base::admin_api::settings::TimeScaleSetting;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, warn};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cli::args::TimeScale;
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::status::{self, ClusterStatus};

pub(crate) use rollcall_base::admin_client::escaped;

/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const READINESS_PATH: &str = "/readyz";
/// What is left to do after a change of the meta nodes.
const UPDATE_META: &str = "update [cluster] meta on every node before its next start";

impl CommandClient {
    /// Drains a node, and reports progress until it holds no slots.
    pub fn drain(&self, node: &str) -> Result<(), Error> {
        self.post_change(&format!("/api/cluster/drain?node={}", escaped(node)))?;
        let mut reported = 0;
        let status = || {
            status::fetch(self).map_err(|error| {
                error.with_consequence(&format!(
                    "the drain of {node} has started, but its progress is unknown; run the command again before you stop the node"
                ))
            })
        };
        while let Some(left) = status()?.slots_on(node).filter(|left| *left > 0) {
            if left != reported {
                Output::line(format!("{node}: {left} slots left")).print()?;
            }
            reported = left;
            thread::sleep(POLL_INTERVAL);
        }
        let done = format!("{node} is drained and can be stopped permanently");
        Ok(Output::line(done).print()?)
    }

    /// Waits until the cluster is stable or `timeout` has passed, and returns its status. Reports
    /// what it is waiting for whenever that changes, including a node that is not reachable or available yet.
    pub fn wait_until_stable(
        &self,
        timeout: Duration,
        report: impl Fn(&str),
    ) -> Result<ClusterStatus, StatusError> {
        let (started, mut reported) = (Instant::now(), String::new());
        loop {
            let status = status::fetch(self);
            let awaited = match &status {
                Ok(status) => status.blockers().join("; "),
                Err(StatusError::Unreached(at, error)) => format!("{at}: {error}"),
                Err(StatusError::Unavailable(why)) => why.clone(),
                Err(_) => return status,
            };
            if awaited.is_empty() || started.elapsed() >= timeout {
                return status;
            }
            if awaited != reported {
                report(&awaited);
            }
            reported = awaited;
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Lets a drained node hold slots again.
    pub fn undrain(&self, node: &str) -> Result<Output, StatusError> {
        self.post_change(&format!("/api/cluster/undrain?node={}", escaped(node)))?;
        Ok(Output::line(format!("{node} is not drained and can hold slots")))
    }

    /// Declares that a node that is down or stopped will not return.
    pub fn forget(&self, node: &str) -> Result<Output, StatusError> {
        self.post_change(&format!("/api/cluster/forget?node={}", escaped(node)))?;
        Ok(Output::line(format!("Removed {node} from the list of nodes")))
    }

    /// Sets how many nodes store each service.
    pub fn set_replica_count(&self, count: u8) -> Result<Output, StatusError> {
        self.post_change(&format!("/api/cluster/copies?count={count}"))?;
        if count == 1 {
            warn(
                "with one replica, a node that fails loses its lists until their publishers are registered again",
            );
        }
        Ok(Output::line(format!("Set the number of replicas to {count}")))
    }

    /// Pauses or resumes rebalancing.
    pub fn pause_moves(&self, pause: bool) -> Result<Output, StatusError> {
        let (word, confirmation) = match pause {
            true => ("pause", "Paused rebalancing until `rollcall moves resume`"),
            false => ("resume", "Resumed rebalancing"),
        };
        self.post_change(&format!("/api/cluster/moves/{word}"))?;
        Ok(Output::line(confirmation))
    }

    /// Confirms that the node is ready for clients. Otherwise the error has the reason.
    pub fn ready(&self, as_json: bool) -> Result<Output, StatusError> {
        let response = self.send("GET", READINESS_PATH, "")?;
        if response.status == 503 {
            let reason = response.message().unwrap_or_else(|| response.excerpt());
            return Err(StatusError::Unavailable(format!(
                "{} is not ready: {reason}",
                self.address
            )));
        }
        let text = response.accept(self, READINESS_PATH)?;
        let degraded = text.trim().strip_prefix("degraded: ");
        Ok(match degraded {
            None if text.trim() != "ok" => return Err(self.unexpected("not a readiness check")),
            _ if as_json => {
                Output::json(&json!({ "ready": true, "degraded": degraded }).to_string())
            }
            Some(reason) => Output::line(format!("ready, but degraded: {reason}")),
            None => Output::line("ready"),
        })
    }

    /// Sets the scale of `lastRefTime` and confirms it, or without `wanted` names the current one.
    pub fn last_ref_time(
        &self,
        wanted: Option<TimeScale>,
        as_json: bool,
    ) -> Result<Output, StatusError> {
        let name = |scale| match scale {
            TimeScale::Milliseconds => "milliseconds",
            TimeScale::Legacy => "legacy",
        };
        let path = "/api/nacos/last-ref-time";
        let setting: TimeScaleSetting = match wanted {
            Some(it) => self.request_json("POST", &format!("{path}?scale={}", name(it)), "")?,
            None => self.request_json("GET", path, "")?,
        };
        Ok(Output::line(match wanted {
            Some(it) if name(it) != setting.scale => {
                return Err(self.unexpected("the change was not confirmed"));
            }
            _ if as_json => return Ok(Output::json(&json!(setting).to_string())),
            None => setting.scale.as_str(),
            Some(TimeScale::Milliseconds) => {
                "lastRefTime is now a time in milliseconds. Restart running Nacos clients: they ignore lists with lower values."
            }
            Some(TimeScale::Legacy) => "lastRefTime now has the legacy scale.",
        }))
    }

    /// All access keys, as JSON.
    pub fn keys(&self) -> Result<Output, StatusError> {
        let json = self.request("GET", "/api/access", "")?;
        let keys: Vec<KeyDescription> = self.parse(&json)?;
        if keys.is_empty() {
            warn("there are no access keys");
        }
        Ok(Output::json(&json))
    }

    /// Starts the meta role on a node.
    pub fn add_meta(&self, node: &str) -> Result<Output, StatusError> {
        self.post_change(&format!("/api/cluster/meta/add?node={}", escaped(node)))?;
        Ok(Output::line(format!("Added {node} to the meta nodes; {UPDATE_META}")))
    }

    /// Stops the meta role on a node.
    pub fn remove_meta(&self, node: &str) -> Result<Output, StatusError> {
        self.post_change(&format!("/api/cluster/meta/remove?node={}", escaped(node)))?;
        Ok(Output::line(format!("Removed {node} from the meta nodes; {UPDATE_META}")))
    }

    /// Adds the meta node `new`, then removes the meta node `old`. The node refuses the first step
    /// if the second cannot follow.
    pub fn replace_meta(&self, old: &str, new: &str) -> Result<Output, StatusError> {
        let (node, replacing) = (escaped(new), escaped(old));
        self.post_change(&format!("/api/cluster/meta/add?node={node}&replacing={replacing}"))?;
        self.remove_meta(old).map_err(|error| {
            error.with_consequence(&format!(
                "{new} was added, but removing {old} failed; finish with `rollcall meta remove {old}`"
            ))
        })?;
        Ok(Output::line(format!("Replaced meta node {old} with {new}; {UPDATE_META}")))
    }

    /// Recovers the cluster from this node's state, and returns a report for the operator.
    pub fn recover(&self) -> Result<Output, StatusError> {
        let resumed = self.post_for_data("/api/cluster/meta/recover", "")?;
        let Recovery { generation, log_index, unconfirmed } = self.data(resumed)?;
        Ok(Output::local_text(&format!(
            "Recovered the cluster from Raft log index {log_index}, in generation {generation}. Later changes are lost.\n\
             The last {unconfirmed} entries were not known to be committed; they were kept.\n\
             Start the other meta nodes with empty data directories so that they rejoin.\n"
        )))
    }

    fn post_change(&self, path: &str) -> Result<(), StatusError> {
        self.post_for_data(path, "").map(drop)
    }

    /// Sends a change, and returns the data of its confirmation.
    pub(super) fn post_for_data(
        &self,
        path: &str,
        body: &str,
    ) -> Result<Option<Value>, StatusError> {
        self.confirmed(&self.request("POST", path, body)?)
    }

    /// The data of an accepted response to a change. The node must confirm the change explicitly.
    /// Prints its warnings.
    pub(crate) fn confirmed(&self, body: &str) -> Result<Option<Value>, StatusError> {
        match self.parse(body)? {
            ChangeResponse { success: true, data, warnings, .. } => {
                warnings.iter().for_each(|warning| warn(warning));
                Ok(data)
            }
            ChangeResponse { success: false, .. } => {
                Err(self.unexpected("the change was not confirmed"))
            }
        }
    }

    /// Parses the data of a response, which must have some.
    pub(super) fn data<T: DeserializeOwned>(&self, data: Option<Value>) -> Result<T, StatusError> {
        let data = data.ok_or_else(|| self.unexpected("missing field `data`"))?;
        serde_json::from_value(data).map_err(|error| self.unexpected(&error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_is_escaped_for_a_url() {
        assert_eq!(escaped("node-a.example:9614"), "node-a.example%3A9614");
        assert_eq!(escaped("a&b=c d"), "a%26b%3Dc%20d");
    }
}
