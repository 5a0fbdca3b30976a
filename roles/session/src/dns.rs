//! The DNS front end. It connects the [`DnsServer`] of a core to its sockets and to the gateway.
//!
//! DNS has no credentials, so every client is an anonymous caller.
//!
//! The clients share their subscriptions. Those for which stopped pushes are resumed need other lists, so a
//! second front end without sockets of its own serves them.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_base::config::Config;
use rollcall_cluster::stats::Stats;
use rollcall_core::access::{Caller, Grant, Protocol};
use rollcall_core::dns::{self, DnsAccess, DnsClient, DnsControls, DnsServer, SubscriptionChange};
use rollcall_core::virtual_connections::ClientKind;
use rollcall_io::clock::CoreClock;
use rollcall_io::executor::{WakeHandle, rt};
use rollcall_io::sockets::udp_server::{
    RequestSource, TcpEndpoints, TcpFallback, TcpRequestHandler, UdpServer, UdpServerSockets,
};
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::machine::{Instant, earliest};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::tables::Seed;

use crate::gateway::{Endpoints, ListSink, ListUpdate, ListWatcher};
use crate::shared::SharedParts;

/// After a search the task pauses this many times as long, so made-up names use about a tenth of
/// the time.
const PAUSE_FACTOR: u32 = 9;
/// The pause after a search that not every node answered.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause. A search that waited for a stalled node must not block the next ones.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The address under which DNS clients subscribe. No emergency control for a client selects it.
const SHARED_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The configuration of the DNS front end.
#[derive(Clone, Debug)]
pub struct DnsOptions(dns::DnsOptions);

impl DnsOptions {
    /// The options that `config` describes.
    pub fn from_config(config: &Config) -> Self {
        Self(dns::DnsOptions {
            domain: config.dns.domain.0.clone(),
            ttl_s: config.dns.ttl_s,
            zones: config.dns.zones.0.clone(),
            own_zone_only: config.dns.own_zone_only,
            answers_per_second: config.dns.answers_per_address_max,
        })
    }
}

/// Where to send the response to a question that had to wait.
enum ReplyTo {
    Datagram(Box<RequestSource>),
    Stream(oneshot::Sender<Vec<u8>>),
}

/// The DNS front end of one core.
pub struct Dns {
    this: Weak<Self>,
    shared: SharedParts,
    /// Stands for all DNS clients. Its address is that of the listener.
    caller: Caller,
    server: RefCell<DnsServer<ReplyTo>>,
    /// `None` once the front end has stopped.
    udp: Rc<RefCell<Option<UdpServer>>>,
    tcp: RefCell<Option<TcpFallback>>,
    /// The front end of the resumed clients. `None` in that one.
    resumed: Option<Rc<Self>>,
    /// The client address of the subscriptions.
    address: Cell<IpAddr>,
    /// Holds the subscriptions. Created for the first one.
    watcher: RefCell<Option<ListWatcher>>,
    /// The version of the access keys that the server knows of.
    keys_version: Cell<u64>,
    /// The search task is running.
    is_searching: Cell<bool>,
    traffic: Cell<ClientTraffic>,
}

impl Dns {
    /// Starts serving on these sockets. Returns `None` if there are none.
    pub fn start(
        shared: &SharedParts,
        sockets: UdpServerSockets,
        seed: Seed,
        options: DnsOptions,
        wake_handle: &WakeHandle,
    ) -> std::io::Result<Option<Rc<Self>>> {
        let UdpServerSockets { datagrams, streams } = sockets;
        let Some(socket) = datagrams.first() else {
            return Ok(None);
        };
        let caller = Caller::anonymous(socket.local_addr()?, Protocol::Dns);
        let udp = Rc::new(RefCell::new(Some(UdpServer::new(datagrams, wake_handle)?)));
        let create = |resumed| {
            Rc::new_cyclic(|this| Self {
                this: Weak::clone(this),
                shared: shared.clone(),
                caller: caller.clone(),
                server: RefCell::new(DnsServer::new(seed, options.0.clone())),
                udp: Rc::clone(&udp),
                tcp: RefCell::default(),
                resumed,
                address: Cell::new(SHARED_ADDRESS),
                watcher: RefCell::default(),
                keys_version: Cell::new(shared.auth.keys_version()),
                is_searching: Cell::default(),
                traffic: Cell::default(),
            })
        };
        let dns = create(Some(create(None)));
        let admission = Arc::clone(&shared.admission);
        dns.tcp.replace(Some(TcpFallback::start(streams, admission, &dns)?));
        Ok(Some(dns))
    }

