//! The services of the whole cluster that match a search, sorted and with totals.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::ops::Range;

use rollcall_base::admin_api::services::{ServiceEntry, ServiceTotals};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::query::address::AddressSearch;
use rollcall_core::query::{FailoverRow, contains_ignoring_case};
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::message;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::nacos::tools;
use rollcall_protocol::support::tables::{Seed, SeededMap};

use super::health::{self, HealthFilter, cluster_health};
use super::services::ServiceSummary;
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{RowFilter, ScanTable};
use crate::queries::failovers;
use crate::queries::scan::{ClusterScan, ResultBudget, ScanRow, search_rows};

/// The number of matching providers that are kept for each service.
const PROVIDERS_MAX: usize = 3;
/// The number of characters kept of each.
const PROVIDER_CHARS_MAX: usize = 100;
/// The number of rows that are sorted without letting other tasks run.
const SORTED_ROWS_MAX: usize = 4_096;

/// Selects and orders services. An empty field matches everything.
#[derive(Clone, Debug, Default)]
pub struct ServiceSearch {
    /// The whole name.
    pub service: String,
    /// A case-insensitive substring of the name.
    pub named: String,
    pub instance_id: String,
    pub group: String,
    /// An address that a provider has published, or from which it registered.
    pub address: String,
    pub health: Option<HealthFilter>,
    pub order: ServiceOrder,
    pub is_reversed: bool,
}

/// Names and health ascend, and numbers and times descend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceOrder {
    #[default]
    Name,
    Health,
    Publishers,
    Subscribers,
    Changed,
}

impl ServiceOrder {
    /// The value of the parameter `sort`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Health => "health",
            Self::Publishers => "publishers",
            Self::Subscribers => "subscribers",
            Self::Changed => "changed",
        }
    }

    /// The services with the lowest rank come first.
    fn rank(self, summary: &ServiceSummary) -> (u128, Reverse<u64>) {
        match self {
            Self::Name => (0, Reverse(0)),
            Self::Health => health::rank(summary),
            Self::Publishers => (0, Reverse(summary.publishers)),
            Self::Subscribers => (0, Reverse(summary.clients)),
            Self::Changed => (0, Reverse(summary.version.abs_diff(i64::MIN))),
        }
    }

    fn parse(text: &str) -> Result<Self, ApiError> {
        let all = [Self::Name, Self::Health, Self::Publishers, Self::Subscribers, Self::Changed];
        let found = all.into_iter().find(|it| it.as_str() == text);
        found.ok_or_else(|| ApiError::Parameter {
            name: "sort",
            why: message!(
                "parameter_order",
                "must be name, health, publishers, subscribers or changed, not {text:?}",
                text
            ),
        })
    }
}

impl ServiceSearch {
    /// Whether the search counts the instances of every service.
    pub fn needs_health(&self) -> bool {
        self.health.is_some() || self.order == ServiceOrder::Health
    }

    pub fn from_params(params: &Params) -> Result<Self, ApiError> {
        let text = |name| params.value(name).unwrap_or_default().to_owned();
        let order = params.value("sort").map(ServiceOrder::parse).transpose()?;
        Ok(Self {
            service: text("service"),
            named: text("named"),
            instance_id: match (params.raw("namespace"), params.raw("instanceId")) {
                (None, Some(id)) if !id.is_empty() => text("instanceId"),
                _ => params.instance_id()?.to_owned(),
            },
            group: match params.raw("group") {
                Some(group) if !group.is_empty() => text("group"),
                _ => params.group()?.to_owned(),
            },
            address: text("address"),
            health: params.value("health").map(HealthFilter::parse).transpose()?,
            order: order.unwrap_or_default(),
            is_reversed: params.boolean("reverse")?.unwrap_or(false),
        })
    }

    /// Nacos calls the default namespace `public`.
    fn has_scope(&self, id: &DataInfoId) -> bool {
        let namespaces = || [&*self.instance_id, tools::instance_id(&self.instance_id)];
        (self.instance_id.is_empty() || namespaces().contains(&id.instance_id()))
            && (self.group.is_empty() || self.group == id.group())
    }
}

/// A service that has publishers or subscribers.
#[derive(Clone)]
pub struct FoundService {
    pub id: DataInfoId,
    pub summary: ServiceSummary,
    /// Some of the published values that a search by address found.
    pub providers: Vec<String>,
    /// The data centers to which it has failed over.
    pub centers: Vec<Name>,
}

impl FoundService {
    pub(crate) fn entry(&self) -> ServiceEntry {
        ServiceEntry {
            service: self.id.data_id().to_owned(),
            instance_id: self.id.instance_id().to_owned(),
            group: self.id.group().to_owned(),
            publishers: self.summary.publishers,
            subscribers: self.summary.clients,
            version: self.summary.version.to_string(),
            failed_over_to: self.centers.iter().map(ToString::to_string).collect(),
        }
    }
}

