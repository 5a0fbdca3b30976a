//! Lists the services of a group. That scans every service of the cluster, so equal requests share a
//! scan. A request never joins one that has begun, which could miss the client's last registration.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_core::gateway::{Caller, Refusal, RefusalKind, check_service};
use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::nacos::NacosService;
use rollcall_io::executor::rt;

use crate::runtime::messages::{ControlRequest, ControlResponse};

use super::Gateway;
use super::control::no_response;

type ScanResult = Result<Rc<[String]>, Refusal>;

/// The requests that wait for the next scan, for each group that has a scanning task.
#[derive(Default)]
pub(super) struct ServiceScans(RefCell<BTreeMap<DataInfoId, Vec<oneshot::Sender<ScanResult>>>>);

impl Gateway {
    /// The sorted names of a group's services that have instances and that the caller may see.
    pub(crate) async fn list_services(
        self: &Rc<Self>,
        caller: &Caller,
        group: &NacosService,
    ) -> Result<Vec<String>, Refusal> {
        let group = group.id();
        check_service(&group)?;
        self.authorize_listing(caller)?;
        let scanned = self.join_next_scan(caller.peer.ip(), &group)?;
        let names = scanned.await.map_err(|_| no_response())??;
        let visible = names
            .iter()
            .filter(|name| self.is_visible(caller, &group, name));
        Ok(visible.cloned().collect())
    }

    fn join_next_scan(
        self: &Rc<Self>,
        client: IpAddr,
        group: &DataInfoId,
    ) -> Result<oneshot::Receiver<ScanResult>, Refusal> {
        let mut scans = self.service_scans.0.borrow_mut();
        let has_task = scans.contains_key(group);
        let waiting = scans.entry(group.clone()).or_default();
        if waiting.len() >= limits::QUEUED_REQUESTS_MAX {
            let message = "too many service list requests are waiting; retry";
            return Err(Refusal::new(RefusalKind::Busy, message));
        }
        let (sender, receiver) = oneshot::channel();
        waiting.push(sender);
        drop(scans);
        if !has_task {
            rt::spawn(Rc::clone(self).scan_group(client, group.clone()));
        }
        Ok(receiver)
    }

    /// Scans until no request for the group is left.
    async fn scan_group(self: Rc<Self>, client: IpAddr, group: DataInfoId) {
        let scans = &self.service_scans.0;
        while scans.borrow().get(&group).is_some_and(|it| !it.is_empty()) {
            let permit = self.control.read_permit(client).await;
            let waiting = scans.borrow_mut().insert(group.clone(), Vec::new());
            let request = ControlRequest::Services(group.clone());
            let names = match async { self.control.exchange(permit?, request).await }.await {
                Ok(ControlResponse::Services(names)) => Ok(Rc::from(names)),
                Ok(_) => Err(no_response()),
                Err(refusal) => Err(refusal),
            };
            for sender in waiting.into_iter().flatten() {
                // The client may have disconnected.
                let _ = sender.send(names.clone());
            }
        }
        scans.borrow_mut().remove(&group);
    }
}
