//! The Bolt front end: turns frames into session events (`on_frame`), and the session's effects
//! into bytes (`perform`).

pub(crate) mod cancel;
pub(crate) mod refusal_log;

use std::net::{IpAddr, SocketAddr};

use rollcall_core::engine::{ClientEffect, Engine};
use rollcall_core::model::names::{ConnectId, Interner, Name};
use rollcall_core::protocol::bolt::{
    self, Consequence, Decoded, Frame, FrameError, Kind, Measured, Status,
};
use rollcall_core::protocol::sofa::{
    self, Acknowledgement, Glance, MessageError, register_response, server_exception,
};
use rollcall_core::session::answer::ReplyTo;
use rollcall_core::session::request::Request;
use rollcall_core::session::{self, Event, Refused};
use rollcall_core::stats::Stats;
use rollcall_io::clock::Clock;
use rollcall_io::net::{EndedBy, Flow, FrameLen, Framing, Net, Outgoing, Reason, Service};
use rollcall_io::seldom::Seldom;
use rollcall_io::tls::Shown;

use crate::runtime::change_trace::Trail;
use crate::session::bolt::cancel::MayCancel;
use crate::session::bolt::refusal_log::Complaints;
use crate::session::connections::ConnectionListener;
use crate::session::permissions::Rights;

/// The framing of Bolt connections.
#[derive(Debug)]
pub(crate) struct Bolt;

impl Framing for Bolt {
    type Error = FrameError;

    fn frame_len(bytes: &[u8]) -> Result<FrameLen, FrameError> {
        Ok(match bolt::measure(bytes)? {
            Measured::Whole { len } => FrameLen::Complete(len),
            Measured::Incomplete { needed } => FrameLen::Incomplete { needed },
        })
    }
}

/// Owns a core's engine and feeds it the events of client connections.
pub(crate) struct Roles {
    pub(crate) engine: Engine<Trail>,
    pub(crate) stats: Stats,
    names: Interner,
    /// The zone of registrations that name none.
    zone: Name,
    listeners: Vec<Box<dyn ConnectionListener>>,
    complaints: Complaints,
    may_cancel: MayCancel,
    refused_cancels: Seldom,
    pub(crate) rights: Rights,
}

impl Service<Bolt> for Roles {
    fn opened(&mut self, connect_id: ConnectId, peer: SocketAddr, local: SocketAddr) {
        for listener in &mut self.listeners {
            listener.connected(connect_id, peer, local);
        }
        let stamp = Clock::stamp();
        self.engine.enqueue(Event::Opened {
            connect_id,
            stamp,
            peer,
            local,
        });
    }

    fn introduced(&mut self, connect_id: ConnectId, shown: &Shown) {
        self.rights.introduce(connect_id, &shown.name);
    }

