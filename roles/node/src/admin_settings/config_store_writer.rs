//! Commits this node's writes of config entries.
//!
//! Small and large writes have a queue each, because a large one takes long on a slow link. Each queue
//! commits one batch at a time. [Edits](ConfigWrite::seen) have a third queue, because each is checked
//! against the result of the previous one.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_admin::{ConfigStoreFacts, Pending, ProposalError, ProposalOutcome};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::host;
use rollcall_meta_core::config_store::{
    BatchContext, ConfigBatch, ConfigRefusal, ConfigResult, ConfigStore, ConfigWrite,
    ConfigWriteQueue, EntryLayout, HistoryCursor,
};
use rollcall_meta_core::consensus::NotCommitted;
use rollcall_meta_core::{AppliedCommand, MetaCommand, MetaRefusal, UnfilteredConfigs};
use rollcall_protocol::machine::Instant;

use super::AdminSettings;
use super::config_store_audit::audit;

type WriteResult = Result<ProposalOutcome, ProposalError>;
/// Commits a command, through Raft or on a standalone node.
pub(crate) type Commit = Rc<dyn Fn(MetaCommand) -> Pending<WriteResult>>;

struct Requester {
    write: ConfigWrite,
    reply: oneshot::Sender<WriteResult>,
}

struct WriteQueue {
    waiting: RefCell<ConfigWriteQueue<Requester>>,
    /// A task commits the queue.
    is_running: Cell<bool>,
    /// Dropped when the next batch need not wait any longer.
    gathering: Cell<Option<oneshot::Sender<()>>>,
}

impl WriteQueue {
    /// Waits for the clients of a batch to write again.
    async fn gather(&self, count: usize, elapsed: Duration) {
        let Some(timeout) = self.waiting.borrow_mut().gather(count, elapsed) else {
            return;
        };
        let (gathering, gathered) = oneshot::channel();
        self.gathering.set(Some(gathering));
        rt::timeout(timeout, gathered).await;
    }
}

/// The edit that is being committed.
struct ProposedEdit {
    batch: ConfigBatch,
    /// The entries that it was applied to. `None` if another edit has taken its sequence number.
    applied_to: Option<ConfigStore>,
}

/// The waiting writes, and the results so far.
pub(super) struct ConfigWriter {
    /// `[nacos] config_api`.
    is_enabled: bool,
    /// For small writes, for large ones, and for edits.
    queues: [Rc<WriteQueue>; 3],
    edit: RefCell<Option<ProposedEdit>>,
    /// Only its counts of writes are set.
    counts: Cell<ConfigStoreFacts>,
}

impl ConfigWriter {
    pub(super) fn new(is_enabled: bool) -> Self {
        let queue = |_| {
            Rc::new(WriteQueue {
                waiting: RefCell::new(ConfigWriteQueue::new(host::random())),
                is_running: Cell::default(),
                gathering: Cell::default(),
            })
        };
        Self {
            is_enabled,
            queues: std::array::from_fn(queue),
            edit: RefCell::default(),
            counts: Cell::default(),
        }
    }

    /// Must be called before a committed command is applied to `store`.
    pub(super) fn on_committed(&self, command: &MetaCommand, store: &ConfigStore) {
        if let Some(edit) = self.edit.borrow_mut().as_mut()
            && let Some((batch, _)) = command.config_batch()
            && (batch.writer, &batch.commands) == (edit.batch.writer, &edit.batch.commands)
            && !store.has_passed(batch)
        {
            edit.applied_to = Some(store.clone());
        }
    }

    fn enqueue(&self, queue: &WriteQueue, requester: Requester) {
        let command = requester.write.command.clone();
        let allowed = self.is_enabled.then_some(()).ok_or(ConfigRefusal::Disabled);
        if let Err(refusal) = allowed.and_then(|()| command.check_sizes()) {
            return self.respond(requester, outcome_of(Err(refusal)));
        }
        let queued = queue.waiting.borrow_mut().push(Clock::monotonic(), command, requester);
        if queue.waiting.borrow().is_gathered() {
            queue.gathering.take();
        }
        self.fail(queued.err(), &ProposalError::NotCommitted(NotCommitted::Busy));
    }

