//! The services that lose their last instance.
//!
//! The history has no counts. They follow from the current ones by undoing its changes, so a service
//! that was empty only between two polls is found too.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_base::admin_api::history::{ChangeHistory, InstanceChange};
use rollcall_base::admin_api::services::ServiceList;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::http::time::utc;
use rollcall_cluster::history::Change;
use rollcall_core::limits;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

use super::{Polled, Position, Scope, event};
use crate::cli::admin_commands::escaped;
use crate::cli::client::CommandClient;

/// Changes are examined again for this long, because the clocks of the nodes differ.
const OVERLAP_MS: u64 = 10_000;
/// A longer history is not read, and counts as a gap.
const PAGES_MAX: usize = 50;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServicePosition {
    /// The time of the last change before the first poll.
    start_ms: Option<u64>,
    /// The time of the last change that was examined.
    last_ms: u64,
    /// The number of changes in the overlap before that.
    recent_count: usize,
    /// The time of each service's last event, within the overlap.
    reported: BTreeMap<String, u64>,
}

impl Position for ServicePosition {
    fn poll(&self, node: &CommandClient, scope: &Scope) -> Result<Polled<Self>, StatusError> {
        let quiet =
            |position| Polled { events: Vec::new(), position, has_gap: false, has_more: false };
        let Some(start_ms) = self.start_ms else {
            let last_ms = page(node, scope, "limit=1")?.entries.last().map_or(0, |it| it.time_ms);
            return Ok(quiet(Self { start_ms: Some(last_ms), last_ms, ..Self::default() }));
        };
        let since_ms = self.last_ms.saturating_sub(OVERLAP_MS);
        let (first, is_whole) = changes_since(node, scope, since_ms)?;
        let last_ms = first.last().map_or(0, |it| it.time_ms);
        if (last_ms, first.len()) == (self.last_ms, self.recent_count) {
            return Ok(quiet(self.clone()));
        }
        let reaches_back = self.last_ms == 0
            || first.first().is_some_and(|it| it.time_ms <= self.last_ms + OVERLAP_MS);
        let shrunk = BTreeSet::from_iter(
            first.iter().filter(|it| is(it, Change::Removed)).map(InstanceChange::id),
        );
        let mut position = Self { last_ms, ..self.clone() };
        let mut losses = match shrunk.is_empty() {
            true => Vec::new(),
            false => find_losses(node, scope, &shrunk, since_ms, &mut position.reported)?,
        };
        losses.retain(|it| it.time_ms > start_ms);
        let next_since_ms = last_ms.saturating_sub(OVERLAP_MS);
        position.recent_count = first.iter().filter(|it| it.time_ms >= next_since_ms).count();
        position.reported.retain(|_, at_ms| *at_ms + OVERLAP_MS >= next_since_ms);
        let events = losses.iter().map(|it| event("service_empty", it)).collect();
        Ok(Polled { events, has_gap: !is_whole || !reaches_back, ..quiet(position) })
    }
}

fn is(entry: &InstanceChange, change: Change) -> bool {
    entry.change == change.as_str()
}

fn page(node: &CommandClient, scope: &Scope, filter: &str) -> Result<ChangeHistory, StatusError> {
    let history: ChangeHistory =
        node.request_json("GET", &format!("/api/history?{}&{filter}", scope.query()), "")?;
    match history.unanswered.as_slice() {
        [] => Ok(history),
        nodes => Err(StatusError::Unavailable(format!("no history from {}", nodes.join(", ")))),
    }
}

/// The changes, oldest first, and whether they are all.
fn changes_since(
    node: &CommandClient,
    scope: &Scope,
    since_ms: u64,
) -> Result<(Vec<InstanceChange>, bool), StatusError> {
    let (mut changes, mut until) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let filter = format!("limit={}&since={}{until}", limits::HISTORY_ROWS_MAX, utc(since_ms));
        let ChangeHistory { mut entries, truncated, .. } = page(node, scope, &filter)?;
        if let Some(oldest_ms) = entries.first().map(|it| it.time_ms).filter(|_| truncated) {
            // The next page has all changes of that millisecond.
            entries.retain(|it| it.time_ms > oldest_ms);
            until = format!("&until={}", utc(oldest_ms));
        }
        changes.splice(..0, entries);
        if !truncated {
            return Ok((changes, true));
        }
    }
    Ok((changes, false))
}

