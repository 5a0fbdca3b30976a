//! Line plots rendered as SVG. The page's style sheet sets their colors.

use std::time::Instant;

use hdrhistogram::Histogram;
use maud::{Html, html};

use super::figures::format_number;
use super::scale::Scale;

/// The plot size in SVG units. The page scales it.
const WIDTH: f64 = 640.0;
const HEIGHT: f64 = 300.0;
/// Margins for the axis labels.
const LEFT: f64 = 58.0;
const RIGHT: f64 = 26.0;
const TOP: f64 = 10.0;
const BOTTOM: f64 = 40.0;
/// Event labels rotate through this many lines, so that close events do not overlap.
const EVENT_LINES: usize = 4;
const EVENT_LINE: f64 = 14.0;
/// Points closer than this to the previous point are skipped.
const NEAR: f64 = 0.6;
/// Lines with fewer points than this get point markers.
const FEW: usize = 60;
/// The quantiles listed below a distribution plot.
const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999)];

/// The room for the title and the legend in an image file.
const IMAGE_HEADER: f64 = 48.0;
/// The style of an image file. Its first series is a reference line.
const IMAGE_STYLE: &str = "text{font:12px sans-serif;fill:#5b6675}\
    .title{font-size:14px;font-weight:600;fill:#1b2430}\
    .x,.label{text-anchor:middle}.y{text-anchor:end}.grid{stroke:#e9ecf0}\
    polyline{fill:none;stroke:currentColor;stroke-width:2}circle{fill:currentColor}\
    .s0{color:#8791a0;stroke-dasharray:5 4}.s1{color:#2457d6}.s2{color:#d9480f}\
    .s3{color:#2b8a3e}.s4{color:#862e9c}";

/// A line plot.
#[derive(Debug)]
pub(crate) struct Plot {
    pub(super) title: String,
    x: Axis,
    y: Axis,
    series: Vec<Series>,
    /// One row of quantiles per series, for distribution plots.
    quantiles: Vec<[f64; QUANTILES.len() + 1]>,
    /// The time of the earliest point, for plots over time.
    begin: Option<Instant>,
    /// Labeled events, by x coordinate.
    events: Vec<(f64, String)>,
}

/// An axis: its label and how it is scaled.
#[derive(Clone, Copy, Debug)]
struct Axis {
    label: &'static str,
    kind: AxisKind,
}

#[derive(Clone, Copy, Debug)]
enum AxisKind {
    /// Linear or logarithmic, depending on the values.
    Auto,
    /// Linear, from zero to the largest value.
    Extent,
    Logarithmic,
    /// From 0 to 100 percent.
    Percent,
}

/// The data of one server or one kind of event.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    /// The series name. The same name has the same color in all plots.
    pub(crate) name: String,
    /// Polylines, drawn with gaps between them.
    pub(crate) lines: Vec<Vec<(f64, f64)>>,
}

/// A series with absolute timestamps, which the plot makes relative to the earliest point.
#[derive(Clone, Debug)]
pub(crate) struct TimeSeries {
    /// The series name, as in [`Series`].
    pub(crate) name: String,
    /// Polylines of timestamped values.
    pub(crate) lines: Vec<Vec<(Instant, f64)>>,
}