    fn fail(&self, requesters: impl IntoIterator<Item = Requester>, error: &ProposalError) {
        for requester in requesters {
            self.respond(requester, Err(error.clone()));
        }
    }

    fn respond(&self, requester: Requester, result: WriteResult) {
        self.count(&result);
        // The requester may have been cancelled.
        let _ = requester.reply.send(result);
    }

    fn count(&self, result: &WriteResult) {
        let mut counts = self.counts.get();
        *match result {
            Ok(outcome) if outcome.applied.changed_configs() > 0 => &mut counts.changed,
            Ok(_) => &mut counts.unchanged,
            Err(ProposalError::Refused(MetaRefusal::Config(ConfigRefusal::Conflict))) => {
                &mut counts.conflicts
            }
            Err(ProposalError::ReplacedChange) => &mut counts.changed,
            Err(ProposalError::Refused(_)) => &mut counts.refused,
            Err(_) => &mut counts.failed,
        } += 1;
        self.counts.set(counts);
    }
}

impl AdminSettings {
    /// Commits a write together with those that wait beside it.
    pub(crate) fn write_config(
        self: &Rc<Self>,
        mut write: ConfigWrite,
        commit: Commit,
    ) -> Pending<WriteResult> {
        write.command.set_layout(EntryLayout::Extended);
        let is_large = write.command.encoded_bytes_max() > limits::COMMAND_PIECE_BYTES;
        let queue = Rc::clone(match &self.config_writer.queues {
            [_, _, edits] if write.seen.is_some() => edits,
            [_, large, _] if is_large => large,
            [small, _, _] => small,
        });
        let (reply, result) = oneshot::channel();
        self.config_writer.enqueue(&queue, Requester { write, reply });
        if !queue.is_running.replace(true) {
            rt::spawn(Rc::clone(self).commit_config_queue(queue, commit));
        }
        Box::pin(async { result.await.unwrap_or_else(|_| unknown()) })
    }

    /// Raises the settings to the current format, unless they have it.
    pub(crate) async fn upgrade(&self, commit: &Commit) -> Result<(), ProposalError> {
        if self.state().uses_extended_records() {
            return Ok(());
        }
        let cursor = HistoryCursor { history: host::random(), last_id: 0 };
        commit(MetaCommand::UseExtendedRecords(cursor)).await.map(drop)
    }

    async fn commit_config_queue(self: Rc<Self>, queue: Rc<WriteQueue>, commit: Commit) {
        let writer = &self.config_writer;
        loop {
            let expired = queue.waiting.borrow_mut().take_expired(Clock::monotonic());
            writer.fail(expired, &ProposalError::NotCommitted(NotCommitted::Busy));
            if self.is_history_behind() {
                rt::sleep(limits::CONFIG_SAVE_POLL_INTERVAL).await;
                continue;
            }
            let next = queue.waiting.borrow_mut().next_batch();
            let Some((batch, mut requesters)) = next else {
                return queue.is_running.set(false);
            };
            if requesters.iter().any(|it| it.write.seen.is_some()) {
                self.commit_edits(requesters, &commit).await;
                continue;
            }
            let before = self.state().configs().clone();
            let (started_at, count) = (Clock::monotonic(), requesters.len());
            let result = self.commit_batch(batch, &requesters, &commit).await;
            // The batch has waited for a leader on behalf of the writes behind it.
            if result == Err(ProposalError::NotCommitted(NotCommitted::NoLeader)) {
                requesters.extend(queue.waiting.borrow_mut().take_all());
            }
            for (index, requester) in requesters.into_iter().enumerate() {
                let own = |it: ProposalOutcome| {
                    it.applied.config_results().get(index).cloned().map_or_else(unknown, outcome_of)
                };
                let result = result.clone().and_then(own);
                audit(&requester.write, &result, [&before, self.state().configs()]);
                writer.respond(requester, result);
            }
            queue.gather(count, Clock::monotonic().since(started_at)).await;
        }
    }

    async fn commit_edits(&self, requesters: Vec<Requester>, commit: &Commit) {
        let deadline = Clock::monotonic() + limits::CONFIG_QUEUE_TIMEOUT;
        for requester in requesters {
            let before = self.state().configs().clone();
            let mut result = self.commit_edit(&requester.write, deadline, commit).await;
            audit(&requester.write, &result, [&before, self.state().configs()]);
            // Other writes do not take turns with edits, so one can be committed after the check.
            let applied_to = self.config_writer.edit.take().and_then(|it| it.applied_to);
            if result.is_ok() && applied_to.is_some_and(|it| requester.write.undoes_change_in(&it))
            {
                result = Err(ProposalError::ReplacedChange);
            }
            self.config_writer.respond(requester, result);
        }
    }

