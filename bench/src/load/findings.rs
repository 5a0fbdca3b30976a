//! The wrong lists of a run. What several consumers see at the same time is one finding.

use std::collections::BTreeMap;
use std::time::Instant;

/// Further findings of a kind are only counted.
const FINDINGS_PER_KIND_MAX: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    Missing,
    Dead,
    Outdated,
    VersionBack,
    Foreign,
}

impl FaultKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Missing => "living provider missing",
            Self::Dead => "dead provider kept",
            Self::Outdated => "outdated content",
            Self::VersionBack => "version went back",
            Self::Foreign => "another service's instance",
        }
    }
}

/// A kind of fault, with the index of the provider if it concerns one.
pub(super) type Fault = (FaultKind, Option<usize>);

#[derive(Clone, Copy, Debug)]
pub(super) struct Finding {
    pub(super) topic: usize,
    pub(super) fault: Fault,
    pub(super) from: Instant,
    pub(super) until: Instant,
    /// The node that had sent the first consumer its list.
    pub(super) node: Option<usize>,
    pub(super) times_seen: usize,
    /// It was not corrected by the end of the run.
    pub(super) is_open: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(super) all: Vec<Finding>,
    pub(crate) counts: BTreeMap<FaultKind, u64>,
    /// The position of the latest finding of each topic and fault.
    latest: BTreeMap<(usize, Fault), usize>,
}

impl Findings {
    /// One line for each kind.
    pub(crate) fn summary(&self) -> impl Iterator<Item = String> {
        self.counts.iter().map(|(kind, count)| format!("wrong lists: {} ({count})", kind.name()))
    }

    pub(crate) fn has_uncorrected(&self) -> bool {
        self.all.iter().any(|it| it.is_open)
    }

    pub(super) fn add(&mut self, new: Finding) {
        let latest = self.latest.get(&(new.topic, new.fault)).map(|&it| &mut self.all[it]);
        if let Some(old) = latest.filter(|it| new.from <= it.until) {
            (old.from, old.until) = (old.from.min(new.from), old.until.max(new.until));
            old.times_seen += 1;
            old.is_open |= new.is_open;
            return;
        }
        let count = self.counts.entry(new.fault.0).or_default();
        *count += 1;
        if *count <= FINDINGS_PER_KIND_MAX {
            self.latest.insert((new.topic, new.fault), self.all.len());
            self.all.push(new);
        }
    }
}
