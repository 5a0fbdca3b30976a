//! Requests that front ends make for their clients: registrations with the session, and service
//! lookups across the cluster.

use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::model::names::{DataInfoId, Name, RegisterId};
use rollcall_core::protocol::dns::{Found, Sought};
use rollcall_core::protocol::nacos::Service;
use rollcall_core::session::Refusal;
use rollcall_core::session::answer::Answer;
use rollcall_core::session::request::{Declared, Request};
use rollcall_io::clock::Clock;

use crate::runtime::messages::{Ask, AskResponse};

use super::Gateway;
use super::connection::{Connection, Heard};
use super::permit::RequestPermit;

/// The reason why the session did not accept a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegistrationError {
    #[error("{0}")]
    Refused(Refusal),
    #[error("the connection is closed")]
    Closed,
}

impl Gateway {
    /// Publishes an instance on a connection.
    pub(crate) fn put(
        &self,
        connection: &Rc<Connection>,
        service: &DataInfoId,
        id: &RegisterId,
        text: &str,
    ) -> oneshot::Receiver<Answer> {
        let request = Request::Publisher {
            declared: self.declared(connection, service, id.clone()),
            boxes: Some([text].into_iter().collect()),
        };
        self.ask(connection, request)
    }

    /// Unpublishes an instance.
    pub(crate) fn withdraw(
        &self,
        connection: &Rc<Connection>,
        service: &DataInfoId,
        id: &RegisterId,
    ) -> oneshot::Receiver<Answer> {
        let declared = self.declared(connection, service, id.clone());
        self.ask(connection, Request::Withdraw(declared))
    }

    /// Awaits the response to a publish, and retries once if it was superseded.
    pub(crate) async fn see_to(
        &self,
        connection: &Rc<Connection>,
        service: &DataInfoId,
        id: &RegisterId,
        text: &str,
        answer: oneshot::Receiver<Answer>,
    ) -> Result<(), RegistrationError> {
        match taken(answer).await {
            // A removal stamped by a clock that runs ahead won. A new request is stamped later than
            // that removal.
            Err(RegistrationError::Refused(Refusal::Superseded { .. })) => {
                taken(self.put(connection, service, id, text)).await
            }
            result => result,
        }
    }

    /// The names of all services of a group that have instances, across the cluster.
    pub(crate) async fn list_services(&self, group: &Service) -> Result<Vec<String>, String> {
        let _seat = RequestPermit::take(&self.lists, limits::NACOS_LISTS_MAX)
            .ok_or("too many concurrent service list requests; retry")?;
        let of = group.data_info_id(&mut self.names.borrow_mut());
        match self.control.ask_control(Ask::Services(of)).await {
            Some(AskResponse::Services(names)) => Ok(names),
            _ => Err("service list not available: a node did not respond; retry".to_owned()),
        }
    }

    /// Searches the cluster for DNS names that match no service exactly. Returns `None` unless
    /// every node responds.
    pub(crate) async fn seek(&self, names: Vec<Sought>) -> Option<Vec<Found>> {
        match self.control.ask_control(Ask::Named(names)).await? {
            AskResponse::Named(found) => Some(found),
            _ => None,
        }
    }

    pub(crate) fn declared(
        &self,
        connection: &Connection,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
    ) -> Declared {
        let zone = self.worlds.zone_of(&register_id);
        let zone = zone.map(|zone| self.names.borrow_mut().intern(zone));
        Declared {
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
    pub(crate) fn ask(
        &self,
        connection: &Rc<Connection>,
        request: Request,
    ) -> oneshot::Receiver<Answer> {
        let number = connection.next_number();
        let answer = connection.await_answer(number);
        self.note(connection, Heard::Asked { number, request });
        answer
    }
}

pub(crate) async fn taken(answer: oneshot::Receiver<Answer>) -> Result<(), RegistrationError> {
    match answer.await {
        Ok(Answer::Refused(refused)) => Err(RegistrationError::Refused(refused.refusal)),
        Ok(_) => Ok(()),
        Err(_) => Err(RegistrationError::Closed),
    }
}
