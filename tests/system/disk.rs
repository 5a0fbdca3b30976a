//! A full or failing disk: publishes and pushes continue, the node reports the problem, and the
//! journal recovers when the disk does.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use rollcall_tests::drivers::require_root;
use rollcall_tests::{List, Options, RawClient, Rollcall, eventually, http};
use tempfile::TempDir;

const SERVICES: usize = 40;
/// Several times the journal size of a node with little data.
const DISK_BYTES: u64 = 4 << 20;

/// A small file system that fills quickly. It is unmounted when dropped.
pub(crate) struct SimDisk {
    folder: TempDir,
}

impl SimDisk {
    /// Mounts the file system.
    fn mount() -> Self {
        Self::with_bytes(DISK_BYTES)
    }

    /// Mounts a file system of this size.
    pub(crate) fn with_bytes(bytes: u64) -> Self {
        require_root("a full disk");
        let folder = tempfile::tempdir().expect("a temporary folder");
        let size = format!("size={bytes}");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]);
        run(mount.arg(folder.path()));
        Self { folder }
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Fills all remaining space.
    pub(crate) fn fill(&self) {
        let mut ballast = File::create(self.ballast()).expect("a writable folder");
        let mut bytes = vec![0; 64 << 10];
        while !bytes.is_empty() {
            if ballast.write_all(&bytes).is_err() {
                bytes.truncate(bytes.len() / 2);
            }
        }
    }

    pub(crate) fn make_room(&self) {
        fs::remove_file(self.ballast()).expect("the ballast file");
    }

    fn ballast(&self) -> PathBuf {
        self.folder.path().join("ballast")
    }
}

impl Drop for SimDisk {
    fn drop(&mut self) {
        unmount_lazily(self.folder.path());
    }
}

/// A file system on a thin-provisioned device. Once the backing disk is full, writes still succeed
/// but syncs fail.
struct ThinDisk {
    behind: SimDisk,
}

impl ThinDisk {
    /// Creates and mounts the file system.
    fn mount() -> Self {
        assert!(
            Path::new("/dev/loop-control").exists(),
            "cannot test a failing disk: this kernel has no loop devices"
        );
        let disk = Self { behind: SimDisk::mount() };
        run(Command::new("truncate").args(["-s", "256M"]).arg(disk.image()));
        // Without an ext4 journal, the file system keeps working after a failure as soon as there
        // is space.
        let mut make = Command::new("mkfs.ext4");
        make.args(["-q", "-O", "^has_journal", "-E", "nodiscard"]);
        run(make.arg(disk.image()));
        fs::create_dir(disk.place()).expect("a writable folder");
        disk.mount_image();
        disk
    }

    fn mount_image(&self) {
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop,errors=continue"]);
        run(mount.arg(self.image()).arg(self.place()));
    }

    /// Remounts to drop the page cache, which still holds data that failed to reach the device.
    fn remount(&self) {
        run(Command::new("umount").arg(self.place()));
        self.mount_image();
    }

    fn data_dir(&self) -> PathBuf {
        self.place().join("data")
    }

    fn place(&self) -> PathBuf {
        self.behind.folder.path().join("thin")
    }

    fn image(&self) -> PathBuf {
        self.behind.folder.path().join("image")
    }
}

impl Drop for ThinDisk {
    fn drop(&mut self) {
        unmount_lazily(&self.place());
    }
}

/// Blocks all writes to a file system until it is dropped.
struct Frozen(PathBuf);

impl Frozen {
    fn at(place: PathBuf) -> Self {
        run(Command::new("fsfreeze").arg("--freeze").arg(&place));
        Self(place)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let mut thaw = Command::new("fsfreeze");
        let _ = thaw.arg("--unfreeze").arg(&self.0).status();
    }
}

fn run(command: &mut Command) {
    let status = command.status().expect("the tool is installed");
    assert!(status.success(), "{command:?}: {status}");
}

/// Unmounts even if a node that is still exiting keeps the file system busy.
fn unmount_lazily(place: &Path) {
    let _ = Command::new("umount").arg("--lazy").arg(place).status();
}

fn services() -> Vec<String> {
    (0..SERVICES).map(|number| format!("service {number}")).collect()
}

/// The value of this round. It is large enough that a round does not fit in the last page of a
/// file.
fn value(round: i64) -> String {
    format!("{round}{}", "x".repeat(1_000))
}

