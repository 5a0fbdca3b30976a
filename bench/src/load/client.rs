//! One simulated application with its SDK. It keeps a link open, and after a reconnect it registers and subscribes again.

mod caller;
mod consumer;
mod loop_calls;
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
use super::observer::{Attachment, ClientStatus};
use super::stage::Stage;
use super::tally::Timing;
use super::workload::Protocol;
use caller::{Caller, backoff};
use consumer::Consumer;
use loop_calls::LoopCalls;
use providers::Providers;
use ramp_calls::RampCalls;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a client of a fleet waits after a failed connection attempt.
const FLEET_RETRY_DELAY: Duration = Duration::from_millis(50);

pub(super) struct Client {
    caller: Rc<Caller>,
    pub(super) providers: Rc<Providers>,
    /// `None` unless it takes part in a ramp.
    pub(super) ramp_calls: Option<Rc<RampCalls>>,
    /// `None` unless the workload is a closed loop.
    pub(super) loop_calls: Option<Rc<LoopCalls>>,
    consumers: RefCell<BTreeMap<usize, Rc<Consumer>>>,
    must_reconnect: Notify,
    attachment: Cell<Option<Attachment>>,
    disconnects: Cell<usize>,
    /// When it lost its link, until it has the next one.
    lost_at: Cell<Option<Instant>>,
}

impl Client {
    pub(super) fn start(run: &Arc<Run>, number: usize) -> Rc<Self> {
        let caller = Rc::new(Caller::new(run, number));
        let providers = Providers::new(&caller);
        // The lists of a fleet must also have the providers of clients that join later.
        if run.is_observed() {
            providers.register_all();
        }
        Rc::new(Self {
            ramp_calls: RampCalls::new(&caller, &providers),
            loop_calls: LoopCalls::new(&caller, &providers),
            providers,
            caller,
            consumers: RefCell::default(),
            must_reconnect: Notify::new(),
            attachment: Cell::new(None),
            disconnects: Cell::new(0),
            lost_at: Cell::new(None),
        })
    }

    pub(super) fn begin(self: &Rc<Self>, stage: Stage) {
        match stage {
            Stage::Register => {
                self.providers.register_all();
                spawn_local(Rc::clone(self).stay_connected());
            }
            Stage::Subscribe => self.subscribe(),
            Stage::Deregister => self.providers.deregister_all(),
        }
    }

    pub(super) fn has_finished(&self, stage: Stage) -> bool {
        match stage {
            Stage::Register => self.attachment.get().is_some() && !self.providers.has_changes(),
            Stage::Subscribe => self.consumers.borrow().values().all(|it| !it.is_pending.get()),
            Stage::Deregister => !self.providers.has_changes(),
        }
    }

    /// Connects a client of a fleet, which then registers and subscribes at once.
    pub(super) fn join(self: &Rc<Self>) {
        spawn_local(Rc::clone(self).stay_connected());
        self.subscribe();
    }

    pub(super) fn status(&self) -> ClientStatus {
        let later = |one: Option<Instant>, other: Option<Instant>| Some(one?.max(other?));
        let attachment = self.attachment.get();
        let consumers = self.consumers.borrow();
        let registered_at = later(attachment.map(|it| it.since), self.providers.answered_at());
        let answered_at =
            consumers.values().map(|it| it.answered_at.get()).fold(registered_at, later);
        ClientStatus {
            attachment,
            address: self.caller.dialer.local_address.get(),
            answered_at,
            served_at: consumers.values().map(|it| it.served_at()).fold(answered_at, later),
            disconnects: self.disconnects.get(),
        }
    }

    pub(super) fn ping(&self, due_at: Instant) {
        let caller = Rc::clone(&self.caller);
        caller.dialer.thread().begin();
        spawn_local(async move {
            match caller.call(&caller.link().await, Request::Ping).await {
                Ok(_) => caller.record(Timing::Heartbeat, due_at),
                Err(_) => caller.run().count_wrong(),
            }
            caller.dialer.thread().end();
        });
    }

    fn subscribe(&self) {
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

    /// Returns whether it had a link. The reconnect is an operation that must succeed like any other.
    fn lose_link(&self, at: Instant) -> bool {
        let had_link = self.caller.set_link(None);
        if had_link {
            self.attachment.set(None);
            self.disconnects.update(|it| it + 1);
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
            let had_link = self.lose_link(Instant::now());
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
            let stride = if had_link && caller.run().is_observed() {
                caller.number % (nodes.len() - 1).max(1)
            } else if failures == 0 {
                caller.role().first_node / nodes.len() % (nodes.len() - 1).max(1)
            } else {
                0
            };
            node = redirect.unwrap_or((node + 1 + stride) % nodes.len());
            if caller.run().is_observed() {
                node = self.await_turn(had_link).await.unwrap_or(node);
            } else if failures >= nodes.len() {
                backoff(failures / nodes.len()).await;
            }
        }
    }

    /// Waits as long as the scenario of a fleet has set. Returns a node, if the client uses server discovery.
    async fn await_turn(&self, had_link: bool) -> Option<usize> {
        let caller = &self.caller;
        let delay = caller.run().observer()?.reconnect_delay(caller.number);
        sleep(if had_link { delay } else { FLEET_RETRY_DELAY }).await;
        match caller.role().protocol {
            Protocol::Bolt => caller.run().observer()?.choose_node(caller.number),
            Protocol::Grpc | Protocol::Http => None,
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
        self.attachment.set(Some(Attachment { node, since: Instant::now() }));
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
            (Some(consumer), Push::ConfigChanged(_)) => consumer.on_notification(),
            (None, _) => self.caller.run().count_wrong(),
        }
    }
}
