//! Publishes the persistent instances whose home is this node, for slot owners of earlier releases. No
//! client would repeat such a registration, so it is repeated here until the session accepts it.

use std::collections::BTreeMap;

use crate::gateway::stored::{Author, HomePublisher, HomeRequest};
use crate::model::names::{ConnectId, DataInfoId, RegisterId};
use crate::session::RefusalReason;

use super::requests::{Outcome, Pending};
use super::writes::Publication;
use super::{ClientKind, GatewayEffect, GatewayHost, GatewayTable};

/// A service, and the id under which the session knows an instance.
type StoredKey = (DataInfoId, RegisterId);

#[derive(Default)]
pub(super) struct StoredState {
    connection: Option<ConnectId>,
    /// The instances that are not accepted yet, each with its request if that is unanswered.
    unlisted: BTreeMap<StoredKey, (Publication, Option<u32>)>,
}

impl<H: GatewayHost> GatewayTable<H> {
    /// Carries out the requests of a home.
    pub fn publish_stored(&mut self, home: &mut HomePublisher) {
        let connection = self.stored_connection(home);
        for request in std::mem::take(&mut home.requests) {
            match (request, connection) {
                (HomeRequest::Publish(grant, name, text, cause), Some(id)) => {
                    self.explain_publish(id, &grant, &name, cause);
                    self.submit_stored(id, Publication { grant, name, text });
                }
                (HomeRequest::Remove(grant, name, cause), Some(id)) => {
                    self.stored.unlisted.remove(&(grant.service().clone(), grant.scope(&name)));
                    self.remove(id, &grant, &name, cause);
                }
                // The next connection publishes what is listed then.
                (_, None) => {}
            }
        }
    }

    /// Whether a connection publishes the instances of the home.
    pub(crate) fn publishes_stored(&self, id: ConnectId) -> bool {
        self.stored.connection == Some(id)
    }

    /// The open connection. It can be closed like any client's; its successor publishes everything.
    fn stored_connection(&mut self, home: &mut HomePublisher) -> Option<ConnectId> {
        if self.stored.connection.is_some_and(|id| !self.is_open(id)) {
            self.stored = StoredState::default();
        }
        if self.stored.connection.is_none() && !home.is_empty() && !self.condition.is_stopping {
            match self.open(ClientKind::Stored, Author::ADDRESS, Author::ADDRESS) {
                Ok(id) => {
                    self.stored.connection = Some(id);
                    home.republish();
                }
                Err(refusal) => self.emit(GatewayEffect::StoredRefused(String::new(), refusal)),
            }
        }
        self.stored.connection
    }

    fn submit_stored(&mut self, id: ConnectId, publication: Publication) {
        let Publication { grant, name, text } = &publication;
        let (service, session_id) = (grant.service().clone(), grant.scope(name));
        let request = self.publish(id, grant, name, text);
        let number = request.as_ref().ok().copied();
        self.stored.unlisted.insert((service.clone(), session_id.clone()), (publication, number));
        self.await_result(id, request, Pending::Stored(service, session_id));
    }

    pub(super) fn on_stored(&mut self, number: u32, key: &StoredKey, outcome: Outcome) {
        let unlisted = self.stored.unlisted.get_mut(key);
        let Some((publication, request)) =
            unlisted.filter(|(_, it)| it.is_none_or(|it| it == number))
        else {
            return;
        };
        *request = None;
        match (outcome, self.stored.connection) {
            // The session keeps an unconfirmed registration, and passes it on.
            (Ok(()) | Err(RefusalReason::Unconfirmed), _) => drop(self.stored.unlisted.remove(key)),
            // The next request is stamped later than the removal that has won.
            (Err(RefusalReason::Superseded { by }), Some(id))
                if by.version == 1 && by.stamp < u64::MAX =>
            {
                let publication = publication.clone();
                self.submit_stored(id, publication);
            }
            (Err(reason), _) => {
                let text = publication.text.clone();
                self.emit(GatewayEffect::StoredRefused(text, reason.into()));
            }
        }
    }

    pub(super) fn retry_stored(&mut self) {
        let Some(id) = self.stored.connection.filter(|&it| self.is_open(it)) else {
            return;
        };
        let refused = self.stored.unlisted.extract_if(.., |_, (_, request)| request.is_none());
        for (_, (publication, _)) in Vec::from_iter(refused) {
            self.submit_stored(id, publication);
        }
    }
}
