//! The DNS front end. Each core answers its own questions.
//!
//! ```text
//! question ──► cached name ──► answer, encoded once per type and version
//!         └──► new name ──► subscribe ──► first list ──► answer the pending questions
//! ```
//!
//! A name stays subscribed until it has not been queried for a while, so its providers are at hand
//! for the next question. A name that matches no service exactly may still refer to one, which a
//! search of the cluster finds. DNS has no authentication: it reveals only services that anonymous
//! clients may subscribe to.

mod cache;
mod pending;
mod search;

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_core::auth::Permission;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::answer::write_error;
use rollcall_core::protocol::dns::question::InvalidQuestion;
use rollcall_core::protocol::dns::{
    Code, DnsAnswer, DnsAuthority, DnsQuestion, DnsRateLimiter, DnsTarget, NetworkZones,
};
use rollcall_core::stats::Stats;
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;
use rollcall_io::executor::WakeHandle;
use rollcall_io::udp_server::{TcpFallback, TcpRequestHandler, UdpServer, UdpServerSockets};

use crate::config::{Config, DnsConfig, ListenOrOff};
use crate::session::gateway::{Gateway, ListSink, ListUpdate, ListWatcher};
use cache::DnsCache;
use pending::{DnsReplyTo, PendingQuestion};

/// How often idle names and overdue questions are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The configuration of the DNS front end.
#[derive(Clone, Debug)]
pub(crate) struct DnsOptions {
    pub(crate) authority: DnsAuthority,
    /// Maps client addresses to zones.
    pub(crate) zones: NetworkZones,
    /// Whether a client gets only the providers of its own zone, if there are any.
    pub(crate) own_zone_only: bool,
    /// The number of full UDP answers per second and client address.
    pub(crate) answers_per_second: u32,
}

impl DnsOptions {
    pub(crate) fn from_config(config: &Config) -> Self {
        let DnsConfig {
            listen,
            domain,
            ttl_s,
            zones,
            own_zone_only,
            answers_per_address_max,
        } = &config.dns;
        let at = match listen {
            ListenOrOff::At(listen) => Some(listen.first().ip()),
            ListenOrOff::Off => None,
        };
        Self {
            authority: DnsAuthority {
                domain: domain.0.clone(),
                ttl: *ttl_s,
                // For a wildcard listener, the address that others reach is unknown.
                servers: at.into_iter().filter(|ip| !ip.is_unspecified()).collect(),
            },
            zones: zones.0.clone(),
            own_zone_only: *own_zone_only,
            answers_per_second: *answers_per_address_max,
        }
    }
}

/// The DNS server of one core.
pub(crate) struct Dns {
    this: Weak<Self>,
    gateway: Rc<Gateway>,
    options: DnsOptions,
    address: SocketAddr,
    udp: RefCell<Option<UdpServer>>,
    tcp: RefCell<Option<TcpFallback>>,
    /// Subscribes on behalf of all DNS clients. Created for the first question.
    watcher: RefCell<Option<ListWatcher>>,
    names: RefCell<DnsCache>,
    /// The questions that wait for a list, in order of arrival.
    pending: RefCell<Vec<PendingQuestion>>,
    /// The search task is running.
    is_searching: Cell<bool>,
    rate_limiter: RefCell<DnsRateLimiter>,
    stats: RefCell<Stats>,
    swept_at: Cell<Instant>,
}

/// A received DNS message.
struct DnsRequest<'a> {
    from: IpAddr,
    bytes: &'a [u8],
    /// The size limit of a UDP answer; `None` over TCP.
    size_limit: Option<usize>,
}

