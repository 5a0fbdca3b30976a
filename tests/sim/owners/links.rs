//! The peer links of a cluster world. Messages are delayed, blocked in one direction, or lost with
//! their link.
//!
//! As in production, each core sends over links that it dialed, to the incarnation of the peer in
//! its slot table. Messages sent without a link are lost, and both ends are notified of the next
//! link. Messages of different cores may overtake each other.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_core::cluster::peer_message::Parcel;
use rollcall_core::cluster::slots::Table;
use rollcall_core::data;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{CoreId, Incarnation, NodeId};

use super::nodes::World;
use super::omissions::Omitted;
use super::processes::{CORES, Process};
use crate::world::node_id;

/// The silence after which a link is closed, as in production.
const SILENCE: Duration = limits::LINK_LOOK_EVERY.saturating_mul(3);

/// How long the kernel may keep sending the data of a process that has exited.
const LAST_WORDS_MS_MAX: u64 = 5_000;

pub(super) enum Item {
    Parcel(Vec<u8>),
    Linked,
}

/// The link from one core to another node.
#[derive(Default)]
pub(super) struct Link {
    /// The incarnation of the peer to connect to. `None` if the slot table does not list the peer.
    meant: Option<Incarnation>,
    /// When the link is dialed, if it is down.
    dials_at: Option<Instant>,
    on_its_way: VecDeque<(Instant, Item)>,
}

/// A one-way network partition.
pub(super) struct Hold {
    pub(super) from: usize,
    to: usize,
    since: Instant,
    until: Instant,
}

impl World {
    /// Points the links of every core at the incarnations that this table lists.
    pub(super) fn keep_links(&mut self, from: usize, table: &Table) {
        for core in self.cores_of(from) {
            for to in (0..self.processes.len()).filter(|to| *to != from) {
                let meant = table.node(node_id(to)).map(|node| node.incarnation);
                let dials_at = self.later(100);
                let link = self.links.entry((from, core, to)).or_default();
                if link.meant != meant {
                    (link.meant, link.dials_at) = (meant, Some(dials_at));
                }
            }
        }
    }

    /// Dials the links that are down. Both ends learn of a link before any message crosses it.
    pub(super) fn dial(&mut self, from: usize) {
        let now = self.now.monotonic;
        let is_due = |link: &Link| link.dials_at.is_some_and(|at| at <= now);
        let links = self.links.iter();
        let due = links.filter(|((node, ..), link)| *node == from && is_due(link));
        let due: Vec<_> = due.map(|(link, _)| *link).collect();
        for (_, core, to) in due {
            let is_reached =
                self.is_running(to) && !self.is_held(from, to) && !self.is_held(to, from);
            let answers = self.processes[to].as_ref().and_then(Process::answers_as);
            let at = self.later(60);
            let link = self.links.get_mut(&(from, core, to)).expect("it is due");
            if !is_reached || link.meant.is_none() || link.meant != answers {
                continue;
            }
            link.dials_at = None;
            link.on_its_way.retain(|(at, _)| *at <= now);
            link.on_its_way.push_back((at, Item::Linked));
            self.hear_linked(from, core, node_id(to));
        }
    }

    pub(super) fn send(&mut self, from: usize, core: CoreId, to: usize, parcel: &Parcel) {
        if self.is_omitted(from, to, parcel) {
            return;
        }
        let at = self.later(60);
        if let Some(link) = self.links.get_mut(&(from, core, to))
            && link.dials_at.is_none()
        {
            let bytes = bincode::serialize(parcel).expect("it encodes");
            let at = link.on_its_way.back().map_or(at, |&(last, _)| last.max(at));
            link.on_its_way.push_back((at, Item::Parcel(bytes)));
        }
    }

    /// Delivers what has arrived from another node.
    pub(super) fn hear_node(&mut self, from: usize, node: usize) {
        if self.is_held(from, node) {
            return;
        }
        let now = self.now.monotonic;
        for core in CORES {
            while let Some(link) = self.links.get_mut(&(from, core, node))
                && let Some((_, item)) = link.on_its_way.pop_front_if(|(at, _)| *at <= now)
            {
                self.take_up(from, node, item);
            }
        }
    }

