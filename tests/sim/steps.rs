//! Exhaustive crash testing. A short, fixed scenario exercises everything that a journal does, and
//! the node crashes at each of its disk operations in turn.

use std::time::Duration;

use rollcall_core::data;
use rollcall_core::data::journal::Durability;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::Scope;
use rollcall_core::session::{self, EndedBy};
use rollcall_core::support::tables::Seed;

use crate::crashes::{INTERVAL, Loss, SYNC_EVERY, Versions, is_all_there};
use crate::disk::Fate;
use crate::invariants;
use crate::life::{TICK, Zone, step};
use crate::world::{Size, World};

const SEED: u64 = 1;
/// How long the disks fail. The journal retries a little later.
const FAILING: Duration = Duration::from_millis(300);
/// How late a sync may be: it waits for the operation in flight and takes time itself.
const SYNC_LATE: Duration = Duration::from_millis(200);
/// The longest time that clients take to reconnect.
const AWAY_MAX: Duration = Duration::from_millis(1_500);
/// Startup has finished its disk operations after this time, so no crash during startup is later.
const START: Duration = Duration::from_millis(200);

/// The parameters of the scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) durability: Durability,
    pub(crate) cores: u16,
    /// Whether all disks fail for a while in the middle of the scenario.
    pub(crate) disks_fail: bool,
}

/// Counts the operations of all disks and triggers the planned crash.
#[derive(Default)]
pub(crate) struct Steps {
    count: usize,
    cut: Option<Cut>,
    pub(crate) is_down: bool,
}

/// The point at which the node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cut {
    /// The number of the disk operation.
    number: usize,
    moment: Moment,
}

/// A stage of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    /// The operation was submitted. If none of it survives, this also stands for the moment before.
    HandedOver,
    /// The operation is due to complete.
    Due,
    /// The engine has handled its completion, and what waited for it was sent.
    Told,
}

/// The kind of a crash and what survives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Crash {
    loss: Loss,
    leaves: Leaves,
}

/// How much survives of the operations in flight and, after a power loss, of the unsynced writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leaves {
    Nothing,
    Half,
    Everything,
}

/// An action in the scenario.
enum Act {
    Publish(usize, usize, Zone),
    Republish(usize, usize),
    Unpublish(usize, usize),
    /// The client exits for good.
    Die(usize),
    /// All disks fail for this long.
    DisksFail(Duration),
    /// The wall clock jumps forward by this much.
    Later(Duration),
    /// The node shuts down gracefully.
    Stop,
    Nothing,
}

/// One run of the scenario, with its crashes and restarts.
struct Trial {
    setting: Setting,
    world: World,
    /// The owner's versions after each tick since the last start, except those that a disk failure
    /// kept from being synced in time.
    past: Vec<(Instant, Versions)>,
    is_stopping: bool,
    /// The versions that the last start recovered.
    recovered: Versions,
}

impl Steps {
    /// Numbers the next operation.
    pub(crate) fn next(&mut self) -> usize {
        self.count += 1;
        self.count
    }

    /// Notes that an operation has reached a stage. Returns whether the node is down.
    pub(crate) fn pass(&mut self, number: usize, moment: Moment) -> bool {
        self.is_down |= self.cut == Some(Cut { number, moment });
        self.is_down
    }
}

impl Leaves {
    fn fate(self) -> Fate<'static> {
        match self {
            Self::Nothing => Fate::Nothing,
            Self::Half => Fate::Half(0),
            Self::Everything => Fate::Everything,
        }
    }
}

/// A killed process leaves what is in the page cache.
const KILLED: Crash = crash(Loss::Process, Leaves::Nothing);
const KILLED_AMID: Crash = crash(Loss::Process, Leaves::Half);
const KILLED_LATE: Crash = crash(Loss::Process, Leaves::Everything);
/// Only synced data survives.
const CUT: Crash = crash(Loss::Power, Leaves::Nothing);
/// The first unsynced write is lost, and the first half of the next survives.
const TORN: Crash = crash(Loss::Power, Leaves::Half);
const CUT_LATE: Crash = crash(Loss::Power, Leaves::Everything);

