//! The listings of the services of the cluster: the names in a group, and the Nacos catalog.
//!
//! Clients ask for names often, so equal requests share a scan. A request never joins one that has
//! begun, which could miss the client's last registration.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_base::runtime::messages::catalog::{
    CatalogBody, CatalogQuery, CatalogRequest, ToolError,
};
use rollcall_base::runtime::messages::{ControlRequest, ControlResponse, GroupNames};
use rollcall_core::gateway::{Caller, Protocol, Refusal, RefusalKind, check_service};
use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::{NameMatch, NameSearch};
use rollcall_core::protocol::nacos::NacosService;
use rollcall_core::protocol::nacos::tools::ToolApi;
use rollcall_io::executor::rt;

use super::Gateway;
use super::control::no_response;
use super::permit::RequestQueue;

type ScanResult = Result<Rc<GroupNames>, Refusal>;

/// How many names a request needs, and where they go.
type WaitingList = (usize, oneshot::Sender<ScanResult>);

/// The requests that wait for a scan.
pub(super) struct ServiceScans {
    /// For each group that has a scanning task.
    by_group: RefCell<BTreeMap<DataInfoId, Vec<WaitingList>>>,
    /// Apart from the other queries, so that tools do not hold up clients.
    of_catalog: Rc<RequestQueue>,
}

impl Default for ServiceScans {
    fn default() -> Self {
        Self {
            by_group: RefCell::default(),
            of_catalog: RequestQueue::new("catalog queries", limits::CATALOG_SCANS_MAX),
        }
    }
}

impl Gateway {
    /// Searches the cluster for DNS names that match no service exactly. Returns `None` unless
    /// every node responds.
    pub(crate) async fn search_names(&self, names: Vec<NameSearch>) -> Option<Vec<NameMatch>> {
        match self.control.request(ControlRequest::Resolve(names)).await? {
            ControlResponse::Resolve(found) => Some(found),
            _ => None,
        }
    }

    /// Has the control executor answer a Nacos tool or Prometheus.
    pub(crate) async fn ask_catalog(
        &self,
        caller: &Caller,
        api: ToolApi,
        query: CatalogQuery,
    ) -> Result<CatalogBody, ToolError> {
        let (client, is_write) = (caller.peer.ip(), query.is_write());
        let mut visibility = self.visibility;
        // Monitoring covers every protocol, also if their clients are kept apart.
        visibility.is_isolated &= !matches!(query, CatalogQuery::Targets { .. });
        let permit = if query.is_scan() {
            Some(self.service_scans.of_catalog.acquire(client).await?)
        } else {
            None
        };
        let guard = self.guard.borrow().clone();
        let request = ControlRequest::Catalog(Box::new(CatalogRequest {
            query,
            api,
            caller: caller.clone(),
            guard,
            visibility,
        }));
        let response = match permit {
            Some(permit) => self.control.exchange(permit, request).await,
            None if is_write => self.control.write(client, request).await,
            None => self.control.read(client, request).await,
        };
        match response? {
            ControlResponse::Catalog(answer) => answer,
            _ => Err(no_response().into()),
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
        self.authorize_listing(caller)?;
        let is_nacos = matches!(caller.protocol, Protocol::NacosGrpc | Protocol::NacosHttp);
        // Only a permission for every name covers the name `*`.
        let sees_all = is_nacos && self.is_visible(caller, &group, "*");
        let needed = if sees_all { needed } else { usize::MAX };
        let scanned = self.join_next_scan(caller.peer.ip(), &group, needed)?;
        let found = scanned.await.map_err(|_| no_response())??;
        let visible = found
            .names
            .iter()
            .take(needed)
            .filter(|(name, has_publishers)| {
                (*has_publishers || is_nacos) && self.is_visible(caller, &group, name)
            });
        let names = Vec::from_iter(visible.map(|(name, _)| name.clone()));
        Ok((if sees_all { found.count } else { names.len() }, names))
    }

    fn join_next_scan(
        self: &Rc<Self>,
        client: IpAddr,
        group: &DataInfoId,
        needed: usize,
    ) -> Result<oneshot::Receiver<ScanResult>, Refusal> {
        let mut scans = self.service_scans.by_group.borrow_mut();
        let has_task = scans.contains_key(group);
        let waiting = scans.entry(group.clone()).or_default();
        if waiting.len() >= limits::QUEUED_REQUESTS_MAX {
            let message = "too many service list requests are waiting; retry";
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        let (sender, receiver) = oneshot::channel();
        waiting.push((needed, sender));
        drop(scans);
        if !has_task {
            rt::spawn(Rc::clone(self).scan_group(client, group.clone()));
        }
        Ok(receiver)
    }

    /// Scans until no request for the group is left.
    async fn scan_group(self: Rc<Self>, client: IpAddr, group: DataInfoId) {
        let scans = &self.service_scans.by_group;
        while scans.borrow().get(&group).is_some_and(|it| !it.is_empty()) {
            let permit = self.control.read_permit(client).await;
            let waiting = scans.borrow_mut().insert(group.clone(), Vec::new());
            let needed = waiting.iter().flatten().map(|(needed, _)| *needed).max();
            let request = ControlRequest::Services(group.clone(), needed.unwrap_or_default());
            let names = match async { self.control.exchange(permit?, request).await }.await {
                Ok(ControlResponse::Services(names)) => Ok(Rc::from(names)),
                Ok(_) => Err(no_response()),
                Err(refusal) => Err(refusal),
            };
            for (_, sender) in waiting.into_iter().flatten() {
                // The client may have disconnected.
                let _ = sender.send(names.clone());
            }
        }
        scans.borrow_mut().remove(&group);
    }
}
