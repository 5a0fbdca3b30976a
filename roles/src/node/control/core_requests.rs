//! Serves the requests that a data core cannot answer alone, because they need other cores or other
//! nodes.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_core::meta::MetaCommand;
use rollcall_core::model::names::DataInfoId;
use rollcall_io::clock::Clock;

use super::Control;
use crate::admin;
use crate::runtime::messages::{ControlRequest, ControlResponse, OverrideRequest};
use crate::session::nacos::persistent;

impl Control {
    /// Serves one request. Returns `None` if no response is available.
    pub(super) async fn on_core_request(
        self: Rc<Self>,
        request: ControlRequest,
    ) -> Option<ControlResponse> {
        Some(match request {
            ControlRequest::Services(of) => {
                ControlResponse::Services(admin::service_names(self as _, of).await?)
            }
            ControlRequest::Resolve(names) => {
                ControlResponse::Resolve(admin::services_named(self as _, names).await?)
            }
            ControlRequest::Forward(home, forwarded) => {
                ControlResponse::Forward(self.member.get()?.forward_request(home, forwarded).await?)
            }
            ControlRequest::Store(client, id, value) => {
                ControlResponse::Store(self.store_persistent(client, id, value).await)
            }
            ControlRequest::Override(request) => {
                let OverrideRequest {
                    caller,
                    service,
                    address,
                    change,
                } = &*request;
                let changed =
                    admin::overrides::change_for_client(&*self, caller, service, address, change);
                ControlResponse::Override(changed.await)
            }
            ControlRequest::Instances(service, address) => {
                let instances = admin::overrides::instances_of(&*self, &service, address.as_ref());
                ControlResponse::Instances(instances.await)
            }
            ControlRequest::Readiness => ControlResponse::Readiness(admin::readiness(&*self)),
        })
    }

    /// Stores or removes a persistent Nacos instance, with a version above the stored one.
    async fn store_persistent(
        &self,
        client: IpAddr,
        id: DataInfoId,
        value: Option<Arc<str>>,
    ) -> Result<(), String> {
        let stored = {
            let meta = self.settings.state();
            persistent::check_client(&meta, client)?;
            persistent::check_room(&meta, &id, value.as_deref())
                .inspect_err(|_| self.refused_settings.update(|count| count + 1))?;
            meta.provided(&id).map(|stored| stored.version)
        };
        let now = i64::try_from(Clock::now().wall_ms).unwrap_or(i64::MAX);
        let version = stored.map_or(now, |stored| now.max(stored.saturating_add(1)));
        let command = match value {
            Some(value) => MetaCommand::Put {
                data_info_id: id,
                version,
                value,
            },
            None => MetaCommand::Remove {
                data_info_id: id,
                version,
            },
        };
        let proposed = admin::AdminNode::propose(self, command).await;
        proposed.map(drop).map_err(|why| why.to_string())
    }
}
