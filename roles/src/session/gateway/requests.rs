//! Requests that front ends make for their clients: registrations with the session, and service
//! lookups across the cluster.

use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::model::names::{DataInfoId, Name, RegisterId};
use rollcall_core::protocol::dns::{NameMatch, NameSearch};
use rollcall_core::protocol::nacos::NacosService;
use rollcall_core::session::RefusalReason;
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::ClientResponse;
use rollcall_io::clock::Clock;

use crate::runtime::messages::{ControlRequest, ControlResponse};

use super::Gateway;
use super::connection::{GatewayConnection, GatewayEvent};
use super::permit::RequestPermit;

/// The reason why the session did not accept a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistrationError {
    #[error("{0}")]
    Refused(RefusalReason),
    #[error("the connection is closed")]
    Closed,
}

impl RegistrationError {
    /// Whether the session keeps the registration, and passes it on when its owner answers.
    pub(crate) fn is_kept(&self) -> bool {
        matches!(self, Self::Refused(RefusalReason::Unconfirmed))
    }
}

impl Gateway {
    /// Publishes an instance on a connection.
    pub(crate) fn publish(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &DataInfoId,
        id: &RegisterId,
        text: &str,
    ) -> oneshot::Receiver<ClientResponse> {
        let request = ClientRequest::Publisher {
            info: self.registration(connection, service, id.clone()),
            boxes: Some([text].into_iter().collect()),
        };
        self.submit(connection, request)
    }

    /// Unpublishes an instance.
    pub(crate) fn unpublish(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> oneshot::Receiver<ClientResponse> {
        let registration = self.registration(connection, service, id.clone());
        self.submit(connection, ClientRequest::Withdraw(registration))
    }

    /// Awaits the response to a publish, and retries once if it was superseded.
    pub(crate) async fn confirm_publish(
        &self,
        connection: &Rc<GatewayConnection>,
        service: &DataInfoId,
        id: &RegisterId,
        text: &str,
        response: oneshot::Receiver<ClientResponse>,
    ) -> Result<(), RegistrationError> {
        match accepted(response).await {
            // A removal stamped by a clock that runs ahead won. A new request is stamped later than
            // that removal.
            Err(RegistrationError::Refused(RefusalReason::Superseded { .. })) => {
                accepted(self.publish(connection, service, id, text)).await
            }
            result => result,
        }
    }

    /// The names of all services of a group that have instances, across the cluster.
    pub(crate) async fn list_services(&self, group: &NacosService) -> Result<Vec<String>, String> {
        let _permit =
            RequestPermit::acquire(&self.service_list_requests, limits::NACOS_SERVICE_SCANS_MAX)
                .ok_or("too many concurrent service list requests; retry")?;
        let group_id = group.data_info_id(&mut self.names.borrow_mut());
        match self
            .control
            .request(ControlRequest::Services(group_id))
            .await
        {
            Some(ControlResponse::Services(names)) => Ok(names),
            _ => Err("service list not available: a node did not respond; retry".to_owned()),
        }
    }

    /// Searches the cluster for DNS names that match no service exactly. Returns `None` unless
    /// every node responds.
    pub(crate) async fn search_names(&self, names: Vec<NameSearch>) -> Option<Vec<NameMatch>> {
        match self.control.request(ControlRequest::Resolve(names)).await? {
            ControlResponse::Resolve(found) => Some(found),
            _ => None,
        }
    }

    pub(crate) fn registration(
        &self,
        connection: &GatewayConnection,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
    ) -> RegistrationInfo {
        let zone = self.visibility.zone_of(&register_id);
        let zone = zone.map(|zone| self.names.borrow_mut().intern(zone));
        RegistrationInfo {
            data_info_id: data_info_id.clone(),
            register_id,
            // These protocols have no versions. The last write wins, from whichever connection.
            version: 1,
            timestamp: i64::try_from(Clock::now().wall_ms).unwrap_or(i64::MAX),
            zone: zone.unwrap_or_else(|| Name::clone(&self.zone)),
            app: Name::clone(&connection.app.borrow()),
        }
    }

    /// Queues a request for the session and returns a receiver for the response.
    pub(crate) fn submit(
        &self,
        connection: &Rc<GatewayConnection>,
        request: ClientRequest,
    ) -> oneshot::Receiver<ClientResponse> {
        let number = connection.next_number();
        let response = connection.await_response(number);
        self.queue_event(connection, GatewayEvent::Request { number, request });
        response
    }
}

pub(crate) async fn accepted(
    response: oneshot::Receiver<ClientResponse>,
) -> Result<(), RegistrationError> {
    match response.await {
        Ok(ClientResponse::Refused(refused)) => Err(RegistrationError::Refused(refused.refusal)),
        Ok(_) => Ok(()),
        Err(_) => Err(RegistrationError::Closed),
    }
}
