//! Faults in a node's calls to the C library, injected with `LD_PRELOAD`.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::Options;

const SLOW_DISK_LIBRARY: &str = r#"
#include <stdlib.h>
#include <unistd.h>

int fdatasync(int fd) {
    if (access(getenv("SLOW_DISK_FLAG"), F_OK) == 0) {
        usleep(500000);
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

/// A disk on which each `fdatasync` can be made to take 500 ms.
#[derive(Debug)]
pub struct SlowDisk {
    folder: TempDir,
    library: PathBuf,
}

impl SlowDisk {
    /// Creates a disk that is still fast.
    pub fn build() -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let library = build_library(folder.path(), SLOW_DISK_LIBRARY);
        Self { folder, library }
    }

    /// Puts a node on this disk.
    pub fn attach(&self, options: Options) -> Options {
        options
            .variable("LD_PRELOAD", self.library.display())
            .variable("SLOW_DISK_FLAG", self.flag().display())
    }

    /// Delays every later sync.
    pub fn slow_down(&self) {
        std::fs::write(self.flag(), "").expect("a flag file");
    }

    fn flag(&self) -> PathBuf {
        self.folder.path().join("slow")
    }
}