const WAYS: [(Moment, Crash); 11] = [
    (Moment::HandedOver, KILLED),
    (Moment::HandedOver, CUT),
    (Moment::Due, KILLED),
    (Moment::Due, KILLED_AMID),
    (Moment::Due, KILLED_LATE),
    (Moment::Due, CUT),
    (Moment::Due, TORN),
    (Moment::Told, KILLED),
    (Moment::Told, CUT),
    (Moment::Told, TORN),
    (Moment::Told, CUT_LATE),
];

const TWICE: [(Crash, Crash); 2] = [(KILLED_AMID, TORN), (TORN, CUT)];

const fn crash(loss: Loss, leaves: Leaves) -> Crash {
    Crash { loss, leaves }
}

/// Crashes at every disk operation of the scenario, in every way.
pub(crate) fn at_every_operation(setting: Setting) {
    let mut on_medium = Versions::new();
    for number in 1..=operations(setting) {
        for (moment, crash) in WAYS {
            let mut trial = Trial::new(setting);
            trial.holds(&[(Cut { number, moment }, crash)]);
            if (moment, crash) == (Moment::HandedOver, CUT) {
                let now = trial.recovered;
                let lasts = is_all_there(&on_medium, &now);
                assert!(
                    lasts,
                    "{setting:?}: at {number} {now:?} is on the medium, before {on_medium:?}"
                );
                on_medium = now;
            }
        }
    }
}

/// Crashes at every disk operation of the scenario, and again at every operation of the following
/// startup.
pub(crate) fn at_every_operation_of_a_start(setting: Setting) {
    let moment = Moment::Due;
    for number in 1..=operations(setting) {
        for (first, second) in TWICE {
            let first = (Cut { number, moment }, first);
            let starts = (1..).map(|number| (Cut { number, moment }, second));
            let is_reached = |second| Trial::new(setting).holds(&[first, second]);
            assert!(
                starts.take_while(|&second| is_reached(second)).count() > 2,
                "{setting:?} {number} {first:?}: a start writes"
            );
        }
    }
}

/// Cuts the power at every disk operation of the scenario, then shuts down gracefully before any
/// client has reconnected.
pub(crate) fn at_every_operation_and_stopped_early(setting: Setting) {
    let moment = Moment::Due;
    for number in 1..=operations(setting) {
        for crash in [CUT, TORN] {
            let mut trial = Trial::new(setting);
            let ran = trial.run_with_stop(Cut { number, moment }, crash);
            ran.unwrap_or_else(|what| panic!("{setting:?} {number} {crash:?}: {what}"));
        }
    }
}

/// The number of disk operations in a run without crashes.
fn operations(setting: Setting) -> usize {
    let mut trial = Trial::new(setting);
    trial.holds(&[]);
    trial.world.steps.count
}

impl Trial {
    fn new(setting: Setting) -> Self {
        let size = Size {
            nodes: 1,
            cores: setting.cores,
        };
        let mut world = World::without_start(SEED, size, Seed(SEED));
        world.calm = true;
        world.is_untraced = true;
        world.durability = setting.durability;
        for core in &mut world.cores {
            core.disk_mut().is_steady = true;
        }
        Self {
            setting,
            world,
            past: Vec::new(),
            is_stopping: false,
            recovered: Vec::new(),
        }
    }

    /// Runs the trial and panics on a violation. Returns whether every planned crash happened.
    fn holds(&mut self, crashes: &[(Cut, Crash)]) -> bool {
        let ran = self.run(crashes);
        ran.unwrap_or_else(|what| panic!("{:?} {crashes:?}: {what}", self.setting))
    }

    /// Runs the scenario with these crashes, each counted from the previous restart, and checks
    /// that the state converges.
    fn run(&mut self, crashes: &[(Cut, Crash)]) -> Result<bool, String> {
        self.live(crashes.first().map(|(cut, _)| *cut))?;
        let mut crashes = crashes.iter().peekable();
        while self.world.steps.is_down {
            let (_, crash) = crashes.next().expect("it goes down only where it is said");
            self.come_back(*crash, crashes.peek().map(|(cut, _)| *cut))?;
        }
        self.come_right()?;
        Ok(crashes.next().is_none())
    }

