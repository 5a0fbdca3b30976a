//! Tests a cluster of meta nodes with kills, partitions and wiped disks.

use std::time::Duration;

use rollcall_meta_core::consensus::{Leadership, NotCommitted};
use rollcall_protocol::model::names::NodeId;

use super::world::{address, run};
use crate::raft::network::Declined;

#[test]
fn commands_of_all_nodes_have_one_order_everywhere() {
    run(|world| async move {
        world.bootstrap_cluster(3).await;

        let proposals: Vec<_> = (0..60).map(|number| 1 + number % 3).collect();
        let proposals: Vec<_> = proposals.into_iter().map(|at| (at, world.propose(at))).collect();
        for (at, proposal) in proposals {
            let answer = world.answer(at, proposal).await;
            // If two proposals overtake each other, every node refuses the older one.
            assert!(answer.is_ok(), "{answer:?}");
        }
        world.wait_in_sync(&[1, 2, 3]).await;

        assert_eq!(world.machine(1).state, world.machine(2).state);
        assert_eq!(world.machine(1).state, world.machine(3).state);
    });
}

/// `rollcall-bench cluster` measures how long the election takes.
#[test]
fn a_killed_leader_is_replaced_in_time_and_continues_from_its_disk() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        world.commit(leader).await;

        world.kill(leader).await;
        let next = world.leader(&others).await;
        world.commit(others[0]).await;
        world.start(leader).await;
        world.leader(&[1, 2, 3]).await;
        world.commit(leader).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        assert_ne!(next, leader);
        assert_eq!(world.machine(leader).state, world.machine(next).state);
    });
}

#[test]
fn five_nodes_tolerate_two_failures_but_not_three() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(5).await;
        let all: Vec<_> = (1..=5).collect();
        let others: Vec<_> = all.iter().copied().filter(|id| *id != leader).collect();
        world.kill(leader).await;
        world.kill(others[0]).await;
        world.leader(&others[1..]).await;
        world.commit(others[1]).await;
        world.wait_in_sync(&others[1..]).await;
        let last = world.machine(others[1]).state;

        world.kill(others[1]).await;
        let stuck = world.propose(others[2]);
        let answer = world.answer(others[2], stuck).await;

        let why = answer.expect_err("two of five are no majority");
        assert!(matches!(why, NotCommitted::NoLeader | NotCommitted::Unknown), "{why}");
        assert_eq!(world.machine(others[2]).state, last);
        for id in [leader, others[0], others[1]] {
            world.start(id).await;
        }
        world.leader(&all).await;
        world.commit(leader).await;
        world.wait_in_sync(&all).await;
    });
}

#[test]
fn acknowledged_commands_survive_a_kill_of_all_nodes() {
    run(|world| async move {
        world.bootstrap_cluster(3).await;
        for at in [1, 2, 3] {
            world.commit(at).await;
        }
        let held = world.machine(3).state;

        for id in [1, 2, 3] {
            world.kill(id).await;
        }
        for id in [3, 1, 2] {
            world.start(id).await;
        }
        world.leader(&[1, 2, 3]).await;
        world.commit(1).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        let history = world.machine(2);
        assert!(history.index.0 > 0 && history.state != held);
    });
}

#[test]
fn a_partitioned_leader_stops_leading_and_commits_nothing() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        world.commit(leader).await;
        let before = world.machine(leader).state;

        world.cut(leader, true);
        let lost = world.propose(leader);
        let next = world.leader(&others).await;
        world
            .until("its own doubt", |machines| machines[&leader].leadership == Leadership::NoLeader)
            .await;
        assert_eq!(world.machine(leader).state, before);
        world.commit(next).await;
        let answer = world.answer(leader, lost).await;
        world.cut(leader, false);
        world.leader(&[1, 2, 3]).await;
        world.commit(leader).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        assert!(answer.is_err(), "{answer:?}");
        assert_eq!(world.machine(leader).state, world.machine(next).state);
    });
}

#[test]
fn a_partitioned_follower_does_not_depose_the_leader() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let isolated = (1..=3).find(|id| *id != leader).expect("three");
        let term = || world.node(isolated).raft.metrics().borrow().vote.leader_id.term;

        world.cut(isolated, true);
        world
            .until("its doubt", |machines| machines[&isolated].leadership == Leadership::NoLeader)
            .await;
        let before = term();
        let alone = world.propose(isolated);
        world.commit(leader).await;
        // This waits as long as several elections take.
        let why = world.answer(isolated, alone).await;
        let after = term();
        world.cut(isolated, false);
        let leads = world.leader(&[1, 2, 3]).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        assert_eq!(why, Err(NotCommitted::NoLeader));
        assert_eq!(before, after, "it stood for election, and would depose the leader");
        assert_ne!(leads, isolated);
    });
}

