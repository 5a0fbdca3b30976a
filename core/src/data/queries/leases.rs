//! Answers admin queries about the leases that a shard serves. Replicas report none, so a cluster shows each lease once.

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::{Holder, Publisher};

use super::stored_publishers;
use crate::access::KeyChange;
use crate::access::cut_offs::{AccessLoss, ClientAccess, LeaseClientId};
use crate::data::Data;
use crate::data::leases::key_of;
use crate::query::{
    DataInfoIdRow, PageBuilder, PageCursor, ResultPage, Selection, SharedPublisher,
};

impl Data {
    /// Whether this shard serves or replicates any lease.
    pub(crate) fn has_leases(&self) -> bool {
        !self.state.leases.is_empty()
    }

    /// The claims of the leases that this shard serves as their owner, in the order of their services.
    pub fn served_leases(&self) -> impl Iterator<Item = (&DataInfoId, &Arc<Publisher>)> {
        let datums = self.state.datums.iter().filter(|(service, _)| self.is_complete(service));
        datums.flat_map(|(service, datum)| datum.lease_claims().map(move |claim| (service, claim)))
    }

    /// The number of those.
    pub fn served_lease_count(&self) -> u64 {
        self.state.leases.deadlines.len() as u64
    }

    /// The same for one service.
    pub(crate) fn served_lease_count_of(&self, service: &DataInfoId) -> u64 {
        let datum = self.datum(service).filter(|_| self.has_leases() && self.is_complete(service));
        datum.map_or(0, |datum| datum.lease_claims().count() as u64)
    }

    /// Counts those of `clients` that have a lease in this shard.
    pub(crate) fn count_lease_clients_of(&self, clients: &ClientSelector) -> u64 {
        let leases = self.served_leases();
        let selected = leases.filter(|(_, it)| clients.matches(it.address.into(), &it.app));
        let ids = selected.map(|(service, claim)| LeaseClientId::of(service, claim));
        BTreeSet::from_iter(ids).len() as u64
    }

    pub(super) fn leases(&self, of: &Selection, after: &PageCursor) -> ResultPage<SharedPublisher> {
        if !self.has_leases() {
            return ResultPage::last(Vec::new());
        }
        let is_served = |service: &DataInfoId, claim: &Publisher| {
            claim.holder == Holder::LEASE && self.is_complete(service)
        };
        stored_publishers(&self.state.datums, of, after, &is_served)
    }

    /// One page of the selected services in which this shard serves a lease.
    pub(crate) fn leased_services(
        &self,
        after: &PageCursor,
        is_selected: impl Fn(&DataInfoId) -> bool,
    ) -> ResultPage<DataInfoIdRow> {
        let mut page = PageBuilder::default();
        for (index, entry) in self.state.datums.entries_from(after.position().0) {
            if page.is_full() {
                return page.finish(Some(PageCursor::at(index)));
            }
            page.count_scanned();
            if let Some((id, _)) = entry.filter(|(id, _)| is_selected(id))
                && let publishers @ 1.. = self.served_lease_count_of(id)
            {
                page.add(DataInfoIdRow { data_info_id: id.clone(), publishers });
            }
        }
        page.finish(None)
    }

    /// One row for each lease of a page, with what its client would lose through a change of the keys.
    pub fn lease_access(&self, change: &KeyChange, after: &PageCursor) -> ResultPage<ClientAccess> {
        let ResultPage { rows, next } = self.leases(&Selection::All, after);
        let rows = rows.into_iter().map(|SharedPublisher { data_info_id: service, publisher }| {
            let caller = self.state.leases.caller_of(&key_of(&service, &publisher.register_id));
            let principals = caller.iter().flat_map(|it| it.principals()).cloned().collect();
            let mut client = ClientAccess::new(publisher.address.into(), None, principals);
            client.lease_client = Some(LeaseClientId::of(&service, &publisher));
            if change.ends_lease(caller, &publisher.register_id, &service) {
                client.add(AccessLoss::Publisher(service));
            }
            client
        });
        ResultPage { rows: rows.collect(), next }
    }
}
