//! Services by DNS, on each core for itself.
//!
//! ```text
//! question ──► a name that is followed ──► its answer, made once for each type and version, copied behind the question
//!         └──► a new name ──► followed as any subscriber follows it ──► its first list ──► those who wait are answered
//! ```
//!
//! A name is followed until nobody has asked for it for a while, so its providers lie here when the next one asks. One that no service is called
//! exactly may mean a service all the same, which is looked for (`dns/seeking.rs`). Nobody shows a key by DNS: what the anonymous may subscribe to is
//! told, and nothing else.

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

/// How often is looked for names that nobody asks for any more, and for whoever waits in vain.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What operators have set about answers.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) terms: Terms,
    /// Where those are who ask.
    pub(crate) zones: Zones,
    /// Whether whoever is in a zone is told of that one alone.
    pub(crate) own_zone_only: bool,
    /// How many an address gets in full.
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
                // Where it is any address, nobody knows which one others reach.
                servers: at.into_iter().filter(|ip| !ip.is_unspecified()).collect(),
            },
            zones: zones.0.clone(),
            own_zone_only: *own_zone_only,
            answers_per_second: *answers_per_address_max,
        }
    }
}

/// Those who ask one core.
pub(crate) struct Dns {
    itself: Weak<Self>,
    gateway: Rc<Gateway>,
    rules: Rules,
    address: SocketAddr,
    desk: RefCell<Option<Desk>>,
    streams: RefCell<Option<Streams>>,
    /// Whoever follows names for all that ask, from the first question on.
    follower: RefCell<Option<Follower>>,
    names: RefCell<Names>,
    /// In the order in which they came.
    waiting: RefCell<Vec<Waiting>>,
    /// Somebody looks for what names mean.
    is_seeking: Cell<bool>,
    rates: RefCell<Rates>,
    stats: RefCell<Stats>,
    looked_at: Cell<Instant>,
}

/// What somebody says.
struct Asking<'a> {
    from: IpAddr,
    bytes: &'a [u8],
    /// How much may be answered by datagram; over a connection it is all there is.
    room: Option<usize>,
}

impl Dns {
    /// Answers what is asked at these sockets; nothing where there are none.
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

    /// Answers the questions that are there, up to a bound: registrations and pushes have their turn after. False if there were none.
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

    /// Appends the answer. If there is none before the first list, it goes its way then.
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

    /// Begins to follow a name that nobody has asked for lately. An error is the answer where there is nothing to follow.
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

    /// Whether whoever shows no key may subscribe to this.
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
        // The name may mean another service, of which it may be told.
        let is_allowed = self.may_be_told(&service);
        let name = names.add(now, question.name.clone(), service, is_allowed);
        if is_allowed {
            follower.follow(&name.service, &name.id, true);
        }
        Ok(())
    }

    /// Lets go what nobody asks for any more, and whoever waits in vain.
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

    /// Whether this core may sleep as far as they are concerned: whoever asks from here on wakes it.
    pub(crate) fn prepare_sleep(&self) -> bool {
        let mut desk = self.desk.borrow_mut();
        desk.as_mut().is_none_or(Desk::prepare_sleep)
    }

    /// Answers nobody any more: whoever asks finds the port closed, and asks another node at once.
    pub(crate) fn stop(&self) {
        self.desk.take();
        self.streams.take();
        self.follower.take();
    }

    /// Adds what it has counted.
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
        // Rights may be others by now. Who waits asks again.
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
