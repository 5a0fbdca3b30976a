//! `rollcall status`: a table of the cluster as one node sees it, and its faults.

use std::collections::BTreeMap;

use rollcall_base::process::release::Release;
use serde::Deserialize;

use crate::cli::client::CommandClient;
use crate::cli::output::Output;
use crate::cli::table::table;

pub use rollcall_base::admin_client::Error as StatusError;

/// The response of `/api/cluster`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    pub(crate) cluster: Option<String>,
    #[serde(default)]
    id: Option<String>,
    /// The id of the queried node.
    #[serde(default)]
    pub(crate) node: Option<String>,
    #[serde(default)]
    epoch: u64,
    #[serde(default)]
    leader: Option<String>,
    #[serde(default)]
    in_step: bool,
    #[serde(default)]
    raft: Option<ParsedRaftState>,
    troubles: Vec<String>,
    /// Everything that is wrong with the cluster. Older nodes do not send it.
    #[serde(default)]
    faults: Option<Vec<String>>,
    /// Whether there are no faults. A node that does not send it counts no slots among them.
    #[serde(default)]
    healthy: Option<bool>,
    /// Whether the queried node is isolated.
    #[serde(default)]
    degraded_mode: bool,
    /// The I/O runtime of the queried node. Older nodes do not send it.
    #[serde(default)]
    runtime: Option<String>,
    /// The configuration warnings of the queried node. They are not faults.
    #[serde(default)]
    warnings: Vec<String>,
    /// What limits the nodes at present. These are not faults either.
    #[serde(default)]
    overload: Vec<String>,
    #[serde(default)]
    slots: Option<SlotStatus>,
    pub(crate) nodes: Vec<NodeStatus>,
    /// The former members that are expected back. Older nodes do not send them.
    #[serde(default)]
    pub(crate) absent: Vec<NodeStatus>,
    /// The response as it was received.
    #[serde(skip)]
    json: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SlotStatus {
    count: u64,
    moving: u64,
    incomplete: u64,
    not_level: u64,
    /// The slots with fewer copies than the running nodes could hold.
    short: u64,
    /// The same, counting the nodes that are expected back. Older nodes do not send it.
    #[serde(default)]
    lacking_copies: u64,
    #[serde(default)]
    copies: u64,
    #[serde(default)]
    are_kept: bool,
}

impl SlotStatus {
    fn line(&self) -> String {
        let Self { count, moving, incomplete, not_level, short, lacking_copies, copies, are_kept } =
            self;
        let short = short.max(lacking_copies);
        let paused = if *are_kept { "; rebalancing is paused" } else { "" };
        format!(
            "Slots: {count}, replication factor {copies}; {moving} moving, {not_level} catching up, {incomplete} incomplete, {short} under-replicated{paused}"
        )
    }
}

/// The slot counts of a node.
#[derive(Debug, Deserialize)]
pub(crate) struct NodeSlots {
    pub(crate) owned: u64,
    pub(crate) copied: u64,
    /// Whether the node is being drained.
    #[serde(default)]
    pub(crate) leaving: bool,
}

impl NodeSlots {
    pub(crate) fn total(&self) -> u64 {
        self.owned.saturating_add(self.copied)
    }
}

#[derive(Debug, Deserialize)]
struct ParsedRaftState {
    term: u64,
    voters: Vec<String>,
    /// The peer address of each member, by id. Older nodes do not send it.
    #[serde(default)]
    addresses: BTreeMap<String, String>,
    #[serde(default)]
    written: u64,
    #[serde(default)]
    applied: u64,
}

/// A node of the cluster.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeStatus {
    #[serde(default)]
    pub(crate) id: String,
    #[serde(default)]
    pub(crate) name: String,
    /// Such as `up` or `down`. Older nodes do not send it.
    #[serde(default)]
    state: Option<String>,
    roles: String,
    #[serde(default)]
    leads: bool,
    #[serde(default)]
    address: String,
    #[serde(default)]
    clients_at: Option<String>,
    version: String,
    #[serde(default)]
    commit: Option<String>,
    #[serde(default)]
    pub(crate) slots: Option<NodeSlots>,
    /// `None` if the node does not respond.
    pub(crate) counts: Option<ParsedCounts>,
}

impl NodeStatus {
    fn release(&self) -> Release<'_> {
        Release { version: &self.version, commit: self.commit.as_deref() }
    }

    /// Its name and address, as messages show it.
    pub(crate) fn label(&self) -> String {
        format!("{} ({})", self.name, self.address)
    }

    /// Its state as one word.
    pub(crate) fn state(&self) -> &str {
        match (&self.state, &self.counts) {
            (Some(state), _) => state,
            (None, Some(_)) => "up",
            (None, None) => "unresponsive",
        }
    }
}

