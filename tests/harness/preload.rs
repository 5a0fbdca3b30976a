//! Faults in a node's calls to the C library, injected with `LD_PRELOAD`.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::Options;

const FAULTY_DISK_LIBRARY: &str = r#"
#include <stdlib.h>
#include <unistd.h>

int fdatasync(int fd) {
    if (access(getenv("SLOW_DISK_FLAG"), F_OK) == 0) {
        usleep(500000);
    }
    while (access(getenv("FROZEN_DISK_FLAG"), F_OK) == 0) {
        usleep(20000);
    }
    return 0;
}
"#;

/// Compiles C code into a shared library in `folder`, and returns its path.
pub fn build_library(folder: &Path, code: &str) -> PathBuf {
    let (source, library) = (folder.join("fault.c"), folder.join("fault.so"));
    std::fs::write(&source, code).expect("a source file");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]);
    let status = compiler.args([&library, &source]).status();
    assert!(status.expect("the C compiler of the build").success());
    library
}

/// A disk on which `fdatasync` can be made slow, or made to block.
#[derive(Debug)]
pub struct FaultyDisk {
    library: PathBuf,
    slow_flag: PathBuf,
    frozen_flag: PathBuf,
    _folder: TempDir,
}

impl FaultyDisk {
    /// Creates a disk that still works normally.
    pub fn build() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        Self {
            library: build_library(folder.path(), FAULTY_DISK_LIBRARY),
            slow_flag: folder.path().join("slow"),
            frozen_flag: folder.path().join("frozen"),
            _folder: folder,
        }
    }

    /// Puts a node on this disk.
    pub fn attach(&self, options: Options) -> Options {
        options
            .variable("LD_PRELOAD", self.library.display())
            .variable("SLOW_DISK_FLAG", self.slow_flag.display())
            .variable("FROZEN_DISK_FLAG", self.frozen_flag.display())
    }

    /// Delays every later sync by 500 ms.
    pub fn slow_down(&self) {
        std::fs::write(&self.slow_flag, "").expect("a flag file");
    }

    /// Blocks every later sync until [`Self::thaw`].
    pub fn freeze(&self) {
        std::fs::write(&self.frozen_flag, "").expect("a flag file");
    }

    /// Lets the blocked syncs return.
    pub fn thaw(&self) {
        std::fs::remove_file(&self.frozen_flag).expect("a flag file");
    }
}
