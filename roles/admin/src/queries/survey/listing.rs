//! The services of the whole cluster that match a search, sorted and with totals.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use rollcall_base::admin_api::services::{ServiceEntry, ServiceTotals};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::query::{FailoverRow, contains_ignoring_case};
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::message;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::nacos::tools;

use super::health::{self, HealthFilter, cluster_health};
use super::services::ServiceSummary;
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{RowFilter, ScanTable};
use crate::queries::failovers;
use crate::queries::scan::{AddressSearch, ClusterScan, ResultBudget, ScanRow, search_rows};

/// The number of matching providers that are kept for each service.
const PROVIDERS_MAX: usize = 3;
/// The number of characters kept of each.
const PROVIDER_CHARS_MAX: usize = 100;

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
        let namespaces = [&*self.instance_id, tools::instance_id(&self.instance_id)];
        (self.instance_id.is_empty() || namespaces.contains(&id.instance_id()))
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
    pub services: Vec<FoundService>,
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
        let found = listing.collect(node, search).await?;
        for (number, service) in found.into_values().enumerate() {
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
        listing.sort(search);
        Ok(listing)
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
        let mut found = Matches::new();
        let address = (!search.address.is_empty()).then(|| AddressSearch::new(&search.address));
        let by_address = address.as_ref().map(|_| ScanTable::Listed);
        for table in by_address.into_iter().chain([ScanTable::Datums, ScanTable::Subscribed]) {
            let each = async |_: Name, row: ScanRow| self.merge(&mut found, address.as_ref(), row);
            search_rows(&mut scan, table, &filter, each).await?;
        }
        self.silent = scan.into_silent();
        for FailoverRow { service, center, .. } in failovers::all(node).await {
            let is_named = contains_ignoring_case(service.data_id(), &filter.named);
            if is_named && address.is_none() || found.contains_key(&key(&service)) {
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
                if row.is_lookup && found.get(&key(&row.data_info_id)).is_none_or(is_empty) {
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
        if address.is_none() || found.contains_key(&key(&id)) {
            self.service(found, id)?.summary.add(summary);
        }
        Ok(())
    }

    fn service<'m>(
        &mut self,
        found: &'m mut Matches,
        id: DataInfoId,
    ) -> Result<&'m mut FoundService, QueryError> {
        Ok(match found.entry(key(&id)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                self.budget.add(2 * entry.key().len())?;
                entry.insert(FoundService {
                    id,
                    summary: ServiceSummary::default(),
                    providers: Vec::new(),
                    centers: Vec::new(),
                })
            }
        })
    }

    fn add(&mut self, search: &ServiceSearch, service: FoundService) {
        let FoundService { id, summary, .. } = &service;
        // A datum without publishers is kept only for its version.
        let is_unused =
            summary.publishers == 0 && summary.clients == 0 && service.centers.is_empty();
        if is_unused || !search.service.is_empty() && search.service != id.data_id() {
            return;
        }
        *self.namespaces.entry(id.instance_id().into()).or_default() += 1;
        *self.groups.entry(id.group().into()).or_default() += 1;
        if search.has_scope(id) {
            self.services.push(service);
        }
    }

    /// The services are in name order, which a stable sort keeps among equals.
    fn sort(&mut self, search: &ServiceSearch) {
        let services = &mut self.services;
        match search.order {
            ServiceOrder::Name => {}
            ServiceOrder::Health => services.sort_by_cached_key(|it| health::rank(&it.summary)),
            ServiceOrder::Publishers => services.sort_by_key(|it| Reverse(it.summary.publishers)),
            ServiceOrder::Subscribers => services.sort_by_key(|it| Reverse(it.summary.clients)),
            ServiceOrder::Changed => services.sort_by_key(|it| Reverse(it.summary.version)),
        }
        if search.is_reversed {
            services.reverse();
        }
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

/// Services by [`key`].
type Matches = BTreeMap<String, FoundService>;

/// Orders services by name, namespace and group. The lengths keep different ids apart.
fn key(id: &DataInfoId) -> String {
    let (name, namespace, group) = (id.data_id(), id.instance_id(), id.group());
    let lengths = (name.len(), namespace.len());
    format!("{name}\0{namespace}\0{group}\0{lengths:?}")
}
