//! `rollcall status`: a table of the cluster as one node sees it, and its faults.

use std::ops::Deref;

use rollcall_base::admin_api::cluster::{
    ClusterView, NodeCounts, NodeSlots, NodeStatus, RaftView, SlotTotals,
};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::Output;
use rollcall_base::process::release::Release;
use rollcall_protocol::message::Message;

use crate::cli::client::CommandClient;
use crate::cli::table::table;

/// The response of `/api/cluster`.
#[derive(Debug)]
pub struct ClusterStatus {
    pub(crate) view: ClusterView,
    /// The response as it was received.
    pub(crate) json: String,
}

impl Deref for ClusterStatus {
    type Target = ClusterView;

    fn deref(&self) -> &ClusterView {
        &self.view
    }
}

/// Fetches the status from a node.
pub fn fetch(node: &CommandClient) -> Result<ClusterStatus, StatusError> {
    let json = node.request("GET", "/api/cluster", "")?;
    Ok(ClusterStatus { view: node.parse(&json)?, json })
}

impl ClusterStatus {
    /// The node's response, as one line of JSON.
    pub fn json(&self) -> Output {
        Output::json(&self.json)
    }

    /// The reasons why the cluster is degraded.
    pub fn faults(&self) -> Vec<String> {
        self.faults.iter().map(Message::to_string).collect()
    }