    fn frame(&mut self, connect_id: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow {
        self.stats.frames_received += 1;
        match bolt::decode(bytes) {
            Ok(Decoded::Frame { frame, .. }) => self.route(connect_id, &frame, out),
            Ok(Decoded::Incomplete { .. }) => Flow::Close(EndedBy::Us(Reason::BadFrame)),
            Err(error) => {
                self.bad_frame(connect_id, &error, out);
                Flow::Close(EndedBy::Us(Reason::BadFrame))
            }
        }
    }

    fn bad_frame(&mut self, connect_id: ConnectId, error: &FrameError, _: &mut Outgoing) {
        *match error {
            FrameError::UnknownProtocol { .. }
            | FrameError::UnknownVersion { .. }
            | FrameError::BadSwitch { .. } => &mut self.stats.frames_bad_protocol,
            FrameError::UnknownType { .. } => &mut self.stats.frames_bad_type,
            FrameError::UnknownCommand { .. } | FrameError::UnknownStatus { .. } => {
                &mut self.stats.frames_bad_command
            }
            FrameError::NegativeLength { .. }
            | FrameError::ClassTooLong { .. }
            | FrameError::TooLarge { .. } => &mut self.stats.frames_bad_length,
            FrameError::WrongCrc { .. } => &mut self.stats.frames_bad_crc,
        } += 1;
        let Some(peer) = self.engine.session().peer(connect_id) else {
            return;
        };
        if let Some(untold) = self.complain(peer.ip(), "", "frame") {
            tracing::warn!(target: "rollcall::session", connection = %connect_id, %peer, %error, untold, "invalid frame; closing the connection (repeats from this address are counted, not logged)");
        }
    }

    fn sent(&mut self, connect_id: ConnectId, request_id: u32) {
        self.engine.enqueue(Event::Sent {
            connect_id,
            request_id,
        });
    }

    fn writable(&mut self, connect_id: ConnectId) {
        self.engine.enqueue(Event::Writable(connect_id));
    }

    fn closed(&mut self, connect_id: ConnectId, ended_by: EndedBy) {
        self.count_closed(ended_by);
        self.rights.forget(connect_id);
        for listener in &mut self.listeners {
            listener.disconnected(connect_id, ended_by);
        }
        let ended_by = match ended_by {
            EndedBy::Peer => session::EndedBy::Peer,
            EndedBy::Silent => session::EndedBy::Silence,
            // The client may not publish again, so its publishers get no grace period.
            EndedBy::Us(Reason::NoRight) => session::EndedBy::Peer,
            // An operator closes a connection to make the client reconnect, so its publishers get a
            // grace period. So do those of a client that left during a stall of this core, which
            // may have been the cause.
            EndedBy::Operator | EndedBy::Us(_) | EndedBy::PeerUnheard => session::EndedBy::Us,
        };
        self.engine.enqueue(Event::Closed {
            connect_id,
            ended_by,
        });
    }
}

impl Roles {
    pub(crate) fn new(
        engine: Engine<Trail>,
        names: Interner,
        stats: Stats,
        listeners: Vec<Box<dyn ConnectionListener>>,
        zone: Name,
        may_cancel: MayCancel,
    ) -> Self {
        Self {
            engine,
            stats,
            names,
            zone,
            listeners,
            complaints: Complaints::default(),
            may_cancel,
            refused_cancels: MayCancel::refusals(),
            rights: Rights::default(),
        }
    }

    /// Dispatches a frame: a push acknowledgement, a heartbeat, or a request.
    fn route(&mut self, connect_id: ConnectId, frame: &Frame<'_>, out: &mut Outgoing) -> Flow {
        match frame.kind {
            Kind::Response { .. } => {
                let delivered = sofa::acknowledgement(frame) == Acknowledgement::Delivered;
                let request_id = frame.request_id;
                self.engine.enqueue(Event::Acknowledged {
                    connect_id,
                    request_id,
                    delivered,
                });
            }
            Kind::Heartbeat { .. } => {
                self.stats.requests_heartbeat += 1;
                bolt::write_heartbeat_ack(out.bytes(), frame);
            }
            Kind::HeartbeatAck { .. } => {}
            Kind::Request { .. } | Kind::OneWay { .. } => {
                return self.route_request(connect_id, frame, out);
            }
        }
        Flow::Continue
    }

    fn route_request(
        &mut self,
        connect_id: ConnectId,
        frame: &Frame<'_>,
        out: &mut Outgoing,
    ) -> Flow {
        let mut request = match Request::of(frame, &mut self.names, &self.zone) {
            Ok(request) => request,
            Err(error) => {
                self.refuse(connect_id, frame, &error, out);
                return Flow::Continue;
            }
        };
        let now_ms = self.engine.now().wall_ms;
        let engine = &mut self.engine;
        let publishes = || engine.session().has_publishers(connect_id);
        let rights = &mut self.rights;
        rights.judge(connect_id, frame, &mut request, now_ms, publishes);
        if let Request::CancelAddresses(connections) = &request {
            let peer = self.peer_ip(connect_id);
            let is_allowed = peer.is_some_and(|peer| self.may_cancel.allows(peer));
            MayCancel::tell(peer, connections, is_allowed, &self.refused_cancels);
            if !is_allowed {
                let why = "this address is not allowed to send CancelAddressRequest; add it to [admin] cancel_address_from";
                self.stats.responses_refused += 1;
                sofa::result::write_refusal(out.bytes(), frame, why);
                return Flow::Continue;
            }
        }
        if let Some(data_info_id) = request.data_info_id()
            && !self.engine.admit(connect_id, data_info_id)
        {
            return Flow::Pause;
        }
        let reply_to = ReplyTo {
            protocol: frame.protocol,
            codec: frame.codec,
            request_id: frame.request_id,
            one_way: matches!(frame.kind, Kind::OneWay { .. }),
        };
        self.engine.enqueue(Event::Asked {
            connect_id,
            reply_to,
            request,
        });
        Flow::Continue
    }

