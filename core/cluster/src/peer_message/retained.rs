//! Replication to the node that a registration came from, without sending the record back.
//!
//! A session whose node replicates a slot retains each `Put` until its response arrives, and marks
//! the token. The owner sends its replicas the change before it responds, so it can name the record
//! by that token. A token is marked in at most one message, so it names exactly one record.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::exchange::Token;
use crate::lease::SlotDates;
use crate::limits;
use crate::replication::{Position, ReplicatedRegistration, ReplicationEntry, ToReplica};
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

/// The mark of a retained request. The bits below it are the index of the unconfirmed change.
const RETAINED: u64 = 1 << 31;

/// A replication entry whose only claim is the publisher of a retained `Put`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedEntry {
    /// The marked token of the request.
    pub token: Token,
    /// The service's version.
    pub version: DatumVersion,
}

impl Token {
    /// Whether the session that sent this token retains the request.
    pub fn is_retained(self) -> bool {
        self.0 & RETAINED != 0
    }

    fn unmarked(self) -> Self {
        Self(self.0 & !RETAINED)
    }

    fn index(self) -> usize {
        (self.0 & (RETAINED - 1)) as usize
    }
}

/// The requests that one session core retains, by the index of their tokens.
#[derive(Debug, Default)]
pub struct RetainedPuts(Vec<Option<Retained>>);

#[derive(Debug)]
struct Retained {
    /// The last token that was marked at this index. It stays after the release.
    token: Token,
    put: Option<(DataInfoId, Arc<Publisher>)>,
}

impl RetainedPuts {
    /// Retains a request if it can. Returns the token to send, which is marked if so.
    #[inline]
    pub fn retain(
        &mut self,
        token: Token,
        service: &DataInfoId,
        publisher: &Arc<Publisher>,
    ) -> Token {
        let index = token.index();
        if index >= limits::RETAINED_PUTS_MAX {
            return token;
        }
        if index >= self.0.len() {
            self.0.resize_with(index + 1, || None);
        }
        let entry = &mut self.0[index];
        // A resend may carry another publisher under the same token.
        if entry.as_ref().is_some_and(|it| it.token == token || it.put.is_some()) {
            return token;
        }
        *entry = Some(Retained { token, put: Some((service.clone(), Arc::clone(publisher))) });
        Token(token.0 | RETAINED)
    }

    /// Releases the request that a response belongs to. Returns the token without its mark.
    #[inline]
    pub fn release(&mut self, token: Token) -> Token {
        if token.is_retained()
            && let Some(Some(entry)) = self.0.get_mut(token.index())
            && entry.token == token.unmarked()
        {
            entry.put = None;
        }
        token.unmarked()
    }

    /// Releases the requests that were settled without their own response, such as by a resend.
    pub fn release_settled(&mut self, is_unconfirmed: impl Fn(Token) -> bool) {
        for entry in self.0.iter_mut().flatten() {
            if !is_unconfirmed(entry.token) {
                entry.put = None;
            }
        }
    }

    /// Rebuilds an owner's message. If a request is gone, the result shows a gap in the stream, and
    /// the replica asks for a snapshot.
    pub fn expand(
        &self,
        attempt: u64,
        (after, to): (Position, Position),
        retained: &[RetainedEntry],
    ) -> ToReplica {
        let mut entries = Vec::with_capacity(retained.len());
        entries.extend(retained.iter().map_while(|it| self.entry(*it)));
        let unreachable = Position(u64::MAX);
        let is_complete = entries.len() == retained.len();
        ToReplica::Entries {
            attempt,
            after: if is_complete { after } else { unreachable },
            to,
            entries,
            lease_dates: SlotDates::default(),
        }
    }

    fn entry(&self, RetainedEntry { token, version }: RetainedEntry) -> Option<ReplicationEntry> {
        let retained = self.0.get(token.index())?.as_ref();
        let retained = retained.filter(|it| it.token == token.unmarked())?;
        let (data_info_id, publisher) = retained.put.clone()?;
        Some(ReplicationEntry {
            data_info_id,
            version,
            registration: Some(ReplicatedRegistration::of(publisher)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{publisher, service};
    use super::*;

    const TOKEN: Token = Token(7 << 32 | 3);
    const NEXT: Token = Token(8 << 32 | 3);

    /// The publisher that a token expands to, or `None` if the result shows a gap.
    fn expanded(puts: &RetainedPuts, token: Token) -> Option<Arc<Publisher>> {
        let version = DatumVersion::new(9);
        let entries = [RetainedEntry { token, version }];
        match puts.expand(1, (Position(4), Position(5)), &entries) {
            ToReplica::Entries { after, .. } if after > Position(5) => None,
            ToReplica::Entries { entries, .. } => {
                entries[0].registration.as_ref()?.sole_publisher().cloned()
            }
            ToReplica::SnapshotPart { .. } => panic!("not a change"),
        }
    }

    #[test]
    fn a_request_is_retained_until_its_own_response() {
        let (mut puts, first) = (RetainedPuts::default(), publisher(1, 20));
        let marked = puts.retain(TOKEN, &service(1), &first);
        assert!(marked.is_retained());

        assert_eq!(puts.release(TOKEN), TOKEN, "the response to a resend");
        assert_eq!(puts.retain(NEXT, &service(2), &publisher(2, 20)), NEXT);
        assert_eq!(expanded(&puts, marked), Some(first));

        assert_eq!(puts.release(marked), TOKEN);
        assert_eq!(expanded(&puts, marked), None);
    }

    #[test]
    fn a_token_never_names_a_second_publisher() {
        let mut puts = RetainedPuts::default();
        let marked = puts.retain(TOKEN, &service(1), &publisher(1, 20));
        assert_eq!(puts.retain(TOKEN, &service(1), &publisher(2, 20)), TOKEN);
        puts.release(marked);
        assert_eq!(puts.retain(TOKEN, &service(1), &publisher(2, 20)), TOKEN);

        let next = puts.retain(NEXT, &service(1), &publisher(3, 20));
        puts.release(marked);

        assert_eq!(expanded(&puts, marked), None);
        assert_eq!(expanded(&puts, next), Some(publisher(3, 20)));
    }

    #[test]
    fn retention_is_bounded_by_the_unconfirmed_changes_and_a_count() {
        let mut puts = RetainedPuts::default();
        let marked = puts.retain(TOKEN, &service(1), &publisher(1, 20));
        puts.release_settled(|token| token == TOKEN);
        assert!(expanded(&puts, marked).is_some());
        puts.release_settled(|_| false);
        assert!(expanded(&puts, marked).is_none());

        let beyond = Token(limits::RETAINED_PUTS_MAX as u64);
        assert_eq!(puts.retain(beyond, &service(1), &publisher(1, 20)), beyond);
        assert!(expanded(&puts, Token(u64::MAX)).is_none());
    }
}
