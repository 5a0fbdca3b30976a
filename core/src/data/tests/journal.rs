//! Tests of a shard with a simulated disk, whose operations complete when the test decides.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::disk::{DiskFailure, DiskOperation, DiskQueue, JournalFile};
use rollcall_protocol::model::names::Interner;

use super::*;
use crate::data::DataReport;
use crate::data::journal::manifest::Manifest;
use crate::data::journal::replay::{Replay, Replayed};
use crate::data::journal::segment::{ExpectedSegment, Scanned, Scanner, Tail};
use crate::data::journal::{Durability, ExistingLog, JournalOptions};

/// The files in the page cache, and on stable storage.
#[derive(Clone)]
pub(super) struct ShardTestDisk {
    pub(super) page_cache: BTreeMap<JournalFile, Vec<u8>>,
    pub(super) stable: BTreeMap<JournalFile, Vec<u8>>,
    pub(super) is_full: bool,
    /// When the disk is full, even an empty file does not fit.
    pub(super) is_strict: bool,
    pub(super) capacity: usize,
    synced_bytes: usize,
}

impl Default for ShardTestDisk {
    fn default() -> Self {
        Self {
            page_cache: BTreeMap::new(),
            stable: BTreeMap::new(),
            is_full: false,
            is_strict: false,
            capacity: usize::MAX,
            synced_bytes: 0,
        }
    }
}

impl ShardTestDisk {
    pub(super) fn perform(
        &mut self,
        operation: DiskOperation,
    ) -> (Result<(), DiskFailure>, Vec<u8>) {
        let is_small =
            matches!(&operation, DiskOperation::Replace { bytes, .. } if bytes.is_empty());
        let is_full = match &operation {
            DiskOperation::Remove { .. } | DiskOperation::Sync { .. } => self.is_full,
            DiskOperation::Write { bytes, .. } | DiskOperation::Replace { bytes, .. } => {
                self.is_full || self.bytes() + bytes.len() > self.capacity
            }
        };
        let needs_none = if self.is_strict {
            matches!(operation, DiskOperation::Remove { .. })
        } else {
            is_small || matches!(operation, DiskOperation::Remove { .. })
        };
        if is_full && !needs_none {
            let message = "no space left".to_owned();
            return (Err(DiskFailure { is_full, message }), Vec::new());
        }
        match operation {
            DiskOperation::Write { file, at, bytes } => {
                let content = self.page_cache.entry(file).or_default();
                let at = usize::try_from(at).expect("small");
                content.resize(content.len().max(at + bytes.len()), 0);
                content[at..at + bytes.len()].copy_from_slice(&bytes);
                return (Ok(()), bytes);
            }
            DiskOperation::Sync { file } => {
                let content = self.page_cache.get(&file).cloned().unwrap_or_default();
                let already_synced = self.stable.get(&file).map_or(0, Vec::len);
                self.synced_bytes += content.len() - already_synced;
                self.stable.insert(file, content);
            }
            DiskOperation::Replace { file, bytes } => {
                self.page_cache.insert(file, bytes.clone());
                self.stable.insert(file, bytes);
            }
            DiskOperation::Remove { files } => {
                for file in files {
                    self.page_cache.remove(&file);
                    self.stable.remove(&file);
                }
            }
        }
        (Ok(()), Vec::new())
    }

    fn bytes(&self) -> usize {
        self.page_cache.values().map(Vec::len).sum()
    }
}

/// A shard whose disk operations complete when `work` is called.
pub(super) struct JournaledShard {
    pub(super) data: Data,
    pub(super) now: Now,
    pub(super) disk: ShardTestDisk,
    pending: VecDeque<(DiskQueue, DiskOperation)>,
    pub(super) sent: Vec<ToSession>,
    pub(super) reports: Vec<DataReport>,
}

pub(super) const BOOT: [u8; 16] = [1; 16];
/// Enough shards to make each one's share of the disk small.
const SHARDS: u16 = 64;

impl JournaledShard {
    /// A ready node on an empty disk.
    pub(super) fn new() -> Self {
        Self::start(
            ShardTestDisk::default(),
            now(),
            BOOT,
            Durability::Interval(Duration::from_secs(1)),
        )
    }

