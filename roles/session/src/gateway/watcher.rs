//! A subscriber within the process. It receives lists as JSON, without a socket.

use std::rc::Rc;

use rollcall_core::access::Grant;
use rollcall_core::virtual_connections::ClientKind;
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::refusal::Refusal;

use super::{Call, Endpoints, Gateway, ListSink, Outlet};

/// Subscribes to any number of services over one connection, which ends on drop. It also ends if a
/// change of the keys ends one of its grants.
pub(crate) struct ListWatcher {
    gateway: Rc<Gateway>,
    id: ConnectId,
}

impl ListWatcher {
    pub(crate) fn new(
        gateway: &Rc<Gateway>,
        kind: ClientKind,
        endpoints: Endpoints,
        sink: Rc<dyn ListSink>,
    ) -> Result<Self, Refusal> {
        let id = gateway.update(|table| table.open(kind, endpoints.peer, endpoints.local))?;
        gateway.table.borrow_mut().host.insert(id, Outlet::Sink(sink));
        Ok(Self { gateway: Rc::clone(gateway), id })
    }

    /// Subscribes under the connection's name, and waits until that is accepted.
    pub(crate) async fn follow(&self, grant: &Grant, is_long_poll: bool) -> Result<(), Refusal> {
        let name = RegisterId::new(self.gateway.table().name_of(self.id));
        self.count_traffic(ClientTraffic::received(grant.service().len()));
        let accepted = self.gateway.call(|table, call| match is_long_poll {
            true => table.long_poll(self.id, grant, name, call),
            false => table.watch(self.id, grant, name, call),
        });
        accepted.await.map(drop)
    }

    /// Subscribes for a caller that has its own timeout for a list that never comes.
    pub(crate) fn subscribe(&self, grant: &Grant, name: &RegisterId) {
        self.gateway.update(|table| table.watch(self.id, grant, name.clone(), Call::Ignored));
    }

    pub(crate) fn count_traffic(&self, traffic: ClientTraffic) {
        self.gateway.table.borrow_mut().count_traffic(self.id, traffic);
    }

    /// Ends a subscription.
    pub(crate) fn unsubscribe(&self, service: &DataInfoId, name: &RegisterId) {
        self.gateway.update(|table| table.remove_subscription(self.id, service, name));
    }

    /// Acknowledges the push `number`, so that the session sends the next version.
    pub(crate) fn acknowledge(&self, number: u32) {
        self.gateway.update(|table| table.acknowledge(self.id, number));
    }

    /// Ends all subscriptions. The sink is notified in a later turn.
    pub(crate) fn close(&self) {
        self.gateway.close(self.id, SocketEndedBy::Peer);
    }
}

impl Drop for ListWatcher {
    fn drop(&mut self) {
        self.close();
    }
}
