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

mod names;
mod seeking;
mod waiting;

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_core::auth::Right;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::answer::write_fault;
use rollcall_core::protocol::dns::question::Fault;
use rollcall_core::protocol::dns::{Answer, Code, Meaning, Question, Rates, Terms, Zones};
use rollcall_core::stats::Stats;
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;
use rollcall_io::desk::{Answers, Desk, Sockets, Streams};
use rollcall_io::executor::Ringer;

use crate::config::{Config, DnsConfig, ListenOrOff};
use crate::session::gateway::{Follower, Gateway, List, Lists};
use names::Names;
use waiting::{Waiting, Way};

/// How often idle names and overdue questions are removed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The configuration of the DNS front end.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) terms: Terms,
    /// Maps client addresses to zones.
    pub(crate) zones: Zones,
    /// Whether a client gets only the providers of its own zone, if there are any.
    pub(crate) own_zone_only: bool,
    /// The number of full UDP answers per second and client address.
    pub(crate) answers_per_second: u32,
}

impl Rules {
    pub(crate) fn of(config: &Config) -> Self {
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
            terms: Terms {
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
    itself: Weak<Self>,
    gateway: Rc<Gateway>,
    rules: Rules,
    address: SocketAddr,
    desk: RefCell<Option<Desk>>,
    streams: RefCell<Option<Streams>>,
    /// Subscribes on behalf of all DNS clients. Created for the first question.
    follower: RefCell<Option<Follower>>,
    names: RefCell<Names>,
    /// The questions that wait for a list, in order of arrival.
    waiting: RefCell<Vec<Waiting>>,
    /// The search task is running.
    is_seeking: Cell<bool>,
    rates: RefCell<Rates>,
    stats: RefCell<Stats>,
    looked_at: Cell<Instant>,
}

/// A received DNS message.
struct Asking<'a> {
    from: IpAddr,
    bytes: &'a [u8],
    /// The size limit of a UDP answer; `None` over TCP.
    room: Option<usize>,
}

impl Dns {
    /// Starts serving on these sockets. Returns `None` if there are none.
    pub(crate) fn start(
        gateway: &Rc<Gateway>,
        sockets: Sockets,
        seed: Seed,
        rules: Rules,
        ringer: &Ringer,
    ) -> std::io::Result<Option<Rc<Self>>> {
        let Sockets { datagrams, streams } = sockets;
        let Some(socket) = datagrams.first() else {
            return Ok(None);
        };
        let address = socket.local_addr()?;
        let desk = Desk::new(datagrams, ringer)?;
        let dns = Rc::new_cyclic(|itself| Self {
            itself: Weak::clone(itself),
            gateway: Rc::clone(gateway),
            address,
            desk: RefCell::new(Some(desk)),
            streams: RefCell::default(),
            follower: RefCell::default(),
            names: RefCell::new(Names::new(seed)),
            waiting: RefCell::default(),
            is_seeking: Cell::default(),
            rates: RefCell::new(Rates::new(seed, rules.answers_per_second)),
            stats: RefCell::default(),
            looked_at: Cell::default(),
            rules,
        });
        dns.streams.replace(Some(Streams::start(streams, &dns)?));
        Ok(Some(dns))
    }

    /// Answers a bounded batch of UDP questions, so that registrations and pushes also get their
    /// turn. Returns false if there were none.
    pub(crate) fn serve(&self, now: Instant) -> bool {
        let mut desk = self.desk.borrow_mut();
        let count = desk.as_mut().map_or(0, |desk| {
            desk.serve(|asker, bytes, out| {
                let Some(from) = asker.ip() else { return };
                let is_allowed = self.rates.borrow_mut().allow(now, from);
                let room = if is_allowed {
                    limits::DNS_DATAGRAM_BYTES_MAX
                } else {
                    0
                };
                let room = Some(room);
                let way = || Way::Datagram(Box::new(asker.clone()));
                self.answer(now, &Asking { from, bytes, room }, way, out);
            })
        });
        count > 0
    }

    /// Appends the answer to `out`. If the name has no list yet, the question is queued and
    /// answered through `reply_to` later.
    fn answer(
        &self,
        now: Instant,
        asking: &Asking<'_>,
        way: impl FnOnce() -> Way,
        out: &mut Vec<u8>,
    ) {
        let question = match Question::read(asking.bytes) {
            Ok(question) => question,
            Err(fault) => {
                self.stats.borrow_mut().dns_malformed += 1;
                if let Fault::Told(code) = fault {
                    write_fault(asking.bytes, code, out);
                }
                return;
            }
        };
        let room = asking
            .room
            .map_or(usize::MAX, |room| room.min(question.room));
        let mut names = self.names.borrow_mut();
        if names.find(&question.name).is_none()
            && let Err(answer) = self.begin(now, &question, &mut names)
        {
            return self.write(&answer, &question, room, 0, out);
        }
        let name = names.find(&question.name);
        let name = name.expect("it is followed from here on at the latest");
        name.be_asked(now);
        let zone = self.rules.zones.of(asking.from);
        if let Some((answer, turn)) = name.answer(question.kind, zone, &self.rules) {
            return self.write(answer, &question, room, turn, out);
        }
        if name.is_sought() {
            self.seek();
        }
        self.wait(now, question.name, asking, way);
    }

