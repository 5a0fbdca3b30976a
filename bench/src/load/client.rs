//! One simulated application with its SDK. It keeps a link open, and after a reconnect it registers and subscribes again.

mod caller;
mod consumer;
mod providers;
mod ramp_calls;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::context::Run;
use super::link::{Failure, Link, Push, Request};
use super::list::Arrival;
use super::tally::Timing;
use super::workload::Protocol;
use caller::{Caller, backoff};
use consumer::Consumer;
use providers::Providers;
use ramp_calls::RampCalls;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Client {
    caller: Rc<Caller>,
    pub(super) providers: Rc<Providers>,
    /// `None` unless it takes part in a ramp.
    pub(super) ramp_calls: Option<Rc<RampCalls>>,
    consumers: RefCell<BTreeMap<usize, Rc<Consumer>>>,
    must_reconnect: Notify,
    /// Since when it has been without a link that it had.
    lost_at: Cell<Option<Instant>>,
}

impl Client {
    pub(super) fn start(run: &Arc<Run>, number: usize) -> Rc<Self> {
        let caller = Rc::new(Caller::new(run, number));
        let providers = Providers::start(&caller);
        let client = Rc::new(Self {
            ramp_calls: RampCalls::new(&caller, &providers),
            providers,
            caller,
            consumers: RefCell::default(),
            must_reconnect: Notify::new(),
            lost_at: Cell::new(None),
        });
        spawn_local(Rc::clone(&client).stay_connected());
        client
    }

    pub(super) fn subscribe(&self) {
        let topics = self.caller.role().consumes.iter();
        self.consumers.replace(topics.map(|&it| (it, Consumer::start(&self.caller, it))).collect());
    }

    pub(super) fn query(&self, topic: usize, due_at: Instant) {
        self.caller.dialer.thread().begin();
        spawn_local(consumer::query(Rc::clone(&self.caller), topic, due_at));
    }

    /// Drops the connection without deregistering.
    pub(super) fn reconnect(&self, due_at: Instant) {
        if self.lose_link(due_at) {
            self.must_reconnect.notify_one();
        }
        self.providers.on_disconnect(due_at);
    }

    /// Stops reading, if that is this client's role.
    pub(super) fn stall(&self) {
        if self.caller.number >= self.caller.run().plan.workload.clients {
            self.caller.dialer.is_stalled.set(true);
            self.stop_consuming();
        }
    }

    /// Checks its lists, and returns the number of those that lack a change.
    pub(super) fn check(&self, now: Instant) -> usize {
        self.consumers.borrow().values().filter(|it| !it.check(now)).count()
    }

    pub(super) fn stop_consuming(&self) {
        self.consumers.take().values().for_each(|it| it.stop());
    }

    /// Returns whether it had one. The reconnect is an operation that must succeed like any other.
    fn lose_link(&self, at: Instant) -> bool {
        let had_link = self.caller.set_link(None);
        if had_link {
            self.lost_at.set(Some(at));
            self.caller.dialer.thread().begin();
        }
        had_link
    }

    async fn stay_connected(self: Rc<Self>) {
        let (caller, nodes) = (&self.caller, &self.caller.run().cluster.nodes);
        let (mut node, mut failures) = (caller.role().first_node % nodes.len(), 0);
        loop {
            let started_at = Instant::now();
            let ending = self.use_node(node).await;
            if caller.dialer.is_stalled.get() {
                return;
            }
            self.lose_link(Instant::now());
            // Like the SDKs, it follows a redirect only to a server in its list.
            let redirect = ending.as_ref().ok().and_then(|to| {
                nodes.iter().position(|it| it.address(Protocol::Http).to_string() == *to)
            });
            failures = if ending.is_ok() || started_at.elapsed() > HEARTBEAT_INTERVAL {
                0
            } else {
                failures + 1
            };
            if let Err(failure) = ending {
                caller.dialer.count_error(&failure.at(nodes[node].address(caller.role().protocol)));
            }
            // The clients of a lost node spread over the others.
            let stride = if failures == 0 {
                caller.role().first_node / nodes.len() % (nodes.len() - 1).max(1)
            } else {
                0
            };
            node = redirect.unwrap_or((node + 1 + stride) % nodes.len());
            if failures >= nodes.len() {
                backoff(failures / nodes.len()).await;
            }
        }
    }

    /// Returns when the link has ended, with the target of a redirect.
    async fn use_node(self: &Rc<Self>, node: usize) -> Result<String, Failure> {
        let (caller, client) = (&self.caller, Rc::clone(self));
        let (link, driver) = Link::open(&caller.dialer, caller.role().protocol, node, move |it| {
            client.on_push(node, it)
        })
        .await?;
        let link = Rc::new(link);
        caller.set_link(Some(Rc::clone(&link)));
        if let Some(lost_at) = self.lost_at.take() {
            caller.dialer.thread().end();
            caller.record(Timing::Reconnect, lost_at);
            self.providers.register_again();
            self.consumers.borrow().values().for_each(|it| it.refresh());
        }
        tokio::select! {
            biased;
            () = self.must_reconnect.notified() => Ok(String::new()),
            ending = driver => ending,
            failure = self.send_heartbeats(&link) => Err(failure),
        }
    }

    /// Returns when two in a row have failed.
    async fn send_heartbeats(&self, link: &Link) -> Failure {
        sleep(self.caller.phase_in(HEARTBEAT_INTERVAL)).await;
        loop {
            let due_at = Instant::now();
            if self.caller.role().protocol == Protocol::Http {
                self.providers.renew(due_at);
            } else if !self.caller.dialer.is_stalled.get() && !self.caller.was_answered.take() {
                if link.call(Request::Ping).await.is_err()
                    && let Err(failure) = link.call(Request::Ping).await
                    && !self.caller.dialer.is_stalled.get()
                {
                    return failure;
                }
                self.caller.record(Timing::Heartbeat, due_at);
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    fn on_push(&self, node: usize, push: Push) {
        let (Push::List(topic, _) | Push::ConfigChanged(topic)) = push;
        match (self.consumers.borrow().get(&topic), push) {
            (Some(consumer), Push::List(_, list)) => {
                consumer.on_list(&list, Arrival { node, requested_at: None, at: Instant::now() })
            }
            (Some(consumer), Push::ConfigChanged(_)) => consumer.refresh(),
            (None, _) => {}
        }
    }
}
