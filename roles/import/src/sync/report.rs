//! What one round of a sync has done, and how that is printed.

use std::collections::BTreeSet;

use rollcall_base::output::{Output, report, warn};
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigKey;

const CONFLICT_ADVICE: &str = "to resolve a conflict, make the entry the same on both sides, or run the command once with --on-conflict overwrite";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EntryAction {
    Create,
    Update,
    Delete,
}

#[derive(Default)]
pub(super) struct SyncReport {
    pub(super) namespaces: Vec<String>,
    pub(super) created_namespaces: Vec<String>,
    pub(super) changed: Vec<(EntryAction, ConfigKey)>,
    pub(super) unchanged: usize,
    /// The entries that only the target has, and that stay.
    pub(super) kept: Vec<ConfigKey>,
    pub(super) conflicts: Vec<String>,
    pub(super) failures: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Whether the next round has work even if the source does not change.
    pub(super) has_deferred: bool,
}

impl EntryAction {
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Create => ["Created", "Would create", "created"],
            Self::Update => ["Updated", "Would update", "updated"],
            Self::Delete => ["Deleted", "Would delete", "deleted"],
        }
    }
}

impl SyncReport {
    /// One line for each change, up to `most`.
    pub(super) fn changes(&self, is_dry_run: bool, most: usize) -> Output {
        let verb = |action: EntryAction| action.words()[usize::from(is_dry_run)];
        let namespaces = self.created_namespaces.iter();
        let namespaces =
            namespaces.map(|id| format!("{} namespace {id}", verb(EntryAction::Create)));
        let entries = self.changed.iter().map(|(action, key)| format!("{} {key}", verb(*action)));
        Output::lines(limited(namespaces.chain(entries).collect(), most, "changes"))
    }

    /// The entries that only the target has, and the counts.
    pub(super) fn summary(&self, is_dry_run: bool) -> Output {
        let kept = self.kept.iter().map(|key| format!("Kept {key}, which only the target has"));
        let kept = limited(kept.collect(), limits::SYNC_REPORT_LINES_MAX, "such entries");
        let changes =
            [EntryAction::Create, EntryAction::Update, EntryAction::Delete].map(|action| {
                (self.changed.iter().filter(|(it, _)| *it == action).count(), action.words()[2])
            });
        let others =
            [(self.kept.len(), "only in the target"), (self.conflicts.len(), "in conflict")];
        let counts = changes.into_iter().chain([(self.unchanged, "unchanged")]).chain(others);
        let counts = counts.filter(|(count, _)| *count > 0);
        let counts = Vec::from_iter(counts.map(|(count, what)| format!("{count} {what}")));
        let counts = if counts.is_empty() { "no changes".to_owned() } else { counts.join(", ") };
        let plural = if self.namespaces.len() == 1 { "" } else { "s" };
        let scope = format!("namespace{plural} {}", self.namespaces.join(", "));
        Output::lines(kept).then(Output::line(match is_dry_run {
            true => format!("Dry run for {scope}: {counts}; nothing was changed"),
            false => format!("Synced {scope}: {counts}"),
        }))
    }

    /// The wanted conflicts and failures, up to `most` of each.
    pub(super) fn problem_lines(
        &self,
        most: usize,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let wanted = |all: &[String]| all.iter().filter(|it| is_wanted(it)).cloned().collect();
        let mut lines = limited(wanted(&self.conflicts), most, "conflicts");
        lines.extend((!lines.is_empty()).then(|| CONFLICT_ADVICE.to_owned()));
        lines.extend(limited(wanted(&self.failures), most, "failures"));
        lines
    }

    /// Prints the problems and warnings that are not `known`. Only a whole round shows that one has ended.
    pub(super) fn print_new_problems(&self, known: &mut BTreeSet<String>, is_whole: bool) {
        let most = limits::SYNC_REPORT_LINES_MAX;
        let warnings = self.warnings.iter().filter(|it| !known.contains(*it)).cloned();
        let problems = self.problem_lines(most, |it| !known.contains(it));
        for line in limited(warnings.collect(), most, "warnings").iter().chain(&problems) {
            warn(line);
        }
        let current = self.conflicts.iter().chain(&self.failures).chain(&self.warnings);
        if !is_whole {
            return known.extend(current.cloned());
        }
        let earlier = std::mem::replace(known, current.cloned().collect());
        if known.is_empty() && !earlier.is_empty() {
            report("no conflict or warning remains");
        }
    }
}

fn limited(mut lines: Vec<String>, most: usize, what: &str) -> Vec<String> {
    let omitted = lines.len().saturating_sub(most);
    lines.truncate(most);
    lines.extend((omitted > 0).then(|| format!("and {omitted} more {what}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_problems_are_not_repeated_and_many_are_counted() {
        let conflicts = ["a", "b", "c", "d"].map(str::to_owned).to_vec();
        let report = SyncReport { conflicts, ..SyncReport::default() };

        let lines = report.problem_lines(1, |it| it != "a");

        assert_eq!(lines, ["b", "and 2 more conflicts", CONFLICT_ADVICE]);
        assert!(report.problem_lines(1, |_| false).is_empty());
    }
}
