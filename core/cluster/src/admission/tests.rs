//! Tests of admission control, with models of a slow core and of a slow owner.

mod lagging_peer;

use super::*;
use rollcall_protocol::model::names::{ConnectId, CoreId};
use rollcall_protocol::support::address_key::AddressKey;

use AdmissionDecision::{Refuse, Start};

const MS: Duration = Duration::from_millis(1);
const IN_TIME: Duration = Duration::from_secs(3);

fn at(ms: u32) -> Instant {
    Instant::default() + MS * (10_000 + ms)
}

fn traits(client: u32, class: WorkClass) -> RequestTraits {
    let id = ConnectId { core: CoreId(0), slot: client, generation: 1 };
    RequestTraits {
        source: RequestSource::Connection(id),
        class,
        is_deregistration: false,
        is_refusable: true,
        bytes: 0,
    }
}

fn registration(client: u32) -> RequestTraits {
    traits(client, WorkClass::Registration)
}

fn control<T>() -> AdmissionControl<T> {
    AdmissionControl::new(Seed(1), 32 << 20)
}

fn release<T>(
    control: &mut AdmissionControl<T>,
    now: Instant,
    conditions: TurnConditions,
) -> Vec<AdmissionDecision<T>> {
    let mut decisions = Vec::new();
    control.begin_turn(now, &conditions);
    control.release(&mut decisions);
    decisions
}

fn unconfirmed(started: u64) -> TurnConditions {
    TurnConditions {
        registrations: WorkProgress { started, finished: 0 },
        ..TurnConditions::default()
    }
}

/// A core on which a read takes a millisecond.
struct SlowCore {
    refusal_cost: Duration,
    /// The cost of a receive and a send, for each connection that has a request in a turn.
    connection_cost: Duration,
    control: AdmissionControl<(u32, Instant)>,
    now: Instant,
    has_slept: bool,
}

#[derive(Debug, Default)]
struct Outcomes {
    in_time: u32,
    refused: u32,
    refused_of_light_client: u32,
    longest: Duration,
}

impl SlowCore {
    const LIGHT_CLIENT: u32 = 0;

    fn new() -> Self {
        Self {
            refusal_cost: MS / 10,
            connection_cost: Duration::ZERO,
            control: control(),
            now: at(0),
            has_slept: true,
        }
    }

    /// Offers `rate` reads a second from `clients` connections. One a second is from the light client.
    fn offer(&mut self, rate: u32, clients: u32, seconds: u32) -> Outcomes {
        let began_at = self.now;
        let sent_at = |number| began_at + Duration::from_secs(1) * number / rate;
        let (mut outcomes, mut number) = (Outcomes::default(), 0);
        while number < rate * seconds {
            let conditions =
                TurnConditions { has_slept: self.has_slept, ..TurnConditions::default() };
            self.control.begin_turn(self.now, &conditions);
            let mut decisions = Vec::new();
            let first = number;
            while sent_at(number) <= self.now {
                let client =
                    if number % rate == 0 { Self::LIGHT_CLIENT } else { 1 + number % clients };
                let request = (client, sent_at(number));
                if self.control.try_start(WorkClass::Read) {
                    decisions.push(Start(request));
                } else {
                    let held =
                        self.control.hold(self.now, traits(client, WorkClass::Read), request);
                    decisions.extend(held.err().map(Refuse));
                }
                number += 1;
            }
            self.control.release(&mut decisions);
            self.now = self.now + self.connection_cost * clients.min(number - first);
            self.carry_out(&decisions, &mut outcomes);
        }
        outcomes
    }

    fn carry_out(
        &mut self,
        decisions: &[AdmissionDecision<(u32, Instant)>],
        outcomes: &mut Outcomes,
    ) {
        let costs =
            decisions.iter().map(|it| if matches!(it, Start(_)) { MS } else { self.refusal_cost });
        self.now = self.now + costs.sum::<Duration>().max(MS);
        self.has_slept = decisions.is_empty();
        for decision in decisions {
            let (&Start((client, sent_at)) | &Refuse((client, sent_at))) = decision;
            let time = self.now.since(sent_at);
            let is_refused = matches!(decision, Refuse(_));
            outcomes.longest = outcomes.longest.max(time);
            outcomes.in_time += u32::from(!is_refused && time <= IN_TIME);
            outcomes.refused += u32::from(is_refused);
            outcomes.refused_of_light_client +=
                u32::from(is_refused && client == Self::LIGHT_CLIENT);
        }
    }
}

