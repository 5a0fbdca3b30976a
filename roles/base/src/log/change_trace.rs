//! Traces the changes of sampled services from the publisher to the subscribers, with one log line
//! per step.
//!
//! ```text
//! published ─► claimed ─► changed ─► noticed ─► pushed ─► acknowledged
//! └─ session ┘ └─── owner ──────┘ └─────── sessions ──────────────────┘
//! ```
//!
//! The sample depends only on the service name and the time. All nodes therefore trace the same
//! services, and messages need no trace context.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rollcall_cluster::exchange::{ToData, ToSession};
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_core::data::{self, Data};
use rollcall_core::engine::Observer;
use rollcall_core::limits;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::{self, Session};
use rollcall_core::worker::NodeLabels;
use rollcall_io::log_limit::LogLimiter;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, NodeId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;

/// How long one sample of services is traced.
const SAMPLE_PERIOD_MS: u64 = 10_000;

/// One in this many services is traced; none if zero.
static ONE_IN: AtomicU32 = AtomicU32::new(0);

/// Traces one in this many services; none if zero.
pub(crate) fn set_sample_rate(services: u32) {
    ONE_IN.store(services, Ordering::Relaxed);
}

/// The engine observer that logs the traced changes of one core.
pub struct ChangeTracer {
    core: CoreId,
    limiter: LogLimiter,
    /// Empty on a standalone node.
    pub labels: NodeLabels,
}

/// The optional log fields of one step.
#[derive(Default)]
struct TraceFields<'a> {
    registration: Option<&'a RegisterId>,
    version: Option<DatumVersion>,
    connection: Option<ConnectId>,
    /// The node that sent or receives the message.
    node: Option<NodeId>,
}

impl Observer for ChangeTracer {
    #[inline]
    fn on_session_event(&mut self, now: Now, session: &mut Session, event: &session::Event) {
        if Self::is_on() {
            self.trace_session_event(now, session, event);
        }
    }

    #[inline]
    fn on_data_event(&mut self, now: Now, _: &Data, event: &mut data::Event) -> bool {
        if Self::is_on() {
            self.trace_data_event(now, event);
        }
        true
    }

    #[inline]
    fn on_data_effect(&mut self, now: Now, effect: &mut data::Effect) -> bool {
        if Self::is_on() {
            self.trace_data_effect(now, effect);
        }
        true
    }
}

impl ChangeTracer {
    /// Creates the tracer of one core, with its own limit on log lines.
    pub fn new(core: CoreId) -> Self {
        let limiter = LogLimiter::new(limits::CHANGE_TRACE_LINES_MAX, Duration::from_secs(1));
        Self { core, limiter, labels: NodeLabels::default() }
    }

    /// Whether tracing is on. Checked first, because it is almost always off.
    fn is_on() -> bool {
        ONE_IN.load(Ordering::Relaxed) != 0
    }

    /// Traces an event that the session is about to handle.
    #[cold]
    fn trace_session_event(&self, now: Now, session: &mut Session, event: &session::Event) {
        match event {
            session::Event::Request { connect_id, request, .. } => {
                let trace = |service: &DataInfoId, id: &RegisterId| {
                    let step = TraceFields {
                        registration: Some(id),
                        connection: Some(*connect_id),
                        ..TraceFields::default()
                    };
                    self.log(now, "published", service, step);
                };
                match request {
                    ClientRequest::Publisher { info, .. } => {
                        trace(&info.data_info_id, &info.register_id)
                    }
                    ClientRequest::Batch(info, batch) => {
                        for instance in &batch.instances {
                            trace(&info.data_info_id, &instance.register_id);
                        }
                    }
                    _ => {}
                }
            }
            session::Event::FromNode { node, message: peer_message } => {
                if let PeerPayload::ToSession(message) = &peer_message.content {
                    self.trace_notice(now, "noticed", Some(*node), message);
                }
            }
            session::Event::Sent { connect_id, request_id } => {
                self.trace_push(now, "pushed", session, *connect_id, *request_id)
            }
            session::Event::Acknowledged { connect_id, request_id, .. } => {
                self.trace_push(now, "acknowledged", session, *connect_id, *request_id)
            }
            _ => {}
        }
    }

