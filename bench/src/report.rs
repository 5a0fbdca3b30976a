//! The results of a run and their validity, as text tables, JSON and an HTML page.

pub(crate) mod bars;
mod figures;
mod glossary;
pub(crate) mod goal;
mod page;
mod plot;
mod scale;
pub(crate) mod table;

use std::fs;
use std::io;
use std::path::Path;

use serde_json::{Map, Value as Json, json};

use bars::BarChart;
pub(crate) use figures::{bytes, format_number, median, ms, quantile_ms, rounded};
pub(crate) use goal::{Bound, Goal, Measured};
pub(crate) use plot::{Plot, Series, TimeSeries};
use table::Table;

/// All results of a run.
#[derive(Debug)]
pub(crate) struct Report {
    environment: Json,
    headlines: Vec<Headline>,
    chart: Option<BarChart>,
    goals: Vec<Goal>,
    chapters: Vec<Chapter>,
    /// Reasons why the result is invalid.
    problems: Vec<String>,
    /// Remarks that do not invalidate the result.
    notes: Vec<String>,
    /// Whether only correctness is checked, not the reliability of the measurements.
    checks_only: bool,
    /// What the page says if there is no problem.
    verdict: &'static str,
}

/// A key figure, shown at the top of the page.
#[derive(Debug)]
struct Headline {
    figure: String,
    what: String,
    comparison: String,
}

/// One table with its plots.
#[derive(Debug)]
struct Chapter {
    title: String,
    table: Table,
    plots: Vec<Plot>,
}

impl Chapter {
    /// The title for readers. In JSON it is a key, which cannot change.
    fn heading(&self) -> &str {
        match self.title.as_str() {
            "apart: two data cores beside one, each on a CPU of its own" => {
                "scaling: two data cores against one, on separate CPUs"
            }
            "box: killed, and started again" => "capacity: restart after a kill",
            "box: memory by kind, as the server tells it" => "capacity: reported memory by kind",
            "box: serving meanwhile, beside an empty server" => {
                "capacity: a full server against an empty one"
            }
            "box: what each takes" => "capacity: memory per item",
            "cluster: no meta node lives" => "cluster: all meta nodes are down",
            "curious: pushes, while others list everything" => {
                "listings: pushes during large HTTP listings"
            }
            "deaf: subscribers beside some that never read" => {
                "stalled: subscribers beside some that never read"
            }
            "dns: questions for one service" => "dns: queries for one service",
            "fanout: servers of others that failed" => "fanout: other servers that failed",
            "nacos: how soon a client is gone that says nothing" => {
                "nacos: time to remove a silent client"
            }
            "peers: servers of others" => "other servers",
            "storm: everyone comes at once" => "storm: all clients connect at once",
            title => title,
        }
    }
}

impl Report {
    /// Creates an empty report.
    pub(crate) fn new(environment: Json, checks_only: bool) -> Self {
        Self {
            environment,
            headlines: Vec::new(),
            chart: None,
            goals: Vec::new(),
            chapters: Vec::new(),
            problems: Vec::new(),
            notes: Vec::new(),
            checks_only,
            verdict: if checks_only {
                "Valid: every list was right. With --check, the timings may be unreliable."
            } else {
                "Valid: every list was right, and the load generator was not the limit."
            },
        }
    }

    /// Creates the report of a run that is already judged.
    pub(crate) fn with_verdict(
        environment: Json,
        verdict: &'static str,
        problems: Vec<String>,
        notes: Vec<String>,
    ) -> Self {
        Self { verdict, problems, notes, ..Self::new(environment, false) }
    }

    /// Adds a row to the table with this title.
    pub(crate) fn row(&mut self, title: &str, figures: Json) {
        let Json::Object(row) = figures else { unreachable!("rows are objects: {figures}") };
        self.chapter(title).table.rows.push(row);
    }

    /// Adds a plot to the section with this title. Empty plots are skipped.
    pub(crate) fn plot(&mut self, title: &str, plot: Plot) {
        if !plot.is_empty() {
            self.chapter(title).plots.push(plot);
        }
    }

    /// Adds a key figure with its description and a comparison.
    pub(crate) fn headline(&mut self, figure: String, what: String, comparison: String) {
        self.headlines.push(Headline { figure, what, comparison });
    }

    /// Sets the chart at the top of the page.
    pub(crate) fn set_chart(&mut self, chart: BarChart) {
        self.chart = Some(chart);
    }

    /// Adds a performance goal with its result.
    pub(crate) fn goal(&mut self, goal: Goal) {
        self.goals.push(goal);
    }

    /// Marks the result as invalid, for example because the server misbehaved.
    pub(crate) fn problem(&mut self, problem: String) {
        eprintln!("invalid: {problem}");
        self.problems.push(problem);
    }

