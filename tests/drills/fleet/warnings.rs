//! Reads the warnings and errors in the log files of an SDK.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;

const LEVELS: [&str; 3] = ["WARN", "ERROR", "SEVERE"];

pub(super) struct Warnings {
    folder: PathBuf,
    files: BTreeMap<PathBuf, BufReader<File>>,
}

impl Warnings {
    pub(super) fn in_folder(folder: PathBuf) -> Self {
        Self { folder, files: BTreeMap::new() }
    }

    /// The lines that were logged since the last call.
    pub(super) fn take(&mut self) -> Vec<String> {
        let entries = fs::read_dir(&self.folder).expect("the home of a driver");
        for path in entries.flatten().map(|it| it.path()) {
            if path.extension().is_some_and(|it| it == "log") {
                let open = |path: &PathBuf| BufReader::new(File::open(path).expect("a log file"));
                self.files.entry(path).or_insert_with_key(open);
            }
        }
        let lines = self.files.values_mut().flat_map(|file| file.lines().map_while(Result::ok));
        lines.filter(|line| LEVELS.iter().any(|level| line.contains(level))).collect()
    }
}
