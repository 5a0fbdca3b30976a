//! The order in which a gRPC call that involves several instances publishes them.
//!
//! An owner decides on each instance separately, so a refused call must be undone, and that must need
//! no room. Instances that are new or grow therefore go first, and those that shrink go last.
//!
//! An instance may use the room of all that its call has not published yet (see
//! [`crate::model::replacement`]). So a call that grows as a whole first repeats the instances that
//! it keeps, which leaves it only the room of those that it drops.
//!
//! A call with unchanged instances starts with a check. If the session has them all confirmed and the
//! owner lists them, only the others are published. Any other answer means that all are published.

use std::collections::{BTreeMap, VecDeque};

use smallvec::SmallVec;

use crate::gateway::{Grant, GrantTable};
use crate::limits;
use crate::model::names::RegisterId;
use crate::model::publisher::OVERHEAD_BYTES;
use crate::protocol::list_size::ListScale;

/// The distinct instances of a call with their texts, ordered by id.
pub(super) type InstanceTexts = SmallVec<[(RegisterId, String); 1]>;
/// Instances that are published together, with their texts.
type Step = Vec<(RegisterId, String)>;

/// How far a call has got.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplacementStage {
    /// Nothing has been sent.
    New,
    /// The check of the unchanged instances has been sent, and has not passed.
    Checking,
    /// That check has passed.
    Passed,
    /// The call grows and has not repeated what it keeps, so its steps may use only free room.
    Adding,
    /// The steps may use the room of the old instances.
    Replacing,
}

/// The remaining work of a call.
pub(super) struct Replacement {
    pub(super) stage: ReplacementStage,
    /// Each step starts when the session has stored the one before it.
    pub(super) steps: VecDeque<Step>,
    /// The instances of the call, each with its text before the call if it had one.
    pub(super) previous: BTreeMap<RegisterId, Option<String>>,
    texts: Step,
}

impl Replacement {
    pub(super) fn new(held: &GrantTable, grant: &Grant, texts: InstanceTexts) -> Self {
        let previous: BTreeMap<_, _> = texts
            .iter()
            .map(|(name, _)| (name.clone(), held.text(grant, name).map(str::to_owned)))
            .collect();
        Self {
            stage: ReplacementStage::New,
            steps: VecDeque::new(),
            previous,
            texts: texts.into_vec(),
        }
    }

    /// The instances that had the same text before the call.
    pub(super) fn unchanged(&self) -> impl Iterator<Item = &(RegisterId, String)> {
        let pairs = self.texts.iter().zip(self.previous.values());
        pairs.filter(|(new, old)| old.as_deref() == Some(new.1.as_str())).map(|(new, _)| new)
    }

    /// Sets the steps that lead from what the connection holds to the call's instances.
    pub(super) fn plan(&mut self, held: &GrantTable, grant: &Grant) {
        let has_passed = self.stage == ReplacementStage::Passed;
        let scale = ListScale::new(grant.service());
        let before = Footprint::of(scale, held.texts_of(grant.service()));
        let is_larger = before.instances > 0
            && Footprint::of(scale, self.texts.iter().map(|it| it.1.as_str())).exceeds(&before);
        let repeats_kept = is_larger && !has_passed;
        let grows = |old: &str, new: &str| {
            old != new && Footprint::of(scale, [new]).exceeds(&Footprint::of(scale, [old]))
        };
        let (mut repeated, mut growing, mut others) = (Step::new(), Step::new(), Step::new());
        for instance in &self.texts {
            let (name, text) = (&instance.0, instance.1.as_str());
            let old = held.text(grant, name);
            repeated.extend(old.filter(|_| repeats_kept).map(|it| (name.clone(), it.to_owned())));
            match old {
                Some(old) if (repeats_kept || has_passed) && old == text => {}
                Some(old) if !grows(old, text) => others.push(instance.clone()),
                _ => growing.push(instance.clone()),
            }
        }
        let mut steps = VecDeque::new();
        for mut rest in [repeated, growing, others].map(Step::into_iter) {
            while !rest.as_slice().is_empty() {
                // Bounded by the instances of the call.
                steps.push_back(
                    rest.by_ref().take(limits::NACOS_BATCH_STEP_INSTANCES_MAX).collect(),
                );
            }
        }
        self.steps = steps;
        self.stage = if is_larger && has_passed {
            ReplacementStage::Adding
        } else {
            ReplacementStage::Replacing
        };
    }
}

/// What some instances count toward each limit.
#[derive(Default)]
struct Footprint {
    instances: usize,
    text_bytes: usize,
    list_bytes: usize,
}

impl Footprint {
    fn of<'a>(scale: ListScale, texts: impl IntoIterator<Item = &'a str>) -> Self {
        texts.into_iter().fold(Self::default(), |sum, text| Self {
            instances: sum.instances + 1,
            text_bytes: sum.text_bytes + text.len(),
            list_bytes: sum.list_bytes + scale.instance_size(text),
        })
    }

    fn exceeds(&self, other: &Self) -> bool {
        // An instance takes more memory than its text.
        let memory = |it: &Self| it.text_bytes + it.instances * OVERHEAD_BYTES;
        self.instances > other.instances
            || memory(self) > memory(other)
            || self.list_bytes > other.list_bytes
    }
}
