//! The sockets and the timer of one core's [`Follower`], which makes all decisions about other data
//! centers.

mod search;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use rollcall_base::centers::CenterDialer;
use rollcall_core::follower::{DialId, Follower, FollowerEffect};
use rollcall_core::limits;
use rollcall_core::query::centers::CenterReport;
use rollcall_core::session::CenterList;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{WakeHandle, rt};
use rollcall_io::log_limit::LogLimiter;
use rollcall_io::sockets::tcp_client::OutboundConnection;
use rollcall_io::tls::TlsClientFiles;
use rollcall_meta_core::centers::Center;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DataInfoId, Name};

use search::ListSearch;

/// The most changes of one data center's state that a core logs per minute.
const LOG_LINES_MAX: u32 = 10;

/// The connections of one core to all remote data centers.
pub struct Federation(Rc<FollowerHost>);

struct FollowerHost {
    follower: RefCell<Follower>,
    search: Rc<ListSearch>,
    /// Wakes the worker when there are lists.
    wake_handle: WakeHandle,
    has_lists: Cell<bool>,
    /// The certificate authority and client certificate for servers that use TLS.
    trust: Option<TlsClientFiles>,
    centers: RefCell<BTreeMap<Name, CenterIo>>,
    sockets: RefCell<BTreeMap<DialId, Rc<CenterSocket>>>,
    /// When the timer's task wakes. `None` if it does not run.
    timer_at: Cell<Option<Instant>>,
    timer_waker: Cell<Option<Waker>>,
}

/// What is kept of a data center until its servers change.
struct CenterIo {
    servers: Vec<Box<str>>,
    dialer: Rc<CenterDialer>,
    log: LogLimiter,
}

/// The state that the task of a connection shares with the follower's effects.
#[derive(Default)]
struct CenterSocket {
    outgoing: RefCell<Vec<u8>>,
    is_closed: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl Federation {
    /// Starts without data centers. Changed lists wake the worker.
    pub fn new(wake_handle: WakeHandle, follower: Follower, trust: Option<TlsClientFiles>) -> Self {
        Self(Rc::new(FollowerHost {
            follower: RefCell::new(follower),
            search: ListSearch::new(wake_handle.clone()),
            wake_handle,
            has_lists: Cell::default(),
            trust,
            centers: RefCell::default(),
            sockets: RefCell::default(),
            timer_at: Cell::default(),
            timer_waker: Cell::default(),
        }))
    }

    /// Sets the remote data centers and their servers.
    pub fn set_centers(&mut self, centers: Vec<Center>) {
        let mut former = self.0.centers.take();
        let io_of = |center: &Center| {
            let kept = former.remove(&center.name).filter(|it| it.servers == center.servers);
            let io = kept.unwrap_or_else(|| CenterIo {
                servers: center.servers.clone(),
                dialer: Rc::new(CenterDialer::new(self.0.trust.clone())),
                log: LogLimiter::new(LOG_LINES_MAX, Duration::from_secs(60)),
            });
            (Name::clone(&center.name), io)
        };
        self.0.centers.replace(centers.iter().map(io_of).collect());
        self.0.handle(|follower, now| follower.set_centers(now, centers));
    }

    /// Subscribes to a service in a data center, whose servers may be configured later.
    pub fn subscribe(&mut self, center: &Name, service: DataInfoId) {
        self.0.handle(|follower, now| follower.follow(now, center, service));
    }

    /// Unsubscribes from a service in a data center.
    pub fn unsubscribe(&mut self, center: &Name, service: &DataInfoId) {
        self.0.handle(|follower, now| follower.unfollow(now, center, service));
    }

    /// Whether no list waits for the worker.
    pub fn is_idle(&self) -> bool {
        !self.0.has_lists.get() && !self.0.search.has_results()
    }

    /// The searches for the lists that the follower cannot get.
    pub(crate) fn search(&self) -> &Rc<ListSearch> {
        &self.0.search
    }

    /// Takes as many changed lists as the worker handles in one turn.
    pub fn take_lists(&self) -> Vec<CenterList> {
        let mut follower = self.0.follower.borrow_mut();
        let (mut lists, mut bytes) = (Vec::new(), 0);
        while lists.len() < limits::CENTER_QUEUE_LISTS_MAX
            && bytes < limits::CENTER_QUEUE_BYTES_MAX
            && let Some(list) = follower.next_list()
        {
            bytes += list.memory_bytes();
            lists.push(list);
        }
        self.0.has_lists.set(follower.has_lists());
        lists
    }

    /// The state of each data center on this core.
    pub fn reports(&self) -> Vec<CenterReport> {
        self.0.follower.borrow().reports(Clock::monotonic())
    }

    /// The number of data centers that are unreachable, or have a list that is not current.
    pub fn lost_count(&self) -> usize {
        self.reports().iter().filter(|it| it.problem.is_some()).count()
    }

    /// The number of subscriptions in all data centers.
    pub fn subscription_count(&self) -> usize {
        self.0.follower.borrow().list_count()
    }

    /// How often a list was dropped for lack of memory.
    pub fn dropped_lists(&self) -> u64 {
        self.0.follower.borrow().dropped_lists()
    }
}

impl FollowerHost {
    /// Passes an event to the follower, and performs its effects.
    fn handle(self: &Rc<Self>, event: impl FnOnce(&mut Follower, Now)) {
        let mut follower = self.follower.borrow_mut();
        event(&mut follower, Clock::now());
        let (effects, timeout) = (follower.take_effects(), follower.next_timeout());
        self.has_lists.set(follower.has_lists());
        drop(follower);
        if self.has_lists.get() {
            self.wake_handle.wake_if_asleep();
        }
        effects.into_iter().for_each(|effect| self.perform(effect));
        match (timeout, self.timer_at.get()) {
            (Some(_), None) => {
                self.timer_at.set(timeout);
                rt::spawn(Rc::clone(self).run_timer());
            }
            (Some(at), Some(armed)) if at < armed => {
                self.timer_at.set(timeout);
                self.timer_waker.take().into_iter().for_each(Waker::wake);
            }
            _ => {}
        }
    }

