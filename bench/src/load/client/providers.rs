//! The providers and config writers of one client. Each sends its revisions in order, and repeats one until it succeeds.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Instant;

use tokio::sync::Notify;
use tokio::task::spawn_local;

use super::caller::{CALLS_MAX, Caller, backoff};
use crate::load::ledger::{Revision, Step};
use crate::load::link::{Failure, Link, Request};
use crate::load::plan::Instance;
use crate::load::tally::Timing;
use crate::load::workload::ChangeKind;

#[derive(Default)]
struct Provider {
    topic: usize,
    index: usize,
    /// The last revision that needs no further attempt.
    done: Cell<u32>,
    /// The registrations up to this revision are obsolete, and are not sent.
    obsolete: Cell<u32>,
    generation: Cell<u32>,
    variant: Cell<u32>,
    /// A ramp has sent a heartbeat since the last periodic one was due.
    was_renewed: Cell<bool>,
    /// A registration of this generation was sent.
    may_be_listed: Cell<bool>,
    must_repeat: Cell<bool>,
    renewal_due_at: Cell<Option<Instant>>,
    /// It is queued, or a task works on it.
    is_busy: Cell<bool>,
}

pub(in crate::load) struct Providers {
    caller: Rc<Caller>,
    /// Sorted by topic.
    all: Vec<Provider>,
    /// The positions of those with work, each at most once.
    queue: RefCell<VecDeque<usize>>,
    tasks: Cell<usize>,
    /// The number of revisions that are not done.
    changes: Cell<usize>,
    revision_done: Notify,
    /// When a task last ran out of work.
    finished_at: Cell<Instant>,
}

impl Providers {
    pub(super) fn new(caller: &Rc<Caller>) -> Rc<Self> {
        let all = caller.role().provides.iter().map(|&(topic, index)| Provider {
            topic,
            index,
            ..Provider::default()
        });
        Rc::new(Self {
            caller: Rc::clone(caller),
            all: all.collect(),
            queue: RefCell::default(),
            tasks: Cell::new(0),
            changes: Cell::new(0),
            revision_done: Notify::new(),
            finished_at: Cell::new(Instant::now()),
        })
    }

    /// Makes the registrations and config writes of the setup.
    pub(super) fn register_all(self: &Rc<Self>) {
        let plan = &self.caller.run().plan;
        for (position, provider) in self.all.iter().enumerate() {
            if plan.workload.change != ChangeKind::Register || plan.is_config(provider.topic) {
                self.change_at(position, Step::Register, None);
            }
        }
    }

    /// Whether a change has not succeeded yet.
    pub(super) fn has_changes(&self) -> bool {
        self.changes.get() > 0
    }

    /// Since when every request has had its response.
    pub(super) fn answered_at(&self) -> Option<Instant> {
        (self.tasks.get() == 0).then(|| self.finished_at.get())
    }

    /// Changes this client's first provider of a topic.
    pub(in crate::load) fn change(
        self: &Rc<Self>,
        topic: usize,
        step: Step,
        due_at: Option<Instant>,
    ) {
        self.change_at(self.position_of(topic), step, due_at);
    }

    /// Registers the next revision of that provider, and waits until it is done.
    pub(super) async fn update(self: &Rc<Self>, topic: usize) {
        let position = self.position_of(topic);
        self.change_at(position, Step::Register, Some(Instant::now()));
        let provider = &self.all[position];
        let revision = self.caller.run().ledger(topic).providers[provider.index].latest();
        while provider.done.get() < revision {
            self.revision_done.notified().await;
        }
    }

    fn change_at(self: &Rc<Self>, position: usize, step: Step, due_at: Option<Instant>) {
        let provider = &self.all[position];
        self.caller.run().ledger_mut(provider.topic).push(provider.index, step, due_at);
        self.changes.update(|it| it + 1);
        self.caller.dialer.thread().begin();
        self.wake(position);
    }

    pub(super) fn on_disconnect(self: &Rc<Self>, due_at: Instant) {
        for (position, provider) in self.instances() {
            if self.make_obsolete(provider) {
                self.change_at(position, Step::Disconnect, None);
                self.change_at(position, Step::Register, Some(due_at));
            }
        }
    }

    pub(super) fn deregister_all(self: &Rc<Self>) {
        for (position, provider) in self.all.iter().enumerate() {
            if self.make_obsolete(provider) {
                self.change_at(position, Step::Deregister, None);
            }
        }
    }

    pub(super) fn register_again(self: &Rc<Self>) {
        for (position, provider) in self.instances() {
            provider.must_repeat.set(true);
            self.wake(position);
        }
    }

    pub(super) fn renew(self: &Rc<Self>, due_at: Instant) {
        for (position, provider) in self.instances() {
            if provider.was_renewed.take() {
                continue;
            }
            provider.renewal_due_at.update(|it| it.or(Some(due_at)));
            self.wake(position);
        }
    }

