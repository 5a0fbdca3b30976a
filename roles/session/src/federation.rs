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

use rollcall_base::admin_client::AdminClient;
use rollcall_base::config::Advertise;
use rollcall_client_core::{
    ClientIdentity, ClientMachine, PUSH_BYTES_MAX, RegistrationKey, ServerEvent,
};
use rollcall_core::limits;
use rollcall_core::session::CenterList;
use rollcall_io::clock::Clock;
use rollcall_io::executor::{WakeHandle, rt};
use rollcall_io::host::random;
use rollcall_io::log_limit::LogLimiter;
use rollcall_io::sockets::tcp_client::OutboundConnection;
use rollcall_io::tls::TlsClientFiles;
use rollcall_meta_core::centers::{Center, is_discovery, uses_tls};
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{DEFAULT_ZONE, DataInfoId, Name, Scope};
use rollcall_protocol::sofa::Boxes;
use rollcall_protocol::support::backoff::Backoff;

/// The largest receive buffer that is retained between lists.
const BUFFER_RETAINED_BYTES: usize = 256 << 10;
/// The path at which a node lists the session servers, as `host:port;host:port`.
const SERVERS_PATH: &str = "/api/servers/query";

/// The connections of one core to all remote data centers.
pub struct Federation {
    /// The application name that this node reports to remote servers.
    app: Name,
    /// The certificate authority and client certificate for servers that use TLS.
    trust: Option<TlsClientFiles>,
    connections: BTreeMap<Name, Rc<CenterConnection>>,
    inbox: Rc<FederationInbox>,
}

/// The lists received from all data centers, until the worker takes them.
struct FederationInbox {
    wake_handle: WakeHandle,
    lists: RefCell<Vec<CenterList>>,
    /// The total size of the queued lists.
    list_bytes: Cell<usize>,
    /// A data center became unreachable or reachable.
    has_status_change: Cell<bool>,
    /// The connections that wait for the worker to empty the queue.
    waiting: RefCell<Vec<Waker>>,
}

/// The connection to one data center, across reconnects.
struct CenterConnection {
    center: Name,
    trust: Option<TlsClientFiles>,
    servers: RefCell<Vec<Box<str>>>,
    /// The session servers from the last successful discovery.
    discovered: RefCell<Vec<Box<str>>>,
    client: RefCell<ClientMachine>,
    /// The bytes that have yet to be sent.
    outgoing: RefCell<Vec<u8>>,
    write_waker: RefCell<Option<Waker>>,
    state: Cell<CenterState>,
    /// The server of the current connection has sent something.
    has_responded: Cell<bool>,
    /// The last connection attempt got no response from any server.
    is_unreachable: Cell<bool>,
    /// Limits the log lines about refused subscriptions.
    refusal_log: LogLimiter,
}

