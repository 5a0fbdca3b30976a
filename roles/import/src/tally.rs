//! The result for each item of an import, its progress and its summary.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use rollcall_base::admin_api::import_report::ImportReport;
use rollcall_base::output::{Output, report, warn};
use rollcall_core::limits;
use serde_json::{Value, json};

use super::lock::locked;
use super::{Fallible, ImportOptions, StatusError};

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
    Gray = 7,
    Role = 8,
}

/// The singular and the plural of each kind.
const NOUNS: [(&str, &str); 9] = [
    ("namespace", "Namespaces"),
    ("user", "Users"),
    ("config entry", "Config entries"),
    ("settings of", "Service settings"),
    ("persistent instance", "Persistent instances"),
    ("offline state of", "Offline states"),
    ("instances of", "Live instances"),
    ("gray version", "Gray versions"),
    ("role", "Roles"),
];

/// The kinds of stored data in the order of the summary, each with its name in JSON.
const STORED_KINDS: [(ItemKind, &str); 8] = [
    (ItemKind::Namespace, "namespaces"),
    (ItemKind::User, "users"),
    (ItemKind::Role, "roles"),
    (ItemKind::Config, "configs"),
    (ItemKind::Gray, "grayVersions"),
    (ItemKind::Settings, "serviceSettings"),
    (ItemKind::Persistent, "persistentInstances"),
    (ItemKind::Offline, "offlineStates"),
];

#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// What the entries of a dry run would add to the config store together.
    planned: Mutex<Option<ImportReport>>,
    is_following: bool,
    is_verifying: bool,
    is_dry_run: bool,
}

impl ImportTally {
    pub(super) fn new(args: &ImportOptions) -> Self {
        Self {
            outcomes: Mutex::default(),
            progress_at: Mutex::new(Instant::now()),
            planned: Mutex::default(),
            is_following: args.follow,
            is_verifying: args.verify,
            is_dry_run: args.dry_run,
        }
    }