/// The clients and registrations of a node.
#[derive(Debug, Deserialize)]
pub(crate) struct ParsedCounts {
    pub(crate) clients: u64,
    pub(crate) publishers: u64,
    pub(crate) subscribers: u64,
}

/// Fetches the status from a node.
pub fn fetch(node: &CommandClient) -> Result<ClusterStatus, StatusError> {
    let json = node.request("GET", "/api/cluster", "")?;
    let status: ClusterStatus = node.parse(&json)?;
    Ok(ClusterStatus { json, ..status })
}

impl ClusterStatus {
    /// The node's response, as one line of JSON.
    pub fn json(&self) -> Output {
        Output::json(&self.json)
    }

    /// The reasons why the cluster is degraded.
    pub fn faults(&self) -> Vec<String> {
        match &self.faults {
            Some(faults) => faults.clone(),
            None => self.faults_of_older_node(),
        }
    }

    /// Derives the faults from the fields that every version sends.
    fn faults_of_older_node(&self) -> Vec<String> {
        let mut faults = self.troubles.clone();
        if self.cluster.is_none() {
            return faults;
        }
        if !self.in_step {
            faults.push("the queried node is not in sync with the cluster".to_owned());
        }
        let is_listed = |id: &&String| self.nodes.iter().any(|node| node.id == **id);
        let voters = self.raft.iter().flat_map(|raft| &raft.voters);
        let missing = voters.filter(|id| !is_listed(id));
        faults.extend(missing.map(|id| {
            format!(
                "meta node {} is down: start it, or remove it with `rollcall meta remove {id}`",
                self.name_of(id)
            )
        }));
        // Nodes without the meta role are not all linked to each other, so a missing response is no
        // fault there.
        let unresponsive =
            self.nodes.iter().filter(|node| node.counts.is_none() && self.raft.is_some());
        faults.extend(unresponsive.map(|node| format!("node {} is not responding", node.label())));
        faults
    }

    /// The reasons not to stop a node yet: the faults, and unfinished replication or rebalancing.
    pub fn blockers(&self) -> Vec<String> {
        let mut blockers = self.faults();
        if self.healthy == Some(false) {
            return blockers;
        }
        // A new node appears in the slot table shortly after it appears in the node list.
        let has_no_slots = |node: &&NodeStatus| {
            let held = node.slots.as_ref();
            node.roles.contains("data")
                && held.is_none_or(|held| !held.leaving && held.total() == 0)
        };
        if self.cluster.is_some() && self.slots.as_ref().is_none_or(|slots| !slots.are_kept) {
            let bare = self.nodes.iter().filter(has_no_slots);
            blockers.extend(bare.map(|node| format!("node {} has no slots yet", node.label())));
        }
        let Some(slots) = &self.slots else {
            return blockers;
        };
        let counts = [
            (if slots.are_kept { 0 } else { slots.moving }, "are moving"),
            (slots.not_level, "have a replica catching up"),
            (slots.incomplete, "are incomplete"),
            (slots.short, "are under-replicated"),
        ];
        let some = counts.into_iter().filter(|(count, _)| *count > 0);
        blockers.extend(some.map(|(count, what)| format!("{count} slots {what}")));
        blockers
    }

    /// Describes the consequences of recovering the cluster from this node.
    pub fn recovery_preview(&self) -> Result<Output, StatusError> {
        let refused = |why: &str| Err(StatusError::Refused(why.to_owned()));
        let Some(raft) = &self.raft else {
            return refused(
                "the queried node is not a meta node; use --http to name a surviving meta node",
            );
        };
        if self.leader.is_some() {
            return refused(
                "the meta nodes have a majority, so no recovery is needed; `rollcall status` shows which nodes are down",
            );
        }
        let ParsedRaftState { voters, written, applied, .. } = raft;
        Ok(Output::local_text(&format!(
            "This node is one of {} meta nodes. Its Raft log ends at index {written}; entries up to index {applied} are known to be committed.\n\
             Recovery would lose all changes after index {written}. Run this command on each surviving meta node and recover from the one with the highest index.\n\
             The other meta nodes can then rejoin only with empty data directories.\n\
             Nothing was changed. Add --yes to recover the cluster from this node.\n",
            voters.len()
        )))
    }

