//! Subscriptions and one-time queries of Nacos clients, which wait for their first list.

use std::rc::Rc;

use bytes::Bytes;
use rollcall_core::auth::Permission;
use rollcall_core::gateway::{Caller, Grant, ListFormat, Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::model::names::RegisterId;
use rollcall_core::protocol::nacos::{InstanceFilter, NacosService, service_info};
use rollcall_io::executor::rt;

use crate::session::gateway::requests::accepted;
use crate::session::gateway::{Gateway, GatewayConnection};

use super::Nacos;

/// The subscription of a one-time query. It ends on drop, because the client may disconnect.
struct Query<'a> {
    gateway: &'a Gateway,
    connection: &'a Rc<GatewayConnection>,
    grant: &'a Grant,
    id: RegisterId,
}

impl Drop for Query<'_> {
    fn drop(&mut self) {
        self.connection.cancel_list(&self.id);
        let service = self.grant.service();
        drop(self.gateway.unsubscribe(self.connection, service, &self.id));
    }
}

impl Nacos {
    /// Returns the current list, by subscribing until the first push.
    pub(super) async fn query(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        filter: InstanceFilter,
    ) -> Result<Bytes, Refusal> {
        let query = Query {
            gateway: &self.gateway,
            connection,
            grant,
            id: RegisterId::new(&format!("{}?{}", connection.name, connection.next_number())),
        };
        let list = self.subscribe_and_wait(connection, grant, &query.id, filter, true);
        list.await
    }

    /// The list in the response to an unsubscribe. Clients need one even if it is not available.
    pub(super) async fn last_list(
        &self,
        connection: &Rc<GatewayConnection>,
        caller: &Caller,
        service: &NacosService,
        clusters: &str,
    ) -> Bytes {
        let filter = self.instance_filter(clusters, false, false);
        if let Ok(grant) = self.authorize(caller, Permission::Subscribe, service)
            && let Ok(list) = self.query(connection, &grant, filter).await
        {
            return list;
        }
        service_info::encode_empty(&service.id(), 0).into()
    }

    /// Subscribes and waits for the first list. With `is_once`, that list is not also pushed.
    pub(super) async fn subscribe_and_wait(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        filter: InstanceFilter,
        is_once: bool,
    ) -> Result<Bytes, Refusal> {
        let list = connection.await_list(id.clone(), is_once);
        let format = ListFormat::Instances(filter);
        if let Err(error) = accepted(self.gateway.subscribe(connection, grant, id, format)).await {
            connection.cancel_list(id);
            return Err(error.into());
        }
        let unavailable = |message| Err(Refusal::new(RefusalKind::Unavailable, message));
        match rt::timeout(limits::NACOS_LIST_TIMEOUT, list).await {
            Some(Ok(list)) if list.is_empty() => {
                unavailable("the list of this service exceeds [session] list_bytes_max")
            }
            Some(Ok(list)) => Ok(list),
            Some(Err(_)) | None => {
                connection.cancel_list(id);
                unavailable("instance list not available yet; retry")
            }
        }
    }

    pub(super) fn instance_filter(
        &self,
        clusters: &str,
        only_healthy: bool,
        is_grouped: bool,
    ) -> InstanceFilter {
        InstanceFilter {
            clusters: self.gateway.names.borrow_mut().intern(clusters),
            only_healthy,
            is_grouped,
        }
    }
}
