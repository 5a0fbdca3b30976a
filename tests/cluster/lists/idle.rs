//! The idle timeout: a silent connection is closed and its registrations are removed.

use rollcall_tests::heartbeats::Heartbeats;
use rollcall_tests::{CLOSE_TIMEOUT, Options, Registration, Rollcall, cpu};

fn an_idle_connection_is_closed_and_its_publishers_are_removed(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("session.idle_close_ms", 4_000));
    let mut lively = node.client();
    let heartbeats = Heartbeats::start(&lively);
    lively.register_ok(&Registration::new("silence", "s").subscribe("zone"));
    lively.list();
    let mut silent = node.client();
    silent.register_ok(&Registration::new("silence", "p").publish(Some(&["value".into()])));
    lively.list_of(&["value"]);

    cpu::release();
    silent.until_closed(CLOSE_TIMEOUT);

    assert!(lively.list().zones.is_empty());
    heartbeats.stop();
}
on_one_and_two_cores!(an_idle_connection_is_closed_and_its_publishers_are_removed);