    /// The node's Raft role: `leader`, `voter` or `-`.
    pub(crate) fn raft_role(&self, node: &NodeStatus) -> &'static str {
        let voters = self.raft.iter().flat_map(|raft| &raft.voters);
        // A node without the meta role reports no Raft state.
        let is_meta_of_unknown_raft =
            self.raft.is_none() && self.leader.is_some() && node.roles.contains("meta");
        if node.leads {
            "leader"
        } else if is_meta_of_unknown_raft || voters.into_iter().any(|id| *id == node.id) {
            "voter"
        } else {
            "-"
        }
    }

    /// The number of slots that a node owns or replicates. `None` if the node is unknown or the
    /// cluster has no slots.
    pub(crate) fn slots_on(&self, name: &str) -> Option<u64> {
        let is_match = |node: &&NodeStatus| [&*node.name, &node.id, &node.address].contains(&name);
        let held = self.nodes.iter().find(is_match)?.slots.as_ref()?;
        Some(held.total())
    }
}

impl ClusterStatus {
    /// The state of the cluster and a table of its nodes.
    pub fn summary(&self) -> Output {
        let mut lines = vec![self.cluster_line()];
        lines.extend(self.slots.as_ref().map(SlotStatus::line));
        lines.extend(self.queried_node_lines());
        lines.extend(self.overload.iter().map(|notice| format!("Overload: {notice}")));
        let head = [
            "ID",
            "NAME",
            "STATE",
            "ROLES",
            "RAFT",
            "PEER ADDRESS",
            "CLIENT ADDRESS",
            "OWNED",
            "REPLICAS",
            "CLIENTS",
            "PUBLISHERS",
            "SUBSCRIBERS",
            "VERSION",
        ];
        let nodes = self.nodes.iter().chain(&self.absent);
        Output::lines(lines).then(table(head, nodes.map(|node| self.row(node))))
    }

    fn cluster_line(&self) -> String {
        let Some(name) = &self.cluster else {
            return "Standalone node".to_owned();
        };
        let id = self.id.as_ref();
        let id = id.map_or("not formed yet".to_owned(), |id| format!("id {id}"));
        let leader = self.leader.as_ref();
        let leader =
            leader.map_or("no leader".to_owned(), |id| format!("leader {}", self.name_of(id)));
        let raft = self.raft.as_ref();
        let term = raft.map_or(String::new(), |raft| format!(", term {}", raft.term));
        format!("Cluster {name} ({id}): epoch {}, {leader}{term}", self.epoch)
    }

    /// The lines that apply only to the queried node.
    fn queried_node_lines(&self) -> Vec<String> {
        // A node that has not joined is in no list.
        let mut nodes = self.nodes.iter().chain(&self.absent);
        let queried = nodes
            .find(|node| Some(&node.id) == self.node.as_ref())
            .map_or(String::new(), |node| format!(" on {}", node.label()));
        let runtime = self.runtime.iter().map(|runtime| format!("Runtime{queried}: {runtime}"));
        let degraded = self.degraded_mode.then(|| {
            format!(
                "Degraded mode{queried}: isolated from the cluster, serving its last known lists"
            )
        });
        let warnings = self.warnings.iter().map(|warning| format!("Warning{queried}: {warning}"));
        runtime.chain(degraded).chain(warnings).collect()
    }

    /// A node by name and address. An older node knows only the address of a voter that is down.
    fn name_of(&self, id: &str) -> String {
        let mut nodes = self.nodes.iter().chain(&self.absent);
        let listed = nodes.find(|node| node.id == id);
        let address = self.raft.as_ref().and_then(|raft| raft.addresses.get(id));
        match (listed, address) {
            (Some(node), _) => node.label(),
            (None, Some(address)) => format!("{address} (id {id})"),
            (None, None) => format!("with id {id}"),
        }
    }

