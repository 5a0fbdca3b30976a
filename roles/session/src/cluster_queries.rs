//! The queries of clients that only the control executor can answer: the names in a group, the Nacos
//! catalog, the history of a service, and whether the node is ready.
//!
//! Clients ask for names often, and the targets of Prometheus are large, so equal requests for these share a scan.

mod catalog_body;
mod recent_names;
mod shared_scans;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::oneshot;
use rollcall_base::messages::catalog::{CatalogBody, CatalogQuery, CatalogRequest, ToolError};
use rollcall_base::messages::control::{
    AskCatalog, CheckReadiness, ListServices, ResolveNames, SearchHistory,
};
use rollcall_base::messages::{GroupNames, NodeReadiness};
use rollcall_cluster::history::HistoryFilter;
use rollcall_core::access::{Caller, Grant, Principal, Protocol, check_service};
use rollcall_core::limits;
use rollcall_core::session::WriteEpoch;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_protocol::dns::{NameMatch, NameSearch};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::ToolApi;
use rollcall_protocol::nacos::{NacosService, Visibility};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use crate::auth::ClientAuth;
use crate::control::{ControlClient, RequestQueue, no_response};
use recent_names::RecentNames;
use shared_scans::SharedScans;

pub(crate) use catalog_body::catalog_response;

type ScanResult = Result<Rc<GroupNames>, Refusal>;

/// How many names a request needs, and where they go.
type WaitingList = (usize, oneshot::Sender<ScanResult>);

type CatalogResult = Result<CatalogBody, ToolError>;

/// Until when a request waits for memory, and where its targets go.
type WaitingScrape = (Instant, oneshot::Sender<CatalogResult>);

/// Everything in a request that its Prometheus targets depend on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TargetSelection {
    namespace: Option<String>,
    name: Option<String>,
    principal: Option<Principal>,
    is_operator: bool,
}

/// The queries of one core, with the requests that wait for a scan.
pub(crate) struct ClusterQueries {
    auth: Rc<ClientAuth>,
    control: Rc<ControlClient>,
    visibility: Visibility,
    by_group: SharedScans<DataInfoId, WaitingList>,
    recent: Option<Rc<RecentNames>>,
    of_targets: SharedScans<TargetSelection, WaitingScrape>,
    /// Apart from the other queries, so that tools do not hold up clients.
    of_catalog: Rc<RequestQueue>,
}

impl ClusterQueries {
    pub(crate) fn new(
        auth: &Rc<ClientAuth>,
        control: Rc<ControlClient>,
        visibility: Visibility,
        writes: Option<Arc<WriteEpoch>>,
    ) -> Self {
        Self {
            auth: Rc::clone(auth),
            control,
            visibility,
            by_group: SharedScans::new(),
            recent: writes.map(RecentNames::new),
            of_targets: SharedScans::new(),
            of_catalog: RequestQueue::new("catalog queries", limits::CATALOG_SCANS_MAX),
        }
    }

    /// Returns `None` if the node is too busy to respond.
    pub(crate) async fn readiness(&self) -> Option<NodeReadiness> {
        self.control.request(CheckReadiness).await
    }

    /// The entries of the grant's service that the filter selects, as the JSON of the API.
    pub(crate) async fn history_of(
        &self,
        grant: &Grant,
        filter: HistoryFilter,
    ) -> Result<String, Refusal> {
        // Entries do not show which protocol registered them.
        if self.visibility.is_isolated {
            let message =
                "[nacos] shares_services is false, so only the admin API serves the history";
            return Err(Refusal::new(RefusalKind::Denied, message));
        }
        let request = SearchHistory(Box::new(filter.with_service(grant.service())));
        let json = self.control.read(grant.caller().peer.ip(), request).await?;
        json.map_err(|why| Refusal::new(RefusalKind::Unavailable, why))
    }

    /// Searches the cluster for DNS names that match no service exactly. Returns `None` unless
    /// every node responds.
    pub(crate) async fn search_names(&self, names: Vec<NameSearch>) -> Option<Vec<NameMatch>> {
        self.control.request(ResolveNames(names)).await
    }

    /// Has the control executor answer a Nacos tool or Prometheus.
    pub(crate) async fn ask_catalog(
        self: &Rc<Self>,
        caller: &Caller,
        api: ToolApi,
        query: CatalogQuery,
    ) -> CatalogResult {
        if let CatalogQuery::Targets { namespace, name } = query {
            let selection = TargetSelection {
                namespace,
                name,
                principal: caller.principal.clone(),
                is_operator: caller.is_operator,
            };
            let (sender, scanned) = oneshot::channel();
            let until = Clock::monotonic() + limits::TRANSFER_MEMORY_WAIT;
            if self.of_targets.join(&selection, (until, sender))? {
                rt::spawn(Rc::clone(self).scan_targets(caller.clone(), api, selection));
            }
            return scanned.await.map_err(|_| no_response())?;
        }
        let (client, is_write) = (caller.peer.ip(), query.is_write());
        let permit =
            if query.is_scan() { Some(self.of_catalog.acquire(client).await?) } else { None };
        let request = self.catalog_request(caller, api, query);
        match permit {
            Some(permit) => self.control.exchange(permit, request).await,
            None if is_write => self.control.write(client, request).await,
            None => self.control.read(client, request).await,
        }?
    }

