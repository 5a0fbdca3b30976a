//! Exhaustive crash testing. A short, fixed scenario exercises everything that a journal does, and
//! the node crashes at each of its disk operations in turn.

use std::time::Duration;

use rollcall_core::data::journal::Durability;
use rollcall_core::session::ClosedBy;
use rollcall_core::worker::ToCore;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::Scope;
use rollcall_protocol::support::tables::Seed;

use super::crashes::{CrashKind, ServiceVersions, has_reached};
use super::workload::ZoneName;
use super::{WorldSize, invariants};
use crate::disk::Survival;
use crate::world::TICK;
use crate::world::nodes::SimWorld;
use crate::world::scenario::{INTERVAL, SYNC_EVERY};

const SEED: u64 = 1;
/// How long the disks fail. The journal retries a little later.
const FAILING: Duration = Duration::from_millis(300);
/// How late a sync may be: it waits for the operation in flight and takes time itself.
const SYNC_LATE: Duration = Duration::from_millis(200);
/// The longest time that clients take to reconnect.
const RECONNECT_DELAY_MAX: Duration = Duration::from_millis(1_500);
/// Startup has finished its disk operations after this time, so no crash during startup is later.
const START: Duration = Duration::from_millis(200);

/// The last requests have reached their home cores after this many ticks of a drain.
const DRAIN_TICKS: usize = 2;

/// The parameters of the scenario.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrashScenario {
    pub(crate) durability: Durability,
    pub(crate) cores: u16,
    /// Whether all disks fail for a while in the middle of the scenario.
    pub(crate) disks_fail: bool,
}

/// Counts the operations of all disks and triggers the planned crash.
#[derive(Default)]
pub(in crate::world) struct CrashTrigger {
    count: usize,
    crash_point: Option<CrashPoint>,
    pub(in crate::world) is_down: bool,
}

/// The point at which the node crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CrashPoint {
    /// The number of the disk operation.
    number: usize,
    moment: OperationStage,
}

/// A stage of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::world) enum OperationStage {
    /// The operation was submitted. If none of it survives, this also stands for the moment before.
    Submitted,
    /// The operation is due to complete.
    Due,
    /// The engine has handled its completion, and what waited for it was sent.
    Handled,
}

/// The kind of a crash and what survives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CrashMode {
    loss: CrashKind,
    survives: SurvivingPart,
}

/// How much survives of the operations in flight and, after a power loss, of the unsynced writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SurvivingPart {
    Nothing,
    Half,
    Everything,
}

enum ScenarioAction {
    Publish(usize, usize, ZoneName),
    Republish(usize, usize),
    Unpublish(usize, usize),
    /// The client exits for good.
    Die(usize),
    /// All disks fail for this long.
    DisksFail(Duration),
    /// The wall clock jumps forward by this much.
    Later(Duration),
    /// The node closes its connections.
    Drain,
    /// It then seals its journals.
    Stop,
    Nothing,
}

/// One run of the scenario, with its crashes and restarts.
struct CrashTrial {
    setting: CrashScenario,
    world: SimWorld,
    /// The owner's versions after each tick since the last start, except those that a disk failure
    /// kept from being synced in time.
    past: Vec<(Instant, ServiceVersions)>,
    is_stopping: bool,
    /// The versions that the last start recovered.
    recovered: ServiceVersions,
}

impl CrashTrigger {
    /// Numbers the next operation.
    pub(in crate::world) fn next(&mut self) -> usize {
        self.count += 1;
        self.count
    }

    /// Notes that an operation has reached a stage. Returns whether the node is down.
    pub(in crate::world) fn pass(&mut self, number: usize, moment: OperationStage) -> bool {
        self.is_down |= self.crash_point == Some(CrashPoint { number, moment });
        self.is_down
    }
}

impl SurvivingPart {
    fn survival(self) -> Survival<'static> {
        match self {
            Self::Nothing => Survival::Nothing,
            Self::Half => Survival::Half(0),
            Self::Everything => Survival::Everything,
        }
    }
}

/// A killed process leaves what is in the page cache.
const KILLED: CrashMode = crash(CrashKind::Process, SurvivingPart::Nothing);
const KILLED_AMID: CrashMode = crash(CrashKind::Process, SurvivingPart::Half);
const KILLED_LATE: CrashMode = crash(CrashKind::Process, SurvivingPart::Everything);
/// Only synced data survives.
const CUT: CrashMode = crash(CrashKind::Power, SurvivingPart::Nothing);
/// The first unsynced write is lost, and the first half of the next survives.
const TORN: CrashMode = crash(CrashKind::Power, SurvivingPart::Half);
const CUT_LATE: CrashMode = crash(CrashKind::Power, SurvivingPart::Everything);