#[test]
fn nothing_is_refused_below_capacity() {
    let outcomes = SlowCore::new().offer(900, 200, 20);

    assert_eq!((outcomes.in_time, outcomes.refused), (18_000, 0));
}

#[test]
fn overload_keeps_most_of_the_capacity_and_every_response_is_in_time() {
    for clients in [1, 200, 100_000] {
        let outcomes = SlowCore::new().offer(2_500, clients, 20);

        assert!(outcomes.in_time > 16_000, "{clients}: {outcomes:?}");
        assert!(outcomes.longest < IN_TIME, "{clients}: {outcomes:?}");
    }
}

/// With two requests of each connection in a turn, its capacity is 400 a second.
fn core_with_costly_sockets() -> SlowCore {
    SlowCore { refusal_cost: MS / 2, connection_cost: 3 * MS, ..SlowCore::new() }
}

#[test]
fn cheap_reads_on_many_connections_keep_half_of_the_capacity() {
    let mut core = core_with_costly_sockets();
    core.offer(1_000, 90, 10);

    let outcomes = core.offer(1_000, 90, 20);

    assert!(outcomes.in_time > 200 * 20, "{outcomes:?}");
    assert!(outcomes.longest < IN_TIME, "{outcomes:?}");
}

#[test]
fn a_core_lengthens_its_turns_before_it_refuses() {
    let outcomes = core_with_costly_sockets().offer(320, 90, 60);

    assert_eq!(outcomes.refused, 0, "{outcomes:?}");
}

#[test]
fn flooding_clients_cost_a_light_client_nothing() {
    for clients in [1, 600] {
        let outcomes = SlowCore::new().offer(5_000, clients, 20);

        assert!(outcomes.refused > 0);
        assert_eq!(outcomes.refused_of_light_client, 0, "{clients}");
    }
}

#[test]
fn a_client_with_two_requests_does_not_wait_for_all_that_flood() {
    let mut control = control();
    for client in (1..=100).cycle().take(10_000) {
        assert_eq!(control.hold(at(0), registration(client), client), Ok(()));
    }
    for ms in 1..=5 {
        release(&mut control, at(ms), unconfirmed(0));
    }
    for _ in 0..2 {
        assert_eq!(control.hold(at(6), registration(0), 0), Ok(()));
    }

    let decisions = release(&mut control, at(6), unconfirmed(0));

    assert_eq!(decisions.iter().filter(|&it| *it == Start(0)).count(), 2);
}

#[test]
fn a_core_recovers_within_three_seconds() {
    let mut core = SlowCore::new();
    core.offer(2_500, 200, 20);
    core.offer(500, 200, 3);

    let outcomes = core.offer(500, 200, 5);

    assert_eq!(outcomes.refused, 0);
    assert!(outcomes.longest < 100 * MS, "{outcomes:?}");
}

#[test]
fn registrations_in_progress_follow_the_speed_of_their_owner() {
    for per_turn in [5, 500] {
        let (mut control, mut conditions) = (control::<()>(), TurnConditions::default());
        for turn in 0..1_000 {
            let progress = &mut conditions.registrations;
            progress.finished = progress.started.min(progress.finished + per_turn);
            control.begin_turn(at(10 * turn), &conditions);
            while control.try_start(WorkClass::Registration) {
                conditions.registrations.started += 1;
            }
        }

        let WorkProgress { started, finished } = conditions.registrations;
        assert!(finished > 990 * per_turn, "the owner was idle");
        assert!(started - finished < 100 * per_turn, "over a second of work waits");
    }
}

#[test]
fn a_busy_owner_holds_up_only_registrations_and_a_silent_one_nothing() {
    let mut control = control::<()>();

    control.begin_turn(at(0), &unconfirmed(1_000));
    assert_eq!(WorkClass::ALL.map(|it| control.try_start(it)), [true, false, true, true]);

    control.begin_turn(at(1), &TurnConditions { has_silent_peer: true, ..unconfirmed(1_000) });
    assert!(control.try_start(WorkClass::Registration));
}

