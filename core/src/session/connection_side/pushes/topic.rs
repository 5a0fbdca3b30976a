//! A topic with subscribers on this core: its latest body, and the progress of the fan-out to its
//! groups.

use std::rc::Rc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::shared_body::SharedBody;

use crate::limits;
use crate::query::topic::TopicKey;
use crate::session::connection_side::index::{GroupIndex, TopicIndex};
use crate::session::connection_side::intrusive_list::{IntrusiveList, ListEntry, ListLinks};

#[derive(Debug)]
pub(super) struct PushTopic {
    pub(in crate::session) key: TopicKey,
    /// The latest version received. `None` until the first body arrives.
    pub(super) version: Option<DatumVersion>,
    /// Subscribers that have this version have the latest list.
    pub(super) changed: DatumVersion,
    /// The latest version is the renewal for the subscribers that had registered by this time.
    pub(super) renews_until_ms: u64,
    /// Subscribers below this version are due a push.
    pub(super) released: DatumVersion,
    /// The previous value of `released`.
    pub(super) replaced: DatumVersion,
    /// The body of the latest version, held only while a push needs it.
    pub(super) body: Option<Rc<SharedBody>>,
    pub(super) crc: Option<u32>,
    /// The home core may hold later versions back.
    pub(super) is_paced: bool,
    /// When it was last known to hold none back.
    pub(super) current_at: Option<Instant>,
    /// When new subscribers can get the version that it is known to hold back. The default if there is none.
    pub(super) outdated_until: Instant,
    pub(super) changed_at: Instant,
    pub(super) groups: Vec<GroupIndex>,
    /// The number of unacknowledged pushes.
    pub(super) in_flight: usize,
    /// The groups that are queued individually, outside the fan-out.
    pub(super) ready: IntrusiveList<GroupIndex>,
    /// The fan-out is circular: `cursor` is its position, and `remaining` the number of groups
    /// left.
    cursor: usize,
    remaining: usize,
    /// Alternates visits between the fan-out and `ready`.
    pub(super) fanout_is_next: bool,
    /// The body was requested again. Nothing can be pushed until it arrives.
    pub(super) is_awaiting_body: bool,
    /// A push became due while the stop-push switch was on.
    pub(super) has_withheld: bool,
    /// Its links in the run queue.
    pub(super) link: ListLinks<TopicIndex>,
}

impl ListEntry<TopicIndex> for PushTopic {
    fn link(&mut self) -> &mut ListLinks<TopicIndex> {
        &mut self.link
    }
}

impl PushTopic {
    pub(super) fn new(key: TopicKey) -> Self {
        Self {
            key,
            version: None,
            changed: DatumVersion::UNKNOWN,
            renews_until_ms: 0,
            released: DatumVersion::UNKNOWN,
            replaced: DatumVersion::UNKNOWN,
            body: None,
            crc: None,
            is_paced: false,
            current_at: None,
            outdated_until: Instant::default(),
            changed_at: Instant::default(),
            groups: Vec::new(),
            in_flight: 0,
            ready: IntrusiveList::default(),
            cursor: 0,
            remaining: 0,
            fanout_is_next: false,
            is_awaiting_body: false,
            has_withheld: false,
            link: ListLinks::default(),
        }
    }

    pub(super) fn body_len(&self) -> usize {
        self.body.as_ref().map_or(0, |body| body.len())
    }

    pub(super) fn may_be_outdated(&mut self, now: Instant) -> bool {
        self.is_paced
            && (now.since(*self.current_at.get_or_insert(now)) >= limits::PACED_BODY_AGE_MAX
                || self.outdated_until != Instant::default() && self.outdated_until <= now)
    }

    pub(super) fn is_fanning_out(&self) -> bool {
        self.remaining > 0
    }

    /// The number of pending visits to groups.
    pub(super) fn pending_visits(&self) -> usize {
        self.ready.len() + self.remaining
    }

    /// Ends one push's hold on the body.
    pub(super) fn release_body(&mut self) {
        self.in_flight -= 1;
        self.drop_idle_body();
    }

    /// Drops the body if no push needs it.
    pub(super) fn drop_idle_body(&mut self) {
        if self.in_flight == 0 && self.pending_visits() == 0 {
            self.body = None;
        }
    }

    /// Makes all groups due a visit. A running fan-out continues from its position, so that no
    /// group is starved by restarts.
    pub(super) fn begin_fanout(&mut self) {
        self.remaining = self.groups.len();
    }

    /// Whether the current fan-out has yet to reach this position.
    pub(super) fn will_reach(&self, position: usize) -> bool {
        let ahead = match position.checked_sub(self.cursor) {
            Some(ahead) => ahead,
            None => position + self.groups.len() - self.cursor,
        };
        ahead < self.remaining
    }

    /// Advances the fan-out to its next group.
    pub(super) fn next_of_fanout(&mut self) -> Option<GroupIndex> {
        self.remaining = self.remaining.checked_sub(1)?;
        let group = self.groups[self.cursor];
        self.cursor += 1;
        if self.cursor == self.groups.len() {
            self.cursor = 0;
        }
        Some(group)
    }

    /// Adds a group, and returns its position.
    pub(super) fn add(&mut self, group: GroupIndex) -> usize {
        self.groups.push(group);
        // The fan-out is circular. Without this, the extra group would make it end before reaching
        // all others.
        self.remaining += usize::from(self.remaining > 0);
        self.groups.len() - 1
    }

    /// Removes the group at this position. Returns the group that was moved there, if any.
    pub(super) fn remove(&mut self, position: usize) -> Option<GroupIndex> {
        self.groups.swap_remove(position);
        self.remaining = self.remaining.min(self.groups.len());
        if self.cursor >= self.groups.len() {
            // The cursor is past the shortened list. It must continue at the start, not at the
            // remainder of a division.
            self.cursor = 0;
        }
        self.groups.get(position).copied()
    }
}
