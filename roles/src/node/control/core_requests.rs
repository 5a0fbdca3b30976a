//! Serves the requests that a data core cannot answer alone, because they need other cores or other
//! nodes.

use std::rc::Rc;

use rollcall_admin as admin;
use rollcall_base::messages::{ControlRequest, ControlResponse, OverrideRequest};

use super::Control;

impl Control {
    /// Serves one request. Returns `None` if no response is available.
    pub(super) async fn on_core_request(
        self: Rc<Self>,
        request: ControlRequest,
    ) -> Option<ControlResponse> {
        Some(match request {
            ControlRequest::Services(of, needed) => {
                ControlResponse::Services(admin::catalog::group_names(self as _, of, needed).await?)
            }
            ControlRequest::Catalog(request) => {
                ControlResponse::Catalog(admin::catalog::answer(&*self, &request).await)
            }
            ControlRequest::Resolve(names) => {
                ControlResponse::Resolve(admin::dns_names::resolve(self as _, names).await?)
            }
            ControlRequest::Store(request) => ControlResponse::Store(self.store(*request).await),
            ControlRequest::Config(request) => {
                ControlResponse::Config(self.write_for_client(*request).await)
            }
            ControlRequest::ConfigVersions(query) => {
                ControlResponse::ConfigVersions(self.versions_for_client(*query).await)
            }
            ControlRequest::ConfigVersion(id) => {
                ControlResponse::ConfigVersion(self.version_for_client(id).await)
            }
            ControlRequest::ClusterPorts => {
                ControlResponse::ClusterPorts(self.cluster_ports().await)
            }
            ControlRequest::Override(request) => {
                let OverrideRequest { caller, service, address, change } = &*request;
                let node: Rc<dyn admin::AdminNode> = self;
                let changed =
                    admin::overrides::change_for_client(&node, caller, service, address, change);
                ControlResponse::Override(changed.await)
            }
            ControlRequest::Instances(service, address) => {
                let instances = admin::overrides::instances_of(&*self, &service, address.as_ref());
                ControlResponse::Instances(instances.await)
            }
            ControlRequest::History(filter) => {
                ControlResponse::History(admin::history::json_for_client(&*self, *filter).await)
            }
            ControlRequest::CatchUp => {
                admin::settings::catch_up(&*self).await.ok()?;
                ControlResponse::CaughtUp
            }
            ControlRequest::Readiness => ControlResponse::Readiness(admin::readiness(&*self)),
        })
    }
}