/// The result of a search.
pub struct ServiceListing<'a> {
    /// In no particular order, because most callers need only one page or the totals.
    services: Vec<FoundService>,
    pub totals: ServiceTotals,
    /// The number of services in each namespace and group, whichever of them the search selects.
    pub namespaces: BTreeMap<String, u64>,
    pub groups: BTreeMap<String, u64>,
    /// The nodes whose services or subscribers may be missing.
    pub silent: Vec<NodeRecord>,
    budget: ResultBudget<'a>,
}

impl<'a> ServiceListing<'a> {
    pub async fn find(node: &'a dyn AdminNode, search: &ServiceSearch) -> Result<Self, QueryError> {
        let mut listing = Self {
            services: Vec::new(),
            totals: ServiceTotals::default(),
            namespaces: BTreeMap::new(),
            groups: BTreeMap::new(),
            silent: Vec::new(),
            budget: ResultBudget::new(node),
        };
        let found = listing.collect(node, search).await?.services;
        listing.services.reserve_exact(found.len());
        for (number, service) in found.into_iter().enumerate() {
            listing.add(search, service);
            if number % 10_000 == 9_999 {
                node.yield_now().await;
            }
        }
        if search.needs_health() {
            count_instances(node, &mut listing.services, &mut listing.silent).await?;
        }
        if let Some(filter) = search.health {
            listing.services.retain(|it| filter.matches(&it.summary));
        }
        let totals = &mut listing.totals;
        for FoundService { summary, .. } in &listing.services {
            totals.services += 1;
            totals.publishers = totals.publishers.saturating_add(summary.publishers);
            totals.subscribers = totals.subscribers.saturating_add(summary.clients);
        }
        Ok(listing)
    }

    /// The number of services that the search has selected.
    pub fn count(&self) -> usize {
        self.services.len()
    }

    /// The services at these positions in the search's order. Equals are ordered by name, namespace and group.
    pub async fn sorted(
        &self,
        node: &dyn AdminNode,
        search: &ServiceSearch,
        positions: Range<usize>,
    ) -> Vec<&FoundService> {
        let ranked =
            self.services.iter().map(|it| (search.order.rank(&it.summary), it.id.data_id(), it));
        let mut rows = Vec::from_iter(ranked);
        sort_part(node, &mut rows, positions.clone(), |one, other| {
            let [one, other] = if search.is_reversed { [other, one] } else { [one, other] };
            one.0.cmp(&other.0).then_with(|| one.1.cmp(other.1)).then_with(|| {
                let [one, other] = [one, other].map(|it| (it.2.id.instance_id(), it.2.id.group()));
                one.cmp(&other)
            })
        })
        .await;
        rows[positions].iter().map(|it| it.2).collect()
    }

    async fn collect(
        &mut self,
        node: &dyn AdminNode,
        search: &ServiceSearch,
    ) -> Result<Matches, QueryError> {
        let named = [&search.service, &search.named].into_iter().find(|it| !it.is_empty());
        let filter = RowFilter {
            named: named.cloned().unwrap_or_default(),
            address: search.address.clone(),
        };
        let mut scan = ClusterScan::new(node);
        // The hash of an id is random already.
        let mut found = Matches { services: Vec::new(), positions: Seed(0).map() };
        let address = (!search.address.is_empty()).then(|| AddressSearch::new(&search.address));
        let by_address = address.as_ref().map(|_| ScanTable::Listed);
        for table in by_address.into_iter().chain([ScanTable::Datums, ScanTable::Subscribed]) {
            let each = async |_: Name, row: ScanRow| self.merge(&mut found, address.as_ref(), row);
            search_rows(&mut scan, table, &filter, each).await?;
        }
        self.silent = scan.into_silent();
        for FailoverRow { service, center, .. } in failovers::all(node).await {
            let is_named = contains_ignoring_case(service.data_id(), &filter.named);
            if is_named && address.is_none() || found.get(&service).is_some() {
                self.service(&mut found, service)?.centers.push(center);
            }
        }
        Ok(found)
    }

