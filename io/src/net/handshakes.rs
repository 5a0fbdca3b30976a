//! Passes new TLS clients through admission control.
//!
//! A key exchange is the most expensive thing that one client can request, so only a few run per turn.
//! In a storm of reconnects most clients give up before theirs. A waiting client therefore has no TLS
//! session, and the service does not know it. Its socket is still read, so that a close takes it out of
//! the queue. The later messages of a handshake never wait.

use std::net::SocketAddr;
use std::time::Duration;

use rollcall_cluster::admission::{
    AdmissionControl, AdmissionCounts, AdmissionDecision, RequestSource, RequestTraits,
    TurnConditions, WorkClass,
};
use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::support::address_key::AddressKey;
use rollcall_protocol::support::tables::Seed;

use super::tls_mode::ConnectionTls;
use super::transport::Chunk;
use super::{CloseReason, Deadline, FrameService, Framing, Net, SocketEndedBy, SocketKey};
use crate::clock::Clock;
use crate::host;
use crate::tls::PortTls;

/// What a client has sent before its key exchange.
#[derive(Debug)]
pub(crate) struct WaitingHello {
    pub(super) bytes: Vec<u8>,
    pub(super) arrived_at: Instant,
}

/// The connections of one table that wait for their key exchange.
#[derive(Debug)]
pub struct HandshakeQueue {
    control: AdmissionControl<SocketKey>,
    pace: HandshakePace,
    /// The last turn that had a handshake. The others do not touch the control.
    turn: u64,
}

/// Sets the key exchanges per turn by the CPU time of the turn's other work.
///
/// The length of a turn would not do. If a CPU quota makes it long, more key exchanges would make the
/// several turns of a handshake outlast its client. If requests do, too few would lock new clients out.
#[derive(Debug, Default)]
struct HandshakePace {
    sample: Option<CpuSample>,
    /// The time in key exchanges since that sample.
    exchange_time: Duration,
    earned_per_turn: u64,
}

#[derive(Clone, Copy, Debug)]
struct CpuSample {
    at: Instant,
    turn: u64,
    cpu_time: Duration,
}

impl HandshakePace {
    fn per_turn(&mut self, now: Instant, turn: u64, cpu_time: impl FnOnce() -> Duration) -> u64 {
        if self.sample.is_none_or(|it| now >= it.at + limits::TLS_HANDSHAKE_PACE_INTERVAL) {
            self.on_sample(CpuSample { at: now, turn, cpu_time: cpu_time() });
        }
        self.earned_per_turn
            .clamp(limits::TLS_HANDSHAKES_PER_TURN as u64, limits::TLS_HANDSHAKES_PER_BUSY_TURN_MAX)
    }

    fn on_sample(&mut self, sample: CpuSample) {
        let exchange_time = std::mem::take(&mut self.exchange_time);
        if let Some(previous) = self.sample.replace(sample) {
            let other_work = sample.cpu_time.saturating_sub(previous.cpu_time + exchange_time);
            let earned = other_work.as_micros() / limits::TLS_OTHER_WORK_PER_HANDSHAKE.as_micros();
            self.earned_per_turn =
                u64::try_from(earned).unwrap_or(u64::MAX) / (sample.turn - previous.turn).max(1);
        }
    }
}

impl HandshakeQueue {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            control: AdmissionControl::new(Seed(host::random()), bytes_max),
            pace: HandshakePace::default(),
            turn: 0,
        }
    }

    /// The counts since the start. A client that gave up after a long wait counts as refused.
    pub fn counts(&self) -> AdmissionCounts {
        self.control.counts()
    }

    /// The number of waiting connections.
    pub fn waiting_count(&self) -> usize {
        self.control.waiting_count()
    }

    #[inline]
    pub(super) fn has_waiting(&self) -> bool {
        self.control.has_waiting()
    }

    pub(super) fn on_closed(&mut self, key: SocketKey, peer: SocketAddr, hello: &WaitingHello) {
        self.control.withdraw_handshake(source_of(peer), hello.arrived_at, &key);
    }

    fn control_in_turn(&mut self, now: Instant, turn: u64) -> &mut AdmissionControl<SocketKey> {
        if std::mem::replace(&mut self.turn, turn) != turn {
            // The pace limits the starts, so the length of the last turn must not.
            let conditions = TurnConditions { has_slept: true, ..TurnConditions::default() };
            self.control.begin_turn(now, &conditions);
            self.control.limit_handshakes(self.pace.per_turn(now, turn, Clock::thread_cpu_time));
        }
        &mut self.control
    }
}

