//! One followed data center: its connection attempts, and the effect of each event on its lists.
//!
//! ```text
//! Idle ──needed──► Waiting ──backoff──► Dialing ──► Open: identifying, identified, subscribed
//!                     ▲                    │          │
//!                     └──────failed────────┴──closed──┘
//! ```
//!
//! All lists become stale when a few attempts in a row have failed, one for each address. After a connection on which the server was identified,
//! they stay current for a few seconds, in which the next one may confirm them.

use rollcall_client_core::ServerEvent;
use rollcall_meta_core::centers::{Center, is_discovery};
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::backoff::Backoff;

use super::cause::{Cause, shortened};
use super::connection::{CenterConnection, ServerMessage};
use super::content::ListContent;
use super::list::ListState;
use super::lists::FollowedLists;
use super::remote::{LoggedState, RemoteState};
use super::{ClusterClaim, DialId, FollowerContext, FollowerEffect};
use crate::limits;
use crate::query::centers::CenterReport;
use crate::session::CenterList;
use crate::session::introduction::Introduction;

#[derive(Debug)]
enum CenterPhase {
    /// The data center is not configured, or no connection is needed.
    Idle,
    Waiting {
        until: Instant,
    },
    Dialing {
        dial: DialId,
        until: Instant,
    },
    Open(Box<CenterConnection>),
}

impl CenterPhase {
    fn connection(&mut self) -> Option<&mut CenterConnection> {
        match self {
            Self::Open(connection) => Some(connection),
            _ => None,
        }
    }

    fn is_subscribed(&self) -> bool {
        matches!(self, Self::Open(connection) if connection.is_subscribed())
    }
}

#[derive(Debug)]
pub(super) struct FollowedCenter {
    /// Empty while the data center is not configured.
    servers: Vec<Box<str>>,
    changed_ms: u64,
    has_failover: bool,
    phase: CenterPhase,
    /// Selects the next server.
    turn: usize,
    backoff: Backoff,
    /// How many attempts have failed since the last backoff.
    failures: usize,
    /// How many servers in a row were left because another may have better lists.
    departures: u8,
    remote: RemoteState,
    lists: FollowedLists,
    logged: LoggedState,
}

impl FollowedCenter {
    pub(super) fn new(name: Name, turn: usize) -> Self {
        Self {
            servers: Vec::new(),
            changed_ms: 0,
            has_failover: false,
            phase: CenterPhase::Idle,
            turn,
            backoff: Backoff::default(),
            failures: 0,
            departures: 0,
            remote: RemoteState::new(name),
            lists: FollowedLists::default(),
            logged: LoggedState::default(),
        }
    }

    /// Sets the configuration, or `None` if the data center is not in use.
    pub(super) fn configure(
        &mut self,
        now: Now,
        center: Option<&Center>,
        context: &mut FollowerContext,
    ) {
        self.changed_ms = center.map_or(0, |it| it.changed_ms);
        self.has_failover = center.is_some_and(|it| !it.options.failover.is_empty());
        let servers = center.map_or(&[][..], |it| &it.servers);
        if servers != self.servers {
            // Subscribers may hold the lists of other servers, even from before this node's start.
            let served = self.lists.highest_version().map(DatumVersion::successor);
            self.remote.raise_floor(
                DatumVersion::first_at(now.wall_ms).max(served.unwrap_or(DatumVersion::UNKNOWN)),
            );
            self.servers = servers.to_vec();
            self.stop(now, context);
        }
    }

    pub(super) fn follow(&mut self, now: Now, service: DataInfoId, context: &mut FollowerContext) {
        if !self.lists.insert(now.monotonic, &service) {
            return;
        }
        if let Some(connection) = self.phase.connection() {
            connection.ask(now.monotonic, &service);
        }
        if let Some(cause) = self.remote.cause() {
            let shared = self.remote.list_context(now, false);
            self.lists
                .update(&service, &mut context.memory, |list, _| list.fail(&shared, cause.clone()));
        }
    }

    pub(super) fn unfollow(
        &mut self,
        now: Now,
        service: &DataInfoId,
        context: &mut FollowerContext,
    ) {
        self.lists.remove(service, &mut context.memory);
        if let Some(connection) = self.phase.connection() {
            connection.unsubscribe(now.monotonic, service);
        }
    }