    /// Records an outcome, and prints it unless it is routine.
    pub(super) fn record(&self, kind: ItemKind, name: &str, outcome: CopyOutcome) {
        let (mut outcomes, key) = (locked(&self.outcomes), (kind, name.to_owned()));
        let before = outcomes.get(&key);
        match &outcome {
            CopyOutcome::Unchanged if before == Some(&CopyOutcome::Copied) => return,
            _ if self.is_verifying => {}
            CopyOutcome::Kept | CopyOutcome::Failed(_) if before == Some(&outcome) => {}
            CopyOutcome::Failed(_) if self.is_following => warn(&self.line(kind, name, &outcome)),
            CopyOutcome::Copied if before.is_none() && !self.is_dry_run => {}
            CopyOutcome::Unchanged | CopyOutcome::Failed(_) => {}
            _ => report(&self.line(kind, name, &outcome)),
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

    /// Forgets the problem of an item that Nacos has dropped, but no other outcome.
    pub(super) fn forget_problem(&self, kind: ItemKind, name: &str) {
        let (mut outcomes, key) = (locked(&self.outcomes), (kind, name.to_owned()));
        if matches!(outcomes.get(&key), Some(CopyOutcome::Failed(_))) {
            outcomes.remove(&key);
        }
    }

    /// Forgets the problems of the items that Nacos has dropped.
    pub(super) fn forget_problems(&self, kind: ItemKind, is_gone: impl Fn(&str) -> bool) {
        locked(&self.outcomes).retain(|(its_kind, name), outcome| {
            !(*its_kind == kind && matches!(outcome, CopyOutcome::Failed(_)) && is_gone(name))
        });
    }

    pub(super) fn has_outcome(&self, kind: ItemKind, name: &str) -> bool {
        locked(&self.outcomes).contains_key(&(kind, name.to_owned()))
    }

    /// Whether anything was written or deleted, or would be without the dry run.
    pub(super) fn has_copies(&self) -> bool {
        locked(&self.outcomes)
            .values()
            .any(|it| matches!(it, CopyOutcome::Copied | CopyOutcome::Deleted))
    }

    /// Adds Rollcall's report on the dry run of one entry. Entries that fit one by one may not fit together.
    pub(super) fn plan_config(&self, report: ImportReport) {
        const NAME: &str = "beyond the limits";
        let mut planned = locked(&self.planned);
        let total = match planned.take() {
            None => report,
            Some(mut total) => {
                total.actions.extend(report.actions);
                total.added_bytes = total.added_bytes.saturating_add(report.added_bytes);
                total.added_memory_bytes =
                    total.added_memory_bytes.saturating_add(report.added_memory_bytes);
                total.free_memory_bytes = total.free_memory_bytes.min(report.free_memory_bytes);
                total
            }
        };
        self.set_problem(ItemKind::Config, NAME, total.lack_of_room());
        *planned = Some(total);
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

    /// A line for each item that could not be copied.
    pub(super) fn problems(&self) -> Vec<String> {
        self.lines(|outcome| matches!(outcome, CopyOutcome::Failed(_)))
    }

    /// A line for each item that differs between the two sides.
    pub(super) fn differences(&self) -> Vec<String> {
        self.lines(|outcome| match outcome {
            CopyOutcome::Unchanged => false,
            CopyOutcome::Copied | CopyOutcome::Deleted => self.is_dry_run,
            CopyOutcome::Kept | CopyOutcome::Failed(_) => true,
        })
    }

    fn lines(&self, is_wanted: impl Fn(&CopyOutcome) -> bool) -> Vec<String> {
        let outcomes = locked(&self.outcomes);
        let wanted = outcomes.iter().filter(|(_, outcome)| is_wanted(outcome));
        wanted.map(|((kind, name), outcome)| self.line(*kind, name, outcome)).collect()
    }

    fn line(&self, kind: ItemKind, name: &str, outcome: &CopyOutcome) -> String {
        let (label, noun) = (outcome.label(self.is_dry_run), NOUNS[kind as usize].0);
        match outcome {
            CopyOutcome::Failed(why) => format!("{label}: {noun} {name} ({why})"),
            _ => format!("{label}: {noun} {name}"),
        }
    }

    /// The numbers of the summary, as JSON.
    pub(super) fn counts(&self) -> Value {
        let outcomes = locked(&self.outcomes);
        Value::from_iter(STORED_KINDS.into_iter().map(|(kind, name)| {
            let count = |is_counted: fn(&CopyOutcome) -> bool| {
                let own = outcomes.iter().filter(|((its_kind, _), _)| *its_kind == kind);
                own.filter(|(_, outcome)| is_counted(outcome)).count()
            };
            let counts = json!({
                "copied": count(|it| *it == CopyOutcome::Copied),
                "unchanged": count(|it| *it == CopyOutcome::Unchanged),
                "deleted": count(|it| *it == CopyOutcome::Deleted),
                "kept": count(|it| *it == CopyOutcome::Kept),
                "failed": count(|it| matches!(it, CopyOutcome::Failed(_))),
            });
            (name, counts)
        }))
    }

    pub(super) fn summary(&self) -> Output {
        let mut counts = NOUNS.map(|_| BTreeMap::<_, usize>::new());
        for ((kind, _), outcome) in locked(&self.outcomes).iter() {
            *counts[*kind as usize].entry(outcome.label(self.is_dry_run)).or_default() += 1;
        }
        let lines = STORED_KINDS.into_iter().map(|(kind, _)| {
            let (plural, counts) = (NOUNS[kind as usize].1, &counts[kind as usize]);
            let parts =
                Vec::from_iter(counts.iter().map(|(label, count)| format!("{count} {label}")));
            match parts.is_empty() {
                true => format!("{plural}: none"),
                false => format!("{plural}: {}", parts.join(", ")),
            }
        });
        Output::lines(
            lines.chain(self.is_dry_run.then(|| "Dry run: nothing was changed".to_owned())),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(is_dry_run: bool) -> ImportTally {
        ImportTally {
            outcomes: Mutex::default(),
            progress_at: Mutex::new(Instant::now()),
            planned: Mutex::default(),
            is_following: false,
            is_verifying: is_dry_run,
            is_dry_run,
        }
    }

    #[test]
    fn a_copy_is_a_difference_only_until_it_is_made() {
        for (is_dry_run, expected) in [(true, &["to copy: user ann"][..]), (false, &[][..])] {
            let tally = tally(is_dry_run);
            tally.record(ItemKind::User, "ann", CopyOutcome::Copied);
            tally.record(ItemKind::User, "bob", CopyOutcome::Unchanged);

            assert_eq!(tally.differences(), expected);
            assert_eq!(tally.counts()["users"]["copied"], 1);
        }
    }

    #[test]
    fn only_the_problems_of_dropped_items_are_forgotten() {
        let tally = tally(false);
        tally.record(ItemKind::User, "ann", CopyOutcome::Copied);
        tally.set_problem(ItemKind::User, "bob", Some("LDAP"));
        tally.set_problem(ItemKind::User, "eve", Some("LDAP"));
        tally.set_problem(ItemKind::Config, "bob", Some("empty"));

        tally.forget_problems(ItemKind::User, |name| name != "eve");

        assert!(tally.has_outcome(ItemKind::User, "ann"));
        assert_eq!(
            tally.problems(),
            ["not copied: user eve (LDAP)", "not copied: config entry bob (empty)"]
        );
    }

    #[test]
    fn entries_that_fit_only_one_by_one_are_a_problem() {
        for limit in ["freeEntries", "freeBytes", "freeMemoryBytes"] {
            let mut report = json!({
                "actions": ["create"], "addedBytes": 1, "addedMemoryBytes": 1,
                "freeEntries": 9, "freeBytes": 9, "freeMemoryBytes": 9,
            });
            report[limit] = 2.into();
            let tally = tally(true);
            for problems in [0, 0, 1, 1] {
                tally.plan_config(crate::response::sample(report.clone()));
                assert_eq!(tally.problems().len(), problems, "{limit}");
            }
        }
    }
}
