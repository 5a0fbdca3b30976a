//! The connections of one core to other data centers. In each, the core is an ordinary Bolt client
//! of some session node.
//!
//! A lost connection is reopened, to another server if the data center has several, and its
//! subscriptions are sent again. Until then the last received lists stay in use. If discovery
//! addresses are configured, the server list is fetched before each attempt, so the remote servers
//! can change.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use rollcall_core::client::{Client, Heard, Identity, PUSH_BYTES_MAX, Registration};
use rollcall_core::cluster::link::Backoff;
use rollcall_core::limits;
use rollcall_core::machine::Now;
use rollcall_core::meta::centers::{Center, is_discovery, speaks_tls};
use rollcall_core::model::names::{DEFAULT_ZONE, DataInfoId, Name, Scope};
use rollcall_core::protocol::bolt::{self, Decoded};
use rollcall_core::protocol::sofa::Boxes;
use rollcall_core::session::Told;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{Ringer, rt};
use rollcall_io::host::random;
use rollcall_io::reach::Dialled;
use rollcall_io::seldom::Seldom;
use rollcall_io::tls::Trust;

use crate::config::Advertise;
use crate::runtime::admin_client::Door;

/// The largest receive buffer that is retained between lists.
const BUFFER_KEPT_BYTES: usize = 256 << 10;
/// The path at which a node lists the session servers, as `host:port;host:port`.
const SERVERS: &str = "/api/servers/query";

/// The connections of one core to all remote data centers.
pub(crate) struct Centers {
    /// The application name that this node reports to remote servers.
    app: Name,
    /// The certificate authority and client certificate for servers that use TLS.
    trust: Option<Trust>,
    lines: BTreeMap<Name, Rc<Line>>,
    inbox: Rc<Inbox>,
}

/// The lists received from all data centers, until the worker takes them.
struct Inbox {
    ringer: Ringer,
    told: RefCell<Vec<Told>>,
    /// The total size of the queued lists.
    told_bytes: Cell<usize>,
    /// A data center became unreachable or reachable.
    has_news: Cell<bool>,
    /// The connections that wait for the worker to empty the queue.
    waiting: RefCell<Vec<Waker>>,
}

/// The connection to one data center, across reconnects.
struct Line {
    center: Name,
    trust: Option<Trust>,
    servers: RefCell<Vec<Box<str>>>,
    /// The session servers from the last successful discovery.
    discovered: RefCell<Vec<Box<str>>>,
    client: RefCell<Client>,
    /// The bytes that have yet to be sent.
    unsaid: RefCell<Vec<u8>>,
    speaker: RefCell<Option<Waker>>,
    state: Cell<State>,
    /// The server of the current connection has sent something.
    is_heard: Cell<bool>,
    /// The last connection attempt got no response from any server.
    is_lost: Cell<bool>,
    /// Limits the log lines about refused subscriptions.
    refusals: Seldom,
}

/// A subscription to a remote service. Its scope excludes what the remote side receives from
/// further data centers.
fn subscriber(service: DataInfoId) -> Registration {
    Registration::Subscriber(service, Scope::DataCenter)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// No connection is needed: there is no subscription, or the data center is not configured.
    Unused,
    /// A connection is being opened, or will be after a backoff.
    Dialled,
    /// The connection is open.
    Up,
}

impl Centers {
    /// Starts without data centers. Received lists wake the worker.
    pub(crate) fn new(ringer: Ringer, data_center: &str, trust: Option<Trust>) -> Self {
        Self {
            trust,
            app: format!("rollcall of {data_center}").into(),
            lines: BTreeMap::new(),
            inbox: Rc::new(Inbox {
                ringer,
                told: RefCell::default(),
                told_bytes: Cell::default(),
                has_news: Cell::default(),
                waiting: RefCell::default(),
            }),
        }
    }

    /// Sets the remote data centers and their servers.
    pub(crate) fn be(&mut self, centers: Vec<Center>) {
        for line in self.lines.values() {
            line.servers.take();
        }
        for Center { name, servers } in centers {
            self.line(&name).servers.replace(servers);
        }
        self.lines.values().for_each(|line| self.tend(line));
        // A removed data center keeps its subscriptions, which resume if it is added again.
        let is_known = |line: &Rc<Line>| !line.servers.borrow().is_empty() || line.follows() > 0;
        self.lines.retain(|_, line| is_known(line));
        self.inbox.has_news.set(true);
    }

