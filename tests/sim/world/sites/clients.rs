//! The providers and consumers of the sites, and the checks of what the consumers receive.

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_core::session::pushes::PushContent;
use rollcall_core::session::request::ClientRequest;
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Scope};
use rollcall_protocol::nacos::{InstanceFilter, ref_time};
use rollcall_protocol::sofa::{Boxes, ReceivedData, RegisterResponse, received_data};

use super::external::Received;
use super::{EAST, NAMES, Sites, TEST, WEST};
use crate::world::NEVER;
use crate::world::clients::{ClusterConnection, declared};

const SERVICES: usize = 6;
/// The service whose providers only a protect threshold keeps in its lists.
pub(super) const PROTECTED: usize = 5;
/// A service that runs only in the west.
const WESTERN: usize = 2;
/// A provider must be listed when its registration was confirmed this long ago.
const ESTABLISHED_AFTER: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_secs(3);

pub(super) fn service_id(service: usize) -> DataInfoId {
    DataInfoId::new(&format!("site-{service}"), "", "")
}

fn service_number(name: &str) -> usize {
    name["site-".len()..].parse().expect("a service")
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Behavior {
    /// It returns after every fault.
    Steady,
    /// It comes and goes.
    Changing,
    /// It is lost with its site.
    Mortal,
}

pub(super) struct SiteProvider {
    site: usize,
    service: usize,
    behavior: Behavior,
    is_wanted: bool,
    version: i64,
    wire: Option<ClusterConnection>,
    /// When it next connects, or sends an unconfirmed request.
    acts_at: Instant,
    /// When its present state was first confirmed.
    confirmed_at: Instant,
}

impl SiteProvider {
    pub(super) fn all() -> Vec<Self> {
        use Behavior::{Changing, Mortal, Steady};
        let providers: [&[_]; SERVICES] = [
            &[(EAST, Steady), (WEST, Steady), (TEST, Steady)],
            &[(EAST, Changing), (WEST, Steady), (WEST, Changing), (TEST, Steady)],
            &[(WEST, Steady), (WEST, Steady), (WEST, Mortal), (WEST, Changing)],
            &[(WEST, Mortal), (EAST, Changing)],
            &[(TEST, Steady)],
            &[(EAST, Steady), (WEST, Steady)],
        ];
        let of_services = providers.into_iter().enumerate().flat_map(|(service, providers)| {
            providers.iter().map(move |&(site, behavior)| Self {
                site,
                service,
                behavior,
                is_wanted: true,
                version: 1,
                wire: None,
                acts_at: Instant::default(),
                confirmed_at: NEVER,
            })
        });
        of_services.collect()
    }

    fn request(&self, number: usize) -> ClientRequest {
        let info = declared(&service_id(self.service), &format!("site-p{number}"), self.version, 0);
        let health = if self.service == PROTECTED { "?nacos.healthy=false" } else { "" };
        let boxes = self.is_wanted.then(|| Boxes::from_text(&format!("host-{number}-:80{health}")));
        ClientRequest::Publisher { info, boxes }
    }

    fn is_established(&self, now: Instant) -> bool {
        self.is_wanted && self.confirmed_at != NEVER && self.confirmed_at + ESTABLISHED_AFTER <= now
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConsumerKind {
    Nacos,
    Json,
    /// A Bolt subscriber of global scope. Only its lists of the other site are checked.
    Global,
}

/// A list: its version or `lastRefTime`, and the numbers of its providers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct HeldList {
    time: u64,
    providers: BTreeSet<usize>,
}

impl HeldList {
    fn new(time: u64, body: &[u8]) -> Self {
        let text = String::from_utf8_lossy(body);
        let numbers =
            text.split("host-").skip(1).filter_map(|it| it.split_once('-')?.0.parse().ok());
        Self { time, providers: numbers.collect() }
    }
}

/// Like an SDK, it keeps the list with the highest time, across connections.
pub(super) struct SiteConsumer {
    site: usize,
    kind: ConsumerKind,
    wire: Option<ClusterConnection>,
    connects_at: Instant,
    /// The node that it tries first.
    next_node: Option<usize>,
    held: [HeldList; SERVICES],
    /// The last times on this connection.
    pushed: [u64; SERVICES],
}

impl SiteConsumer {
    pub(super) fn all() -> Vec<Self> {
        let kinds = [ConsumerKind::Nacos, ConsumerKind::Json, ConsumerKind::Global];
        let places = [EAST, EAST, WEST].into_iter().flat_map(|site| kinds.map(|kind| (site, kind)));
        places.map(|(site, kind)| Self::new(site, kind)).collect()
    }

    fn new(site: usize, kind: ConsumerKind) -> Self {
        // A real cluster stores the scale of `lastRefTime` before it serves a list.
        let (connects_at, held) = (Instant::default() + Duration::from_secs(5), Default::default());
        Self { site, kind, wire: None, connects_at, next_node: None, held, pushed: [0; SERVICES] }
    }

    fn request(&self, service: usize) -> ClientRequest {
        let (info, registers) = (declared(&service_id(service), "consumer", 1, 0), true);
        let filter = InstanceFilter { clusters: "".into(), only_healthy: true, is_grouped: false };
        match self.kind {
            ConsumerKind::Nacos => ClientRequest::Instances { info, filter, registers },
            ConsumerKind::Json => ClientRequest::Json { info, registers },
            ConsumerKind::Global => ClientRequest::Subscriber {
                info,
                scope: Scope::Global,
                compression: None,
                registers,
            },
        }
    }

    fn decode(&self, received: Received) -> Option<(usize, HeldList)> {
        let bytes = match received {
            Received::List(PushContent { key, version, body, .. }) => {
                let time = ref_time::read(&body).filter(|_| self.kind == ConsumerKind::Nacos);
                let list = HeldList::new(time.unwrap_or(version.number()), &body);
                return Some((service_number(key.data_info_id.data_id()), list));
            }
            Received::Frame(bytes) => bytes,
        };
        let Ok(Decoded::Frame { frame, .. }) = bolt::decode(&bytes) else {
            panic!("not a frame");
        };
        (frame.class == received_data::CLASS.as_bytes()).then_some(())?;
        let push = ReceivedData::decode(frame.content).expect("a push");
        let texts = Vec::from_iter(push.data.iter().map(|(_, it)| it.bytes())).concat();
        let list = HeldList::new(push.version?.cast_unsigned(), &texts);
        (push.segment != NAMES[self.site]).then(|| (service_number(&push.data_id), list))
    }
}

impl Sites {
    /// Registers or deregisters one of the providers that come and go.
    pub(super) fn toggle_provider(&mut self) {
        let changing = self.providers.iter_mut().filter(|it| it.behavior == Behavior::Changing);
        let mut changing = Vec::from_iter(changing);
        let provider = changing.swap_remove(self.random.index(changing.len()));
        provider.is_wanted ^= true;
        provider.version += 1;
        (provider.acts_at, provider.confirmed_at) = (Instant::default(), NEVER);
    }

    /// Ends the clients of a lost site. Those that survive return to the next cluster one by one.
    pub(super) fn lose_clients(&mut self, site: usize, returns_from: Instant) {
        for provider in self.providers.iter_mut().filter(|it| it.site == site) {
            provider.is_wanted &= provider.behavior != Behavior::Mortal;
            provider.wire = None;
            provider.acts_at = returns_from + Duration::from_millis(self.random.below(25_000));
        }
        for consumer in self.consumers.iter_mut().filter(|it| it.site == site) {
            *consumer = SiteConsumer::new(site, consumer.kind);
            consumer.connects_at = returns_from + Duration::from_secs(30);
        }
    }

    /// Reconnects the consumers of a site, and spreads those of each kind over two nodes.
    pub(super) fn move_consumers(&mut self, site: usize) {
        let first = self.random.index(3);
        for (index, consumer) in self.consumers.iter_mut().filter(|it| it.site == site).enumerate()
        {
            if let Some(wire) = consumer.wire.take() {
                self.worlds[site].close_external(wire);
            }
            consumer.next_node = Some(first + index / 3);
        }
    }

    /// Checks that every consumer that can fail over has got the list of a remote service on its connection.
    pub(super) fn check_remote_lists_received(&self, site: usize) -> Result<(), String> {
        let lacks_list = |it: &SiteConsumer| {
            it.site == site && it.kind != ConsumerKind::Global && it.pushed[WESTERN] == 0
        };
        match self.consumers.iter().position(lacks_list) {
            Some(index) => Err(format!("{} has got no list", self.name_of(index, WESTERN))),
            None => Ok(()),
        }
    }

    pub(super) fn run_providers(&mut self) {
        let now = self.now();
        for (number, provider) in self.providers.iter_mut().enumerate() {
            let world = &mut self.worlds[provider.site];
            match provider.wire.map(|it| world.external.read(it)) {
                Some(None) => {
                    provider.wire = None;
                    provider.acts_at = now + Duration::from_millis(self.random.below(5_000));
                }
                Some(Some(received))
                    if received.iter().any(|it| confirms(it, provider.version)) =>
                {
                    (provider.acts_at, provider.confirmed_at) =
                        (NEVER, provider.confirmed_at.min(now));
                }
                _ => {}
            }
            if provider.acts_at > now {
                continue;
            }
            provider.wire = provider.wire.or_else(|| world.open_external(self.random.index(3)));
            if let Some(wire) = provider.wire {
                provider.acts_at = now + RETRY_AFTER;
                world.send_request(wire, 1, provider.request(number));
            }
        }
    }

    pub(super) fn run_consumers(&mut self) -> Result<(), String> {
        let now = self.now();
        for index in 0..self.consumers.len() {
            let consumer = &mut self.consumers[index];
            let world = &mut self.worlds[consumer.site];
            let Some(wire) = consumer.wire else {
                let turn = (consumer.connects_at <= now)
                    .then(|| consumer.next_node.take().unwrap_or_else(|| self.random.index(3)));
                if let Some(wire) = turn.and_then(|turn| world.open_external(turn)) {
                    (consumer.wire, consumer.pushed) = (Some(wire), [0; SERVICES]);
                    (0..SERVICES).for_each(|it| world.send_request(wire, 1, consumer.request(it)));
                }
                continue;
            };
            let Some(received) = world.external.read(wire) else {
                consumer.wire = None;
                consumer.connects_at = now + Duration::from_millis(self.random.below(3_000));
                continue;
            };
            for (service, list) in
                Vec::from_iter(received.into_iter().filter_map(|it| consumer.decode(it)))
            {
                let name = format!("{} at n{}", self.name_of(index, service), wire.node + 1);
                self.worlds[EAST].log(|| format!("{name} gets {list:?}"));
                self.on_list(index, service, &list)
                    .map_err(|it| format!("{name} gets {list:?}: {it}"))?;
            }
        }
        Ok(())
    }

    fn name_of(&self, index: usize, service: usize) -> String {
        let SiteConsumer { site, kind, .. } = self.consumers[index];
        format!("{kind:?} consumer {index} of service {service} in the {}", NAMES[site])
    }

    fn on_list(&mut self, index: usize, service: usize, list: &HeldList) -> Result<(), String> {
        self.lists_received += 1;
        let consumer = &mut self.consumers[index];
        let previous = std::mem::replace(&mut consumer.pushed[service], list.time);
        if list.time < previous {
            return Err(format!("it follows {previous}"));
        }
        if list.time <= consumer.held[service].time {
            return Ok(());
        }
        let former = std::mem::replace(&mut consumer.held[service], list.clone());
        self.check_step(&self.consumers[index], service, &former.providers, &list.providers)
    }

    /// Checks that traffic stays here while it can, and that no list lacks a living provider.
    fn check_step(
        &self,
        consumer: &SiteConsumer,
        service: usize,
        former: &BTreeSet<usize>,
        listed: &BTreeSet<usize>,
    ) -> Result<(), String> {
        let now = self.now();
        let is_local = |number: &usize| self.providers[*number].site == consumer.site;
        let established = |site| self.providers_of(site, service, move |it| it.is_established(now));
        let has_local = listed.iter().any(is_local);
        if consumer.kind == ConsumerKind::Global && has_local {
            return Err("a local provider has returned through the other site".into());
        }
        if consumer.kind != ConsumerKind::Global {
            let must_be_local = has_local || !established(consumer.site).is_empty();
            if must_be_local && !listed.iter().all(is_local) {
                return Err("traffic leaves a site that has a provider".into());
            }
            if has_local {
                return Ok(());
            }
        }
        if consumer.site == EAST && now < self.diverted_until {
            return Ok(());
        }
        let steady =
            |it: &SiteProvider| it.behavior != Behavior::Changing && it.is_established(now);
        let remote = self.providers_of(1 - consumer.site, service, steady);
        let is_owed = |it: &&usize| former.contains(it) || former.iter().any(is_local);
        match remote.iter().filter(is_owed).find(|it| !listed.contains(it)) {
            Some(missing) => Err(format!("provider {missing} is missing after {former:?}")),
            None => Ok(()),
        }
    }

    /// Checks that each consumer holds exactly the providers that it should call.
    pub(super) fn check_consumers(&self) -> Result<(), String> {
        for (index, consumer) in self.consumers.iter().enumerate() {
            for (service, held) in consumer.held.iter().enumerate() {
                let [local, remote] = [consumer.site, 1 - consumer.site]
                    .map(|site| self.providers_of(site, service, |it| it.is_wanted));
                let is_local = consumer.kind != ConsumerKind::Global && !local.is_empty();
                let expected = if is_local { local } else { remote };
                if held.providers != expected {
                    let name = self.name_of(index, service);
                    return Err(format!("{name} holds {held:?}, not {expected:?}"));
                }
            }
        }
        Ok(())
    }

    fn providers_of(
        &self,
        site: usize,
        service: usize,
        is_selected: impl Fn(&SiteProvider) -> bool,
    ) -> BTreeSet<usize> {
        let all = self.providers.iter().enumerate();
        let selected =
            all.filter(|(_, it)| (it.site, it.service) == (site, service) && is_selected(it));
        selected.map(|(number, _)| number).collect()
    }
}

fn confirms(received: &Received, version: i64) -> bool {
    let Received::Frame(bytes) = received else {
        return false;
    };
    let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
        panic!("not a frame");
    };
    RegisterResponse::decode(frame.content)
        .is_ok_and(|it| it.success && !it.refused && it.version == version)
}
