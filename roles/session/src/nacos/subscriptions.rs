//! Subscriptions and one-time queries of Nacos clients, which wait for their first list.

use std::rc::Rc;

use bytes::Bytes;
use futures_channel::oneshot;
use rollcall_core::auth::Permission;
use rollcall_core::gateway::{
    Caller, Grant, ListCallKind, ListFormat, Refusal, RefusalKind, SubscriptionId,
};
use rollcall_core::limits;
use rollcall_core::model::names::RegisterId;
use rollcall_core::protocol::nacos::{InstanceFilter, NacosService, service_info};
use rollcall_io::executor::rt;

use crate::gateway::requests::accepted;
use crate::gateway::{Gateway, GatewayConnection};

use super::Nacos;

/// A call that waits for a list. It ends on drop, because the client may cancel it.
struct WaitingCall<'a> {
    gateway: &'a Gateway,
    connection: &'a Rc<GatewayConnection>,
    id: SubscriptionId,
    number: u32,
    kind: ListCallKind,
}

impl Drop for WaitingCall<'_> {
    fn drop(&mut self) {
        let (connection, (service, id)) = (self.connection, &self.id);
        connection
            .list_calls
            .borrow_mut()
            .end(self.id.clone(), self.number);
        if self.kind == ListCallKind::Query {
            drop(self.gateway.unsubscribe(connection, service, id));
        }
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
        let id = RegisterId::new(&format!("{}?{}", connection.name, connection.next_number()));
        let list = self.first_list(connection, grant, id, filter, ListCallKind::Query);
        list.await?.ok_or_else(no_list)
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

    /// Subscribes and returns the current list, even if an overlapping call unsubscribes.
    pub(super) async fn subscribe_and_wait(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: &RegisterId,
        filter: InstanceFilter,
        kind: ListCallKind,
    ) -> Result<Bytes, Refusal> {
        let list = self.first_list(connection, grant, id.clone(), filter.clone(), kind);
        match list.await? {
            Some(list) => Ok(list),
            None => self.query(connection, grant, filter).await,
        }
    }

    /// Subscribes and waits for the first list. Returns `None` if the subscription ends first.
    async fn first_list(
        &self,
        connection: &Rc<GatewayConnection>,
        grant: &Grant,
        id: RegisterId,
        filter: InstanceFilter,
        kind: ListCallKind,
    ) -> Result<Option<Bytes>, Refusal> {
        let response =
            self.gateway
                .subscribe(connection, grant, &id, ListFormat::Instances(filter));
        let call = WaitingCall {
            gateway: &self.gateway,
            connection,
            id: (grant.service().clone(), id),
            number: connection.next_number(),
            kind,
        };
        let (sender, list) = oneshot::channel();
        connection
            .list_calls
            .borrow_mut()
            .begin(call.id.clone(), call.number, kind, sender);
        accepted(response).await?;
        let list = rt::timeout(limits::NACOS_LIST_TIMEOUT, list).await;
        let list = list.ok_or_else(no_list)?.ok();
        if list.as_ref().is_some_and(Bytes::is_empty) {
            let message = "the list of this service exceeds [session] list_bytes_max";
            return Err(Refusal::new(RefusalKind::Unavailable, message));
        }
        Ok(list)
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

fn no_list() -> Refusal {
    Refusal::new(
        RefusalKind::Unavailable,
        "instance list not available yet; retry",
    )
}