    fn row(&self, node: &NodeStatus) -> [String; 13] {
        let count = |of: fn(&ParsedCounts) -> u64| {
            let counts = node.counts.as_ref();
            counts.map_or("-".to_owned(), |counts| of(counts).to_string())
        };
        let held = |of: fn(&NodeSlots) -> u64| {
            let held = node.slots.as_ref();
            held.map_or("-".to_owned(), |held| of(held).to_string())
        };
        let cells = [
            node.id.clone(),
            node.name.clone(),
            node.state().to_owned(),
            node.roles.clone(),
            self.raft_role(node).to_owned(),
            node.address.clone(),
            node.clients_at.clone().unwrap_or_default(),
            if node.slots.as_ref().is_some_and(|held| held.leaving) {
                format!("{} (draining)", held(|held| held.owned))
            } else {
                held(|held| held.owned)
            },
            held(|held| held.copied),
            count(|counts| counts.clients),
            count(|counts| counts.publishers),
            count(|counts| counts.subscribers),
            node.release().to_string(),
        ];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_OF_THREE: &str = r#"{"cluster":"prod","id":"07","node":"01","epoch":5,"place":9,"leader":"02","inStep":true,
        "raft":{"term":3,"voters":["01","02","03","04"],"addresses":{"03":"10.0.0.3:9614"}},"troubles":[],"nodes":[
        {"id":"01","name":"a","roles":"session,data,meta","leads":false,"address":"10.0.0.1:9614","clientsAt":"10.0.0.1:9600","version":"1.0","counts":{"clients":1,"publishers":2,"subscribers":3}},
        {"id":"02","name":"b","roles":"meta","leads":true,"address":"10.0.0.2:9614","clientsAt":null,"version":"1.0","commit":"1a2b3c4d","counts":null}]}"#;

    #[test]
    fn the_table_lists_nodes_and_faults_name_missing_and_unresponsive_ones() {
        let status: ClusterStatus = serde_json::from_str(TWO_OF_THREE).expect("a valid status");

        let table = status.summary().as_str().to_owned();

        let lines: Vec<_> = table.lines().collect();
        assert_eq!(lines[0], "Cluster prod (id 07): epoch 5, leader b (10.0.0.2:9614), term 3");
        assert_eq!(lines.len(), 4, "{table}");
        assert!(lines[2].contains("voter"), "{table}");
        assert!(lines[3].contains("leader"), "{table}");
        assert!(lines[2].trim_end().ends_with(" 1.0"), "{table}");
        assert!(lines[3].ends_with(" 1.0+1a2b3c4d"), "{table}");
        assert_eq!(
            status.faults(),
            [
                "meta node 10.0.0.3:9614 (id 03) is down: start it, or remove it with `rollcall meta remove 03`",
                "meta node with id 04 is down: start it, or remove it with `rollcall meta remove 04`",
                "node b (10.0.0.2:9614) is not responding"
            ]
        );
    }

    #[test]
    fn the_faults_that_a_node_sends_and_its_degraded_mode_are_shown() {
        let json = r#"{"cluster":"prod","inStep":true,"degradedMode":true,"troubles":["isolated"],
            "faults":["node a (10.0.0.1:9614) is unready: isolated"],"nodes":[]}"#;

        let status: ClusterStatus = serde_json::from_str(json).expect("a status");

        assert_eq!(status.faults(), ["node a (10.0.0.1:9614) is unready: isolated"]);
        assert!(status.summary().as_str().contains("\nDegraded mode: isolated"));
    }

    #[test]
    fn an_absent_node_has_a_row() {
        let json = r#"{"cluster":"prod","troubles":[],"nodes":[],"absent":[
            {"id":"03","name":"c","state":"down","roles":"data","address":"10.0.0.3:9614","version":"1.0"}]}"#;
        let status: ClusterStatus = serde_json::from_str(json).expect("a status");

        let summary = status.summary();

        let row = summary.as_str().lines().last().expect("a row");
        let cells: Vec<_> = row.split_whitespace().take(6).collect();
        assert_eq!(cells, ["03", "c", "down", "data", "-", "10.0.0.3:9614"]);
    }

    #[test]
    fn the_runtime_and_warnings_are_shown_and_are_no_faults() {
        let json = r#"{"cluster":null,"troubles":[],"nodes":[],"runtime":"epoll","warnings":["a key is deprecated"]}"#;
        let status: ClusterStatus = serde_json::from_str(json).expect("a status");

        let text = status.summary().as_str().to_owned();

        assert!(text.contains("\nRuntime: epoll\nWarning: a key is deprecated\n"), "{text}");
        assert!(status.blockers().is_empty());
    }

    #[test]
    fn under_replicated_slots_block_waiting_but_paused_moves_do_not() {
        let json = r#"{"cluster":"prod","inStep":true,"troubles":[],"nodes":[],
            "slots":{"count":16384,"moving":5,"incomplete":0,"notLevel":0,"short":7,"areKept":true}}"#;

        let status: ClusterStatus = serde_json::from_str(json).expect("a valid status");

        assert!(status.faults().is_empty());
        assert_eq!(status.blockers(), ["7 slots are under-replicated"]);
    }
}
