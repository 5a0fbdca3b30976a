//! The Nacos SDK for Java 1.4, as its source behaves with default settings, and a `/v1` client.
//!
//! Every request starts at a random server, and tries the others in turn after any error. The SDK
//! remembers no dead server, and never repeats a deregistration.

use std::time::Duration;

use rollcall_core::leases::{LeaseReply, LeaseRequest};
use rollcall_core::virtual_connections::{CallResult, ClientKind, Reply};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::nacos::Instance;

use super::checks::RECOVERY_TIME;
use super::frontend::{FrontendInput, Request};
use super::lists::InstanceList;
use super::provider::Intent;
use super::{CallKind, OpenCall, Reach, SCRIPTED, SDKS, SERVICES, Sdk, Target};
use crate::world::checks::exemption_tally::Exemption;
use crate::world::nodes::SimWorld;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const UDP_PORT: u16 = 5_000;

/// The two threads of an application.
const WRITER: usize = 0;
const READER: usize = 1;

#[derive(Default)]
pub(super) struct HttpState {
    threads: [Thread; 2],
    /// The revision that was last sent as a registration or deregistration.
    attempted: u32,
    /// The next request is no heartbeat.
    must_write: bool,
    /// The next heartbeat omits the instance.
    is_light: bool,
    /// The revision that the SDK has last registered itself.
    described: Option<u32>,
    pub(super) watch: Option<(Target, ConnectId)>,
}

/// One request at a time, on its way over the servers.
#[derive(Clone, Copy, Default)]
struct Thread {
    due_at: Instant,
    server: usize,
    servers_left: usize,
    awaited: Option<(u64, Target)>,
    /// How long the request has waited for hosts that do not answer.
    blocked_for: Duration,
}

/// The TTL of a `/v1` provider. Some worlds lengthen the longest.
fn ttl_of(seconds: u64, is_long: bool) -> Duration {
    Duration::from_secs(if is_long && seconds > 60 { 10 * seconds } else { seconds })
}

impl SimWorld {
    /// A lease that may be lost returns only with its renewal, which must come before the lists are checked.
    pub(super) fn renew_within_excuse(&mut self, app: usize) {
        if let Sdk::V1(ttl) = SDKS[app] {
            let interval = (ttl_of(ttl, false) / 3).min(RECOVERY_TIME / 2);
            let due_at = &mut self.fleet.apps[app].http.threads[WRITER].due_at;
            *due_at = (*due_at).min(self.now.monotonic + interval);
        }
    }

    /// A change in degraded mode is not saved, so only a renewal restores it after a crash.
    pub(in crate::world) fn renew_unsaved_leases(&mut self) {
        for app in 0..self.fleet.apps.len() {
            let provider = &self.fleet.apps[app].provider;
            if provider.owner_confirmed < provider.acknowledged {
                self.renew_within_excuse(app);
            }
        }
    }

    pub(super) fn run_http(&mut self, app: usize) {
        let one = &mut self.fleet.apps[app];
        let (state, provider) = (&mut one.http, &one.provider);
        if state.attempted != provider.revision && state.threads[WRITER].awaited.is_none() {
            (state.attempted, state.must_write) =
                (provider.revision, provider.intent != Intent::Silent);
            state.threads[WRITER] =
                Thread { blocked_for: state.threads[WRITER].blocked_for, ..Thread::default() };
        }
        let has_work =
            provider.is_wanted() || state.must_write || state.threads[WRITER].awaited.is_some();
        if has_work && let Some(target) = self.next_server(app, WRITER) {
            self.send_lease_request(app, target);
        }
        if let Some((target, _)) = self.fleet.apps[app].http.watch {
            if self.reach(target) == Reach::Resets {
                self.fleet.apps[app].http.watch = None;
            }
        } else if let Some(target) = self.next_server(app, READER) {
            self.send_list_request(app, target);
        }
    }

    /// The core to which a thread sends now, if it does.
    fn next_server(&mut self, app: usize, index: usize) -> Option<Target> {
        let (now, nodes) = (self.now.monotonic, self.processes.len());
        let mut thread = self.fleet.apps[app].http.threads[index];
        let dialed = match thread.awaited.map(|(_, it)| self.reach_of_all_cores(it)) {
            None if now < thread.due_at => return None,
            None => {
                if thread.servers_left == 0 {
                    (thread.server, thread.servers_left) = (self.fleet.random.index(nodes), nodes);
                }
                self.dial_node(thread.server % nodes)
            }
            Some(Reach::Answers) => return None,
            // The read timeout is 50 s.
            Some(Reach::Silent) => {
                self.note_blocked(app, index, self.step);
                return None;
            }
            Some(Reach::Resets) => Err(Reach::Resets),
        };
        self.fleet.apps[app].http.threads[index] = thread;
        if let Err(reach) = dialed {
            let waited = CONNECT_TIMEOUT * u32::from(reach == Reach::Silent);
            self.note_blocked(app, index, waited);
            self.try_next_server(app, index, waited);
        }
        dialed.ok()
    }

    /// A request may need any core of its node.
    fn reach_of_all_cores(&self, target: Target) -> Reach {
        let mut cores = self.cores_of(target.node);
        if self.is_alive(target) && cores.any(|it| self.paused_since(target.node, it).is_some()) {
            return Reach::Silent;
        }
        self.reach(target)
    }