#[test]
fn a_deregistration_goes_first_but_stays_behind_its_own_registration() {
    let mut control = control();
    let deregistration = RequestTraits { is_deregistration: true, ..registration(2) };
    for (traits, name) in
        [(registration(1), "other"), (registration(2), "put"), (deregistration, "remove")]
    {
        assert_eq!(control.hold(at(0), traits, name), Ok(()));
    }

    assert!(!control.try_start(WorkClass::Registration));
    assert_eq!(release(&mut control, at(1), unconfirmed(0)), ["put", "remove", "other"].map(Start));
}

#[test]
fn a_request_whose_client_would_not_retry_outlasts_its_deadline() {
    let mut control = control();
    assert_eq!(control.hold(at(0), registration(1), "java"), Ok(()));
    assert_eq!(
        control.hold(at(0), RequestTraits { is_refusable: false, ..registration(2) }, "go"),
        Ok(())
    );

    assert_eq!(release(&mut control, at(1_700), unconfirmed(1_000)), []);
    assert_eq!(control.next_timeout(), Some(at(1_800)));
    assert_eq!(release(&mut control, at(2_100), unconfirmed(1_000)), [Refuse("java")]);
    assert_eq!(control.counts().late_registrations, 2);
    assert_eq!(release(&mut control, at(9_000), unconfirmed(1_000)), [Start("go")]);
    assert_eq!(control.next_timeout(), None);
}

#[test]
fn late_registrations_count_unless_their_client_floods() {
    let is_counted = |control: &mut AdmissionControl<()>, client, ms| {
        let before = control.counts().late_registrations;
        assert_eq!(control.hold(at(ms), registration(client), ()), Ok(()));
        assert_eq!(release(control, at(ms + 2_000), unconfirmed(0)), [Refuse(())]);
        control.counts().late_registrations > before
    };
    let mut control = control();
    for ms in [0, 2_000] {
        assert!(is_counted(&mut control, 1, ms), "it may be returning");
        for _ in 0..limits::ADMISSION_FLOOD_REGISTRATIONS / 2 {
            let now = at(ms + 2_000);
            assert_eq!(control.hold(now, registration(1), ()), Ok(()));
            assert_eq!(release(&mut control, now, unconfirmed(0)), [Start(())]);
        }
    }

    assert!(!is_counted(&mut control, 1, 40_000));
    assert!(!is_counted(&mut control, 1, 80_000));
    assert!(is_counted(&mut control, 2, 90_000), "another client");
    assert!(is_counted(&mut control, 1, 200_000), "its flood has ended");
}

#[test]
fn a_close_leaves_only_the_deregistrations() {
    let mut control = control();
    for is_deregistration in [false, true, false] {
        assert_eq!(
            control.hold(
                at(0),
                RequestTraits { is_deregistration, ..registration(1) },
                is_deregistration
            ),
            Ok(())
        );
    }

    assert_eq!(control.on_closed(registration(1).source), [true]);
    assert_eq!((control.waiting_count(), control.waiting_bytes()), (0, 0));
    assert_eq!(release(&mut control, at(1), unconfirmed(0)), []);
}

#[test]
fn one_client_cannot_take_all_memory() {
    let mut control =
        AdmissionControl::new(Seed(1), 100 * limits::ADMISSION_REQUEST_OVERHEAD_BYTES);

    let of_one = (0..200).filter(|_| control.hold(at(0), registration(0), ()).is_ok()).count();
    let of_others =
        (1..200).filter(|&client| control.hold(at(0), registration(client), ()).is_ok()).count();

    assert_eq!((of_one, of_others), (75, 25));
    assert_eq!(control.counts().refused, [0, 299, 0, 0]);
}

fn handshake(host: u32) -> RequestTraits {
    RequestTraits {
        source: RequestSource::Address(AddressKey::exact(host.to_be_bytes().into())),
        ..traits(0, WorkClass::Handshake)
    }
}

#[test]
fn the_newest_handshake_goes_first_once_the_oldest_is_stale() {
    for hosts in [[1, 1, 1], [1, 2, 3]] {
        let mut control = control();
        for (host, ms) in hosts.into_iter().zip([0, 1_000, 2_000]) {
            assert_eq!(control.hold(at(ms), handshake(host), ms), Ok(()));
        }

        assert_eq!(
            release(&mut control, at(2_100), unconfirmed(0)),
            [Start(2_000), Start(1_000), Start(0)]
        );
    }
}

