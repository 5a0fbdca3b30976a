//! Who had a slot before it fell to this node, which may lack what they told last: they are asked for what is newer there.
//!
//! After all nodes were killed the table does not know who of those that had a slot was the last to speak for it. Their journals do.

use crate::cluster::peer_message::Content;
use crate::cluster::resync::Shown;
use crate::cluster::slots::{Row, Slot, Table};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, NodeId};
use crate::model::version::DatumVersion;

use crate::data::{Data, Datum, Effect};

/// Whom an owner waits for before it is complete. They may never come back: not for long.
#[derive(Debug)]
pub(in crate::data) struct Keepers {
    until: Instant,
    awaited: Vec<NodeId>,
    asked: Vec<NodeId>,
    heard: Vec<NodeId>,
}

impl Keepers {
    /// Nobody is waited for where the owner followed the last one until now.
    pub(in crate::data) fn new(now: Instant, has_copy: bool) -> Self {
        Self {
            until: match has_copy {
                true => now,
                false => now + limits::KEEPERS_AWAITED,
            },
            awaited: Vec::new(),
            asked: Vec::new(),
            heard: Vec::new(),
        }
    }

    /// Follows the table: who comes back without what it had is none any more.
    pub(in crate::data) fn follow(&mut self, row: &Row) {
        let is_silent = |node: &NodeId| !self.heard.contains(node);
        self.awaited = row.rivals().filter(is_silent).collect();
    }

    /// Whether nobody is left who may have more.
    pub(in crate::data) fn are_heard(&self, now: Instant) -> bool {
        self.awaited.is_empty() || self.until <= now
    }

    /// Who is back and is to be asked, each once.
    fn take_unasked(&mut self, table: &Table) -> Vec<NodeId> {
        let is_due = |node: &NodeId| table.node(*node).is_some() && !self.asked.contains(node);
        let due: Vec<_> = self.awaited.iter().copied().filter(is_due).collect();
        self.asked.extend(&due);
        due
    }

    /// What was asked may be lost.
    pub(in crate::data) fn ask_again(&mut self) {
        self.asked.clear();
    }

    fn hear(&mut self, node: NodeId) {
        self.awaited.retain(|awaited| *awaited != node);
        self.heard.push(node);
    }
}

impl Data {
    /// Asks whoever is back and had the slot.
    pub(in crate::data) fn ask_keepers(&mut self, slot: Slot, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let table = cluster.table.clone();
        let Some(owned) = cluster.owned_mut(slot) else {
            return;
        };
        let counter = owned.counter;
        let newest = owned.inherited.values().max().copied();
        let above = newest.unwrap_or(DatumVersion::NOTHING_KNOWN);
        for node in owned.keepers.take_unasked(&table) {
            let Some(life) = table.node(node).map(|node| node.incarnation) else {
                continue;
            };
            out.push(Effect::ToNode {
                node,
                parcel: cluster.parcel(slot, counter, life, Content::KeptWanted { above }),
            });
        }
    }

    /// The owner of a slot that this node had asks for what is newer here.
    pub(in crate::data) fn on_kept_wanted(
        &self,
        owner: NodeId,
        slot: Slot,
        above: DatumVersion,
        out: &mut Vec<Effect>,
    ) {
        let Some(cluster) = &self.cluster else {
            return;
        };
        let ids = self.datums.of_slot(slot).into_iter();
        let lists = ids.filter_map(|id| {
            let datum = self.datums.get(&id).filter(|it| it.version() > above)?;
            Some(shown(datum, id))
        });
        let content = Content::Kept(lists.collect());
        let counter = cluster.table.row(slot).counter;
        out.push(Effect::ToNode {
            node: owner,
            parcel: cluster.parcel(slot, counter, cluster.place.incarnation, content),
        });
    }

    /// Somebody who had the slot says what is newer there.
    pub(in crate::data) fn on_kept(
        &mut self,
        now: Now,
        node: NodeId,
        slot: Slot,
        lists: Vec<Shown>,
        out: &mut Vec<Effect>,
    ) {
        let cluster = self.cluster.as_mut();
        if let Some(owned) = cluster.and_then(|cluster| cluster.owned_mut(slot))
            && owned.is_declaring()
        {
            owned.compare(lists);
            owned.keepers.hear(node);
            self.complete_if_declared(now, slot, out);
        }
    }
}

fn shown(datum: &Datum, data_info_id: DataInfoId) -> Shown {
    Shown {
        data_info_id,
        version: datum.version(),
        publishers: datum.publishers().iter().cloned().collect(),
    }
}
