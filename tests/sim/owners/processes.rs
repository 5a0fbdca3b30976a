//! Processes: the machines of each core, the member that they share, and what they say to each other before anything leaves the node.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_core::cluster::link::{Advertised, Roles};
use rollcall_core::cluster::peer_message::{Content, Parcel};
use rollcall_core::cluster::slots::Table;
use rollcall_core::data::{self, Data};
use rollcall_core::machine::{Instant, Machine};
use rollcall_core::meta::cluster::Node;
use rollcall_core::model::names::{self, CoreId, Incarnation, NodeId};
use rollcall_core::session::{self, Session};

use super::journals::{self, Left};
use super::members::Member;
use super::nodes::{World, id_of, index_of};
use super::omissions::Omitted;
use crate::disk::Disk;

/// Those that a process may have: it begins with one, two or three.
pub(super) const CORES: [CoreId; 3] = [CoreId(0), CoreId(1), CoreId(2)];

/// One life of a process.
pub(super) struct Process {
    pub(super) member: Member,
    pub(super) machines: Vec<Machines>,
    pub(super) number: u64,
    /// The last table of which the cores know, and the life in which they follow it; nothing before they are in step.
    pub(super) follows: Option<(Arc<Table>, Incarnation)>,
    pub(super) frozen_until: Instant,
    /// The last one that it gave a connection.
    stamp: u64,
}

/// Those of one core.
pub(super) struct Machines {
    pub(super) session: Session,
    pub(super) data: Data,
    pub(super) disk: Disk,
    pub(super) connections: u32,
}

/// What a machine of one core hears.
pub(super) enum Heard {
    Session(session::Event),
    Data(data::Event),
}

/// What is to be heard within a node, in order.
type Hearing = VecDeque<(CoreId, Heard)>;

impl Process {
    /// The life in which it speaks to other nodes.
    pub(super) fn life(&self) -> Incarnation {
        Incarnation(self.member.me.incarnation)
    }

    /// The life in which its cores take links; none before they know of a table.
    pub(super) fn answers_as(&self) -> Option<Incarnation> {
        self.follows.is_some().then(|| self.life())
    }

    /// `Clock::stamp`: it grows, whatever the clock does.
    pub(super) fn stamp(&mut self, wall_ms: u64) -> u64 {
        self.stamp = (wall_ms << 16).max(self.stamp + 1);
        self.stamp
    }

    /// Where a connection lands.
    pub(super) fn some_core(&self, number: u64) -> CoreId {
        let cores = u64::from(self.member.me.weight);
        CoreId(u16::try_from(number % cores).expect("few cores"))
    }

    pub(super) fn at(&mut self, core: CoreId) -> &mut Machines {
        &mut self.machines[core.index()]
    }
}

fn member(node: NodeId, core: CoreId) -> names::Member {
    names::Member { node, core }
}

fn listed(id: NodeId, roles: Roles, incarnation: u64, cores: u16, remembers: bool) -> Node {
    Node {
        id,
        incarnation,
        name: format!("n{}", id.0).into(),
        roles,
        advertised: Advertised::default(),
        zone: "zone".into(),
        weight: cores,
        version: "1".into(),
        remembers,
    }
}

impl World {
    pub(super) fn start(&mut self, node: usize) {
        let (fresh, cores) = (self.draw(), 1 + CORES[self.random.index(CORES.len())].0);
        let incarnation = self.numbered(node, fresh);
        let left = self.journals[node].take();
        let remembers = left.is_some() && self.omitted != Some(Omitted::KeepersFirst);
        let roles = self.roles_of(node);
        let me = listed(id_of(node), roles, incarnation, cores, remembers);
        let consensus = self.meta.log.start(me.id);
        let mut left = left.unwrap_or_default();
        let machines = (0..cores).map(|core| self.machines(&me, CoreId(core), &mut left));
        let machines = machines.collect();
        self.tell(|| format!("n{} starts as {incarnation} with {cores} cores", node + 1));
        self.processes[node] = Some(Process {
            member: Member::new(consensus, me, self.copies),
            machines,
            number: incarnation,
            follows: None,
            frozen_until: Instant::default(),
            stamp: 0,
        });
    }

    /// Of more than three nodes the fourth has clients alone, and the fifth none.
    fn roles_of(&self, node: usize) -> Roles {
        let is_one_of_each = self.has_operators;
        Roles {
            session: !is_one_of_each || node != 4,
            data: !is_one_of_each || node != 3,
            meta: true,
        }
    }

