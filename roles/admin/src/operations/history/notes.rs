//! Records what no data core knows: changes of overrides, failovers, and who gave a command.

use std::time::Duration;

use rollcall_base::config::redaction::redact;
use rollcall_base::http::reply::ApiError;
use rollcall_cluster::history::{Cause, Change, HistoryEntry, Note, OperatorCommand};
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::overrides::OverrideChange;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;

use crate::node::AdminNode;
use crate::peer_query::HistoryQuery;
use crate::queries::gather::find_datum;
use crate::queries::peers::{ask, ask_all, peer_queries};

peer_queries! {
    StoreNote(note: String) -> raw(Vec<u8>) = History(HistoryQuery::Note(note));
    pub(crate) ListVersion(of: DataInfoId) -> json(Option<i64>) = History(HistoryQuery::Version(of));
}

/// How often the owner is asked whether it has renewed a list.
const VERSION_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the handler of a route. If it can remove publishers, records who has called it.
pub async fn attributed(
    node: &dyn AdminNode,
    path: &str,
    removal_cause: Option<Cause>,
    caller: &str,
    handler: impl Future<Output = Result<HttpResponse, ApiError>>,
) -> Result<HttpResponse, ApiError> {
    let started_ms = node.wall_ms();
    let outcome = handler.await;
    // A command that timed out may still take effect.
    let may_have_run = outcome.as_ref().err().is_none_or(|it| it.status().is_server_error());
    if let Some(cause) = removal_cause.filter(|_| may_have_run) {
        let command = OperatorCommand {
            cause,
            started_ms,
            finished_ms: node.wall_ms(),
            by: caller.to_owned(),
            path: path.to_owned(),
        };
        record(node, Note::Command(command));
    }
    outcome
}

/// Records that this node serves the instances of a service from `center`, or the local ones again.
///
/// Thousands of services can switch at once, so only one data node gets the entry. It has a cause of
/// its own but no kind of change, because a node that does not know a kind rejects the whole page.
pub fn record_failover(node: &dyn AdminNode, service: &DataInfoId, center: Option<&str>) {
    let facts = node.facts();
    let Some(store) = facts.history else {
        return;
    };
    let note = Note::Override(Box::new(HistoryEntry {
        at_ms: node.wall_ms(),
        service: service.clone(),
        address: center.map(|it| format!("data center {it}")).unwrap_or_default(),
        app: String::new(),
        client: None,
        node: node.cluster().map(|it| it.node),
        node_name: None,
        version: None,
        change: Change::Updated,
        cause: if center.is_some() { Cause::Failover } else { Cause::FailoverEnded },
        by: None,
        detail: None,
        is_copy: false,
    }));
    if !facts.roles.data
        && let Some((_, row)) = node.slot_of(service)
        && let Ok(json) = serde_json::to_string(&note)
    {
        drop(ask(node, row.owner, StoreNote(json)));
    }
    store.append_note(note, true);
}

/// Gives every data node a copy.
fn record(node: &dyn AdminNode, note: Note) {
    let Some(store) = node.facts().history else {
        return;
    };
    if let Ok(json) = serde_json::to_string(&note) {
        drop(ask_all(node, |it| it.roles.data, StoreNote(json)));
    }
    store.append_note(note, true);
}

/// A change of an override that is about to be committed.
pub(crate) struct OverrideNote(HistoryEntry);

impl OverrideNote {
    /// Notes the version that the list has before the change. Returns `None` if the history is off.
    pub(crate) async fn begin(
        node: &dyn AdminNode,
        service: &DataInfoId,
        address: &InstanceAddress,
        change: &OverrideChange,
    ) -> Option<Self> {
        node.facts().history?;
        let mut detail = redact(&change.to_string());
        detail.truncate(detail.floor_char_boundary(limits::HISTORY_DETAIL_BYTES_MAX));
        Some(Self(HistoryEntry {
            version: version_at_owner(node, service).await,
            at_ms: node.wall_ms(),
            service: service.clone(),
            address: address.to_string(),
            app: String::new(),
            client: None,
            node: node.cluster().map(|it| it.node),
            node_name: None,
            change: match change.enabled {
                _ if change.lift => Change::Lifted,
                Some(false) => Change::Offline,
                Some(true) => Change::Online,
                None => Change::Overridden,
            },
            cause: Cause::Automatic,
            by: None,
            detail: (!change.lift).then_some(detail),
            is_copy: false,
        }))
    }

    /// Sets who makes the change.
    pub(crate) fn made_by(mut self, cause: Cause, by: &str) -> Self {
        (self.0.cause, self.0.by) = (cause, Some(by.to_owned()));
        self
    }

    /// Sets why the override ends by itself.
    pub(crate) fn ending(mut self, reason: String) -> Self {
        self.0.detail = Some(reason);
        self
    }

    /// Records the committed change of an instance of `app`, with the version that carries it. The
    /// owner renews the list when it applies the change, which takes a moment.
    pub(crate) async fn finish(mut self, node: &dyn AdminNode, app: String) {
        self.0.app = app;
        if let Some(before) = self.0.version.take() {
            let renewed = async {
                loop {
                    match version_at_owner(node, &self.0.service).await {
                        Some(same) if same == before => rt::sleep(VERSION_POLL_INTERVAL).await,
                        other => return other,
                    }
                }
            };
            let renewed = rt::timeout(limits::HISTORY_VERSION_TIMEOUT, renewed).await;
            self.0.version = renewed.flatten();
        }
        record(node, Note::Override(Box::new(self.0)));
    }
}

async fn version_at_owner(node: &dyn AdminNode, service: &DataInfoId) -> Option<i64> {
    let owner = node.slot_of(service).map(|(_, row)| row.owner);
    let Some(owner) = owner.filter(|&owner| node.cluster().is_some_and(|it| it.node != owner))
    else {
        return version_here(node, service).await;
    };
    let version = ask(node, owner, ListVersion(service.clone()));
    let version = rt::timeout(limits::HISTORY_VERSION_TIMEOUT, version);
    version.await?.ok()?
}

/// The version of a list that this node owns.
pub(super) async fn version_here(node: &dyn AdminNode, service: &DataInfoId) -> Option<i64> {
    Some(find_datum(node, service).await.ok()??.version)
}