impl Plot {
    /// Plots the cumulative distribution of each latency histogram.
    pub(crate) fn distribution<'a>(
        title: String,
        label: &'static str,
        times: impl IntoIterator<Item = (&'a str, &'a Histogram<u64>)>,
    ) -> Self {
        let times: Vec<_> = times.into_iter().filter(|(_, all)| !all.is_empty()).collect();
        let quantiles = times.iter().map(|(_, all)| {
            let mut row = [all.max() as f64 / 1e6; QUANTILES.len() + 1];
            for (cell, (_, quantile)) in row.iter_mut().zip(QUANTILES) {
                *cell = all.value_at_quantile(quantile) as f64 / 1e6;
            }
            row
        });
        Self {
            title,
            x: Axis { label, kind: AxisKind::Logarithmic },
            y: Axis { label: "% of all", kind: AxisKind::Percent },
            quantiles: quantiles.collect(),
            series: times.iter().map(|(name, all)| cumulative_series(name, all)).collect(),
            begin: None,
            events: Vec::new(),
        }
    }

    /// Plots values over the seconds of the run.
    pub(crate) fn over_time(title: String, label: &'static str, moments: Vec<TimeSeries>) -> Self {
        let all = || moments.iter().flat_map(|series| &series.lines).flatten();
        let begin = all().map(|(at, _)| *at).min();
        let since = |at: Instant| {
            begin.map_or(0.0, |begin| at.saturating_duration_since(begin).as_secs_f64())
        };
        let line = |line: &Vec<(Instant, f64)>| {
            let points = line.iter().map(|(at, value)| (since(*at), *value));
            points.collect()
        };
        let series = moments.iter().map(|series| Series {
            name: series.name.clone(),
            lines: series.lines.iter().map(line).collect(),
        });
        Self { begin, ..Self::over("seconds", title, label, series.collect()) }
    }

    /// Adds labeled event markers to a plot over time.
    pub(crate) fn with_events(self, events: &[(Instant, String)]) -> Self {
        let since = |at: Instant| {
            self.begin.map_or(0.0, |begin| at.saturating_duration_since(begin).as_secs_f64())
        };
        let events = events.iter().map(|(at, what)| (since(*at), what.clone()));
        Self { events: events.collect(), ..self }
    }

    /// Plots values over an arbitrary x axis.
    pub(crate) fn over(
        x: &'static str,
        title: String,
        y: &'static str,
        series: Vec<Series>,
    ) -> Self {
        Self {
            title,
            x: Axis { label: x, kind: AxisKind::Extent },
            y: Axis { label: y, kind: AxisKind::Auto },
            series,
            quantiles: Vec::new(),
            begin: None,
            events: Vec::new(),
        }
    }

    /// Whether there is nothing to draw.
    pub(super) fn is_empty(&self) -> bool {
        self.series.iter().all(|series| series.lines.iter().all(Vec::is_empty))
    }

    /// Returns the series names.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.series.iter().map(|series| series.name.as_str())
    }

    /// Renders the plot with its legend. `colour` maps a series name to its CSS class.
    pub(super) fn draw(&self, colour: &dyn Fn(&str) -> String) -> Html {
        html! {
            figure.plot {
                figcaption { (self.title) }
                @if self.quantiles.is_empty() { (self.legend(colour)) }
                svg viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) role="img" aria-label=(self.title) {
                    (self.axes_and_lines(colour))
                }
                @if !self.quantiles.is_empty() { (self.quantile_table(colour)) }
            }
        }
    }

    /// Renders the plot as an image file with its own title, legend and colors.
    pub(crate) fn to_svg(&self) -> String {
        let colour =
            |name: &str| format!("s{}", self.names().position(|it| it == name).unwrap_or(0));
        let (height, spacing) = (IMAGE_HEADER + HEIGHT, (WIDTH - LEFT) / self.series.len() as f64);
        let image = html! {
            svg xmlns="http://www.w3.org/2000/svg" width=(WIDTH) height=(height) viewBox=(format!("0 0 {WIDTH} {height}")) role="img" {
                title { (self.title) }
                style { (IMAGE_STYLE) }
                rect width="100%" height="100%" fill="#fff" {}
                text.title x=(LEFT) y="20" { (self.title) }
                @for (number, name) in self.names().enumerate() {
                    g class=(colour(name)) transform=(format!("translate({:.0} 38)", LEFT + spacing * number as f64)) {
                        polyline points="0,0 22,0" {}
                        text x="28" y="4" { (name) }
                    }
                }
                g transform=(format!("translate(0 {IMAGE_HEADER})")) { (self.axes_and_lines(&colour)) }
            }
        };
        image.into_string() + "\n"
    }

    fn axes_and_lines(&self, colour: &dyn Fn(&str) -> String) -> Html {
        let points = || self.series.iter().flat_map(|series| &series.lines).flatten();
        let x = self.x.scale(points().map(|(x, _)| *x));
        let y = self.y.scale(points().map(|(_, y)| *y));
        let position = |(vx, vy): (f64, f64)| {
            let width = WIDTH - LEFT - RIGHT;
            let height = HEIGHT - TOP - BOTTOM;
            (LEFT + x.position(vx) * width, TOP + (1.0 - y.position(vy)) * height)
        };
        let (left, bottom) = (LEFT, HEIGHT - BOTTOM);
        html! {
            @for (value, name) in y.ticks() {
                @let (_, at) = position((0.0, value));
                line.grid x1=(left) x2=(WIDTH - RIGHT) y1=(at) y2=(at) {}
                text.y x=(left - 6.0) y=(at + 4.0) { (name) }
            }
            @for (value, name) in x.ticks() {
                @let (at, _) = position((value, 0.0));
                line.grid x1=(at) x2=(at) y1=(TOP) y2=(bottom) {}
                text.x x=(at) y=(bottom + 16.0) { (name) }
            }
            text.x x=((left + WIDTH - RIGHT) / 2.0) y=(HEIGHT - 6.0) { (self.x.label) }
            text.label transform=(format!("translate(12 {}) rotate(-90)", (TOP + bottom) / 2.0)) { (self.y.label) }
            @for (number, (value, what)) in self.events.iter().enumerate() {
                @let (at, _) = position((*value, 0.0));
                line.event x1=(at) x2=(at) y1=(TOP) y2=(bottom) {}
                // In the right half, put the label before the marker so that it fits.
                @let (class, x) = if at < WIDTH / 2.0 { ("event", at + 4.0) } else { ("event before", at - 4.0) };
                text class=(class) x=(x) y=(TOP + 12.0 + EVENT_LINE * (number % EVENT_LINES) as f64) { (what) }
            }
            @for series in &self.series {
                g class=(colour(&series.name)) {
                    title { (series.name) }
                    @for line in &series.lines { (draw_line(line.iter().map(|point| position(*point)))) }
                }
            }
        }
    }

    fn legend(&self, colour: &dyn Fn(&str) -> String) -> Html {
        html! {
            p.legend {
                @for name in self.names() {
                    span { (swatch(&colour(name))) (name) }
                }
            }
        }
    }

    /// Renders the quantile table, which also serves as the legend.
    fn quantile_table(&self, colour: &dyn Fn(&str) -> String) -> Html {
        html! {
            table.quantiles {
                thead { tr {
                    th {}
                    @for (name, _) in QUANTILES { th { (name) } }
                    th { "max" }
                } }
                tbody {
                    @for (series, row) in self.series.iter().zip(&self.quantiles) {
                        tr {
                            th { (swatch(&colour(&series.name))) (series.name) }
                            @for cell in row { td { (format_number(*cell)) } }
                        }
                    }
                }
            }
        }
    }
}