    /// Answers a bounded batch of UDP questions, so that registrations and pushes also get their
    /// turn. Returns false if there were none.
    pub fn serve(&self, now: Instant) -> bool {
        let access = |service: &DataInfoId| self.authorize(service).map(drop);
        let answer = |source: &RequestSource, bytes: &[u8], out: &mut Vec<u8>| {
            let Some(peer) = source.peer() else { return };
            let client = DnsClient {
                peer,
                server: source.destination().unwrap_or(self.caller.peer.ip()),
                is_tcp: false,
            };
            let reply_to = || ReplyTo::Datagram(Box::new(source.clone()));
            let mut server = self.for_client(peer).server.borrow_mut();
            server.on_query(now, &access, (client, bytes), reply_to, out);
            self.count_traffic(bytes, out);
        };
        let count = self.udp.borrow_mut().as_mut().map_or(0, |udp| udp.serve(answer));
        if count > 0 {
            self.front_ends().for_each(Self::perform_output);
        }
        count > 0
    }

    /// Follows the emergency controls.
    pub fn on_settings(&self, meta: &MetaState) {
        let controls = DnsControls::from_settings(meta);
        let address = controls.resumed_address().unwrap_or(SHARED_ADDRESS);
        self.server.borrow_mut().controls = controls;
        if let Some(resumed) = &self.resumed
            && resumed.address.replace(address) != address
            && let Some(watcher) = &*resumed.watcher.borrow()
        {
            watcher.close();
        }
    }

    fn front_ends(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(self.resumed.as_deref())
    }

    /// The front end whose lists a client gets.
    fn for_client(&self, peer: SocketAddr) -> &Self {
        let is_resumed = self.server.borrow().controls.is_resumed(peer.ip());
        self.resumed.as_deref().filter(|_| is_resumed).unwrap_or(self)
    }

    /// Follows a change of the access keys, and runs the server's timeout if it is due.
    pub fn sweep(&self, now: Instant) {
        let version = self.shared.auth.keys_version();
        if self.keys_version.replace(version) != version {
            self.front_ends().for_each(|it| it.server.borrow_mut().on_access_changed());
        }
        if self.next_timeout().is_some_and(|at| at <= now) {
            self.front_ends().for_each(|it| it.with_server(|server, _| server.on_timeout(now)));
        }
    }

    /// When the server next has work that no request triggers.
    pub fn next_timeout(&self) -> Option<Instant> {
        let resumed = self.resumed.as_ref().and_then(|it| it.next_timeout());
        earliest([self.server.borrow().next_timeout(), resumed])
    }

    /// Returns whether the core may sleep. If it may, the next question wakes it.
    pub fn prepare_sleep(&self) -> bool {
        let mut udp = self.udp.borrow_mut();
        self.keys_version.get() == self.shared.auth.keys_version()
            && udp.as_mut().is_none_or(UdpServer::prepare_sleep)
    }

    /// Closes the sockets, so that resolvers fail over to another node at once.
    pub fn stop(&self) {
        self.udp.take();
        self.tcp.take();
        self.front_ends().for_each(|it| drop(it.watcher.take()));
    }

    /// The size of all queries and responses of this core.
    pub fn traffic(&self) -> ClientTraffic {
        self.front_ends().fold(ClientTraffic::default(), |sum, it| sum + it.traffic.get())
    }

    fn count_traffic(&self, query: &[u8], response: &[u8]) {
        let added = ClientTraffic::received(query.len()) + ClientTraffic::sent(response.len());
        self.traffic.update(|it| it + added);
    }

    /// Adds the DNS counters to `stats`.
    pub fn add_stats(&self, stats: &mut Stats) {
        let server = self.server.borrow();
        let counts = server.counts();
        stats.dns_answered += counts.answered;
        stats.dns_truncated += counts.truncated;
        stats.dns_malformed += counts.malformed;
        stats.dns_unanswered += counts.unanswered;
        stats.requests_query += counts.answered + counts.truncated + counts.unanswered;
        stats.requests_other += counts.malformed;
        stats.dns_names += server.cached_names() as u64;
        if let Some(resumed) = &self.resumed {
            resumed.add_stats(stats);
        }
    }

    fn authorize(&self, service: &DataInfoId) -> Result<Grant, Refusal> {
        self.shared.auth.authorize(&self.caller, Permission::Subscribe, service)
    }