    /// Traces an event that the shard is about to handle.
    #[cold]
    fn trace_data_event(&self, now: Now, event: &data::Event) {
        let (node, message) = match event {
            data::Event::FromSession { session, message } => (session.node, message),
            data::Event::FromNode { node, message: peer_message } => match &peer_message.content {
                PeerPayload::ToData(message) => (*node, message),
                _ => return,
            },
            _ => return,
        };
        let publishers = match message {
            ToData::Put { publisher, .. } => std::slice::from_ref(publisher),
            ToData::Batch { batch, .. } => &batch.stored[..],
            _ => return,
        };
        for publisher in publishers {
            let step = TraceFields {
                registration: Some(&publisher.register_id),
                node: Some(node),
                ..TraceFields::default()
            };
            self.log(now, "claimed", message.data_info_id(), step);
        }
    }

    /// Traces a change notice from the shard to a session.
    #[cold]
    fn trace_data_effect(&self, now: Now, effect: &data::Effect) {
        match effect {
            data::Effect::ToSession { session, message } => {
                self.trace_notice(now, "changed", Some(session.node), message);
            }
            data::Effect::ToNode { node, message: peer_message } => {
                if let PeerMessage { content: PeerPayload::ToSession(message), .. } =
                    &**peer_message
                {
                    self.trace_notice(now, "changed", Some(*node), message);
                }
            }
            _ => {}
        }
    }

    fn trace_notice(&self, now: Now, what: &str, node: Option<NodeId>, message: &ToSession) {
        if let ToSession::Notice { data_info_id, to, .. } = message {
            let step = TraceFields { version: Some(*to), node, ..TraceFields::default() };
            self.log(now, what, data_info_id, step);
        }
    }

    fn trace_push(
        &self,
        now: Now,
        what: &str,
        session: &mut Session,
        connection: ConnectId,
        request_id: u32,
    ) {
        if let Some((data_info_id, version)) = session.pushed_version(connection, request_id) {
            let step = TraceFields {
                version: Some(version),
                connection: Some(connection),
                ..TraceFields::default()
            };
            self.log(now, what, data_info_id, step);
        }
    }

    fn label_of(&self, node: NodeId) -> &str {
        match self.labels.get(&node) {
            Some(label) => label,
            None if self.labels.is_empty() => "this node",
            None => "a node that has left",
        }
    }

    fn log(&self, now: Now, step: &str, service: &DataInfoId, fields: TraceFields<'_>) {
        if !is_sampled(now, service, ONE_IN.load(Ordering::Relaxed)) {
            return;
        }
        let Some(suppressed) = self.limiter.allow() else {
            return;
        };
        tracing::info!(
            target: "rollcall::trail",
            step, %service, core = self.core.0, untold = suppressed,
            registration = fields.registration.map(tracing::field::display),
            version = fields.version.map(DatumVersion::wire),
            connection = fields.connection.map(tracing::field::display),
            node = fields.node.map(|node| format!("{:016x}", node.0)),
            peer = fields.node.map(|node| self.label_of(node)),
            "change traced"
        );
    }
}

/// Whether the service is in the current sample. Each service is, once in `one_in` periods.
fn is_sampled(now: Now, service: &DataInfoId, one_in: u32) -> bool {
    let period = now.wall_ms / SAMPLE_PERIOD_MS;
    let turn = service.ring_hash().wrapping_add(period);
    turn.checked_rem(one_in.into()) == Some(0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rollcall_protocol::machine::Instant;

    use super::*;

    fn sampled(at_ms: u64, one_in: u32) -> Vec<usize> {
        let now = Now { monotonic: Instant::default(), wall_ms: at_ms };
        let is_it = |number: &usize| {
            let service = DataInfoId::new(&format!("service-{number}"), "", "");
            is_sampled(now, &service, one_in)
        };
        (0..10_000).filter(is_it).collect()
    }

    #[test]
    fn the_sample_rotates_through_all_services() {
        assert_eq!(sampled(0, 0).len(), 0);
        assert_eq!(sampled(0, 1).len(), 10_000);

        let first = sampled(0, 100);
        assert!((60..140).contains(&first.len()), "{}", first.len());
        assert_eq!(first, sampled(SAMPLE_PERIOD_MS - 1, 100));
        let turns = (0..100).flat_map(|period| sampled(period * SAMPLE_PERIOD_MS, 100));
        assert_eq!(turns.collect::<BTreeSet<_>>().len(), 10_000, "all have one");
    }
}
