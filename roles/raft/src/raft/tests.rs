//! Runs openraft's storage test suite. The submodules test whole nodes, on a real executor with
//! real files and in a simulation.

mod cluster;
pub(super) mod runtime;
mod simulation;
mod world;

use std::cell::RefCell;
use std::rc::Rc;

use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::disk::RaftDisk;
use super::event_queue::ConsensusEventQueue;
use super::file::RaftFile;
use super::log::RaftLog;
use super::state_machine::ClusterStateMachine;
use super::types::{StorageError, TypeConfig};

struct Stores;

impl StoreBuilder<TypeConfig, RaftLog, ClusterStateMachine, TempDir> for Stores {
    async fn build(&self) -> Result<(TempDir, RaftLog, ClusterStateMachine), StorageError> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = RaftFile::open(directory.path(), 1, &Default::default()).expect("a new file");
        let disk = RaftDisk::start(file).expect("a thread");
        let feed = Rc::new(RefCell::new(ConsensusEventQueue::default()));
        let replica = ClusterStateMachine::load(disk.clone(), feed, Rc::default())
            .await
            .expect("an empty file");
        let mut log = RaftLog::new(disk);
        log.purges_need_snapshot = false;
        Ok((directory, log, replica))
    }
}

#[test]
fn the_store_passes_openrafts_suite() {
    Suite::test_all(Stores).expect("the store passes the suite");
}
