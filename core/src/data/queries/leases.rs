//! Answers admin queries about the leases that a shard serves. Replicas report none, so a cluster shows each lease once.

use std::collections::BTreeSet;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::{Holder, Publisher};

use super::stored_publishers;
use crate::access::cut_offs::LeaseClientId;
use crate::access::cut_offs::{AccessLoss, ClientAccess};
use crate::access::{KeyChange, Principal};
use crate::data::Data;
use crate::leases::is_ended_by;
use crate::query::{
    DataInfoIdRow, PageBuilder, PageCursor, ResultPage, Selection, SharedPublisher,
};

impl Data {
    /// Whether this shard serves or replicates any lease.
    pub(crate) fn has_leases(&self) -> bool {
        !self.state.leases.is_empty()
    }

    /// The number of leases that this shard serves.
    pub fn served_lease_count(&self) -> u64 {
        self.state.leases.served_count() as u64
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
        let rows = rows.into_iter().map(|lease| self.access_of(change, lease));
        ResultPage { rows: rows.collect(), next }
    }

    fn access_of(&self, change: &KeyChange, lease: SharedPublisher) -> ClientAccess {
        let SharedPublisher { data_info_id: service, publisher: claim } = lease;
        let lease = self.state.leases.export(Instant::default(), &service, &claim.register_id);
        let (caller, address) = (lease.and_then(|it| it.caller), claim.address.into());
        let credentials = caller.iter().flat_map(|it| it.principal.iter().chain(&it.login));
        let mut client = ClientAccess {
            lease_client: Some(LeaseClientId::of(&service, &claim)),
            ..ClientAccess::new(address, None, credentials.map(Principal::from).collect())
        };
        let is_ended = match &caller {
            Some(caller) => is_ended_by(change, caller, address, &service),
            None => change.ends_publisher(&claim.register_id, &service),
        };
        if is_ended {
            client.add(AccessLoss::Publisher(service));
        }
        client
    }
}
