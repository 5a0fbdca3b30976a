//! The Nacos gRPC SDKs, as `docs/architecture/sdk-reactions.md` describes them.
//!
//! All try the servers in turn, and notice a silent host by a health check. Java registers and
//! subscribes again on a timer, discards the responses to that, and stores other responses on the
//! caller's thread. The files beside this one have what Go and Python do differently.

use std::time::Duration;

use rollcall_core::virtual_connections::ClientKind;
use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::RefusalKind;

use super::frontend::{FrontendInput, Request};
use super::go::GoState;
use super::lists::InstanceList;
use super::python::{self, PythonState};
use super::{CallKind, OpenCall, Reach, SDKS, SERVICES, Sdk, Target};
use crate::random::Random;
use crate::world::nodes::SimWorld;

/// The timeout of a call and of a connect, and the period of Java's redo task.
const TIMEOUT: Duration = Duration::from_secs(3);
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// How long the caller's thread may take to store a response.
const STORE_MS_MAX: u64 = 100;

#[derive(Default)]
pub(super) struct GrpcState {
    pub(super) wire: Option<(Target, ConnectId)>,
    server: usize,
    cluster: Option<ClusterId>,
    failed_connects: u32,
    connects_at: Instant,
    heard_at: Instant,
    /// The silence after which the health check has failed.
    patience: Duration,
    redoes_at: Instant,
    /// The revision that the application has passed to the SDK, and the one that this connection has confirmed.
    attempted: u32,
    pub(super) confirmed: u32,
    /// When the response to that revision arrived.
    pub(super) confirmed_at: Instant,
    has_registered: bool,
    pub(super) is_subscribed: [bool; SERVICES],
    /// When the last refused subscription was sent. The application repeats it, even if an earlier call then succeeds.
    refused_at: [Instant; SERVICES],
    pushed: [Option<DatumVersion>; SERVICES],
    /// The responses that their callers are about to store.
    storing: Vec<(Instant, InstanceList)>,
    /// The content of the config entry, and its MD5.
    pub(super) config: (u64, String),
    pub(super) go: GoState,
    pub(super) python: PythonState,
}

impl GrpcState {
    pub(super) fn new(random: &mut Random) -> Self {
        Self { server: random.index(420), ..Self::default() }
    }

    pub(super) fn is_repeat(&self, list: &InstanceList) -> bool {
        self.wire.is_some() && self.pushed[list.service] == Some(list.version)
    }

    /// Returns whether it is this connection's first push of the service.
    pub(super) fn on_push(&mut self, list: &InstanceList) -> bool {
        self.pushed[list.service].replace(list.version).is_none()
    }

    /// Whether its connection has this revision of the instance, and all subscriptions.
    pub(super) fn is_complete(&self, revision: u32) -> bool {
        self.wire.is_some() && self.confirmed == revision && !self.is_subscribed.contains(&false)
    }
}

impl SimWorld {
    pub(super) fn run_grpc(&mut self, app: usize) {
        let now = self.now.monotonic;
        let storing = &mut self.fleet.apps[app].grpc.storing;
        for (_, list) in Vec::from_iter(storing.extract_if(.., |(at, _)| *at <= now)) {
            self.store_list(app, list);
        }
        self.keep_connected(app);
        match SDKS[app] {
            Sdk::Go | Sdk::Go22 => self.run_go(app),
            Sdk::Python => self.run_python(app),
            _ => {}
        }
        let one = &mut self.fleet.apps[app];
        let (state, provider) = (&mut one.grpc, &mut one.provider);
        let is_new =
            std::mem::replace(&mut state.attempted, provider.revision) != provider.revision;
        provider.is_written |= state.wire.is_none() || now.since(provider.changed_at) >= TIMEOUT;
        let redoes = state.redoes_at <= now && !state.go.is_resubscribing();
        if redoes {
            // An application repeats its first calls itself.
            let is_slow = one.sdk == Sdk::Python && state.has_registered;
            state.redoes_at = now + if is_slow { python::REDO_INTERVAL } else { TIMEOUT };
        }
        let is_subscribed = state.is_subscribed;
        if is_new || redoes && state.confirmed != provider.revision {
            let (kind, service) = (CallKind::Write(provider.revision), provider.service);
            let request = match provider.is_wanted() {
                true => Request::Register(provider.instance()),
                false => Request::Deregister(provider.instance()),
            };
            self.call_grpc(app, kind, service, request);
        }
        for service in (0..SERVICES).filter(|&it| redoes && !is_subscribed[it]) {
            let is_stored =
                SDKS[app].orders_lists() || self.fleet.apps[app].consumer.cache[service].is_none();
            let kind = if is_stored { CallKind::Subscribe } else { CallKind::Resubscribe };
            self.call_grpc(app, kind, service, Request::Subscribe);
        }
    }