    /// Calls the server, and performs its output.
    fn with_server(&self, call: impl FnOnce(&mut DnsServer<ReplyTo>, DnsAccess<'_>)) {
        let access = |service: &DataInfoId| self.authorize(service).map(drop);
        call(&mut self.server.borrow_mut(), &access);
        self.perform_output();
    }

    fn perform_output(&self) {
        let output = self.server.borrow_mut().take_output();
        for (peer, refusal) in &output.refusals {
            self.on_refused(*peer, refusal);
        }
        for (reply_to, response) in output.responses {
            self.count_traffic(&[], &response);
            match (reply_to, &*self.udp.borrow()) {
                (ReplyTo::Datagram(source), Some(udp)) => udp.respond(&source, &response),
                (ReplyTo::Datagram(_), None) => {}
                // The client may have disconnected.
                (ReplyTo::Stream(client), _) => drop(client.send(response)),
            }
        }
        for SubscriptionChange { service, id, is_subscribed } in output.subscriptions {
            if is_subscribed {
                if let Err(refusal) = self.subscribe(&service, &id) {
                    tracing::debug!(target: "rollcall::dns", reason = %refusal, name = ?service.data_id(), "cannot subscribe to the service of a DNS name");
                    self.with_server(|server, _| server.on_subscription_failed(&id, &refusal));
                }
            } else if let Some(watcher) = &*self.watcher.borrow() {
                watcher.unsubscribe(&service, &id);
            }
        }
        if self.server.borrow().has_searches() {
            self.start_searching();
        }
    }

    /// This front end, unless it has stopped.
    fn running(&self) -> Option<Rc<Self>> {
        self.this.upgrade().filter(|_| self.udp.borrow().is_some())
    }

    fn subscribe(&self, service: &DataInfoId, id: &RegisterId) -> Result<(), Refusal> {
        let grant = self.authorize(service)?;
        let mut watcher = self.watcher.borrow_mut();
        let watcher = match &mut *watcher {
            Some(watcher) => watcher,
            none => {
                let stopping = || Refusal::new(RefusalKind::Unavailable, "the node is stopping");
                let sink = self.running().ok_or_else(stopping)?;
                let local = self.caller.peer;
                let peer = SocketAddr::new(self.address.get(), local.port());
                none.insert(ListWatcher::new(
                    &self.shared.gateway,
                    ClientKind::Cache,
                    Endpoints { peer, local, is_forwarded: false },
                    sink,
                )?)
            }
        };
        watcher.subscribe(&grant, id);
        Ok(())
    }

    /// Starts the task that searches the cluster, unless it is running.
    fn start_searching(&self) {
        if let Some(dns) = self.running()
            && !self.is_searching.replace(true)
        {
            rt::spawn(async move {
                while dns.running().is_some() && dns.server.borrow().has_searches() {
                    let pause = dns.search_batch().await;
                    rt::sleep(pause).await;
                }
                dns.is_searching.set(false);
            });
        }
    }

    /// Searches for one batch of names, and returns the pause before the next.
    async fn search_batch(&self) -> Duration {
        let searches = self.server.borrow().next_searches();
        let started_at = CoreClock::monotonic();
        let found = self.shared.queries.search_names(searches.clone()).await;
        let now = CoreClock::monotonic();
        let pause = match found {
            Some(_) => (now.since(started_at) * PAUSE_FACTOR).min(PAUSE_MAX),
            None => RETRY_PAUSE,
        };
        self.with_server(|server, access| server.on_matches(now, access, searches, found));
        pause
    }
}

impl ListSink for Dns {
    fn on_list(&self, list: ListUpdate) -> bool {
        let now = CoreClock::monotonic();
        self.with_server(|server, access| {
            for id in &list.register_ids {
                server.on_list(now, access, id, list.version, list.json.clone());
            }
        });
        true
    }

    /// The gateway closes the watcher if a change of keys ends one of its subscriptions.
    fn on_closed(&self) {
        self.watcher.take();
        let now = CoreClock::monotonic();
        self.with_server(|server, access| server.on_subscriptions_closed(now, access));
    }
}

impl TcpRequestHandler for Dns {
    async fn answer(&self, from: TcpEndpoints, request: &[u8]) -> Option<Vec<u8>> {
        let (sender, receiver) = oneshot::channel();
        let (now, mut out) = (CoreClock::monotonic(), Vec::new());
        self.for_client(from.peer).with_server(|server, access| {
            let reply_to = || ReplyTo::Stream(sender);
            server.on_query(now, access, (tcp_client(from), request), reply_to, &mut out);
        });
        self.count_traffic(request, &out);
        if out.is_empty() { receiver.await.ok() } else { Some(out) }
    }

    fn prefetch(&self, from: TcpEndpoints, request: &[u8]) {
        let now = CoreClock::monotonic();
        self.for_client(from.peer)
            .with_server(|server, access| server.prefetch(now, access, tcp_client(from), request));
    }

    fn on_refused(&self, peer: SocketAddr, refusal: &Refusal) {
        self.shared.auth.refuse(Protocol::Dns, peer, refusal);
    }
}

fn tcp_client(endpoints: TcpEndpoints) -> DnsClient {
    DnsClient { peer: endpoints.peer, server: endpoints.local.ip(), is_tcp: true }
}
