//! The connection table of one core. It turns received bytes into frames for its service, sends
//! responses and pushes, and limits every buffer.
//!
//! In each turn a core calls [`Net::poll`], appends output with [`Net::out`], and ends with
//! [`Net::flush`]. A connection sends once per turn, however much was appended.

mod accepting;
mod budget;
mod closing;
mod connection;
mod handshakes;
mod input_lag;
mod outgoing;
mod plain;
mod pool;
mod proxied;
mod receiving;
mod revocation;
mod ring;
mod sending;
mod service;
mod settings;
mod slots;
mod stall;
#[cfg(test)]
pub(crate) mod tests;
mod tls_mode;
mod transport;

use std::collections::VecDeque;
use std::io;
use std::marker::PhantomData;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::HandshakeQueue;
use rollcall_cluster::admission::connections::Admission;
use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::closing::SocketEndedBy;
use rollcall_protocol::model::names::{ConnectId, CoreId};
use rollcall_protocol::model::traffic::ClientTraffic;

pub(crate) use handshakes::{exchange_keys, new_handshake_queue};
pub(crate) use outgoing::InFlightSend;
pub use outgoing::Outgoing;
pub use service::{Flow, FrameLen, FrameService, Framing};
pub use settings::NetOptions;

use crate::buffer_budget::BufferAccount;
pub use crate::probe::TransportKind;
use crate::wake_handle::WakeHandle;
use accepting::AcceptControl;
use connection::{ConnectionPhase, NetConnection};
use plain::PlainSockets;
use pool::Pool;
use revocation::TrustSweep;
use ring::NetRing;
use sending::LongSendQueue;
use slots::{ConnectionSlots, Deadline};
use stall::{DeferredCloses, ReadProgress};
use tls_mode::CoreTlsState;
pub(crate) use transport::{SocketEvent, SocketKey, SocketTransport};

/// The memory of one connection, including its slot, its deadline and its transport state.
const CONNECTION_BYTES: usize = size_of::<NetConnection>() + 64;

/// The connections of one core. Created and used only on that core's thread.
pub struct Net<F: Framing> {
    core: CoreId,
    settings: NetOptions,
    transport: Box<dyn SocketTransport>,
    slots: ConnectionSlots,
    pool: Pool,
    accepting: AcceptControl,
    now: Instant,
    turn: u64,
    /// Connections with something to send.
    dirty: Vec<SocketKey>,
    long_sends: LongSendQueue,
    /// A send has started since the last [`Self::finish_sends`].
    has_started_send: bool,
    /// Connections whose buffered frames may be offered to the service again.
    resumed: Vec<SocketKey>,
    /// Connections that used up their receive budget in the last turn.
    over_budget: Vec<SocketKey>,
    /// Connections that have room again after the service found them full.
    writable: Vec<SocketKey>,
    /// Closes not yet reported to the service: at most one per connection, so at most
    /// [`rollcall_cluster::limits::CONNECTIONS_PER_CORE_MAX`].
    ended: VecDeque<(SocketKey, SocketEndedBy)>,
    deferred_closes: DeferredCloses,
    partial_bytes: usize,
    account: BufferAccount,
    tls: CoreTlsState,
    trust_sweep: TrustSweep,
    handshakes: HandshakeQueue,
    progress: ReadProgress,
    traffic: Traffic,
    framing: PhantomData<F>,
}

/// Cumulative counters of a core's connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Connections that were accepted.
    pub opened: u64,
    /// Connections that ended.
    pub closed: u64,
    /// Connections refused by the total limit, or for lack of memory.
    pub refused: u64,
    /// Connections refused by the per-address limit.
    pub refused_of_address: u64,
    /// Connections refused because the node is stopping.
    pub refused_draining: u64,
    /// Plaintext connections refused because TLS is required.
    pub refused_plain: u64,
    /// Connections refused for an invalid PROXY protocol header.
    pub refused_proxy_header: u64,
    /// Connections that started a TLS handshake.
    pub tls_opened: u64,
    /// TLS failures: a missing or wrong certificate, no common version, or corrupted records.
    pub tls_faults: u64,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Frames that the service accepted.
    pub frames_in: u64,
    /// Completed sends, including partial ones.
    pub sends: u64,
}

/// How far a core is behind with its connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketBacklog {
    /// How long input that the core has had no time to read has been waiting.
    pub input_lag: Duration,
    /// Long sends wait for a later turn.
    pub has_deferred_sends: bool,
}

/// A snapshot of one connection's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionSnapshot {
    /// The remote address.
    pub peer: SocketAddr,
    /// When it was accepted.
    pub opened_at: Instant,
    /// When the last byte arrived.
    pub received_at: Instant,
    /// Bytes received.
    pub bytes_in: u64,
    /// Bytes sent.
    pub bytes_out: u64,
    /// Bytes queued behind the send in flight.
    pub unsent_bytes: usize,
}

