//! Renders the report as one HTML file without scripts or external resources: key figures first,
//! then all details.

use maud::{DOCTYPE, Html, html};
use serde_json::Value as Json;

use super::glossary::{GLOSSARY, meaning};
use super::table::{self, Table, cell, heading};
use super::{Chapter, Headline, Report};

const STYLE: &str = include_str!("page.css");
/// The number of style sheet colors for series other than Rollcall and the baselines.
const COLOURS: usize = 7;

/// Renders the whole page.
pub(super) fn page(report: &Report) -> String {
    let names = names(report);
    let colour = |name: &str| colour(&names, name);
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { "Rollcall under load" }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body {
                header {
                    h1 { "Rollcall under load" }
                    p.subtitle {
                        code { (fact(report, "command")) } br;
                        (fact(report, "date")) " · " (fact(report, "cpu")) " · Linux " (fact(report, "kernel"))
                    }
                    (verdict(report))
                }
                main {
                    (headlines(&report.headlines))
                    @if let Some(chart) = &report.chart { div.wide { (chart.draw()) } }
                    (goals(report))
                    @for chapter in &report.chapters { (self::chapter(chapter, &colour)) }
                    (environment(report))
                    (glossary(report))
                }
            }
        }
    };
    page.into_string()
}

fn fact(report: &Report, name: &str) -> String {
    table::format_cell(&report.environment[name])
}

/// Renders whether the result is valid, with its problems and notes.
fn verdict(report: &Report) -> Html {
    html! {
        @if report.is_valid() {
            p.verdict.valid { (report.verdict) }
        } @else {
            div.verdict.invalid {
                strong { "Invalid: the run has failed." }
                ul { @for problem in &report.problems { li { (problem) } } }
            }
        }
        @if !report.notes.is_empty() {
            div.verdict.noted {
                ul { @for note in &report.notes { li { (note) } } }
            }
        }
    }
}

fn headlines(headlines: &[Headline]) -> Html {
    html! {
        @if !headlines.is_empty() {
            section.headlines {
                @for headline in headlines {
                    div.card {
                        p.figure { (headline.figure) }
                        p.what { (headline.what) }
                        p.beside { (headline.comparison) }
                    }
                }
            }
        }
    }
}

fn goals(report: &Report) -> Html {
    let table = report.key_figures();
    html! {
        @if !table.rows.is_empty() {
            section { h2 { "Key figures" } (rows(&table)) }
        }
    }
}

fn chapter(chapter: &Chapter, colour: &dyn Fn(&str) -> String) -> Html {
    html! {
        section {
            h2 { (chapter.heading()) }
            @if !chapter.plots.is_empty() {
                div.plots { @for plot in &chapter.plots { (plot.draw(colour)) } }
            }
            @if !chapter.table.rows.is_empty() { (rows(&chapter.table)) }
        }
    }
}

fn rows(table: &Table) -> Html {
    let columns: Vec<_> = table.columns().collect();
    html! {
        div.wide { table.rows {
            thead { tr {
                @for column in &columns {
                    th.text[is_text(table, column)] title=[meaning(column)] { (heading(column)) }
                }
            } }
            tbody { @for row in &table.rows {
                tr {
                    @for column in &columns {
                        @let value = row.get(*column).unwrap_or(&Json::Null);
                        td.text[value.is_string()].list[value.is_array()] { (cell(value)) }
                    }
                }
            } }
        } }
    }
}

/// Whether a column contains text, which is left-aligned.
fn is_text(table: &Table, column: &str) -> bool {
    let first = table.rows.first().and_then(|row| row.get(column));
    first.is_some_and(Json::is_string)
}

fn environment(report: &Report) -> Html {
    let facts = report.environment.as_object();
    html! {
        section {
            h2 { "Where this was measured" }
            dl.facts {
                @for (name, fact) in facts.into_iter().flatten() {
                    dt { (heading(name)) }
                    dd { (table::format_cell(fact)) }
                }
            }
        }
    }
}

/// Renders the descriptions of the columns on this page.
fn glossary(report: &Report) -> Html {
    let is_here = |name: &str| {
        let tables = report.chapters.iter().map(|chapter| &chapter.table);
        tables.flat_map(Table::columns).any(|column| column == name)
    };
    html! {
        section {
            h2 { "How to read the tables" }
            dl.facts {
                @for (name, meaning) in GLOSSARY.iter().filter(|(name, _)| is_here(name)) {
                    dt { (heading(name)) }
                    dd { (meaning) }
                }
            }
        }
    }
}

/// Returns the series names that need a color, in order of first appearance.
fn names(report: &Report) -> Vec<&str> {
    let plots = report.chapters.iter().flat_map(|chapter| &chapter.plots);
    let mut names = Vec::new();
    for name in plots.flat_map(|plot| plot.names()) {
        if !names.contains(&name) && own_class(name).is_none() {
            names.push(name);
        }
    }
    names
}

/// Returns the CSS class of a series. A name has the same color throughout the page.
fn colour(names: &[&str], name: &str) -> String {
    let place = names.iter().position(|other| *other == name).unwrap_or(0);
    own_class(name).map_or_else(
        || format!("series s{}{}", place % COLOURS, ["", " dashed"][place / COLOURS % 2]),
        str::to_owned,
    )
}

/// Returns the fixed CSS class, if any: Rollcall is highlighted and baselines are muted.
fn own_class(name: &str) -> Option<&'static str> {
    match name {
        "rollcall" => Some("series product"),
        "floor" | "ideal" | "linear" => Some("series yardstick dashed"),
        "floor+acks" | "toy" => Some("series yardstick"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_page_says_what_is_wrong_and_needs_nothing_from_elsewhere() {
        let mut report = Report::new(json!({"kernel": "6.1"}), false);
        report.row("fanout", json!({"server": "rollcall", "p50_ms": 1.5}));
        report.problem("3 <lost> pushes".to_owned());

        let page = page(&report);

        assert!(page.contains("Invalid") && page.contains("3 &lt;lost&gt; pushes"));
        assert!(page.contains("1.5"));
        assert!(
            !page.contains("<script") && !page.contains("http://") && !page.contains("https://")
        );
    }

    #[test]
    fn a_name_keeps_its_colour() {
        assert_eq!(colour(&["redis", "nats"], "nats"), "series s1");
        assert_eq!(colour(&["redis"], "rollcall"), "series product");
    }
}
