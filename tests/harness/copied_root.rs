//! A writable overlay of the host's root file system. Changes stay in memory and are discarded
//! after the test.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A mounted overlay. The host's other mounts appear as empty directories in it.
#[derive(Debug)]
pub(crate) struct CopiedRoot(TempDir);

impl CopiedRoot {
    /// Mounts an overlay, or returns the reason why this host cannot.
    pub(crate) fn new() -> Result<Self, String> {
        let copy = Self(tempfile::tempdir().map_err(|error| error.to_string())?);
        let [memory, changed, work, root] = ["", "changed", "work", "root"].map(|it| copy.at(it));
        tell("mount", &["-t", "tmpfs", "tmpfs", &memory])?;
        tell("mkdir", &[&changed, &work, &root])?;
        let layers = format!("lowerdir=/,upperdir={changed},workdir={work}");
        tell("mount", &["-t", "overlay", "overlay", "-o", &layers, &root])?;
        Ok(copy)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("root")
    }

    fn at(&self, what: &str) -> String {
        let path: &Path = self.0.path();
        path.join(what).display().to_string()
    }
}

impl Drop for CopiedRoot {
    fn drop(&mut self) {
        // Either mount may be missing if the setup failed partway.
        let _ = tell("umount", &[&self.at("root")]);
        let _ = tell("umount", &[&self.at("")]);
    }
}

fn tell(program: &str, words: &[&str]) -> Result<(), String> {
    let said = Command::new(program).args(words).output();
    let said = said.map_err(|error| format!("{program}: {error}"))?;
    match said.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&said.stderr).into_owned()),
    }
}
