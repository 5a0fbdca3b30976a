//! The shard's part in the history: finds the cause of each change, and records the change.

mod waiting;

use std::sync::Arc;

use rollcall_cluster::history::{Cause, CauseHint, CauseHints, HintKind, ListEvent, Recorder};
use rollcall_cluster::replication::ReplicationEntry;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

use super::Data;
use super::topology::{ChangePoint, Topology};
use waiting::WaitingChanges;

impl Data {
    /// Starts to record the history of changes.
    pub fn record_history(&mut self, recorder: Recorder) {
        self.state.history.recorder = Some(recorder);
    }

    /// The history that the driver has not taken yet, if it is recorded.
    pub fn history(&mut self) -> Option<&mut Recorder> {
        self.state.history.recorder.as_mut()
    }

    /// When the driver should take it.
    #[inline]
    pub fn history_due_at(&self) -> Option<Instant> {
        self.state.history.recorder.as_ref()?.flush_at()
    }
}

/// The history state of a shard.
#[derive(Debug, Default)]
pub(super) struct ShardHistory {
    /// `None` while the history is off.
    recorder: Option<Recorder>,
    hints: CauseHints,
    waiting: WaitingChanges,
}

impl ShardHistory {
    pub(super) fn on_hint(&mut self, now: Instant, hint: CauseHint) {
        self.hints.insert(now, hint);
    }

    /// Takes the cause that a hint gives for a change.
    #[inline]
    pub(super) fn take_cause(
        &mut self,
        now: Now,
        kind: HintKind,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> Option<Cause> {
        self.hints.take(now.monotonic, kind, service, id)
    }

    /// Remembers the cause of a removal until its hold ends.
    pub(super) fn on_held(
        &mut self,
        now: Now,
        service: &DataInfoId,
        id: &RegisterId,
        cause: Cause,
    ) {
        let cause = Some(cause).filter(|&it| it != Cause::ConnectionClosed);
        self.set(now, HintKind::Held, service, id, cause);
    }

    /// Records the waiting changes that have taken effect, and drops those that never will.
    #[inline]
    pub(super) fn release(&mut self, has_taken_effect: impl Fn(ChangePoint) -> Option<bool>) {
        if let Some(recorder) = &mut self.recorder {
            self.waiting.release(recorder, has_taken_effect);
        }
    }

    /// Records a change that this shard made as the owner, once the first replica has it.
    #[inline(always)]
    pub(super) fn on_change<T: Topology>(
        &mut self,
        now: Now,
        event: ListEvent<'_>,
        publishers: [Option<&Arc<Publisher>>; 2],
        topology: &T,
    ) {
        let ([old, new], Some(recorder)) =
            (publishers.map(|it| it.map(Arc::as_ref)), &mut self.recorder)
        else {
            return;
        };
        // A Bolt client repeats an update until the cluster has it, so that need not pay for the wait.
        let may_be_lost = old.and(new).is_none_or(|it| it.holder.connect_id.is_virtual());
        match may_be_lost.then(|| topology.unreplicated_point(event.service)).flatten() {
            Some(point) if self.waiting.has_room() => {
                self.waiting.push(now, point, event, publishers)
            }
            _ => recorder.record(now, event, old, new),
        }
        if T::IS_CLUSTER
            && let Some(publisher) = new.or(old)
        {
            let cause = Some(event.cause).filter(|&it| it != Cause::Registered);
            let id = &publisher.register_id;
            self.set(now, HintKind::Replicated, event.service, id, cause);
        }
    }

    /// Takes the hints that the replicas need for these entries.
    pub(super) fn take_for_replicas(&mut self, entries: &[ReplicationEntry]) -> Vec<CauseHint> {
        let kind = HintKind::Replicated;
        let hints = entries.iter().filter_map(|entry| {
            let (service, id) = (&entry.data_info_id, &entry.registration.as_ref()?.register_id);
            // These hints are from the same turn, so none has to expire first.
            let cause = self.hints.take(Instant::default(), kind, service, id)?;
            Some(CauseHint::new(kind, service, id, cause))
        });
        hints.collect()
    }

    /// Records a change that this shard applied as a replica.
    pub(super) fn on_replicated(
        &mut self,
        now: Now,
        service: &DataInfoId,
        version: DatumVersion,
        [old, new]: [Option<&Publisher>; 2],
    ) {
        let Some(id) = new.or(old).map(|it| &it.register_id) else {
            return;
        };
        let hinted = self.take_cause(now, HintKind::Replicated, service, id);
        let is_unchanged = old.zip(new).is_some_and(|(a, b)| a.looks_the_same_as(b));
        let Some(recorder) = self.recorder.as_mut().filter(|_| !is_unchanged) else {
            return;
        };
        // A slow link can merge changes, so that a hint arrives after its own.
        let hinted = hinted.filter(|_| old.is_some());
        let event = ListEvent {
            service,
            version,
            cause: hinted.unwrap_or(new.map_or(Cause::Unknown, |_| Cause::Registered)),
            is_copy: true,
        };
        recorder.record(now, event, old, new);
    }

    /// Replaces or clears a hint.
    #[inline]
    fn set(
        &mut self,
        now: Now,
        kind: HintKind,
        service: &DataInfoId,
        id: &RegisterId,
        cause: Option<Cause>,
    ) {
        match cause {
            Some(cause) => self.on_hint(now.monotonic, CauseHint::new(kind, service, id, cause)),
            None => _ = self.take_cause(now, kind, service, id),
        }
    }
}
