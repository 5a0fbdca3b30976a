//! The identity of a lease. It includes the owner, so one key cannot name another key's lease.

use std::sync::Arc;

use rollcall_protocol::json;
use rollcall_protocol::model::names::{DataInfoId, OwnerTag, RegisterId};
use rollcall_protocol::nacos::{placeholder, register_id_at};
use serde::{Deserialize, Serialize};

use super::request::{LeaseAction, LeaseRequest};
use crate::access::Caller;
use crate::leases::homes::LeaseSubject;

/// One owner's subject. Its leases are published on one virtual connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaseClient {
    pub(super) subject: LeaseSubject,
    /// `None` for a client without a key.
    pub(super) owner: Option<OwnerTag>,
}

impl LeaseClient {
    /// The instance or provider that it keeps alive.
    pub fn subject(&self) -> &LeaseSubject {
        &self.subject
    }

    /// Whether it uses the `/v1` API.
    pub(crate) fn is_provider(&self) -> bool {
        matches!(self.subject, LeaseSubject::Provider { .. })
    }

    /// Whether it is a placeholder that an administrator keeps. One address sends those of all hosts.
    pub fn is_imported_by(&self, caller: &Caller) -> bool {
        let has_key = caller.principal.as_ref().is_some_and(|it| &*it.name == placeholder::KEY);
        (caller.is_operator || has_key)
            && matches!(&self.subject, LeaseSubject::Provider { name, .. } if placeholder::register_id(name).is_some())
    }
}

/// Identifies a lease in the cluster. The clusters of one service sort next to each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaseKey {
    pub(super) client: LeaseClient,
    pub(super) service: DataInfoId,
    pub(super) cluster: Arc<str>,
}

impl LeaseKey {
    pub(super) fn new(request: &LeaseRequest, owner: Option<OwnerTag>) -> Self {
        let subject = request.subject.clone();
        Self {
            client: LeaseClient { subject, owner },
            service: request.service.clone(),
            cluster: Arc::clone(&request.cluster),
        }
    }

    /// The lease that a request names, if it is a deregistration.
    pub fn ended_by(request: &LeaseRequest, caller: &Caller) -> Option<Self> {
        (request.action == LeaseAction::End).then(|| Self::new(request, caller.owner_tag()))
    }

    /// The client whose connection publishes the lease.
    pub fn client(&self) -> &LeaseClient {
        &self.client
    }

    pub fn service(&self) -> &DataInfoId {
        &self.service
    }

    /// The id of the registration, before it is scoped to its owner. It is the same on every node,
    /// so a lease that two nodes publish during a handover is listed once.
    pub fn register_id(&self) -> RegisterId {
        match &self.client.subject {
            LeaseSubject::Instance { ip, port } => register_id_at(ip, *port, &self.cluster),
            LeaseSubject::Provider { name, .. } => {
                placeholder::register_id(name).unwrap_or_else(|| json::register_id(name))
            }
        }
    }

    /// The size of the names.
    pub(super) fn bytes(&self) -> usize {
        let (LeaseSubject::Instance { ip: name, .. } | LeaseSubject::Provider { name, .. }) =
            &self.client.subject;
        name.len() + self.service.len() + self.cluster.len()
    }
}