    /// A request that gives the current revision other content. Such requests may overlap, fail or be reordered
    /// without making a list wrong.
    pub(super) fn rewrite_request(&self, topic: usize) -> Request<'static> {
        let provider = &self.all[self.position_of(topic)];
        provider.variant.update(|it| it.saturating_add(1));
        Request::Register(provider.instance(provider.done.get()))
    }

    /// A heartbeat that replaces the next periodic one.
    pub(super) fn renewal_request(&self, topic: usize) -> Request<'static> {
        let provider = &self.all[self.position_of(topic)];
        provider.was_renewed.set(true);
        Request::Renew(provider.instance(provider.done.get()))
    }

    /// Registers an instance again that the server does not know.
    pub(super) fn on_unknown(self: &Rc<Self>, topic: usize) {
        let position = self.position_of(topic);
        self.all[position].must_repeat.set(true);
        self.wake(position);
    }

    fn position_of(&self, topic: usize) -> usize {
        self.all.partition_point(|it| it.topic < topic)
    }

    fn instances(&self) -> impl Iterator<Item = (usize, &Provider)> {
        self.all.iter().take_while(|it| !self.caller.run().plan.is_config(it.topic)).enumerate()
    }

    /// Returns whether the latest revision is a registration.
    fn make_obsolete(&self, provider: &Provider) -> bool {
        let ledger = self.caller.run().ledger(provider.topic);
        let revisions = &ledger.providers[provider.index];
        provider.obsolete.set(revisions.latest());
        revisions.is_registered_at(revisions.latest())
    }

    fn wake(self: &Rc<Self>, position: usize) {
        if self.all[position].is_busy.replace(true) {
            return;
        }
        self.queue.borrow_mut().push_back(position);
        if self.tasks.get() < self.caller.run().plan.options.calls_max.unwrap_or(CALLS_MAX) {
            self.tasks.update(|it| it + 1);
            spawn_local(Rc::clone(self).work());
        }
    }

    async fn work(self: Rc<Self>) {
        let (next, mut failures) = (|| self.queue.borrow_mut().pop_front(), 0);
        while let Some(position) = next() {
            let (provider, link) = (&self.all[position], self.caller.link().await);
            let result = match self.next_revision(provider) {
                Some(revision) => self.send_revision(&link, provider, revision).await,
                None => self.maintain(&link, provider).await,
            };
            failures = if result.is_ok() { 0 } else { failures + 1 };
            if failures > 0 {
                backoff(failures).await;
            }
            if provider.must_repeat.get()
                || provider.renewal_due_at.get().is_some()
                || self.next_revision(provider).is_some()
            {
                self.queue.borrow_mut().push_back(position);
            } else {
                provider.is_busy.set(false);
            }
        }
        self.tasks.update(|it| it - 1);
        self.finished_at.set(Instant::now());
    }

    fn next_revision(&self, provider: &Provider) -> Option<Revision> {
        self.caller.run().ledger(provider.topic).providers[provider.index]
            .get(provider.done.get() + 1)
    }

    async fn send_revision(
        &self,
        link: &Rc<Link>,
        provider: &Provider,
        revision: Revision,
    ) -> Result<(), Failure> {
        let (run, instance) = (self.caller.run(), provider.instance(provider.done.get() + 1));
        let timing = match revision.step {
            Step::Register if instance.revision > provider.obsolete.get() => {
                provider.must_repeat.set(false);
                let was_listed = provider.may_be_listed.replace(true);
                let result = self.caller.call(link, Request::Register(instance)).await;
                result.inspect_err(|it| provider.may_be_listed.set(was_listed || !it.is_denial))?;
                Some(if run.plan.is_config(provider.topic) {
                    Timing::ConfigWrite
                } else {
                    Timing::Register
                })
            }
            Step::Deregister if provider.may_be_listed.get() => {
                self.caller.call(link, Request::Deregister(instance)).await?;
                provider.may_be_listed.set(false);
                provider.generation.update(|it| it + 1);
                Some(Timing::Deregister)
            }
            _ => None,
        };
        if let Some(timing) = timing {
            run.ledger_mut(provider.topic).providers[provider.index]
                .acknowledge(instance.revision, Instant::now());
            revision.due_at.into_iter().for_each(|at| self.caller.record(timing, at));
            if let Some(mut observer) = run.observer() {
                observer.changes.on_acknowledgement(provider.topic);
            }
        }
        provider.done.set(instance.revision);
        self.revision_done.notify_waiters();
        self.changes.update(|it| it - 1);
        self.caller.dialer.thread().end();
        Ok(())
    }

    /// Repeats or renews the current registration.
    async fn maintain(&self, link: &Rc<Link>, provider: &Provider) -> Result<(), Failure> {
        let (must_repeat, renewal_due_at) =
            (provider.must_repeat.take(), provider.renewal_due_at.take());
        let instance = provider.instance(provider.done.get());
        if !provider.may_be_listed.get() {
            return Ok(());
        }
        if must_repeat {
            self.caller
                .call(link, Request::Register(instance))
                .await
                .inspect_err(|_| provider.must_repeat.set(true))?;
        } else if let Some(due_at) = renewal_due_at {
            let reply = self.caller.call(link, Request::Renew(instance)).await?;
            provider.must_repeat.update(|it| it || reply.is_outdated);
            self.caller.record(Timing::Heartbeat, due_at);
        }
        Ok(())
    }
}

impl Provider {
    fn instance(&self, revision: u32) -> Instance {
        Instance {
            topic: self.topic,
            index: self.index,
            revision,
            generation: self.generation.get(),
            variant: self.variant.get(),
        }
    }
}
