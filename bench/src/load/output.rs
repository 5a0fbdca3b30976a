//! Presents one result, or two side by side: as text within 100 columns, and as an HTML page.

use std::io::{self, Write};
use std::path::Path;

use serde_json::{Value as Json, json};

use super::ramp::display;
use super::ramp::summary::RampSummary;
use super::result::{Figures, RunResult};
use crate::report::table::{Table, cell, heading};
use crate::report::{Plot, Report, Series, format_number, rounded};

const RAMP_CHAPTER: &str = "ramp";
const COLUMNS: usize = 100;
const WRONG_LISTS_PRINTED: usize = 20;
const ERRORS_PRINTED: usize = 5;
/// The quantities of the timeline, with their titles and units.
const PLOTS: [(&str, &str, &str); 6] = [
    ("responses_per_second", "Throughput", "per second"),
    ("response_p99_ms", "Response time, p99", "ms"),
    ("delivery_p99_ms", "Time from a change to its consumers, p99", "ms"),
    ("failures", "Failures", "count"),
    ("server_cpu_percent", "Server CPU", "% of one CPU"),
    ("server_memory_mib", "Server memory", "MiB"),
];

pub(crate) fn print(result: &RunResult) -> io::Result<()> {
    let sizes = ["protocols", "clients", "services", "providers", "consumers", "configs"]
        .map(|it| format!("{it} {}", cell(&result.workload[it])));
    let mut lines = vec![
        format!("Nodes: {}", result.nodes.join(", ")),
        format!("Namespace: {}", result.namespace),
        format!("Workload: {}", sizes.join(", ")),
    ];
    let rates =
        result.workload.iter().filter(|(key, rate)| key.ends_with("_rate") && **rate != 0.0);
    lines.extend(
        rates.map(|(key, rate)| format!("Requested {}: {} a second", heading(key), cell(rate))),
    );
    let wrong = result.wrong_lists.iter().take(WRONG_LISTS_PRINTED).map(|it| {
        let lasted = format!("{}{} s", if it.until_end { ">" } else { "" }, format_number(it.duration_seconds));
        json!({"wrong_list": it.kind, "time (UTC)": it.time_utc, "lasted": lasted, "service": it.service, "provider": it.provider})
    });
    for rows in tables(result).into_iter().map(|(_, rows)| rows).chain([wrong.collect()]) {
        lines.extend(table_lines(rows));
    }
    if result.wrong_lists.len() > WRONG_LISTS_PRINTED {
        lines.push(format!(
            "These are the first {WRONG_LISTS_PRINTED}. --json and --html list the others too."
        ));
    }
    if let Some(ramp) = &result.ramp {
        lines.extend(table_lines(display::step_rows(ramp)));
        lines.push(String::new());
        lines.extend(display::key_figures(ramp).iter().map(ToString::to_string));
    }
    lines.push(String::new());
    let mut errors = Vec::from_iter(&result.errors);
    errors.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    lines.extend(
        errors
            .iter()
            .take(ERRORS_PRINTED)
            .map(|(message, count)| format!("Failed attempts ({count}): {message}")),
    );
    lines.extend(result.warnings.iter().map(|it| format!("Warning: {it}")));
    lines.extend(result.problems.iter().map(|it| format!("FAILED: {it}")));
    lines.extend(result.valid.then(|| verdict(result).to_owned()));
    print_lines(&lines)
}

pub(crate) fn write_html(result: &RunResult, path: &Path) -> io::Result<()> {
    let mut page = Report::with_verdict(
        json!(result.environment),
        verdict(result),
        result.problems.clone(),
        result.warnings.clone(),
    );
    if let Some(ramp) = &result.ramp {
        for it in display::key_figures(ramp) {
            page.headline(it.value, it.name.to_owned(), it.detail);
        }
        for row in display::step_rows(ramp) {
            page.row(RAMP_CHAPTER, row);
        }
    }
    for it in result
        .operations
        .iter()
        .filter(|it| result.ramp.is_none() && it.operation != "generator lag")
    {
        let beside = format!(
            "median {} ms; {} a second",
            format_number(it.p50_ms),
            format_number(it.per_second)
        );
        page.headline(
            format!("{} ms", format_number(it.p99_ms)),
            format!("{}, p99", it.operation),
            beside,
        );
    }
    add_plots(&mut page, &[("", result)]);
    let details = [
        ("workload", named_rows(&result.workload, "key")),
        (
            "failed attempts",
            result
                .errors
                .iter()
                .map(|(error, count)| json!({"count": count, "error": error}))
                .collect(),
        ),
        ("wrong lists", result.wrong_lists.iter().map(|it| json!(it)).collect()),
    ];
    for (title, rows) in tables(result).into_iter().chain(details) {
        rows.into_iter().for_each(|row| page.row(title, row));
    }
    page.write_html(path)
}