    fn write(
        &self,
        answer: &Answer,
        question: &Question<'_>,
        room: usize,
        turn: usize,
        out: &mut Vec<u8>,
    ) {
        let is_whole = answer.write(question, room, turn, out);
        let mut stats = self.stats.borrow_mut();
        if is_whole {
            stats.dns_answered += 1;
        } else {
            stats.dns_truncated += 1;
        }
    }

    /// Subscribes to a name that is not cached. If there is nothing to subscribe to, the error is
    /// the answer to send.
    fn begin(
        &self,
        now: Instant,
        question: &Question<'_>,
        names: &mut Names,
    ) -> Result<(), Answer> {
        let terms = &self.rules.terms;
        let refused = |code| Err(Answer::refused(code));
        let service = match Meaning::of(&question.name, &terms.domain) {
            Some(Meaning::Service(service)) => service,
            Some(Meaning::Domain) => return Err(Answer::of_domain(question.kind, terms)),
            Some(Meaning::Address(address)) => {
                return Err(Answer::of_address(question.kind, address, terms));
            }
            Some(Meaning::Group) => return Err(Answer::nothing(terms)),
            Some(Meaning::Nothing) => return Err(Answer::no_name(terms)),
            None => return refused(Code::Refused),
        };
        if !names.may_grow(now) {
            return refused(Code::ServFail);
        }
        self.follow(now, question, service, names)
            .map_err(|reason| {
                tracing::debug!(target: "rollcall::dns", reason, name = %question.name, "cannot subscribe to the service of a DNS name");
                Answer::refused(Code::ServFail)
            })
    }

    /// Whether anonymous clients may subscribe to a service.
    fn may_be_told(&self, service: &DataInfoId) -> bool {
        let keys = self.gateway.keys().borrow();
        keys.may(None, Right::Subscribe, service)
    }

    fn follow(
        &self,
        now: Instant,
        question: &Question<'_>,
        service: DataInfoId,
        names: &mut Names,
    ) -> Result<(), String> {
        let mut follower = self.follower.borrow_mut();
        let follower = match &mut *follower {
            Some(follower) => follower,
            none => {
                let lists = self.itself.upgrade().expect("whoever serves holds it");
                none.insert(Follower::new(&self.gateway, self.address, lists)?)
            }
        };
        if let Some(former) = names.make_room() {
            follower.follow(&former.service, &former.id, false);
        }
        // A denied name is cached too, because it may refer to another service that is allowed.
        let is_allowed = self.may_be_told(&service);
        let name = names.add(now, question.name.clone(), service, is_allowed);
        if is_allowed {
            follower.follow(&name.service, &name.id, true);
        }
        Ok(())
    }

    /// Removes idle names and fails overdue questions, if a sweep is due.
    pub(crate) fn look(&self, now: Instant) {
        if now.since(self.looked_at.get()) < LOOK_EVERY {
            return;
        }
        self.looked_at.set(now);
        let forgotten = self.names.borrow_mut().take_forgotten(now);
        if let Some(follower) = &*self.follower.borrow() {
            for name in forgotten {
                follower.follow(&name.service, &name.id, false);
            }
        }
        self.disappoint(now);
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let has_some = self.names.borrow().len() > 0;
        has_some.then(|| self.looked_at.get() + LOOK_EVERY)
    }

    /// Returns whether the core may sleep. If it may, the next question wakes it.
    pub(crate) fn prepare_sleep(&self) -> bool {
        let mut desk = self.desk.borrow_mut();
        desk.as_mut().is_none_or(Desk::prepare_sleep)
    }

    /// Closes the sockets, so that resolvers fail over to another node at once.
    pub(crate) fn stop(&self) {
        self.desk.take();
        self.streams.take();
        self.follower.take();
    }

    /// Adds the DNS counters to `stats`.
    pub(crate) fn tell_counts(&self, stats: &mut Stats) {
        stats.add(&self.stats.borrow());
        stats.dns_names += self.names.borrow().len() as u64;
    }
}

impl Lists for Dns {
    fn put(&self, list: List) -> bool {
        for id in &list.register_ids {
            let json = list.json.clone();
            let name = self.names.borrow_mut().put(id, list.version, json);
            if let Some(name) = name {
                self.tell_waiting(&name);
            }
        }
        true
    }

    fn end(&self) {
        // Permissions may have changed, so the cache is dropped. Waiting clients retry.
        self.names.borrow_mut().clear();
        self.waiting.take();
        self.follower.take();
    }
}

impl Answers for Dns {
    async fn answer(&self, from: IpAddr, bytes: &[u8]) -> Option<Vec<u8>> {
        let (tell, told) = oneshot::channel();
        let mut out = Vec::new();
        let room = None;
        let way = || Way::Stream(tell);
        self.answer(
            Clock::monotonic(),
            &Asking { from, bytes, room },
            way,
            &mut out,
        );
        if out.is_empty() {
            told.await.ok()
        } else {
            Some(out)
        }
    }
}