    /// With an address, the publishers come first and decide which services match.
    fn merge(
        &mut self,
        found: &mut Matches,
        address: Option<&AddressSearch>,
        row: ScanRow,
    ) -> Result<(), QueryError> {
        let mut summary = ServiceSummary::default();
        let id = match row {
            ScanRow::Datum(datum) => {
                (summary.version, summary.publishers) = (datum.version, datum.publishers);
                datum.data_info_id
            }
            ScanRow::Subscribed(row) => {
                let is_empty = |it: &FoundService| it.summary.publishers == 0;
                if row.is_lookup && found.get(&row.data_info_id).is_none_or(is_empty) {
                    return Ok(());
                }
                summary.clients = row.clients;
                row.data_info_id
            }
            ScanRow::Registration(_, publisher) => {
                let providers = &mut self.service(found, publisher.id())?.providers;
                let value = publisher
                    .values
                    .iter()
                    .find(|value| address.is_some_and(|it| it.matches_value(value)))
                    .or(publisher.values.first())
                    .and_then(|it| it.split('?').next())
                    .unwrap_or_default()
                    .chars()
                    .take(PROVIDER_CHARS_MAX)
                    .collect();
                if providers.len() < PROVIDERS_MAX && !providers.contains(&value) {
                    providers.push(value);
                }
                return Ok(());
            }
            ScanRow::Connection(_) => return Ok(()),
        };
        if address.is_none() || found.get(&id).is_some() {
            self.service(found, id)?.summary.add(summary);
        }
        Ok(())
    }

    fn service<'m>(
        &mut self,
        found: &'m mut Matches,
        id: DataInfoId,
    ) -> Result<&'m mut FoundService, QueryError> {
        let position = match found.positions.entry(id) {
            Entry::Occupied(entry) => *entry.get(),
            Entry::Vacant(entry) => {
                self.budget.add(2 * entry.key().len())?;
                found.services.push(FoundService {
                    id: entry.key().clone(),
                    summary: ServiceSummary::default(),
                    providers: Vec::new(),
                    centers: Vec::new(),
                });
                *entry.insert(found.services.len() - 1)
            }
        };
        Ok(&mut found.services[position])
    }

    fn add(&mut self, search: &ServiceSearch, service: FoundService) {
        let FoundService { id, summary, .. } = &service;
        // A datum without publishers is kept only for its version.
        let is_unused =
            summary.publishers == 0 && summary.clients == 0 && service.centers.is_empty();
        if is_unused || !search.service.is_empty() && search.service != id.data_id() {
            return;
        }
        for (counts, name) in
            [(&mut self.namespaces, id.instance_id()), (&mut self.groups, id.group())]
        {
            match counts.get_mut(name) {
                Some(count) => *count += 1,
                None => _ = counts.insert(name.to_owned(), 1),
            }
        }
        if search.has_scope(id) {
            self.services.push(service);
        }
    }
}

/// Puts the rows at the `wanted` positions where a sort would. A page takes a few comparisons for each row.
async fn sort_part<T>(
    node: &dyn AdminNode,
    rows: &mut [T],
    wanted: Range<usize>,
    compare: impl Fn(&T, &T) -> Ordering,
) {
    let mut parts = Vec::from_iter(Some(0..rows.len()));
    while let Some(Range { start, end }) = parts.pop() {
        if end <= wanted.start || wanted.end <= start {
            continue;
        }
        let edge = [wanted.end, wanted.start].into_iter().find(|&it| start < it && it < end);
        let middle = (end - start > SORTED_ROWS_MAX).then_some(start.midpoint(end));
        let Some(split) = edge.or(middle) else {
            rows[start..end].sort_unstable_by(&compare);
            continue;
        };
        rows[start..end].select_nth_unstable_by(split - start, &compare);
        parts.extend([start..split, split..end]);
        node.yield_now().await;
    }
}

/// Fills in the health of services.
pub async fn count_instances(
    node: &dyn AdminNode,
    services: &mut [FoundService],
    silent: &mut Vec<NodeRecord>,
) -> Result<(), QueryError> {
    let ids: Vec<_> = services.iter().map(|it| it.id.clone()).collect();
    let counts = cluster_health(node, &ids, silent).await?;
    for (service, counts) in services.iter_mut().zip(counts) {
        service.summary.health = counts;
    }
    Ok(())
}

/// The services that a scan has found so far.
struct Matches {
    services: Vec<FoundService>,
    positions: SeededMap<DataInfoId, usize>,
}

impl Matches {
    fn get(&self, id: &DataInfoId) -> Option<&FoundService> {
        Some(&self.services[*self.positions.get(id)?])
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::fake::{self, run_ready};

    #[test]
    fn a_part_is_sorted_like_the_whole_and_a_page_takes_few_comparisons() {
        const COUNT: usize = 5 * SORTED_ROWS_MAX;
        let node = fake::with_cores(Vec::new());
        for wanted in [0..0, 0..50, 7_000..7_050, COUNT - 7..COUNT, 0..COUNT] {
            let mut rows = Vec::from_iter((0..COUNT).map(|it| it * 7_919 % COUNT));
            let compared = Cell::new(0);

            run_ready(sort_part(&node, &mut rows, wanted.clone(), |one, other| {
                compared.update(|count| count + 1);
                one.cmp(other)
            }));

            assert!(rows[wanted.clone()].iter().copied().eq(wanted.clone()));
            assert!(wanted.len() > 50 || compared.get() < 10 * COUNT, "{wanted:?}");
        }
    }
}