/// The removals that have emptied one of these services, apart from those in `reported`, which gets them.
fn find_losses(
    node: &CommandClient,
    scope: &Scope,
    services: &BTreeSet<DataInfoId>,
    since_ms: u64,
    reported: &mut BTreeMap<String, u64>,
) -> Result<Vec<InstanceChange>, StatusError> {
    let mut path = format!("/api/services?{}", scope.query());
    path.extend(
        services
            .first()
            .filter(|_| services.len() == 1)
            .map(|it| format!("&service={}", escaped(it.data_id()))),
    );
    let list: ServiceList = node.request_json("GET", &path, "")?;
    if !list.silent.is_empty() {
        return Err(StatusError::Unavailable(format!(
            "no services from {}",
            list.silent.join(", ")
        )));
    }
    let listed = BTreeMap::from_iter(
        list.services.iter().map(|it| (it.id(), (it.publishers, it.version.parse().ok()))),
    );
    // Read after the counts, it has every change that they reflect.
    let mut by_service = BTreeMap::<_, Vec<_>>::new();
    for change in
        changes_since(node, scope, since_ms)?.0.into_iter().filter(|it| services.contains(&it.id()))
    {
        by_service.entry(change.id()).or_default().push(change);
    }
    let mut losses = Vec::new();
    for (id, mut changes) in by_service {
        let (count, version) = listed.get(&id).copied().unwrap_or_default();
        changes.retain(|it| version.is_none() || it.version <= version);
        let found = emptying(changes, count, reported.get(&id.to_string()).copied());
        reported.extend(found.first().map(|it| (id.to_string(), it.time_ms)));
        losses.extend(found);
    }
    losses.sort_by_key(|it| it.time_ms);
    Ok(losses)
}

/// The removals after which a service had no instance, newest first. It has `count` after the `changes`.
/// After a reported one, it must have had an instance again, because replicas record other times.
fn emptying(
    changes: Vec<InstanceChange>,
    mut count: u64,
    reported_ms: Option<u64>,
) -> Vec<InstanceChange> {
    let is_return = |it: &InstanceChange| is(it, Change::Added) && Some(it.time_ms) >= reported_ms;
    let skipped =
        reported_ms.map_or(0, |_| changes.iter().position(is_return).unwrap_or(changes.len()));
    let mut found = Vec::new();
    for change in changes.into_iter().skip(skipped).rev() {
        if is(&change, Change::Added) {
            count = count.saturating_sub(1);
        } else if is(&change, Change::Removed) {
            count += 1;
            found.extend((count == 1 && Some(change.time_ms) > reported_ms).then_some(change));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The times of the losses in a history in which `+` adds and `-` removes an instance.
    fn losses(history: &str, count: u64, reported_ms: Option<u64>) -> Vec<u64> {
        let changes = history.chars().zip(1_u64..).map(|(sign, time_ms)| {
            let change = if sign == '+' { Change::Added } else { Change::Removed };
            let fields = json!({
                "time": "", "timeMs": time_ms, "service": "s", "group": "g", "instanceId": "i", "address": "a", "app": "",
                "change": change.as_str(), "cause": "",
            });
            serde_json::from_value(fields).expect("a valid change")
        });
        emptying(changes.collect(), count, reported_ms).iter().map(|it| it.time_ms).collect()
    }

    #[test]
    fn each_removal_of_a_last_instance_is_found_once() {
        assert_eq!(losses("--", 0, None), [2]);
        assert_eq!(losses("--", 1, None), [0; 0]);
        assert_eq!(losses("+-+-", 1, None), [0; 0]);
        assert_eq!(losses("-++--+", 1, None), [5, 1]);
        assert_eq!(losses("-++--+", 1, Some(1)), [5]);
        assert_eq!(losses("+--", 0, Some(2)), [0; 0]);
    }
}