    /// Delivers the out-of-order messages that are due.
    pub(super) fn hear_strays(&mut self, node: usize) {
        let now = self.now.monotonic;
        let strays = std::mem::take(&mut self.strays).into_iter();
        let (due, later): (Vec<_>, Vec<_>) =
            strays.partition(|(at, _, to, _)| *to == node && *at <= now);
        self.strays = later;
        for (_, from, _, bytes) in due {
            self.take_up(from, node, Item::Parcel(bytes));
        }
    }

    fn take_up(&mut self, from: usize, node: usize, item: Item) {
        match item {
            // Any core may have lost messages from the sending core.
            Item::Linked => {
                for core in self.cores_of(node) {
                    self.hear_linked(node, core, node_id(from));
                }
            }
            Item::Parcel(bytes) => {
                let parcel = bincode::deserialize(&bytes).expect("it decodes");
                self.hear_parcel(node, node_id(from), parcel);
            }
        }
    }

    /// Notifies a core of a new link to or from another node.
    fn hear_linked(&mut self, node: usize, core: CoreId, other: NodeId) {
        let Some(process) = &mut self.processes[node] else {
            return;
        };
        process.member.leases.trust(other);
        if self.omitted == Some(Omitted::ToldAgain) {
            self.inject(node, core, data::Event::Linked(other));
        } else if let Some(engine) = self.engine(node, core) {
            engine.on_linked(other);
        }
    }

    /// Breaks all links between two nodes, losing some of the messages in flight.
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        for core in CORES {
            self.cut_link(one, core, other);
            self.cut_link(other, core, one);
        }
    }

    pub(super) fn cut_link(&mut self, from: usize, core: CoreId, to: usize) {
        let dials_at = self.later(300);
        let random = &mut self.random;
        if let Some(link) = self.links.get_mut(&(from, core, to)) {
            link.dials_at = Some(dials_at);
            link.on_its_way
                .truncate(random.index(link.on_its_way.len() + 1));
        }
    }

    /// Ends the links of a crashed process. Its last messages are still in flight, and some arrive
    /// after those of its next incarnation.
    pub(super) fn end_links(&mut self, node: usize) {
        let now = self.now.monotonic;
        let random = &mut self.random;
        for (&(from, _, to), link) in &mut self.links {
            if from == node {
                (link.meant, link.dials_at) = (None, Some(now));
                if random.chance(300) {
                    let at = now + Duration::from_millis(random.below(LAST_WORDS_MS_MAX));
                    let last = link.on_its_way.drain(..);
                    self.strays.extend(last.filter_map(|(_, item)| match item {
                        Item::Parcel(bytes) => Some((at, from, to, bytes)),
                        Item::Linked => None,
                    }));
                }
            } else if to == node {
                link.dials_at = Some(now);
                link.on_its_way.clear();
            }
        }
    }

    /// Blocks the traffic from one node to another for a while. The other direction keeps working.
    pub(super) fn hold(&mut self, from: usize, to: usize, up_to_ms: u64) {
        let (since, until) = (self.now.monotonic, self.later(up_to_ms));
        self.tell(|| format!("n{} is not heard by n{}", from + 1, to + 1));
        self.trouble(until);
        self.holds.push(Hold {
            from,
            to,
            since,
            until,
        });
    }

    pub(super) fn is_held(&self, from: usize, to: usize) -> bool {
        let mut holds = self.holds.iter();
        holds.any(|hold| (hold.from, hold.to) == (from, to))
    }

    /// Ends the partitions that have expired, and breaks the links across those that last too long.
    pub(super) fn release(&mut self) {
        let now = self.now.monotonic;
        let calm = self.calm;
        self.holds.retain(|hold| now < hold.until && !calm);
        let silent = self
            .holds
            .iter()
            .filter(|hold| now.since(hold.since) >= SILENCE);
        let silent: Vec<_> = silent.map(|hold| (hold.from, hold.to)).collect();
        for (from, to) in silent {
            self.cut(from, to);
        }
    }
}
