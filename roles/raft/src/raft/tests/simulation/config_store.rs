//! Writes of config entries through all nodes, during random faults.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_meta_core::cluster::{ClusterApplied, ClusterCommand, CommandPiece};
use rollcall_meta_core::config_store::{
    ConfigAttributes, ConfigBatch, ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey,
    ConfigRefusal, ConfigResult, HistoryCursor,
};
use rollcall_meta_core::limits;
use rollcall_meta_core::{MetaCommand, UnfilteredConfigs};

use super::super::runtime::Runtime;
use super::world::{NODE_COUNT, World};
use super::{
    CATCH_UP_TIMEOUT, FAULTS, SeededRun, for_each_seed, restart_all, settle, start_fast_cluster,
};
use crate::raft::types::Instant;

const SEEDS: u64 = 3;
const CLIENTS: u64 = 3;
/// The entry to which all clients append with compare-and-set.
const SHARED: &str = "shared";
/// A client gives up on a node after this time, and retries at another.
const PATIENCE: Duration = Duration::from_secs(2);

fn key(data_id: &str) -> ConfigKey {
    ConfigKey::new("", "group", data_id).expect("a valid key")
}

fn put(data_id: &str, content: &str, expected: ConfigCondition) -> ConfigCommand {
    let entry = ConfigEntry::new(key(data_id), content.into(), ConfigAttributes::default(), 1);
    let entry = Arc::new(entry.expect("a small entry"));
    ConfigCommand::Put { entry, expected }
}

/// The entry as a running node has it.
fn read(world: &World, node: u64, data_id: &str) -> Option<Arc<ConfigEntry>> {
    let processes = world.processes.borrow();
    let state = &processes.get(&node)?.machine.state;
    state.settings().configs().get(&key(data_id)).cloned()
}

fn random_node(world: &World) -> u64 {
    world.node_ids.borrow()[&(1 + world.executor.below(3) as u64)]
}

/// A writer that outlives the nodes.
struct Client {
    world: Rc<World>,
    id: u64,
    sequence: u64,
}

impl Client {
    /// Proposes a command at random nodes until one has its result. Returns that node too.
    async fn commit(&mut self, command: ConfigCommand) -> (u64, ConfigResult) {
        self.sequence += 1;
        let mut batch = ConfigBatch {
            writer: self.id,
            sequence: self.sequence,
            is_retry: false,
            commands: vec![command],
        };
        loop {
            let node = random_node(&self.world);
            if let Some(result) = self.attempt(node, batch.clone()).await {
                return (node, result);
            }
            batch.is_retry = true;
        }
    }

    async fn attempt(&self, node: u64, batch: ConfigBatch) -> Option<ConfigResult> {
        let command = ClusterCommand::Admin(MetaCommand::ConfigBatch(batch));
        let proposal = self.world.propose_command(node, command);
        let deadline = self.world.executor.now() + PATIENCE;
        while self.world.executor.now() < deadline {
            Runtime::sleep(Duration::from_millis(20)).await;
            self.world.member(node)?;
            match self.world.answer(node, proposal) {
                Some(Ok(Ok(ClusterApplied::Admin(applied)))) => {
                    return Some(applied.config_results()[0].clone());
                }
                Some(Ok(other)) => panic!("{other:?}"),
                Some(Err(_)) => return None,
                None => {}
            }
        }
        None
    }

    /// Writes one of two values to an entry that only this client writes. Half of the writes change
    /// nothing, and a node that is behind would mistake others for such.
    async fn overwrite(&mut self, previous: &mut &'static str) {
        let (name, value) = (self.id.to_string(), ["a", "b"][self.world.executor.below(2)]);
        let (node, result) = self.commit(put(&name, value, ConfigCondition::Any)).await;
        assert_eq!(result, Ok(usize::from(std::mem::replace(previous, value) != value)));
        let stored = read(&self.world, node, &name).expect("the node has what it acknowledged");
        assert_eq!(&**stored.content(), value);
    }

    /// Tries to append a unique word to the shared entry, and returns it if that succeeded.
    async fn append(&mut self) -> Option<String> {
        let seen = read(&self.world, random_node(&self.world), SHARED);
        let (content, md5) = seen.as_ref().map_or(("", "0"), |it| (&**it.content(), it.md5()));
        let word = format!("{}-{}", self.id, self.sequence);
        let command = put(SHARED, &format!("{content} {word}"), ConfigCondition::from_cas_md5(md5));
        match self.commit(command).await.1 {
            Ok(1) => Some(word),
            Err(ConfigRefusal::Conflict) => None,
            other => panic!("{other:?}"),
        }
    }
}

#[derive(Default)]
struct Workload {
    is_over: Cell<bool>,
    finished_clients: Cell<u64>,
    appended: RefCell<Vec<String>>,
}

async fn run_client(mut client: Client, workload: Rc<Workload>) {
    let mut value = "";
    while !workload.is_over.get() {
        client.overwrite(&mut value).await;
        let word = client.append().await;
        workload.appended.borrow_mut().extend(word);
        Runtime::sleep(client.world.executor.time(0..300_000)).await;
    }
    workload.finished_clients.update(|count| count + 1);
}

async fn run_scenario(world: Rc<World>) {
    start_fast_cluster(&world).await;
    let (workload, active_faults) = (Rc::<Workload>::default(), Rc::new(Cell::new(0)));
    for id in 0..CLIENTS {
        let client = Client { world: Rc::clone(&world), id, sequence: 0 };
        world.executor.spawn(run_client(client, Rc::clone(&workload)));
    }
    for _ in 0..FAULTS {
        Runtime::sleep(world.executor.time(0..1_500_000)).await;
        world.inject_fault(&active_faults);
    }
    workload.is_over.set(true);
    let has_ended =
        |_: &World| active_faults.get() == 0 && workload.finished_clients.get() == CLIENTS;
    world.until("an end", CATCH_UP_TIMEOUT, has_ended).await;
    settle(&world).await;
    restart_all(&world).await;

    let stored = read(&world, random_node(&world), SHARED).expect("some writes");
    let mut words: Vec<_> = stored.content().split_whitespace().collect();
    let mut acknowledged = workload.appended.take();
    words.sort_unstable();
    acknowledged.sort_unstable();
    assert_eq!(words, acknowledged);
}