    /// Starts a node from the contents of a disk.
    pub(super) fn start(
        disk: ShardTestDisk,
        now: Now,
        boot_id: [u8; 16],
        durability: Durability,
    ) -> Self {
        let mut node = Self::prepare(disk, now, boot_id, durability);
        node.data.serve(now.monotonic);
        node.settle();
        node
    }

    /// A node that clients cannot reach yet.
    pub(super) fn prepare(
        disk: ShardTestDisk,
        now: Now,
        boot_id: [u8; 16],
        durability: Durability,
    ) -> Self {
        let (existing, replayed) = replay(&disk);
        let options = JournalOptions { durability, cluster: 0, shard: 0, shards: SHARDS, boot_id };
        let floor = replayed.highest;
        let mut data = Data::new(Seed(1), floor, Journal::new(options, existing, floor));
        data.recover(now.monotonic, limits::RESTART_GRACE, replayed.services);
        data.recover_lease_dates(now, replayed.lease_dates);
        let mut node = Self {
            data,
            now,
            disk,
            pending: VecDeque::new(),
            sent: Vec::new(),
            reports: Vec::new(),
        };
        while !node.data.journal().is_ready() {
            node.turn();
            let is_waiting = !node.pending.is_empty() || node.data.journal().is_ready();
            assert!(is_waiting, "it waits for nothing: {:?}", node.data.journal());
            node.work();
        }
        node.settle();
        node
    }

    /// Kills and restarts the process shortly after the last change. The page cache survives.
    pub(super) fn kill(mut self) -> Self {
        self.advance(limits::JOURNAL_GATHER_MAX);
        self.kill_at_once()
    }

    pub(super) fn kill_at_once(self) -> Self {
        Self::start(self.disk, self.now, BOOT, Durability::Interval(Duration::from_secs(1)))
    }

    /// Cuts the power and restarts. Only fsynced data survives.
    pub(super) fn cut_power(self) -> Self {
        let disk = ShardTestDisk { page_cache: self.disk.stable.clone(), ..self.disk };
        Self::start(disk, self.now, [2; 16], Durability::Interval(Duration::from_secs(1)))
    }

    pub(super) fn handle(&mut self, event: Event) {
        let mut out = Vec::new();
        self.data.handle(self.now, event, &mut out);
        self.collect(out);
    }

    pub(super) fn turn(&mut self) {
        let mut out = Vec::new();
        self.data.handle_timeout(self.now, &mut out);
        self.collect(out);
    }

