//! Takes the session's pushes to the calls and clients that wait for them, and reports their delivery.

use crate::meta::time_scale;
use crate::model::names::ConnectId;
use crate::protocol::json;
use crate::protocol::nacos::service_info;
use crate::query::topic::Projection;
use crate::session::pushes::PushContent;
use crate::session::{Event, Session};

use super::{GatewayEffect, GatewayHost, GatewayTable, ListUpdate};

impl<H: GatewayHost> GatewayTable<H> {
    pub(super) fn on_push(&mut self, id: ConnectId, number: u32, session: &mut Session) {
        let Some(takes_json) = self.connections.get(id).map(|it| it.kind.takes_json()) else {
            return;
        };
        if !self.host.has_room_for_response(id) {
            return session.on_blocked(id, number);
        }
        let Some(PushContent {
            key,
            version,
            body,
            mut register_ids,
        }) = session.push_content(id, number)
        else {
            return;
        };
        // A client that may not subscribe receives an empty list.
        let (service, is_denied) = (&key.data_info_id, key.projection == Projection::Empty);
        let json = match (is_denied, takes_json) {
            (false, _) => body,
            (true, true) => json::encode(service, version, std::iter::empty()).into(),
            (true, false) => {
                let time = time_scale::current(session.settings()).ref_time(version);
                service_info::encode_empty(service, time).into()
            }
        };
        register_ids.retain(|name| {
            // The session may not have handled the end of a subscription or query yet.
            let connection = self.connections.get(id);
            connection.is_some_and(|it| it.grants.subscription(service, name).is_some())
                && self.offer_list(
                    id,
                    (service.clone(), name.clone()),
                    version,
                    is_denied,
                    &json,
                )
        });
        if register_ids.is_empty() || json.is_empty() && !takes_json || self.withholds_pushes(id) {
            self.acknowledge(id, number);
        } else if self.host.has_room_for_push(id) {
            self.emit(GatewayEffect::Push(
                id,
                ListUpdate {
                    number,
                    version,
                    json,
                    register_ids,
                },
            ));
        } else {
            session.on_blocked(id, number);
        }
    }

    /// A push was written to its socket.
    pub fn on_sent(&mut self, connect_id: ConnectId, request_id: u32) {
        self.connections.send(
            connect_id,
            Event::Sent {
                connect_id,
                request_id,
            },
        );
    }

    /// The client has answered a push.
    pub fn on_acknowledged(&mut self, connect_id: ConnectId, request_id: u32, is_delivered: bool) {
        self.connections.send(
            connect_id,
            Event::Acknowledged {
                connect_id,
                request_id,
                is_delivered,
            },
        );
    }

    /// Marks a push as sent and acknowledged, when no acknowledgement from the client will come.
    pub fn acknowledge(&mut self, id: ConnectId, number: u32) {
        self.on_sent(id, number);
        self.on_acknowledged(id, number, true);
    }

    /// A connection has room for pushes again.
    pub fn on_writable(&mut self, id: ConnectId) {
        self.connections.send(id, Event::Writable(id));
    }

    /// Pushes the lists again that a client may have overwritten with an older response.
    pub(super) fn repeat_pushes(&mut self, id: ConnectId) {
        let connection = self.connections.get_mut(id);
        let due = connection.map(|it| it.repeats.take_due(self.now.monotonic));
        for (service, name) in due.into_iter().flatten() {
            self.push_again(id, &service, &name);
        }
    }
}