#[test]
fn a_storm_of_handshakes_starts_only_fresh_ones_from_any_number_of_addresses() {
    for hosts in [1, 7, 200, 5_000] {
        let mut control = control();
        for turn in 0..100 {
            let now = at(200 * turn);
            for number in 30 * turn..30 * (turn + 1) {
                assert_eq!(control.hold(now, handshake(number % hosts), turn), Ok(()));
            }
            control.limit_handshakes(2);

            let decisions = release(&mut control, now, unconfirmed(0));

            assert!(
                matches!(decisions[..], [Start(first), Start(second)] if first.min(second) + 1 >= turn),
                "{hosts} hosts, turn {turn}: {decisions:?}"
            );
        }
    }
}

#[test]
fn a_handshake_waits_until_its_client_leaves_or_a_long_deadline_passes() {
    let mut control = control();
    control.limit_handshakes(0);
    for number in 0..3 {
        assert_eq!(control.hold(at(0), handshake(1), number), Ok(()));
    }

    for (ms, number, refused) in [(100, 1, 0), (3_000, 2, 1), (29_000, 2, 1)] {
        assert_eq!(release(&mut control, at(ms), unconfirmed(0)), []);
        control.withdraw_handshake(handshake(1).source, at(0), &number);
        assert_eq!(control.counts().refused[WorkClass::Handshake.index()], refused);
    }

    assert_eq!(release(&mut control, at(30_100), unconfirmed(0)), [Refuse(0)]);
}

#[test]
fn a_newcomer_is_unserved_between_a_refusal_and_its_retry() {
    let mut control = control();
    control.on_opened(registration(0).source);
    assert_eq!(control.hold(at(0), registration(0), 0), Ok(()));

    assert_eq!(release(&mut control, at(5_000), unconfirmed(0)), [Refuse(0)]);
    assert_eq!(control.unserved_newcomers(), 1);

    release(&mut control, at(20_000), unconfirmed(0));
    assert_eq!(control.unserved_newcomers(), 0);
}

#[test]
fn newcomers_count_as_unserved_although_later_ones_have_sent_nothing_yet() {
    let mut control = control();
    control.on_opened(registration(0).source);
    release(&mut control, at(60_000), unconfirmed(0));
    (1..500).for_each(|client| control.on_opened(registration(client).source));

    for client in [0, 1, 2, 2] {
        assert_eq!(control.hold(at(60_000), registration(client), client), Ok(()));
    }
    assert_eq!(control.unserved_newcomers(), 2);

    release(&mut control, at(60_010), unconfirmed(0));
    assert_eq!(control.unserved_newcomers(), 0);
}

#[test]
fn a_write_that_was_read_too_late_is_refused_if_its_client_retries() {
    let mut control = control::<()>();
    let unrefusable = RequestTraits { is_refusable: false, ..registration(1) };
    let mut is_refused = |traits, ms| control.refuse_if_late(traits, Duration::from_millis(ms));

    assert!(!is_refused(registration(1), 1_000));
    assert!(!is_refused(unrefusable, 9_000));
    assert!(!is_refused(traits(1, WorkClass::Read), 9_000));
    assert!(is_refused(registration(1), 2_000));
    assert!(is_refused(registration(1), 1_000), "sooner while it sheds load");
    assert_eq!(control.counts().late_registrations, 2);
}

#[test]
fn a_client_that_is_paused_is_not_refused_too() {
    let (mut control, traits) = (control(), registration(1));
    let mut held = 0;
    while !control.try_pause(traits.source, traits.class) {
        assert_eq!(control.hold(at(0), traits, held), Ok(()));
        held += 1;
    }

    assert_eq!(held, limits::ADMISSION_WAITING_PER_CONNECTION_MAX);
    assert_eq!(
        release(&mut control, at(9_000), unconfirmed(0)),
        Vec::from_iter((0..held).map(Start))
    );
}

