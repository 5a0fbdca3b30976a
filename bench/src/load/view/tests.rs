//! One provider and one consumer, with a tolerance of 10 s. Times are in seconds.

use super::*;
use FaultKind::{Dead, Foreign, Missing, Outdated, VersionBack};

struct Fixture {
    start: Instant,
    ledger: Ledger,
    view: View,
    out: Observations,
}

impl Fixture {
    /// Revision 1 is registered and listed.
    fn new() -> Self {
        let start = Instant::now();
        let view = View::new(0, 1, Duration::from_secs(10), start);
        let mut fixture =
            Self { start, ledger: Ledger::new(1), view, out: Observations::default() };
        fixture.change(0, Step::Register).push(0, &[1]);
        fixture
    }

    fn at(&self, time: u64) -> Instant {
        self.start + Duration::from_secs(time)
    }

    fn change(&mut self, time: u64, step: Step) -> &mut Self {
        let now = self.at(time);
        self.ledger.push(0, step, Some(now));
        self.ledger.providers[0].acknowledge(self.ledger.changes as u32, now);
        self
    }

    fn push(&mut self, time: u64, revisions: &[u32]) -> &mut Self {
        self.receive(time, revisions, |_, _| {})
    }

    fn receive(
        &mut self,
        time: u64,
        revisions: &[u32],
        edit: impl Fn(&mut List, &mut Arrival),
    ) -> &mut Self {
        let marks =
            revisions.iter().map(|&revision| Mark { topic: 0, index: 0, revision, checksum: 0 });
        let mut list = List {
            marks: marks.collect(),
            has_unmarked: false,
            is_discarded_if_older: false,
            version: Some(time.cast_signed()),
        };
        let mut arrival = Arrival { node: 0, requested_at: None, at: self.at(time) };
        edit(&mut list, &mut arrival);
        self.view.on_list(&self.ledger, &list, arrival, &mut self.out);
        self
    }

    /// Ends the run at 60 s, and returns each fault with its start and end.
    fn faults(&mut self) -> Vec<(FaultKind, u64, u64)> {
        self.view.on_tick(&self.ledger, self.at(60), Duration::ZERO, &mut self.out);
        self.view.finish(self.at(60), true, &mut self.out);
        let time = |at: Instant| (at - self.start).as_secs();
        self.out.ended.iter().map(|it| (it.fault.0, time(it.from), time(it.until))).collect()
    }
}

#[test]
fn a_list_may_lag_and_merge_changes_and_delivers_each_from_its_due_time() {
    let mut it = Fixture::new();
    it.change(1, Step::Deregister).change(2, Step::Register).push(3, &[1]).push(5, &[3]);

    assert_eq!(it.faults(), []);
    assert_eq!(it.out.delays, [0, 4, 3].map(Duration::from_secs));
}

#[test]
fn what_a_push_undoes_is_wrong_at_once() {
    assert_eq!(Fixture::new().push(1, &[]).push(2, &[]).push(3, &[1]).faults(), [(Missing, 1, 3)]);
    assert_eq!(
        Fixture::new().change(1, Step::Deregister).push(1, &[]).push(2, &[1]).push(3, &[]).faults(),
        [(Dead, 2, 3)]
    );
    assert_eq!(
        Fixture::new().change(1, Step::Register).push(1, &[2]).push(2, &[1]).push(3, &[2]).faults(),
        [(Outdated, 2, 3)]
    );
}

#[test]
fn a_change_that_never_arrives_is_wrong_from_its_acknowledgement() {
    assert_eq!(Fixture::new().change(5, Step::Deregister).faults(), [(Dead, 5, 60)]);
    assert_eq!(
        Fixture::new().change(5, Step::Deregister).change(6, Step::Register).push(7, &[]).faults(),
        [(Missing, 6, 60)]
    );
    assert_eq!(
        Fixture::new()
            .change(5, Step::Deregister)
            .change(6, Step::Register)
            .push(7, &[3, 1])
            .faults(),
        [(Dead, 7, 60)]
    );
}

#[test]
fn another_node_may_lack_only_recent_changes() {
    let faults =
        |time| Fixture::new().receive(time, &[], |_, it| it.node = 1).push(time + 1, &[1]).faults();

    assert_eq!(faults(1), []);
    assert_eq!(faults(4), [(Missing, 4, 5)]);
}

#[test]
fn a_version_may_go_back_only_in_a_response_that_a_push_has_overtaken() {
    let mut it = Fixture::new();
    let requested_at = Some(it.at(4));
    it.push(5, &[1])
        .receive(6, &[], |list, it| (list.version, it.requested_at) = (Some(4), requested_at));
    it.receive(7, &[1], |list, _| list.version = Some(4)).push(9, &[1]);

    assert_eq!(it.faults(), [(VersionBack, 7, 9)]);
}

#[test]
fn an_instance_that_was_not_registered_in_the_service_is_foreign() {
    let edits: [fn(&mut Mark); 4] =
        [|it| it.topic = 1, |it| it.index = 1, |it| it.revision = 9, |_| {}];
    for edit in edits {
        assert_eq!(
            Fixture::new()
                .receive(1, &[1, 1], |list, _| edit(&mut list.marks[1]))
                .push(2, &[1])
                .faults(),
            [(Foreign, 1, 2)]
        );
    }
}

#[test]
fn a_provider_may_be_missing_while_its_client_reconnects_on_purpose() {
    assert_eq!(
        Fixture::new()
            .change(20, Step::Disconnect)
            .change(20, Step::Register)
            .push(21, &[])
            .push(22, &[3])
            .faults(),
        []
    );
}

#[test]
fn a_list_that_the_client_discards_is_reported_but_not_held() {
    let older = |list: &mut List, _: &mut Arrival| {
        (list.version, list.is_discarded_if_older) = (Some(4), true)
    };

    assert_eq!(Fixture::new().push(5, &[1]).receive(6, &[], older).faults(), [(VersionBack, 6, 6)]);
}

#[test]
fn each_node_keeps_its_version_while_a_consumer_uses_others() {
    let mut it = Fixture::new();
    it.push(5, &[1]).receive(6, &[1], |list, it| (list.version, it.node) = (Some(1), 1));
    it.receive(7, &[1], |list, _| list.version = Some(4)).push(8, &[1]);

    assert_eq!(it.faults(), [(VersionBack, 7, 8)]);
}

#[test]
fn a_reconnect_does_not_end_a_finding() {
    let mut it = Fixture::new();
    it.push(1, &[])
        .change(5, Step::Disconnect)
        .change(5, Step::Register)
        .push(6, &[])
        .push(9, &[3]);

    assert_eq!(it.faults(), [(Missing, 1, 9)]);
}