    fn keep_connected(&mut self, app: usize) {
        let now = self.now.monotonic;
        let Some((target, id)) = self.fleet.apps[app].grpc.wire else {
            if self.has_python_noticed(app) {
                self.connect_grpc(app);
            }
            return;
        };
        let reach = self.reach(target);
        let state = &mut self.fleet.apps[app].grpc;
        match reach {
            Reach::Answers if now.since(state.heard_at) >= HEALTH_CHECK_INTERVAL => {
                state.heard_at = now;
                self.send_to(target, FrontendInput::HealthCheck(id));
            }
            Reach::Answers => {}
            Reach::Silent if now.since(state.heard_at) < state.patience => {}
            Reach::Silent | Reach::Resets => {
                state.wire = None;
                // Silence is noticed by a health check, so Python needs no further one.
                state.python.node.take_if(|_| reach == Reach::Silent);
                self.send_to(target, FrontendInput::Close(id));
            }
        }
    }

    /// Java tries the named node first, and then the others.
    pub(super) fn on_redirect(&mut self, app: usize, from: Target, id: ConnectId, to: usize) {
        let state = &mut self.fleet.apps[app].grpc;
        if state.wire.take_if(|it| *it == (from, id)).is_some() {
            state.server = to + self.processes.len() - 1;
            self.coverage.redirects += 1;
            self.send_to(from, FrontendInput::Close(id));
        }
    }

    fn connect_grpc(&mut self, app: usize) {
        let (now, nodes) = (self.now.monotonic, self.processes.len());
        let state = &mut self.fleet.apps[app].grpc;
        if now < state.connects_at || !state.storing.is_empty() {
            return;
        }
        (state.server, state.failed_connects) = (state.server + 1, state.failed_connects + 1);
        let (node, pause) =
            (state.server % nodes, RECONNECT_PAUSE * (state.failed_connects / nodes as u32 + 1));
        let dialed = self.dial_node(node).and_then(|it| {
            let is_refused = self.frontend(node, it.core).table.refuses_connections(now);
            if is_refused { Err(Reach::Resets) } else { Ok(it) }
        });
        let target = match dialed {
            Ok(target) if self.reach(target) == Reach::Answers => target,
            failed => {
                let waited = TIMEOUT * u32::from(failed != Err(Reach::Resets));
                self.fleet.apps[app].grpc.connects_at = now + waited + pause;
                return;
            }
        };
        let (id, jitter) = (self.open_for(app, target, ClientKind::Grpc), self.fleet.delay(5_500));
        self.log(|| format!("a{app} connects to {target:?}"));
        let (cluster, one) = (self.process(node).cluster, &mut self.fleet.apps[app]);
        if one.grpc.cluster.replace(cluster) != Some(cluster) {
            (0..SERVICES).for_each(|service| one.consumer.forget(service));
        }
        let is_go = one.sdk.is_go();
        let is_subscribed = one.grpc.is_subscribed.map(|it| it && is_go);
        one.grpc.python.node = (one.sdk == Sdk::Python).then_some(node);
        one.grpc = GrpcState {
            wire: Some((target, id)),
            failed_connects: 0,
            heard_at: now,
            patience: Duration::from_secs(if one.sdk == Sdk::Java2 { 17 } else { 8 }) + jitter,
            redoes_at: if is_go { now } else { one.grpc.redoes_at },
            // A deregistration is not repeated on a new connection.
            confirmed: one.provider.revision * u32::from(!one.provider.is_wanted()),
            is_subscribed,
            go: GoState::after_connect(is_subscribed),
            pushed: Default::default(),
            ..std::mem::take(&mut one.grpc)
        };
        self.on_config(app, target, None);
    }

