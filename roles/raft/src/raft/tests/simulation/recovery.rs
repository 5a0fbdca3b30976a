//! A member reports a disk that fails or freezes, and resumes by itself when the disk works again.

use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use rollcall_meta_core::consensus::{Leadership, NotCommitted};

use super::super::runtime::Runtime;
use super::storage::StorageFault;
use super::world::{NODE_COUNT, World};
use super::{for_each_seed, restart_all, settle, start_fast_cluster};

/// Longer than the detection of a frozen disk, and than the longest pause before a restart.
const TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, Debug)]
enum DiskFault {
    Fails(StorageFault),
    Freezes,
}

const FAULTS: [DiskFault; 5] = [
    DiskFault::Fails(StorageFault::FailsAfter(0)),
    DiskFault::Fails(StorageFault::Full),
    DiskFault::Fails(StorageFault::Tears),
    DiskFault::Fails(StorageFault::LosesSyncs),
    DiskFault::Freezes,
];

fn set_fault(world: &World, id: u64, fault: Option<DiskFault>) {
    let disk = world.disk(id).expect("a running node");
    disk.is_frozen.set(matches!(fault, Some(DiskFault::Freezes)));
    disk.storage.set_fault(match fault {
        Some(DiskFault::Fails(fault)) => Some(fault),
        _ => None,
    });
}

fn failure(world: &World, id: u64) -> Option<String> {
    world.member(id)?.status().fatal_error
}

async fn commit(world: &World, at: u64) {
    let proposal = world.propose(at);
    let is_answered = |world: &World| world.answer(at, proposal).is_some();
    world.until("an answer", TIMEOUT, is_answered).await;
    let answer = world.answer(at, proposal);
    assert!(matches!(answer, Some(Ok(_))), "{answer:?}");
}

/// Breaks a node's disk under a proposal, and checks what its consumer sees while the fault lasts.
async fn fail(world: &World, id: u64, fault: DiskFault) {
    set_fault(world, id, Some(fault));
    let pending = world.propose(id);
    let has_failed = |world: &World| {
        let knows_leader = world.processes.borrow()[&id].machine.leadership != Leadership::NoLeader;
        failure(world, id).is_some() && world.answer(id, pending).is_some() && !knows_leader
    };
    world.until("the failure", TIMEOUT, has_failed).await;
    assert_eq!(world.answer(id, pending), Some(Err(NotCommitted::Unknown)));

    for _ in 0..TIMEOUT.as_secs() {
        let refused = world.propose(id);
        Runtime::sleep(Duration::from_secs(1)).await;
        assert_eq!(world.answer(id, refused), Some(Err(NotCommitted::LogFailed)));
        assert!(has_failed(world));
    }
    let cause = failure(world, id).unwrap_or_default();
    assert!(cause.contains("repair the disk"), "{cause}");
}

async fn fail_and_resume(world: &Rc<World>, id: u64, fault: DiskFault) {
    fail(world, id, fault).await;
    commit(world, id % NODE_COUNT + 1).await;
    set_fault(world, id, None);
    settle(world).await;
}

#[test]
fn a_follower_and_a_leader_resume_after_any_disk_fault() {
    for fault in FAULTS {
        for_each_seed(|world| async move {
            let leader = start_fast_cluster(&world).await;

            fail_and_resume(&world, leader % NODE_COUNT + 1, fault).await;
            assert_eq!(world.leader(), Some(leader));
            fail_and_resume(&world, leader, fault).await;

            restart_all(&world).await;
        });
    }
}

#[test]
fn the_only_voter_resumes_after_any_disk_fault() {
    for_each_seed(|world| async move {
        start_fast_cluster(&world).await;
        (2..=NODE_COUNT).for_each(|id| world.lose_power(id));
        let has_no_leader = |world: &World| world.leader().is_none();
        world.until("no leader", TIMEOUT, has_no_leader).await;
        let member = world.member(1).expect("a running node");
        world.executor.spawn_at(1, async move {
            member.recover().await.expect("it has a log");
        });
        let leads = |world: &World| {
            let generation = world.processes.borrow()[&1].machine.state.generation();
            generation == 1 && world.leader() == Some(1) && failure(world, 1).is_none()
        };
        world.until("its leadership", TIMEOUT, leads).await;

        for fault in FAULTS {
            commit(&world, 1).await;
            fail(&world, 1, fault).await;
            set_fault(&world, 1, None);
            world.until("its leadership", TIMEOUT, leads).await;
        }
        commit(&world, 1).await;
    });
}