const CRASHES: [(OperationStage, CrashMode); 11] = [
    (OperationStage::Submitted, KILLED),
    (OperationStage::Submitted, CUT),
    (OperationStage::Due, KILLED),
    (OperationStage::Due, KILLED_AMID),
    (OperationStage::Due, KILLED_LATE),
    (OperationStage::Due, CUT),
    (OperationStage::Due, TORN),
    (OperationStage::Handled, KILLED),
    (OperationStage::Handled, CUT),
    (OperationStage::Handled, TORN),
    (OperationStage::Handled, CUT_LATE),
];

const DOUBLE_CRASHES: [(CrashMode, CrashMode); 2] = [(KILLED_AMID, TORN), (TORN, CUT)];

const fn crash(loss: CrashKind, survives: SurvivingPart) -> CrashMode {
    CrashMode { loss, survives }
}

/// Crashes at every disk operation of the scenario, in every way.
pub(crate) fn at_every_operation(setting: CrashScenario) {
    let mut durable = ServiceVersions::new();
    for number in 1..=operations(setting) {
        for (moment, crash) in CRASHES {
            let mut trial = CrashTrial::new(setting);
            trial.holds(&[(CrashPoint { number, moment }, crash)]);
            if (moment, crash) == (OperationStage::Submitted, CUT) {
                let now = trial.recovered;
                let lasts = has_reached(&durable, &now);
                assert!(
                    lasts,
                    "{setting:?}: at {number} {now:?} is on the medium, before {durable:?}"
                );
                durable = now;
            }
        }
    }
}

/// Crashes at every disk operation of the scenario, and again at every operation of the following
/// startup.
pub(crate) fn at_every_operation_of_a_start(setting: CrashScenario) {
    let moment = OperationStage::Due;
    for number in 1..=operations(setting) {
        for (first, second) in DOUBLE_CRASHES {
            let first = (CrashPoint { number, moment }, first);
            let starts = (1..).map(|number| (CrashPoint { number, moment }, second));
            let is_reached = |second| CrashTrial::new(setting).holds(&[first, second]);
            assert!(
                starts.take_while(|&second| is_reached(second)).count() > 2,
                "{setting:?} {number} {first:?}: a start writes"
            );
        }
    }
}

/// Cuts the power at every disk operation of the scenario, then shuts down gracefully before any
/// client has reconnected.
pub(crate) fn at_every_operation_and_stopped_early(setting: CrashScenario) {
    let moment = OperationStage::Due;
    for number in 1..=operations(setting) {
        for crash in [CUT, TORN] {
            let mut trial = CrashTrial::new(setting);
            let ran = trial.run_with_stop(CrashPoint { number, moment }, crash);
            ran.unwrap_or_else(|what| panic!("{setting:?} {number} {crash:?}: {what}"));
        }
    }
}

/// The number of disk operations in a run without crashes.
fn operations(setting: CrashScenario) -> usize {
    let mut trial = CrashTrial::new(setting);
    trial.holds(&[]);
    trial.world.crash_trigger.count
}

impl CrashTrial {
    fn new(setting: CrashScenario) -> Self {
        let size = WorldSize { nodes: 1, cores: setting.cores };
        let mut world = SimWorld::churning(SEED, size, setting.durability, Seed(SEED));
        world.launch_on_empty_disks();
        for core in &mut world.process_mut(0).workers {
            core.disk.disk.is_steady = true;
        }
        Self { setting, world, past: Vec::new(), is_stopping: false, recovered: Vec::new() }
    }

    /// Runs the trial and panics on a violation. Returns whether every planned crash happened.
    fn holds(&mut self, crashes: &[(CrashPoint, CrashMode)]) -> bool {
        let ran = self.run(crashes);
        ran.unwrap_or_else(|what| panic!("{:?} {crashes:?}: {what}", self.setting))
    }

