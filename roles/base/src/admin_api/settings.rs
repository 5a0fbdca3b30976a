//! The remote data centers, and the scale of `lastRefTime`.

use rollcall_meta_core::auth::Pattern;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use serde::{Deserialize, Serialize};

/// `/api/centers`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CenterList {
    /// The name of the local data center.
    pub data_center: String,
    pub others: Vec<RemoteCenter>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemoteCenter {
    pub name: String,
    /// Its session servers or discovery URLs.
    pub servers: Vec<Box<str>>,
    /// The services that may fail over to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failover: Vec<Pattern>,
    /// Its position among the data centers with failover patterns. The preferred one has 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_order: Option<usize>,
    #[serde(default, rename = "paused", skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
    /// Absent for a paused data center, and in the response to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<CenterHealth>,
}

/// The state of a remote data center on all cores of all session nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CenterHealth {
    /// The worst state on any node.
    pub state: CenterState,
    /// The number of lists in each state. A list counts once for each node that follows it.
    pub current: u64,
    pub refused: u64,
    pub stale: u64,
    /// The oldest problem of each node, oldest first.
    pub problems: Vec<CenterFault>,
    pub warnings: Vec<Message>,
    /// The session nodes whose state is not known, each with the reason.
    pub unknown_nodes: Vec<Message>,
}

/// The states of a remote data center, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum CenterState {
    /// No node is connected, and none has a problem.
    #[default]
    Idle,
    Current,
    /// A node did not report.
    Unknown,
    Stale,
    Refused,
    /// A node has no usable connection.
    Disconnected,
}

impl CenterState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Current => "current",
            Self::Unknown => "unknown",
            Self::Stale => "stale",
            Self::Refused => "refused",
            Self::Disconnected => "disconnected",
        }
    }
}

/// Why some nodes have no current lists of a remote data center.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CenterFault {
    pub state: CenterState,
    pub cause: Message,
    /// How long it has lasted.
    pub age_ms: u64,
    /// One affected service, unless all are.
    pub service: Option<Message>,
    /// The names of the affected nodes. Empty on a standalone node.
    pub nodes: Vec<String>,
}

impl CenterHealth {
    /// One sentence for each problem, and one for the nodes that did not report.
    pub fn notices(&self) -> Vec<Message> {
        let problems = self.problems.iter().map(|it| {
            let (state, seconds) = (it.state, it.age_ms / 1_000);
            let mut fault = message!("center_fault", "{state} for {seconds} s", state, seconds);
            if !it.nodes.is_empty() {
                fault = message!(
                    "center_fault_on",
                    "{fault} on {nodes}",
                    fault,
                    nodes = it.nodes.join(", ")
                );
            }
            if let Some(service) = &it.service {
                fault = message!(
                    "center_fault_including",
                    "{fault}, including {service}",
                    fault,
                    service
                );
            }
            Message::about(fault, it.cause.clone())
        });
        let unknown = (!self.unknown_nodes.is_empty()).then(|| {
            message!(
                "center_state_unknown",
                "state unknown on {nodes}",
                nodes = Message::enumerate(self.unknown_nodes.clone())
            )
        });
        problems.chain(unknown).collect()
    }
}

impl CenterList {
    /// The remote data centers in their order of preference, and then those without a failover.
    pub fn by_preference(&self) -> Vec<&RemoteCenter> {
        let mut centers = Vec::from_iter(&self.others);
        centers.sort_by_key(|it| it.failover_order.unwrap_or(usize::MAX));
        centers
    }
}

impl RemoteCenter {
    /// Its state as one word.
    pub fn state(&self) -> &'static str {
        match &self.health {
            _ if self.is_paused => "paused",
            health => health.as_ref().map_or(CenterState::Unknown, |it| it.state).as_str(),
        }
    }

    /// The failover patterns, separated by commas.
    pub fn failover_list(&self) -> String {
        Vec::from_iter(self.failover.iter().map(Pattern::to_string)).join(",")
    }
}

/// `/api/nacos/last-ref-time`.
#[derive(Serialize, Deserialize)]
pub struct TimeScaleSetting {
    /// `milliseconds` or `legacy`.
    pub scale: String,
}

impl ToMessage for CenterState {
    fn to_message(&self) -> Message {
        match self {
            Self::Idle => message!("center_idle", "idle"),
            Self::Current => message!("center_current", "current"),
            Self::Unknown => message!("center_state_unclear", "unknown"),
            Self::Stale => message!("center_stale", "stale"),
            Self::Refused => message!("center_refused", "refused"),
            Self::Disconnected => message!("center_disconnected", "disconnected"),
        }
    }
}