    /// Those of one core, with what its part of the journal had.
    fn machines(&self, me: &Node, core: CoreId, left: &mut Left) -> Machines {
        let (data, disk) = self.recover(index_of(me.id), (core, me.weight), left);
        let place = session::Place::alone(member(me.id, core), me.incarnation, me.weight);
        Machines {
            session: Session::new(place, self.tables),
            data,
            disk,
            connections: 0,
        }
    }

    /// One turn of a process that is not frozen.
    pub(super) fn run(&mut self, node: usize) {
        self.hear_strays(node);
        if !self.is_running(node) {
            return;
        }
        self.attend(node);
        self.dial(node);
        for from in 0..self.processes.len() {
            self.hear_node(from, node);
        }
        let now = self.now_at(node);
        for core in self.cores_of(node) {
            let process = self.processes[node].as_mut().expect("it runs");
            let (mut said, mut wanted, mut heard) = (Vec::new(), Vec::new(), Hearing::new());
            let machines = process.at(core);
            machines.data.handle_timeout(now, &mut said);
            machines.session.handle_timeout(now, &mut wanted);
            self.perform_data(node, core, said, &mut heard);
            self.perform_session(node, core, wanted, &mut heard);
            self.hear_all(node, heard);
        }
    }

    /// None while it is down.
    pub(super) fn cores_of(&self, node: usize) -> impl Iterator<Item = CoreId> + use<> {
        let process = self.processes[node].as_ref();
        let cores = process.map_or(0, |process| process.member.me.weight);
        (0..cores).map(CoreId)
    }

    /// The control executor has its turn: it follows the log, and tells the cores of the newest table.
    fn attend(&mut self, node: usize) {
        let now = self.now.monotonic;
        let process = self.processes[node].as_mut().expect("it runs");
        if process.member.listen(now) {
            // Those that did not hear of it are refused.
            (0..self.processes.len()).for_each(|other| self.cut(node, other));
        }
        let process = self.processes[node].as_mut().expect("it runs");
        let renewed = process.member.look_after(now).map(index_of);
        let (id, incarnation) = (process.member.me.id, process.life().0);
        let news = process.member.news();
        if let Some(leader) = renewed.filter(|&leader| !self.is_held(node, leader))
            && let Some(leader) = &mut self.processes[leader]
        {
            leader.member.leases.renew(now, id, incarnation);
        }
        if let Some(table) = news {
            self.follow(node, &table);
        }
    }

    /// `Driver::follow` and `Machines::follow` of `roles/src`, on all cores.
    fn follow(&mut self, node: usize, table: &Arc<Table>) {
        self.tell(|| format!("n{} learns table {}", node + 1, table.epoch().number));
        self.keep_links(node, table);
        self.level_early(node, table);
        let told = self.as_told(table);
        let (tables, now) = (self.tables, self.now_at(node));
        let process = self.processes[node].as_mut().expect("it runs");
        let life = process.life();
        let former = process.follows.replace((Arc::clone(table), life));
        self.has_lived_anew |= former.as_ref().is_some_and(|(_, former)| *former != life);
        for core in self.cores_of(node) {
            let process = self.processes[node].as_mut().expect("it runs");
            let cores = process.member.me.weight;
            let machines = process.at(core);
            let Some((_, former)) = former else {
                let me = member(id_of(node), core);
                let place = data::Place {
                    me,
                    incarnation: life,
                    cores,
                };
                let (mut said, mut wanted, mut heard) = (Vec::new(), Vec::new(), Hearing::new());
                machines.data.join(now, place, Arc::clone(&told), &mut said);
                machines
                    .session
                    .join(now, tables, Arc::clone(&told), &mut wanted);
                self.perform_data(node, core, said, &mut heard);
                self.perform_session(node, core, wanted, &mut heard);
                self.hear_all(node, heard);
                continue;
            };
            if former != life {
                machines.data.live_anew(life);
                if self.omitted != Some(Omitted::DeclaredAnew) {
                    machines.session.live_anew(life);
                }
            }
            self.hear(
                node,
                core,
                Heard::Data(data::Event::Table(Arc::clone(&told))),
            );
            self.declare_for_all(node, core, table);
            self.end_graces(node, core);
            self.hear(
                node,
                core,
                Heard::Session(session::Event::Table(Arc::clone(&told))),
            );
        }
    }