    /// Subscribes to a service in a data center, whose servers may be configured later.
    pub(crate) fn follow(&mut self, center: &Name, service: DataInfoId) {
        let line = Rc::clone(self.line(center));
        let subscriber = subscriber(service);
        line.change(|client, now| client.register(now.monotonic, subscriber, Boxes::default()));
        self.tend(&line);
    }

    /// Unsubscribes from a service in a data center.
    pub(crate) fn unfollow(&mut self, center: &Name, service: &DataInfoId) {
        let line = Rc::clone(self.line(center));
        let subscriber = subscriber(service.clone());
        line.change(|client, now| client.unregister(now.monotonic, &subscriber));
        self.tend(&line);
    }

    fn line(&mut self, center: &Name) -> &Rc<Line> {
        let line = self.lines.entry(Name::clone(center));
        line.or_insert_with(|| {
            let (center, app) = (Name::clone(center), Name::clone(&self.app));
            Rc::new(Line::new(center, app, self.trust.clone()))
        })
    }

    /// Connects to a data center that is needed. Otherwise wakes its task, which disconnects if it
    /// is not needed.
    fn tend(&self, line: &Rc<Line>) {
        match line.state.get() {
            State::Unused if line.is_wanted() => {
                line.state.set(State::Dialled);
                rt::spawn(Rc::clone(line).keep(Rc::clone(&self.inbox)));
            }
            _ => line.wake(),
        }
    }

    /// Whether nothing is queued for the worker.
    pub(crate) fn is_quiet(&self) -> bool {
        self.inbox.told.borrow().is_empty() && !self.inbox.has_news.get()
    }

    /// Takes the received lists.
    pub(crate) fn take(&self) -> Vec<Told> {
        self.inbox
            .waiting
            .borrow_mut()
            .drain(..)
            .for_each(Waker::wake);
        self.inbox.told_bytes.take();
        self.inbox.told.take()
    }

    /// Whether the set of unreachable data centers may have changed since the last call.
    pub(crate) fn take_news(&self) -> bool {
        self.inbox.has_news.take()
    }

    /// A message that names the unreachable data centers, if there are any.
    pub(crate) fn trouble(&self) -> Option<String> {
        let lost: Vec<_> = self.lost().map(|line| &*line.center).collect();
        let say = |lost: String| {
            format!("data center {lost} is unreachable; serving its last known publishers")
        };
        (!lost.is_empty()).then(|| say(lost.join(", ")))
    }

    /// The number of unreachable data centers.
    pub(crate) fn lost_count(&self) -> usize {
        self.lost().count()
    }

    /// The number of subscriptions in all data centers.
    pub(crate) fn follows(&self) -> usize {
        self.lines.values().map(|line| line.follows()).sum()
    }

    fn lost(&self) -> impl Iterator<Item = &Rc<Line>> {
        self.lines.values().filter(|line| line.is_lost.get())
    }
}

impl Inbox {
    fn put(&self, told: Told) {
        // Bounded by `wait_for_room`, which each connection awaits before it reads more.
        self.told_bytes.set(self.told_bytes.get() + told.weight());
        self.told.borrow_mut().push(told);
        self.ringer.ring_if_asleep();
    }

    fn tell_news(&self) {
        self.has_news.set(true);
        self.ringer.ring_if_asleep();
    }