    pub(super) fn call_grpc(
        &mut self,
        app: usize,
        kind: CallKind,
        service: usize,
        request: Request,
    ) {
        if let Some((target, id)) = self.fleet.apps[app].grpc.wire {
            self.call(app, kind, service, (target, Some(id)), request);
        }
    }

    /// Several threads of an application call at once, while its own instance changes.
    pub(super) fn look_up(&mut self, app: usize) {
        let Some((target, id)) = self.fleet.apps[app].grpc.wire else {
            return;
        };
        // Further calls would hide a subscription that these SDKs have lost.
        if matches!(SDKS[app], Sdk::Go22 | Sdk::Python) {
            return;
        }
        if self.fleet.random.chance(200) && self.is_alive(target) {
            self.block_pushes(target, id);
        }
        for _ in 0..4 {
            let service = self.fleet.random.index(SERVICES);
            if self.fleet.random.chance(300) {
                self.call_grpc(app, CallKind::Query, service, Request::Query);
                continue;
            }
            if self.fleet.random.chance(300) {
                self.call_grpc(app, CallKind::Query, service, Request::Unsubscribe);
            }
            self.call_grpc(app, CallKind::Subscribe, service, Request::Subscribe);
        }
        let provider = &mut self.fleet.apps[app].provider;
        if provider.is_wanted() && provider.is_written {
            provider.change(self.now.monotonic, provider.intent);
        }
    }

    pub(super) fn on_grpc_response(
        &mut self,
        call: OpenCall,
        refusal: Option<RefusalKind>,
        list: Option<InstanceList>,
    ) {
        let (now, delay) = (self.now.monotonic, self.fleet.delay(STORE_MS_MAX));
        // The caller has timed out, or its thread was interrupted.
        let is_cancelled =
            now.since(call.sent_at) > TIMEOUT || !self.calm && self.fleet.random.chance(30);
        let one = &mut self.fleet.apps[call.app];
        if one.grpc.wire != call.connection.map(|id| (call.target, id)) {
            return;
        }
        let is_ok = refusal.is_none() && !is_cancelled;
        match call.kind {
            CallKind::Write(revision) if is_ok && revision == one.provider.revision => {
                (one.grpc.confirmed, one.provider.is_written) = (revision, true);
                (one.grpc.has_registered, one.grpc.confirmed_at) = (true, now);
                self.call_grpc(call.app, CallKind::Verify(revision), call.service, Request::Query);
            }
            CallKind::Refresh => {
                list.into_iter().for_each(|it| self.on_refreshed(call.app, call.target.node, it))
            }
            CallKind::Resubscribe if one.sdk.is_go() => {
                self.on_go_resubscribed(call.app, refusal);
                list.into_iter().for_each(|it| self.store_list(call.app, it));
            }
            CallKind::Subscribe if is_ok && one.sdk.orders_lists() => {
                one.grpc.is_subscribed[call.service] =
                    call.sent_at > one.grpc.refused_at[call.service];
                list.into_iter().for_each(|it| self.store_list(call.app, it));
            }
            CallKind::Subscribe | CallKind::Resubscribe => {
                let refused_at = &mut one.grpc.refused_at[call.service];
                if !is_ok {
                    *refused_at = call.sent_at.max(*refused_at);
                }
                one.grpc.is_subscribed[call.service] = call.sent_at > *refused_at;
                let stored = list.filter(|_| is_ok && call.kind == CallKind::Subscribe);
                one.grpc.storing.extend(stored.map(|list| (now + delay, list)));
            }
            _ => {}
        }
    }

    /// Stores new content of the config entry, whatever it is, and listens again.
    pub(super) fn on_config(&mut self, app: usize, from: Target, content: Option<(u64, String)>) {
        let Some((target, id)) = self.fleet.apps[app].grpc.wire.filter(|(it, _)| *it == from)
        else {
            return;
        };
        if let Some(content) = content {
            self.check_config_step(app, content.0);
            self.fleet.apps[app].grpc.config = content;
        }
        self.send_to(target, FrontendInput::Listen(id, self.fleet.apps[app].grpc.config.1.clone()));
    }
}
