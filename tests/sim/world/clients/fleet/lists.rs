//! The lists that an application receives, and the cache of its SDK.

use std::collections::BTreeMap;

use rollcall_core::virtual_connections::{CallResult, ListUpdate, Reply};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::ref_time::UNKNOWN_REF_TIME;

use super::{App, SDKS, SERVICES};
use crate::world::checks::exemption_tally::Exemption;
use crate::world::nodes::SimWorld;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InstanceList {
    pub(super) service: usize,
    pub(super) version: DatumVersion,
    /// `lastRefTime` of a Nacos list.
    pub(super) ref_time: u64,
    /// The same, before a node has adjusted it for the SDK.
    pub(super) encoded_time: u64,
    /// The revision and the health of each application's instance.
    pub(super) instances: BTreeMap<usize, (u32, bool)>,
}

#[derive(Default)]
pub(super) struct Consumer {
    /// What the application gets from its SDK.
    pub(super) cache: [Option<InstanceList>; SERVICES],
    /// The list of an owner with the highest version so far.
    pub(super) newest: [Option<InstanceList>; SERVICES],
    /// How far ahead the clock was of the node that last refreshed each list.
    pub(super) refresh_skew_ms: [u64; SERVICES],
    /// For each instance: until when the cache may lack a change that the SDK has dropped for that clock.
    pub(super) stale_until: [Instant; SDKS.len()],
}

impl Consumer {
    /// Forgets the versions that it has seen of a service.
    pub(super) fn forget(&mut self, service: usize) {
        self.newest[service] = None;
        self.cache[service].iter_mut().for_each(|it| it.ref_time = 0);
    }
}

fn number_after(text: &str, prefix: &str) -> Option<u64> {
    let (_, rest) = text.split_once(prefix)?;
    rest.split(|it: char| !it.is_ascii_digit()).next()?.parse().ok()
}

impl InstanceList {
    /// Reads a list in the Nacos or the `/v1` format. A JSON parser would take most of a run's time.
    pub(super) fn parse(json: &[u8], version: DatumVersion) -> Self {
        let text = str::from_utf8(json).expect("JSON");
        let ref_time = number_after(text, "\"lastRefTime\":");
        let (start, weight, unhealthy) = match ref_time {
            Some(_) => ("\"ip\":\"10.1.0", "\"weight\":", "\"healthy\":false"),
            None => ("\"value\":\"10.1.0", "weight=", "healthy=false"),
        };
        let instances = text.split(start).skip(1).map(|entry| {
            let app = number_after(entry, ".").expect("an address") as usize;
            (app, (number_after(entry, weight).unwrap_or(1) as u32, !entry.contains(unhealthy)))
        });
        Self {
            service: number_after(text, "fleet-").expect("a service") as usize,
            version,
            ref_time: ref_time.unwrap_or_default(),
            encoded_time: ref_time.unwrap_or_default(),
            instances: instances.collect(),
        }
    }

    pub(super) fn of_push(push: &ListUpdate) -> Self {
        let list = Self::parse(&push.json, push.version);
        Self { ref_time: push.ref_time.unwrap_or(list.ref_time), ..list }
    }

    pub(super) fn of_response(result: &CallResult, version: DatumVersion) -> Option<Self> {
        match result {
            Ok(Reply::List(json)) => Some(Self::parse(json, version)),
            Ok(Reply::Redated(json, ref_time)) => {
                Some(Self { ref_time: *ref_time, ..Self::parse(json, version) })
            }
            _ => None,
        }
    }

    /// The revision of an instance that would get calls.
    pub(super) fn healthy(&self, app: usize) -> Option<u32> {
        let (revision, is_healthy) = self.instances.get(&app)?;
        is_healthy.then_some(*revision)
    }
}

impl SimWorld {
    /// A node cannot know that a new subscriber holds another list of the same millisecond. That list has a
    /// lower version, or the same one if the previous node failed before it had applied a changed override.
    pub(super) fn forget_same_millisecond(&mut self, app: usize, list: &InstanceList) {
        let apps = &mut self.fleet.apps;
        let cached = apps[app].consumer.cache[list.service].as_ref();
        let Some(cached) = cached.filter(|it| it.ref_time == list.ref_time) else {
            return;
        };
        let is_equal_or_overridden = |(other, it): (usize, &App)| {
            cached.healthy(other) == list.healthy(other) || it.provider.overridden_at.is_some()
        };
        let has_missed_override = self.crashes > 0
            && cached.version == list.version
            && apps.iter().enumerate().all(is_equal_or_overridden);
        if cached.version < list.version || has_missed_override {
            apps[app].consumer.cache[list.service] = None;
            self.count(Exemption::SameMillisecond);
        }
    }

    /// The last write wins, except that the Go and Python SDKs take only a later list.
    pub(super) fn store_list(&mut self, app: usize, list: InstanceList) {
        self.note_if_hidden_by_refresh(app, &list);
        let is_lost = self.fleet.apps[app].consumer.cache[list.service]
            .as_ref()
            .is_some_and(|it| self.is_lost_version(it.version));
        let app = &mut self.fleet.apps[app];
        let cached = &mut app.consumer.cache[list.service];
        // A cluster that has lost every copy of a service does not empty the client's list, by design.
        cached.take_if(|it| it.ref_time <= UNKNOWN_REF_TIME);
        if !app.sdk.orders_lists()
            || is_lost
            || cached.as_ref().is_none_or(|it| it.ref_time < list.ref_time)
        {
            *cached = Some(list);
        }
    }
}