    /// Runs the scenario with these crashes, each counted from the previous restart, and checks
    /// that the state converges.
    fn run(&mut self, crashes: &[(CrashPoint, CrashMode)]) -> Result<bool, String> {
        self.run_scenario(crashes.first().map(|(cut, _)| *cut))?;
        let mut crashes = crashes.iter().peekable();
        while self.world.crash_trigger.is_down {
            let (_, crash) = crashes.next().expect("it goes down only where it is said");
            self.crash_and_restart(*crash, crashes.peek().map(|(cut, _)| *cut))?;
        }
        self.check_convergence()?;
        Ok(crashes.next().is_none())
    }

    /// Runs the scenario, crashes, shuts down gracefully right after the restart, and checks that
    /// the state converges.
    fn run_with_stop(&mut self, cut: CrashPoint, crash: CrashMode) -> Result<(), String> {
        self.run_scenario(Some(cut))?;
        self.crash_and_restart(crash, None)?;
        self.drain();
        self.pass(DRAIN_TICKS)?;
        self.act(ScenarioAction::Stop);
        while !self.is_over() {
            self.pass(1)?;
        }
        self.crash_and_restart(KILLED_LATE, None)?;
        self.check_convergence()
    }

    /// Runs the scenario up to the crash.
    fn run_scenario(&mut self, cut: Option<CrashPoint>) -> Result<(), String> {
        let world = &mut self.world;
        world.crash_trigger.crash_point = cut;
        world.start_cores(0);
        for one_at_a_time in [false, true, false, false, true] {
            world.add_idle_client(one_at_a_time);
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
        let mut cores = self.world.process(0).workers.iter();
        self.world.crash_trigger.is_down
            || cores.all(|core| core.engine.data().journal().is_sealed())
    }

    fn pass(&mut self, ticks: usize) -> Result<(), String> {
        for _ in 0..ticks {
            if self.world.crash_trigger.is_down {
                return Ok(());
            }
            if !self.is_stopping {
                self.world.reconnect();
            }
            self.world.tick(TICK)?;
            let now = self.world.now.monotonic;
            let mut cores = self.world.process(0).workers.iter();
            if cores.any(|core| core.engine.data().journal().is_bypassed()) {
                self.past.retain(|(at, _)| is_durable(*at, now));
            } else {
                self.past.push((now, self.world.published_versions()));
            }
        }
        Ok(())
    }

    fn act(&mut self, act: ScenarioAction) {
        let world = &mut self.world;
        if world.crash_trigger.is_down {
            return;
        }
        match act {
            ScenarioAction::Publish(client, service, zone) => world.publish(client, service, zone),
            ScenarioAction::Republish(client, index) => world.republish_one(client, index),
            ScenarioAction::Unpublish(client, index) => world.unpublish_one(client, index),
            ScenarioAction::Die(client) => {
                world.abandon_connection(client, Duration::ZERO, ClosedBy::Client);
                world.churn.clients[client].is_alive = false;
            }
            ScenarioAction::DisksFail(time) => {
                let until = world.now.monotonic + time;
                for core in &mut world.process_mut(0).workers {
                    core.disk.disk.fail_until(until);
                }
            }
            ScenarioAction::Later(by) => {
                world.now.wall_ms += u64::try_from(by.as_millis()).expect("a short time");
            }
            ScenarioAction::Drain => self.drain(),
            ScenarioAction::Stop => world.broadcast(0, || ToCore::Stop),
            ScenarioAction::Nothing => {}
        }
    }

    fn drain(&mut self) {
        self.is_stopping = true;
        self.world.broadcast(0, || ToCore::Drain(Duration::ZERO));
    }

    /// Delivers everything that was sent to clients, crashes, and restarts.
    fn crash_and_restart(
        &mut self,
        crash: CrashMode,
        crash_point: Option<CrashPoint>,
    ) -> Result<(), String> {
        let world = &mut self.world;
        world.deliver_all();
        world.crash_and_replay(crash.loss, &mut crash.survives.survival());
        world.crash_trigger = CrashTrigger { crash_point, ..CrashTrigger::default() };
        self.recovered = world.published_versions();
        self.check_interval(crash.loss)?;
        self.past.clear();
        self.is_stopping = false;
        let world = &mut self.world;
        for client in &mut world.churn.clients {
            let away =
                Duration::from_millis(world.random.below(RECONNECT_DELAY_MAX.as_millis() as u64));
            client.reconnects_at = world.now.monotonic + away;
        }
        world.start_cores(0);
        self.pass(usize::try_from(START.as_millis() / TICK.as_millis()).expect("few"))?;
        let mut cores = self.world.process(0).workers.iter();
        match cores.find_map(|core| core.engine.data().journal().failure()) {
            Some(error) => Err(format!("the journal fails on a sound disk: {error}")),
            None => Ok(()),
        }
    }

    /// Checks that everything older than one sync interval survived a power loss.
    fn check_interval(&mut self, loss: CrashKind) -> Result<(), String> {
        let world = &mut self.world;
        if (loss, world.scenario.durability) != (CrashKind::Power, INTERVAL) {
            return Ok(());
        }
        let now = world.now.monotonic;
        let mut past = self.past.iter().rev();
        let synced = past.find(|(at, _)| is_durable(*at, now));
        match synced {
            Some((_, had)) if !has_reached(had, &self.recovered) => {
                Err(format!("{had:?} was there an interval ago, {:?} is recovered", self.recovered))
            }
            _ => Ok(()),
        }
    }

    /// Lets all clients reconnect, then checks that further changes are pushed and become durable.
    fn check_convergence(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        world.crash_trigger.crash_point = None;
        if self.is_stopping {
            return self.check_durable();
        }
        let phases = [
            (RECONNECT_DELAY_MAX + Duration::from_millis(500), TICK * 2),
            (Duration::from_secs(10), TICK * 10),
            (Duration::from_secs(30), TICK * 50),
        ];
        for (time, tick) in phases {
            let end = world.now.monotonic + time;
            while world.now.monotonic < end {
                world.reconnect();
                world.tick(tick)?;
            }
            world.churn.lost.clear();
        }
        for client in 0..2 {
            world.republish_one(client, 0);
        }
        for _ in 0..20 {
            world.tick(TICK)?;
        }
        for _ in 0..20 {
            world.tick(TICK * 10)?;
        }
        invariants::check_quiet(world)?;
        self.check_durable()
    }

    /// Checks that a power loss at rest loses nothing.
    fn check_durable(&mut self) -> Result<(), String> {
        let world = &mut self.world;
        let before = world.published_versions();
        world.crash_and_replay(CrashKind::Power, &mut Survival::Nothing);
        let after = world.published_versions();
        if before == after {
            Ok(())
        } else {
            Err(format!("{before:?} at rest, {after:?} recovered"))
        }
    }
}

/// Whether a healthy disk must have synced by `now` what was written at `then`.
fn is_durable(then: Instant, now: Instant) -> bool {
    now.since(then) > SYNC_EVERY + SYNC_LATE
}

/// The actions of the scenario, each with the number of ticks to run after it.
fn script(disks_fail: bool) -> Vec<(ScenarioAction, usize)> {
    let mut script = vec![
        (ScenarioAction::Publish(0, 0, "zone-a"), 0),
        (ScenarioAction::Publish(0, 1, "zone-b"), 0),
        (ScenarioAction::Publish(1, 0, "zone-a"), 0),
        (ScenarioAction::Publish(2, 0, "zone-b"), 20),
        (ScenarioAction::Republish(0, 0), 3),
        (ScenarioAction::Publish(1, 2, "zone-a"), 3),
        // Wait for one sync interval.
        (ScenarioAction::Unpublish(0, 1), 110),
        (ScenarioAction::Publish(1, 0, "zone-b"), 3),
        (ScenarioAction::Later(Duration::from_secs(40)), 0),
        (ScenarioAction::Republish(1, 0), 8),
        (ScenarioAction::Die(2), 3),
    ];
    // Write more than twice the live data, which triggers a snapshot.
    for round in 0..14 {
        script.push((ScenarioAction::Republish(round % 2, 0), 3));
    }
    if disks_fail {
        script.extend([
            (ScenarioAction::DisksFail(FAILING), 0),
            (ScenarioAction::Republish(0, 0), 10),
            (ScenarioAction::Publish(0, 2, "zone-a"), 10),
            (ScenarioAction::Unpublish(1, 2), 20),
        ]);
        // Keep writing while the snapshot is retried, and after it.
        for round in 0..16 {
            script.push((ScenarioAction::Republish(round % 2, 0), 7));
        }
    }
    script.extend([
        (ScenarioAction::Nothing, 20),
        (ScenarioAction::Republish(0, 0), 5),
        (ScenarioAction::Publish(1, 1, "zone-a"), 1),
        (ScenarioAction::Drain, DRAIN_TICKS),
        (ScenarioAction::Stop, 0),
    ]);
    script
}