    /// Runs the scenario, crashes, shuts down gracefully right after the restart, and checks that
    /// the state converges.
    fn run_with_stop(&mut self, cut: Cut, crash: Crash) -> Result<(), String> {
        self.live(Some(cut))?;
        self.come_back(crash, None)?;
        self.stop();
        while !self.is_over() {
            self.pass(1)?;
        }
        self.come_back(KILLED_LATE, None)?;
        self.come_right()
    }

    /// Runs the scenario up to the crash.
    fn live(&mut self, cut: Option<Cut>) -> Result<(), String> {
        let world = &mut self.world;
        world.steps.cut = cut;
        (0..world.cores.len()).for_each(|core| world.restart(core));
        (0..world.cores.len()).for_each(|core| world.finish_start(core));
        for one_at_a_time in [false, true, false, false, true] {
            world.join(one_at_a_time);
        }
        for (client, scope) in [(1, Scope::Zone), (3, Scope::Global), (4, Scope::DataCenter)] {
            (0..3).for_each(|service| world.subscribe(client, service, "zone-a", scope));
        }
        for (act, ticks) in script(self.setting.disks_fail) {
            self.act(act);
            self.pass(ticks)?;
        }
        while self.is_stopping && !self.is_over() {
            self.pass(1)?;
        }
        // Let the last operations complete, and those that they trigger.
        self.pass(2)
    }

    fn is_over(&self) -> bool {
        let mut cores = self.world.cores.iter();
        self.world.steps.is_down || cores.all(|core| core.data().journal().is_sealed())
    }

    fn pass(&mut self, ticks: usize) -> Result<(), String> {
        for _ in 0..ticks {
            if self.world.steps.is_down {
                return Ok(());
            }
            if !self.is_stopping {
                self.world.reconnect();
            }
            step(&mut self.world, TICK)?;
            let now = self.world.now.monotonic;
            let mut cores = self.world.cores.iter();
            if cores.any(|core| core.data().journal().trouble().is_some()) {
                self.past.retain(|(at, _)| is_on_medium(*at, now));
            } else {
                self.past.push((now, self.world.published()));
            }
        }
        Ok(())
    }

    fn act(&mut self, act: Act) {
        let world = &mut self.world;
        if world.steps.is_down {
            return;
        }
        match act {
            Act::Publish(client, service, zone) => world.publish(client, service, zone),
            Act::Republish(client, place) => world.republish_one(client, place),
            Act::Unpublish(client, place) => world.unpublish_one(client, place),
            Act::Die(client) => {
                world.leave(client, Duration::ZERO, EndedBy::Peer);
                world.clients[client].lives = false;
            }
            Act::DisksFail(time) => {
                let until = world.now.monotonic + time;
                for core in &mut world.cores {
                    core.disk_mut().fail_until(until);
                }
            }
            Act::Later(by) => {
                world.now.wall_ms += u64::try_from(by.as_millis()).expect("a short time");
            }
            Act::Stop => self.stop(),
            Act::Nothing => {}
        }
    }

    fn stop(&mut self) {
        self.is_stopping = true;
        let world = &mut self.world;
        for core in 0..world.cores.len() {
            world.tell_session(core, session::Event::Draining);
        }
        let keys: Vec<_> = world.connections.keys().copied().collect();
        for key in keys {
            world.end(key, EndedBy::Us);
        }
        for core in 0..world.cores.len() {
            let engine = world.engine(core);
            engine.settle();
            engine.handle_data_event(data::Event::Seal);
        }
    }

    /// Delivers everything that was sent to clients, crashes, and restarts.
    fn come_back(&mut self, crash: Crash, cut: Option<Cut>) -> Result<(), String> {
        let world = &mut self.world;
        world.deliver_all();
        world.go_down(crash.loss, &mut crash.leaves.fate());
        world.steps = Steps {
            cut,
            ..Steps::default()
        };
        self.recovered = world.published();
        self.check_interval(crash.loss)?;
        self.past.clear();
        self.is_stopping = false;
        let world = &mut self.world;
        for client in &mut world.clients {
            let away = Duration::from_millis(world.random.below(AWAY_MAX.as_millis() as u64));
            client.reconnects_at = world.now.monotonic + away;
        }
        for core in 0..world.cores.len() {
            world.finish_start(core);
        }
        self.pass(usize::try_from(START.as_millis() / TICK.as_millis()).expect("few"))?;
        let mut cores = self.world.cores.iter();
        match cores.find_map(|core| core.data().journal().failure()) {
            Some(error) => Err(format!("the journal fails on a sound disk: {error}")),
            None => Ok(()),
        }
    }

