//! The worker's side of everything but Bolt: gateway connections, DNS and remote data centers. It
//! also applies the stored values that configure them.

use std::collections::BTreeMap;
use std::rc::Rc;

use rollcall_core::auth::{Key, Loss};
use rollcall_core::data;
use rollcall_core::meta::centers::Center;
use rollcall_core::model::names::{ConnectId, CoreId, DataInfoId};
use rollcall_core::protocol::nacos::Settings;
use rollcall_core::session::Event;
use rollcall_core::session::answer::ReplyTo;
use rollcall_io::net::{EndedBy, Reason, Service};

use crate::session::bolt::{Bolt, Roles};
use crate::session::gateway::Heard;
use crate::session::nacos::persistent::is_of_nacos;

use super::Driver;

impl Driver {
    /// Runs the gateway's sweep and hands its queued events to the engine. Returns false if none
    /// were handled.
    pub(super) fn hear_foreign(&mut self) -> bool {
        self.frontends.apis.look(self.now().monotonic);
        if self.frontends.apis.is_quiet() || !self.transport.mesh.has_room() {
            return false;
        }
        let apis = Rc::clone(&self.frontends.apis);
        for message in apis.gateway.control.take_for_control() {
            self.tell_control(message);
        }
        for service in apis.nacos.take_renewed() {
            self.roles
                .engine
                .handle_data_event(data::Event::Renew(service));
        }
        for connection in apis.gateway.take_unheard() {
            apis.gateway
                .hear(&connection, |heard| self.roles.hear(connection.id, heard));
        }
        true
    }

    /// Answers DNS questions. Returns false if there were none.
    pub(super) fn hear_questions(&mut self) -> bool {
        let now = self.now().monotonic;
        let dns = self.frontends.dns.as_ref();
        dns.is_some_and(|dns| {
            dns.look(now);
            dns.serve(now)
        })
    }

    /// Hands the lists from remote data centers to the engine. Returns false if none were handled.
    pub(super) fn hear_centers(&mut self) -> bool {
        if self.frontends.centers.is_quiet() || !self.transport.mesh.has_room() {
            return false;
        }
        for told in self.frontends.centers.take() {
            self.roles.engine.enqueue(Event::FromCenter(told));
        }
        true
    }

    /// Applies a change of the stored value `stored`, or of all values if it is `None`.
    pub(super) fn follow_stored(&mut self, stored: Option<&DataInfoId>) {
        if stored.is_none_or(Center::is_stored_as) {
            self.follow_centers();
        }
        if stored.is_none_or(Key::is_stored_as) {
            self.follow_keys(stored);
        }
        if let Some(service) = stored.and_then(Settings::service) {
            self.frontends.apis.nacos.renew_later(service);
        }
        self.keep_persistent(stored);
    }

    /// Reloads the access keys, and disconnects the clients that lost a permission, so that they
    /// are authorized again when they reconnect. Their publishers get a grace period, unless the
    /// client may not publish at all.
    pub(super) fn follow_keys(&mut self, stored: Option<&DataInfoId>) {
        let keys = Rc::clone(self.frontends.apis.gateway.keys());
        let operators = self.roles.engine.session().operators();
        let former = keys.borrow_mut().read(operators);
        if stored.is_none() {
            return;
        }
        // Many connections share few keys.
        let mut losses = BTreeMap::new();
        for id in self.open_connections() {
            let who = if id.is_foreign() {
                self.frontends.apis.gateway.who(id)
            } else {
                self.roles.rights.who(id).map(Box::from)
            };
            let loss = losses.entry(who).or_insert_with_key(|who| {
                let keys = keys.borrow();
                keys.loss(&former, who.as_deref())
            });
            match loss {
                Loss::Nothing => {}
                Loss::Something => self.close(id, EndedBy::Operator),
                Loss::Publishing => self.close(id, EndedBy::Us(Reason::NoRight)),
            }
        }
    }

    /// Reloads the remote data centers.
    pub(super) fn follow_centers(&mut self) {
        let operators = self.roles.engine.session().operators();
        self.frontends.centers.be(Center::all(operators));
    }

    /// Reloads one stored Nacos value, or all of them if `stored` is `None`. Only the first core
    /// keeps them.
    pub(super) fn keep_persistent(&mut self, stored: Option<&DataInfoId>) {
        let operators = self.roles.engine.session().operators();
        match stored {
            _ if self.core != CoreId(0) => {}
            Some(id) if is_of_nacos(id) => self.frontends.apis.nacos.follow_stored(id, operators),
            Some(_) => {}
            None => self.frontends.apis.nacos.follow_all_stored(operators),
        }
    }

    pub(super) fn close(&mut self, id: ConnectId, ended_by: EndedBy) {
        if id.is_foreign() {
            self.frontends.apis.gateway.close(id, ended_by)
        } else {
            self.frontends.bolt.close(id, ended_by)
        }
    }

    pub(super) fn open_connections(&self) -> Vec<ConnectId> {
        let foreign = self.frontends.apis.gateway.open_connections();
        self.frontends
            .bolt
            .open_connections()
            .chain(foreign)
            .collect()
    }
}

impl Roles {
    /// Hands an event to the engine. A request that lacks credit is returned, to be offered again
    /// when the session resumes the connection.
    fn hear(&mut self, connect_id: ConnectId, heard: Heard) -> Result<(), Heard> {
        match heard {
            Heard::Opened { peer, local } => {
                Service::<Bolt>::opened(self, connect_id, peer, local);
            }
            Heard::Asked { number, request } => {
                if let Some(service) = request.data_info_id()
                    && !self.engine.admit(connect_id, service)
                {
                    return Err(Heard::Asked { number, request });
                }
                let reply_to = ReplyTo::number(number);
                self.engine.enqueue(Event::Asked {
                    connect_id,
                    reply_to,
                    request,
                });
            }
            Heard::Acknowledged { number, is_taken } => self.engine.enqueue(Event::Acknowledged {
                connect_id,
                request_id: number,
                delivered: is_taken,
            }),
            Heard::Sent(number) => Service::<Bolt>::sent(self, connect_id, number),
            Heard::Writable => Service::<Bolt>::writable(self, connect_id),
            Heard::Closed(ended_by) => Service::<Bolt>::closed(self, connect_id, ended_by),
        }
        Ok(())
    }
}