#[test]
fn a_follower_with_an_older_copy_of_its_disk_catches_up_and_counts_again() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let restored = leader % 3 + 1;
        let other = 6 - leader - restored;
        world.kill(restored).await;
        let older = world.copy_disk(restored);
        world.start(restored).await;
        for _ in 0..20 {
            world.commit(leader).await;
        }
        world.wait_in_sync(&[1, 2, 3]).await;

        world.kill(restored).await;
        world.replace_disk(restored, older);
        world.start(restored).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        world.kill(leader).await;
        world.leader(&[restored, other]).await;
        world.commit(restored).await;
        world.wait_in_sync(&[restored, other]).await;
        assert_eq!(world.machine(restored).state, world.machine(other).state);
    });
}

#[test]
fn a_wiped_node_is_replaced_under_a_new_id() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let wiped = (1..=3).find(|id| *id != leader).expect("three");
        let other = 6 - leader - wiped;
        world.commit(leader).await;
        world.kill(wiped).await;

        world.boot(7, &address(wiped)).await;
        world.voters(7, &[leader, other, 7]).await;
        world.leader(&[leader, other, 7]).await;
        world.kill(leader).await;
        world.leader(&[other, 7]).await;
        world.commit(7).await;
        world.wait_in_sync(&[other, 7]).await;

        assert_eq!(world.machine(7).state, world.machine(other).state);
    });
}

#[test]
fn a_removed_leader_hands_over_and_any_node_can_remove_a_dead_voter() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(4).await;
        let others: Vec<_> = (1..=4).filter(|id| *id != leader).collect();

        let taken_out = world.node(leader).remove_voter(NodeId(leader)).await;

        assert!(taken_out.is_ok(), "{taken_out:?}");
        world.voters(others[0], &others).await;
        world.kill(leader).await;
        let next = world.leader(&others).await;
        let follows: Vec<_> = others.into_iter().filter(|id| *id != next).collect();
        world.kill(follows[0]).await;
        let taken_out = world.node(follows[1]).remove_voter(NodeId(follows[0])).await;
        assert!(taken_out.is_ok(), "{taken_out:?}");
        world.voters(next, &[next, follows[1]]).await;
        world.commit(follows[1]).await;
    });
}

#[test]
fn a_leader_whose_handover_has_failed_is_not_taken_for_the_last_voter() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;

        let declined = world.node(leader).on_remove_voter(leader).await;

        // A stall can cost the leader its lease. `remove_voter` tries again after either response.
        assert!(matches!(declined, Err(Declined::Busy | Declined::NotLeader(_))), "{declined:?}");
    });
}

#[test]
fn a_removal_waits_for_the_addition_that_is_in_progress() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        world.boot(7, &address(7)).await;
        world.halfway(leader, 7).await;

        let removed = world.node(leader).remove_voter(NodeId(others[0])).await;

        assert!(removed.is_ok(), "{removed:?}");
        world.voters(leader, &[leader, others[1], 7]).await;
    });
}

#[test]
fn one_of_three_nodes_recovers_the_cluster_and_new_nodes_join() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        world.commit(leader).await;
        world.wait_in_sync(&[1, 2, 3]).await;
        let left = (1..=3).find(|id| *id != leader).expect("three");
        let before = world.machine(left);
        for lost in (1..=3).filter(|id| *id != left) {
            world.kill(lost).await;
        }

        let resumed = world.node(left).recover(&address(left)).await;

        let resumed = resumed.expect("it holds a cluster");
        assert!(resumed.last_index >= before.index.0, "{resumed:?}");
        world.kill(left).await;
        world.start(left).await;
        world.leader(&[left]).await;
        world.commit(left).await;
        let after = world.machine(left);
        assert_eq!(after.state.parameters(), before.state.parameters());
        assert_eq!(after.state.generation(), resumed.generation);
        assert!(after.index.0 > 1 << 32, "{:?}", after.index);
        world.boot(7, &address(leader)).await;
        world.voters(7, &[left, 7]).await;
        world.commit(7).await;
        world.wait_in_sync(&[left, 7]).await;
        assert_eq!(world.machine(7).state, world.machine(left).state);
    });
}

#[test]
fn a_change_of_the_voters_that_was_left_halfway_is_finished_by_the_next_leader() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();

        world.boot(7, &address(7)).await;
        world.halfway(others[0], 7).await;
        world.kill(leader).await;
        world.leader(&[others[0], others[1], 7]).await;

        world.voters(7, &[1, 2, 3, 7]).await;
        world.commit(7).await;
    });
}