impl Dns {
    /// Starts serving on these sockets. Returns `None` if there are none.
    pub(crate) fn start(
        gateway: &Rc<Gateway>,
        sockets: UdpServerSockets,
        seed: Seed,
        options: DnsOptions,
        wake_handle: &WakeHandle,
    ) -> std::io::Result<Option<Rc<Self>>> {
        let UdpServerSockets { datagrams, streams } = sockets;
        let Some(socket) = datagrams.first() else {
            return Ok(None);
        };
        let address = socket.local_addr()?;
        let udp = UdpServer::new(datagrams, wake_handle)?;
        let dns = Rc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            gateway: Rc::clone(gateway),
            address,
            udp: RefCell::new(Some(udp)),
            tcp: RefCell::default(),
            watcher: RefCell::default(),
            names: RefCell::new(DnsCache::new(seed)),
            pending: RefCell::default(),
            is_searching: Cell::default(),
            rate_limiter: RefCell::new(DnsRateLimiter::new(seed, options.answers_per_second)),
            stats: RefCell::default(),
            swept_at: Cell::default(),
            options,
        });
        dns.tcp.replace(Some(TcpFallback::start(streams, &dns)?));
        Ok(Some(dns))
    }

    /// Answers a bounded batch of UDP questions, so that registrations and pushes also get their
    /// turn. Returns false if there were none.
    pub(crate) fn serve(&self, now: Instant) -> bool {
        let mut udp = self.udp.borrow_mut();
        let count = udp.as_mut().map_or(0, |udp| {
            udp.serve(|client, bytes, out| {
                let Some(from) = client.ip() else { return };
                let is_allowed = self.rate_limiter.borrow_mut().allow(now, from);
                let size_limit = if is_allowed {
                    limits::DNS_DATAGRAM_BYTES_MAX
                } else {
                    0
                };
                let size_limit = Some(size_limit);
                let reply_to = || DnsReplyTo::Datagram(Box::new(client.clone()));
                self.answer(
                    now,
                    &DnsRequest {
                        from,
                        bytes,
                        size_limit,
                    },
                    reply_to,
                    out,
                );
            })
        });
        count > 0
    }

    /// Appends the answer to `out`. If the name has no list yet, the question is queued and
    /// answered through `reply_to` later.
    fn answer(
        &self,
        now: Instant,
        request: &DnsRequest<'_>,
        reply_to: impl FnOnce() -> DnsReplyTo,
        out: &mut Vec<u8>,
    ) {
        let question = match DnsQuestion::parse(request.bytes) {
            Ok(question) => question,
            Err(error) => {
                self.stats.borrow_mut().dns_malformed += 1;
                if let InvalidQuestion::Respond(code) = error {
                    write_error(request.bytes, code, out);
                }
                return;
            }
        };
        let size_limit = request
            .size_limit
            .map_or(usize::MAX, |size_limit| size_limit.min(question.size_limit));
        let mut names = self.names.borrow_mut();
        if names.find(&question.name).is_none()
            && let Err(answer) = self.add_name(now, &question, &mut names)
        {
            return self.write(&answer, &question, size_limit, 0, out);
        }
        let name = names.find(&question.name);
        let name = name.expect("the name is being watched by this point");
        name.on_query(now);
        let zone = self.options.zones.zone_of(request.from);
        if let Some((answer, rotation)) = name.answer(question.kind, zone, &self.options) {
            return self.write(answer, &question, size_limit, rotation, out);
        }
        if name.needs_search() {
            self.start_search();
        }
        self.defer(now, question.name, request, reply_to);
    }

    fn write(
        &self,
        answer: &DnsAnswer,
        question: &DnsQuestion<'_>,
        size_limit: usize,
        rotation: usize,
        out: &mut Vec<u8>,
    ) {
        let fits = answer.write(question, size_limit, rotation, out);
        let mut stats = self.stats.borrow_mut();
        if fits {
            stats.dns_answered += 1;
        } else {
            stats.dns_truncated += 1;
        }
    }

    /// Subscribes to a name that is not cached. If there is nothing to subscribe to, the error is
    /// the answer to send.
    fn add_name(
        &self,
        now: Instant,
        question: &DnsQuestion<'_>,
        names: &mut DnsCache,
    ) -> Result<(), DnsAnswer> {
        let authority = &self.options.authority;
        let refused = |code| Err(DnsAnswer::error(code));
        let service = match DnsTarget::parse(&question.name, &authority.domain) {
            Some(DnsTarget::Service(service)) => service,
            Some(DnsTarget::Domain) => return Err(DnsAnswer::for_domain(question.kind, authority)),
            Some(DnsTarget::Address(address)) => {
                return Err(DnsAnswer::for_address(question.kind, address, authority));
            }
            Some(DnsTarget::Group) => return Err(DnsAnswer::no_data(authority)),
            Some(DnsTarget::Invalid) => return Err(DnsAnswer::no_name(authority)),
            None => return refused(Code::Refused),
        };
        if !names.may_add(now) {
            return refused(Code::ServFail);
        }
        self.subscribe(now, question, service, names)
            .map_err(|reason| {
                tracing::debug!(target: "rollcall::dns", reason, name = %question.name, "cannot subscribe to the service of a DNS name");
                DnsAnswer::error(Code::ServFail)
            })
    }

    /// Whether anonymous clients may subscribe to a service.
    fn is_public(&self, service: &DataInfoId) -> bool {
        let keys = self.gateway.keys().borrow();
        keys.allows(None, Permission::Subscribe, service)
    }

    fn subscribe(
        &self,
        now: Instant,
        question: &DnsQuestion<'_>,
        service: DataInfoId,
        names: &mut DnsCache,
    ) -> Result<(), String> {
        let mut watcher = self.watcher.borrow_mut();
        let watcher = match &mut *watcher {
            Some(watcher) => watcher,
            none => {
                let sink = self
                    .this
                    .upgrade()
                    .expect("the server is alive while it handles a request");
                none.insert(ListWatcher::new(&self.gateway, self.address, sink)?)
            }
        };
        if let Some(evicted) = names.evict_if_full() {
            watcher.set_subscribed(&evicted.service, &evicted.id, false);
        }
        // A denied name is cached too, because it may refer to another service that is allowed.
        let is_allowed = self.is_public(&service);
        let name = names.add(now, question.name.clone(), service, is_allowed);
        if is_allowed {
            watcher.set_subscribed(&name.service, &name.id, true);
        }
        Ok(())
    }

    /// Removes idle names and fails overdue questions, if a sweep is due.
    pub(crate) fn sweep(&self, now: Instant) {
        if now.since(self.swept_at.get()) < SWEEP_INTERVAL {
            return;
        }
        self.swept_at.set(now);
        let idle = self.names.borrow_mut().take_idle(now);
        if let Some(watcher) = &*self.watcher.borrow() {
            for name in idle {
                watcher.set_subscribed(&name.service, &name.id, false);
            }
        }
        self.fail_overdue(now);
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let has_names = self.names.borrow().len() > 0;
        has_names.then(|| self.swept_at.get() + SWEEP_INTERVAL)
    }

    /// Returns whether the core may sleep. If it may, the next question wakes it.
    pub(crate) fn prepare_sleep(&self) -> bool {
        let mut udp = self.udp.borrow_mut();
        udp.as_mut().is_none_or(UdpServer::prepare_sleep)
    }

    /// Closes the sockets, so that resolvers fail over to another node at once.
    pub(crate) fn stop(&self) {
        self.udp.take();
        self.tcp.take();
        self.watcher.take();
    }

    /// Adds the DNS counters to `stats`.
    pub(crate) fn add_stats(&self, stats: &mut Stats) {
        stats.add(&self.stats.borrow());
        stats.dns_names += self.names.borrow().len() as u64;
    }
}

impl ListSink for Dns {
    fn on_list(&self, list: ListUpdate) -> bool {
        for id in &list.register_ids {
            let json = list.json.clone();
            let name = self.names.borrow_mut().put(id, list.version, json);
            if let Some(name) = name {
                self.answer_pending(&name);
            }
        }
        true
    }

    fn on_closed(&self) {
        // Permissions may have changed, so the cache is dropped. Waiting clients retry.
        self.names.borrow_mut().clear();
        self.pending.take();
        self.watcher.take();
    }
}

impl TcpRequestHandler for Dns {
    async fn answer(&self, from: IpAddr, bytes: &[u8]) -> Option<Vec<u8>> {
        let (sender, receiver) = oneshot::channel();
        let mut out = Vec::new();
        let size_limit = None;
        let reply_to = || DnsReplyTo::Stream(sender);
        self.answer(
            Clock::monotonic(),
            &DnsRequest {
                from,
                bytes,
                size_limit,
            },
            reply_to,
            &mut out,
        );
        if out.is_empty() {
            receiver.await.ok()
        } else {
            Some(out)
        }
    }
}