/// Prints two results side by side, and returns the same as a report.
pub(crate) fn compare([(a_name, a), (b_name, b)]: [(String, RunResult); 2]) -> io::Result<Report> {
    let both = [("A: ", &a), ("B: ", &b)];
    let labeled = |of: fn(&RunResult) -> &Vec<String>| {
        Vec::from_iter(
            both.iter().flat_map(|(label, it)| of(it).iter().map(move |it| format!("{label}{it}"))),
        )
    };
    let (problems, warnings) = (labeled(|it| &it.problems), labeled(|it| &it.warnings));
    let mut lines = vec![
        format!("A: {a_name} ({})", a.nodes.join(", ")),
        format!("B: {b_name} ({})", b.nodes.join(", ")),
    ];
    let mut page = Report::with_verdict(
        json!(b.environment),
        "Both runs passed.",
        problems.clone(),
        [&lines[..], &warnings].concat(),
    );
    add_plots(&mut page, &both);
    let mut differences = side_by_side("workload_difference", &a.workload, &b.workload);
    differences.retain(|it| it["A"] != it["B"]);
    for (title, rows) in [
        ("workload differences", differences),
        ("figures", side_by_side("figure", &comparable(&a), &comparable(&b))),
    ] {
        rows.iter().for_each(|row| page.row(title, row.clone()));
        lines.extend(table_lines(rows));
    }
    lines.push(String::new());
    lines.extend(warnings.iter().map(|it| format!("Warning in {it}")));
    lines.extend(problems.iter().map(|it| format!("FAILED in {it}")));
    print_lines(&lines).map(|()| page)
}

fn verdict(result: &RunResult) -> &'static str {
    if result.totals["lists_checked"] == 0 {
        "Passed. This workload receives no lists, so none was checked."
    } else {
        "Passed: every list was right."
    }
}

fn tables(result: &RunResult) -> [(&'static str, Vec<Json>); 3] {
    let servers = result.servers.iter().map(|(name, it)| json!({"server": name, "cpu_seconds": it.cpu_seconds, "peak_memory_mib": it.peak_memory_mib}));
    [
        ("operations", result.operations.iter().map(|it| json!(it)).collect()),
        ("totals", named_rows(&result.totals, "total")),
        ("servers", servers.collect()),
    ]
}

fn named_rows(figures: &Figures, column: &str) -> Vec<Json> {
    figures.iter().map(|(name, value)| json!({column: heading(name), "value": value})).collect()
}

fn comparable(result: &RunResult) -> Figures {
    let operations = result.operations.iter().flat_map(|it| {
        [("per second", it.per_second), ("p50 ms", it.p50_ms), ("p99 ms", it.p99_ms)]
            .map(|(name, value)| (format!("{}, {name}", it.operation), json!(value)))
    });
    let ramp = result.ramp.iter().flat_map(display::comparable);
    ramp.chain(operations).chain(result.totals.clone()).collect()
}

fn side_by_side(column: &str, a: &Figures, b: &Figures) -> Vec<Json> {
    let row = |name: &String| {
        let [a, b] = [a, b].map(|it| it.get(name).unwrap_or(&Json::Null));
        json!({column: heading(name), "A": a, "B": b, "B / A": a.as_f64().zip(b.as_f64()).map(|(a, b)| rounded(b / a))})
    };
    a.keys().chain(b.keys().filter(|it| !a.contains_key(*it))).map(row).collect()
}

/// Writes the plot of answered against offered operations. Each result has a prefix for the name of its line.
pub(crate) fn write_svg(results: &[(&str, &RunResult)], path: &Path) -> io::Result<()> {
    let ramps = ramps(results);
    if ramps.is_empty() {
        return Err(io::Error::other("--svg needs a result of `run --ramp`"));
    }
    std::fs::write(path, display::answered_against_offered(&ramps).to_svg())
}

fn ramps<'a>(results: &[(&'a str, &'a RunResult)]) -> Vec<(&'a str, &'a RampSummary)> {
    results.iter().filter_map(|&(label, it)| Some((label, it.ramp.as_ref()?))).collect()
}

fn add_plots(page: &mut Report, results: &[(&str, &RunResult)]) {
    let ramps = ramps(results);
    page.plot(RAMP_CHAPTER, display::answered_against_offered(&ramps));
    page.plot(RAMP_CHAPTER, display::over_time(&ramps));
    for (quantity, title, unit) in PLOTS {
        let series = results.iter().flat_map(|(label, result)| {
            let all = result.timeline.get(quantity).into_iter().flatten();
            all.map(move |(name, points)| Series {
                name: format!("{label}{name}"),
                lines: vec![points.clone()],
            })
        });
        page.plot("over time", Plot::over("seconds", title.to_owned(), unit, series.collect()));
    }
}

pub(super) fn table_lines(rows: Vec<Json>) -> Vec<String> {
    if rows.is_empty() {
        return Vec::new();
    }
    let table = Table { rows: rows.iter().filter_map(Json::as_object).cloned().collect() };
    std::iter::once(String::new()).chain(table.lines(heading, cell)).collect()
}

/// Wraps long lines at spaces.
pub(super) fn print_lines(lines: &[String]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for line in lines {
        let line = line.replace(char::is_control, " ");
        let (mut rest, mut indent) = (line.as_str(), "");
        while let Some((end, _)) = rest.char_indices().nth(COLUMNS - indent.len()) {
            let (first, others) = rest.split_at(rest[..end].rfind(' ').unwrap_or(end));
            writeln!(out, "{indent}{first}")?;
            (rest, indent) = (others.trim_start(), "  ");
        }
        writeln!(out, "{indent}{rest}")?;
    }
    Ok(())
}