/// Publishes to all services and reads until the observer has received all of the changes.
fn pass(round: i64, publisher: &mut RawClient, observer: &mut RawClient) -> Vec<List> {
    let services = services();
    publisher.publish_all(&services, "a", round, &value(round));
    observer.lists_until(&services, &[&value(round)])
}

fn observer(node: &Rollcall) -> RawClient {
    let mut observer = node.client();
    observer.subscribe_all(&services());
    observer
}

/// The bodies of the health and readiness responses.
fn health(node: &Rollcall) -> [String; 2] {
    ["/health/check", "/readyz"].map(|path| {
        let reply = http::get(node.addresses.data, path);
        assert_eq!(reply.status, 200, "it serves: {reply:?}");
        reply.body
    })
}

fn is_degraded(node: &Rollcall) -> bool {
    node.metric("rollcall_journal_degraded") > 0
}

fn reports_full_disk(node: &Rollcall) -> bool {
    let is_told = |said: &String| said.contains("degraded") && said.contains("No space left");
    health(node).iter().all(is_told)
}

fn assert_reports_full_disk(node: &Rollcall) {
    eventually("the node reports the full disk", || reports_full_disk(node));
    assert!(is_degraded(node));
}

fn heals(node: &Rollcall) {
    eventually("the journal heals by itself", || !is_degraded(node));
    let said = health(node);
    assert!(said.iter().all(|said| !said.contains("degraded")), "{said:?}");
}

fn survives_a_crash(node: &mut Rollcall, round: i64, shown: &[List]) {
    node.kill_now();
    node.restart();
    assert_restored(node, round, shown);
}

/// Asserts that all publishers are listed with their last pushed values before any has reconnected.
fn assert_restored(node: &Rollcall, round: i64, shown: &[List]) {
    let again = observer(node).lists_until(&services(), &[&value(round)]);
    assert_eq!(again.len(), SERVICES, "{again:#?}");
    for list in again {
        let before = shown.iter().rfind(|before| before.data_id == list.data_id);
        assert!(
            before.is_some_and(|before| before.version <= list.version),
            "{before:?} before {list:?}"
        );
    }
}

#[test]
fn a_disk_is_reported_as_slow_only_if_it_stays_slow() {
    let disk = ThinDisk::mount();
    let node = Rollcall::on(Options::cores(1), &disk.data_dir());
    let (mut publisher, mut observer) = (node.client(), observer(&node));
    let one = &services()[..1];
    let mut push_while_frozen = |round| {
        let frozen = Frozen::at(disk.place());
        publisher.publish_all(one, "a", round, &value(round));
        observer.lists_until(one, &[&value(round)]);
        frozen
    };

    drop(push_while_frozen(1));
    assert!(!is_degraded(&node), "one slow write is tolerated");

    let frozen = push_while_frozen(2);
    eventually("the disk is reported", || is_degraded(&node));
    assert!(health(&node).iter().all(|it| it.contains("slow disk")));
    drop(frozen);
    heals(&node);
}

fn a_full_disk_stops_no_push_and_heals_once_there_is_room(cores: usize) {
    let disk = SimDisk::mount();
    let mut node = Rollcall::on(Options::cores(cores), &disk.data_dir());
    let (mut publisher, mut observer) = (node.client(), observer(&node));
    pass(1, &mut publisher, &mut observer);

    disk.fill();
    (2..=4).for_each(|round| drop(pass(round, &mut publisher, &mut observer)));
    assert_reports_full_disk(&node);
    pass(5, &mut publisher, &mut observer);

    disk.make_room();
    heals(&node);
    // Both the changes made while the disk was full and later ones survive a crash.
    let shown = pass(6, &mut publisher, &mut observer);
    node.wait_for_journal();
    survives_a_crash(&mut node, 6, &shown);
}
on_one_and_two_cores!(a_full_disk_stops_no_push_and_heals_once_there_is_room);

fn changes_made_on_a_full_disk_are_written_once_there_is_room(cores: usize) {
    let disk = SimDisk::mount();
    let mut node = Rollcall::on(Options::cores(cores), &disk.data_dir());
    let (mut publisher, mut observer) = (node.client(), observer(&node));
    pass(1, &mut publisher, &mut observer);

    disk.fill();
    let shown = (2..=4).map(|round| pass(round, &mut publisher, &mut observer)).last();
    assert_reports_full_disk(&node);
    disk.make_room();
    heals(&node);

    survives_a_crash(&mut node, 4, &shown.expect("three rounds"));
}
on_one_and_two_cores!(changes_made_on_a_full_disk_are_written_once_there_is_room);