    pub(super) fn collect(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::ToSession { message, .. } => self.sent.push(message),
                Effect::Disk { queue, operation } => {
                    let is_busy = self.pending.iter().any(|(busy, _)| *busy == queue);
                    assert!(!is_busy, "two operations in {queue:?}");
                    self.pending.push_back((queue, operation));
                }
                Effect::Report(report) => self.reports.push(report),
                effect => panic!("a node alone talks to no other: {effect:?}"),
            }
        }
    }

    /// Completes the pending disk operations.
    pub(super) fn work(&mut self) {
        (0..self.pending.len()).for_each(|_| self.work_once());
    }

    /// Runs one turn and one disk operation. Returns false if nothing is due.
    pub(super) fn step(&mut self) -> bool {
        self.turn();
        let next = self.data.next_timeout();
        let is_due = !self.pending.is_empty() || next.is_some_and(|at| at <= self.now.monotonic);
        self.work_once();
        is_due
    }

    /// Completes the next disk operation, if there is one.
    fn work_once(&mut self) {
        if let Some((queue, operation)) = self.pending.pop_front() {
            let (result, buffer) = self.disk.perform(operation);
            self.handle(Event::Disk { queue, result, buffer });
        }
    }

    /// Runs turns and disk operations until nothing is due.
    pub(super) fn settle(&mut self) {
        for _ in 0..10_000 {
            self.turn();
            self.work();
            let next = self.data.next_timeout();
            if self.pending.is_empty() && next.is_none_or(|at| at > self.now.monotonic) {
                return;
            }
        }
        panic!("it never rests: {:?}", self.data.journal());
    }

    pub(super) fn advance(&mut self, time: Duration) {
        self.now.monotonic = self.now.monotonic + time;
        self.now.wall_ms += time.as_millis() as u64;
        self.settle();
    }

    pub(super) fn put(&mut self, service: &str, publisher: Publisher) {
        self.handle(Event::FromSession {
            session: SESSION,
            message: ToData::Put {
                data_info_id: id(service),
                publisher: Arc::new(publisher),
                token: Token(1),
            },
        });
    }

    pub(super) fn interest(&mut self, service: &str) {
        let have = DatumVersion::UNKNOWN;
        let data_info_id = id(service);
        self.handle(Event::FromSession {
            session: SESSION,
            message: ToData::Interest { data_info_id, have },
        });
    }

    pub(super) fn expel(&mut self, clients: ClientSelector) {
        self.handle(Event::Expel(clients));
    }

    pub(super) fn remove(&mut self, service: &str, register_id: &str, removal: Removal) {
        self.handle(Event::FromSession {
            session: SESSION,
            message: ToData::Remove {
                data_info_id: id(service),
                register_id: RegisterId::new(register_id),
                removal: Box::new(removal),
                token: Token(2),
            },
        });
    }

    /// The notices and snapshots since the last call, each as its version and number of entries.
    pub(super) fn take_pushed(&mut self) -> Vec<(DatumVersion, usize)> {
        let pushed = self.sent.drain(..).filter_map(|message| match message {
            ToSession::Notice { to, changes, .. } => Some((to, changes.len())),
            ToSession::Snapshot { version, publishers, .. } => Some((version, publishers.len())),
            ToSession::Done { .. }
            | ToSession::Unchanged { .. }
            | ToSession::BatchDone { .. }
            | ToSession::LeaseDone { .. }
            | ToSession::Report(_)
            | ToSession::Deregistered { .. }
            | ToSession::CopyChecked { .. }
            | ToSession::Version { .. } => None,
        });
        pushed.collect()
    }

    pub(super) fn version(&self, service: &str) -> DatumVersion {
        self.data.datum(&id(service)).expect("a datum").version()
    }

    pub(super) fn stored(&self, service: &str) -> usize {
        let datum = self.data.datum(&id(service));
        datum.map_or(0, |datum| datum.publishers().len())
    }
}

pub(super) fn now() -> Now {
    Now { monotonic: Instant(1), wall_ms: 1_800_000_000_000 }
}

pub(super) fn replay(disk: &ShardTestDisk) -> (ExistingLog, Replayed) {
    let mut replay = Replay::new(Seed(1));
    let mut names = Interner::new(Seed(1));
    let there = disk.page_cache.keys().filter_map(|file| match *file {
        JournalFile::Segment(segment) => Some(segment),
        JournalFile::Manifest | JournalFile::Gap => None,
    });
    let manifest = disk.page_cache.get(&JournalFile::Manifest);
    let is_lost = manifest.is_none() && there.clone().next().is_some();
    let manifest = match manifest {
        Some(bytes) => Manifest::decode(bytes).expect("replaced as a whole"),
        None => Manifest::reconstruct(there.collect(), None, 77),
    };
    let mut boot_id = None;
    let mut segments = Vec::new();
    for &segment in &manifest.segments {
        let Some(bytes) = disk.page_cache.get(&JournalFile::Segment(segment)) else {
            segments.push((segment, 0));
            continue;
        };
        let mut scanner = Scanner::new(ExpectedSegment {
            segment,
            salt: (!is_lost).then(|| manifest.salt(segment)),
            ..ExpectedSegment::default()
        });
        let scanned = scanner.scan(bytes, |scanned| match scanned {
            Scanned::Record { record, .. } => replay.add(&record, &mut names, |_| true),
            other => panic!("nothing is damaged here: {other:?}"),
        });
        scanned.expect("a segment of this build");
        boot_id = scanner.header().map(|header| header.boot_id).or(boot_id);
        let tail = scanner.finish();
        assert!(matches!(tail, Tail::Whole | Tail::Sealed), "{tail:?}");
        segments.push((segment, bytes.len() as u64));
    }
    let replayed = replay.finish();
    let existing = ExistingLog {
        segments,
        records: replayed.records,
        next_segment: manifest.next_segment,
        boot_id,
        key: manifest.key,
        needs_snapshot: is_lost,
        has_gap: is_lost || disk.page_cache.contains_key(&JournalFile::Gap),
    };
    (existing, replayed)
}

