//! Text tables with named columns.

use serde_json::{Map, Value as Json};

use super::figures::format_number;

/// A table. The first row defines the columns.
#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Map<String, Json>>,
}

impl Table {
    /// Prints the table with the names and numbers of its JSON form.
    pub(super) fn print(&self) {
        self.lines(str::to_owned, format_cell).iter().for_each(|line| println!("{line}"));
    }

    /// Formats the table in aligned columns, with text on the left.
    pub(crate) fn lines(
        &self,
        heading: fn(&str) -> String,
        cell: fn(&Json) -> String,
    ) -> Vec<String> {
        let mut lines = vec![String::new(); self.rows.len() + 1];
        for name in self.columns() {
            let values = self.rows.iter().map(|row| row.get(name));
            let is_text = values.clone().flatten().all(|it| !it.is_number());
            let cells = Vec::from_iter(
                std::iter::once(heading(name))
                    .chain(values.map(|it| it.map(cell).unwrap_or_default())),
            );
            let width = cells.iter().map(|it| it.chars().count()).max().unwrap_or(0);
            for (line, cell) in lines.iter_mut().zip(cells) {
                *line += &if is_text {
                    format!("{cell:<width$}  ")
                } else {
                    format!("{cell:>width$}  ")
                };
            }
        }
        lines.iter().map(|it| it.trim_end().to_owned()).collect()
    }

    /// The names of its columns.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.rows.first().into_iter().flat_map(|row| row.keys().map(String::as_str))
    }
}

/// Formats a JSON value as a table cell.
pub(super) fn format_cell(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => "-".to_owned(),
        other => other.to_string(),
    }
}

/// Formats a column or environment key as a heading.
pub(crate) fn heading(name: &str) -> String {
    let words = name.split('_').map(|word| match word {
        "us" => "µs",
        "mib" => "MiB",
        "cpu" => "CPU",
        "cpus" => "CPUs",
        word => word,
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Formats a value for reading, with about three significant digits.
pub(crate) fn cell(value: &Json) -> String {
    match value {
        Json::Null => "–".to_owned(),
        Json::Number(number) => number.as_f64().map_or_else(|| number.to_string(), format_number),
        Json::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join("  "),
        other => format_cell(other),
    }
}
