//! The sessions that are interested in a datum, and the changes that they have not been sent yet.

use std::sync::Arc;

use rollcall_cluster::exchange::{DatumChange, ToSession};
use rollcall_protocol::model::names::{DataInfoId, NodeCore};
use rollcall_protocol::model::version::DatumVersion;

use crate::data::Effect;

/// The receivers of a datum's notices. Without any, it takes one word and records no change.
#[derive(Debug, Default)]
pub(super) struct InterestedSessions(Option<Box<NextNotice>>);

#[derive(Debug)]
struct NextNotice {
    /// Never empty.
    sessions: Vec<NodeCore>,
    /// The changes between `from` and the datum's version.
    changes: Vec<DatumChange>,
    from: DatumVersion,
}

impl InterestedSessions {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The first session gets the whole list at `version`, so only later changes need to be recorded.
    #[inline]
    pub(super) fn add(&mut self, session: NodeCore, version: DatumVersion) {
        let notice = self.0.get_or_insert_with(|| {
            Box::new(NextNotice {
                sessions: Vec::with_capacity(1),
                changes: Vec::new(),
                from: version,
            })
        });
        if !notice.sessions.contains(&session) {
            notice.sessions.push(session);
        }
    }

    #[inline]
    pub(super) fn retain(&mut self, stays: impl FnMut(&NodeCore) -> bool) {
        if let Some(notice) = &mut self.0 {
            notice.sessions.retain(stays);
            if notice.sessions.is_empty() {
                self.0 = None;
            }
        }
    }

    /// Records a change for the next notice, if any session is interested.
    #[inline]
    pub(super) fn record(&mut self, change: impl FnOnce() -> DatumChange) {
        if let Some(notice) = &mut self.0 {
            notice.changes.push(change());
        }
    }

    /// Emits one notice per session, with the changes since the last one.
    #[inline]
    pub(super) fn notify(&mut self, service: &DataInfoId, to: DatumVersion, out: &mut Vec<Effect>) {
        let Some(notice) = &mut self.0 else {
            return;
        };
        let from = std::mem::replace(&mut notice.from, to);
        let changes: Arc<[DatumChange]> = std::mem::take(&mut notice.changes).into();
        out.extend(notice.sessions.iter().map(|&session| Effect::ToSession {
            session,
            message: ToSession::Notice {
                data_info_id: service.clone(),
                from,
                to,
                changes: Arc::clone(&changes),
            },
        }));
    }
}
