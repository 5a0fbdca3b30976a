//! Finds the lowest version that a read may return, so that it includes what this node has acknowledged.
//!
//! An owner confirms a change before it sends the new list, which waits for the journal. So the first read
//! after a write asks the owner for its version. A service that is not watched needs no such request, because
//! its list is requested or checked after the write.
//!
//! A client waits less long than a failover can take. If the owner does not send the first list of a service,
//! the session therefore starts with the copy of a replica.

use std::collections::BTreeMap;

use bytes::Bytes;
use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::resync::VisibleList;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_protocol::model::version::DatumVersion;

use super::ServiceHandler;
use super::interests::WaitingRead;
use super::list_source::{ListSource, QueryStage};
use crate::data::Data;
use crate::limits;
use crate::query::topic::TopicKey;
use crate::session::core_message::{Barrier, BarrierKind, BarrierResult, ListLookup, ToSocket};

/// The recent writes to watched services, and the reads that wait for an owner.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Writes are recorded from the first barrier on, so a core with only Bolt clients records none.
    used_since: Option<Instant>,
    /// Bounded by the services that were watched within two `READ_BARRIER_TIMEOUT`s.
    writes: BTreeMap<DataInfoId, RecentWrite>,
    /// Bounded by the barriers of that time.
    requests: BTreeMap<Token, VersionRequest>,
    last_token: u64,
    expires_at: Instant,
    /// The peers that had missed a heartbeat at the last probe.
    pub(super) silent_peers: Vec<NodeId>,
}

/// A query that needs no subscription.
#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) core: CoreId,
    /// The number of its barrier.
    pub(super) number: u32,
    pub(super) service: DataInfoId,
    pub(super) list: Box<ListLookup>,
}

#[derive(Debug)]
struct RecentWrite {
    until: Instant,
    /// The last request that was sent before the write.
    after: Token,
    /// A version that includes the write.
    version: Option<DatumVersion>,
}

#[derive(Debug)]
struct VersionRequest {
    until: Instant,
    core: CoreId,
    number: u32,
    kind: BarrierKind,
}

impl Reads {
    #[inline]
    pub(super) fn is_used(&self) -> bool {
        self.used_since.is_some()
    }

    fn record_write(&mut self, now: Instant, service: DataInfoId) {
        if self.expires_at <= now {
            self.expires_at = now + limits::READ_BARRIER_TIMEOUT;
            self.writes.retain(|_, it| now < it.until);
            self.requests.retain(|_, it| now < it.until);
        }
        let write = RecentWrite {
            until: now + limits::READ_BARRIER_TIMEOUT,
            after: Token(self.last_token),
            version: None,
        };
        self.writes.insert(service, write);
    }

    /// A version that includes the recent writes, or `None` if only the owner knows one.
    fn written_version(&self, now: Instant, service: &DataInfoId) -> Option<DatumVersion> {
        match self.writes.get(service).filter(|it| now < it.until) {
            Some(write) => write.version,
            None if self.used_since? + limits::READ_BARRIER_TIMEOUT > now => None,
            None => Some(DatumVersion::UNKNOWN),
        }
    }
}

