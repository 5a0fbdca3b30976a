//! A client's operations in a closed loop, and the queries that read their effect back.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::spawn_local;
use tokio::time::sleep;

use super::caller::{Caller, backoff};
use super::consumer::check_reply;
use super::providers::Providers;
use crate::load::link::{Failure, Request};
use crate::load::plan::Plan;
use crate::load::tally::{Counter, Timing};
use crate::load::workload::{ClosedLoop, PeakOperation};

/// How often a provider checks whether its consumers, which may be on other threads, have its last change.
const DELIVERY_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// At most this many topics of each client are read back.
const READ_BACK_TOPICS_MAX: usize = 10;

pub(in crate::load) struct LoopCalls {
    caller: Rc<Caller>,
    providers: Rc<Providers>,
    settings: ClosedLoop,
    /// The topics that it changes or renews, in turn.
    own_topics: Vec<usize>,
    next_turn: Cell<usize>,
}

impl LoopCalls {
    pub(super) fn new(caller: &Rc<Caller>, providers: &Rc<Providers>) -> Option<Rc<Self>> {
        let plan = &caller.run().plan;
        let settings = plan.workload.closed_loop?;
        Some(Rc::new(Self {
            caller: Rc::clone(caller),
            providers: Rc::clone(providers),
            settings,
            own_topics: own_topics(plan, caller.number, settings.operation),
            next_turn: Cell::new(0),
        }))
    }

    pub(in crate::load) fn start(self: &Rc<Self>) {
        let calls = usize::from(self.settings.calls);
        let loops = match self.settings.operation {
            PeakOperation::Query | PeakOperation::ConfigRead => calls,
            _ => calls.min(self.own_topics.len()),
        };
        for _ in 0..loops {
            self.caller.dialer.thread().begin();
            spawn_local(Rc::clone(self).repeat());
        }
    }

    pub(in crate::load) fn start_read_back(self: &Rc<Self>) {
        self.caller.dialer.thread().begin();
        spawn_local(Rc::clone(self).read_back());
    }

    async fn repeat(self: Rc<Self>) {
        let mut failures = 0;
        while self.caller.run().is_looping() {
            if self.perform(self.next_turn.replace(self.next_turn.get() + 1)).await.is_ok() {
                failures = 0;
                self.caller.was_answered.set(true);
            } else {
                failures += 1;
                backoff(failures).await;
            }
        }
        self.caller.dialer.thread().end();
    }

    async fn perform(&self, turn: usize) -> Result<(), Failure> {
        let own_topic = || self.own_topics[turn % self.own_topics.len()];
        match self.settings.operation {
            PeakOperation::Query => self.read(turn, Timing::Query).await,
            PeakOperation::ConfigRead => self.read(turn, Timing::ConfigRead).await,
            PeakOperation::Heartbeat => self.renew(own_topic()).await,
            PeakOperation::Register | PeakOperation::ConfigWrite | PeakOperation::Push => {
                self.change(own_topic()).await;
                Ok(())
            }
        }
    }

    /// Reads a random topic. The call has no timer; if its node hangs, the health checks end the link.
    async fn read(&self, turn: usize, timing: Timing) -> Result<(), Failure> {
        let (caller, mut hasher) = (&self.caller, DefaultHasher::new());
        (caller.number, turn).hash(&mut hasher);
        let topic = hasher.finish() as usize % caller.run().plan.topics();
        let (link, sent_at) = (caller.link().await, Instant::now());
        let result = link.attempt(Request::Query(topic), 0).await;
        let reply = result.inspect_err(|it| caller.count_failure(&link, it))?;
        caller.record(timing, sent_at);
        check_reply(caller, topic, reply, Some(sent_at));
        Ok(())
    }

    async fn renew(&self, topic: usize) -> Result<(), Failure> {
        let (link, sent_at) = (self.caller.link().await, Instant::now());
        if self.caller.call(&link, self.providers.renewal_request(topic)).await?.is_outdated {
            let failure =
                Failure::from("the heartbeat of a living instance was answered as unknown");
            self.caller.dialer.count_error(&failure);
            self.providers.on_unknown(topic);
            return Err(failure);
        }
        self.caller.record(Timing::Heartbeat, sent_at);
        Ok(())
    }

    /// First waits until all consumers have the previous change, so that a server cannot merge or pile up pushes.
    async fn change(&self, topic: usize) {
        let run = self.caller.run();
        let is_delivered = || run.ledger(topic).is_delivered_to(run.plan.workload.consumers);
        while run.is_looping() {
            if is_delivered() {
                return self.providers.update(topic).await;
            }
            sleep(DELIVERY_POLL_INTERVAL).await;
        }
    }

    /// Reads topics of the next clients, one client for each node. Consecutive clients use different nodes,
    /// so each of those topics is read at all of them.
    async fn read_back(self: Rc<Self>) {
        let run = self.caller.run();
        let deadline = Instant::now() + run.tolerance();
        for offset in 0..run.cluster.nodes.len() {
            let provides =
                &run.plan.clients[(self.caller.number + offset) % run.plan.clients.len()].provides;
            let stride = provides.len().div_ceil(READ_BACK_TOPICS_MAX).max(1);
            for &(topic, _) in provides.iter().rev().step_by(stride) {
                let mut attempts = 0;
                while !run.is_cleaning_up() && !self.read_back_once(topic, deadline).await {
                    attempts += 1;
                    backoff(attempts).await;
                }
            }
        }
        self.caller.dialer.thread().end();
    }

    /// Returns whether the topic is done: its list has every change, or the deadline has passed.
    async fn read_back_once(&self, topic: usize, deadline: Instant) -> bool {
        let (caller, run) = (&self.caller, self.caller.run());
        let (link, sent_at) = (caller.link().await, Instant::now());
        let is_last = sent_at > deadline;
        let Ok(mut reply) = caller.call(&link, Request::Query(topic)).await else {
            caller.dialer.thread().tally().add(Counter::Abandoned, is_last.into());
            return is_last;
        };
        let is_done = is_last
            || reply.list.as_mut().is_some_and(|it| run.ledger(topic).is_listed_in(topic, it));
        // Until the load starts, a node may still lack providers.
        if is_done || run.measured_from.get().is_some() {
            check_reply(caller, topic, reply, Some(sent_at));
        }
        is_done
    }
}

/// Only one provider of a pushed service changes. Its index advances with each pass of the plan over the clients.
fn own_topics(plan: &Plan, client: usize, operation: PeakOperation) -> Vec<usize> {
    let (providers, clients) = (plan.workload.providers, plan.workload.clients);
    let own = plan.clients[client].provides.iter().filter(|&&(topic, index)| {
        operation != PeakOperation::Push || index == (topic * providers / clients) % providers
    });
    own.map(|&(topic, _)| topic).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::workload::Workload;

    #[test]
    fn the_pushed_services_are_divided_evenly_among_the_clients() {
        let workload = Workload { services: 200, providers: 10, ..Workload::default() };
        let plan = Plan::new(workload, 1, None).expect("valid");

        let shares = Vec::from_iter((0..100).map(|it| own_topics(&plan, it, PeakOperation::Push)));

        assert!(shares.iter().all(|it| it.len() == 2));
        let mut all = shares.concat();
        all.sort_unstable();
        assert_eq!(all, Vec::from_iter(0..200_usize));
    }
}