fn a_disk_that_fails_to_sync_stops_no_push_and_heals_once_it_can(cores: usize) {
    let disk = ThinDisk::mount();
    let mut node = Rollcall::on(Options::cores(cores), &disk.data_dir());
    let (mut publisher, mut observer) = (node.client(), observer(&node));
    pass(1, &mut publisher, &mut observer);

    disk.behind.fill();
    let mut rounds = 2..;
    let mut pass = || {
        let round = rounds.next().expect("an endless range");
        assert!(round < 10_000, "the backing disk never filled up");
        (round, pass(round, &mut publisher, &mut observer))
    };
    while !reports_full_disk(&node) {
        pass();
    }
    pass();

    disk.behind.make_room();
    heals(&node);
    let (round, shown) = pass();
    node.kill();
    disk.remount();
    node.restart();
    assert_restored(&node, round, &shown);
}
on_one_and_two_cores!(a_disk_that_fails_to_sync_stops_no_push_and_heals_once_it_can);

fn no_stale_list_is_pushed_after_a_kill_on_a_full_disk(cores: usize) {
    let disk = SimDisk::mount();
    let mut node = Rollcall::on(Options::cores(cores), &disk.data_dir());
    let (mut publisher, mut before) = (node.client(), observer(&node));
    pass(1, &mut publisher, &mut before);
    disk.fill();
    let shown = (2..=4).map(|round| pass(round, &mut publisher, &mut before)).last();
    assert_reports_full_disk(&node);
    let marks = || {
        (0..cores)
            .filter(|core| disk.data_dir().join(format!("journal/0/{core}/gap")).exists())
            .count()
    };
    eventually("each shard has a gap marker", || marks() == cores);

    node.kill_now();
    drop(publisher);
    disk.make_room();
    node.restart();

    assert_eq!(node.metric("rollcall_journal_gaps"), cores as u64);
    let mut after = observer(&node);
    let mut publisher = node.client();
    publisher.publish_all(&services(), "a", 4, &value(4));
    let again = after.lists_until(&services(), &[&value(4)]);
    assert_eq!(again.len(), SERVICES, "a stale list was pushed");
    for list in again {
        let shown = shown.iter().flatten().rfind(|shown| shown.data_id == list.data_id);
        assert!(
            shown.is_some_and(|shown| shown.version < list.version),
            "{shown:?} before {list:?}"
        );
    }
    eventually("the gap markers are removed", || marks() == 0);
}
on_one_and_two_cores!(no_stale_list_is_pushed_after_a_kill_on_a_full_disk);

fn a_disk_that_the_journal_fills_by_itself_heals(cores: usize) {
    let disk = SimDisk::mount();
    let mut node = Rollcall::on(Options::cores(cores), &disk.data_dir());
    let (mut publisher, mut observer) = (node.client(), observer(&node));
    // The log's size limit is far larger than this disk.
    let mut rounds = 1..;
    let mut pass = || {
        let round = rounds.next().expect("an endless range");
        assert!(round < 2_000, "the disk never filled up");
        (round, pass(round, &mut publisher, &mut observer))
    };
    while node.logged("journal degraded; pushes continue without it").is_empty() {
        pass();
    }

    heals(&node);
    let (round, shown) = pass();
    node.wait_for_journal();
    survives_a_crash(&mut node, round, &shown);
}
on_one_and_two_cores!(a_disk_that_the_journal_fills_by_itself_heals);

fn a_start_on_a_full_disk_serves_the_stored_lists(cores: usize) {
    let disk = SimDisk::mount();
    let mut node = Rollcall::on(Options::cores(cores), &disk.data_dir());
    let (mut publisher, mut before) = (node.client(), observer(&node));
    let shown = pass(1, &mut publisher, &mut before);
    node.kill();
    disk.fill();
    node.restart();

    assert_reports_full_disk(&node);
    let mut after = observer(&node);
    assert_eq!(after.lists_until(&services(), &[&value(1)]).len(), SERVICES);
    let mut publisher = node.client();
    pass(2, &mut publisher, &mut after);
    disk.make_room();
    heals(&node);
    survives_a_crash(&mut node, 2, &shown);
}
on_one_and_two_cores!(a_start_on_a_full_disk_serves_the_stored_lists);