    /// Marks the measurements as unreliable although the server behaved correctly. With `--check`,
    /// this is only a note.
    pub(crate) fn doubt(&mut self, doubt: String) {
        if self.checks_only {
            self.note(doubt);
        } else {
            self.problem(doubt);
        }
    }

    /// Adds a note, unless it is already present.
    pub(crate) fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            eprintln!("note: {note}");
            self.notes.push(note);
        }
    }

    /// Adds an environment entry that is known only at the end of the run.
    pub(crate) fn set_environment(&mut self, name: &str, fact: Json) {
        self.environment[name] = fact;
    }

    /// Whether no problem was recorded.
    pub(crate) fn is_valid(&self) -> bool {
        self.problems.is_empty()
    }

    /// Returns column `name` of the last row that matches `of` in the table with this title.
    pub(crate) fn figure(&self, title: &str, of: &[(&str, Json)], name: &str) -> Option<f64> {
        self.figures(title, of, name).pop()
    }

    /// Returns column `name` of all matching rows.
    pub(crate) fn figures(&self, title: &str, of: &[(&str, Json)], name: &str) -> Vec<f64> {
        let chapters = self.chapters.iter();
        let rows = chapters
            .filter(|chapter| chapter.title == title)
            .flat_map(|chapter| &chapter.table.rows);
        let rows =
            rows.filter(|row| of.iter().all(|(column, value)| row.get(*column) == Some(value)));
        rows.filter_map(|row| row.get(name)?.as_f64()).collect()
    }

    fn chapter(&mut self, title: &str) -> &mut Chapter {
        let index = self.chapters.iter().position(|chapter| chapter.title == title);
        let index = index.unwrap_or_else(|| {
            self.chapters.push(Chapter {
                title: title.to_owned(),
                table: Table::default(),
                plots: Vec::new(),
            });
            self.chapters.len() - 1
        });
        &mut self.chapters[index]
    }

    /// Prints the report as text.
    pub(crate) fn print(&self) {
        if let Json::Object(facts) = &self.environment {
            facts.iter().for_each(|(name, fact)| println!("{name}: {}", table::format_cell(fact)));
        }
        for chapter in &self.chapters {
            println!("\n{}", chapter.heading());
            chapter.table.print();
        }
        let figures = self.key_figures();
        if !figures.rows.is_empty() {
            println!("\nkey figures");
            figures.print();
        }
        for note in &self.notes {
            println!("note: {note}");
        }
        for problem in &self.problems {
            println!("INVALID: {problem}");
        }
    }

    /// The goals that were measured. Only the JSON has the others, and the bounds.
    fn key_figures(&self) -> Table {
        let measured = self.goals.iter().filter(|it| matches!(it.measured, Measured::Figure(_)));
        let rows = measured.map(|it| {
            it.row().into_iter().filter(|(name, _)| name.starts_with("measure")).collect()
        });
        Table { rows: rows.collect() }
    }

    fn goals_table(&self) -> Table {
        let rows = self.goals.iter().map(Goal::row).collect();
        Table { rows }
    }

    pub(crate) fn write_json(&self, path: &Path) -> io::Result<()> {
        let tables: Map<_, _> = self
            .chapters
            .iter()
            .map(|chapter| (chapter.title.clone(), json!(chapter.table.rows)))
            .collect();
        let all = json!({
            "valid": self.is_valid(),
            "environment": self.environment,
            "goals": self.goals_table().rows,
            "results": tables,
            "problems": self.problems,
            "notes": self.notes,
        });
        fs::write(path, format!("{all:#}\n"))
    }

    /// Writes the report as a self-contained HTML page.
    pub(crate) fn write_html(&self, path: &Path) -> io::Result<()> {
        fs::write(path, page::page(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_one_title_make_one_table() {
        let mut report = Report::new(json!({}), false);

        report.row("fanout", json!({"n": 1, "ms": 5.0}));
        report.row("fanout", json!({"n": 2, "ms": 7.0}));

        assert_eq!(report.chapters.len(), 1);
        assert_eq!(report.figure("fanout", &[("n", json!(2))], "ms"), Some(7.0));
        assert_eq!(report.figure("fanout", &[("n", json!(3))], "ms"), None);
        assert!(report.is_valid());
    }

    #[test]
    fn a_doubt_invalidates_a_measurement_but_not_a_check() {
        let (mut figures, mut check) =
            (Report::new(json!({}), false), Report::new(json!({}), true));

        figures.doubt("the client was the limit".to_owned());
        check.doubt("the client was the limit".to_owned());

        assert!(!figures.is_valid());
        assert!(check.is_valid());
    }
}