    fn peer_ip(&mut self, connect_id: ConnectId) -> Option<IpAddr> {
        let peer = self.engine.session().peer(connect_id);
        peer.map(|peer| peer.ip().to_canonical())
    }

    fn refuse(
        &mut self,
        connect_id: ConnectId,
        frame: &Frame<'_>,
        error: &MessageError,
        out: &mut Outgoing,
    ) {
        if let Some(peer) = self.peer_ip(connect_id)
            && let Glance { data_id, app } = Glance::at(frame)
            && let Some(untold) = self.complain(peer, &app, what_is_wrong(error))
        {
            tracing::warn!(target: "rollcall::session", connection = %connect_id, %peer, service = data_id, app, reason = %error, untold, "request refused (repeats from this address are counted, not logged)");
        }
        *match error {
            MessageError::UnknownClass { .. } | MessageError::WrongClass { .. } => {
                &mut self.stats.frames_bad_class
            }
            MessageError::UnknownCodec { .. } => &mut self.stats.frames_bad_codec,
            MessageError::OverLimit {
                field: "dataList", ..
            } => &mut self.stats.refused_boxes,
            MessageError::OverLimit { .. } => &mut self.stats.refused_name_length,
            _ => &mut self.stats.frames_bad_body,
        } += 1;
        let status = match error.consequence() {
            Consequence::Refuse => {
                self.stats.responses_refused += 1;
                return register_response::write_refusal(out.bytes(), frame, error);
            }
            Consequence::Answer(status) => status,
            Consequence::Close => Status::ServerException,
        };
        self.stats.responses_error += 1;
        server_exception::write_response(out.bytes(), frame, status, error);
    }

    /// Logs a refused registration, with a rate limit.
    pub(crate) fn tell_refused(&mut self, connect_id: ConnectId, refused: &Refused) {
        let Refused {
            refusal,
            service,
            app,
            ..
        } = refused;
        if let Some(peer) = self.engine.session().peer(connect_id)
            && let Some(untold) = self.complain(peer.ip(), app, refusal.word())
        {
            tracing::warn!(target: "rollcall::session", connection = %connect_id, %peer, service, app, reason = %refusal, untold, "registration refused (repeats with this address and reason are counted, not logged)");
        }
    }

    /// Returns the number of suppressed similar lines if this one may be logged.
    fn complain(&mut self, of: IpAddr, app: &str, kind: &'static str) -> Option<u64> {
        let now = self.engine.now().monotonic;
        self.complaints.note(now, of, app, kind)
    }

    fn count_closed(&mut self, ended_by: EndedBy) {
        *match ended_by {
            EndedBy::Peer | EndedBy::PeerUnheard => &mut self.stats.closed_by_peer,
            EndedBy::Silent => &mut self.stats.closed_idle,
            EndedBy::Operator | EndedBy::Us(Reason::NoRight) => &mut self.stats.closed_operator,
            EndedBy::Us(Reason::SlowReader | Reason::Stalled) => &mut self.stats.closed_slow_reader,
            EndedBy::Us(Reason::PartialLimit) => &mut self.stats.closed_partial_memory,
            EndedBy::Us(Reason::BadFrame) => &mut self.stats.closed_bad_frame,
            EndedBy::Us(Reason::Drain) => &mut self.stats.closed_drain,
            EndedBy::Us(Reason::FrameDeadline) => &mut self.stats.closed_slow_frame,
            EndedBy::Us(Reason::Limit | Reason::LocalError) => &mut self.stats.closed_by_error,
        } += 1;
    }

