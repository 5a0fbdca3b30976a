//! Tests on real files: the results a core receives, and the contents on disk.

use std::fs;
use std::future::Future;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc;

use tempfile::TempDir;

use super::*;
use crate::executor::{self, Wakeup};

const SEGMENT: JournalFile = JournalFile::Segment(7);
const AHEAD: u64 = 4 << 20;

fn write(file: JournalFile, at: u64, bytes: &[u8]) -> DiskOperation {
    let bytes = bytes.to_vec();
    DiskOperation::Write { file, at, bytes }
}

/// A directory on an executor of its own.
struct TestDisk {
    directory: AsyncDirectory,
    wakeup: Wakeup,
}

impl TestDisk {
    /// Does one operation and waits for its end.
    async fn run(&mut self, queue: DiskQueue, operation: DiskOperation) -> DiskCompletion {
        self.directory.begin(queue, operation);
        self.end().await
    }

    async fn end(&mut self) -> DiskCompletion {
        loop {
            if let Some(finished) = self.directory.finished().next() {
                return finished;
            }
            self.wakeup.wait(|| self.directory.prepare_sleep()).await;
        }
    }
}

fn on_a_core<T, R>(path: PathBuf, main: impl FnOnce(TestDisk) -> T + 'static) -> R
where
    T: Future<Output = R> + 'static,
    R: 'static,
{
    let wake_handle = WakeHandle::new().expect("a descriptor");
    let waker = wake_handle.clone();
    let ran = executor::run_control(&wake_handle, |wakeup| async move {
        let directory = AsyncDirectory::open(&path, &waker, AHEAD).expect("a directory");
        main(TestDisk { directory, wakeup }).await
    });
    ran.expect("an executor")
}

fn folder() -> (TempDir, PathBuf) {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let path = temporary.path().join("new").join("shard");
    (temporary, path)
}

#[test]
fn a_file_that_grows_has_room_ahead_and_is_as_long_as_what_was_written() {
    let (_temporary, path) = folder();
    let bytes = vec![7; 600 << 10];
    let file = path.join("0000000007.segment");

    let allocated = on_a_core(path, {
        async move |mut disk| {
            let mut allocated = Vec::new();
            for number in 0..4 {
                let at = number * bytes.len() as u64;
                let end = disk.run(DiskQueue::Foreground, write(SEGMENT, at, &bytes)).await;
                assert!(end.result.is_ok(), "{end:?}");
                let end =
                    disk.run(DiskQueue::Foreground, DiskOperation::Sync { file: SEGMENT }).await;
                assert!(end.result.is_ok(), "{end:?}");
                let metadata = fs::metadata(&file).expect("a segment");
                assert_eq!(metadata.len(), at + bytes.len() as u64);
                allocated.push(metadata.blocks() * 512);
            }
            assert!(fs::read(&file).expect("a segment").iter().all(|byte| *byte == 7));
            allocated
        }
    });

    let [small, large, ..] = allocated[..] else { panic!("{allocated:?}") };
    assert!(small < 1 << 20, "{allocated:?}");
    assert!(large >= (1200 << 10) + AHEAD, "{allocated:?}");
    assert_eq!(allocated[1..], [large; 3], "there was room");
}

#[test]
fn what_was_written_is_in_the_file_and_its_buffer_comes_back() {
    for queue in [DiskQueue::Foreground, DiskQueue::Background] {
        let (_temporary, path) = folder();
        let large = vec![7; 3 << 20];

        let ends = on_a_core(path.clone(), {
            let large = large.clone();
            async move |mut disk| {
                let first = disk.run(queue, write(SEGMENT, 0, b"0123456789")).await;
                let second = disk.run(queue, write(SEGMENT, 5, &large)).await;
                let empty = disk.run(queue, write(JournalFile::Manifest, 0, b"")).await;
                [first, second, empty]
            }
        });

        assert!(ends.iter().all(|end| end.queue == queue && end.result.is_ok()));
        let lengths = ends.map(|end| end.buffer.len());
        assert_eq!(lengths, [10, large.len(), 0]);
        let segment = fs::read(path.join("0000000007.segment")).expect("a segment");
        assert!(segment.starts_with(b"01234\x07") && segment.len() == 5 + large.len());
        assert_eq!(fs::read(path.join("manifest")).expect("made"), b"");
    }
}

#[test]
fn each_queue_supports_every_operation() {
    for queue in [DiskQueue::Foreground, DiskQueue::Background] {
        let (_temporary, path) = folder();

        let results = on_a_core(path.clone(), async move |mut disk| {
            let bytes = b"whole".to_vec();
            let file = JournalFile::Manifest;
            let operations = [
                write(SEGMENT, 0, b"a"),
                DiskOperation::Sync { file: SEGMENT },
                DiskOperation::Sync { file: SEGMENT },
                write(file, 0, b"longer than what replaces it"),
                DiskOperation::Replace { file, bytes },
                DiskOperation::Sync { file },
                write(file, 0, b"W"),
                DiskOperation::Remove { files: vec![SEGMENT, JournalFile::Segment(8)] },
            ];
            let mut results = Vec::new();
            for operation in operations {
                results.push(disk.run(queue, operation).await.result);
            }
            results
        });

        assert!(results.iter().all(Result::is_ok), "{queue:?}: {results:?}");
        assert_eq!(fs::read(path.join("manifest")).expect("there"), b"Whole");
        let names = fs::read_dir(&path).expect("a directory").count();
        assert_eq!(names, 1, "the segment and the temporary file are gone");
    }
}

#[test]
fn a_turn_does_not_wait_for_what_the_background_does() {
    let (_temporary, path) = folder();

    let order = on_a_core(path, async |mut disk| {
        let (release, stuck) = mpsc::channel::<()>();
        rt::spawn(async move {
            let waited = rt::spawn_blocking(move || stuck.recv()).await;
            assert!(matches!(waited, Ok(Ok(()))));
        });
        disk.directory.begin(DiskQueue::Background, write(JournalFile::Segment(1), 0, b"slow"));

        let first = disk.run(DiskQueue::Foreground, write(SEGMENT, 0, b"a")).await;
        let second = disk.run(DiskQueue::Foreground, DiskOperation::Sync { file: SEGMENT }).await;
        release.send(()).expect("it waits");
        let third = disk.end().await;

        [first, second, third].map(|end| (end.queue, end.result))
    });

    let turn = (DiskQueue::Foreground, Ok(()));
    assert_eq!(order, [turn.clone(), turn, (DiskQueue::Background, Ok(()))]);
}

#[test]
fn a_completion_wakes_the_core() {
    let (_temporary, path) = folder();
    let writes = 50;

    let mut took = on_a_core(path, async move |mut disk| {
        let mut took = Vec::new();
        for turn in 0..writes {
            let end = disk.run(DiskQueue::Foreground, write(SEGMENT, turn, b"a")).await;
            end.result.expect("written");
            took.push(end.duration);
        }
        took
    });

    // Without a wake-up, every write would wait 100 ms for the periodic one. Load may delay some
    // writes, but not all.
    took.sort();
    assert!(took[4] < Duration::from_millis(50), "{took:?}");
}

#[test]
fn what_cannot_be_done_names_the_file_and_the_reason() {
    let (_temporary, path) = folder();

    let errors = on_a_core(path.clone(), async move |mut disk| {
        fs::remove_dir(&path).expect("an empty directory");
        let bytes = b"x".to_vec();
        let file = JournalFile::Manifest;
        let operations = [
            (DiskQueue::Foreground, write(SEGMENT, 0, b"a")),
            (DiskQueue::Background, write(SEGMENT, 0, b"a")),
            (DiskQueue::Background, DiskOperation::Sync { file: SEGMENT }),
            (DiskQueue::Background, DiskOperation::Replace { file, bytes }),
        ];
        let mut errors = Vec::new();
        for (queue, operation) in operations {
            errors.push(disk.run(queue, operation).await.result.expect_err("gone"));
        }
        errors
    });

    for (error, action) in errors.iter().zip(["writing", "opening", "opening", "replacing"]) {
        let message = error.to_string();
        assert_eq!(error.kind, DiskErrorKind::Other);
        assert!(message.starts_with(action) && message.contains("No such file"), "{message}");
    }
    assert!(errors[0].to_string().contains("0000000007.segment"));
}

/// A file system of 1 MiB.
struct TinyFileSystem(TempDir);

impl TinyFileSystem {
    fn mount() -> Self {
        let tiny = Self(tempfile::tempdir().expect("a temporary directory"));
        let is_mounted = tiny.call("mount", &["-t", "tmpfs", "-o", "size=1m", "tmpfs"]);
        assert!(is_mounted, "cannot mount a tmpfs: run `.ci/run system` as root");
        tiny
    }

    fn call(&self, program: &str, arguments: &[&str]) -> bool {
        let mut command = Command::new(program);
        let output = command.args(arguments).arg(self.0.path()).output();
        output.is_ok_and(|output| output.status.success())
    }
}

impl Drop for TinyFileSystem {
    fn drop(&mut self) {
        self.call("umount", &["--lazy"]);
    }
}

#[test]
#[ignore = "system tier: needs root to mount a file system"]
fn a_full_disk_is_reported_and_recovers() {
    let tiny = TinyFileSystem::mount();

    let results = on_a_core(tiny.0.path().join("shard"), async |mut disk| {
        let mut results = Vec::new();
        for queue in [DiskQueue::Foreground, DiskQueue::Background] {
            let full = disk.run(queue, write(SEGMENT, 0, &vec![1; 2 << 20])).await;
            assert_eq!(full.buffer.len(), 2 << 20, "it can be tried again");
            let files = vec![SEGMENT];
            let removed = disk.run(queue, DiskOperation::Remove { files }).await;
            let again = disk.run(queue, write(SEGMENT, 0, &[1; 1 << 10])).await;
            results.push([full, removed, again].map(|end| end.result));
        }
        results
    });

    for [full, removed, again] in results {
        let full = full.expect_err("2 MiB do not fit");
        assert_eq!(full.kind, DiskErrorKind::Full, "{full}");
        assert_eq!((removed, again), (Ok(()), Ok(())));
    }
}

#[test]
#[ignore = "system tier: needs root to mount a file system"]
fn a_read_only_disk_is_reported() {
    let tiny = TinyFileSystem::mount();
    let path = tiny.0.path().join("shard");
    JournalFolder::new(&path).create().expect("room");
    assert!(tiny.call("mount", &["-o", "remount,ro"]));

    let errors = on_a_core(path, async |mut disk| {
        let turn = disk.run(DiskQueue::Foreground, write(SEGMENT, 0, b"a")).await;
        let (file, bytes) = (JournalFile::Manifest, b"x".to_vec());
        let replace = disk.run(DiskQueue::Background, DiskOperation::Replace { file, bytes });
        [turn.result, replace.await.result]
    });

    for error in errors {
        assert_eq!(error.expect_err("read-only").kind, DiskErrorKind::ReadOnly);
    }
}

#[test]
fn a_folder_is_read_in_chunks_and_cut() {
    let (_temporary, path) = folder();
    let folder = JournalFolder::new(&path);
    assert_eq!(folder.list(), Ok(vec![]), "no directory is an empty one");
    folder.create().expect("room");
    let content: Vec<u8> = (0..600_000_u32).map(|index| index as u8).collect();
    folder.replace(JournalFile::Segment(12), &content).expect("room");
    folder.replace(JournalFile::Manifest, b"names").expect("room");
    for other_name in ["manifest.next", "12.segment", "00000000012.segment", "x"] {
        fs::write(path.join(other_name), "").expect("room");
    }

    let mut chunks = Vec::new();
    let read = folder.read(JournalFile::Segment(12), |chunk| chunks.push(chunk.to_vec()));
    folder.truncate(JournalFile::Segment(12), 1_000).expect("there");

    assert_eq!(read, Ok(()));
    assert!(chunks[..chunks.len() - 1].iter().all(|chunk| chunk.len() % (32 << 10) == 0));
    assert_eq!(chunks.concat(), content);
    assert_eq!(folder.len(JournalFile::Segment(12)), Ok(1_000));
    assert_eq!(folder.len(JournalFile::Segment(13)), Ok(0));
    assert_eq!(folder.list(), Ok(vec![JournalFile::Manifest, JournalFile::Segment(12)]));
    folder
        .remove(&[JournalFile::Manifest, JournalFile::Segment(13)])
        .expect("what is not there is no error");
    assert_eq!(folder.list(), Ok(vec![JournalFile::Segment(12)]));
}