    /// Checks an edit and commits it. It starts over if an edit on another node comes first.
    async fn commit_edit(
        &self,
        write: &ConfigWrite,
        deadline: Instant,
        commit: &Commit,
    ) -> WriteResult {
        let proposed = &self.config_writer.edit;
        while Clock::monotonic() < deadline {
            self.upgrade(commit).await?;
            if write.undoes_change_in(self.state().configs()) {
                return outcome_of(Err(ConfigRefusal::Conflict));
            }
            let batch = self.state().configs().edit_batch(write.command.clone());
            proposed.replace(Some(ProposedEdit { batch: batch.clone(), applied_to: None }));
            let memory_limit = self.config_memory.borrow().limit();
            let context = BatchContext { writes: vec![write.context.clone()], memory_limit };
            let outcome = self.commit_recorded(batch.clone(), context.clone(), commit).await?;
            let is_applied = proposed.borrow().as_ref().is_some_and(|it| it.applied_to.is_some());
            if is_applied || !self.state().configs().has_passed(&batch) {
                // A success that this replica cannot reproduce may be that of another edit.
                let expected = self.state().configs().results_if_unchanged(&batch, Some(&context));
                let result = outcome.applied.config_results().first().cloned();
                let own = result.filter(|it| {
                    is_applied || it.is_err() || expected.is_some_and(|all| all.contains(it))
                });
                return own.map_or_else(unknown, outcome_of);
            }
        }
        Err(ProposalError::NotCommitted(NotCommitted::Busy))
    }

    async fn commit_batch(
        &self,
        batch: ConfigBatch,
        requesters: &[Requester],
        commit: &Commit,
    ) -> WriteResult {
        self.upgrade(commit).await?;
        let writes = requesters.iter().map(|it| it.write.context.clone()).collect();
        let memory_limit = self.config_memory.borrow().limit();
        self.commit_recorded(batch, BatchContext { writes, memory_limit }, commit).await
    }

    /// The leader gets a large batch in pieces, and so cannot see that it changes nothing. This node
    /// decides that instead, once an empty batch has brought its replica up to date.
    async fn commit_recorded(
        &self,
        batch: ConfigBatch,
        context: BatchContext,
        commit: &Commit,
    ) -> WriteResult {
        let barrier = ConfigBatch { writer: !batch.writer, commands: Vec::new(), ..batch };
        let command = MetaCommand::RecordedBatch(batch, context);
        let unchanged = || {
            let (batch, context) = command.config_batch()?;
            self.state().configs().results_if_unchanged(batch, context)
        };
        if command.is_large() && unchanged().is_some() {
            commit(MetaCommand::ConfigBatch(barrier)).await?;
            if let Some(results) = unchanged() {
                return Ok(ProposalOutcome {
                    applied: AppliedCommand::of_configs(results),
                    affected: 0,
                });
            }
        }
        commit(command).await
    }

    /// The size of the store, and the results of this node's writes.
    pub(crate) fn config_facts(&self) -> ConfigStoreFacts {
        let state = self.state();
        let drafts = state.configs().iter_drafts().filter_map(|it| it.draft());
        ConfigStoreFacts {
            entries: state.configs().len(),
            waiting_drafts: drafts.filter(|it| it.is_waiting()).count(),
            bytes: state.configs().bytes(),
            memory_bytes: state.configs().memory_bytes(),
            memory_limit: self.config_memory.borrow().limit(),
            ..self.config_writer.counts.get()
        }
    }
}

fn outcome_of(result: ConfigResult) -> WriteResult {
    let changed = result.map_err(|it| ProposalError::Refused(MetaRefusal::Config(it)))?;
    Ok(ProposalOutcome {
        applied: AppliedCommand::of_configs(Arc::new([Ok(changed)])),
        affected: 0,
    })
}

fn unknown() -> WriteResult {
    Err(ProposalError::NotCommitted(NotCommitted::Unknown))
}
