//! Progress output: a bar on a terminal, otherwise an occasional line.
//!
//! The measuring thread updates it between rounds, so nothing is drawn during a measurement.

use std::cell::Cell;
use std::fmt::Display;
use std::io::{IsTerminal, Write, stderr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

/// The minimum interval between lines when there is no terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// A progress bar, cleared on drop.
#[derive(Debug)]
pub(crate) struct Progress {
    label: String,
    steps: usize,
    /// Present only on a terminal.
    bar: Option<ProgressBar>,
    done: Cell<usize>,
    printed_at: Cell<Option<Instant>>,
}

impl Progress {
    /// Creates a bar with the given number of steps.
    pub(crate) fn new(label: impl Into<String>, steps: usize) -> Self {
        let label = label.into();
        let bar = stderr().is_terminal().then(|| {
            let style = "{prefix} [{bar:30.cyan/blue}] {pos}/{len} {msg}";
            let style = ProgressStyle::with_template(style).expect("a valid template");
            ProgressBar::new(steps as u64)
                .with_style(style.progress_chars("=> "))
                .with_prefix(label.clone())
        });
        Self { label, steps, bar, done: Cell::new(0), printed_at: Cell::new(None) }
    }

    /// Announces the next step.
    pub(crate) fn begin(&self, phase: impl Display) {
        if let Some(bar) = &self.bar {
            bar.set_message(phase.to_string());
            bar.tick();
        } else if self
            .printed_at
            .get()
            .is_none_or(|printed_at| printed_at.elapsed() >= LINE_INTERVAL)
        {
            let (what, next) = (&self.label, self.done.get() + 1);
            eprintln!("{what}: {phase} ({next} of {})", self.steps);
            self.printed_at.set(Some(Instant::now()));
        }
    }

    /// Marks the current step as done.
    pub(crate) fn step(&self) {
        self.done.set(self.done.get() + 1);
        if let Some(bar) = &self.bar {
            bar.inc(1);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// One line of live progress, cleared on drop.
#[derive(Debug)]
pub(crate) struct StatusLine {
    spinner: ProgressBar,
    printed_at: Mutex<Instant>,
}

impl StatusLine {
    pub(crate) fn new() -> Self {
        Self { spinner: ProgressBar::new_spinner(), printed_at: Mutex::new(Instant::now()) }
    }

    pub(crate) fn show(&self, status: String) {
        if !self.spinner.is_hidden() {
            self.spinner.set_message(status);
            self.spinner.tick();
        } else if let Ok(mut printed_at) = self.printed_at.lock()
            && printed_at.elapsed() >= LINE_INTERVAL
        {
            // A closed pipe must not prevent the cleanup.
            let _ = writeln!(stderr(), "{status}");
            *printed_at = Instant::now();
        }
    }
}
