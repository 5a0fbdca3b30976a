//! Records when the node last served, as the modification time of its id file. The journal cannot
//! tell, because an idle node writes nothing to it.

use std::fs::{self, File};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use rollcall_io::executor::rt;

use super::member::ClusterMember;
use super::node_id;

const MARK_INTERVAL: Duration = Duration::from_secs(60);

/// The time since the node last served. A clock that went back counts like one that went forward.
pub(super) fn since_last_mark(directory: &Path) -> Duration {
    let marked_at = fs::metadata(directory.join(node_id::FILE)).and_then(|it| it.modified());
    marked_at.map_or(Duration::MAX, |at| at.elapsed().unwrap_or_else(|ahead| ahead.duration()))
}

impl ClusterMember {
    pub(super) async fn mark_uptime(self: Rc<Self>) {
        self.wait_until(|| self.has_table()).await;
        loop {
            let path = self.raft_options.directory.join(node_id::FILE);
            // After a failure, the saved data only seems older than it is.
            let _ =
                rt::spawn_blocking(move || File::open(path)?.set_modified(SystemTime::now())).await;
            rt::sleep(MARK_INTERVAL).await;
        }
    }
}