#[test]
fn an_answer_never_waits_for_the_journal_and_a_push_does() {
    let mut node = JournaledShard::new();
    node.interest("s");
    node.settle();
    node.take_pushed();

    node.put("s", publisher("a", 1, 1, "one"));
    node.turn();

    assert!(matches!(node.sent[..], [ToSession::Done { .. }]));
    node.work();
    assert_eq!(node.take_pushed().len(), 1);
}

#[test]
fn changes_during_a_write_go_with_the_next() {
    let mut node = JournaledShard::new();
    node.interest("s");
    node.settle();
    node.take_pushed();
    node.put("s", publisher("a", 1, 1, "one"));
    node.turn();

    for register_id in ["b", "c", "d"] {
        node.put("s", publisher(register_id, 1, 1, "more"));
        node.turn();
    }
    node.work();
    assert_eq!(node.take_pushed().iter().map(|pushed| pushed.1).collect::<Vec<_>>(), [1]);
    node.settle();

    assert_eq!(node.take_pushed().iter().map(|pushed| pushed.1).collect::<Vec<_>>(), [3]);
}

#[test]
fn an_interest_in_an_unwritten_version_is_answered_after_the_write() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    node.turn();

    node.interest("s");
    node.turn();
    assert!(node.take_pushed().is_empty());
    node.settle();

    assert_eq!(node.take_pushed(), [(node.version("s"), 1)]);
}

#[test]
fn a_disk_that_is_slow_is_not_waited_for() {
    let mut node = JournaledShard::new();
    node.interest("s");
    node.settle();
    node.take_pushed();
    node.put("s", publisher("a", 1, 1, "one"));
    node.turn();
    assert_eq!(node.data.next_timeout(), Some(node.now.monotonic + limits::JOURNAL_WRITE_MAX));

    node.now.monotonic = node.now.monotonic + limits::JOURNAL_WRITE_MAX;
    node.turn();

    assert_eq!(node.take_pushed().len(), 1);
    assert!(node.data.journal().is_bypassed());
    assert_eq!(node.data.journal().failure(), None, "all of it counts");
    node.put("s", publisher("b", 1, 1, "two"));
    node.turn();
    assert_eq!(node.take_pushed().len(), 1, "nor is what follows");
    node.settle();
    node.advance(limits::JOURNAL_RECOVERY_PERIOD);
    assert!(!node.data.journal().is_bypassed());
    assert_eq!(node.reports, [], "one late write is not a slow disk");
}

#[test]
fn a_disk_that_is_full_stops_nothing_and_when_it_has_room_all_is_there_again() {
    let mut node = JournaledShard::new();
    node.interest("s");
    node.put("s", publisher("a", 1, 1, "one"));
    node.settle();
    node.take_pushed();
    node.disk.is_full = true;
    for number in 0..10 {
        node.put("s", publisher(&format!("p{number}"), 1, 1, "here"));
        node.settle();
    }
    assert_eq!(node.take_pushed().iter().map(|pushed| pushed.1).sum::<usize>(), 10);
    assert_eq!(node.data.journal().degraded_reason().as_deref(), Some("no space left"));
    node.advance(Duration::from_secs(100));
    // If killed at this point, the node keeps at least what it had before the failure.
    let early = JournaledShard::start(
        ShardTestDisk { is_full: false, ..node.disk.clone() },
        node.now,
        BOOT,
        Durability::Always,
    );
    assert_eq!(early.stored("s"), 1);

    node.disk.is_full = false;
    node.advance(limits::JOURNAL_RETRY_MAX);

    assert_eq!(node.data.journal().degraded_reason(), None);
    assert_eq!(node.kill().stored("s"), 11);
}

