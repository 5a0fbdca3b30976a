//! The service names that this core has just read from the cluster.
//!
//! Spring Cloud lists them for every health check, and a scan wakes every data node. A result is
//! therefore reused for a moment, but never after this node has answered a write.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::messages::GroupNames;
use rollcall_core::limits;
use rollcall_core::session::WriteEpoch;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;

/// The last result for each group.
pub(super) struct RecentNames {
    writes: Arc<WriteEpoch>,
    /// Bounded by the scans that finish within twice `SERVICE_NAMES_TTL`.
    groups: RefCell<BTreeMap<DataInfoId, (ScanValidity, Rc<GroupNames>)>>,
}

/// How long the result of a scan may be reused.
#[derive(Clone, Copy)]
pub(super) struct ScanValidity {
    until: Instant,
    epoch: u64,
}

impl RecentNames {
    pub(super) fn new(writes: Arc<WriteEpoch>) -> Rc<Self> {
        Rc::new(Self { writes, groups: RefCell::default() })
    }

    /// A valid result with at least the first `needed` names.
    pub(super) fn find(&self, group: &DataInfoId, needed: usize) -> Option<Rc<GroupNames>> {
        let (validity, found) = self.groups.borrow().get(group)?.clone();
        (self.is_valid(validity) && found.names.len() >= needed.min(found.count)).then_some(found)
    }

    /// Must precede the scan, which can miss a write that is answered while it runs.
    pub(super) fn begin_scan(&self) -> ScanValidity {
        ScanValidity {
            until: Clock::monotonic() + limits::SERVICE_NAMES_TTL,
            epoch: self.writes.observe(),
        }
    }

    /// Keeps a result until it expires or is replaced.
    pub(super) fn insert(
        self: &Rc<Self>,
        group: &DataInfoId,
        validity: ScanValidity,
        names: Rc<GroupNames>,
    ) {
        if self.groups.borrow_mut().insert(group.clone(), (validity, names)).is_none() {
            rt::spawn(Rc::clone(self).expire(group.clone()));
        }
    }

    async fn expire(self: Rc<Self>, group: DataInfoId) {
        while self.find(&group, 0).is_some() {
            rt::sleep(limits::SERVICE_NAMES_TTL).await;
        }
        self.groups.borrow_mut().remove(&group);
    }

    fn is_valid(&self, validity: ScanValidity) -> bool {
        Clock::monotonic() < validity.until && self.writes.is_current(validity.epoch)
    }
}
