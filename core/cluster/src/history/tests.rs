//! Tests of the history from the recorder to the merged result.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::limits;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, NodeId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::MemoryBudget;

struct TestHistory {
    memory: Arc<MemoryBudget>,
    pool: Arc<BlockPool>,
    recorder: Recorder,
    now: Now,
    is_copy: bool,
}

impl TestHistory {
    fn new() -> Self {
        let memory = MemoryBudget::new(16 << 20);
        let pool = BlockPool::new(&memory, 1);
        Self {
            recorder: Recorder::new(Arc::clone(&pool)),
            memory,
            pool,
            now: Now { monotonic: Instant(1), wall_ms: 1_000 },
            is_copy: false,
        }
    }

    /// Records a change one millisecond after the previous one. No values mean no publisher.
    fn change(&mut self, service: &str, old: &[&str], new: &[&str], cause: Cause) {
        self.now.wall_ms += 1;
        let event = ListEvent {
            service: &DataInfoId::new(service, "", "SOFA"),
            version: DatumVersion::new(self.now.wall_ms << 15),
            cause,
            is_copy: self.is_copy,
        };
        let [old, new] = [old, new].map(|it| (!it.is_empty()).then(|| publisher(it)));
        self.recorder.record(self.now, event, old.as_ref(), new.as_ref());
    }

    fn add(&mut self, service: &str, value: &str) {
        self.change(service, &[], &[value], Cause::Registered);
    }

    fn search(&mut self, filter: HistoryFilter) -> HistoryPage {
        let mut search = Search::new(filter);
        for block in self.recorder.take_blocks() {
            search.add_block(block.records());
        }
        search.finish()
    }

    fn all(&mut self) -> HistoryPage {
        self.search(everything())
    }
}

fn everything() -> HistoryFilter {
    HistoryFilter { limit: limits::HISTORY_ROWS_MAX, ..HistoryFilter::default() }
}

fn publisher(values: &[&str]) -> Publisher {
    Publisher {
        register_id: RegisterId::new("id"),
        holder: Holder { node: NodeId(7), ..Holder::UNKNOWN },
        precedence: Precedence { version: 1, timestamp: 1, stamp: 1 },
        address: SocketAddr::from(([192, 168, 0, 1], 4000)).into(),
        registered: Registered(0),
        boxes: values.iter().copied().collect(),
        zone: "z".into(),
        app: "shop".into(),
    }
}

fn lines(page: &HistoryPage) -> Vec<String> {
    let line = |it: &HistoryEntry| format!("{} {}: {}", it.change.as_str(), it.address, it.cause);
    page.entries.iter().map(line).collect()
}

#[test]
fn an_entry_has_the_time_service_address_application_node_version_and_cause() {
    let mut history = TestHistory::new();
    let value = format!("bolt://10.0.0.7:12200?{}", "weight=1&".repeat(40));

    history.change("s", &[&value], &[], Cause::GraceExpired);

    let expected = HistoryEntry {
        at_ms: 1_001,
        service: DataInfoId::new("s", "", "SOFA"),
        address: "10.0.0.7:12200".into(),
        app: "shop".into(),
        client: Some(SocketAddr::from(([192, 168, 0, 1], 4000))),
        node: Some(NodeId(7)),
        node_name: None,
        version: Some(1_001 << 15),
        change: Change::Removed,
        cause: Cause::GraceExpired,
        by: None,
        detail: None,
        is_copy: false,
    };
    assert_eq!(history.all().entries, [expected]);
}

#[test]
fn an_update_shows_the_state_and_an_address_that_it_replaced() {
    let mut history = TestHistory::new();
    let (well, ill) = ("a:1", "a:1?nacos.healthy=false");

    history.change("s", &[well], &["a:1?weight=2"], Cause::Registered);
    history.change("s", &[well], &[ill], Cause::HeartbeatTimeout);
    history.change("s", &[ill], &[well], Cause::ProbePassed);
    history.change("s", &[well], &["a:1?nacos.enabled=false"], Cause::Registered);
    history.change("s", &[well], &["b:1"], Cause::Registered);
    history.change("s", &["a:1", "b:1", "c:1"], &["b:1?x", "c:1", "d:1"], Cause::Registered);
    history.change("s", &["plain", "b:1"], &[], Cause::Deregistered);

    let expected = [
        "updated a:1: registered",
        "unhealthy a:1: heartbeat timeout",
        "healthy a:1: probe passed",
        "offline a:1: registered",
        "removed a:1: replaced",
        "added b:1: registered",
        "removed a:1: replaced",
        "added d:1: registered",
        "updated b:1: registered",
        "removed plain: deregistered",
        "removed b:1: deregistered",
    ];
    assert_eq!(lines(&history.all()), expected);
}

