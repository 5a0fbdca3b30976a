//! The result for each item of an import, its progress and its summary.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use rollcall_core::limits;

use super::job::locked;
use super::{Fallible, ImportNacosArgs, StatusError};
use crate::cli::output::{Output, report, warn};

/// The numbers are part of the stored ledger.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ItemKind {
    Namespace = 0,
    User = 1,
    Config = 2,
    Settings = 3,
    Persistent = 4,
    Offline = 5,
    Live = 6,
}

/// The singular and the plural of each kind.
const NOUNS: [(&str, &str); 7] = [
    ("namespace", "Namespaces"),
    ("user", "Users"),
    ("config entry", "Config entries"),
    ("settings of", "Service settings"),
    ("persistent instance", "Persistent instances"),
    ("offline state of", "Offline states"),
    ("instances of", "Live instances"),
];

#[derive(Clone, PartialEq, Eq)]
pub(super) enum CopyOutcome {
    Copied,
    Unchanged,
    Deleted,
    /// It was changed or deleted in Rollcall only.
    Kept,
    Failed(String),
}

impl CopyOutcome {
    pub(super) fn conflict() -> Self {
        Self::Failed(
            "it was created, changed or deleted in Rollcall, and Nacos has another version"
                .to_owned(),
        )
    }

    /// A refusal is the outcome of one item. An unavailable server ends the round.
    pub(super) fn of(result: Fallible<Self>) -> Fallible<Self> {
        result.or_else(|error: StatusError| match error.is_transient() {
            true => Err(error),
            false => Ok(Self::Failed(error.to_string())),
        })
    }

    fn label(&self, is_dry_run: bool) -> &'static str {
        match self {
            Self::Copied if is_dry_run => "to copy",
            Self::Copied => "copied",
            Self::Unchanged => "unchanged",
            Self::Deleted if is_dry_run => "to delete",
            Self::Deleted => "deleted",
            Self::Kept => "kept as changed in Rollcall",
            Self::Failed(_) => "not copied",
        }
    }
}

pub(super) struct ImportTally {
    outcomes: Mutex<BTreeMap<(ItemKind, String), CopyOutcome>>,
    progress_at: Mutex<Instant>,
    is_following: bool,
    is_dry_run: bool,
}

impl ImportTally {
    pub(super) fn new(args: &ImportNacosArgs) -> Self {
        Self {
            outcomes: Mutex::default(),
            progress_at: Mutex::new(Instant::now()),
            is_following: args.follow,
            is_dry_run: args.dry_run,
        }
    }

    /// Records an outcome, and prints it unless it is routine.
    pub(super) fn record(&self, kind: ItemKind, name: &str, outcome: CopyOutcome) {
        let (mut outcomes, key) = (locked(&self.outcomes), (kind, name.to_owned()));
        let before = outcomes.get(&key);
        match &outcome {
            CopyOutcome::Unchanged if before == Some(&CopyOutcome::Copied) => return,
            CopyOutcome::Kept | CopyOutcome::Failed(_) if before == Some(&outcome) => {}
            CopyOutcome::Failed(why) if self.is_following => warn(&problem(kind, name, why)),
            CopyOutcome::Copied if before.is_none() && !self.is_dry_run => {}
            CopyOutcome::Unchanged | CopyOutcome::Failed(_) => {}
            _ => report(&format!(
                "{}: {} {name}",
                outcome.label(self.is_dry_run),
                NOUNS[kind as usize].0
            )),
        }
        outcomes.insert(key, outcome);
    }

    /// Records why something is not copied, or that it is no problem any more.
    pub(super) fn set_problem(&self, kind: ItemKind, name: &str, why: Option<impl ToString>) {
        match why {
            Some(why) => self.record(kind, name, CopyOutcome::Failed(why.to_string())),
            None => self.forget(kind, name),
        }
    }

    pub(super) fn forget(&self, kind: ItemKind, name: &str) {
        locked(&self.outcomes).remove(&(kind, name.to_owned()));
    }

    /// Prints the progress of a long step now and then.
    pub(super) fn progress(&self, what: &str, done: usize, total: usize) {
        let mut at = locked(&self.progress_at);
        if total > limits::IMPORT_BATCH_ITEMS
            && (done == total || at.elapsed() >= limits::IMPORT_POLL_INTERVAL)
        {
            *at = Instant::now();
            report(&format!("{what}: {done} of {total}"));
        }
    }

    pub(super) fn problems(&self) -> Vec<String> {
        let outcomes = locked(&self.outcomes);
        let failed = outcomes
            .iter()
            .filter_map(|((kind, name), outcome)| match outcome {
                CopyOutcome::Failed(why) => Some(problem(*kind, name, why)),
                _ => None,
            });
        failed.collect()
    }

    pub(super) fn summary(&self) -> Output {
        let mut counts = NOUNS.map(|_| BTreeMap::<_, usize>::new());
        for ((kind, _), outcome) in locked(&self.outcomes).iter() {
            *counts[*kind as usize]
                .entry(outcome.label(self.is_dry_run))
                .or_default() += 1;
        }
        let stored = NOUNS.iter().zip(counts).take(ItemKind::Live as usize);
        let lines = stored.map(|((_, plural), counts)| {
            let parts = Vec::from_iter(
                counts
                    .iter()
                    .map(|(label, count)| format!("{count} {label}")),
            );
            match parts.is_empty() {
                true => format!("{plural}: none"),
                false => format!("{plural}: {}", parts.join(", ")),
            }
        });
        Output::lines(
            lines.chain(
                self.is_dry_run
                    .then(|| "Dry run: nothing was changed".to_owned()),
            ),
        )
    }
}

fn problem(kind: ItemKind, name: &str, why: &str) -> String {
    format!("not copied: {} {name} ({why})", NOUNS[kind as usize].0)
}