    /// Another node says something about a slot: it goes to the core of that.
    pub(super) fn hear_parcel(&mut self, node: usize, from: NodeId, mut parcel: Box<Parcel>) {
        match &mut parcel.content {
            Content::Declare(declare) => self.leave_out(declare),
            Content::ToData(said) => self.leave_out_of_word(said),
            _ => {}
        }
        self.confuse_lives(node, from, &mut parcel);
        if self.is_answered_by_former(node, from, &parcel) {
            return;
        }
        let Some(process) = &self.processes[node] else {
            return;
        };
        if self.is_fenced_by_epoch(node, &parcel) {
            return;
        }
        let core = parcel.slot.core(process.member.me.weight);
        let heard = match parcel.content.is_for_session() {
            true => Heard::Session(session::Event::FromNode { node: from, parcel }),
            false => Heard::Data(data::Event::FromNode { node: from, parcel }),
        };
        self.hear(node, core, heard);
    }

    pub(super) fn hear(&mut self, node: usize, core: CoreId, heard: Heard) {
        self.hear_all(node, [(core, heard)].into());
    }

    fn hear_all(&mut self, node: usize, mut heard: Hearing) {
        let now = self.now_at(node);
        while let Some((core, next)) = heard.pop_front() {
            self.tell(|| match &next {
                Heard::Session(event) => format!("n{} {core:?} session hears {event:?}", node + 1),
                Heard::Data(event) => format!("n{} {core:?} data hears {event:?}", node + 1),
            });
            let Some(process) = &mut self.processes[node] else {
                return;
            };
            match next {
                Heard::Session(event) => {
                    let mut out = Vec::new();
                    process.at(core).session.handle(now, event, &mut out);
                    self.perform_session(node, core, out, &mut heard);
                }
                Heard::Data(event) => {
                    let mut out = Vec::new();
                    process.at(core).data.handle(now, event, &mut out);
                    self.perform_data(node, core, out, &mut heard);
                }
            }
        }
    }

    fn perform_data(
        &mut self,
        node: usize,
        core: CoreId,
        out: Vec<data::Effect>,
        heard: &mut Hearing,
    ) {
        for effect in out {
            match effect {
                data::Effect::ToSession { message, .. } => {
                    heard.push_back((core, Heard::Session(session::Event::FromData(message))));
                }
                data::Effect::ToNode { node: to, parcel } => {
                    let forged = self.forged(to, &parcel).map(Heard::Data);
                    heard.extend(forged.map(|forged| (core, forged)));
                    self.send(node, core, index_of(to), &parcel);
                }
                data::Effect::ToMeta(_) if self.is_lost_in_storm() => {}
                data::Effect::ToMeta(report) => {
                    let process = self.processes[node].as_mut().expect("it speaks");
                    process.member.reports.add(report);
                }
                data::Effect::Report(_) => {}
                data::Effect::Disk { lane, operation } => {
                    let process = self.processes[node].as_mut().expect("it writes");
                    let done = journals::perform(&mut process.at(core).disk, lane, operation);
                    heard.push_back((core, Heard::Data(done)));
                }
            }
        }
    }

    fn perform_session(
        &mut self,
        node: usize,
        core: CoreId,
        out: Vec<session::Effect>,
        heard: &mut Hearing,
    ) {
        let session = member(id_of(node), core);
        for effect in out {
            let event = match effect {
                session::Effect::Answer {
                    connect_id,
                    reply_to,
                    answer,
                } => {
                    self.on_answer(node, connect_id, (reply_to, answer));
                    continue;
                }
                session::Effect::Push {
                    connect_id,
                    request_id,
                } => {
                    let acknowledged = self.push(node, connect_id, request_id);
                    let acknowledged = acknowledged.into_iter().flatten();
                    heard.extend(acknowledged.map(|event| (core, Heard::Session(event))));
                    continue;
                }
                session::Effect::ToNode { node: to, parcel } => {
                    self.send(node, core, index_of(to), &parcel);
                    continue;
                }
                session::Effect::ToCore { core: to, message } => {
                    let event = session::Event::FromCore { core, message };
                    heard.push_back((to, Heard::Session(event)));
                    continue;
                }
                session::Effect::ToData { mut message, .. } => {
                    self.leave_out_of_word(&mut message);
                    data::Event::FromSession { session, message }
                }
                session::Effect::Declare { slot, mut declare } => {
                    self.leave_out(&mut declare);
                    data::Event::Declared {
                        session,
                        slot,
                        declare,
                    }
                }
                session::Effect::HoldGraces(is_on) => data::Event::HoldGraces(is_on),
                effect => unreachable!("no operator: {effect:?}"),
            };
            heard.push_back((core, Heard::Data(event)));
        }
    }
}
