//! Publishes a batch instance by instance, for an owner that does not take it whole (see
//! [`crate::older_peers`]).
//!
//! That owner decides on each instance separately, so a refused call must be undone, and that must need
//! no room. Instances that are new or grow therefore go first, and those that shrink go last. The old
//! instances are withdrawn only when all new ones are stored.
//!
//! An instance may use the room of all that its call has not published yet (see
//! [`rollcall_protocol::model::replacement`]). So a call that grows as a whole first repeats the instances that
//! it keeps, which leaves it only the room of those that it drops.

use std::collections::{BTreeMap, VecDeque};

use rollcall_cluster::history::Cause;
use rollcall_protocol::list_size::ListScale;
use rollcall_protocol::model::names::RegisterId;
use rollcall_protocol::model::publisher::OVERHEAD_BYTES;

use super::writes::InstanceTexts;
use super::{TableHost, VirtualConnections};
use crate::access::{Grant, GrantTable};
use crate::limits;

/// Instances that are published together, with their texts.
type Step = Vec<(RegisterId, String)>;

/// The remaining work of a call.
pub(super) struct Replacement {
    /// Each step starts when the session has stored the one before it.
    steps: VecDeque<Step>,
    /// The instances of the call, each with its text before the call if it had one.
    previous: BTreeMap<RegisterId, Option<String>>,
}

impl Replacement {
    /// Plans the steps that lead from what the connection holds to the call's instances.
    pub(super) fn new(held: &GrantTable, grant: &Grant, texts: InstanceTexts) -> Self {
        let scale = ListScale::new(grant.service());
        let before = Footprint::of(scale, held.texts_of(grant.service()));
        let is_larger = before.instances > 0
            && Footprint::of(scale, texts.iter().map(|it| it.1.as_str())).exceeds(&before);
        let grows = |old: &str, new: &str| {
            old != new && Footprint::of(scale, [new]).exceeds(&Footprint::of(scale, [old]))
        };
        let (mut repeated, mut growing, mut others) = (Step::new(), Step::new(), Step::new());
        let mut previous = BTreeMap::new();
        for (name, text) in texts {
            let old = held.text(grant, &name);
            previous.insert(name.clone(), old.map(str::to_owned));
            repeated.extend(old.filter(|_| is_larger).map(|it| (name.clone(), it.to_owned())));
            match old {
                Some(old) if is_larger && old == text => {}
                Some(old) if !grows(old, &text) => others.push((name, text)),
                _ => growing.push((name, text)),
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
        Self { steps, previous }
    }
}

impl<H: TableHost> VirtualConnections<H> {
    /// Takes the next step of a replacement whose requests are all answered.
    pub(super) fn advance(&mut self, key: usize, mut replacement: Replacement) {
        let call = &self.writes.calls[key];
        if call.is_refused() {
            return self.undo(key, replacement);
        }
        if replacement.steps.is_empty() {
            return self.withdraw_others(key, |name| replacement.previous.contains_key(name));
        }
        // After a timeout, each further step would wait as long.
        let count = if call.outcome.is_ok() { 1 } else { replacement.steps.len() };
        self.publish_parts(key, replacement.steps.drain(..count).flatten());
        self.writes.calls[key].replacement = Some(replacement);
    }

    /// Removes or restores the instances that a refused call has stored.
    fn undo(&mut self, key: usize, replacement: Replacement) {
        let (id, grant) = (self.writes.calls[key].id, self.writes.calls[key].grant.clone());
        for (name, previous) in replacement.previous {
            let stored = self.connections.get(id).and_then(|it| it.grants.text(&grant, &name));
            if stored == previous.as_deref() {
                continue;
            }
            if let Some(text) = previous {
                self.publish_parts(key, [(name, text)]);
            } else if let Some(request) = self.remove(id, &grant, &name, Cause::Refused) {
                self.add_part(id, key, Ok(request), None);
            }
        }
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