    /// No node can keep the lease of a client that waits too long for another one.
    fn note_blocked(&mut self, app: usize, index: usize, time: Duration) {
        let blocked_for = &mut self.fleet.apps[app].http.threads[index].blocked_for;
        *blocked_for += time;
        // The first of two faults has used up part of the lease.
        let attempts = if self.exemptions.has_second_fault { 1 } else { 2 };
        if index == WRITER && *blocked_for > attempts * CONNECT_TIMEOUT {
            self.excuse(app, Exemption::HttpClientBlocked);
        }
    }

    fn try_next_server(&mut self, app: usize, index: usize, waited: Duration) {
        let one = &mut self.fleet.apps[app];
        let thread = &mut one.http.threads[index];
        (thread.server, thread.servers_left) = (thread.server + 1, thread.servers_left - 1);
        (thread.awaited, thread.due_at) = (None, self.now.monotonic + waited);
        if thread.servers_left > 0 {
            return;
        }
        let is_java = one.sdk == Sdk::Java1 && index == WRITER;
        thread.due_at = thread.due_at + if is_java { HEARTBEAT_INTERVAL } else { RETRY_PAUSE };
        if is_java && one.provider.intent == Intent::Deregistered {
            one.provider.change(self.now.monotonic, Intent::Silent);
        }
    }

    fn send_lease_request(&mut self, app: usize, target: Target) {
        let one = &self.fleet.apps[app];
        let (provider, writes) = (&one.provider, one.http.must_write);
        let (service, instance) =
            (self.fleet.services[provider.service].clone(), provider.instance());
        let request = match (one.sdk, provider.is_wanted()) {
            (Sdk::V1(ttl), true) => LeaseRequest::put_provider(
                service,
                &provider.address(),
                &instance.to_string(),
                ttl_of(ttl, self.scenario.has_long_ttl),
            ),
            (Sdk::V1(_), false) => LeaseRequest::end_provider(service, &provider.address()),
            (_, true) if writes => LeaseRequest::put_instance(service, &instance),
            (_, true) => {
                let weight = one.http.described.unwrap_or(provider.revision).into();
                let described = Instance { weight, ..instance };
                LeaseRequest::renew_instance(service, &described, !one.http.is_light)
            }
            (_, false) => LeaseRequest::end_instance(service, &instance),
        };
        let kind = if writes { CallKind::Write(provider.revision) } else { CallKind::Heartbeat };
        let (revision, is_scripted) =
            (provider.revision, self.scenario.is_drill && app == SCRIPTED);
        let ticket =
            self.call(app, kind, provider.service, (target, None), Request::Lease(request));
        let state = &mut self.fleet.apps[app].http;
        state.threads[WRITER].awaited = Some((ticket, target));
        if writes && (!is_scripted || state.described.is_none()) {
            state.described = Some(revision);
        }
    }

    fn send_list_request(&mut self, app: usize, target: Target) {
        let ticket = if SDKS[app] == Sdk::Java1 {
            self.call(app, CallKind::Poll, app % SERVICES, (target, None), Request::Poll(UDP_PORT))
        } else {
            let id = self.open_for(app, target, ClientKind::Watch);
            self.fleet.apps[app].http.watch = Some((target, id));
            self.call(app, CallKind::Watch, app % SERVICES, (target, Some(id)), Request::Watch)
        };
        self.fleet.apps[app].http.threads[READER].awaited = Some((ticket, target));
    }

    pub(super) fn on_http_response(
        &mut self,
        ticket: u64,
        call: OpenCall,
        result: &CallResult,
        list: Option<InstanceList>,
    ) {
        let (now, app) = (self.now.monotonic, call.app);
        let one = &mut self.fleet.apps[app];
        let Some(index) =
            one.http.threads.iter().position(|it| it.awaited == Some((ticket, call.target)))
        else {
            return;
        };
        let pause = match (result, call.kind, one.sdk) {
            (Err(_), ..) => {
                call.connection
                    .into_iter()
                    .for_each(|id| self.send_to(call.target, FrontendInput::Close(id)));
                return self.try_next_server(app, index, Duration::ZERO);
            }
            (Ok(Reply::Lease(LeaseReply::Unknown)), CallKind::Heartbeat, _) => {
                (one.http.must_write, one.http.described) = (true, None);
                Duration::ZERO
            }
            (Ok(reply), CallKind::Heartbeat, Sdk::Java1) => {
                one.http.is_light =
                    !matches!(reply, Reply::Lease(LeaseReply::FullHeartbeatDue { .. }));
                HEARTBEAT_INTERVAL
            }
            (_, CallKind::Poll, _) => POLL_INTERVAL,
            (_, CallKind::Watch, _) => RETRY_PAUSE,
            (_, _, Sdk::V1(ttl)) => {
                ttl_of(ttl, self.scenario.has_long_ttl && one.provider.excused_until < now) / 3
            }
            _ => HEARTBEAT_INTERVAL,
        };
        // The cluster does not hear of a request that an isolated node has answered.
        let is_isolated = self.processes[call.target.node]
            .as_ref()
            .and_then(|it| it.control.as_ref())
            .is_some_and(|it| it.membership.is_isolated());
        let blocked_for =
            one.http.threads[index].blocked_for * u32::from(pause.is_zero() || is_isolated);
        one.http.threads[index] = Thread { due_at: now + pause, blocked_for, ..Thread::default() };
        if call.kind == CallKind::Write(one.provider.revision) {
            (one.http.must_write, one.provider.is_written) = (false, true);
            let kind = CallKind::Verify(one.provider.revision);
            if let Ok(target) = self.dial_node(call.target.node) {
                self.call(app, kind, call.service, (target, None), Request::Poll(0));
            }
        }
        list.into_iter().for_each(|it| self.store_list(app, it));
    }
}
