//! Writes the files of commands. A failure or a crash leaves the previous file whole, and a secret
//! is never readable by other users.

use std::fs::{File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Who may read a file.
#[derive(Clone, Copy, Debug)]
pub(super) enum Readers {
    Owner,
    /// As far as the umask allows.
    All,
}

/// Checks a path that the user named. Replacing a device or a link is never what was meant.
pub(super) fn check(path: &Path) -> io::Result<()> {
    if path == Path::new("-") || path.symlink_metadata().is_ok_and(|it| !it.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    tempfile::tempfile_in(directory_of(path)).map(drop)
}

/// Creates or replaces a file atomically.
pub(super) fn replace(path: &Path, readers: Readers, text: &str) -> io::Result<()> {
    replace_with(path, readers, |sink| sink.write_all(text.as_bytes()))
}

/// Like [`replace`], with the content that `write` produces.
pub(super) fn replace_with(
    path: &Path,
    readers: Readers,
    write: impl FnOnce(&mut BufWriter<&File>) -> io::Result<()>,
) -> io::Result<()> {
    let permissions = Permissions::from_mode(match readers {
        Readers::Owner => 0o600,
        Readers::All => 0o644,
    });
    let directory = directory_of(path);
    let file = tempfile::Builder::new().permissions(permissions).tempfile_in(directory)?;
    let mut sink = BufWriter::new(file.as_file());
    write(&mut sink)?;
    sink.into_inner()?.sync_all()?;
    file.persist(path)?;
    // A directory that this user may only write cannot be opened.
    File::open(directory).map_or(Ok(()), |it| it.sync_all())
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_failed_write_leaves_only_the_previous_file() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("backup");
        replace(&path, Readers::Owner, "previous").expect("a file of ours");

        let written = replace_with(&path, Readers::Owner, |sink| {
            sink.write_all(&[0; 100_000])?;
            Err(io::ErrorKind::StorageFull.into())
        });

        assert!(written.is_err());
        assert_eq!(fs::read_to_string(&path).expect("it exists"), "previous");
        assert_eq!(fs::read_dir(folder.path()).expect("it exists").count(), 1);
    }
}