#[test]
fn a_node_resumes_after_a_failure_at_any_point_of_a_snapshot_and_a_purge() {
    for_each_seed(|world| async move {
        start_fast_cluster(&world).await;
        for calls in 0..30 {
            let id = 1 + calls as u64 % NODE_COUNT;
            let fault = DiskFault::Fails(StorageFault::FailsAfter(calls));
            set_fault(&world, id, Some(fault));
            world.purge_log(id);
            Runtime::sleep(Duration::from_millis(200)).await;
            set_fault(&world, id, None);
            settle(&world).await;
        }
        restart_all(&world).await;
    });
}

#[test]
fn a_node_resumes_after_a_failure_at_any_point_of_installing_a_snapshot() {
    for_each_seed(|world| async move {
        start_fast_cluster(&world).await;
        for calls in (0..40).step_by(2) {
            let leader = world.leader().expect("a settled cluster");
            let behind = leader % NODE_COUNT + 1;
            let cut = [(leader, behind)];
            world.network.cut.replace(cut.into());
            commit(&world, leader).await;
            commit(&world, leader).await;
            // The first round takes the snapshot that the second purges for.
            for _ in 0..2 {
                world.purge_log(leader);
                Runtime::sleep(Duration::from_millis(100)).await;
            }

            let fault = DiskFault::Fails(StorageFault::FailsAfter(calls));
            set_fault(&world, behind, Some(fault));
            world.network.cut.take();
            Runtime::sleep(Duration::from_secs(2)).await;
            set_fault(&world, behind, None);
            settle(&world).await;
        }
        let processes = world.processes.borrow();
        assert!(processes.values().any(|it| it.machine.snapshots > 0));
    });
}

#[test]
fn a_leader_whose_disk_freezes_during_a_snapshot_is_replaced_without_any_proposal() {
    for_each_seed(|world| async move {
        let first = start_fast_cluster(&world).await;

        set_fault(&world, first, Some(DiskFault::Freezes));
        world.at_node(first, |node| async move {
            node.raft.trigger().snapshot().await.expect("it runs");
        });

        let is_replaced = |world: &World| world.leader().is_some_and(|id| id != first);
        world.until("a new leader", TIMEOUT, is_replaced).await;
        set_fault(&world, first, None);
        settle(&world).await;
    });
}

/// Proposes at a node whose disk is frozen for this time. It must report no failure, and know the leader.
async fn assert_tolerates_write(world: &Rc<World>, id: u64, seconds: u64) {
    world.propose(id);
    for _ in 0..10 * seconds {
        Runtime::sleep(Duration::from_millis(100)).await;
        let status = world.member(id).expect("a running node").status();
        assert!(status.is_ready(), "{status:?}");
    }
    set_fault(world, id, None);
    settle(world).await;
}

#[test]
fn one_slow_or_large_write_is_not_a_failure() {
    for_each_seed(|world| async move {
        let leader = start_fast_cluster(&world).await;
        let follower = leader % NODE_COUNT + 1;
        set_fault(&world, follower, Some(DiskFault::Freezes));
        assert_tolerates_write(&world, follower, 4).await;

        set_fault(&world, leader, Some(DiskFault::Freezes));
        world.at_node(leader, |node| async move {
            node.disk.snapshot_size().set(256 << 20);
            node.raft.trigger().snapshot().await.expect("it runs");
        });
        // Tasks run in any order, and a proposal that reached the disk first would keep the snapshot from starting.
        Runtime::sleep(Duration::from_millis(1)).await;
        assert_tolerates_write(&world, leader, 12).await;
        assert_eq!(world.leader(), Some(leader));
    });
}