#[test]
fn a_long_log_is_replaced_by_a_snapshot() {
    let mut node = JournaledShard::new();
    let text = "x".repeat(200);
    for round in 0..30 {
        for number in 0..1_000 {
            let publisher = publisher(&format!("p{number}"), 1, round, &format!("{text}{round}"));
            node.put(&format!("s{}", number % 10), publisher);
            if number % 100 == 0 {
                node.turn();
                node.work();
            }
        }
        node.settle();
        let bound = 3 * node.data.journal().live_bytes() + (64 << 20) / u64::from(SHARDS);
        assert!((node.disk.bytes() as u64) < bound, "round {round}: {}", node.disk.bytes());
    }
    let written = node.data.journal().written_bytes();
    assert!((node.disk.bytes() as u64) < written / 2, "it was never replaced");

    let node = node.kill();

    for service in 0..10 {
        assert_eq!(node.stored(&format!("s{service}")), 100);
    }
    let datum = node.data.datum(&id("s3")).expect("a datum");
    assert!(
        datum
            .publishers()
            .iter()
            .all(|it| it.precedence.version == 1 && it.boxes.bytes().ends_with(b"29"))
    );
}

/// A shard whose ten publishers were fsynced once, and have changed so often since that a snapshot
/// replaces the next fsync.
fn often_changed() -> JournaledShard {
    let mut node = JournaledShard::new();
    let text = "x".repeat(20_000);
    for round in 0..=LAST_ROUND {
        for number in 0..10 {
            let text = format!("{text}{round:02}");
            node.put("s", publisher(&format!("p{number}"), 1, round, &text));
        }
        if round == 0 {
            node.advance(SYNC_INTERVAL);
        }
    }
    node.turn();
    node.work_once();
    node
}

const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const LAST_ROUND: u32 = 27;

/// The number of publishers that have the text of this round.
fn of_round(node: &JournaledShard, round: u32) -> usize {
    let text = format!("{round:02}");
    let listed = listed(node).into_iter();
    listed.filter(|(_, boxes)| boxes.bytes().ends_with(text.as_bytes())).count()
}

#[test]
fn only_the_last_state_of_an_often_changed_publisher_is_fsynced() {
    let mut node = often_changed();
    let before = node.disk.synced_bytes;

    node.settle();

    let synced = node.disk.synced_bytes - before;
    let live = node.data.journal().live_bytes() as usize;
    assert!(synced < 2 * live, "{synced} bytes for {live}");
    let node = node.cut_power();
    assert_eq!(of_round(&node, LAST_ROUND), 10);
}

#[test]
fn a_snapshot_in_place_of_a_sync_loses_nothing_wherever_it_ends() {
    let mut steps = 0;
    loop {
        let after = |steps: usize| {
            let mut node = often_changed();
            let is_over = (0..steps).any(|_| !node.step());
            (node, is_over)
        };
        let (node, is_over) = after(steps);
        assert_eq!(of_round(&node.kill_at_once(), LAST_ROUND), 10, "killed after {steps}");
        assert_eq!(after(steps).0.cut_power().stored("s"), 10, "without power after {steps}");
        let (mut node, _) = after(steps);
        node.handle(Event::Seal);
        while !node.data.journal().is_sealed() {
            assert!(node.step(), "it is never sealed after {steps}");
        }
        assert_eq!(of_round(&node.cut_power(), LAST_ROUND), 10, "sealed after {steps}");
        if is_over {
            break;
        }
        steps += 1;
    }
    assert!(steps > 5, "a snapshot has more steps than {steps}");
}

#[test]
fn changes_during_a_snapshot_win_over_it() {
    let mut node = JournaledShard::new();
    let text = "x".repeat(2_000);
    for number in 0..1_100 {
        node.put("s", publisher(&format!("p{number:04}"), 1, 1, &text));
    }
    // Half of the log becomes dead.
    for number in 0..1_100 {
        node.put("s", publisher(&format!("p{number:04}"), 1, 2, &format!("{text}2")));
        if number % 50 == 0 {
            node.turn();
            node.work();
        }
    }
    for number in 0..1_100 {
        let register_id = format!("p{number:04}");
        match number % 3 {
            0 => node.remove("s", &register_id, closed(1, 2)),
            1 => node.put("s", publisher(&register_id, 1, 3, "three")),
            _ => {}
        }
        node.turn();
        node.work();
    }
    node.settle();
    let before_kill: Vec<_> = listed(&node);

    let node = node.kill();

    assert!(listed(&node) == before_kill, "another list than before");
}

