//! What only the Nacos Go SDK does. After a reconnect, it repeats its subscriptions once and one at a
//! time, and only then its registration. Its optional refresh queries each list again.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_core::sdk_answers;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::nacos::failure::{CallType, FailureForm};
use rollcall_protocol::refusal::RefusalKind;

use super::frontend::Request;
use super::grpc::GrpcState;
use super::lists::InstanceList;
use super::{CallKind, SDKS, SERVICES, Sdk};
use crate::world::faults::omissions::OmittedRule;
use crate::world::nodes::SimWorld;

/// How often a call is sent while it gets `ErrorResponse`.
const TRIES: u32 = 3;
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The state of one connection.
#[derive(Default)]
pub(super) struct GoState {
    /// The services whose subscription has yet to be repeated.
    remaining: VecDeque<usize>,
    is_waiting: bool,
    failed_tries: u32,
    refreshes_at: Instant,
    /// The services whose cached list has got its date from this connection.
    pub(super) has_stored_refresh: [bool; SERVICES],
}

impl GoState {
    pub(super) fn after_connect(is_subscribed: [bool; SERVICES]) -> Self {
        Self {
            remaining: (0..SERVICES).filter(|&it| is_subscribed[it]).collect(),
            ..Self::default()
        }
    }

    pub(super) fn is_resubscribing(&self) -> bool {
        !self.remaining.is_empty()
    }
}

impl SimWorld {
    pub(super) fn run_go(&mut self, app: usize) {
        let (now, state) = (self.now.monotonic, &mut self.fleet.apps[app].grpc.go);
        if let Some(&service) = state.remaining.front() {
            if !std::mem::replace(&mut state.is_waiting, true) {
                self.call_grpc(app, CallKind::Resubscribe, service, Request::Subscribe);
            }
        } else if SDKS[app] == Sdk::Go && state.refreshes_at <= now {
            state.refreshes_at = now + REFRESH_INTERVAL;
            for service in 0..SERVICES {
                self.call_grpc(app, CallKind::Refresh, service, Request::Query);
            }
        }
    }

    /// A typed failure counts as a success. After repeated errors, 2.2 gives up all remaining
    /// subscriptions, and 2.3 tries again later.
    pub(super) fn on_go_resubscribed(&mut self, app: usize, refusal: Option<RefusalKind>) {
        let is_error = refusal.is_some_and(|kind| {
            let failure = sdk_answers::refused(SDKS[app].reported(), CallType::Subscribe, kind);
            failure.form == FailureForm::ErrorResponse
                || self.omitted == Some(OmittedRule::MissingListIsTyped)
        });
        let GrpcState { go: state, is_subscribed, .. } = &mut self.fleet.apps[app].grpc;
        state.is_waiting = false;
        state.failed_tries += 1;
        match SDKS[app] {
            _ if !is_error => drop(state.remaining.pop_front()),
            _ if state.failed_tries < TRIES => return,
            Sdk::Go22 => state.remaining.clear(),
            _ => {
                if let Some(service) = state.remaining.pop_front() {
                    is_subscribed[service] = false;
                }
            }
        }
        state.failed_tries = 0;
    }

    pub(super) fn on_refreshed(&mut self, app: usize, node: usize, list: InstanceList) {
        let consumer = &self.fleet.apps[app].consumer;
        let cached = consumer.cache[list.service].as_ref().filter(|it| it.ref_time > 0);
        let is_stored = cached.is_none_or(|it| it.ref_time < list.ref_time);
        if let Some(cached) = cached
            && list.encoded_time < cached.encoded_time
            && list.ref_time > cached.ref_time
        {
            let cached = cached.clone();
            if !self.excuse_if_refreshed_ahead(app, node, &cached, &list) {
                self.report(format!("a refresh replaces {cached:?} with the older {list:?}"));
            }
        }
        if is_stored {
            let one = &mut self.fleet.apps[app];
            one.grpc.go.has_stored_refresh[list.service] = true;
            one.consumer.refresh_skew_ms[list.service] = self.skews_ms[node];
        }
        self.store_list(app, list);
    }
}
