//! One followed list: its content, its state, and whether a received list is taken.
//!
//! ```text
//! Requested ──pushed──► Current ──connection lost, or audit──► Rechecked ──pushed──► Current
//!     │                    │                                       │
//!     └──────timeout, refusal, or a problem of the center──────────┴──► Failed ──pushed──► Current
//! ```
//!
//! | The list comes from | Its version is | It is |
//! |---|---|---|
//! | Any source | Partial | Not taken |
//! | The same cluster | Lower | Not taken |
//! | The same cluster | `UNKNOWN` | Merged |
//! | A cluster without an id | Lower or `UNKNOWN` | Merged |
//! | Another cluster of the same name | Any | Merged |
//! | A cluster of another name | Any | Served at once |
//!
//! A merged list is served with the former providers until they have had time to return.

use std::sync::Arc;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::ConsumerShare;

use super::cause::{Cause, Problem};
use super::content::{ListContent, ListSource, SourceRelation, VersionRule};
use crate::limits;
use crate::session::CenterListState;

const UNKNOWN: DatumVersion = DatumVersion::UNKNOWN;

#[derive(Debug)]
pub(super) enum ListState {
    /// The first answer is awaited. The session has no report yet.
    Requested,
    Current,
    /// It was asked for again, and counts as current until its timer expires.
    Rechecked,
    /// Refused or stale.
    Failed(Problem),
}

/// What a list needs to know of its data center.
pub(super) struct ListContext<'a> {
    pub(super) versions: VersionRule,
    /// The cluster of the latest connection.
    pub(super) source: Option<&'a Arc<ListSource>>,
    /// What keeps all lists from being current.
    pub(super) problem: Option<&'a Cause>,
    /// Whether a request can be sent, and may be answered.
    pub(super) can_ask: bool,
}

impl ListContext<'_> {
    pub(super) fn now(&self) -> Instant {
        self.versions.now.monotonic
    }
}

/// The former providers, which are served beside the received list.
#[derive(Debug)]
struct Merge {
    former: ListContent,
    until: Instant,
}

/// How a received list is taken.
#[derive(Clone, Copy, Debug)]
enum Intake {
    Change,
    Replace,
    Merge { until: Instant },
}

#[derive(Debug)]
pub(super) struct FollowedList {
    pub(super) state: ListState,
    /// When the state needs attention.
    pub(super) due: Option<Instant>,
    /// The version that the session gets.
    pub(super) version: DatumVersion,
    /// The latest list that was taken, with its version in its source.
    content: ListContent,
    remote_version: DatumVersion,
    source: Option<Arc<ListSource>>,
    merge: Option<Box<Merge>>,
    /// Since when the open connection has reported a service that this node has no list of.
    unknown_since: Option<Instant>,
    retries: u8,
}

