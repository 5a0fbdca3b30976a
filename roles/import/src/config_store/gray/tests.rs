//! Tests of the order in which the versions of an entry are copied.

use super::GrayOrigin::{Copied, Own};
use super::SourceGray::{Absent, Orphaned, Present, Unknown};
use super::*;
use crate::StatusError;
use crate::config_store::entry::ContentHashes;

fn versions<const N: usize>(has_entry: bool, gray: [(&str, SourceGray); N]) -> SourceVersions {
    let entry = SourceEntry { record: VersionRecord::default(), hashes: ContentHashes::of("", "") };
    let gray = gray.into_iter().map(|(name, it)| (name.to_owned(), it)).collect();
    SourceVersions { ordinary: has_entry.then_some(entry), gray }
}

/// The writes that reach Rollcall, which refuses those of one name, and the names of the gray versions that fail.
fn run(source: &SourceVersions, held: &[(&str, GrayOrigin)], refused: &str) -> [String; 2] {
    let mut writes = Vec::new();
    let result = copy_in_order(source, &held.iter().copied().collect(), |gray, change| {
        let name = if gray.is_empty() { "entry" } else { gray };
        let (verb, outcome) = match change {
            _ if name == refused => return Err(StatusError::Refused("no".to_owned())),
            VersionChange::Remove { obstacle: Some(why) } => {
                return Ok(Some(CopyOutcome::Failed(why.to_owned())));
            }
            VersionChange::Remove { obstacle: None } => ("remove", CopyOutcome::Deleted),
            VersionChange::Write(_) => ("write", CopyOutcome::Copied),
        };
        writes.push(format!("{verb} {name}"));
        Ok(Some(outcome))
    });
    let (_, outcomes) = result.expect("no server is unavailable");
    let failed = outcomes.iter().filter(|(_, it)| matches!(it, CopyOutcome::Failed(_)));
    [writes.join(", "), Vec::from_iter(failed.map(|(name, _)| *name)).join(", ")]
}

#[test]
fn a_new_gray_version_precedes_its_entry_and_a_stop_follows_it() {
    let present = || Present(VersionRecord::default());
    let source = versions(true, [("beta", Absent), ("tag_a", present()), ("tag_b", present())]);

    let [writes, _] = run(&source, &[("beta", Copied), ("tag_a", Copied)], "");

    assert_eq!(writes, "write tag_b, write entry, write tag_a, remove beta");
}

#[test]
fn a_promoted_beta_stays_while_its_entry_is_not_copied() {
    let source = versions(true, [("beta", Absent)]);

    assert_eq!(run(&source, &[("beta", Copied)], "entry"), ["", "beta"]);
}

#[test]
fn the_beta_of_a_deleted_entry_is_named_and_its_copy_removed() {
    let source = versions(true, [("beta", Orphaned)]);

    assert_eq!(run(&source, &[("beta", Copied)], ""), ["write entry, remove beta", "beta"]);
}

#[test]
fn a_refused_or_unread_gray_version_stops_no_other_version() {
    let source = versions(
        true,
        [
            ("beta", Present(VersionRecord::default())),
            ("tag_a", Unknown("no".into())),
            ("tag_b", Absent),
        ],
    );

    let result = run(&source, &[("tag_a", Copied), ("tag_b", Copied)], "beta");

    assert_eq!(result, ["write entry, remove tag_b", "beta, tag_a"]);
}

#[test]
fn a_deletion_takes_no_gray_version_that_was_changed_in_rollcall() {
    let source = versions(false, [("beta", Absent)]);

    assert_eq!(run(&source, &[("beta", Copied)], "")[0], "remove entry, remove beta");
    assert_eq!(run(&source, &[("beta", Copied), ("tag_a", Own)], "")[0], "");
}