    /// Waits until the queue is below its limits.
    async fn has_room(&self) {
        poll_fn(|context| {
            if self.told.borrow().len() < limits::CENTER_LISTS_WAITING_MAX
                && self.told_bytes.get() < limits::CENTER_BYTES_WAITING_MAX
            {
                return Poll::Ready(());
            }
            let mut waiting = self.waiting.borrow_mut();
            // Bounded by the data centers: each waits at most once.
            if !waiting.iter().any(|it| it.will_wake(context.waker())) {
                waiting.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }
}

impl Line {
    fn new(center: Name, app: Name, trust: Option<Trust>) -> Self {
        let who = Identity {
            id: random(),
            app,
            zone: DEFAULT_ZONE.into(),
            key: None,
        };
        Self {
            center,
            trust,
            servers: RefCell::default(),
            discovered: RefCell::default(),
            client: RefCell::new(Client::new(who, limits::CENTER_SILENCE_MAX)),
            unsaid: RefCell::default(),
            speaker: RefCell::default(),
            state: Cell::new(State::Unused),
            is_heard: Cell::default(),
            is_lost: Cell::default(),
            refusals: Seldom::new(1, Duration::from_secs(60)),
        }
    }

    fn follows(&self) -> usize {
        self.client.borrow().wants()
    }

    fn is_wanted(&self) -> bool {
        self.follows() > 0 && !self.servers.borrow().is_empty()
    }

    fn wake(&self) {
        if let Some(speaker) = self.speaker.take() {
            speaker.wake();
        }
    }

    /// Changes the subscriptions. Without a connection, they are sent when one opens.
    fn change<T>(&self, change: impl FnOnce(&mut Client, Now) -> T) {
        change(&mut self.client.borrow_mut(), Clock::now());
        self.wake();
    }

    /// Maintains a connection for as long as the data center is needed.
    async fn keep(self: Rc<Self>, inbox: Rc<Inbox>) {
        let mut backoff = Backoff::default();
        // A random start spreads cores and nodes over the servers.
        let mut tries = random() as usize;
        while let Some(named) = self.named(tries) {
            tries = tries.wrapping_add(1);
            let server = if is_discovery(&named) {
                self.discover(&named, tries).await
            } else {
                Some(named.clone())
            };
            let is_sealed = speaks_tls(&named);
            let why = match &server {
                Some(server) => self.visit(server, is_sealed, &mut backoff, &inbox).await,
                None => "the node did not return a list of session servers".to_owned(),
            };
            if self.is_wanted() {
                self.be_without(server.as_ref().unwrap_or(&named), &why, &inbox);
                rt::sleep(backoff.pause(random())).await;
            }
        }
        self.state.set(State::Unused);
        self.is_lost.set(false);
        inbox.tell_news();
    }

    /// The next configured address, or `None` if the data center is not needed.
    fn named(&self, tries: usize) -> Option<Box<str>> {
        let servers = self.servers.borrow();
        let server = servers.get(tries % servers.len().max(1));
        server.filter(|_| self.follows() > 0).cloned()
    }

    /// Picks a session server from the list that `node` returns. If it does not respond, the
    /// previous list is used.
    async fn discover(&self, node: &str, tries: usize) -> Option<Box<str>> {
        let node = Door::open_to_all(node.to_owned(), self.trust.clone());
        let asked = rt::on_thread(move || node.ask("GET", SERVERS, ""));
        if let Some(Ok(answer)) = asked.await {
            let servers = answer
                .split(';')
                .filter(|it| it.parse::<Advertise>().is_ok());
            let servers: Vec<_> = servers.map(Box::from).collect();
            if !servers.is_empty() {
                self.discovered.replace(servers);
            }
        }
        let servers = self.discovered.borrow();
        servers.get(tries % servers.len().max(1)).cloned()
    }

    /// Connects to a server and serves the connection. Returns the reason why it failed or ended.
    async fn visit(
        &self,
        server: &str,
        is_sealed: bool,
        backoff: &mut Backoff,
        inbox: &Inbox,
    ) -> String {
        let wire = match Dialled::to(server, limits::LINK_CONNECT_MAX).await {
            Ok(wire) => wire,
            Err(error) => return error.to_string(),
        };
        if is_sealed && let Err(why) = self.seal(&wire, server).await {
            return why;
        }
        let since = Clock::monotonic();
        self.state.set(State::Up);
        let why = self.converse(&wire, inbox).await;
        self.state.set(State::Dialled);
        if Clock::monotonic().since(since) >= limits::LINK_SOUND_AFTER {
            backoff.reset();
        }
        why
    }

    async fn seal(&self, wire: &Dialled, server: &str) -> Result<(), String> {
        let lacking = "TLS needs a certificate authority: set [tls] authority to the CA file of the remote data center";
        let trust = self.trust.as_ref().ok_or(lacking)?;
        let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let sealed = rt::within(limits::LINK_HANDSHAKE_MAX, wire.seal(trust, host)).await;
        let sealed = sealed.ok_or("TLS handshake timed out")?;
        sealed.map_err(|error| error.to_string())
    }

    /// Handles a closed connection or a failed attempt. Losing a server that had responded is not
    /// an outage yet: the next attempt decides.
    fn be_without(&self, server: &str, why: &str, inbox: &Inbox) {
        let center = &*self.center;
        if self.is_heard.take() {
            tracing::info!(
                target: "rollcall::centers",
                center,
                server,
                why,
                "connection to a remote data center closed; reconnecting"
            );
        } else if !self.is_lost.replace(true) {
            tracing::warn!(
                target: "rollcall::centers",
                center,
                server,
                why,
                "remote data center unreachable; serving its last known publishers"
            );
            inbox.tell_news();
        }
    }

    /// Records that the server has sent something.
    fn be_heard(&self, inbox: &Inbox) {
        self.is_heard.set(true);
        if self.is_lost.take() {
            tracing::info!(target: "rollcall::centers", center = &*self.center, "remote data center reachable again");
            inbox.tell_news();
        }
    }

    /// Reads and writes until the connection ends, and returns the reason.
    async fn converse(&self, wire: &Dialled, inbox: &Inbox) -> String {
        self.unsaid.take();
        self.client.borrow_mut().connected(Clock::monotonic());
        let (mut speak, mut hear) = (pin!(self.speak(wire)), pin!(self.hear(wire, inbox)));
        poll_fn(|context| match speak.as_mut().poll(context) {
            Poll::Ready(why) => Poll::Ready(why),
            Poll::Pending => hear.as_mut().poll(context).map(|Err(why)| why),
        })
        .await
    }

    async fn speak(&self, wire: &Dialled) -> String {
        loop {
            let unsaid = poll_fn(|context| {
                let mut unsaid = self.unsaid.take();
                if unsaid.is_empty() {
                    // The read loop detects a silent server.
                    let _ = self.client.borrow_mut().go_on(Clock::now(), &mut unsaid);
                }
                if !unsaid.is_empty() || !self.is_wanted() {
                    return Poll::Ready(unsaid);
                }
                self.speaker.replace(Some(context.waker().clone()));
                Poll::Pending
            });
            match wire.say(&unsaid.await).await {
                Ok(()) if !self.is_wanted() => {
                    return "no subscriber needs this data center".to_owned();
                }
                Ok(()) => {}
                Err(error) => return error.to_string(),
            }
        }
    }

    async fn hear(&self, wire: &Dialled, inbox: &Inbox) -> Result<Infallible, String> {
        let mut buffer = Vec::new();
        loop {
            let heard = wire.hear(&mut buffer);
            match rt::within(limits::CENTER_SILENCE_MAX, heard).await {
                Some(Ok(1..)) => {
                    self.take(&mut buffer, inbox)?;
                    self.be_heard(inbox);
                }
                Some(Ok(0)) => return Err("the server closed the connection".to_owned()),
                Some(Err(error)) => return Err(error.to_string()),
                None => self.ask_for_life()?,
            }
            inbox.has_room().await;
        }
    }

    /// Sends a heartbeat after a long silence. Fails if too many went unanswered.
    fn ask_for_life(&self) -> Result<(), String> {
        let (mut client, mut unsaid) = (self.client.borrow_mut(), self.unsaid.borrow_mut());
        let lives = client.go_on(Clock::now(), &mut unsaid);
        self.wake();
        lives.map_err(|silent| silent.to_string())
    }

    /// Handles the complete frames in `buffer`.
    fn take(&self, buffer: &mut Vec<u8>, inbox: &Inbox) -> Result<(), String> {
        let mut taken = 0;
        while let Decoded::Frame { frame, len } =
            bolt::decode_within(&buffer[taken..], PUSH_BYTES_MAX).map_err(|it| it.to_string())?
        {
            let (mut client, mut unsaid) = (self.client.borrow_mut(), self.unsaid.borrow_mut());
            let heard = client.hear(Clock::monotonic(), &frame, &mut unsaid);
            match heard.map_err(|it| it.to_string())? {
                None | Some(Heard::Taken(_) | Heard::Value { .. }) => {}
                Some(Heard::Refused { why, .. }) => {
                    if let Some(suppressed) = self.refusals.pass() {
                        let center = &*self.center;
                        tracing::warn!(
                            target: "rollcall::centers",
                            center,
                            why,
                            unsaid = suppressed,
                            "remote data center refused a subscription"
                        );
                    }
                }
                Some(Heard::List {
                    data_info_id,
                    version,
                    zones,
                    ..
                }) => inbox.put(Told {
                    center: Name::clone(&self.center),
                    data_info_id,
                    version,
                    zones,
                }),
            }
            taken += len;
        }
        if taken > 0 {
            self.wake();
        }
        buffer.drain(..taken);
        if buffer.is_empty() && buffer.capacity() > BUFFER_KEPT_BYTES {
            *buffer = Vec::new();
        }
        Ok(())
    }
}