    /// Carries out an effect on a Bolt connection.
    pub(crate) fn perform(&mut self, effect: ClientEffect, net: &mut Net<Bolt>) {
        match effect {
            ClientEffect::Answer {
                connect_id,
                reply_to,
                mut answer,
            } => {
                if let Some(out) = net.out(connect_id) {
                    self.rights.put_in_words_of(connect_id, &mut answer);
                    answer.encode(reply_to, out.bytes());
                }
            }
            ClientEffect::Push {
                connect_id,
                request_id,
            } => self.push(connect_id, request_id, net),
            ClientEffect::Resume(connect_id) => net.resume(connect_id),
            ClientEffect::Close(connect_id) => net.close(connect_id, EndedBy::Operator),
        }
    }

    fn push(&mut self, connect_id: ConnectId, request_id: u32, net: &mut Net<Bolt>) {
        let Some(out) = net.out(connect_id) else {
            return;
        };
        if !out.has_room() {
            self.engine.session().no_room(connect_id, request_id);
            return;
        }
        let Some(written) = self
            .engine
            .session()
            .write_push(connect_id, request_id, out.bytes())
        else {
            return;
        };
        out.shared(&written.body);
        out.bytes().extend(written.tail.into_iter().flatten());
        out.mark(request_id);
    }
}

/// The rate limit key of a bad request, which separates exceeded limits from protocol errors.
fn what_is_wrong(error: &MessageError) -> &'static str {
    match error {
        MessageError::OverLimit { .. } => "over_limit",
        _ => "undecodable",
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use rollcall_core::data::Data;
    use rollcall_core::data::journal::Journal;
    use rollcall_core::engine::EngineOptions;
    use rollcall_core::model::names::{CoreId, DEFAULT_ZONE, Member, NodeId};
    use rollcall_core::model::version::DatumVersion;
    use rollcall_core::session::{Place, Rules, Session};
    use rollcall_core::support::tables::Seed;

    use super::*;

    #[derive(Clone, Default)]
    struct Heard(Rc<RefCell<Vec<String>>>);

    impl ConnectionListener for Heard {
        fn connected(&mut self, connect_id: ConnectId, peer: SocketAddr, _: SocketAddr) {
            self.0
                .borrow_mut()
                .push(format!("{connect_id} from {peer}"));
        }

        fn disconnected(&mut self, connect_id: ConnectId, ended_by: EndedBy) {
            self.0
                .borrow_mut()
                .push(format!("{connect_id} {ended_by:?}"));
        }
    }

    fn roles() -> Roles {
        let node = NodeId(1);
        let core = CoreId(0);
        let (me, seed) = (Member { node, core }, Seed(7));
        let place = Place::alone(me, 7, 1);
        let session = Session::with_rules(place, seed, Rules::default());
        let data = Data::new(seed, DatumVersion::NOTHING_KNOWN, Journal::off());
        let options = EngineOptions { me, cores: 1, seed };
        Roles::new(
            Engine::new(options, Clock::now(), session, data, Trail::new(core)),
            Interner::new(seed),
            Stats::default(),
            Vec::new(),
            Name::from(DEFAULT_ZONE),
            MayCancel::default(),
        )
    }

    #[test]
    fn a_listener_is_told_once_of_each_begin_and_end() {
        let heard = Heard::default();
        let mut roles = roles();
        roles.listeners.push(Box::new(heard.clone()));
        let connect_id = ConnectId {
            core: CoreId(0),
            slot: 3,
            generation: 1,
        };
        let [peer, local] = ["127.0.0.1:5000", "127.0.0.1:9600"]
            .map(|address| address.parse().expect("an address"));

        roles.opened(connect_id, peer, local);
        roles.closed(connect_id, EndedBy::Us(Reason::Stalled));

        assert_eq!(
            *heard.0.borrow(),
            ["0.3.1 from 127.0.0.1:5000", "0.3.1 Us(Stalled)"]
        );
        assert_eq!(roles.stats.closed_slow_reader, 1);
    }
}