impl Axis {
    fn scale(self, values: impl Iterator<Item = f64>) -> Scale {
        match self.kind {
            AxisKind::Auto => Scale::auto(values),
            AxisKind::Extent => Scale::between(0.0, values.fold(0.0, f64::max)),
            AxisKind::Logarithmic => Scale::logarithmic(values),
            AxisKind::Percent => Scale::between(0.0, 100.0),
        }
    }
}

/// Renders the color sample of a series.
fn swatch(class: &str) -> Html {
    html! {
        svg.swatch viewBox="0 0 22 8" aria-hidden="true" {
            g class=(class) { polyline points="0,4 22,4" {} }
        }
    }
}

/// Converts a histogram to a cumulative distribution over milliseconds.
fn cumulative_series(name: &str, times: &Histogram<u64>) -> Series {
    let all = times.len() as f64;
    let mut below = 0;
    let mut line = vec![(times.min() as f64 / 1e6, 0.0)];
    for step in times.iter_recorded() {
        below += step.count_at_value();
        let value = step.value_iterated_to().min(times.max());
        line.push((value as f64 / 1e6, below as f64 / all * 100.0));
    }
    Series { name: name.to_owned(), lines: vec![line] }
}

fn draw_line(points: impl Iterator<Item = (f64, f64)>) -> Html {
    let mut drawn: Vec<(f64, f64)> = Vec::new();
    let mut points = points.peekable();
    while let Some((x, y)) = points.next() {
        let is_near =
            drawn.last().is_some_and(|last| (x - last.0).abs() < NEAR && (y - last.1).abs() < NEAR);
        if !is_near || points.peek().is_none() {
            drawn.push((x, y));
        }
    }
    let text: Vec<_> = drawn.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    html! {
        polyline points=(text.join(" ")) {}
        @if drawn.len() < FEW {
            @for (x, y) in &drawn {
                circle cx=(format!("{x:.1}")) cy=(format!("{y:.1}")) r="2.2" {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distribution_ends_with_all_of_its_times() {
        let mut times = Histogram::<u64>::new(3).expect("a valid precision");
        for nanos in [1_000_000, 2_000_000, 2_000_000, 9_000_000] {
            times.record(nanos).expect("in range");
        }

        let series = cumulative_series("server", &times);

        let last = series.lines[0].last().expect("points");
        assert!((last.0 - 9.0).abs() < 0.01, "{last:?}");
        assert_eq!(last.1, 100.0);
    }

    #[test]
    fn an_event_is_drawn_at_its_time() {
        let begin = Instant::now();
        let at = |seconds| begin + std::time::Duration::from_secs(seconds);
        let moments = TimeSeries {
            name: "server".to_owned(),
            lines: vec![vec![(begin, 1.0), (at(10), 2.0)]],
        };
        let plot = Plot::over_time("title".to_owned(), "ms", vec![moments]);

        let events = [(at(5), "a node <ends>".to_owned())];
        let drawn = plot.with_events(&events).draw(&|_| "s0".to_owned());

        let middle = (LEFT + WIDTH - RIGHT) / 2.0;
        let line = format!("<line class=\"event\" x1=\"{middle}\"");
        let drawn = drawn.into_string();
        assert!(drawn.contains(&line), "{drawn}");
        assert!(drawn.contains("a node &lt;ends&gt;"), "{drawn}");
    }

    #[test]
    fn what_is_drawn_is_escaped_and_has_a_line() {
        let series = Series { name: "a<b".to_owned(), lines: vec![vec![(0.0, 1.0), (1.0, 2.0)]] };
        let plot = Plot::over("n", "title".to_owned(), "ms", vec![series]);

        let drawn = plot.draw(&|_| "s0".to_owned()).into_string();

        assert!(drawn.contains("<polyline points=\"58.0,"), "{drawn}");
        assert!(drawn.contains("a&lt;b") && !drawn.contains("a<b"), "{drawn}");
    }
}