impl<F: Framing> Net<F> {
    /// The connections that wait for their key exchange.
    pub fn handshakes(&self) -> &HandshakeQueue {
        &self.handshakes
    }

    /// Keeps the input of a connection whose key exchange has not started. Its first input asks for admission.
    #[cold]
    pub(super) fn on_hello<S: FrameService<F>>(
        &mut self,
        key: SocketKey,
        chunk: Chunk,
        service: &mut S,
    ) {
        let Some(connection) = self.slots.find(key) else {
            return self.transport.recycle(chunk);
        };
        let ConnectionTls::Waiting(hello) = &mut connection.tls_mode else {
            return self.transport.recycle(chunk);
        };
        let (is_first, held) = (hello.bytes.is_empty(), hello.bytes.capacity());
        hello.bytes.extend_from_slice(self.transport.bytes(&chunk));
        self.transport.recycle(chunk);
        self.partial_bytes += hello.bytes.capacity() - held;
        let traits = RequestTraits {
            source: source_of(connection.peer),
            class: WorkClass::Handshake,
            is_deregistration: false,
            is_refusable: true,
            bytes: hello.bytes.len(),
        };
        if is_first {
            let control = self.handshakes.control_in_turn(self.now, self.turn);
            if control.try_start(WorkClass::Handshake) {
                return self.start_handshake(key, service);
            }
            if control.hold(self.now, traits, key).is_err() {
                return self.abort(key, SocketEndedBy::Us(CloseReason::Limit));
            }
        }
        self.schedule(key, Deadline::Frame);
        self.update_reading(key);
        self.limit_partial_frames();
    }

    /// Starts or refuses the waiting handshakes whose turn it is.
    #[cold]
    pub(super) fn release_handshakes<S: FrameService<F>>(&mut self, service: &mut S) {
        let mut decisions = Vec::new();
        self.handshakes.control_in_turn(self.now, self.turn).release(&mut decisions);
        for decision in decisions {
            match decision {
                AdmissionDecision::Start(key) => self.start_handshake(key, service),
                AdmissionDecision::Refuse(key) => {
                    self.abort(key, SocketEndedBy::Us(CloseReason::Limit))
                }
            }
        }
    }

    fn start_handshake<S: FrameService<F>>(&mut self, key: SocketKey, service: &mut S) {
        let began_at = Clock::monotonic();
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        let ConnectionTls::Waiting(hello) = &mut connection.tls_mode else {
            return;
        };
        let Some(mut session) = self.settings.tls.as_ref().and_then(PortTls::new_session) else {
            return self.abort(key, SocketEndedBy::Us(CloseReason::LocalError));
        };
        session.set_first_input(std::mem::take(&mut hello.bytes));
        connection.tls_mode = ConnectionTls::Tls(Box::new(session));
        // The wait was not the client's fault.
        connection.restart_timers(self.now);
        self.traffic.tls_opened += 1;
        self.announce(key, service);
        self.process_input(key, None, service);
        self.schedule(key, Deadline::Idle);
        self.update_reading(key);
        self.handshakes.pace.exchange_time += Clock::monotonic().since(began_at);
    }
}

fn source_of(peer: SocketAddr) -> RequestSource {
    RequestSource::Address(AddressKey::grouped(peer.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cpu_time_of_other_work_raises_the_pace() {
        let after_turn = |cpu_ms, exchange_ms| {
            let (mut pace, start) = (HandshakePace::default(), Instant::default());
            pace.per_turn(start, 1, || Duration::ZERO);
            pace.exchange_time = Duration::from_millis(exchange_ms);
            pace.per_turn(start + Duration::from_millis(400), 2, || Duration::from_millis(cpu_ms))
        };

        assert_eq!(after_turn(4, 1), 2, "a CPU quota");
        assert_eq!(after_turn(400, 399), 2, "an expensive key");
        assert_eq!(after_turn(41, 1), 20);
        assert_eq!(after_turn(400, 1), limits::TLS_HANDSHAKES_PER_BUSY_TURN_MAX);
    }
}