    pub(super) fn on_connected(&mut self, now: Now, dial: DialId) {
        if matches!(self.phase, CenterPhase::Dialing { .. }) {
            self.phase = CenterPhase::Open(Box::new(CenterConnection::new(now.monotonic, dial)));
        }
    }

    pub(super) fn on_received(&mut self, now: Now, bytes: &[u8], context: &mut FollowerContext) {
        let Some(connection) = self.phase.connection() else {
            return;
        };
        let hides_nacos = connection.hides_nacos;
        let messages = match connection.receive(now.monotonic, bytes) {
            Ok(messages) => messages,
            Err(reason) => {
                return self.reconnect(now, Message::verbatim(shortened(&reason)), context);
            }
        };
        for message in messages {
            match message {
                ServerMessage::Introduction(it) => self.on_introduction(now, it, context),
                ServerMessage::Subscription(_) if !self.phase.is_subscribed() => {}
                ServerMessage::Subscription(event) => {
                    self.on_event(now, event, hides_nacos, context)
                }
            }
        }
    }

    fn on_event(
        &mut self,
        now: Now,
        event: ServerEvent,
        hides_nacos: bool,
        context: &mut FollowerContext,
    ) {
        let (shared, memory) = (self.remote.list_context(now, true), &mut context.memory);
        match event {
            ServerEvent::List { data_info_id, version, zones, .. } => {
                let content = ListContent::new(zones, hides_nacos);
                let has_room = self.lists.update(&data_info_id, memory, |list, memory| {
                    list.on_push(&shared, version, content, memory)
                });
                context.dropped_lists += u64::from(has_room == Some(false));
            }
            ServerEvent::Refused { registration, reason, .. } => {
                let cause = Cause::Refused(shortened(&reason));
                self.lists
                    .update(registration.service(), memory, |list, _| list.fail(&shared, cause));
            }
            ServerEvent::Accepted(_) | ServerEvent::Value { .. } => {}
        }
    }

    fn on_introduction(
        &mut self,
        now: Now,
        introduction: Introduction,
        context: &mut FollowerContext,
    ) {
        let Some(connection) = self.phase.connection() else {
            return;
        };
        if let Err(reason) = introduction.check_joined() {
            return self.reconnect(now, reason, context);
        }
        if !connection.is_identifying() && introduction.data_center.is_none() {
            return;
        }
        if connection.is_subscribed() {
            let status = introduction.status.unwrap_or_default();
            let former = self.remote.introduction.as_ref().and_then(Introduction::cluster);
            let has_recovered = self.remote.cause().is_some() && Cause::of_status(status).is_none();
            // Only another subscription shows which lists are current.
            if status.has_revoked
                || has_recovered
                || status.hides_nacos != connection.hides_nacos
                || former.is_some_and(|it| Some(it) != status.cluster)
            {
                return self.reconnect(
                    now,
                    message!("center_status_changed", "the server's status has changed"),
                    context,
                );
            }
        }
        connection.on_introduced(&introduction);
        self.failures = 0;
        self.remote.on_introduced(introduction, &self.lists);
        context.needs_review = true;
    }

    /// Subscribes on an identified connection, unless its cluster is refused.
    pub(super) fn on_reviewed(
        &mut self,
        now: Now,
        refusal: Option<Cause>,
        context: &mut FollowerContext,
    ) {
        let Some(connection) = self.phase.connection().filter(|it| !it.is_identifying()) else {
            return;
        };
        match (refusal, connection.is_subscribed()) {
            (Some(cause), is_subscribed) => {
                if is_subscribed {
                    self.reconnect(
                        now,
                        message!("center_cluster_refused", "the cluster is refused"),
                        context,
                    );
                }
                self.fail_all(now, cause, context);
            }
            (None, true) => {
                if let Some(cause) = self.remote.reported_cause() {
                    self.fail_all(now, cause, context);
                }
            }
            (None, false) => {
                connection.subscribe(now.monotonic, &self.lists, context);
                self.remote.set_cause(now.monotonic, self.remote.reported_cause());
                let shared = self.remote.list_context(now, true);
                self.lists.update_all(&mut context.memory, |list| list.on_subscribed(&shared));
            }
        }
    }