/// A subscription to a remote service. Its scope excludes what the remote side receives from
/// further data centers.
fn subscriber(service: DataInfoId) -> RegistrationKey {
    RegistrationKey::Subscriber(service, Scope::DataCenter)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CenterState {
    /// No connection is needed: there is no subscription, or the data center is not configured.
    Unused,
    /// A connection is being opened, or will be after a backoff.
    Connecting,
    /// The connection is open.
    Connected,
}

impl Federation {
    /// Starts without data centers. Received lists wake the worker.
    pub fn new(wake_handle: WakeHandle, data_center: &str, trust: Option<TlsClientFiles>) -> Self {
        Self {
            trust,
            app: format!("rollcall of {data_center}").into(),
            connections: BTreeMap::new(),
            inbox: Rc::new(FederationInbox {
                wake_handle,
                lists: RefCell::default(),
                list_bytes: Cell::default(),
                has_status_change: Cell::default(),
                waiting: RefCell::default(),
            }),
        }
    }

    /// Sets the remote data centers and their servers.
    pub fn set_centers(&mut self, centers: Vec<Center>) {
        for connection in self.connections.values() {
            connection.servers.take();
        }
        for Center { name, servers } in centers {
            self.connection(&name).servers.replace(servers);
        }
        self.connections.values().for_each(|connection| self.reconcile(connection));
        // A removed data center keeps its subscriptions, which resume if it is added again.
        let is_known = |connection: &Rc<CenterConnection>| {
            !connection.servers.borrow().is_empty() || connection.subscription_count() > 0
        };
        self.connections.retain(|_, connection| is_known(connection));
        self.inbox.has_status_change.set(true);
    }

    /// Subscribes to a service in a data center, whose servers may be configured later.
    pub fn subscribe(&mut self, center: &Name, service: DataInfoId) {
        let connection = Rc::clone(self.connection(center));
        let subscriber = subscriber(service);
        connection
            .change(|client, now| client.register(now.monotonic, subscriber, Boxes::default()));
        self.reconcile(&connection);
    }

    /// Unsubscribes from a service in a data center.
    pub fn unsubscribe(&mut self, center: &Name, service: &DataInfoId) {
        let connection = Rc::clone(self.connection(center));
        let subscriber = subscriber(service.clone());
        connection.change(|client, now| client.unregister(now.monotonic, &subscriber));
        self.reconcile(&connection);
    }

    fn connection(&mut self, center: &Name) -> &Rc<CenterConnection> {
        let connection = self.connections.entry(Name::clone(center));
        connection.or_insert_with(|| {
            let (center, app) = (Name::clone(center), Name::clone(&self.app));
            Rc::new(CenterConnection::new(center, app, self.trust.clone()))
        })
    }

    /// Connects to a data center that is needed. Otherwise wakes its task, which disconnects if it
    /// is not needed.
    fn reconcile(&self, connection: &Rc<CenterConnection>) {
        match connection.state.get() {
            CenterState::Unused if connection.is_needed() => {
                connection.state.set(CenterState::Connecting);
                rt::spawn(Rc::clone(connection).run(Rc::clone(&self.inbox)));
            }
            _ => connection.wake(),
        }
    }

    /// Whether nothing is queued for the worker.
    pub fn is_idle(&self) -> bool {
        self.inbox.lists.borrow().is_empty() && !self.inbox.has_status_change.get()
    }

    /// Takes the received lists.
    pub fn take_lists(&self) -> Vec<CenterList> {
        self.inbox.waiting.borrow_mut().drain(..).for_each(Waker::wake);
        self.inbox.list_bytes.take();
        self.inbox.lists.take()
    }

    /// Whether the set of unreachable data centers may have changed since the last call.
    pub fn take_status_change(&self) -> bool {
        self.inbox.has_status_change.take()
    }

    /// A message that names the unreachable data centers, if there are any.
    pub fn degraded_reason(&self) -> Option<String> {
        let unreachable: Vec<_> =
            self.unreachable().map(|connection| &*connection.center).collect();
        let describe = |unreachable: String| {
            format!("data center {unreachable} is unreachable; serving its last known publishers")
        };
        (!unreachable.is_empty()).then(|| describe(unreachable.join(", ")))
    }

    /// The number of unreachable data centers.
    pub fn unreachable_count(&self) -> usize {
        self.unreachable().count()
    }

    /// The number of subscriptions in all data centers.
    pub fn subscription_count(&self) -> usize {
        self.connections.values().map(|connection| connection.subscription_count()).sum()
    }

    fn unreachable(&self) -> impl Iterator<Item = &Rc<CenterConnection>> {
        self.connections.values().filter(|connection| connection.is_unreachable.get())
    }
}

impl FederationInbox {
    fn put(&self, list: CenterList) {
        // Bounded by `wait_for_room`, which each connection awaits before it reads more.
        self.list_bytes.set(self.list_bytes.get() + list.memory_bytes());
        self.lists.borrow_mut().push(list);
        self.wake_handle.wake_if_asleep();
    }

    fn notify_status_change(&self) {
        self.has_status_change.set(true);
        self.wake_handle.wake_if_asleep();
    }

    /// Waits until the queue is below its limits.
    async fn wait_for_room(&self) {
        poll_fn(|context| {
            if self.lists.borrow().len() < limits::CENTER_QUEUE_LISTS_MAX
                && self.list_bytes.get() < limits::CENTER_QUEUE_BYTES_MAX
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

impl CenterConnection {
    fn new(center: Name, app: Name, trust: Option<TlsClientFiles>) -> Self {
        let identity = ClientIdentity { id: random(), app, zone: DEFAULT_ZONE.into(), key: None };
        Self {
            center,
            trust,
            servers: RefCell::default(),
            discovered: RefCell::default(),
            client: RefCell::new(ClientMachine::new(identity, limits::CENTER_HEARTBEAT_INTERVAL)),
            outgoing: RefCell::default(),
            write_waker: RefCell::default(),
            state: Cell::new(CenterState::Unused),
            has_responded: Cell::default(),
            is_unreachable: Cell::default(),
            refusal_log: LogLimiter::new(1, Duration::from_secs(60)),
        }
    }

    fn subscription_count(&self) -> usize {
        self.client.borrow().registration_count()
    }

    fn is_needed(&self) -> bool {
        self.subscription_count() > 0 && !self.servers.borrow().is_empty()
    }

    fn wake(&self) {
        if let Some(waker) = self.write_waker.take() {
            waker.wake();
        }
    }

    /// Changes the subscriptions. Without a connection, they are sent when one opens.
    fn change<T>(&self, change: impl FnOnce(&mut ClientMachine, Now) -> T) {
        change(&mut self.client.borrow_mut(), Clock::now());
        self.wake();
    }

    /// Maintains a connection for as long as the data center is needed.
    async fn run(self: Rc<Self>, inbox: Rc<FederationInbox>) {
        let mut backoff = Backoff::default();
        // A random start spreads cores and nodes over the servers.
        let mut tries = random() as usize;
        while let Some(configured) = self.configured_server(tries) {
            tries = tries.wrapping_add(1);
            let server = if is_discovery(&configured) {
                self.discover(&configured, tries).await
            } else {
                Some(configured.clone())
            };
            let is_sealed = uses_tls(&configured);
            let reason = match &server {
                Some(server) => {
                    self.connect_and_serve(server, is_sealed, &mut backoff, &inbox).await
                }
                None => "the node did not return a list of session servers".to_owned(),
            };
            if self.is_needed() {
                self.on_disconnected(server.as_ref().unwrap_or(&configured), &reason, &inbox);
                rt::sleep(backoff.next_delay(random())).await;
            }
        }
        self.state.set(CenterState::Unused);
        self.is_unreachable.set(false);
        inbox.notify_status_change();
    }

    /// The next configured address, or `None` if the data center is not needed.
    fn configured_server(&self, tries: usize) -> Option<Box<str>> {
        let servers = self.servers.borrow();
        let server = servers.get(tries % servers.len().max(1));
        server.filter(|_| self.subscription_count() > 0).cloned()
    }

    /// Picks a session server from the list that `node` returns. If it does not respond, the
    /// previous list is used.
    async fn discover(&self, node: &str, tries: usize) -> Option<Box<str>> {
        let node = AdminClient::anonymous(node.to_owned(), self.trust.clone());
        let request = rt::on_thread(move || node.request("GET", SERVERS_PATH, ""));
        if let Some(Ok(response)) = request.await {
            let servers = response.split(';').filter(|it| it.parse::<Advertise>().is_ok());
            let servers: Vec<_> = servers.map(Box::from).collect();
            if !servers.is_empty() {
                self.discovered.replace(servers);
            }
        }
        let servers = self.discovered.borrow();
        servers.get(tries % servers.len().max(1)).cloned()
    }

    /// Connects to a server and serves the connection. Returns the reason why it failed or ended.
    async fn connect_and_serve(
        &self,
        server: &str,
        uses_tls: bool,
        backoff: &mut Backoff,
        inbox: &FederationInbox,
    ) -> String {
        let stream = match OutboundConnection::connect(server, limits::LINK_CONNECT_TIMEOUT).await {
            Ok(stream) => stream,
            Err(error) => return error.to_string(),
        };
        if uses_tls && let Err(reason) = self.start_tls(&stream, server).await {
            return reason;
        }
        let since = Clock::monotonic();
        self.state.set(CenterState::Connected);
        let reason = self.serve(&stream, inbox).await;
        self.state.set(CenterState::Connecting);
        if Clock::monotonic().since(since) >= limits::LINK_HEALTHY_AFTER {
            backoff.reset();
        }
        reason
    }

    async fn start_tls(&self, stream: &OutboundConnection, server: &str) -> Result<(), String> {
        let missing_authority = "TLS needs a certificate authority: set [tls] authority to the CA file of the remote data center";
        let trust = self.trust.as_ref().ok_or(missing_authority)?;
        let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let handshake =
            rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, stream.start_tls(trust, host)).await;
        let handshake = handshake.ok_or("TLS handshake timed out")?;
        handshake.map_err(|error| error.to_string())
    }

    /// Handles a closed connection or a failed attempt. Losing a server that had responded is not
    /// an outage yet: the next attempt decides.
    fn on_disconnected(&self, server: &str, reason: &str, inbox: &FederationInbox) {
        let center = &*self.center;
        if self.has_responded.take() {
            tracing::info!(
                target: "rollcall::centers",
                center,
                server,
                why = reason,
                "connection to a remote data center closed; reconnecting"
            );
        } else if !self.is_unreachable.replace(true) {
            tracing::warn!(
                target: "rollcall::centers",
                center,
                server,
                why = reason,
                "remote data center unreachable; serving its last known publishers"
            );
            inbox.notify_status_change();
        }
    }

    /// Records that the server has sent something.
    fn on_received(&self, inbox: &FederationInbox) {
        self.has_responded.set(true);
        if self.is_unreachable.take() {
            tracing::info!(target: "rollcall::centers", center = &*self.center, "remote data center reachable again");
            inbox.notify_status_change();
        }
    }

    /// Reads and writes until the connection ends, and returns the reason.
    async fn serve(&self, stream: &OutboundConnection, inbox: &FederationInbox) -> String {
        self.outgoing.take();
        self.client.borrow_mut().on_connected(Clock::monotonic());
        let (mut writing, mut reading) =
            (pin!(self.write_loop(stream)), pin!(self.read_loop(stream, inbox)));
        poll_fn(|context| match writing.as_mut().poll(context) {
            Poll::Ready(reason) => Poll::Ready(reason),
            Poll::Pending => reading.as_mut().poll(context).map(|Err(reason)| reason),
        })
        .await
    }

    async fn write_loop(&self, stream: &OutboundConnection) -> String {
        loop {
            let outgoing = poll_fn(|context| {
                let mut outgoing = self.outgoing.take();
                if outgoing.is_empty() {
                    // The read loop detects a silent server.
                    let _ = self.client.borrow_mut().poll_transmit(Clock::now(), &mut outgoing);
                }
                if !outgoing.is_empty() || !self.is_needed() {
                    return Poll::Ready(outgoing);
                }
                self.write_waker.replace(Some(context.waker().clone()));
                Poll::Pending
            });
            match stream.write_all(&outgoing.await).await {
                Ok(()) if !self.is_needed() => {
                    return "no subscriber needs this data center".to_owned();
                }
                Ok(()) => {}
                Err(error) => return error.to_string(),
            }
        }
    }

    async fn read_loop(
        &self,
        stream: &OutboundConnection,
        inbox: &FederationInbox,
    ) -> Result<Infallible, String> {
        let mut buffer = Vec::new();
        loop {
            let received = stream.read(&mut buffer);
            match rt::timeout(limits::CENTER_HEARTBEAT_INTERVAL, received).await {
                Some(Ok(1..)) => {
                    self.handle_frames(&mut buffer, inbox)?;
                    self.on_received(inbox);
                }
                Some(Ok(0)) => return Err("the server closed the connection".to_owned()),
                Some(Err(error)) => return Err(error.to_string()),
                None => self.on_idle_timeout()?,
            }
            inbox.wait_for_room().await;
        }
    }

    /// Sends a heartbeat after a long silence. Fails if too many went unanswered.
    fn on_idle_timeout(&self) -> Result<(), String> {
        let (mut client, mut outgoing) = (self.client.borrow_mut(), self.outgoing.borrow_mut());
        let result = client.poll_transmit(Clock::now(), &mut outgoing);
        self.wake();
        result.map_err(|error| error.to_string())
    }

    /// Handles the complete frames in `buffer`.
    fn handle_frames(&self, buffer: &mut Vec<u8>, inbox: &FederationInbox) -> Result<(), String> {
        let mut consumed = 0;
        while let Decoded::Frame { frame, len } =
            bolt::decode_within(&buffer[consumed..], PUSH_BYTES_MAX).map_err(|it| it.to_string())?
        {
            let (mut client, mut outgoing) = (self.client.borrow_mut(), self.outgoing.borrow_mut());
            let received = client.on_frame(Clock::monotonic(), &frame, &mut outgoing);
            match received.map_err(|it| it.to_string())? {
                None | Some(ServerEvent::Accepted(_) | ServerEvent::Value { .. }) => {}
                Some(ServerEvent::Refused { reason, .. }) => {
                    if let Some(suppressed) = self.refusal_log.allow() {
                        let center = &*self.center;
                        tracing::warn!(
                            target: "rollcall::centers",
                            center,
                            why = reason,
                            unsaid = suppressed,
                            "remote data center refused a subscription"
                        );
                    }
                }
                Some(ServerEvent::List { data_info_id, version, zones, .. }) => {
                    inbox.put(CenterList {
                        center: Name::clone(&self.center),
                        data_info_id,
                        version,
                        zones,
                    })
                }
            }
            consumed += len;
        }
        if consumed > 0 {
            self.wake();
        }
        buffer.drain(..consumed);
        if buffer.is_empty() && buffer.capacity() > BUFFER_RETAINED_BYTES {
            *buffer = Vec::new();
        }
        Ok(())
    }
}
