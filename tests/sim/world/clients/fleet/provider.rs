//! The instance of an application, and what the application has asked for.

use rollcall_protocol::machine::Instant;
use rollcall_protocol::nacos::Instance;

use super::SERVICES;
use crate::random::Random;
use crate::world::checks::exemption_tally::Exemption;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Intent {
    Registered,
    Deregistered,
    /// It has stopped renewing.
    Silent,
}

#[derive(Debug)]
pub(super) struct Provider {
    number: usize,
    port: u64,
    pub(super) service: usize,
    pub(super) intent: Intent,
    /// Each change raises it. It is published as the weight.
    pub(super) revision: u32,
    /// The instance has been wanted without a break since this revision.
    pub(super) wanted_from: u32,
    /// The highest revision that a node has answered with success.
    pub(super) acknowledged: u32,
    /// The same for the nodes that were neither cut off nor degraded. Those may answer without an owner.
    pub(super) owner_confirmed: u32,
    pub(super) changed_at: Instant,
    /// The application's call has returned.
    pub(super) is_written: bool,
    pub(super) is_offline: bool,
    /// When its override was last set or lifted, until every node has lifted it.
    pub(super) overridden_at: Option<Instant>,
    pub(super) deregistered_at: Option<Instant>,
    /// When a healthy node confirmed its deregistration, in a drill.
    pub(super) ended_at: Option<Instant>,
    /// When a node that was cut off last accepted its registration.
    pub(super) split_at: Option<Instant>,
    /// Until then, no design could keep it listed.
    pub(super) excused_until: Instant,
    pub(super) excuse: Option<Exemption>,
    /// When the list of an owner first had it, since it has been wanted.
    pub(super) listed_at: Option<Instant>,
    /// When it was last excused, and when a node first confirmed it after that.
    pub(super) excused_at: Instant,
    pub(super) confirmed_at: Option<Instant>,
}

impl Provider {
    pub(super) fn new(number: usize, random: &mut Random, now: Instant) -> Self {
        Self {
            number,
            port: 1 + random.below(60_000),
            service: random.index(SERVICES),
            intent: Intent::Registered,
            revision: 1,
            wanted_from: 1,
            acknowledged: 0,
            owner_confirmed: 0,
            changed_at: now,
            is_written: false,
            is_offline: false,
            overridden_at: None,
            deregistered_at: None,
            ended_at: None,
            split_at: None,
            excused_until: Instant::default(),
            excuse: None,
            listed_at: None,
            excused_at: Instant::default(),
            confirmed_at: None,
        }
    }

    pub(super) fn change(&mut self, now: Instant, intent: Intent) {
        self.revision += 1;
        self.ended_at = None;
        if self.intent != Intent::Registered {
            (self.wanted_from, self.listed_at) = (self.revision, None);
        }
        if intent == Intent::Deregistered {
            self.deregistered_at = Some(now);
        }
        (self.intent, self.changed_at, self.is_written) = (intent, now, intent == Intent::Silent);
    }

    pub(super) fn toggle_override(&mut self, now: Instant) {
        (self.is_offline, self.changed_at) = (!self.is_offline, now);
        (self.overridden_at, self.listed_at) = (Some(now), None);
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.intent == Intent::Registered
    }

    pub(super) fn address(&self) -> String {
        format!("10.1.0.{}:{}", self.number, self.port)
    }

    pub(super) fn instance(&self) -> Instance {
        let instance = Instance::parse(&self.address()).expect("an address");
        Instance { weight: self.revision.into(), ..instance }
    }
}