#[test]
fn a_node_behind_the_purged_log_catches_up_by_snapshot() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let late = (1..=3).find(|id| *id != leader).expect("three");
        world.cut(late, true);
        for number in 0..4 {
            // Together these values need several snapshot chunks.
            let (name, value) = (format!("long-{number}"), "x".repeat(900 << 10));
            let proposal = world.propose_value(&name, value, leader);
            world.answer(leader, proposal).await.expect("a leader").expect("room");
        }

        let raft = world.node(leader).raft.clone();
        let applied = raft.metrics().borrow().last_applied.expect("commands").index;
        raft.trigger().snapshot().await.expect("a leader");
        let mut metrics = raft.metrics();
        let is_made = |index| move |snapshot: openraft::LogId<u64>| snapshot.index >= index;
        let made = metrics.wait_for(|metrics| metrics.snapshot.is_some_and(is_made(applied)));
        drop(made.await.expect("it runs"));
        raft.trigger().purge_log(applied).await.expect("a leader");
        let is_gone = metrics.wait_for(|metrics| metrics.purged.is_some_and(is_made(applied)));
        drop(is_gone.await.expect("it runs"));
        world.cut(late, false);
        world.leader(&[1, 2, 3]).await;
        world.commit(late).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        assert_eq!(world.machine(late).snapshots, 1);
        assert_eq!(world.machine(late).state, world.machine(leader).state);
    });
}

#[test]
fn a_leader_that_steps_down_hands_over_what_was_committed() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        world.commit(leader).await;

        world.node(leader).step_down().await;
        world
            .until("another leader", |machines| {
                let mut others = machines.iter().filter(|(id, _)| **id != leader);
                others.any(|(_, machine)| matches!(machine.leadership, Leadership::Leader { .. }))
            })
            .await;
        let next = world.leader(&[1, 2, 3]).await;
        world.commit(leader).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        assert_ne!(next, leader);
    });
}

#[test]
fn a_slow_network_elects_and_commits_all_the_same() {
    run(|world| async move {
        world.slow(Duration::from_millis(15));
        world.bootstrap_cluster(3).await;

        for at in [1, 2, 3] {
            world.commit(at).await;
        }
        world.wait_in_sync(&[1, 2, 3]).await;
    });
}

#[test]
fn bootstrap_waits_for_all_configured_nodes() {
    run(|world| async move {
        world.configure("prod", 3);
        world.boot(2, &address(2)).await;
        world.boot(3, &address(3)).await;
        // This waits as long as a bootstrap takes.
        let early = world.propose(3);
        let answer = world.answer(3, early).await;
        assert_eq!(answer, Err(NotCommitted::NoLeader));
        assert!(world.node(2).is_empty() && world.node(3).is_empty());

        world.boot(1, &address(1)).await;
        world.leader(&[1, 2, 3]).await;
        world.commit(3).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        let cluster = world.machine(1).state.parameters();
        assert!(cluster.is_some());
        assert_eq!(world.machine(3).state.parameters(), cluster);
    });
}

#[test]
fn nodes_with_different_configurations_do_not_bootstrap() {
    run(|world| async move {
        world.configure("prod", 3);
        world.boot(1, &address(1)).await;
        world.boot(2, &address(2)).await;
        world.configure("test", 3);
        world.boot(3, &address(3)).await;

        let early = world.propose(1);
        let answer = world.answer(1, early).await;

        assert_eq!(answer, Err(NotCommitted::NoLeader));
        assert!([1, 2, 3].iter().all(|id| world.node(*id).is_empty()));
    });
}

#[test]
fn a_node_reports_its_failed_disk_and_the_others_continue() {
    run(|world| async move {
        let leader = world.bootstrap_cluster(3).await;
        let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
        world.commit(others[0]).await;
        let health = world.node(leader).status();
        assert!(health.is_ready(), "{health:?}");
        assert_eq!((health.voters.len(), health.last_index), (3, health.applied));

        world.node(leader).disk.close().await;
        let lost = world.propose(leader);
        let answer = world.answer(leader, lost).await;
        let next = world.leader(&others).await;
        world.commit(next).await;
        let health = world.node(leader).status();
        assert!(!health.is_ready(), "{health:?}");
        let fatal_error = health.fatal_error.expect("it cannot write");
        world.kill(leader).await;
        world.start(leader).await;
        world.leader(&[1, 2, 3]).await;
        world.commit(leader).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        assert!(answer.is_err(), "{answer:?}");
        assert!(fatal_error.contains("raft.redb: closed"), "{fatal_error}");
    });
}

#[test]
fn a_network_that_loses_every_tenth_message_commits_all_the_same() {
    run(|world| async move {
        world.bootstrap_cluster(3).await;
        world.lose(10);

        let mut answers = Vec::new();
        for at in [1, 2, 3].into_iter().cycle().take(12) {
            let proposal = world.propose(at);
            answers.push(world.answer(at, proposal).await);
        }
        world.lose(0);
        world.leader(&[1, 2, 3]).await;
        world.commit(1).await;
        world.wait_in_sync(&[1, 2, 3]).await;

        // The response to a committed proposal may be lost, but most arrive.
        let taken = answers.iter().filter(|answer| answer.is_ok()).count();
        assert!(taken >= 6, "{answers:?}");
    });
}
