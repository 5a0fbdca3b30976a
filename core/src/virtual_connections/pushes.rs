//! Takes the session's pushes to the calls and clients that wait for them, and reports their delivery.

use rollcall_meta_core::time_scale;
use rollcall_protocol::json;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::nacos::{InstanceFilter, service_info};
use smallvec::SmallVec;

use super::lists::OfferedList;
use super::{ListUpdate, TableEffect, TableHost, VirtualConnections};
use crate::access::ListFormat;
use crate::query::topic::Projection;
use crate::session::pushes::PushContent;
use crate::session::{Event, Session};

impl<H: TableHost> VirtualConnections<H> {
    pub(super) fn on_push(&mut self, id: ConnectId, number: u32, session: &mut Session) {
        let Some(takes_json) = self.connections.get(id).map(|it| it.kind.takes_json()) else {
            return;
        };
        if !self.host.has_room_for_response(id) {
            return session.on_blocked(id, number);
        }
        let Some(PushContent { key, version, changed, body, register_ids }) =
            session.push_content(id, number)
        else {
            return;
        };
        // A client that may not subscribe receives an empty list.
        let (service, is_denied) = (&key.data_info_id, key.projection == Projection::Empty);
        let mut lists = SmallVec::<_, 1>::new();
        match (is_denied, takes_json) {
            (false, _) => lists.push((body, register_ids, None)),
            (true, true) => {
                let json = json::encode(service, version, std::iter::empty());
                lists.push((json.into(), register_ids, None));
            }
            // Subscriptions with different filters share this push, but each needs its own list.
            (true, false) => {
                let time = time_scale::current(session.settings()).ref_time(version);
                lists.extend(register_ids.into_iter().filter_map(|name| {
                    let filter = self.filter_of(id, service, &name)?;
                    let json = service_info::encode_empty(service, filter, time);
                    Some((json.into(), vec![name], None))
                }));
            }
        }
        let is_spared = self.spares_poller(id);
        lists.retain_mut(|(json, register_ids, ref_time)| {
            register_ids.retain(|name| {
                let list = OfferedList { json, ref_time: None, version, changed };
                // The session may not have handled the end of a subscription or query yet.
                self.date_list(id, service, name, list).is_some_and(|list| {
                    *ref_time = list.ref_time.or(*ref_time);
                    let is_pushed =
                        self.offer_list(id, (service.clone(), name.clone()), list, is_denied);
                    if is_spared {
                        self.on_spared_list(id, name, changed, is_pushed);
                    }
                    is_pushed
                })
            });
            !register_ids.is_empty() && (takes_json || !json.is_empty())
        });
        if lists.is_empty() || is_spared {
            self.acknowledge(id, number);
        } else if self.host.has_room_for_push(id) {
            for (json, register_ids, ref_time) in lists {
                let update = ListUpdate { number, version, json, ref_time, register_ids };
                self.emit(TableEffect::Push(id, update));
            }
        } else {
            session.on_blocked(id, number);
        }
    }

    /// The filter of a Nacos subscription.
    fn filter_of(
        &self,
        id: ConnectId,
        service: &DataInfoId,
        name: &RegisterId,
    ) -> Option<&InstanceFilter> {
        let held = self.connections.get(id)?.grants.subscription(service, name)?;
        match held.format.as_ref()? {
            ListFormat::Instances(filter) => Some(filter),
            ListFormat::Json => None,
        }
    }

    /// A push was written to its socket.
    pub fn on_sent(&mut self, connect_id: ConnectId, request_id: u32) {
        self.connections.send(connect_id, Event::Sent { connect_id, request_id });
    }

    /// The client has answered a push.
    pub fn on_acknowledged(&mut self, connect_id: ConnectId, request_id: u32, is_delivered: bool) {
        self.connections
            .send(connect_id, Event::Acknowledged { connect_id, request_id, is_delivered });
    }

    /// Marks a push as sent and acknowledged, when no acknowledgement from the client will come.
    pub fn acknowledge(&mut self, id: ConnectId, number: u32) {
        if number != ListUpdate::NO_PUSH {
            self.on_sent(id, number);
            self.on_acknowledged(id, number, true);
        }
    }

    /// A connection has room for pushes again.
    pub fn on_writable(&mut self, id: ConnectId) {
        self.connections.send(id, Event::Writable(id));
    }

    /// Pushes the lists again that a client may have overwritten with an older response. They get the
    /// current time, in case the client has discarded them because its previous node's clock was ahead.
    pub(super) fn repeat_pushes(&mut self, id: ConnectId) {
        let connection = self.connections.get_mut(id);
        let due = connection.map(|it| it.repeats.take_due(self.now.monotonic));
        for (service, name) in due.into_iter().flatten() {
            self.renew_ref_time(id, &service, &name);
            self.push_again(id, &service, &name);
        }
    }
}