/// The simulation also checks at every step that the replicas are equal.
#[test]
fn exactly_the_acknowledged_config_writes_take_effect_whatever_fails() {
    for seed in 0..SEEDS {
        let run = SeededRun(seed, World::new(seed, false));
        run.1.run(run_scenario(Rc::clone(&run.1)));
    }
}

#[test]
fn a_config_write_that_changes_nothing_does_not_enter_the_log() {
    for_each_seed(|world| async move {
        let leader = start_fast_cluster(&world).await;
        let mut client = Client { world: Rc::clone(&world), id: 1, sequence: 0 };
        let same = || put("a", "x", ConfigCondition::Any);
        assert_eq!(client.commit(same()).await.1, Ok(1));
        let last_index = || world.node(leader).expect("it runs").status().last_index;
        let before = last_index();

        for _ in 0..3 * NODE_COUNT {
            assert_eq!(client.commit(same()).await.1, Ok(0));
            let conflict = client.commit(put("a", "y", ConfigCondition::Absent)).await;
            assert_eq!(conflict.1, Err(ConfigRefusal::Conflict));
        }

        assert_eq!(last_index(), before);
    });
}

#[test]
fn a_snapshot_replaces_config_writes_only_after_their_history_is_saved() {
    for_each_seed(|world| async move {
        let leader = start_fast_cluster(&world).await;
        let mut client = Client { world: Rc::clone(&world), id: 1, sequence: 0 };
        assert_eq!(client.commit(put("a", "x", ConfigCondition::Any)).await.1, Ok(1));
        let events = Rc::clone(&world.node(leader).expect("it runs").events);
        let saved = Arc::new(AtomicU64::new(0));
        events.borrow_mut().saved_index = Some(Arc::clone(&saved));
        let has_snapshot = |world: &World| {
            let node = world.node(leader).expect("it runs");
            node.raft.metrics().borrow().snapshot.is_some()
        };

        world.at_node(leader, |node| async move {
            node.raft.trigger().snapshot().await.expect("it runs");
        });

        Runtime::sleep(5 * limits::CONFIG_SAVE_INTERVAL).await;
        assert!(!has_snapshot(&world));
        saved.store(events.borrow().last_index(), Ordering::Release);
        world.until("a snapshot", CATCH_UP_TIMEOUT, has_snapshot).await;
    });
}

#[test]
fn a_snapshot_that_is_due_while_another_waits_keeps_no_node_busy() {
    let run = SeededRun(1, World::new(1, false));
    let world = Rc::clone(&run.1);
    run.1.run(async move {
        let leader = start_fast_cluster(&world).await;
        let (node, saved) = (world.node(leader).expect("it runs"), Arc::new(AtomicU64::new(0)));
        node.events.borrow_mut().saved_index = Some(Arc::clone(&saved));
        let mut metrics = node.raft.metrics();
        Runtime::spawn(async move {
            let (mut changed_at, mut count) = (Instant::now(), 0);
            while metrics.changed().await.is_ok() {
                let now = Instant::now();
                (changed_at, count) = (now, if now == changed_at { count + 1 } else { 0 });
                assert!(count < 1_000, "Raft never waits");
            }
        });

        let mut client = Client { world: Rc::clone(&world), id: 1, sequence: 0 };
        for number in 0..=2 * limits::RAFT_REPLAY_BYTES_MAX / 500_000 + 2 {
            let content = format!("{number}{}", "x".repeat(500_000));
            assert_eq!(client.commit(put("a", &content, ConfigCondition::Any)).await.1, Ok(1));
        }

        let last = node.events.borrow().last_index();
        saved.store(last, Ordering::Release);
        let is_compacted = |_: &World| {
            node.raft.metrics().borrow().snapshot.is_some_and(|it| it.index >= last - 3)
        };
        world.until("the second snapshot", CATCH_UP_TIMEOUT, is_compacted).await;
    });
}

#[test]
fn a_large_write_keeps_its_leader_at_10_mbit_only_if_it_comes_in_pieces() {
    for is_split in [true, false] {
        let run = SeededRun(1, World::new(1, false));
        let world = Rc::clone(&run.1);
        run.1.run(async move {
            let leader = start_fast_cluster(&world).await;
            world.network.rate.set(Some(1_250_000));
            let leadership = || world.node(leader).expect("it runs").leadership();
            let (before, write) = (
                leadership(),
                MetaCommand::Config(put("a", &"x".repeat(1 << 20), ConfigCondition::Any)),
            );
            let mut commands = vec![ClusterCommand::Admin(MetaCommand::Upgrade(HistoryCursor {
                history: 1,
                last_id: 0,
            }))];
            match is_split {
                true => {
                    commands.extend(CommandPiece::split(&write, 1, 1).map(ClusterCommand::Piece))
                }
                false => commands.push(ClusterCommand::Admin(write)),
            }

            for command in commands {
                let proposal = world.propose_command(leader, command);
                while leadership() == before && world.answer(leader, proposal).is_none() {
                    Runtime::sleep(Duration::from_millis(1)).await;
                }
            }

            assert_eq!(leadership() == before, is_split);
            assert_eq!(read(&world, leader, "a").is_some(), is_split);
        });
    }
}
