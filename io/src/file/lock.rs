//! The lock that gives one process exclusive use of a data directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use super::folder::{FILE_MODE, JournalFolder, check_regular_file};

/// The lock file. It is never removed, and means nothing while it is unlocked.
const LOCK: &str = "lock";
/// How long to wait for the lock. The kernel closes the files of a killed process shortly after it
/// exits.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How often to retry the lock.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A directory locked by this process. The kernel releases the lock when the process exits for any
/// reason.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    was_used: bool,
    _lock: File,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process uses it.
    #[error("data directory {path} is in use by {}; stop it or choose another --data-dir", lock_holder(*.pid))]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The process id in the lock file.
        pid: Option<u32>,
    },
    /// The directory cannot be created or locked.
    #[error(
        "data directory {path} cannot be used: {reason}; make it writable for this user (under systemd, with ReadWritePaths= too) or choose another --data-dir"
    )]
    Unusable {
        /// The directory.
        path: PathBuf,
        /// The file system's error.
        reason: String,
    },
}

fn lock_holder(pid: Option<u32>) -> String {
    pid.map_or_else(|| "another process".to_owned(), |pid| format!("process {pid}"))
}

impl DataDirectory {
    /// Locks the directory, creating it if needed. Blocks up to 1.5 s while another process holds
    /// the lock.
    pub fn lock(path: &Path) -> Result<Self, LockError> {
        let unusable = |reason: String| LockError::Unusable { path: path.to_owned(), reason };
        JournalFolder::new(path).create().map_err(|error| unusable(error.to_string()))?;
        let file = path.join(LOCK);
        let was_used = file.exists();
        let lock = acquire(&file)
            .map_err(|error| unusable(format!("{}: {error}", file.display())))?
            .ok_or_else(|| LockError::InUse { path: path.to_owned(), pid: pid_in(&file) })?;
        Ok(Self { path: path.to_owned(), was_used, _lock: lock })
    }

    /// Whether a process has locked the directory.
    pub fn is_locked(path: &Path) -> bool {
        let path = path.join(LOCK);
        let file = check_regular_file(&path).and_then(|()| File::open(&path));
        file.is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    /// When a process last locked the directory.
    pub fn last_locked_at(path: &Path) -> io::Result<SystemTime> {
        fs::metadata(path.join(LOCK))?.modified()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether an earlier process has used it.
    pub fn was_used(&self) -> bool {
        self.was_used
    }

    /// The directory's mode, if other users have any access. Its files reveal who publishes what.
    pub fn insecure_mode(&self) -> Option<u32> {
        let mode = fs::metadata(&self.path).ok()?.mode() & 0o777;
        (mode & 0o077 != 0).then_some(mode)
    }
}

/// Locks the file and writes this process's id into it. Returns `None` if another process keeps the
/// lock.
fn acquire(path: &Path) -> io::Result<Option<File>> {
    check_regular_file(path)?;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false);
    let mut file = options.mode(FILE_MODE).open(path)?;
    let started = Instant::now();
    loop {
        match file.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) if started.elapsed() < LOCK_TIMEOUT => {
                thread::sleep(LOCK_RETRY_INTERVAL);
            }
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
    // The id is only informational, so a full disk must not prevent startup.
    let _ = file.set_len(0);
    let _ = writeln!(file, "{}", process::id());
    Ok(Some(file))
}

fn pid_in(path: &Path) -> Option<u32> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::io::{BufRead, BufReader, Read};
    use std::process::{Child, Command, Stdio};

    use super::*;

    const IN_CHILD: &str = "ROLLCALL_TEST_HOLDS";

    /// Runs `test` in a child process, with the directory in its environment. The child lives until
    /// its standard input closes.
    fn child(test: &str, directory: &Path) -> Child {
        let mut child = Command::new(env::current_exe().expect("this test"));
        child.args(["--exact", "--nocapture", test]);
        child.env(IN_CHILD, directory).stdin(Stdio::piped());
        child.stdout(Stdio::piped()).spawn().expect("a process")
    }

    #[test]
    fn a_second_process_is_told_who_has_it_and_a_killed_one_has_it_no_longer() {
        if let Some(path) = env::var_os(IN_CHILD) {
            let _held = DataDirectory::lock(Path::new(&path)).expect("a free directory");
            println!("\nheld");
            let _ = io::stdin().read(&mut [0]);
            return;
        }
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let path = temporary.path().join("data");
        let test = "file::lock::tests::a_second_process_is_told_who_has_it_and_a_killed_one_has_it_no_longer";
        let mut other = child(test, &path);
        let output = BufReader::new(other.stdout.take().expect("piped"));
        let is_held = output.lines().map_while(Result::ok).any(|line| line == "held");
        assert!(is_held, "the other process has it");

        let refused = DataDirectory::lock(&path).expect_err("the other has it");
        other.kill().expect("it runs");
        let taken = DataDirectory::lock(&path);
        other.wait().expect("it has ended");

        let pid = other.id();
        let directory = path.display();
        let expected = format!(
            "data directory {directory} is in use by process {pid}; stop it or choose another --data-dir"
        );
        assert_eq!(refused.to_string(), expected);
        assert_eq!(taken.expect("given back").path(), path);
        let number = fs::read_to_string(path.join(LOCK)).expect("ours");
        assert_eq!(number.trim(), process::id().to_string());
    }

    #[test]
    fn a_path_that_is_no_directory_is_refused_with_what_to_do() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");

        let refused = DataDirectory::lock(file.path()).expect_err("a file");

        let output = refused.to_string();
        assert!(matches!(refused, LockError::Unusable { .. }), "{output}");
        assert!(output.contains("choose another --data-dir"), "{output}");
    }
}