impl FollowedList {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            state: ListState::Requested,
            due: Some(now + limits::CENTER_CONFIRM_TIMEOUT),
            version: UNKNOWN,
            content: ListContent::default(),
            remote_version: UNKNOWN,
            source: None,
            merge: None,
            unknown_since: None,
            retries: 0,
        }
    }

    /// `None` until the first answer or failure.
    pub(super) fn reported_state(&self) -> Option<CenterListState> {
        Some(match &self.state {
            ListState::Requested => return None,
            ListState::Current | ListState::Rechecked => CenterListState::Current,
            ListState::Failed(_) if self.source.is_some() => CenterListState::LastKnown,
            ListState::Failed(it) if it.cause.is_refusal() && it.cause != Cause::NoMemory => {
                CenterListState::Refused
            }
            ListState::Failed(_) => CenterListState::Unseen,
        })
    }

    pub(super) fn problem(&self) -> Option<&Problem> {
        match &self.state {
            ListState::Failed(problem) => Some(problem),
            _ => None,
        }
    }

    /// The content that consumers get.
    pub(super) fn served(&self) -> ListContent {
        match &self.merge {
            Some(merge) => self.content.union(&merge.former),
            None => self.content.clone(),
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.content.memory_bytes() + self.merge.as_ref().map_or(0, |it| it.former.memory_bytes())
    }

    /// Handles a push. Returns false if there is no memory for it.
    pub(super) fn on_push(
        &mut self,
        context: &ListContext<'_>,
        version: DatumVersion,
        content: ListContent,
        memory: &mut ConsumerShare,
    ) -> bool {
        let Some(source) = context.source else {
            return true;
        };
        let version = version.max(UNKNOWN);
        let content = if version == UNKNOWN { ListContent::default() } else { content };
        let Some(mut intake) = self.intake(context, source, version, &content) else {
            self.fail(context, context.problem.cloned().unwrap_or(Cause::Behind));
            return true;
        };
        let bytes = content.memory_bytes();
        let has_former = !self.content.is_empty() || self.merge.is_some();
        if let Intake::Merge { until } = intake
            && (until <= context.now() || !has_former || !memory.has_room(bytes))
        {
            intake = Intake::Replace;
        }
        let growth = bytes.saturating_sub(self.content.memory_bytes());
        if growth > 0 && !memory.has_room(growth) {
            self.fail(context, Cause::NoMemory);
            return false;
        }
        self.take(context.versions, intake, version, content);
        self.source = Some(Arc::clone(source));
        self.confirm(context);
        true
    }

    /// Returns `None` if the list must not be taken.
    fn intake(
        &self,
        context: &ListContext<'_>,
        source: &ListSource,
        version: DatumVersion,
        content: &ListContent,
    ) -> Option<Intake> {
        // An isolated node does not know the services that it has no copy of.
        let is_degraded = context.problem == Some(&Cause::Degraded);
        if source.is_partial(version, context.versions.now) || is_degraded && version == UNKNOWN {
            return None;
        }
        let Some(held) = self.source.as_ref().filter(|_| self.version > UNKNOWN) else {
            return Some(Intake::Change);
        };
        // A cluster that has refused its follower so far may also have refused its providers.
        let merge = Some(Intake::Merge { until: context.now() + limits::CENTER_RETURN_PERIOD });
        match held.relation(source) {
            SourceRelation::Other => Some(Intake::Replace),
            SourceRelation::Rebuilt => merge,
            // Two servers may have one list under two versions.
            _ if version >= self.remote_version || *content == self.content => Some(Intake::Change),
            SourceRelation::Same if version > UNKNOWN => None,
            SourceRelation::Same | SourceRelation::Unknown => merge,
        }
    }

    fn take(
        &mut self,
        rule: VersionRule,
        intake: Intake,
        version: DatumVersion,
        content: ListContent,
    ) {
        let previous = self.version;
        self.version = match intake {
            Intake::Replace => {
                self.merge = None;
                rule.replaced(previous, version)
            }
            Intake::Merge { until } => {
                self.merge = Some(Box::new(Merge { former: self.served(), until }));
                if content.is_empty() { previous } else { rule.merged(previous, version) }
            }
            Intake::Change if previous == UNKNOWN && version == UNKNOWN => UNKNOWN,
            Intake::Change if content == self.content && self.merge.is_some() => previous,
            Intake::Change if content == self.content => previous.max(rule.bounded(version)),
            Intake::Change if self.merge.is_some() => rule.merged(previous, version),
            Intake::Change => rule.changed(previous, version),
        };
        (self.content, self.remote_version) = (content, version);
    }

    /// Sets the state of a list that the open connection has delivered.
    fn confirm(&mut self, context: &ListContext<'_>) {
        if let Some(cause) = context.problem {
            return self.fail(context, cause.clone());
        }
        let now = context.now();
        let ends_at = match &self.merge {
            Some(merge) => Some(merge.until),
            // A client may hold a list that this node never had.
            None if self.version == UNKNOWN => {
                Some(*self.unknown_since.get_or_insert(now) + limits::CENTER_RETURN_PERIOD)
            }
            None => None,
        };
        self.due = ends_at.filter(|at| now < *at);
        if ends_at.is_some() && self.due.is_none() {
            self.merge = None;
            self.version = context.versions.replaced(self.version, self.remote_version);
        }
        self.retries = 0;
        match self.merge {
            Some(_) => self.set_cause(now, Cause::Rebuilt),
            None => self.state = ListState::Current,
        }
    }

    /// Marks the list as refused or stale. Its content stays, unless it is that of a wrong cluster.
    pub(super) fn fail(&mut self, context: &ListContext<'_>, cause: Cause) {
        let relation = self.source.as_ref().zip(context.source).map(|(held, it)| held.relation(it));
        let is_wrong = cause.is_wrong_cluster() || relation == Some(SourceRelation::Other);
        if is_wrong && self.memory_bytes() > 0 {
            self.take(context.versions, Intake::Replace, UNKNOWN, ListContent::default());
        }
        if cause == Cause::Blocked {
            // The version of a blocked client's empty list is not that of the service.
            self.remote_version = UNKNOWN;
        }
        let is_retrying = self.problem().is_some_and(|it| it.cause != Cause::Rebuilt);
        let due = self.due.filter(|_| is_retrying).unwrap_or(self.retry_at(context.now()));
        self.due = context.can_ask.then_some(due);
        self.unknown_since = None;
        self.set_cause(context.now(), cause);
    }

    /// Awaits another push of a list that is current.
    pub(super) fn recheck(&mut self, now: Instant) {
        if matches!(self.state, ListState::Current) {
            self.state = ListState::Rechecked;
            self.due = Some(now + limits::CENTER_CONFIRM_TIMEOUT);
        }
    }

    pub(super) fn on_disconnected(&mut self, context: &ListContext<'_>) {
        self.unknown_since = None;
        match self.problem().map(|it| it.cause.clone()) {
            Some(Cause::Rebuilt) => self.fail(context, Cause::Unanswered),
            Some(cause) => self.fail(context, cause),
            None if matches!(self.state, ListState::Requested) => {
                // Another server may answer.
                self.retries += 1;
                if usize::from(self.retries) >= limits::CENTER_ATTEMPTS_MAX {
                    self.fail(context, Cause::Unanswered);
                }
            }
            None => self.recheck(context.now()),
        }
    }

    /// Handles the subscription on a connection that has just opened.
    pub(super) fn on_subscribed(&mut self, context: &ListContext<'_>) {
        let cause = self.problem().map(|it| match it.cause {
            Cause::Refused(_) | Cause::NoMemory | Cause::Behind => it.cause.clone(),
            _ => Cause::Unanswered,
        });
        if let Some(cause) = context.problem.cloned().or(cause) {
            self.fail(context, cause);
        } else if matches!(self.state, ListState::Requested) {
            self.due = Some(context.now() + limits::CENTER_CONFIRM_TIMEOUT);
        }
    }

    /// Handles the expiry of the timer. Returns whether to ask for the list again. While the
    /// follower `is_searching` for a server, the first answer is not overdue.
    pub(super) fn on_due(&mut self, context: &ListContext<'_>, is_searching: bool) -> bool {
        match self.problem().map(|it| &it.cause) {
            None if is_searching && matches!(self.state, ListState::Requested) => {
                self.due = Some(context.now() + limits::CENTER_CONFIRM_TIMEOUT);
            }
            None if !matches!(self.state, ListState::Current) => {
                self.fail(context, Cause::Unanswered)
            }
            None | Some(Cause::Rebuilt) => self.confirm(context),
            Some(_) => {
                self.retries = self.retries.saturating_add(1);
                self.due = context.can_ask.then_some(self.retry_at(context.now()));
                return context.can_ask;
            }
        }
        false
    }

    fn retry_at(&self, now: Instant) -> Instant {
        let doubled = limits::CENTER_RETRY_MIN * (1 << self.retries.min(8));
        now + doubled.min(limits::CENTER_RETRY_MAX)
    }

    fn set_cause(&mut self, now: Instant, cause: Cause) {
        let since = self.problem().map_or(now, |it| it.since);
        self.state = ListState::Failed(Problem { cause, since });
    }
}