    /// The reasons not to stop a node yet: the faults, and unfinished replication or rebalancing.
    pub fn blockers(&self) -> Vec<String> {
        let mut blockers = self.faults();
        if !self.healthy {
            return blockers;
        }
        // A new node appears in the slot table shortly after it appears in the node list.
        let has_no_slots = |node: &&NodeStatus| {
            let held = node.slots.as_ref();
            node.roles.contains("data")
                && held.is_none_or(|held| !held.leaving && held.total() == 0)
        };
        if self.cluster.is_some()
            && self.slots.as_ref().is_none_or(|slots| !slots.is_rebalancing_paused)
        {
            let bare = self.nodes.iter().filter(has_no_slots);
            blockers.extend(bare.map(|node| format!("node {} has no slots yet", node.label())));
        }
        let Some(slots) = &self.slots else {
            return blockers;
        };
        let counts = [
            (if slots.is_rebalancing_paused { 0 } else { slots.moving }, "are moving"),
            (slots.out_of_sync, "have a replica catching up"),
            (slots.incomplete, "are incomplete"),
            (slots.under_replicated, "are under-replicated"),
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
        let RaftView { voters, written, applied, .. } = raft;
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
        lines.extend(self.slots.as_ref().map(slot_line));
        lines.extend(self.queried_node_lines());
        lines.extend(self.overload.iter().map(|notice| format!("Overload: {notice}")));
        lines.extend(self.center_problems.iter().map(|line| format!("Remote data center {line}")));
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
            "DISK KEY",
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
        let runtime = std::iter::once(format!("Runtime{queried}: {}", self.runtime));
        let degraded = self.degraded_mode.then(|| {
            format!(
                "Degraded mode{queried}: isolated from the cluster, serving its last known lists"
            )
        });
        let warnings = self.warnings.iter().map(|warning| format!("Warning{queried}: {warning}"));
        runtime.chain(degraded).chain(warnings).collect()
    }

    /// A node by name and address. Of a voter that is in no list, only the address is known.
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

    fn row(&self, node: &NodeStatus) -> [String; 14] {
        let count = |of: fn(&NodeCounts) -> u64| {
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
            node.state.clone(),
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
            node.encryption_key.clone().unwrap_or_default(),
            Release { version: &node.version, commit: node.commit.as_deref() }.to_string(),
        ];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
    }
}

fn slot_line(slots: &SlotTotals) -> String {
    let SlotTotals { count, moving, incomplete, out_of_sync, replica_count, .. } = slots;
    let short = slots.under_replicated.max(slots.lacking_copies);
    let paused = if slots.is_rebalancing_paused { "; rebalancing is paused" } else { "" };
    format!(
        "Slots: {count}, replication factor {replica_count}; {moving} moving, {out_of_sync} catching up, {incomplete} incomplete, {short} under-replicated{paused}"
    )
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The status of a healthy cluster without nodes, in which these fields are replaced.
    pub(in crate::cli) fn status_with(fields: Value) -> ClusterStatus {
        let mut view = json!({"cluster": "prod", "ready": true, "troubles": [], "healthy": true, "faults": [],
            "runtime": "epoll", "warnings": [], "nodes": []});
        for (name, value) in fields.as_object().expect("an object") {
            view[name] = value.clone();
        }
        let json = view.to_string();
        ClusterStatus { view: serde_json::from_value(view).expect("a valid status"), json }
    }

    #[test]
    fn the_table_lists_the_nodes_with_their_raft_roles_and_releases() {
        let status = status_with(json!({"id": "07", "node": "01", "epoch": 5, "leader": "02",
            "raft": {"term": 3, "written": 9, "applied": 9, "voters": ["01", "02"], "addresses": {}}, "nodes": [
            {"id": "01", "name": "a", "state": "up", "roles": "session,data,meta", "address": "10.0.0.1:9614", "version": "1.0"},
            {"id": "02", "name": "b", "state": "up", "roles": "meta", "leads": true, "address": "10.0.0.2:9614", "version": "1.0",
                "commit": "1a2b3c4d"}]}));

        let table = status.summary().as_str().to_owned();

        let lines: Vec<_> = table.lines().collect();
        assert_eq!(lines[0], "Cluster prod (id 07): epoch 5, leader b (10.0.0.2:9614), term 3");
        assert_eq!(lines[1], "Runtime on a (10.0.0.1:9614): epoll");
        assert_eq!(lines.len(), 5, "{table}");
        assert!(lines[3].contains("voter"), "{table}");
        assert!(lines[4].contains("leader"), "{table}");
        assert!(lines[3].trim_end().ends_with(" 1.0"), "{table}");
        assert!(lines[4].ends_with(" 1.0+1a2b3c4d"), "{table}");
    }

    #[test]
    fn the_faults_that_a_node_sends_and_its_degraded_mode_are_shown() {
        let status =
            status_with(json!({"degradedMode": true, "troubles": ["isolated"], "healthy": false,
            "faults": ["node a (10.0.0.1:9614) is unready: isolated"]}));

        assert_eq!(status.faults(), ["node a (10.0.0.1:9614) is unready: isolated"]);
        assert!(status.summary().as_str().contains("\nDegraded mode: isolated"));
    }

    #[test]
    fn an_absent_node_has_a_row() {
        let status = status_with(json!({"absent": [
            {"id": "03", "name": "c", "state": "down", "roles": "data", "address": "10.0.0.3:9614", "version": "1.0"}]}));

        let summary = status.summary();

        let row = summary.as_str().lines().last().expect("a row");
        let cells: Vec<_> = row.split_whitespace().take(6).collect();
        assert_eq!(cells, ["03", "c", "down", "data", "-", "10.0.0.3:9614"]);
    }

    #[test]
    fn the_runtime_and_warnings_are_shown_and_are_no_faults() {
        let status = status_with(json!({"cluster": null, "warnings": ["a key is deprecated"]}));

        let text = status.summary().as_str().to_owned();

        assert!(text.contains("\nRuntime: epoll\nWarning: a key is deprecated\n"), "{text}");
        assert!(status.blockers().is_empty());
    }

    #[test]
    fn under_replicated_slots_block_waiting_but_paused_moves_do_not() {
        let status = status_with(
            json!({"slots": {"count": 16384, "moving": 5, "incomplete": 0, "notLevel": 0, "short": 7,
            "copies": 2, "lackingCopies": 7, "areKept": true}}),
        );

        assert!(status.faults().is_empty());
        assert_eq!(status.blockers(), ["7 slots are under-replicated"]);
    }
}
