//! A client's subscription to one topic, and its one-time queries. Every list goes to the checker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::{AbortHandle, spawn_local};

use super::caller::{Caller, backoff};
use crate::load::context::lock;
use crate::load::link::{Failure, Reply, Request, TIMEOUT, within};
use crate::load::list::{Arrival, List};
use crate::load::tally::{Counter, Timing};
use crate::load::view::{Observations, View};
use crate::load::workload::Protocol;

/// As in the Java SDK.
const QUERY_ATTEMPTS: usize = 4;

pub(super) struct Consumer {
    caller: Rc<Caller>,
    topic: usize,
    view: RefCell<View>,
    is_due: Notify,
    /// Its first subscription has not succeeded yet.
    is_pending: Cell<bool>,
    task: Cell<Option<AbortHandle>>,
}

impl Consumer {
    pub(super) fn start(caller: &Rc<Caller>, topic: usize) -> Rc<Self> {
        caller.dialer.thread().begin();
        let this = Rc::new(Self {
            caller: Rc::clone(caller),
            topic,
            view: RefCell::new(new_view(caller, topic)),
            is_due: Notify::new(),
            is_pending: Cell::new(true),
            task: Cell::new(None),
        });
        this.task.set(Some(spawn_local(Rc::clone(&this).follow()).abort_handle()));
        this
    }

    /// Subscribes again, after a reconnect or a config notification.
    pub(super) fn refresh(&self) {
        self.is_due.notify_one();
    }

    pub(super) fn on_list(&self, list: &List, arrival: Arrival) {
        let (run, mut view, mut seen) =
            (self.caller.run(), self.view.borrow_mut(), Observations::default());
        let ledger = run.ledger(self.topic);
        view.on_list(&ledger, list, arrival, &mut seen);
        let timing = match self.poll_interval() {
            Some(_) => Timing::Polled,
            None if run.plan.is_config(self.topic) => Timing::ConfigNotified,
            None => Timing::Pushed,
        };
        let mut tally = self.caller.dialer.thread().tally();
        seen.delays.iter().for_each(|&it| tally.record(timing, it));
        tally.add(Counter::Lists, 1);
        tally.add(Counter::RepeatedLists, seen.is_repeat.into());
        tally.add(Counter::LaggingLists, (!view.is_current(&ledger)).into());
        drop((tally, ledger));
        report(&self.caller, seen);
    }

    /// Returns whether the list has every change.
    pub(super) fn check(&self, now: Instant) -> bool {
        let (ledger, mut view, mut seen) =
            (self.caller.run().ledger(self.topic), self.view.borrow_mut(), Observations::default());
        view.on_tick(&ledger, now, self.poll_interval().unwrap_or_default(), &mut seen);
        report(&self.caller, seen);
        view.is_current(&ledger)
    }

    pub(super) fn stop(&self) {
        self.task.take().inspect(|it| it.abort());
        self.settle();
        let mut seen = Observations::default();
        self.view.borrow_mut().finish(Instant::now(), true, &mut seen);
        report(&self.caller, seen);
    }

    fn settle(&self) {
        if self.is_pending.take() {
            self.caller.dialer.thread().end();
        }
    }

    fn poll_interval(&self) -> Option<Duration> {
        (self.caller.role().protocol == Protocol::Http)
            .then(|| Duration::from_secs_f64(self.caller.run().plan.workload.poll_interval))
    }

    async fn follow(self: Rc<Self>) {
        let mut pause = self.poll_interval().map(|it| self.caller.phase_in(it));
        loop {
            let (due_at, mut failures) = (Instant::now(), 0);
            while Box::pin(self.subscribe(due_at)).await.is_err() {
                failures += 1;
                backoff(failures).await;
            }
            self.settle();
            match std::mem::replace(&mut pause, self.poll_interval()) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => self.is_due.notified().await,
            }
        }
    }

    async fn subscribe(&self, due_at: Instant) -> Result<(), Failure> {
        let (caller, link) = (&self.caller, self.caller.link().await);
        let (is_config, requested_at) =
            (caller.run().plan.is_config(self.topic), Some(Instant::now()));
        let reply = caller
            .call(
                &link,
                if is_config { Request::Query(self.topic) } else { Request::Subscribe(self.topic) },
            )
            .await?;
        if let Some(list) = &reply.list {
            self.on_list(list, Arrival { node: reply.node, requested_at, at: Instant::now() });
        }
        if !is_config {
            caller.record(self.poll_interval().map_or(Timing::Subscribe, |_| Timing::Poll), due_at);
        } else if caller.call(&link, Request::Listen(self.topic, &reply.md5)).await?.is_outdated {
            self.refresh();
        }
        Ok(())
    }
}

/// Queries a service or reads a config entry, and ends the operation that its caller has begun.
pub(super) async fn query(caller: Rc<Caller>, topic: usize, due_at: Instant) {
    let mut failures = 0;
    while !caller.run().is_cleaning_up() && query_once(&caller, topic, due_at).await.is_err() {
        failures += 1;
        if failures == QUERY_ATTEMPTS {
            caller.dialer.thread().tally().add(Counter::Abandoned, 1);
            break;
        }
        backoff(failures).await;
    }
    caller.dialer.thread().end();
}

async fn query_once(caller: &Caller, topic: usize, due_at: Instant) -> Result<(), Failure> {
    let link = within(TIMEOUT, async { Ok(caller.link().await) }).await?;
    let (run, requested_at) = (caller.run(), Some(Instant::now()));
    let reply = caller.call(&link, Request::Query(topic)).await?;
    caller
        .record(if run.plan.is_config(topic) { Timing::ConfigRead } else { Timing::Query }, due_at);
    check_reply(caller, topic, reply, requested_at);
    Ok(())
}

/// Checks a list that the client does not keep.
pub(super) fn check_reply(
    caller: &Caller,
    topic: usize,
    reply: Reply,
    requested_at: Option<Instant>,
) {
    let run = caller.run();
    let (mut view, mut seen, at) =
        (new_view(caller, topic), Observations::default(), Instant::now());
    view.assume_setup(&run.ledger(topic));
    view.on_list(
        &run.ledger(topic),
        &reply.list.unwrap_or_default(),
        Arrival { node: reply.node, requested_at, at },
        &mut seen,
    );
    view.finish(at, false, &mut seen);
    caller.dialer.thread().tally().add(Counter::Lists, 1);
    report(caller, seen);
}

fn new_view(caller: &Caller, topic: usize) -> View {
    View::new(
        topic,
        caller.run().plan.providers_of(topic),
        caller.run().tolerance(),
        Instant::now(),
    )
}

fn report(caller: &Caller, seen: Observations) {
    if seen.begun > 0 {
        caller.run().has_faults.store(true, Ordering::Relaxed);
        caller.dialer.thread().tally().add(Counter::Faults, seen.begun);
    }
    for finding in seen.ended {
        lock(&caller.run().findings).add(finding);
    }
}
