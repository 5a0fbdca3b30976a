//! Collects violations and warnings by step and SDK. Prints them when the drill ends, also if it ends early.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use tempfile::TempDir;

use super::catalog::{Sdk, all_sdks};

/// Something that no application may experience.
pub(crate) struct Violation {
    pub(super) sdk: &'static str,
    what: &'static str,
    detail: String,
}

impl Violation {
    pub(crate) fn new(sdk: &Sdk, what: &'static str, detail: impl ToString) -> Self {
        Self { sdk: sdk.name, what, detail: detail.to_string() }
    }

    /// A wrong state of a node. It is listed below the table of the SDKs.
    pub(crate) fn of_node(index: usize, what: &'static str) -> Self {
        Self { sdk: "a server", what, detail: format!("n{index}") }
    }
}

/// The violations of one kind. Times are from the start of the step.
struct Finding {
    first: Duration,
    last: Duration,
    details: BTreeSet<String>,
}

/// The results of one SDK in one step.
#[derive(Default)]
struct Cell {
    findings: BTreeMap<&'static str, Finding>,
    warnings: usize,
    last_warning: String,
}

struct Row {
    step: &'static str,
    start: Instant,
    cells: BTreeMap<&'static str, Cell>,
}

pub(crate) struct Report {
    rows: Vec<Row>,
    folder: PathBuf,
}

impl Report {
    pub(super) fn new() -> Self {
        let folder = TempDir::with_prefix("rollcall-drill-").expect("a temporary folder").keep();
        println!("logging to {}", folder.display());
        Self { rows: Vec::new(), folder }
    }

    /// The folder for logs, which is kept if the drill fails.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(super) fn begin(&mut self, step: &'static str) {
        self.rows.push(Row { step, start: Instant::now(), cells: BTreeMap::new() });
        self.note("begins");
    }

    fn row(&mut self) -> &mut Row {
        self.rows.last_mut().expect("a step has begun")
    }

    /// Prints progress with the time in UTC, for comparison with the logs.
    pub(crate) fn note(&mut self, text: &str) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let (hour, minute, second) = (now / 3600 % 24, now / 60 % 60, now % 60);
        println!("{hour:02}:{minute:02}:{second:02} {}: {text}", self.row().step);
    }

    pub(crate) fn add(&mut self, violations: impl IntoIterator<Item = Violation>) {
        for Violation { sdk, what, detail } in violations {
            let row = self.row();
            let now = row.start.elapsed();
            let findings = &mut row.cells.entry(sdk).or_default().findings;
            let finding = findings.entry(what).or_insert(Finding {
                first: now,
                last: now,
                details: BTreeSet::new(),
            });
            let is_first = finding.details.is_empty();
            finding.last = now;
            finding.details.insert(detail.clone());
            if is_first {
                self.note(&format!("{sdk} {what}: {detail:.200}"));
            }
        }
    }

    pub(super) fn add_warnings(&mut self, sdk: &Sdk, mut lines: Vec<String>) {
        let cell = self.row().cells.entry(sdk.name).or_default();
        cell.warnings += lines.len();
        if let Some(line) = lines.pop() {
            cell.last_warning = line;
        }
    }

    /// Adds a violation for each SDK that has logged more warnings than this in the current step.
    pub(crate) fn limit_warnings(&mut self, warnings_max: usize) {
        for sdk in all_sdks() {
            if let Some(cell) = self.row().cells.get(sdk.name)
                && cell.warnings > warnings_max
            {
                let detail = format!("{}, such as {}", cell.warnings, cell.last_warning);
                self.add([Violation::new(sdk, "logged too many warnings", detail)]);
            }
        }
    }

    pub(super) fn is_clean(&self) -> bool {
        let mut cells = self.rows.iter().flat_map(|row| row.cells.values());
        cells.all(|cell| cell.findings.is_empty())
    }

    fn print_table(&self) {
        println!("\nResult and number of logged warnings:");
        println!(
            "{:14}{}",
            "",
            all_sdks().map(|sdk| format!("{:>10}", sdk.name)).collect::<String>()
        );
        for row in &self.rows {
            let cells = all_sdks().map(|sdk| match row.cells.get(sdk.name) {
                Some(cell) if cell.findings.is_empty() => format!("ok {}", cell.warnings),
                Some(cell) => format!("FAIL {}", cell.warnings),
                None => "-".to_owned(),
            });
            println!("{:14}{}", row.step, cells.map(|it| format!("{it:>10}")).collect::<String>());
        }
    }

    fn print_findings(&self) {
        for Row { step, cells, .. } in &self.rows {
            for (sdk, cell) in cells {
                for (what, finding) in &cell.findings {
                    let (first, last) = (finding.first.as_secs(), finding.last.as_secs());
                    let (cases, example) =
                        (finding.details.len(), finding.details.first().expect("a violation"));
                    println!(
                        "{step}, {first} to {last} s: {sdk} {what} (1 of {cases}: {example:.200})"
                    );
                }
            }
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.print_table();
        self.print_findings();
        if std::thread::panicking() {
            println!("the logs are in {}", self.folder.display());
        } else {
            fs::remove_dir_all(&self.folder).expect("a writable folder");
        }
    }
}
