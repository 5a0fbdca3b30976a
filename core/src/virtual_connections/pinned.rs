//! Answers the calls of clients whose pushes are stopped, with the lists from the time of the stop.

use rollcall_protocol::model::names::ConnectId;

use super::lists::{ListCallKind, OfferedList};
use super::{ClientKind, ListUpdate, TableEffect, TableHost, VirtualConnections};
use crate::session::core_message::PinnedList;

impl<H: TableHost> VirtualConnections<H> {
    /// Looks up the pinned list for a call whose first push may be withheld.
    pub(super) fn on_pushes_stopped(&mut self, number: u32) {
        if let Some(call) = self.lists.get(number) {
            let (id, service) = (call.connection, call.grant.service().clone());
            self.look_up(id, number, service, call.projection(), false);
        }
    }

    pub(super) fn on_pinned(&mut self, number: u32, list: PinnedList) {
        if let Some(id) = self.lookups.get(&number).map(|it| it.connection) {
            let is_taken = !list.is_substitute || self.needs_substitute(id);
            return self.on_looked_up(number, is_taken.then_some(list.body));
        }
        // A call that does not take the list asks again at its next check.
        let Some(call) = self.lists.get(number).filter(|it| it.is_accepted) else {
            return;
        };
        let (id, kind) = (call.connection, call.kind);
        let (service, name) = (call.grant.service().clone(), call.name.clone());
        let has_list = kind == ListCallKind::Watch { is_long_poll: true };
        if list.is_substitute && (has_list || !self.needs_substitute(id))
            || !self.host.has_room_for_response(id)
        {
            return;
        }
        let PinnedList { version, body: json, .. } = list;
        let offered = OfferedList { json: &json, ref_time: None, version, changed: version };
        let Some(offered) = self.date_list(id, &service, &name, offered) else {
            return;
        };
        self.offer_list(id, (service.clone(), name.clone()), offered, true);
        match kind {
            // The subscription is still due its first push.
            ListCallKind::Subscribe => self.renew_ref_time(id, &service, &name),
            ListCallKind::Watch { .. } => {
                let (number, register_ids) = (ListUpdate::NO_PUSH, vec![name]);
                let update = ListUpdate { number, version, json, ref_time: None, register_ids };
                self.emit(TableEffect::Push(id, update));
            }
            ListCallKind::Query | ListCallKind::Poll => {}
        }
    }

    /// Whether a client may drop its list after a failure. The SDKs keep theirs, and only they use gRPC or UDP.
    fn needs_substitute(&self, id: ConnectId) -> bool {
        self.connections.get(id).is_some_and(|it| match it.kind {
            ClientKind::Grpc => false,
            ClientKind::Poller => it.peer.port() == 0,
            ClientKind::Watch | ClientKind::Cache => true,
        })
    }
}