    fn perform(self: &Rc<Self>, effect: FollowerEffect) {
        match effect {
            FollowerEffect::Connect { dial, center, address, turn } => {
                let Some(dialer) =
                    self.centers.borrow().get(&center).map(|it| Rc::clone(&it.dialer))
                else {
                    return;
                };
                let (host, socket) = (Rc::clone(self), Rc::<CenterSocket>::default());
                self.sockets.borrow_mut().insert(dial, Rc::clone(&socket));
                rt::spawn(async move {
                    let serve = async {
                        match dialer.connect(&address, turn).await {
                            Ok(stream) => host.serve(dial, &stream, &socket).await,
                            Err(reason) => reason,
                        }
                    };
                    let reason = first_of(socket.closed(), serve).await;
                    host.handle(|follower, now| follower.on_closed(now, dial, &reason));
                });
            }
            FollowerEffect::Send(dial, bytes) => {
                if let Some(socket) = self.sockets.borrow().get(&dial) {
                    socket.outgoing.borrow_mut().extend(bytes);
                    socket.wake();
                }
            }
            FollowerEffect::Close(dial) => {
                if let Some(socket) = self.sockets.borrow_mut().remove(&dial) {
                    socket.is_closed.set(true);
                    socket.wake();
                }
            }
            FollowerEffect::Changed(report) => {
                let centers = self.centers.borrow();
                if let Some(suppressed) = centers.get(&report.name).and_then(|it| it.log.allow()) {
                    log_change(&report, suppressed);
                }
            }
        }
    }

    async fn run_timer(self: Rc<Self>) {
        while let Some(at) = self.timer_at.get() {
            let moved = poll_fn(|context| {
                self.timer_waker.set(Some(context.waker().clone()));
                if self.timer_at.get() == Some(at) { Poll::Pending } else { Poll::Ready(()) }
            });
            if rt::timeout(at.since(Clock::monotonic()), moved).await.is_none() {
                self.handle(Follower::handle_timeout);
                self.timer_at.set(self.follower.borrow().next_timeout());
            }
        }
    }

    /// Reads and writes until the connection fails, and returns the reason.
    async fn serve(
        self: &Rc<Self>,
        dial: DialId,
        stream: &OutboundConnection,
        socket: &CenterSocket,
    ) -> Message {
        self.handle(|follower, now| follower.on_connected(now, dial));
        let write = async {
            loop {
                if let Err(error) = stream.write_all(&socket.next_outgoing().await).await {
                    return Message::verbatim(error);
                }
            }
        };
        let read = async {
            let mut buffer = Vec::new();
            while socket.outgoing.borrow().len() <= limits::CENTER_UNSENT_BYTES_MAX {
                buffer.clear();
                match stream.read(&mut buffer).await {
                    Ok(0) => return message!("center_closed", "the server closed the connection"),
                    Ok(_) => self.handle(|follower, now| follower.on_received(now, dial, &buffer)),
                    Err(error) => return Message::verbatim(error),
                }
                rt::yield_now().await;
            }
            message!("center_not_reading", "the server does not read")
        };
        first_of(write, read).await
    }
}

impl CenterSocket {
    fn wake(&self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Waits until the follower closes the connection. Each poll of the task registers its waker here.
    async fn closed(&self) -> Message {
        poll_fn(|context| {
            self.waker.set(Some(context.waker().clone()));
            if self.is_closed.get() { Poll::Ready(Message::default()) } else { Poll::Pending }
        })
        .await
    }

    async fn next_outgoing(&self) -> Vec<u8> {
        poll_fn(|_| match self.outgoing.take() {
            bytes if bytes.is_empty() => Poll::Pending,
            bytes => Poll::Ready(bytes),
        })
        .await
    }
}

/// Runs both futures until one ends.
async fn first_of<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let (mut one, mut other) = (pin!(one), pin!(other));
    poll_fn(|context| match one.as_mut().poll(context) {
        Poll::Pending => other.as_mut().poll(context),
        ready => ready,
    })
    .await
}

fn log_change(report: &CenterReport, suppressed: u64) {
    let CenterReport { name, refused, stale, problem, warning, .. } = report;
    let center = &**name;
    match (problem, warning) {
        (Some(problem), _) => tracing::warn!(
            target: "rollcall::centers",
            center,
            why = problem.cause.as_str(),
            service = problem.service.as_ref().map(DataInfoId::data_id),
            refused,
            stale,
            unsaid = suppressed,
            "lists of a remote data center are not current; serving its last known publishers"
        ),
        (None, Some(why)) => {
            tracing::warn!(target: "rollcall::centers", center, why = why.as_str(), unsaid = suppressed, "lists of a remote data center are current, but its identity is not confirmed");
        }
        (None, None) => {
            tracing::info!(target: "rollcall::centers", center, unsaid = suppressed, "lists of a remote data center are current again");
        }
    }
}