    /// Checks that everything older than one sync interval survived a power loss.
    fn check_interval(&mut self, loss: Loss) -> Result<(), String> {
        let world = &mut self.world;
        if (loss, world.durability) != (Loss::Power, INTERVAL) {
            return Ok(());
        }
        let now = world.now.monotonic;
        let mut past = self.past.iter().rev();
        let synced = past.find(|(at, _)| is_on_medium(*at, now));
        match synced {
            Some((_, had)) if !is_all_there(had, &self.recovered) => Err(format!(
                "{had:?} was there an interval ago, {:?} is recovered",
                self.recovered
            )),
            _ => Ok(()),
        }
    }

    /// Lets all clients reconnect, then checks that further changes are pushed and become durable.
    fn come_right(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.steps.cut = None;
        if self.is_stopping {
            return self.goes_on_with_everything();
        }
        let phases = [
            (AWAY_MAX + Duration::from_millis(500), TICK * 2),
            (Duration::from_secs(10), TICK * 10),
            (Duration::from_secs(30), TICK * 50),
        ];
        for (time, tick) in phases {
            let end = world.now.monotonic + time;
            while world.now.monotonic < end {
                world.reconnect();
                step(world, tick)?;
            }
            world.lost.clear();
        }
        for client in 0..2 {
            world.republish_one(client, 0);
        }
        for _ in 0..20 {
            step(world, TICK)?;
        }
        for _ in 0..20 {
            step(world, TICK * 10)?;
        }
        invariants::check_quiet(world)?;
        self.goes_on_with_everything()
    }

    /// Checks that a power loss at rest loses nothing.
    fn goes_on_with_everything(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        let before = world.published();
        world.go_down(Loss::Power, &mut Fate::Nothing);
        let after = world.published();
        if before == after {
            Ok(())
        } else {
            Err(format!("{before:?} at rest, {after:?} recovered"))
        }
    }
}

/// Whether a healthy disk must have synced by `now` what was written at `then`.
fn is_on_medium(then: Instant, now: Instant) -> bool {
    now.since(then) > SYNC_EVERY + SYNC_LATE
}

/// The actions of the scenario, each with the number of ticks to run after it.
fn script(disks_fail: bool) -> Vec<(Act, usize)> {
    let mut script = vec![
        (Act::Publish(0, 0, "zone-a"), 0),
        (Act::Publish(0, 1, "zone-b"), 0),
        (Act::Publish(1, 0, "zone-a"), 0),
        (Act::Publish(2, 0, "zone-b"), 20),
        (Act::Republish(0, 0), 3),
        (Act::Publish(1, 2, "zone-a"), 3),
        // Wait for one sync interval.
        (Act::Unpublish(0, 1), 110),
        (Act::Publish(1, 0, "zone-b"), 3),
        (Act::Later(Duration::from_secs(40)), 0),
        (Act::Republish(1, 0), 8),
        (Act::Die(2), 3),
    ];
    // Write more than twice the live data, which triggers a snapshot.
    for round in 0..14 {
        script.push((Act::Republish(round % 2, 0), 3));
    }
    if disks_fail {
        script.extend([
            (Act::DisksFail(FAILING), 0),
            (Act::Republish(0, 0), 10),
            (Act::Publish(0, 2, "zone-a"), 10),
            (Act::Unpublish(1, 2), 20),
        ]);
        // Keep writing while the snapshot is retried, and after it.
        for round in 0..16 {
            script.push((Act::Republish(round % 2, 0), 7));
        }
    }
    script.extend([
        (Act::Nothing, 20),
        (Act::Republish(0, 0), 5),
        (Act::Publish(1, 1, "zone-a"), 1),
        (Act::Stop, 0),
    ]);
    script
}
