//! A writable overlay of the host's root file system. Changes stay in memory and are discarded
//! after the test.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A mounted overlay. The host's other mounts appear as empty directories in it.
#[derive(Debug)]
pub(crate) struct OverlayRoot(TempDir);

impl OverlayRoot {
    /// Mounts an overlay, or returns the reason why this host cannot.
    pub(crate) fn new() -> Result<Self, String> {
        let copy = Self(tempfile::tempdir().map_err(|error| error.to_string())?);
        let [memory, changed, work, root] =
            ["", "changed", "work", "root"].map(|it| copy.subpath(it));
        run_command("mount", &["-t", "tmpfs", "tmpfs", &memory])?;
        run_command("mkdir", &[&changed, &work, &root])?;
        let layers = format!("lowerdir=/,upperdir={changed},workdir={work}");
        run_command("mount", &["-t", "overlay", "overlay", "-o", &layers, &root])?;
        Ok(copy)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("root")
    }

    fn subpath(&self, what: &str) -> String {
        let path: &Path = self.0.path();
        path.join(what).display().to_string()
    }
}

impl Drop for OverlayRoot {
    fn drop(&mut self) {
        // Either mount may be missing if the setup failed partway.
        let _ = run_command("umount", &[&self.subpath("root")]);
        let _ = run_command("umount", &[&self.subpath("")]);
    }
}

fn run_command(program: &str, args: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(args).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}
