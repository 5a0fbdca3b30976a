//! Presents the peaks of one cluster, or of two side by side: as text, as a bar chart and as a page.

use std::io;

use serde_json::{Value as Json, json};

use super::summary::{OperationPeak, PeakResult};
use crate::load::output::{print_lines, table_lines};
use crate::load::workload::PeakOperation;
use crate::report::bars::{Bar, BarChart, BarPanel};
use crate::report::{Report, format_number};

const VERDICT: &str = "Passed: every list and config entry that was read was right.";

pub(crate) fn print(results: &[PeakResult]) -> io::Result<()> {
    let mut lines = Vec::new();
    for result in results {
        lines.push(format!("Peaks of {}, as medians of the rounds:", result.name));
        lines.extend(table_lines(rows(result)));
        lines.push(String::new());
    }
    lines.extend(warnings(results).iter().map(|it| format!("Warning: {it}")));
    lines.extend(named(results, |it| &it.problems).iter().map(|it| format!("FAILED: {it}")));
    lines.extend(results.iter().all(|it| it.valid).then(|| VERDICT.to_owned()));
    print_lines(&lines)
}

pub(crate) fn page(results: &[PeakResult]) -> Report {
    let environment = results.first().map(|it| it.environment.clone()).unwrap_or_default();
    let problems = named(results, |it| &it.problems);
    let mut page = Report::with_verdict(environment, VERDICT, problems, warnings(results));
    page.set_chart(chart(results));
    for result in results {
        for row in rows(result) {
            page.row(&format!("peaks of {}", result.name), row);
        }
    }
    page
}

pub(crate) fn chart(results: &[PeakResult]) -> BarChart {
    let mut operations = PeakOperation::REPORTED.to_vec();
    operations.retain(|&operation| results.iter().any(|it| it.peak(operation).is_some()));
    let panel = |title: &'static str, bar_of: fn(&OperationPeak) -> Option<Bar>| {
        let groups = operations.iter().map(|&operation| {
            Vec::from_iter(results.iter().map(|it| it.peak(operation).and_then(bar_of)))
        });
        BarPanel { title, groups: groups.collect() }
    };
    let mut panels = vec![
        panel("Per second", |it| Some(bar(it, it.median.per_second))),
        panel("Per CPU second of the servers", |it| Some(bar(it, it.median.per_cpu_second?))),
    ];
    panels.retain(|it| it.groups.iter().flatten().any(Option::is_some));
    BarChart {
        title: "Peak throughput",
        series: results.iter().map(|it| it.name.clone()).collect(),
        groups: operations.iter().map(|it| it.title()).collect(),
        panels,
    }
}

fn bar(peak: &OperationPeak, value: f64) -> Bar {
    let bound = if peak.generator_limited { "≥ " } else { "" };
    let remark = if peak.valid { "" } else { ", failed" };
    Bar { value, label: format!("{bound}{}{remark}", format_number(value)) }
}

fn rows(result: &PeakResult) -> Vec<Json> {
    let row = |peak: &OperationPeak| {
        json!({
            "operation": peak.operation.title(),
            "per second": peak.median.per_second,
            "p50 ms": peak.median.p50_ms,
            "p99 ms": peak.median.p99_ms,
            "per CPU second": peak.median.per_cpu_second,
            "server CPUs": peak.median.server_cpus,
            "compiler %": peak.median.compiler_percent,
            "generator %": peak.generator_busy_percent,
        })
    };
    PeakOperation::REPORTED.into_iter().filter_map(|it| result.peak(it)).map(row).collect()
}

fn warnings(results: &[PeakResult]) -> Vec<String> {
    let mut warnings = named(results, |it| &it.warnings);
    if let [first, second] = results {
        for peak in &first.peaks {
            if let Some(other) = second.peak(peak.operation).filter(|it| it.sizes != peak.sizes) {
                let (title, sizes) =
                    (peak.operation.title(), differences(&peak.sizes, &other.sizes));
                warnings.push(format!("{title}: the runs have different sizes: {sizes}"));
            }
        }
    }
    warnings
}

/// Names the fields of two objects that differ, with both values.
fn differences(first: &Json, second: &Json) -> String {
    let fields = first.as_object().into_iter().flatten();
    let differing = fields.filter(|&(name, value)| second[name] != *value);
    let described = differing.map(|(name, value)| format!("{name} {value} and {}", second[name]));
    described.collect::<Vec<_>>().join(", ")
}

/// The messages of all results, each with the name of its cluster.
fn named(results: &[PeakResult], of: fn(&PeakResult) -> &Vec<String>) -> Vec<String> {
    let mut messages = Vec::new();
    for result in results {
        messages.extend(of(result).iter().map(|it| format!("{}: {it}", result.name)));
    }
    messages
}