impl ServiceHandler<'_> {
    /// Records the write that an owner has just confirmed.
    #[inline(never)]
    pub(super) fn note_confirmed(&mut self, token: Token) {
        let side = &mut *self.side;
        let service = side.registrations.awaited_service(token);
        if let Some(service) = service.filter(|it| side.interests.is_watched(it)) {
            side.reads.record_write(self.now.monotonic, service.clone());
        }
    }

    /// The same for a batch or a lease.
    pub(super) fn note_written(&mut self, service: &DataInfoId) {
        if self.side.interests.is_watched(service) {
            self.side.reads.record_write(self.now.monotonic, service.clone());
        }
    }

    pub(super) fn on_barrier(&mut self, core: CoreId, barrier: Barrier) {
        let Barrier { number, service, kind } = barrier;
        let now = self.now.monotonic;
        self.side.reads.used_since.get_or_insert(now);
        if matches!(kind, BarrierKind::Write) {
            self.context.options.writes.on_write();
            self.side.copy_reads.on_write(&service);
        }
        if let BarrierKind::Read(read) = &kind
            && let Some(fallback) = read.fallback
            && self.side.interests.shown(&service).is_none()
            && let Some(mut cluster) = self.cluster()
        {
            cluster.request_copies(&service, fallback);
        }
        let written = match kind {
            BarrierKind::Lookup(list) => {
                return self.on_lookup(Lookup { core, number, service, list });
            }
            BarrierKind::Lease(attempt) => {
                return self.side.leases.arrived.push((core, number, *attempt));
            }
            _ if !self.side.interests.is_watched(&service) => Some(DatumVersion::UNKNOWN),
            // A degraded list shows a change before its client is answered.
            _ if self.side.degraded.slots.contains(&service) => Some(DatumVersion::UNKNOWN),
            BarrierKind::Read(_) => self.side.reads.written_version(now, &service),
            BarrierKind::Write => {
                self.side.reads.record_write(now, service.clone());
                Some(DatumVersion::UNKNOWN)
            }
        };
        if written.is_some() {
            return self.pass_barrier(core, number, kind, &service, written);
        }
        // If the owner stays silent, the read takes the last known list, which pacing must not hold back.
        if let BarrierKind::Read(read) = &kind
            && read.fallback.is_some()
            && let Some(floor) = self.side.interests.shown(&service).map(|it| it.version)
        {
            self.side.interests.on_read(now, &service, read, WaitingRead { core, number, floor });
        }
        let reads = &mut self.side.reads;
        reads.last_token += 1;
        let (token, until) = (Token(reads.last_token), now + limits::READ_BARRIER_TIMEOUT);
        reads.requests.insert(token, VersionRequest { until, core, number, kind });
        self.send_to_owner(ToData::Version { data_info_id: service, token });
    }

    #[inline]
    fn on_lookup(&mut self, lookup: Lookup) {
        let stage = if lookup.list.is_pinned { QueryStage::Stopped } else { QueryStage::Arrived };
        match self.side.list_source(self.context, &lookup.service, stage) {
            ListSource::View => self.read_cache(&lookup),
            ListSource::CheckedCopy => self.side.copy_reads.queued.push(lookup),
            ListSource::Pinned => {
                let Lookup { core, number, service: data_info_id, list } = lookup;
                let topic = TopicKey { data_info_id, projection: list.projection };
                self.side.pinned.look_up(core, number, topic);
            }
            ListSource::Degraded | ListSource::Remote | ListSource::OwnerOrReplica => {
                self.answer_lookup(&lookup, None)
            }
        }
    }

    /// Answers a lookup with the cached body of a service that follows its owner, if a read may return that.
    #[inline]
    pub(super) fn read_cache(&mut self, lookup: &Lookup) {
        let (now, service) = (self.now.monotonic, &lookup.service);
        let written = self.side.reads.written_version(now, service);
        // A refresh from the cache gets a later time.
        let is_refused = lookup.list.is_refresh && self.may_be_stale(service);
        let body = written.filter(|_| !is_refused).and_then(|it| {
            let floor = self.floor(service, Some(it));
            self.side.interests.look_up(now, lookup.core, service, &lookup.list.projection, floor)
        });
        self.answer_lookup(lookup, body);
    }

    /// Without a body, the query subscribes.
    #[inline]
    pub(super) fn answer_lookup(&mut self, lookup: &Lookup, body: Option<Bytes>) {
        if lookup.list.is_refresh && body.is_some() {
            self.side.interests.on_refresh(&lookup.service, self.now.wall_ms);
        }
        let (number, result) = (lookup.number, BarrierResult::LookedUp(body));
        self.send_to_socket(lookup.core, ToSocket::BarrierPassed { number, result });
    }

    /// Takes a replica's copy as the view, unless a list has arrived meanwhile. Degraded mode takes any newer copy.
    pub(super) fn on_copy(&mut self, list: VisibleList, shard: &Data) {
        let VisibleList { data_info_id: service, version, publishers } = list;
        let side = &mut *self.side;
        if !side.interests.is_watched(&service) {
            return;
        }
        let copy = publishers.iter().cloned().collect();
        // As the view, it would be pushed without the changes that this node has confirmed.
        if side.degraded.slots.contains(&service) {
            return side.degraded.on_copy(&service, version, &copy);
        }
        // The write of a persistent instance succeeds without its owner, and only a degraded list adds the instance.
        if side.interests.version(&service).is_some()
            || !shard.has_all_persistent_in(&service, &copy)
        {
            return;
        }
        // The copy may be ahead of the next owner, which must learn its version in order to exceed it.
        if version > DatumVersion::UNKNOWN
            && let Some(cluster) = &mut side.cluster
        {
            cluster.list_requests.cancel(&service);
        }
        self.set_view(&service, version, publishers);
        let now = self.now.monotonic;
        let (interests, actions) = self.interests_in(None);
        interests.send_interest(now, service, actions);
        self.perform_interest_actions(None);
    }

    pub(super) fn on_version(&mut self, service: &DataInfoId, token: Token, version: DatumVersion) {
        let reads = &mut self.side.reads;
        let Some(VersionRequest { core, number, kind, .. }) = reads.requests.remove(&token) else {
            return;
        };
        if let Some(write) = reads.writes.get_mut(service).filter(|it| it.after < token) {
            write.version = Some(version);
        }
        self.pass_barrier(core, number, kind, service, Some(version));
    }

    /// The lowest version that a read may return.
    fn floor(&self, service: &DataInfoId, written: Option<DatumVersion>) -> DatumVersion {
        // The cached body of a long list can be older than the view.
        let shown = self.side.interests.shown(service).map(|it| it.version);
        let overridden = self.side.refreshes.outdated(self.now.monotonic, service);
        let version = written.max(shown).max(overridden.map(DatumVersion::successor));
        version.unwrap_or(DatumVersion::UNKNOWN)
    }

    /// Whether a client may hold a newer list from another node. A partition silences the owner long
    /// before this node counts as isolated.
    fn may_be_stale(&self, service: &DataInfoId) -> bool {
        let (interests, silent) = (&self.side.interests, &self.side.reads.silent_peers);
        let cluster = self.side.cluster.as_ref().filter(|_| !silent.is_empty());
        let owner = cluster.map(|it| it.table.row(it.table.slot_of(service)).owner);
        owner.is_some_and(|it| silent.contains(&it) && interests.shown(service).is_some())
            || interests.is_unconfirmed(self.now.monotonic, service)
    }

    fn pass_barrier(
        &mut self,
        core: CoreId,
        number: u32,
        kind: BarrierKind,
        service: &DataInfoId,
        written: Option<DatumVersion>,
    ) {
        let floor = self.floor(service, written);
        if let BarrierKind::Read(read) = kind {
            let waiting = WaitingRead { core, number, floor };
            self.side.interests.on_read(self.now.monotonic, service, &read, waiting);
        }
        let is_unconfirmed =
            self.side.degraded.slots.contains(service) || self.may_be_stale(service);
        let result = match is_unconfirmed {
            true => BarrierResult::UnconfirmedFloor(floor),
            false => BarrierResult::Floor(floor),
        };
        self.send_to_socket(core, ToSocket::BarrierPassed { number, result });
    }
}