    fn catalog_request(&self, caller: &Caller, api: ToolApi, query: CatalogQuery) -> AskCatalog {
        let mut visibility = self.visibility;
        // Monitoring covers every protocol, also if their clients are kept apart.
        visibility.is_isolated &= !matches!(query, CatalogQuery::Targets { .. });
        AskCatalog(Box::new(CatalogRequest {
            query,
            api,
            caller: caller.clone(),
            guard: self.auth.guard.borrow().clone(),
            visibility,
        }))
    }

    /// Scans until no request for these targets is left.
    async fn scan_targets(
        self: Rc<Self>,
        caller: Caller,
        api: ToolApi,
        selection: TargetSelection,
    ) {
        while !self.of_targets.try_finish(&selection) {
            let permit = self.of_catalog.acquire(caller.peer.ip()).await;
            let had_permit = permit.is_ok();
            let waiting = self.of_targets.begin(&selection);
            let TargetSelection { namespace, name, .. } = selection.clone();
            let request =
                self.catalog_request(&caller, api, CatalogQuery::Targets { namespace, name });
            let targets: CatalogResult =
                async { self.control.exchange(permit?, request).await? }.await;
            let lacks_memory = had_permit
                && targets.as_ref().is_err_and(|it| it.refusal.kind == RefusalKind::Busy);
            for (until, sender) in waiting {
                if lacks_memory && Clock::monotonic() < until && !sender.is_canceled() {
                    // A full queue drops the sender, which fails its request.
                    let _ = self.of_targets.join(&selection, (until, sender));
                } else {
                    // The client may have disconnected.
                    let _ = sender.send(targets.clone());
                }
            }
            if lacks_memory {
                // The readers that hold the memory soon finish, or lose it for being slow.
                rt::sleep(limits::CATALOG_MEMORY_RETRY_INTERVAL).await;
            }
        }
    }

    /// The sorted names of a group's services that the caller may see: those with publishers, and for
    /// a Nacos client also those that were created. Returns their number, and at least the first `needed`.
    pub(crate) async fn list_services(
        self: &Rc<Self>,
        caller: &Caller,
        group: &NacosService,
        needed: usize,
    ) -> Result<(usize, Vec<String>), Refusal> {
        let group = group.id();
        check_service(&group)?;
        self.auth.authorize_listing(caller)?;
        let is_nacos = matches!(caller.protocol, Protocol::NacosGrpc | Protocol::NacosHttp);
        // Only a permission for every name covers the name `*`.
        let sees_all = is_nacos && self.auth.is_visible(caller, &group, "*");
        let needed = if sees_all { needed } else { usize::MAX };
        let found = self.group_names(caller.peer.ip(), &group, needed).await?;
        let visible = found.names.iter().take(needed).filter(|(name, has_publishers)| {
            (*has_publishers || is_nacos) && self.auth.is_visible(caller, &group, name)
        });
        let names = Vec::from_iter(visible.map(|(name, _)| name.clone()));
        Ok((if sees_all { found.count } else { names.len() }, names))
    }

    /// The result of a recent scan, or else of the next one.
    async fn group_names(
        self: &Rc<Self>,
        client: IpAddr,
        group: &DataInfoId,
        needed: usize,
    ) -> ScanResult {
        if let Some(found) = self.recent.as_ref().and_then(|it| it.find(group, needed)) {
            return Ok(found);
        }
        let (sender, scanned) = oneshot::channel();
        if self.by_group.join(group, (needed, sender))? {
            rt::spawn(Rc::clone(self).scan_group(client, group.clone()));
        }
        scanned.await.map_err(|_| no_response())?
    }

    /// Scans until no request for the group is left.
    async fn scan_group(self: Rc<Self>, client: IpAddr, group: DataInfoId) {
        let scans = &self.by_group;
        while !scans.try_finish(&group) {
            let permit = self.control.read_permit(client).await;
            let waiting = scans.begin(&group);
            let needed = waiting.iter().map(|(needed, _)| *needed).max();
            let request = ListServices(group.clone(), needed.unwrap_or_default());
            let recent = self.recent.as_ref().map(|it| (it, it.begin_scan()));
            let names = async { self.control.exchange(permit?, request).await }.await.map(Rc::new);
            if let (Some((recent, validity)), Ok(names)) = (recent, &names) {
                recent.insert(&group, validity, Rc::clone(names));
            }
            for (_, sender) in waiting {
                // The client may have disconnected.
                let _ = sender.send(names.clone());
            }
        }
    }
}