#[test]
fn the_end_of_a_paused_burst_is_not_refused_but_a_much_later_request_is() {
    let (mut control, traits) = (control(), registration(1));
    control.begin_turn(at(0), &unconfirmed(0));
    while !control.try_pause(traits.source, traits.class) {
        assert_eq!(control.hold(at(0), traits, 0), Ok(()));
    }
    release(&mut control, at(100), unconfirmed(0));
    assert!(!control.has_waiting());

    for (held_at_ms, decision) in [(200, Start(1)), (60_000, Refuse(1))] {
        assert_eq!(control.hold(at(held_at_ms), traits, 1), Ok(()));
        assert_eq!(release(&mut control, at(held_at_ms + 5_000), unconfirmed(0)), [decision]);
    }
}

#[test]
fn batches_of_stored_writes_do_not_grow_without_end() {
    const WRITE_MS: u32 = 20;
    let (mut control, mut conditions) = (control::<()>(), TurnConditions::default());
    let (mut ends_at_ms, mut batch) = (0, 0);
    for ms in (0..120_000).step_by(10) {
        let is_committed = ends_at_ms <= ms;
        if is_committed {
            conditions.stored_writes.finished += batch;
        }
        control.begin_turn(at(ms), &conditions);
        while control.try_start(WorkClass::StoredWrite) {
            conditions.stored_writes.started += 1;
        }
        if is_committed {
            batch = conditions.stored_writes.started - conditions.stored_writes.finished;
            ends_at_ms = ms + WRITE_MS * batch as u32;
            assert!(ends_at_ms - ms < 1_800, "a batch of {batch} at {ms} ms");
        }
    }
}

#[test]
fn work_that_bypasses_admission_cannot_keep_the_window_shut() {
    let (mut control, mut conditions) = (control::<()>(), unconfirmed(10_000));
    conditions.registrations.finished = 100;

    control.begin_turn(at(0), &conditions);

    assert_eq!((0..100).filter(|_| control.try_start(WorkClass::Registration)).count(), 25);
}

#[test]
fn the_first_refusals_come_before_a_request_has_waited_two_seconds() {
    let mut control = control();
    assert_eq!(control.hold(at(0), registration(1), ()), Ok(()));

    assert_eq!(release(&mut control, at(1_800), unconfirmed(1_000)), [Refuse(())]);
}

#[test]
fn only_a_core_that_sheds_load_counts_its_sends_toward_the_turn() {
    let mut control = AdmissionControl::new(Seed(1), 0);
    control.begin_turn(at(0), &unconfirmed(0));
    assert!(!control.awaits_sends(at(100)));

    assert_eq!(control.hold(at(0), registration(1), ()), Err(()));

    assert_eq!([700, 750].map(|ms| control.awaits_sends(at(ms))), [true, false]);
    control.begin_turn(at(1_000), &unconfirmed(0));
    assert!(!control.awaits_sends(at(1_100)));
}

#[test]
fn a_silent_peer_that_may_be_slow_gets_no_more_registrations() {
    let mut control = control::<()>();
    let conditions =
        TurnConditions { has_silent_peer: true, has_slow_node: true, ..unconfirmed(1_000) };

    control.begin_turn(at(0), &conditions);

    assert!(!control.try_start(WorkClass::Registration));
}

#[test]
fn a_slow_node_gets_no_more_registrations_before_it_has_confirmed_some() {
    for (has_slow_node, opens_at_ms) in [(false, 2_000), (true, 8_000)] {
        let mut control = control::<()>();
        let conditions = TurnConditions { has_slow_node, ..unconfirmed(1_000) };

        let opened_at_ms = (0..10_000).step_by(100).find(|&ms| {
            control.begin_turn(at(ms), &conditions);
            control.try_start(WorkClass::Registration)
        });

        assert_eq!(opened_at_ms, Some(opens_at_ms));
    }
}

#[test]
fn a_shedding_core_starts_few_registrations_while_its_turns_outlast_their_confirmation() {
    let started_after = |turn_ms: u32| {
        let (mut control, mut decisions) = (control(), Vec::new());
        for turn in 0..5 {
            let now = at(turn * turn_ms);
            control.begin_turn(now, &unconfirmed(1));
            decisions.clear();
            for client in 0..1_600 {
                if !control.try_start(WorkClass::Registration) {
                    assert_eq!(control.hold(now, registration(client), ()), Ok(()));
                }
            }
            control.release(&mut decisions);
        }
        decisions.iter().filter(|it| matches!(it, Start(()))).count() as u64
    };

    assert!(started_after(800) >= 100);
    assert_eq!(started_after(1_500), limits::ADMISSION_STARTS_MIN);
}