/// Creates a transport with the receive buffers of `settings`, whose I/O wakes the core.
pub(crate) fn open_transport(
    kind: TransportKind,
    listeners: Vec<TcpListener>,
    wake_handle: &WakeHandle,
    settings: &NetOptions,
) -> io::Result<Box<dyn SocketTransport>> {
    Ok(match kind {
        TransportKind::Ring => {
            Box::new(NetRing::new(listeners, wake_handle.descriptor(), settings)?)
        }
        TransportKind::Plain => Box::new(PlainSockets::new(listeners, wake_handle, settings)?),
    })
}

impl<F: Framing> Net<F> {
    /// Creates the table for `core`. It accepts from `listeners` from the first poll on, and wakes
    /// the core on I/O.
    pub fn new(
        core: CoreId,
        kind: TransportKind,
        listeners: Vec<TcpListener>,
        wake_handle: &WakeHandle,
        admission: Arc<Admission>,
        settings: NetOptions,
    ) -> io::Result<Self> {
        let mut transport = open_transport(kind, listeners, wake_handle, &settings)?;
        transport.accept(true);
        let trust_sweep = TrustSweep::waking(wake_handle);
        Ok(Self { trust_sweep, ..Self::with_transport(transport, core, admission, settings) })
    }

    fn with_transport(
        transport: Box<dyn SocketTransport>,
        core: CoreId,
        admission: Arc<Admission>,
        settings: NetOptions,
    ) -> Self {
        Self {
            core,
            slots: ConnectionSlots::new(settings.connections_max),
            handshakes: new_handshake_queue(),
            progress: ReadProgress::default(),
            settings,
            transport,
            pool: Pool::default(),
            accepting: AcceptControl::new(admission),
            now: Instant::default(),
            turn: 0,
            dirty: Vec::new(),
            long_sends: LongSendQueue::default(),
            has_started_send: false,
            resumed: Vec::new(),
            over_budget: Vec::new(),
            writable: Vec::new(),
            ended: VecDeque::new(),
            deferred_closes: DeferredCloses::default(),
            partial_bytes: 0,
            account: BufferAccount::open(),
            tls: CoreTlsState::default(),
            trust_sweep: TrustSweep::default(),
            traffic: Traffic::default(),
            framing: PhantomData,
        }
    }

    /// The output queue of a connection. `None` if it is closing or closed.
    pub fn out(&mut self, id: ConnectId) -> Option<&mut Outgoing> {
        let key = self.key(id)?;
        let connection =
            self.slots.find(key).filter(|connection| connection.phase == ConnectionPhase::Open)?;
        if !std::mem::replace(&mut connection.is_dirty, true) {
            self.dirty.push(key);
        }
        let owed_bytes_max = self.settings.unsent_bytes_max;
        let pool = &mut self.pool;
        Some(connection.out.get_or_insert_with(|| pool.outgoing(owed_bytes_max)))
    }

    /// Resumes a paused connection. The next poll offers the declined frame again.
    pub fn resume(&mut self, id: ConnectId) {
        let Some(key) = self.key(id) else { return };
        let now = self.now;
        if let Some(connection) = self.slots.find(key)
            && std::mem::replace(&mut connection.pauses.paused, false)
        {
            // Restart the idle timer, because the pause was not the client's fault.
            connection.received_at = now;
            self.resumed.push(key);
        }
    }

    /// Closes a connection. Queued output is still written if `ended_by` allows it. The service's
    /// `closed` is called later.
    pub fn close(&mut self, id: ConnectId, ended_by: SocketEndedBy) {
        if let Some(key) = self.key(id) {
            self.end(key, ended_by);
        }
    }

    /// Closes the listeners. The connections that the service knows stay.
    pub fn stop_accepting(&mut self) {
        self.accepting.stop();
        self.transport.close_listeners();
        self.refuse_unannounced();
    }

    /// How many connections there are, closing ones included.
    pub fn connections(&self) -> usize {
        self.slots.len()
    }

    /// The connections that are not closing.
    pub fn open_connections(&self) -> impl Iterator<Item = ConnectId> {
        let open = self.slots.iter().filter(|(_, connection)| {
            connection.phase == ConnectionPhase::Open && connection.announcement.is_none()
        });
        open.map(|(key, _)| self.id(key))
    }

    /// The state of a connection, if it still exists.
    pub fn snapshot(&mut self, id: ConnectId) -> Option<ConnectionSnapshot> {
        let key = self.key(id)?;
        self.slots.find(key).map(|connection| ConnectionSnapshot {
            peer: connection.peer,
            opened_at: connection.opened_at,
            received_at: connection.received_at,
            bytes_in: connection.bytes_in,
            bytes_out: connection.bytes_out,
            unsent_bytes: connection.out.as_ref().map_or(0, |out| out.unsent_bytes()),
        })
    }

    /// The bytes of a connection, if it still exists.
    pub fn traffic_of(&mut self, id: ConnectId) -> Option<ClientTraffic> {
        self.snapshot(id)
            .map(|it| ClientTraffic { received_bytes: it.bytes_in, sent_bytes: it.bytes_out })
    }