#[test]
fn a_service_with_an_overlong_name_is_found() {
    let mut history = TestHistory::new();
    let name = "x".repeat(70_000);

    history.add(&name, "a:1");

    let page = history.search(everything().with_service(&DataInfoId::new(&name, "", "SOFA")));
    assert_eq!(page.entries.len(), 1);
    assert_eq!(page.entries[0].service.group(), "SOFA");
}

#[test]
fn filters_select_by_service_address_application_and_time() {
    let address = |text: &str| HistoryFilter {
        address: Some(text.parse().expect("an address")),
        ..everything()
    };
    let with = |edit: fn(&mut HistoryFilter)| {
        let mut filter = everything();
        edit(&mut filter);
        filter
    };
    let cases = [
        (with(|it| it.service = Some("s".into())), 2),
        (everything().with_service(&DataInfoId::new("s", "", "")), 0),
        (with(|it| it.app = Some("shop".into())), 4),
        (with(|it| it.app = Some("sho".into())), 0),
        (with(|it| it.since_ms = 1_003), 2),
        (with(|it| it.until_ms = Some(1_001)), 1),
        (address("10.0.0.1"), 2),
        (address("10.0.0.1:80"), 1),
        (address("10.0."), 3),
        (address("::1"), 1),
        (address("[0::1]:80"), 1),
        (address("192.168.0.1"), 4),
        (address("192.168.0.1:80"), 0),
    ];
    for (filter, count) in cases {
        let mut history = TestHistory::new();
        history.add("s", "10.0.0.1:80");
        history.add("s", "10.0.0.10:80");
        history.add("t", "10.0.0.1:81");
        history.add("t", "[::1]:80");

        assert_eq!(history.search(filter.clone()).entries.len(), count, "{filter:?}");
    }
    assert!("a:b".parse::<AddressFilter>().is_err());
}

#[test]
fn a_search_returns_the_newest_entries_and_says_that_there_are_more() {
    let mut history = TestHistory::new();
    (0..1_000).for_each(|port| history.add("s", &format!("a:{port}")));

    let page = history.search(HistoryFilter { limit: 2, ..everything() });

    assert_eq!(lines(&page), ["added a:998: registered", "added a:999: registered"]);
    assert!(page.is_truncated);
}

#[test]
fn a_noisy_service_fills_only_the_busy_series_until_its_quota_is_renewed() {
    let mut history = TestHistory::new();
    let regular = |history: &mut TestHistory| {
        let blocks = history.recorder.take_blocks();
        let blocks = blocks.filter(|it| it.series() == Series::Regular);
        blocks.map(|it| entries_in(it.records()).count()).sum::<usize>()
    };

    (0..5_000).for_each(|_| history.add("noisy", "a:1"));
    history.add("quiet", "b:1");
    assert!(regular(&mut history) <= 258);
    history.add("quiet", "b:2");
    history.add("noisy", "a:1");
    assert_eq!(regular(&mut history), 1);

    history.now.monotonic = history.now.monotonic + limits::HISTORY_QUOTA_PERIOD;
    history.add("noisy", "a:1");
    history.add("noisy", "a:1");
    assert!(regular(&mut history) > 0);
}

#[test]
fn blocks_that_wait_for_the_disk_are_bounded_and_charged_and_the_loss_is_counted() {
    let mut history = TestHistory::new();

    (0..50_000).for_each(|_| history.add("s", "a:1"));

    let blocks: Vec<_> = history.recorder.take_blocks().collect();
    let recorded: usize = blocks.iter().map(|it| entries_in(it.records()).count()).sum();
    assert_eq!(blocks.len(), history.pool.blocks_max());
    assert_eq!(recorded as u64 + history.pool.dropped(), 50_000);
    assert_eq!(history.memory.charged_bytes(), 1 << 20);
    drop(blocks);
    assert_eq!(history.memory.charged_bytes(), 0);
    history.add("s", "a:1");
    let flush_at = Instant(0) + limits::HISTORY_FLUSH_DELAY;
    assert_eq!(history.recorder.flush_at(), Some(flush_at));
}

