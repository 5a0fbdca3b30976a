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

use rollcall_core::cluster::exchange::{ToData, ToSession};
use rollcall_core::cluster::peer_message::{Content, Parcel};
use rollcall_core::data::{self, Data};
use rollcall_core::engine::Observer;
use rollcall_core::limits;
use rollcall_core::machine::Now;
use rollcall_core::model::names::{ConnectId, CoreId, DataInfoId, NodeId, RegisterId};
use rollcall_core::model::version::DatumVersion;
use rollcall_core::session::request::Request;
use rollcall_core::session::{self, Session};
use rollcall_io::seldom::Seldom;

use crate::runtime::messages::NodeLabels;

/// How long one sample of services is traced.
const TERM_MS: u64 = 10_000;

/// One in this many services is traced; none if zero.
static ONE_IN: AtomicU32 = AtomicU32::new(0);

/// Traces one in this many services; none if zero.
pub(crate) fn follow_one_in(services: u32) {
    ONE_IN.store(services, Ordering::Relaxed);
}

/// The engine observer that logs the traced changes of one core.
pub(crate) struct Trail {
    core: CoreId,
    lines: Seldom,
    /// Empty on a standalone node.
    pub(crate) labels: NodeLabels,
}

/// The optional log fields of one step.
#[derive(Default)]
struct Step<'a> {
    registration: Option<&'a RegisterId>,
    version: Option<DatumVersion>,
    connection: Option<ConnectId>,
    /// The node that sent or receives the message.
    node: Option<NodeId>,
}

impl Observer for Trail {
    #[inline]
    fn on_session_event(&mut self, now: Now, session: &mut Session, event: &session::Event) {
        if Self::is_on() {
            self.session_hears(now, session, event);
        }
    }

    #[inline]
    fn on_data_event(&mut self, now: Now, _: &Data, event: &mut data::Event) -> bool {
        if Self::is_on() {
            self.data_hears(now, event);
        }
        true
    }

    #[inline]
    fn on_data_effect(&mut self, now: Now, effect: &mut data::Effect) -> bool {
        if Self::is_on() {
            self.data_says(now, effect);
        }
        true
    }
}

impl Trail {
    pub(crate) fn new(core: CoreId) -> Self {
        let lines = Seldom::new(limits::TRAIL_LINES_MAX, Duration::from_secs(1));
        Self {
            core,
            lines,
            labels: NodeLabels::default(),
        }
    }

    /// Whether tracing is on. Checked first, because it is almost always off.
    fn is_on() -> bool {
        ONE_IN.load(Ordering::Relaxed) != 0
    }

    /// Traces an event that the session is about to handle.
    #[cold]
    fn session_hears(&self, now: Now, session: &mut Session, event: &session::Event) {
        match event {
            session::Event::Asked {
                connect_id,
                request: Request::Publisher { declared, .. },
                ..
            } => {
                let step = Step {
                    registration: Some(&declared.register_id),
                    connection: Some(*connect_id),
                    ..Step::default()
                };
                self.say(now, "published", &declared.data_info_id, step);
            }
            session::Event::FromNode { node, parcel } => {
                if let Content::ToSession(message) = &parcel.content {
                    self.says_version(now, "noticed", Some(*node), message);
                }
            }
            session::Event::Sent {
                connect_id,
                request_id,
            } => self.says_push(now, "pushed", session, *connect_id, *request_id),
            session::Event::Acknowledged {
                connect_id,
                request_id,
                ..
            } => self.says_push(now, "acknowledged", session, *connect_id, *request_id),
            _ => {}
        }
    }

    /// Traces an event that the shard is about to handle.
    #[cold]
    fn data_hears(&self, now: Now, event: &data::Event) {
        let (node, message) = match event {
            data::Event::FromSession { session, message } => (session.node, message),
            data::Event::FromNode { node, parcel } => match &parcel.content {
                Content::ToData(message) => (*node, message),
                _ => return,
            },
            _ => return,
        };
        if let ToData::Put { publisher, .. } = message {
            let step = Step {
                registration: Some(&publisher.register_id),
                node: Some(node),
                ..Step::default()
            };
            self.say(now, "claimed", message.data_info_id(), step);
        }
    }

    /// Traces a change notice from the shard to a session.
    #[cold]
    fn data_says(&self, now: Now, effect: &data::Effect) {
        match effect {
            data::Effect::ToSession { session, message } => {
                self.says_version(now, "changed", Some(session.node), message);
            }
            data::Effect::ToNode { node, parcel } => {
                if let Parcel {
                    content: Content::ToSession(message),
                    ..
                } = &**parcel
                {
                    self.says_version(now, "changed", Some(*node), message);
                }
            }
            _ => {}
        }
    }

    fn says_version(&self, now: Now, what: &str, node: Option<NodeId>, message: &ToSession) {
        if let ToSession::Notice {
            data_info_id, to, ..
        } = message
        {
            let step = Step {
                version: Some(*to),
                node,
                ..Step::default()
            };
            self.say(now, what, data_info_id, step);
        }
    }

    fn says_push(
        &self,
        now: Now,
        what: &str,
        session: &mut Session,
        connection: ConnectId,
        request_id: u32,
    ) {
        if let Some((data_info_id, version)) = session.shown_by(connection, request_id) {
            let step = Step {
                version: Some(version),
                connection: Some(connection),
                ..Step::default()
            };
            self.say(now, what, data_info_id, step);
        }
    }

    fn label_of(&self, node: NodeId) -> &str {
        match self.labels.get(&node) {
            Some(label) => label,
            None if self.labels.is_empty() => "this node",
            None => "a node that has left",
        }
    }

    fn say(&self, now: Now, step: &str, service: &DataInfoId, with: Step<'_>) {
        if !is_followed(now, service, ONE_IN.load(Ordering::Relaxed)) {
            return;
        }
        let Some(untold) = self.lines.pass() else {
            return;
        };
        tracing::info!(
            target: "rollcall::trail",
            step, %service, core = self.core.0, untold,
            registration = with.registration.map(tracing::field::display),
            version = with.version.map(DatumVersion::wire),
            connection = with.connection.map(tracing::field::display),
            node = with.node.map(|node| format!("{:016x}", node.0)),
            peer = with.node.map(|node| self.label_of(node)),
            "change traced"
        );
    }
}

/// Whether the service is in the current sample. Each service is, once in `one_in` periods.
fn is_followed(now: Now, service: &DataInfoId, one_in: u32) -> bool {
    let term = now.wall_ms / TERM_MS;
    let turn = service.ring_hash().wrapping_add(term);
    turn.checked_rem(one_in.into()) == Some(0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rollcall_core::machine::Instant;

    use super::*;

    fn followed(at_ms: u64, one_in: u32) -> Vec<usize> {
        let now = Now {
            monotonic: Instant::default(),
            wall_ms: at_ms,
        };
        let is_it = |number: &usize| {
            let service = DataInfoId::new(&format!("service-{number}"), "", "");
            is_followed(now, &service, one_in)
        };
        (0..10_000).filter(is_it).collect()
    }

    #[test]
    fn one_in_so_many_services_is_followed_for_a_term_and_then_others() {
        assert_eq!(followed(0, 0).len(), 0);
        assert_eq!(followed(0, 1).len(), 10_000);

        let first = followed(0, 100);
        assert!((60..140).contains(&first.len()), "{}", first.len());
        assert_eq!(first, followed(TERM_MS - 1, 100));
        let turns = (0..100).flat_map(|term| followed(term * TERM_MS, 100));
        assert_eq!(turns.collect::<BTreeSet<_>>().len(), 10_000, "all have one");
    }
}