    /// How far the core was behind at its last poll.
    pub fn backlog(&self) -> SocketBacklog {
        SocketBacklog {
            input_lag: self.input_lag(self.now),
            has_deferred_sends: !self.long_sends.is_empty(),
        }
    }

    /// How long input may have been unread at `now`, which includes the time since the last poll.
    pub fn input_lag(&self, now: Instant) -> Duration {
        now.since(self.progress.read_until(now))
    }

    /// The traffic counters.
    pub fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// The unsent bytes of all connections. A shared body counts once.
    pub fn unsent_bytes(&self) -> usize {
        self.pool.unsent_bytes()
    }

    /// The memory held by incomplete frames.
    pub fn partial_bytes(&self) -> usize {
        self.partial_bytes
    }

    /// Adds this table's traffic, errors and buffer sizes to `stats`.
    pub fn report_traffic(&self, stats: &mut Stats) {
        let (traffic, errors) = (self.traffic, self.transport.errors());
        stats.received_bytes += traffic.bytes_in;
        stats.sent_bytes += traffic.bytes_out;
        stats.refused_total_limit += traffic.refused;
        stats.refused_per_ip_limit += traffic.refused_of_address;
        stats.refused_draining += traffic.refused_draining;
        stats.refused_without_tls += traffic.refused_plain;
        stats.refused_proxy_header += traffic.refused_proxy_header;
        stats.add_admission(self.handshakes().counts(), self.handshakes().waiting_count());
        stats.tls_opened += traffic.tls_opened;
        stats.tls_faults += traffic.tls_faults;
        stats.dropped_stale_completion += errors.stale_completions;
        stats.ring_overflows += errors.completion_overflows;
        stats.ring_lost_completions += errors.lost_completions;
        stats.connections_abandoned += errors.abandoned;
        stats.ring_buffers_exhausted += errors.no_buffers;
        stats.queue_partial_bytes += self.partial_bytes as u64;
        stats.queue_write_bytes += self.pool.unsent_bytes() as u64;
        stats.memory_connections += (self.slots.len() * CONNECTION_BYTES) as u64;
        let shared = u64::from(self.settings.receive_buffers)
            * u64::from(self.settings.receive_buffer_bytes);
        let own = self.pool.pooled_bytes() + self.pool.unsent_bytes() + self.partial_bytes;
        // The shared buffers become resident only once data is received into them.
        stats.memory_buffers += own as u64 + shared.min(traffic.bytes_in);
    }

    /// When to poll if nothing else happens first.
    pub fn next_timeout(&self) -> Option<Instant> {
        let timeouts = [
            self.slots.next_timeout(),
            self.accepting.retry_at(),
            self.deferred_closes.caught_up_at(),
            self.handshakes.next_timeout(),
        ];
        earliest(timeouts)
    }

    /// Makes the next event wake the core, at the latest at `deadline` or the next timeout.
    ///
    /// Returns false if there is work already, and the core must poll instead of sleeping. Call it
    /// while the core is marked asleep.
    pub fn prepare_sleep(&mut self, now: Now, deadline: Option<Instant>) -> bool {
        let waits =
            !self.resumed.is_empty() || !self.over_budget.is_empty() || !self.dirty.is_empty();
        let ends = self.deferred_closes.is_due()
            || !self.ended.is_empty()
            || self.trust_sweep.is_running();
        if waits || ends || !self.writable.is_empty() || !self.long_sends.is_empty() {
            return false;
        }
        let deadline = earliest([deadline, self.next_timeout()]);
        if deadline.is_some_and(|deadline| deadline <= now.monotonic) {
            return false;
        }
        let may_sleep = self.transport.prepare_sleep(now.monotonic, deadline);
        if may_sleep {
            self.progress.on_sleep();
        }
        may_sleep
    }

    fn id(&self, key: SocketKey) -> ConnectId {
        ConnectId { core: self.core, slot: key.slot, generation: key.generation }
    }

    fn key(&self, id: ConnectId) -> Option<SocketKey> {
        (id.core == self.core).then_some(SocketKey { slot: id.slot, generation: id.generation })
    }

    /// Schedules a connection for the next flush.
    fn mark_dirty(&mut self, key: SocketKey) {
        if let Some(connection) = self.slots.find(key)
            && !std::mem::replace(&mut connection.is_dirty, true)
        {
            self.dirty.push(key);
        }
    }

    /// Starts or stops receiving, according to the connection's state.
    fn update_reading(&mut self, key: SocketKey) {
        if let Some(connection) = self.slots.find(key) {
            let wants_bytes = connection.wants_bytes();
            self.transport.receive(key, wants_bytes);
        }
    }

    /// Ensures that this deadline of a connection is checked when it passes.
    fn schedule(&mut self, key: SocketKey, deadline: Deadline) {
        let timeout = self.timeout(deadline);
        let Some(connection) = self.slots.find(key) else {
            return;
        };
        if let Some(due) = connection.due(deadline, &self.settings) {
            // Check at least once per timeout, so that the slot's next connection never inherits an
            // entry later than its own deadline.
            let at = due.min(self.now + timeout);
            self.slots.schedule(key.slot, deadline, at, timeout);
        }
    }
}