#[test]
fn damage_loses_only_its_frame_and_no_bytes_make_a_reader_panic() {
    let mut history = TestHistory::new();
    let mut file = Vec::new();
    for port in 0..3 {
        history.change("s", &["a:1?x"], &[&format!("b:{port}")], Cause::Registered);
        for block in history.recorder.take_blocks() {
            file.extend(frame_header(block.records()));
            file.extend(block.records());
        }
    }

    for at in 0..file.len() {
        let mut damaged = file.clone();
        damaged[at] ^= 0xff;
        assert_eq!(frame_payloads(&damaged).count(), 2, "{at}");
        entries_in(&damaged[13..]).for_each(drop);
        let torn = [&file[..at], &file[..]].concat();
        assert!(frame_payloads(&torn).count() >= 3, "{at}");
    }
}

#[test]
fn the_entries_of_replicas_count_once_and_only_without_the_owners() {
    let pages = [false, true, true].map(|is_copy| {
        let mut history = TestHistory::new();
        history.is_copy = is_copy;
        history.add("s", "a:1");
        history.change("s", &["a:1"], &[], Cause::ConnectionClosed);
        history.add("s", "a:1");
        history.change("s", &["a:1"], &["a:1?x"], Cause::Registered);
        let mut page = history.all();
        for entry in page.entries.iter_mut().filter(|_| is_copy) {
            entry.version = entry.version.map(|it| it + 8);
        }
        page
    });

    let all = HistoryPage::merge(pages.to_vec(), 100);
    let survivors = HistoryPage::merge(pages[1..].to_vec(), 100);

    assert_eq!(all, pages[0]);
    assert_eq!(survivors, pages[1]);
}

#[test]
fn a_removal_is_attributed_to_the_nearest_command_of_its_kind() {
    let mut history = TestHistory::new();
    history.now.wall_ms = 100_000;
    history.change("s", &["a:1"], &[], Cause::Operator);
    history.change("s", &["b:1"], &[], Cause::Deregistered);
    history.now.wall_ms = 200_000;
    history.change("s", &["c:1"], &[], Cause::Operator);
    let command = |cause, started_ms, by: &str| OperatorCommand {
        cause,
        started_ms,
        finished_ms: started_ms + 10,
        by: by.into(),
        path: "/off".into(),
    };
    let mut page = history.all();

    page.attribute(&[
        command(Cause::Operator, 99_000, "early"),
        command(Cause::Operator, 100_000, "ada"),
        command(Cause::Operator, 99_995, "bob"),
        command(Cause::Revoked, 100_000, "keys"),
    ]);

    let by: Vec<_> = page.entries.iter().map(|it| it.by.as_deref()).collect();
    assert_eq!(by, [Some("ada or bob"), None, None]);
}

#[test]
fn a_hint_explains_one_change_and_expires() {
    let (service, id) = (DataInfoId::new("s", "", ""), RegisterId::new("id"));
    let at = |seconds| Instant(1) + Duration::from_secs(seconds);
    for (kind, kept_s, expired_s) in [(HintKind::Held, 70, 230), (HintKind::Removal, 15, 16)] {
        let hint = CauseHint::new(kind, &service, &id, Cause::Operator);
        let mut hints = CauseHints::default();

        hints.insert(at(0), hint);
        assert_eq!(hints.take(at(1), HintKind::Update, &service, &id), None);
        assert_eq!(hints.take(at(kept_s), kind, &service, &id), Some(Cause::Operator));
        assert!(hints.is_empty());

        hints.insert(at(70), hint);
        assert_eq!(hints.take(at(70 + expired_s), kind, &service, &id), None);
    }
}

#[test]
fn a_search_by_address_decodes_only_the_records_with_a_spelling_of_it() {
    for (wanted, value) in [
        ("10.0.0.7", "bolt://10.0.0.7:80?a=b"),
        ("10.0.0.7:80", "[::ffff:a00:7]:80"),
        ("10.0.", "[::ffff:10.0.0.7]:80"),
        ("fe80::1", "a://[FE80::01]:80/b"),
        ("db.example", "http://DB.Example:80/"),
    ] {
        let mut history = TestHistory::new();
        history.add("s", value);
        history.change("s", &[value], &["10.9.9.9:80"], Cause::Registered);
        history.add("s", "10.9.9.9:80?via=10.0.0.7");
        history.add("s", "[fe80::2]:80");
        let address = wanted.parse().expect("an address");

        let mut decoded = Vec::new();
        for block in history.recorder.take_blocks() {
            let records = super::record::records_in(block.records());
            decoded.extend(records.map(|it| it.may_have_address(&address)));
        }

        assert_eq!(decoded, [true, true, false, false], "{wanted}");
    }
}
