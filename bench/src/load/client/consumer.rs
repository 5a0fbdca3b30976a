//! A client's subscription to one topic, and its one-time queries. Every list goes to the checker.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::{AbortHandle, spawn_local};

use super::caller::{Caller, backoff};
use crate::harness::timeline::nanos;
use crate::load::context::lock;
use crate::load::link::{Failure, Reply, Request, TIMEOUT, within};
use crate::load::list::{Arrival, List};
use crate::load::observer::{Observer, Receipt, SeenVersions};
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
    pub(super) is_pending: Cell<bool>,
    /// When its subscription on the current link succeeded.
    pub(super) answered_at: Cell<Option<Instant>>,
    /// Since when the lists on that link have had every change. Only a fleet records this and the versions.
    current_since: Cell<Option<Instant>>,
    versions: RefCell<SeenVersions>,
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
            answered_at: Cell::new(None),
            current_since: Cell::new(None),
            versions: RefCell::default(),
            task: Cell::new(None),
        });
        this.task.set(Some(spawn_local(Rc::clone(&this).follow()).abort_handle()));
        this
    }

    /// Subscribes again, after a reconnect or a config notification.
    pub(super) fn refresh(&self) {
        self.answered_at.set(None);
        self.current_since.set(None);
        self.is_due.notify_one();
    }

    /// An SDK queries the entry and listens again. A fleet times the steps apart, and does only what the change asks for.
    pub(super) fn on_notification(&self) {
        let Some(mut observer) = self.caller.run().observer() else {
            return self.refresh();
        };
        match observer.changes.receipt {
            Receipt::Content => self.is_due.notify_one(),
            Receipt::Notification => {
                observer.changes.on_receipt(self.topic, self.caller.number, Instant::now())
            }
        }
    }

    /// Since when it has had a list with every change from the current link.
    pub(super) fn served_at(&self) -> Option<Instant> {
        let ledger = self.caller.run().ledger(self.topic);
        self.current_since.get().filter(|_| self.view.borrow().is_current(&ledger))
    }

    pub(super) fn on_list(&self, list: &List, arrival: Arrival) {
        let run = self.caller.run();
        let mut view = self.view.borrow_mut();
        let mut seen = Observations::default();
        let ledger = run.ledger(self.topic);
        view.on_list(&ledger, list, arrival, &mut seen);
        ledger.count_deliveries(seen.delays.len());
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
        drop((tally, ledger, view));
        if let Some(mut observer) = run.observer() {
            for &delay in &seen.delays {
                observer.timelines.latencies.record(arrival.at, nanos(delay));
            }
            self.observe(&mut observer, list, arrival);
        }
        report(&self.caller, seen);
    }

    /// Applies a fleet's checks to the list that the view has just received.
    fn observe(&self, observer: &mut Observer, list: &List, arrival: Arrival) {
        let run = self.caller.run();
        let view = self.view.borrow();
        observer.timelines.lists.record(arrival.at, 0);
        if view.is_incomplete() && run.measured_from.get().is_some() {
            observer.faults.shorter += 1;
            observer.timelines.shorter_lists.record(arrival.at, 0);
        }
        observer.faults.wrong += u64::from(view.has_wrong_content());
        let version = list.version.unwrap_or(0);
        let is_back = self.versions.borrow_mut().on_list(version, arrival.requested_at.is_none());
        observer.faults.versions_back += u64::from(is_back);
        let highest =
            observer.highest_versions.entry((self.topic, self.caller.role().protocol)).or_default();
        *highest = version.max(*highest);

        let is_current = view.is_current(&run.ledger(self.topic));
        self.current_since.update(|since| is_current.then(|| since.unwrap_or(arrival.at)));
        if is_current {
            observer.changes.on_receipt(self.topic, self.caller.number, arrival.at);
        }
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
        if let Some(observer) = caller.run().observer() {
            let floor = observer.version_floors.get(&(self.topic, caller.role().protocol));
            self.versions.borrow_mut().on_request(floor.copied().unwrap_or(0));
        }
        let reply = caller
            .call(
                &link,
                if is_config { Request::Query(self.topic) } else { Request::Subscribe(self.topic) },
            )
            .await?;
        if let Some(list) = &reply.list {
            self.on_list(list, Arrival { node: reply.node, requested_at, at: Instant::now() });
        }
        let is_listening = caller.run().is_observed() && self.answered_at.get().is_some();
        if !is_config {
            caller.record(self.poll_interval().map_or(Timing::Subscribe, |_| Timing::Poll), due_at);
        } else if !is_listening
            && caller.call(&link, Request::Listen(self.topic, &reply.md5)).await?.is_outdated
        {
            self.refresh();
            return Ok(());
        }
        self.answered_at.set(Some(Instant::now()));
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
    let (run, mut list) = (caller.run(), reply.list.unwrap_or_default());
    caller.dialer.thread().tally().add(Counter::Lists, 1);
    if run.ledger(topic).is_listed_in(topic, &mut list) {
        return;
    }
    let (mut view, mut seen, at) =
        (new_view(caller, topic), Observations::default(), Instant::now());
    view.assume_setup(&run.ledger(topic));
    view.on_list(
        &run.ledger(topic),
        &list,
        Arrival { node: reply.node, requested_at, at },
        &mut seen,
    );
    view.finish(at, false, &mut seen);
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