#[test]
fn what_is_live_is_counted_exactly_whatever_comes_and_goes() {
    let mut node = JournaledShard::new();
    let before = node.data.journal().live_bytes();
    for round in 0..50 {
        node.put("s", publisher("a", 1, round, &"x".repeat(round as usize)));
        node.settle();
    }
    node.remove("s", "a", closed(1, 49));
    node.settle();

    assert_eq!(node.data.journal().live_bytes(), before);
}

fn listed(node: &JournaledShard) -> Vec<(RegisterId, Boxes)> {
    let datum = node.data.datum(&id("s")).expect("a datum");
    let publishers = datum.publishers().iter();
    publishers.map(|publisher| (publisher.register_id.clone(), publisher.boxes.clone())).collect()
}

#[test]
fn an_operation_in_flight_at_a_disk_failure_is_not_a_second_failure() {
    let mut node = JournaledShard::new();
    node.put("s", publisher("a", 1, 1, "one"));
    node.advance(limits::JOURNAL_GATHER_MAX);
    // An fsync and a write are in flight.
    node.now.monotonic = node.now.monotonic + Duration::from_secs(1);
    node.turn();
    node.put("s", publisher("b", 1, 1, "two"));
    node.now.monotonic = node.now.monotonic + limits::JOURNAL_GATHER_MAX;
    node.turn();
    assert_eq!(node.pending.len(), 2);
    node.disk.is_full = true;
    node.settle();
    node.disk.is_full = false;

    node.advance(limits::JOURNAL_RETRY_MIN);

    assert_eq!(node.data.journal().degraded_reason(), None);
}

#[test]
fn a_cluster_node_writes_unwatched_changes_at_the_end_of_the_period() {
    let mut node = JournaledShard::new();
    node.data.state.journal.enter_cluster();
    let period = limits::CLUSTER_BATCH_PERIOD;
    node.advance((node.now.monotonic + period).next_multiple_of(period).since(node.now.monotonic));
    // A quiet journal writes at once.
    node.put("s", publisher("a", 1, 1, "one"));
    node.settle();
    assert_eq!(node.data.journal().pending_bytes(), 0);

    node.put("s", publisher("b", 1, 1, "two"));
    node.advance(period - Duration::from_millis(1));
    assert!(node.data.journal().pending_bytes() > 0);

    node.advance(Duration::from_millis(1));
    assert_eq!(node.data.journal().pending_bytes(), 0);
}

#[test]
fn a_snapshot_keeps_the_lease_dates_that_are_not_void() {
    let mut node = JournaledShard::new();
    for (slot_start, date) in [(0, 7), (50, 3), (0, 9), (0, 8), (90, 4)] {
        node.data.state.journal.raise_lease_date(1_000 + date, slot_start, LeaseDate(date));
    }
    node.data.state.journal.drop_lease_date(50);
    let known = |date| crate::leases::KnownDate { date: LeaseDate(date), since_ms: 1_000 + date };
    let expected = BTreeMap::from([(0, known(9)), (90, known(4))]);
    let mut node = node.kill();
    assert_eq!(replay(&node.disk).1.lease_dates, expected);
    let files = node.disk.page_cache.keys().copied();
    let segments = Vec::from_iter(files.filter(|it| matches!(it, JournalFile::Segment(_))));

    for round in 0..1_000 {
        node.put("s", publisher("a", 1, round, &format!("{round:04}").repeat(2_000)));
        node.settle();
    }

    assert!(segments.iter().all(|it| !node.disk.page_cache.contains_key(it)), "no snapshot");
    assert_eq!(replay(&node.disk).1.lease_dates, expected);
    assert_eq!(node.kill().data.lease_date(90), known(4));
}
