//! The Bolt front end: turns frames into session events (`on_frame`), and the session's effects
//! into bytes (`perform`).

mod admission;
pub mod cancel;
mod connection_changes;
mod trace;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use rollcall_base::auth::node_guard::audit_denial;
use rollcall_base::log::change_trace::ChangeTracer;
use rollcall_cluster::admission::{RequestSource, WorkClass};
use rollcall_cluster::stats::Stats;
use rollcall_core::access::Protocol;
use rollcall_core::engine::{ClientEffect, Engine};
use rollcall_core::session::refusal::RefusalReason;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ReplyTo;
use rollcall_core::session::{Event, RefusedRegistration};
use rollcall_core::virtual_connections::ConnectionChange;
use rollcall_io::clock::Clock;
use rollcall_io::net::{Flow, FrameLen, FrameService, Framing, Net, Outgoing};
use rollcall_io::tls::PeerCertificate;
use rollcall_protocol::bolt::{
    self, Consequence, Decoded, Frame, FrameError, Kind, Measured, Status,
};
use rollcall_protocol::model::closing::{CloseReason, SocketEndedBy};
use rollcall_protocol::model::names::{ConnectId, Interner, Name};
use rollcall_protocol::refusal::Denial;
use rollcall_protocol::refusal::RefusalKind;
use rollcall_protocol::sofa::{
    self, Acknowledgement, Glance, MessageError, register_response, server_exception,
};

use crate::admission::SharedAdmission;
use crate::connections::ConnectionListener;
use crate::permissions::BoltPermissions;
use admission::FrameOrigin;
use cancel::CancelPolicy;
use trace::{CallTracer, TracedRequest};

/// The framing of Bolt connections.
#[derive(Debug)]
pub struct Bolt;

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
pub struct ClientHandler {
    /// The session and the data shard of this core.
    pub engine: Engine<ChangeTracer>,
    /// The counters that the front end keeps.
    pub stats: Stats,
    names: Interner,
    /// The zone of registrations that name none.
    zone: Name,
    listeners: Vec<Box<dyn ConnectionListener>>,
    cancel_policy: CancelPolicy,
    requests: SharedAdmission,
    /// The connections whose client a trusted proxy has named.
    forwarded: BTreeSet<ConnectId>,
    /// Checks the access keys of Bolt requests.
    pub permissions: BoltPermissions,
    /// Traces Bolt requests and their responses.
    pub tracer: CallTracer,
    /// Whether clients are sent away because the node is stopping.
    pub is_stopping: bool,
}

impl FrameService<Bolt> for ClientHandler {
    fn opened(&mut self, connect_id: ConnectId, peer: SocketAddr, local: SocketAddr) {
        self.on_connection_change(ConnectionChange::Opened(connect_id, peer, local));
        self.requests.borrow_mut().on_opened(RequestSource::Connection(connect_id));
        let stamp = Clock::stamp();
        self.engine.enqueue(Event::Opened { connect_id, stamp, peer, local });
    }

    fn on_forwarded(&mut self, connect_id: ConnectId) {
        self.forwarded.insert(connect_id);
    }

    fn on_certificate(&mut self, connect_id: ConnectId, certificate: &PeerCertificate) {
        self.permissions.on_certificate(connect_id, &certificate.name);
    }

