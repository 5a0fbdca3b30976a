//! The state of the remote data centers on all session nodes. It is no part of the cluster's own health.

use std::collections::BTreeMap;

use rollcall_base::admin_api::settings::{CenterFault, CenterHealth, CenterState};
use rollcall_core::query::centers::CenterReport;
use rollcall_core::query::{Query, QueryResult};
use rollcall_meta_core::centers::Center;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::{CoreId, Name};

use crate::node::{AdminNode, QueryError};
use crate::peer_query::Survey;
use crate::queries::gather::unexpected_answer;
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    CentersQuery -> json(Vec<CenterReport>) = Console(Survey::Centers);
}

/// The reports of a session node, or why there are none.
struct NodeReports {
    /// `None` for a node that is in no cluster.
    name: Option<Name>,
    reports: Result<Vec<CenterReport>, Message>,
}

/// The reports of all cores of this node. The queries are sent before the future is polled.
pub fn local_reports(
    node: &dyn AdminNode,
) -> impl Future<Output = Result<Vec<CenterReport>, QueryError>> + use<> {
    let facts = node.facts();
    let follows = facts.roles.session && !Center::in_use(&node.meta()).is_empty();
    let cores = (0..facts.cores).filter(|_| follows).map(CoreId);
    let pending = Vec::from_iter(cores.map(|it| (it, node.query_core(it, Query::Centers))));
    async move {
        let mut all = Vec::new();
        for (core, result) in pending {
            match result.await? {
                QueryResult::Centers(reports) => all.extend(reports),
                other => return Err(unexpected_answer(core, &other)),
            }
        }
        Ok(all)
    }
}

/// The health of each data center that is in use. The queries are sent before the future is polled.
pub fn gather(node: &dyn AdminNode) -> impl Future<Output = BTreeMap<Name, CenterHealth>> + use<> {
    let centers = Center::in_use(&node.meta());
    let others = ask_all(node, |it| it.roles.session && !centers.is_empty(), CentersQuery);
    let own = node.facts().roles.session.then(|| local_reports(node));
    let own_name = node.cluster().and_then(|it| it.name_of(it.node).cloned());
    async move {
        let mut nodes = Vec::new();
        if let Some(own) = own {
            let reports = own.await.map_err(|error| error.to_message());
            nodes.push(NodeReports { name: own_name, reports });
        }
        nodes.extend(others.await.into_iter().map(|(peer, reports)| NodeReports {
            reports: reports.map_err(|_| message!("no_response", "no response")),
            name: Some(peer.name),
        }));
        centers.into_iter().map(|it| (it.name.clone(), health(&it.name, &nodes))).collect()
    }
}

/// One line for each data center that has a problem.
pub fn problem_lines(all: &BTreeMap<Name, CenterHealth>) -> Vec<Message> {
    let lines = all.iter().filter_map(|(name, health)| {
        let notices = health.notices();
        let line = Message::about(name, notices.first()?.clone());
        Some(match notices.len() {
            1 => line,
            _ => message!("center_more", "{line}; `rollcall center list` shows more", line),
        })
    });
    lines.collect()
}

/// The state of a data center on one core.
pub fn state(report: &CenterReport) -> CenterState {
    let has_problem = report.problem.is_some() || report.refused > 0 || report.stale > 0;
    match (report.is_connected, has_problem) {
        (true, false) => CenterState::Current,
        (false, false) => CenterState::Idle,
        (false, true) => CenterState::Disconnected,
        (true, true) if report.refused > 0 => CenterState::Refused,
        (true, true) => CenterState::Stale,
    }
}

fn health(center: &str, nodes: &[NodeReports]) -> CenterHealth {
    let mut health = CenterHealth::default();
    for node in nodes {
        let all = node.reports.iter().flatten();
        let reports = Vec::from_iter(all.filter(|it| *it.name == *center));
        if reports.is_empty() {
            let why = node
                .reports
                .as_ref()
                .err()
                .cloned()
                .unwrap_or(message!("center_not_followed", "does not follow it yet"));
            let name = node.name.as_ref().map_or_else(super::this_node, Name::to_message);
            health.unknown_nodes.push(message!("with_reason", "{name} ({why})", name, why));
            health.state = health.state.max(CenterState::Unknown);
        }
        add_node(&mut health, node.name.as_deref(), &reports);
    }
    health.problems.sort_by_key(|it| std::cmp::Reverse(it.age_ms));
    health
}

fn add_node(health: &mut CenterHealth, node: Option<&str>, cores: &[&CenterReport]) {
    for report in cores {
        health.state = health.state.max(state(report));
        health.current = health.current.saturating_add(report.current);
        health.refused = health.refused.saturating_add(report.refused);
        health.stale = health.stale.saturating_add(report.stale);
        let warning = report.warning.clone().filter(|it| !health.warnings.contains(it));
        health.warnings.extend(warning);
    }
    let problems = cores.iter().filter_map(|it| Some((state(it), it.problem.as_ref()?)));
    let Some((state, oldest)) = problems.max_by_key(|(_, it)| it.age_ms) else { return };
    let node = node.map(str::to_owned);
    let cause = with_remedy(oldest.cause.clone());
    match health.problems.iter_mut().find(|it| it.state == state && it.cause == cause) {
        Some(same) => {
            same.age_ms = same.age_ms.max(oldest.age_ms);
            same.nodes.extend(node);
        }
        None => health.problems.push(CenterFault {
            state,
            cause,
            age_ms: oldest.age_ms,
            service: oldest.service.as_ref().map(ToMessage::to_message),
            nodes: Vec::from_iter(node),
        }),
    }
}

/// Says where to run the command that a remote node's refusal names. Bolt carries only its text.
fn with_remedy(cause: Message) -> Message {
    match cause.ends_with("`rollcall access add-key`") {
        true => message!(
            "center_key_advice",
            "{cause} in the remote data center, with --subscribe; over TLS, each session node uses the key that is named after its certificate",
            cause
        ),
        false => cause,
    }
}
