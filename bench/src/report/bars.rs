//! A chart of horizontal bars that compares up to two series. It has its own colors, so that the same SVG
//! works as a file and in a page.

use maud::{Html, html};

/// Sizes in SVG units.
const MARGIN: usize = 12;
const NAMES_WIDTH: usize = 135;
const PANEL_WIDTH: usize = 340;
const BAR_WIDTH_MAX: f64 = 190.0;
const BAR_HEIGHT: usize = 18;
const HEADER_HEIGHT: usize = 84;
const LEGEND_SPACING: usize = 170;
const COLOURS: [&str; 2] = ["#0969da", "#8c959f"];

#[derive(Debug)]
pub(crate) struct BarChart {
    pub(crate) title: &'static str,
    pub(crate) series: Vec<String>,
    /// The names of the rows. Each row has its own scale, because their values differ a hundredfold.
    pub(crate) groups: Vec<&'static str>,
    pub(crate) panels: Vec<BarPanel>,
}

/// The column of one quantity.
#[derive(Debug)]
pub(crate) struct BarPanel {
    pub(crate) title: &'static str,
    /// By group and then by series.
    pub(crate) groups: Vec<Vec<Option<Bar>>>,
}

#[derive(Debug)]
pub(crate) struct Bar {
    pub(crate) value: f64,
    pub(crate) label: String,
}

impl BarChart {
    pub(crate) fn to_svg(&self) -> String {
        self.draw().into_string() + "\n"
    }

    pub(super) fn draw(&self) -> Html {
        let bars_height = BAR_HEIGHT * self.series.len();
        let top_of = |group: usize| HEADER_HEIGHT + group * (bars_height + MARGIN);
        let width = NAMES_WIDTH + PANEL_WIDTH * self.panels.len().max(1);
        let height = top_of(self.groups.len()) + 2 * MARGIN;
        html! {
            svg xmlns="http://www.w3.org/2000/svg" width=(width) height=(height) viewBox=(format!("0 0 {width} {height}"))
                role="img" font-family="sans-serif" font-size="13" fill="#1f2328" {
                title { (self.title) }
                rect width="100%" height="100%" fill="#fff" {}
                text x=(NAMES_WIDTH) y="22" font-size="15" font-weight="bold" { (self.title) }
                @for (number, (name, colour)) in self.series.iter().zip(COLOURS).enumerate() {
                    @let left = NAMES_WIDTH + number * LEGEND_SPACING;
                    rect x=(left) y="34" width="12" height="12" fill=(colour) {}
                    text x=(left + 18) y="45" { (name) }
                }
                @for (group, name) in self.groups.iter().enumerate() {
                    text x=(NAMES_WIDTH - MARGIN) y=(top_of(group) + bars_height / 2 + 4) text-anchor="end" { (name) }
                }
                @for (number, panel) in self.panels.iter().enumerate() {
                    @let left = NAMES_WIDTH + number * PANEL_WIDTH;
                    text x=(left) y=(HEADER_HEIGHT - MARGIN) font-weight="bold" { (panel.title) }
                    @for (group, bars) in panel.groups.iter().enumerate() {
                        g transform=(format!("translate({left} {})", top_of(group))) { (draw_group(bars)) }
                    }
                }
                text x=(NAMES_WIDTH) y=(height - MARGIN) font-size="11" fill="#59636e" { "Each row has its own scale." }
            }
        }
    }
}

/// The first bar also shows its ratio to the second.
fn draw_group(bars: &[Option<Bar>]) -> Html {
    let highest = bars.iter().flatten().map(|it| it.value).fold(f64::MIN_POSITIVE, f64::max);
    let ratio = match bars {
        [Some(first), Some(second)] if second.value > 0.0 => {
            let ratio = first.value / second.value;
            let digits: usize = if ratio < 1.0 { 2 } else { 1 };
            format!(" ({ratio:.digits$}×)")
        }
        _ => String::new(),
    };
    html! {
        @for (number, (bar, colour)) in bars.iter().zip(COLOURS).enumerate() {
            @if let Some(bar) = bar {
                @let width = (bar.value / highest * BAR_WIDTH_MAX).round().max(1.0);
                rect y=(number * BAR_HEIGHT) width=(width) height=(BAR_HEIGHT - 2) fill=(colour) {}
                text x=(width + 6.0) y=(number * BAR_HEIGHT + 13) {
                    (bar.label)
                    @if number == 0 { tspan font-weight="bold" { (ratio) } }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_scaled_within_their_group_and_names_are_escaped() {
        let bar = |value: f64| Some(Bar { value, label: value.to_string() });
        let groups = vec![vec![bar(500.0), bar(50.0)], vec![bar(0.0), None]];
        let chart = BarChart {
            title: "title",
            series: vec!["a<b".to_owned(), "c".to_owned()],
            groups: vec!["one", "two"],
            panels: vec![BarPanel { title: "rate", groups }],
        };

        let image = chart.to_svg();

        for part in [r#"width="190""#, r#"width="19""#, r#"width="1""#, "(10.0×)", "a&lt;b"] {
            assert!(image.contains(part), "{part} in {image}");
        }
    }
}
