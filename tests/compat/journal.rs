//! The hold on lists after a power loss, in real time.

use std::time::{Duration, Instant};

use rollcall_tests::journal::{clock_version, write_journal};
use rollcall_tests::{Options, Rollcall, cpu, timing};

fn a_list_is_held_for_ten_seconds_at_most(cores: usize) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let version_limit = clock_version(60_000);
    write_journal(folder.path(), [7; 16], clock_version(0), version_limit);
    let began = Instant::now();
    let node = Rollcall::on(Options::cores(cores), folder.path());
    let mut observer = node.client();
    cpu::release();
    observer.subscribe_all(&["old".to_owned()]);

    let list = observer.list();

    let took = began.elapsed();
    assert!(took >= Duration::from_secs(10), "{took:?}");
    timing::report("a held list is released", took, Duration::from_secs(15));
    assert_eq!(list.strings(), ["before"], "the restored list is pushed");
    assert!(list.version > version_limit.wire(), "the version must exceed the limit");
}
on_one_and_two_cores!(a_list_is_held_for_ten_seconds_at_most);