    fn fail_all(&mut self, now: Now, cause: Cause, context: &mut FollowerContext) {
        if self.remote.set_cause(now.monotonic, Some(cause.clone())) {
            let shared = self.remote.list_context(now, false);
            self.lists.update_all(&mut context.memory, |list| list.fail(&shared, cause.clone()));
        }
    }

    /// Ends the connection or the attempt, and schedules the next.
    pub(super) fn reconnect(&mut self, now: Now, reason: Message, context: &mut FollowerContext) {
        match self.phase.connection().filter(|it| !it.is_identifying()).map(|it| it.opened_at) {
            Some(at) if now.monotonic.since(at) >= limits::LINK_HEALTHY_AFTER => {
                self.backoff.reset()
            }
            Some(_) => {}
            None if self.failures + 1 < self.attempts_max() => {
                self.failures += 1;
                self.close(now, context);
                return self.connect(now.monotonic, context);
            }
            None => {
                self.failures = 0;
                self.fail_all(now, Cause::Unreachable(reason), context);
            }
        }
        self.close(now, context);
        let until = now.monotonic + self.backoff.next_delay(context.next_random());
        self.phase = CenterPhase::Waiting { until };
    }

    /// Several servers may be behind one discovery address.
    fn attempts_max(&self) -> usize {
        match self.servers.iter().any(|it| is_discovery(it)) {
            true => limits::CENTER_ATTEMPTS_MAX,
            false => self.servers.len().min(limits::CENTER_ATTEMPTS_MAX),
        }
    }

    /// Closes the connection, and forgets what it has shown of the servers.
    fn stop(&mut self, now: Now, context: &mut FollowerContext) {
        self.close(now, context);
        self.backoff.reset();
        self.failures = 0;
        (self.remote.introduction, self.remote.problem) = (None, None);
    }

