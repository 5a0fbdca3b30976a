//! Rebuilds the state of a shard from its journal records.
//!
//! For each publisher the record with the highest version wins, so repetition does not matter: a
//! snapshot may overlap the log written meanwhile, and records of several shards may be mixed.
//! Order matters where a shard in a cluster has dropped a service, because it may get the
//! service again at any version. A snapshot that is read after its log, as when the manifest is
//! lost, brings dropped services back. A change of a lifetime gets no version, so the last one read counts.
//!
//! Records are collected in buckets of a few services each, and each bucket is sorted periodically.
//! A table per service would cost a cache miss per record, and a single bucket would not fit in any
//! cache while it is sorted.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_cluster::lease::LeaseDate;
use rollcall_protocol::model::names::{DataInfoId, Interner, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::{Seed, SeededMap};

use super::record::{PublisherRecord, Record, ServiceParts};
use crate::leases::KnownDate;

/// A replay in progress.
#[derive(Debug)]
pub struct Replay {
    /// The index of each service in `services`, or `None` if it belongs to another shard.
    indexes: SeededMap<DataInfoId, Option<usize>>,
    /// Each service with the highest version of its records.
    services: Vec<(DataInfoId, DatumVersion)>,
    /// One bucket for each group of consecutive services.
    buckets: Vec<ReplayBucket>,
    lease_dates: BTreeMap<u64, KnownDate>,
    highest: DatumVersion,
    records: u64,
}

/// The result of a replay.
#[derive(Debug)]
pub struct Replayed {
    /// The services of this shard, including empty ones, sorted by id.
    pub services: Vec<ReplayedService>,
    /// The removed publishers whose records show a version above the first, oldest removal first.
    pub removed: Vec<RemovedPublisher>,
    /// The latest date of the leases in each slot, by the ring hash at which that starts.
    pub lease_dates: BTreeMap<u64, KnownDate>,
    /// The highest version of all records, including version limits and other shards' services. New
    /// versions must be above it.
    pub highest: DatumVersion,
    /// The number of records read, including those of other shards.
    pub records: u64,
    /// The number of services skipped because they belong to other shards.
    pub skipped_services: usize,
}

/// The replayed state of one service.
#[derive(Debug, PartialEq)]
pub struct ReplayedService {
    pub data_info_id: DataInfoId,
    /// The highest version of its records.
    pub version: DatumVersion,
    /// Its publishers, sorted by id.
    pub publishers: Vec<Arc<Publisher>>,
}

/// A publisher that the journal has both added and removed.
#[derive(Debug)]
pub struct RemovedPublisher {
    pub data_info_id: DataInfoId,
    pub(crate) register_id: RegisterId,
    /// The highest precedence that it had.
    pub(crate) precedence: Precedence,
    /// The version of the service without it.
    version: DatumVersion,
}

/// The publisher records of a few services.
#[derive(Debug, Default)]
struct ReplayBucket {
    states: Vec<PublisherState>,
    /// The length after the last compaction, which left only the newest record of each publisher,
    /// sorted.
    compacted_len: usize,
}

/// The state of one publisher at one version.
#[derive(Debug)]
struct PublisherState {
    /// The index of the service.
    service: usize,
    register_id: RegisterId,
    version: DatumVersion,
    /// The number of the record that its lifetime is from.
    position: u64,
    /// `None` if the publisher was removed.
    publisher: Option<Arc<Publisher>>,
    /// The highest precedence in its earlier records, unless that is a first version.
    earlier: Option<Box<Precedence>>,
}

impl Replay {
    /// Starts an empty replay.
    pub fn new(seed: Seed) -> Self {
        Self {
            indexes: seed.map(),
            services: Vec::new(),
            buckets: Vec::new(),
            lease_dates: BTreeMap::new(),
            highest: DatumVersion::UNKNOWN,
            records: 0,
        }
    }

    /// Adds a record. Only services whose ring hash passes `is_mine` are kept.
    pub fn add(
        &mut self,
        record: &Record<'_>,
        names: &mut Interner,
        is_mine: impl Fn(u64) -> bool,
    ) {
        self.records += 1;
        if let Some(version) = record.version() {
            self.highest = self.highest.max(version);
        }
        match record {
            Record::Put { version, service, publisher } => {
                if let Some(service) = self.index_of(*service, *version, names, is_mine) {
                    self.buckets[service / ReplayBucket::SERVICES].add(PublisherState {
                        service,
                        register_id: publisher.register_id().to_register_id(),
                        version: *version,
                        publisher: Some(publisher.to_publisher(names)),
                        earlier: None,
                        position: self.records,
                    });
                }
            }
            Record::Removed { version, service, register_id } => {
                if let Some(service) = self.index_of(*service, *version, names, is_mine) {
                    self.buckets[service / ReplayBucket::SERVICES].add(PublisherState {
                        service,
                        register_id: register_id.to_register_id(),
                        version: *version,
                        publisher: None,
                        earlier: None,
                        position: self.records,
                    });
                }
            }
            Record::Empty { version, service } => {
                if let Some(service) = self.index_of(*service, *version, names, is_mine)
                    && *version == DatumVersion::UNKNOWN
                {
                    self.drop_service(service);
                }
            }
            &Record::LeaseDate { slot_start, known } if known.date == LeaseDate::LOWEST => {
                self.lease_dates.remove(&slot_start);
            }
            &Record::LeaseDate { slot_start, known } if is_mine(slot_start) => {
                self.lease_dates.entry(slot_start).or_default().raise(known.since_ms, known.date);
            }
            Record::VersionLimit { .. } | Record::Sealed | Record::LeaseDate { .. } => {}
        }
    }

    fn drop_service(&mut self, service: usize) {
        let (_, version) = &mut self.services[service];
        *version = DatumVersion::UNKNOWN;
        let states = &mut self.buckets[service / ReplayBucket::SERVICES].states;
        states.retain(|state| state.service != service);
    }

    /// Returns the final state, in an order that does not depend on the input order.
    pub fn finish(self) -> Replayed {
        let skipped_services = self.indexes.len() - self.services.len();
        let service = |(data_info_id, version)| ReplayedService {
            data_info_id,
            version,
            publishers: Vec::new(),
        };
        let mut services: Vec<_> = self.services.into_iter().map(service).collect();
        let mut removed = Vec::new();
        for mut bucket in self.buckets {
            bucket.compact();
            removed.extend(bucket.states.iter().filter(|it| it.publisher.is_none()).filter_map(
                |it| {
                    Some(RemovedPublisher {
                        precedence: **it.earlier.as_ref()?,
                        data_info_id: services[it.service].data_info_id.clone(),
                        register_id: it.register_id.clone(),
                        version: it.version,
                    })
                },
            ));
            for run in bucket.states.chunk_by_mut(|one, other| one.service == other.service) {
                let publishers = run.iter_mut().filter_map(|state| state.publisher.take());
                services[run[0].service].publishers = publishers.collect();
            }
        }
        services.retain(|it| it.version != DatumVersion::UNKNOWN || !it.publishers.is_empty());
        services.sort_unstable_by(|one, other| one.data_info_id.cmp(&other.data_info_id));
        removed.sort_unstable_by(|one, other| {
            (one.version, &one.data_info_id, &one.register_id).cmp(&(
                other.version,
                &other.data_info_id,
                &other.register_id,
            ))
        });
        Replayed {
            services,
            removed,
            lease_dates: self.lease_dates,
            highest: self.highest,
            records: self.records,
            skipped_services,
        }
    }

    /// The index of a service, if it belongs to this shard. Raises its version to `version`.
    fn index_of(
        &mut self,
        service: ServiceParts<'_>,
        version: DatumVersion,
        names: &mut Interner,
        is_mine: impl Fn(u64) -> bool,
    ) -> Option<usize> {
        let data_info_id = service.to_data_info_id(names);
        let index = match self.indexes.get(&data_info_id) {
            Some(index) => *index,
            None => self.register(data_info_id, is_mine),
        }?;
        let (_, highest) = &mut self.services[index];
        *highest = version.max(*highest);
        Some(index)
    }

    fn register(
        &mut self,
        data_info_id: DataInfoId,
        is_mine: impl Fn(u64) -> bool,
    ) -> Option<usize> {
        let index = is_mine(data_info_id.ring_hash()).then_some(self.services.len());
        if index.is_some() {
            self.services.push((data_info_id.clone(), DatumVersion::UNKNOWN));
            let buckets = self.services.len().div_ceil(ReplayBucket::SERVICES);
            self.buckets.resize_with(buckets, ReplayBucket::default);
        }
        self.indexes.insert(data_info_id, index);
        index
    }
}

impl ReplayBucket {
    const SERVICES: usize = if cfg!(test) { 2 } else { 32 };
    /// The minimum number of records worth a compaction.
    const COMPACTION_MIN: usize = if cfg!(test) { 100 } else { 1 << 12 };

    fn add(&mut self, state: PublisherState) {
        self.states.push(state);
        if self.states.len() >= Self::COMPACTION_MIN.max(2 * self.compacted_len) {
            self.compact();
        }
    }

    /// Keeps the newest record of each publisher. Removals are kept too, because an older put may
    /// still follow.
    fn compact(&mut self) {
        self.states.sort_by(PublisherState::newest_first);
        self.states.dedup_by(|older, newer| {
            let is_replaced = older.key() == newer.key();
            if is_replaced {
                newer.succeed(older);
            }
            is_replaced
        });
        self.compacted_len = self.states.len();
    }
}

impl PublisherState {
    fn key(&self) -> (usize, &RegisterId) {
        (self.service, &self.register_id)
    }

    fn succeed(&mut self, older: &Self) {
        if (older.version, older.position) > (self.version, self.position)
            && let (Some(publisher), Some(later)) = (&mut self.publisher, &older.publisher)
        {
            self.position = older.position;
            if !publisher.registered.has_same_lifetime(later.registered) {
                *publisher = Arc::clone(later);
            }
        }
        let own = older.publisher.as_ref().map(|it| it.precedence).filter(|it| it.version > 1);
        if let Some(highest) = own.max(older.earlier.as_deref().copied()) {
            let earlier = self.earlier.get_or_insert_with(|| Box::new(highest));
            **earlier = highest.max(**earlier);
        }
    }

    fn newest_first(&self, other: &Self) -> Ordering {
        let by_key = self.key().cmp(&other.key());
        let by_version = || other.version.cmp(&self.version);
        by_key.then_with(by_version).then_with(|| {
            // A snapshot also records a change of holder, which gets no new version.
            match (&self.publisher, &other.publisher) {
                (Some(one), Some(other)) => {
                    PublisherRecord::of(other).cmp(&PublisherRecord::of(one))
                }
                (one, other) => one.is_some().cmp(&other.is_some()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::data::journal::record::samples::{self, Random};
    use crate::data::journal::record::{self, BatchEncoder, JournalEntry};

    const SEED: Seed = Seed(3);

    /// An owned record, encoded as a batch of its own.
    type OwnedRecord = Vec<u8>;

    fn line(entry: &JournalEntry<'_>) -> OwnedRecord {
        let mut bytes = vec![1];
        entry.encode(&mut BatchEncoder::default(), &mut bytes);
        bytes
    }

    fn replayed<'a>(lines: impl IntoIterator<Item = &'a OwnedRecord>) -> Replayed {
        replayed_if(lines, |_| true)
    }

    fn replayed_if<'a>(
        lines: impl IntoIterator<Item = &'a OwnedRecord>,
        is_mine: impl Fn(u64) -> bool + Copy,
    ) -> Replayed {
        let mut names = Interner::new(SEED);
        let mut replay = Replay::new(SEED);
        for line in lines {
            record::read(line, |record| replay.add(&record, &mut names, is_mine)).unwrap();
        }
        replay.finish()
    }

    /// A model shard and its log: a record per change, version limits, and occasional snapshots.
    struct ModelShard {
        random: Random,
        version: u64,
        services: BTreeMap<DataInfoId, (DatumVersion, BTreeMap<RegisterId, Arc<Publisher>>)>,
        lines: Vec<OwnedRecord>,
    }

    impl ModelShard {
        fn after(changes: usize, seed: u64) -> Self {
            let mut shard = Self {
                random: Random(seed),
                version: 1,
                services: BTreeMap::new(),
                lines: Vec::new(),
            };
            for _ in 0..changes {
                match shard.random.below(20) {
                    0 => shard.snapshot(),
                    1 => {
                        let version = DatumVersion::new(shard.version + 1);
                        shard.lines.push(line(&JournalEntry::VersionLimit { version }));
                    }
                    _ => shard.change(),
                }
            }
            shard
        }

        fn change(&mut self) {
            self.version += 1 + self.random.below(3) as u64;
            let version = DatumVersion::new(self.version);
            let data_info_id = samples::service(self.random.below(6));
            let number = self.random.below(8);
            let publisher = samples::publisher(&mut self.random, number, 60);
            let known = self.services.get_mut(&data_info_id);
            let held =
                known.as_ref().is_some_and(|(_, held)| held.contains_key(&publisher.register_id));
            if held && self.random.below(2) == 0 {
                let (datum, held) = known.expect("it is held");
                *datum = version;
                held.remove(&publisher.register_id);
                let entry = JournalEntry::removed(&data_info_id, &publisher.register_id, version);
                self.lines.push(line(&entry));
                return;
            }
            self.lines.push(line(&JournalEntry::put(&data_info_id, &publisher, version)));
            let (datum, held) =
                self.services.entry(data_info_id).or_insert((version, BTreeMap::new()));
            *datum = version;
            held.insert(publisher.register_id.clone(), Arc::new(publisher));
        }

        fn snapshot(&mut self) {
            for (data_info_id, (version, held)) in &self.services {
                if held.is_empty() {
                    self.lines.push(line(&JournalEntry::empty(data_info_id, *version)));
                }
                for publisher in held.values() {
                    let entry = JournalEntry::put(data_info_id, publisher, *version);
                    self.lines.push(line(&entry));
                }
            }
        }

        fn holds(&self) -> Vec<ReplayedService> {
            let service = |(data_info_id, (version, held)): (&DataInfoId, &(_, BTreeMap<_, _>))| {
                ReplayedService {
                    data_info_id: data_info_id.clone(),
                    version: *version,
                    publishers: held.values().map(Arc::clone).collect(),
                }
            };
            self.services.iter().map(service).collect()
        }
    }

    fn shuffle(lines: &mut [&OwnedRecord], random: &mut Random) {
        for end in (1..lines.len()).rev() {
            lines.swap(end, random.below(end + 1));
        }
    }

    #[test]
    fn any_order_with_any_repetition_is_what_the_shard_held() {
        for seed in 0..100 {
            let shard = ModelShard::after(200, seed);
            let mut random = Random(!seed);
            let mut lines: Vec<_> = shard.lines.iter().collect();
            assert_eq!(replayed(lines.iter().copied()).services, shard.holds());

            for _ in 0..5 {
                let repeated = lines[random.below(lines.len())];
                lines.push(repeated);
                shuffle(&mut lines, &mut random);

                let replayed = replayed(lines.iter().copied());

                assert_eq!(replayed.services, shard.holds(), "seed {seed}");
                assert_eq!(replayed.records, lines.len() as u64);
            }
        }
    }

    #[test]
    fn a_snapshot_replaces_what_was_written_before_it() {
        let mut shard = ModelShard::after(200, 7);
        shard.lines.clear();
        shard.snapshot();

        assert_eq!(replayed(&shard.lines).services, shard.holds());
    }

    #[test]
    fn a_service_that_was_forgotten_is_unknown_and_may_come_again_at_a_lower_version() {
        let (service, other) = (samples::service(1), samples::service(2));
        let [old, new] = [1, 2].map(|number| samples::publisher(&mut Random(1), number, 60));
        let (high, low) = (DatumVersion::new(9), DatumVersion::new(5));
        let entries = [
            JournalEntry::put(&other, &old, high),
            JournalEntry::put(&service, &old, high),
            JournalEntry::removed(&service, &new.register_id, high),
            JournalEntry::empty(&service, DatumVersion::UNKNOWN),
            JournalEntry::put(&service, &new, low),
        ];
        let lines = entries.map(|entry| line(&entry));

        assert_eq!(replayed(&lines[..4]).services, replayed(&lines[..1]).services);
        assert_eq!(replayed(&lines[1..]).services, replayed(&lines[4..]).services);
        assert_eq!(replayed(&lines[1..]).highest, high);
    }

    #[test]
    fn each_shard_finds_its_own_among_the_records_of_all() {
        let shard = ModelShard::after(200, 8);

        let odd = replayed_if(&shard.lines, |hash| hash % 2 == 1);
        let even = replayed_if(&shard.lines, |hash| hash % 2 == 0);

        let is_odd = |service: &ReplayedService| service.data_info_id.ring_hash() % 2 == 1;
        let (odds, evens): (Vec<_>, Vec<_>) = shard.holds().into_iter().partition(is_odd);
        assert!(!odds.is_empty() && !evens.is_empty());
        assert_eq!((odd.services, even.services), (odds, evens));
        assert_eq!(odd.highest, even.highest);
    }

    #[test]
    fn the_highest_version_includes_version_limits() {
        let limit = JournalEntry::VersionLimit { version: DatumVersion::new(900) };

        assert_eq!(replayed(&[line(&limit)]).highest, DatumVersion::new(900));
        assert_eq!(replayed(&[]).highest, DatumVersion::UNKNOWN);
    }

    #[test]
    fn a_change_of_holder_has_no_version_and_the_newer_holder_wins() {
        let service = samples::service(1);
        let version = DatumVersion::new(5);
        let before = samples::publisher(&mut Random(1), 1, 60);
        let mut after = samples::publisher(&mut Random(1), 1, 60);
        after.precedence.version += 1;
        let lines = [&before, &after]
            .map(|publisher| line(&JournalEntry::put(&service, publisher, version)));

        for order in [[0, 1], [1, 0]] {
            let replayed = replayed(order.map(|index| &lines[index]));

            assert_eq!(*replayed.services[0].publishers[0], after);
        }
    }

    /// The dates that these records leave in a shard that has the slots below 100.
    fn lease_dates(records: &[(u64, u64)]) -> Vec<(u64, u64)> {
        let entry = |&(slot_start, date)| JournalEntry::LeaseDate {
            slot_start,
            known: KnownDate { date: LeaseDate(date), since_ms: 0 },
        };
        let lines = Vec::from_iter(records.iter().map(|record| line(&entry(record))));
        let dates = replayed_if(&lines, |hash| hash < 100).lease_dates;
        dates.into_iter().map(|(slot_start, date)| (slot_start, date.date.0)).collect()
    }

    #[test]
    fn the_latest_lease_date_of_each_slot_wins() {
        assert_eq!(lease_dates(&[(0, 5), (50, 2), (0, 9), (0, 7)]), [(0, 9), (50, 2)]);
    }

    #[test]
    fn the_lowest_lease_date_voids_the_earlier_records_of_its_slot() {
        assert_eq!(lease_dates(&[(0, 9), (50, 2), (0, 0)]), [(50, 2)]);
        assert_eq!(lease_dates(&[(0, 9), (0, 0), (0, 4)]), [(0, 4)]);
    }

    #[test]
    fn the_lease_dates_of_other_shards_are_skipped() {
        assert_eq!(lease_dates(&[(100, 9), (50, 2)]), [(50, 2)]);
    }
}
