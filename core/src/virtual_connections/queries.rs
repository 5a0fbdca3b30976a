//! Queries. The home core answers one from its cache if the list is unchanged. Otherwise the query
//! subscribes until a list arrives.

use bytes::Bytes;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, Name, RegisterId};
use rollcall_protocol::model::traffic::ClientTraffic;
use rollcall_protocol::nacos::InstanceFilter;

use super::lists::ListCallKind;
use super::requests::closed;
use super::{TableHost, VirtualConnections};
use crate::access::{Grant, ListFormat, check_name};
use crate::limits;
use crate::sdk_answers;
use crate::session::core_message::{Barrier, BarrierKind, ListLookup, Projection};

/// A query that waits for the home core.
pub(super) struct PendingLookup<C> {
    pub(super) connection: ConnectId,
    grant: Grant,
    filter: InstanceFilter,
    call: C,
}

impl<H: TableHost> VirtualConnections<H> {
    /// Returns the current list of the grant's service.
    pub fn query(&mut self, id: ConnectId, grant: &Grant, filter: InstanceFilter, call: H::Call) {
        let number = self.next_number();
        let Some(connection) = self.connections.open_mut(id) else {
            return self.respond(call, Err(closed()));
        };
        let query = PendingLookup { connection: id, grant: grant.clone(), filter, call };
        if self.lookups.len() >= limits::LOOKUPS_MAX
            || check_name("application name", &connection.app).is_err()
        {
            return self.subscribe_once(number, query);
        }
        let is_refresh = sdk_answers::redates_lists(connection.sdk);
        let projection = Projection::Instances(query.filter.clone());
        self.look_up(id, number, grant.service().clone(), projection, is_refresh);
        self.lookups.insert(number, query);
    }

    /// Asks the home core for a list that needs no subscription.
    #[inline]
    pub(super) fn look_up(
        &mut self,
        id: ConnectId,
        number: u32,
        service: DataInfoId,
        projection: Projection,
        is_refresh: bool,
    ) {
        if let Some(connection) = self.connections.get(id) {
            let (peer, app) = (connection.peer, Name::clone(&connection.app));
            let lookup = ListLookup { projection, peer, app, is_refresh, is_pinned: false };
            let kind = BarrierKind::Lookup(Box::new(lookup));
            self.barriers.push(Barrier { number, service, kind });
        }
    }

    pub(super) fn on_looked_up(&mut self, number: u32, list: Option<Bytes>) {
        let Some(query) = self.lookups.remove(&number) else {
            return;
        };
        // In every other case, the subscription waits or gives the reason for a refusal.
        if let Some(list) = list
            && !list.is_empty()
            && self.is_open(query.connection)
            && !self.may_be_deposed()
            && self.options.guard.check(&query.grant, Permission::Subscribe).is_ok()
            && self.host.has_room_for_response(query.connection)
        {
            self.count_traffic(query.connection, ClientTraffic::sent(list.len()));
            let reply = self.query_reply(
                query.connection,
                query.grant.service(),
                &query.filter,
                list,
                true,
            );
            return self.respond(query.call, Ok(reply));
        }
        self.subscribe_once(number, query);
    }

    fn subscribe_once(&mut self, number: u32, query: PendingLookup<H::Call>) {
        let PendingLookup { connection, grant, filter, call } = query;
        let name = RegisterId::new(&format!("{}?{number}", self.name_of(connection)));
        let format = ListFormat::Instances(filter);
        self.begin_list_call(connection, &grant, name, format, ListCallKind::Query, call);
    }
}