    fn close(&mut self, now: Now, context: &mut FollowerContext) {
        context.effects.extend(self.dial().map(FollowerEffect::Close));
        if std::mem::replace(&mut self.phase, CenterPhase::Idle).is_subscribed() {
            let shared = self.remote.list_context(now, false);
            self.lists.update_all(&mut context.memory, |list| list.on_disconnected(&shared));
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let phase = match &self.phase {
            CenterPhase::Idle => None,
            CenterPhase::Waiting { until } | CenterPhase::Dialing { until, .. } => Some(*until),
            CenterPhase::Open(connection) => connection.next_timeout(),
        };
        earliest([phase, self.lists.first_due().map(|(at, _)| *at)])
    }

    pub(super) fn handle_timeout(&mut self, now: Now, context: &mut FollowerContext) {
        match &self.phase {
            CenterPhase::Dialing { until, .. } if *until <= now.monotonic => {
                self.reconnect(
                    now,
                    message!("center_connect_timeout", "the connection attempt timed out"),
                    context,
                );
            }
            CenterPhase::Open(it) if it.deadline() <= now.monotonic => {
                match it.is_identifying() && it.has_responded() {
                    true => self.on_introduction(now, Introduction::default(), context),
                    false => self.reconnect(
                        now,
                        message!("center_silent", "the server does not respond"),
                        context,
                    ),
                }
            }
            _ => {}
        }
        let shared = self.remote.list_context(now, self.phase.is_subscribed());
        let is_searching = self.is_configured() && !self.phase.is_subscribed();
        while let Some((_, service)) =
            self.lists.first_due().filter(|it| it.0 <= now.monotonic).cloned()
        {
            let asks = self.lists.update(&service, &mut context.memory, |list, _| {
                list.on_due(&shared, is_searching)
            });
            // Another request would discard a long list that is still arriving.
            let connection = self.phase.connection().filter(|it| !it.is_receiving());
            if let Some(connection) = connection.filter(|_| asks == Some(true)) {
                connection.ask(now.monotonic, &service);
            }
        }
    }

    /// Opens or closes the connection, sends what is due, and logs a change of state.
    pub(super) fn settle(&mut self, now: Now, is_needed: bool, context: &mut FollowerContext) {
        match self.phase {
            CenterPhase::Idle if !is_needed || !self.is_configured() => {}
            _ if !is_needed => self.stop(now, context),
            CenterPhase::Idle => self.connect(now.monotonic, context),
            CenterPhase::Waiting { until } if until <= now.monotonic => {
                self.connect(now.monotonic, context)
            }
            CenterPhase::Open(ref it) if it.is_subscribed() && it.is_probe_due(now.monotonic) => {
                self.check_server(now, context);
            }
            _ => {}
        }
        if let Some(connection) = self.phase.connection() {
            let bytes = connection.transmit(now);
            if !bytes.is_empty() {
                context.effects.push(FollowerEffect::Send(connection.dial, bytes));
            }
        }
        let state = self.remote.logged_state(&self.lists);
        if state != self.logged && self.has_outcome(now.monotonic) {
            self.logged = state;
            context.effects.push(FollowerEffect::Changed(self.report(now.monotonic)));
        }
    }

    /// Whether the latest attempt has failed, or has had time to deliver the lists.
    fn has_outcome(&self, now: Instant) -> bool {
        let has_delivered = |it: &CenterConnection| {
            self.lists.counts().stale == 0 || it.opened_at + limits::CENTER_CONFIRM_TIMEOUT <= now
        };
        self.remote.problem.is_some()
            || matches!(&self.phase, CenterPhase::Open(it) if it.is_subscribed() && has_delivered(it))
    }

    fn connect(&mut self, now: Instant, context: &mut FollowerContext) {
        self.turn = self.turn.wrapping_add(1);
        let Some(address) = self.servers.get(self.turn % self.servers.len().max(1)).cloned() else {
            return;
        };
        context.last_dial += 1;
        let (dial, center) = (DialId(context.last_dial), Name::clone(&self.remote.name));
        self.phase = CenterPhase::Dialing { dial, until: now + limits::CENTER_DIAL_TIMEOUT };
        context.effects.push(FollowerEffect::Connect { dial, center, address, turn: self.turn });
    }

    /// Leaves a server if another may have better lists, and otherwise audits the next lists.
    fn check_server(&mut self, now: Now, context: &mut FollowerContext) {
        let Some(connection) = self.phase.connection() else {
            return;
        };
        let stay = limits::CENTER_RETRY_MIN * (1 << self.departures.min(5));
        if self.lists.counts().behind == 0 && self.remote.cause() != Some(&Cause::Degraded) {
            self.departures = 0;
        } else if connection.opened_at + stay <= now.monotonic {
            self.departures = self.departures.saturating_add(1);
            return self.reconnect(
                now,
                message!("center_other_server", "another server may have newer lists"),
                context,
            );
        }
        for service in connection.next_audited(now.monotonic, &self.lists) {
            self.lists.update(&service, &mut context.memory, |list, _| {
                if matches!(list.state, ListState::Current) {
                    list.recheck(now.monotonic);
                    connection.ask(now.monotonic, &service);
                }
            });
        }
    }

    pub(super) fn is_configured(&self) -> bool {
        !self.servers.is_empty()
    }

    pub(super) fn dial(&self) -> Option<DialId> {
        match &self.phase {
            CenterPhase::Idle | CenterPhase::Waiting { .. } => None,
            CenterPhase::Dialing { dial, .. } => Some(*dial),
            CenterPhase::Open(connection) => Some(connection.dial),
        }
    }

    pub(super) fn claim(&self) -> Option<ClusterClaim> {
        Some(ClusterClaim {
            cluster: self.remote.introduction.as_ref()?.cluster()?,
            lacks_failover: !self.has_failover,
            is_misnamed: self.remote.is_misnamed(),
            changed_ms: self.changed_ms,
            name: Name::clone(&self.remote.name),
        })
    }

    pub(super) fn lists(&self) -> &FollowedLists {
        &self.lists
    }

    pub(super) fn list_count(&self) -> usize {
        self.lists.len()
    }

    pub(super) fn next_list(&mut self) -> Option<CenterList> {
        self.lists.next_change(&self.remote.name)
    }

    pub(super) fn report(&self, now: Instant) -> CenterReport {
        self.remote.report(now, &self.lists, self.phase.is_subscribed())
    }

    pub(super) fn check_invariants(&self) -> Result<(), String> {
        self.lists.check_invariants(self.phase.is_subscribed() && self.remote.problem.is_none())
    }
}
