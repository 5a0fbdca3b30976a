//! The hold on lists after a power loss, in real time.

use std::time::{Duration, Instant};

use rollcall_tests::journal::{by_clock, write_journal};
use rollcall_tests::{Options, Rollcall, cpu, timing};

on_one_and_two_cores! {
    fn a_list_is_held_for_ten_seconds_at_most(cores: usize) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let ceiling = by_clock(60_000);
        write_journal(folder.path(), [7; 16], by_clock(0), ceiling);
        let began = Instant::now();
        let node = Rollcall::on(Options::cores(cores), folder.path());
        let mut observer = node.client();
        cpu::release();
        observer.subscribe_all(&["old".to_owned()]);

        let list = observer.list();

        let took = began.elapsed();
        assert!(took >= Duration::from_secs(10), "{took:?}");
        timing::report("a held list is released", took, Duration::from_secs(15));
        assert_eq!(list.strings(), ["before"], "it is better than nothing");
        assert!(list.version > ceiling.wire(), "above whatever was shown last");
    }
}
