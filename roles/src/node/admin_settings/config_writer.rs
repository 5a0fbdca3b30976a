//! Commits this node's writes of configuration entries, one batch at a time.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use rollcall_admin::{ConfigFacts, Pending, ProposalError, ProposalOutcome};
use rollcall_core::meta::config::{ConfigCommand, ConfigRefusal, ConfigResult, ConfigWriteQueue};
use rollcall_core::meta::consensus::NotCommitted;
use rollcall_core::meta::{AppliedCommand, MetaCommand, MetaRefusal};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::host;

use super::AdminSettings;

type WriteResult = Result<ProposalOutcome, ProposalError>;
type Requester = oneshot::Sender<WriteResult>;

/// The waiting writes, and the results so far.
pub(super) struct ConfigWriter {
    /// `[nacos] config_api`.
    is_enabled: bool,
    queue: RefCell<ConfigWriteQueue<Requester>>,
    /// A task commits the queue.
    is_running: Cell<bool>,
    /// Only its counts of writes are set.
    counts: Cell<ConfigFacts>,
}

impl ConfigWriter {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            queue: RefCell::new(ConfigWriteQueue::new(host::random())),
            is_running: Cell::default(),
            counts: Cell::default(),
        }
    }

    fn enqueue(&self, command: ConfigCommand, requester: Requester) {
        let allowed = self.is_enabled.then_some(()).ok_or(ConfigRefusal::Disabled);
        if let Err(refusal) = allowed.and_then(|()| command.check_sizes()) {
            return self.respond(requester, outcome_of(Err(refusal)));
        }
        let now = Clock::monotonic();
        let queued = self.queue.borrow_mut().push(now, command, requester);
        self.fail(
            queued.err(),
            &ProposalError::NotCommitted(NotCommitted::Busy),
        );
    }

    fn on_batch_result(&self, requesters: Vec<Requester>, result: WriteResult) {
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(error) => {
                self.fail(requesters, &error);
                // The batch has waited for a leader on behalf of the writes behind it.
                if error == ProposalError::NotCommitted(NotCommitted::NoLeader) {
                    let waiting = self.queue.borrow_mut().take_all();
                    self.fail(waiting, &error);
                }
                return;
            }
        };
        let mut results = outcome.applied.config_results().iter().cloned();
        for requester in requesters {
            let result = results.next().map_or_else(unknown, outcome_of);
            self.respond(requester, result);
        }
    }

    fn fail(&self, requesters: impl IntoIterator<Item = Requester>, error: &ProposalError) {
        for requester in requesters {
            self.respond(requester, Err(error.clone()));
        }
    }

    fn respond(&self, requester: Requester, result: WriteResult) {
        let mut counts = self.counts.get();
        *match &result {
            Ok(outcome) if outcome.applied.changed_configs() > 0 => &mut counts.changed,
            Ok(_) => &mut counts.unchanged,
            Err(ProposalError::Refused(MetaRefusal::Config(ConfigRefusal::Conflict))) => {
                &mut counts.conflicts
            }
            Err(ProposalError::Refused(_)) => &mut counts.refused,
            Err(_) => &mut counts.failed,
        } += 1;
        self.counts.set(counts);
        // The requester may have been cancelled.
        let _ = requester.send(result);
    }
}

impl AdminSettings {
    /// Commits a write together with those that wait beside it. `commit` proposes a batch.
    pub(crate) fn write_config(
        self: &Rc<Self>,
        command: ConfigCommand,
        commit: impl Fn(MetaCommand) -> Pending<WriteResult> + 'static,
    ) -> Pending<WriteResult> {
        let (requester, result) = oneshot::channel();
        self.config_writer.enqueue(command, requester);
        if !self.config_writer.is_running.replace(true) {
            rt::spawn(Rc::clone(self).commit_config_queue(commit));
        }
        Box::pin(async { result.await.unwrap_or_else(|_| unknown()) })
    }

    async fn commit_config_queue(
        self: Rc<Self>,
        commit: impl Fn(MetaCommand) -> Pending<WriteResult>,
    ) {
        let writer = &self.config_writer;
        loop {
            let expired = writer.queue.borrow_mut().take_expired(Clock::monotonic());
            writer.fail(expired, &ProposalError::NotCommitted(NotCommitted::Busy));
            let next = writer.queue.borrow_mut().next_batch(self.state().configs());
            let Some((batch, requesters)) = next else {
                return writer.is_running.set(false);
            };
            let result = commit(MetaCommand::ConfigBatch(batch)).await;
            writer.on_batch_result(requesters, result);
        }
    }

    /// The size of the store, and the results of this node's writes.
    pub(crate) fn config_facts(&self) -> ConfigFacts {
        let state = self.state();
        ConfigFacts {
            entries: state.configs().len(),
            bytes: state.configs().bytes(),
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