    fn frame(&mut self, connect_id: ConnectId, bytes: &[u8], out: &mut Outgoing) -> Flow {
        self.stats.frames_received += 1;
        match bolt::decode(bytes) {
            Ok(Decoded::Frame { frame, .. }) => self.on_frame(connect_id, &frame, bytes, out),
            Ok(Decoded::Incomplete { .. }) => Flow::Close(SocketEndedBy::Us(CloseReason::BadFrame)),
            Err(error) => {
                self.bad_frame(connect_id, &error, out);
                Flow::Close(SocketEndedBy::Us(CloseReason::BadFrame))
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
        self.count_refusal(match error {
            FrameError::TooLarge { .. } => RefusalKind::TooLarge,
            _ => RefusalKind::Malformed,
        });
        let Some(peer) = self.engine.session().peer(connect_id) else {
            return;
        };
        if let Some(suppressed) = self.should_log(peer.ip(), "", "frame") {
            tracing::warn!(target: "rollcall::session", connection = %connect_id, %peer, %error, untold = suppressed, "invalid frame; closing the connection (repeats from this address are counted, not logged)");
        }
    }

    fn sent(&mut self, connect_id: ConnectId, request_id: u32) {
        self.engine.enqueue(Event::Sent { connect_id, request_id });
    }

    fn writable(&mut self, connect_id: ConnectId) {
        self.engine.enqueue(Event::Writable(connect_id));
    }

    fn closed(&mut self, connect_id: ConnectId, closed_by: SocketEndedBy) {
        self.end_held(connect_id);
        self.permissions.on_closed(connect_id);
        self.tracer.on_closed(connect_id);
        self.forwarded.remove(&connect_id);
        self.on_connection_change(ConnectionChange::Closed(connect_id, closed_by));
        let closed_by = closed_by.into();
        self.engine.enqueue(Event::Closed { connect_id, closed_by });
    }
}

impl ClientHandler {
    /// Creates the handler of a core that has no connections yet.
    pub fn new(
        engine: Engine<ChangeTracer>,
        names: Interner,
        stats: Stats,
        listeners: Vec<Box<dyn ConnectionListener>>,
        zone: Name,
        cancel_policy: CancelPolicy,
        requests: SharedAdmission,
    ) -> Self {
        Self {
            engine,
            stats,
            names,
            zone,
            listeners,
            cancel_policy,
            requests,
            forwarded: BTreeSet::new(),
            permissions: BoltPermissions::default(),
            tracer: CallTracer::default(),
            is_stopping: false,
        }
    }

    /// Dispatches a frame: a push acknowledgement, a heartbeat, or a request.
    fn on_frame(
        &mut self,
        connect_id: ConnectId,
        frame: &Frame<'_>,
        bytes: &[u8],
        out: &mut Outgoing,
    ) -> Flow {
        match frame.kind {
            Kind::Response { .. } => {
                let is_delivered = sofa::acknowledgement(frame) == Acknowledgement::Delivered;
                let request_id = frame.request_id;
                self.engine.enqueue(Event::Acknowledged { connect_id, request_id, is_delivered });
            }
            Kind::Heartbeat { .. } => {
                self.stats.requests_heartbeat += 1;
                bolt::write_heartbeat_ack(out.bytes(), frame);
            }
            Kind::HeartbeatAck { .. } => {}
            Kind::Request { .. } | Kind::OneWay { .. } => {
                if let Some(class) = WorkClass::of_frame(frame)
                    && !self.requests.borrow_mut().try_start(class)
                {
                    return self.hold(connect_id, class, (frame, bytes), out.bytes());
                }
                return self.start_request(connect_id, frame, FrameOrigin::Socket, out.bytes());
            }
        }
        Flow::Continue
    }

    #[inline(always)]
    fn start_request(
        &mut self,
        connect_id: ConnectId,
        frame: &Frame<'_>,
        origin: FrameOrigin,
        out: &mut Vec<u8>,
    ) -> Flow {
        if CallTracer::is_on() {
            return self.on_traced_request(connect_id, frame, origin, out);
        }
        self.on_request(connect_id, frame, origin, out)
    }

    #[cold]
    #[inline(never)]
    fn on_traced_request(
        &mut self,
        connect_id: ConnectId,
        frame: &Frame<'_>,
        origin: FrameOrigin,
        out: &mut Vec<u8>,
    ) -> Flow {
        let peer = self.engine.session().peer(connect_id);
        let request = peer.map(|peer| TracedRequest::new(frame, peer));
        let written = out.len();
        let flow = self.on_request(connect_id, frame, origin, out);
        // A paused request is offered again.
        if let (Some(request), Flow::Continue) = (request, &flow) {
            self.tracer.on_request(connect_id, request, &out[written..]);
        }
        flow
    }

    // Inlined, so that its second caller adds no call to the path of an untraced request.
    #[inline(always)]
    fn on_request(
        &mut self,
        connect_id: ConnectId,
        frame: &Frame<'_>,
        origin: FrameOrigin,
        out: &mut Vec<u8>,
    ) -> Flow {
        let mut request = match ClientRequest::decode(frame, &mut self.names, &self.zone) {
            Ok(request) => request,
            Err(error) => {
                self.refuse(connect_id, frame, &error, out);
                return Flow::Continue;
            }
        };
        if self.permissions.is_open() {
            self.permissions.on_open_request(connect_id, frame, &request);
        } else {
            let engine = &mut self.engine;
            let session = move || &*{ engine }.session();
            self.permissions.authorize(connect_id, frame, &mut request, session);
        }
        if let ClientRequest::CancelAddresses(connections) = &request {
            self.stats.requests_cancel_address += 1;
            let peer = self.peer_ip(connect_id);
            let is_forwarded = self.forwarded.contains(&connect_id);
            let is_allowed = peer
                .filter(|it| !(is_forwarded && it.is_loopback()))
                .is_some_and(|peer| self.cancel_policy.allows(peer, self.permissions.is_open()));
            let should_log = || self.should_log(peer?, "", "cancel");
            CancelPolicy::log_request(peer, connections, is_allowed, should_log);
            if !is_allowed {
                let why = "this address is not allowed to send CancelAddressRequest; add it to [admin] cancel_address_from";
                self.stats.responses_refused += 1;
                self.count_refusal(RefusalKind::Denied);
                sofa::result::write_refusal(out, frame, why);
                return Flow::Continue;
            }
        }
        if let Some(data_info_id) = request.data_info_id()
            && origin == FrameOrigin::Socket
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
        if matches!(&request, ClientRequest::Publisher { info, .. } if self.permissions.may_scope(info))
        {
            self.enqueue_scoped(connect_id, reply_to, request);
            return Flow::Continue;
        }
        self.engine.enqueue(Event::Request { connect_id, reply_to, request });
        Flow::Continue
    }

    /// Passes a publisher to the session under the id that its owner gives it.
    #[inline(never)]
    fn enqueue_scoped(
        &mut self,
        connect_id: ConnectId,
        reply_to: ReplyTo,
        mut request: ClientRequest,
    ) {
        let withdrawals = self.permissions.scope(connect_id, reply_to, &mut request);
        let one_way = ReplyTo { one_way: true, ..reply_to };
        let withdrawals = withdrawals.into_iter().map(|it| (one_way, it));
        for (reply_to, request) in std::iter::once((reply_to, request)).chain(withdrawals) {
            self.engine.enqueue(Event::Request { connect_id, reply_to, request });
        }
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
        out: &mut Vec<u8>,
    ) {
        if let Some(peer) = self.peer_ip(connect_id)
            && let Glance { data_id, app } = Glance::at(frame)
            && let Some(suppressed) = self.should_log(peer, &app, error_kind(error))
        {
            tracing::warn!(target: "rollcall::session", connection = %connect_id, %peer, service = data_id, app, reason = %error, untold = suppressed, "request refused (repeats from this address are counted, not logged)");
        }
        self.stats.requests_other += 1;
        *match error {
            MessageError::UnknownClass { .. } | MessageError::WrongClass { .. } => {
                &mut self.stats.frames_bad_class
            }
            MessageError::UnknownCodec { .. } => &mut self.stats.frames_bad_codec,
            MessageError::OverLimit { field: "dataList", .. } => &mut self.stats.refused_boxes,
            MessageError::OverLimit { .. } => &mut self.stats.refused_name_length,
            _ => &mut self.stats.frames_bad_body,
        } += 1;
        self.count_refusal(RefusalKind::Malformed);
        let status = match error.consequence() {
            Consequence::Refuse => {
                self.stats.responses_refused += 1;
                return register_response::write_refusal(out, frame, error);
            }
            Consequence::Answer(status) => status,
            Consequence::Close => Status::ServerException,
        };
        self.stats.responses_error += 1;
        server_exception::write_response(out, frame, status, error);
    }

    /// Logs a refused registration, with a rate limit. Other front ends count their own refusals.
    pub fn log_refusal(&mut self, connect_id: ConnectId, refused: &RefusedRegistration) {
        let RefusedRegistration { refusal, service, app, .. } = refused;
        if !connect_id.is_virtual() {
            self.count_refusal(refusal.kind());
            if let (RefusalReason::PermissionDenied(user), Some(address)) =
                (refusal, self.peer_ip(connect_id))
            {
                let denial = Denial { user: user.to_string(), object: service.to_string() };
                audit_denial(Protocol::Bolt, address, &denial);
            }
        }
        if let Some(peer) = self.engine.session().peer(connect_id)
            && let Some(suppressed) = self.should_log(peer.ip(), app, refusal.label())
        {
            tracing::warn!(target: "rollcall::session", connection = %connect_id, %peer, service, app, reason = %refusal, untold = suppressed, "registration refused (repeats with this address and reason are counted, not logged)");
        }
    }

    /// Returns the number of suppressed similar lines if this one may be logged.
    fn should_log(&self, address: IpAddr, app: &str, reason: &'static str) -> Option<u64> {
        let node_guard = &self.permissions.node_guard;
        node_guard.should_log(Protocol::Bolt, address, app, reason)
    }

    fn count_refusal(&self, kind: RefusalKind) {
        self.permissions.node_guard.count(Protocol::Bolt, kind);
    }

    fn count_closed(&mut self, ended_by: SocketEndedBy) {
        *match ended_by {
            SocketEndedBy::Peer | SocketEndedBy::PeerDuringStall => &mut self.stats.closed_by_peer,
            SocketEndedBy::Unreachable => &mut self.stats.closed_keepalive,
            SocketEndedBy::Silent => &mut self.stats.closed_idle,
            SocketEndedBy::Operator | SocketEndedBy::Us(CloseReason::NoRight) => {
                &mut self.stats.closed_operator
            }
            SocketEndedBy::Us(CloseReason::SlowReader | CloseReason::Stalled) => {
                &mut self.stats.closed_slow_reader
            }
            SocketEndedBy::Us(CloseReason::PartialLimit) => &mut self.stats.closed_partial_memory,
            SocketEndedBy::Us(CloseReason::BadFrame) => &mut self.stats.closed_bad_frame,
            SocketEndedBy::Us(CloseReason::Drain) if self.is_stopping => {
                &mut self.stats.closed_stop
            }
            SocketEndedBy::Us(CloseReason::Drain) => &mut self.stats.closed_drain,
            SocketEndedBy::Us(CloseReason::FrameDeadline) => &mut self.stats.closed_slow_frame,
            SocketEndedBy::Us(CloseReason::Limit | CloseReason::LocalError) => {
                &mut self.stats.closed_by_error
            }
        } += 1;
    }

    /// Carries out an effect on a Bolt connection.
    pub fn perform(&mut self, effect: ClientEffect, net: &mut Net<Bolt>) {
        match effect {
            ClientEffect::Response { connect_id, reply_to, mut response } => {
                if let Some(out) = net.out(connect_id) {
                    self.permissions.restore_client_id(connect_id, reply_to, &mut response);
                    response.encode(reply_to, out.bytes());
                }
            }
            ClientEffect::Push { connect_id, request_id } => self.push(connect_id, request_id, net),
            ClientEffect::Resume(connect_id) => net.resume(connect_id),
            ClientEffect::Close(connect_id) => net.close(connect_id, SocketEndedBy::Operator),
        }
    }

    fn push(&mut self, connect_id: ConnectId, request_id: u32, net: &mut Net<Bolt>) {
        let Some(out) = net.out(connect_id) else {
            return;
        };
        if !out.has_room() {
            self.engine.session().on_blocked(connect_id, request_id);
            return;
        }
        let Some(written) = self.engine.session().write_push(connect_id, request_id, out.bytes())
        else {
            return;
        };
        out.shared(&written.body);
        out.bytes().extend(written.checksum.into_iter().flatten());
        out.mark(request_id);
    }
}

/// The rate limit key of a bad request, which separates exceeded limits from protocol errors.
fn error_kind(error: &MessageError) -> &'static str {
    match error {
        MessageError::OverLimit { .. } => "over_limit",
        _ => "undecodable",
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::rc::Rc;

    use rollcall_cluster::admission::AdmissionControl;
    use rollcall_core::data::Data;
    use rollcall_core::data::journal::Journal;
    use rollcall_core::engine::EngineOptions;
    use rollcall_core::session::{Session, SessionIdentity, SessionOptions};
    use rollcall_protocol::model::names::{CoreId, DEFAULT_ZONE, NodeCore, NodeId};
    use rollcall_protocol::model::version::DatumVersion;
    use rollcall_protocol::support::tables::Seed;

    use super::*;

    #[derive(Clone, Default)]
    struct RecordingListener(Rc<RefCell<Vec<String>>>);

    impl ConnectionListener for RecordingListener {
        fn connected(&mut self, connect_id: ConnectId, peer: SocketAddr, _: SocketAddr) {
            self.0.borrow_mut().push(format!("{connect_id} from {peer}"));
        }

        fn disconnected(&mut self, connect_id: ConnectId, ended_by: SocketEndedBy) {
            self.0.borrow_mut().push(format!("{connect_id} {ended_by:?}"));
        }
    }

    fn handler() -> ClientHandler {
        let node = NodeId(1);
        let core = CoreId(0);
        let (me, seed) = (NodeCore { node, core }, Seed(7));
        let identity = SessionIdentity::new(me, 7, 1);
        let session = Session::with_options(identity, seed, SessionOptions::default());
        let data = Data::new(seed, DatumVersion::UNKNOWN, Journal::off());
        let options = EngineOptions { me, cores: 1, seed };
        ClientHandler::new(
            Engine::new(options, Clock::now(), session, data, ChangeTracer::new(core)),
            Interner::new(seed),
            Stats::default(),
            Vec::new(),
            Name::from(DEFAULT_ZONE),
            CancelPolicy::default(),
            Rc::new(RefCell::new(AdmissionControl::new(seed, 1 << 20))),
        )
    }

    #[test]
    fn closes_are_counted_by_their_reason() {
        let mut handler = handler();

        handler.count_closed(SocketEndedBy::Unreachable);
        handler.count_closed(SocketEndedBy::Us(CloseReason::Drain));
        handler.is_stopping = true;
        handler.count_closed(SocketEndedBy::Us(CloseReason::Drain));

        let stats = &handler.stats;
        assert_eq!([stats.closed_keepalive, stats.closed_drain, stats.closed_stop], [1; 3]);
    }

    #[test]
    fn a_listener_sees_each_connect_and_disconnect_once() {
        let recorded = RecordingListener::default();
        let mut roles = handler();
        roles.listeners.push(Box::new(recorded.clone()));
        let connect_id = ConnectId { core: CoreId(0), slot: 3, generation: 1 };
        let [peer, local] = ["127.0.0.1:5000", "127.0.0.1:9600"]
            .map(|address| address.parse().expect("an address"));

        roles.opened(connect_id, peer, local);
        roles.closed(connect_id, SocketEndedBy::Us(CloseReason::Stalled));

        assert_eq!(*recorded.0.borrow(), ["0.3.1 from 127.0.0.1:5000", "0.3.1 Us(Stalled)"]);
        assert_eq!(roles.stats.closed_slow_reader, 1);
    }
}
