//! Copies a config entry together with its gray versions, in an order in which no client gets content that is not meant for it.

mod held;
mod history;
mod reader;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use super::copier::{VersionChange, VersionCopier, VersionName};
use super::entry::{EntryName, SourceEntry};
use super::record::VersionRecord;
use crate::Fallible;
use crate::job::ImportJob;
use crate::response::nacos::EntryVersion;
use crate::tally::{CopyOutcome, ItemKind};

pub(super) use held::HeldGrays;
pub(super) use reader::VersionReader;

const ORPHANED: &str = "it is left over from before the entry was deleted in Nacos; stop it there, or publish it again";
const STOP_POSTPONED: &str = "Nacos has stopped it, but it stays until the entry is copied, because its clients could get outdated content";

/// What Nacos has under one gray name: first its response, and then a record of the admin API.
pub(super) enum SourceGray<T = VersionRecord> {
    Present(T),
    Absent,
    /// Its entry was deleted and created again. Nacos keeps it in its database, but stopped serving it at the deletion.
    Orphaned,
    /// Why it could not be read. Its copy stays as it is.
    Unknown(String),
}

/// An entry in Nacos.
pub(super) struct SourceVersions {
    pub(super) ordinary: Option<SourceEntry>,
    /// The gray versions by name, as records of the admin API.
    gray: BTreeMap<String, SourceGray>,
}

/// The result of copying all versions of an entry.
pub(super) struct CopiedEntry {
    /// The outcome of the ordinary version.
    pub(super) outcome: CopyOutcome,
    /// The number of gray versions that Nacos has, or whose stop has not been followed.
    pub(super) gray_count: u32,
}

/// Where a gray version in Rollcall comes from.
#[derive(Clone, Copy, PartialEq)]
enum GrayOrigin {
    Copied,
    /// It was created or changed in Rollcall.
    Own,
}

/// The outcome of the ordinary version, and those of the gray versions with their names.
type VersionOutcomes<'a> = (CopyOutcome, Vec<(&'a str, CopyOutcome)>);

impl SourceVersions {
    fn is_orphaned(&self, gray: &str) -> bool {
        matches!(self.gray.get(gray), Some(SourceGray::Orphaned))
    }
}

impl SourceGray<EntryVersion> {
    /// From a read whose result is `None` if the version is absent. An unavailable server ends the round.
    fn of(result: Fallible<Option<EntryVersion>>) -> Fallible<Self> {
        match result {
            Ok(None) => Ok(Self::Absent),
            Ok(Some(version)) => Ok(Self::Present(version)),
            Err(error) if error.is_transient() => Err(error),
            Err(error) => Ok(Self::Unknown(error.to_string())),
        }
    }
}

/// Copies all versions of an entry, and records the outcomes of the gray ones.
pub(super) fn copy(
    job: &ImportJob<'_>,
    copier: &VersionCopier,
    entry: &EntryName,
    source: &SourceVersions,
    held: &HeldGrays,
) -> Fallible<CopiedEntry> {
    let origins = held.of(entry).iter().map(|row| {
        let gray = &*row.gray;
        let is_copy = VersionName { entry, gray }.is_unchanged_copy(job, row);
        (gray, if is_copy { GrayOrigin::Copied } else { GrayOrigin::Own })
    });
    let (outcome, outcomes) = copy_in_order(source, &origins.collect(), |gray, change| {
        let name = VersionName { entry, gray };
        match change {
            VersionChange::Remove { .. } if !gray.is_empty() && !copier.has_copied(job, name) => {
                if !source.is_orphaned(gray) {
                    job.tally.forget_problem(ItemKind::Gray, &name.label());
                }
                Ok(None)
            }
            _ => copier.copy(job, name, change).map(Some),
        }
    })?;
    let mut gray_count = 0;
    for (gray, outcome) in outcomes {
        let is_present = matches!(source.gray.get(gray), Some(SourceGray::Present(_)));
        gray_count += u32::from(is_present || matches!(outcome, CopyOutcome::Failed(_)));
        job.tally.record(ItemKind::Gray, &VersionName { entry, gray }.label(), outcome);
    }
    Ok(CopiedEntry { outcome, gray_count })
}

/// Calls `copy` with each gray name, which is empty for the ordinary version. It returns `None` if there is nothing to follow.
///
/// New gray versions come first, so that their clients never get the ordinary content. Changed rules and stops come last, so that
/// the clients that they release get the promoted content.
fn copy_in_order<'a>(
    source: &'a SourceVersions,
    held: &BTreeMap<&str, GrayOrigin>,
    mut copy: impl FnMut(&str, VersionChange<'_>) -> Fallible<Option<CopyOutcome>>,
) -> Fallible<VersionOutcomes<'a>> {
    let mut copy = |gray: &str, change: VersionChange<'_>| {
        copy(gray, change).transpose().map(CopyOutcome::of).transpose()
    };
    let (mut outcomes, mut changed, mut stopped) = (Vec::new(), Vec::new(), Vec::new());
    for (gray, found) in source.gray.iter().map(|(gray, it)| (gray.as_str(), it)) {
        match found {
            SourceGray::Present(record) if held.contains_key(gray) => changed.push((gray, record)),
            SourceGray::Present(record) => {
                outcomes.extend(copy(gray, VersionChange::Write(record))?.map(|it| (gray, it)));
            }
            SourceGray::Absent | SourceGray::Orphaned => stopped.push(gray),
            SourceGray::Unknown(why) => outcomes.push((gray, CopyOutcome::Failed(why.clone()))),
        }
    }
    let own = held.iter().find(|(_, origin)| **origin == GrayOrigin::Own).map(|(gray, _)| {
        format!("Nacos has deleted it, but that would delete its gray version {gray}, which was created or changed in Rollcall")
    });
    let change = match &source.ordinary {
        Some(entry) => VersionChange::Write(&entry.record),
        None => VersionChange::Remove { obstacle: own.as_deref() },
    };
    let ordinary = copy("", change)?.unwrap_or(CopyOutcome::Unchanged);
    for (gray, record) in changed {
        outcomes.extend(copy(gray, VersionChange::Write(record))?.map(|it| (gray, it)));
    }
    let obstacle = matches!(ordinary, CopyOutcome::Failed(_)).then_some(STOP_POSTPONED);
    for gray in stopped {
        let outcome = copy(gray, VersionChange::Remove { obstacle })?.map(|it| match it {
            // It was deleted with its entry.
            CopyOutcome::Unchanged if held.contains_key(gray) => CopyOutcome::Deleted,
            other => other,
        });
        if source.is_orphaned(gray) && !matches!(outcome, Some(CopyOutcome::Failed(_))) {
            outcomes.push((gray, CopyOutcome::Failed(ORPHANED.to_owned())));
        } else {
            outcomes.extend(outcome.map(|it| (gray, it)));
        }
    }
    Ok((ordinary, outcomes))
}
