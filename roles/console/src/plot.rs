//! Small SVG charts, coloured by the style sheet.

use std::time::Duration;

use maud::{Html, html};

use super::figures;
use super::history::{LoadSample, RecentHistory};
use super::texts::{sentence, text};

/// The size of a chart in SVG units; the page scales it.
const WIDTH: f64 = 240.0;
const HEIGHT: f64 = 48.0;
/// A line with fewer values does not span the full width.
const FULL_WIDTH_VALUES: usize = 13;
/// The minimum window for the current rate, which would otherwise fluctuate.
const RATE_WINDOW: Duration = Duration::from_secs(4);

/// Charts of the node's load over the last minutes, with the current values.
pub(crate) fn recent_load(history: &RecentHistory, now: Option<&LoadSample>) -> Html {
    let samples: Vec<LoadSample> = history.samples.iter().copied().collect();
    let pairs = samples.iter().zip(samples.iter().skip(1));
    let rates = |counter: fn(&LoadSample) -> u64| {
        let rates = pairs.clone().map(|(one, next)| rate(one, next, counter));
        let before = now.and_then(|now| {
            let mut before = samples.iter().rev();
            before.find(|it| now.at.since(it.at) >= RATE_WINDOW)
        });
        let newest = now.zip(before).map(|(now, before)| rate(before, now, counter));
        (rates.collect::<Vec<_>>(), newest)
    };
    let (published, publishes) = rates(|sample| sample.published);
    let (pushed, pushes) = rates(|sample| sample.pushed);
    let connected: Vec<_> = samples.iter().map(|it| it.connections as f64).collect();
    let connections = now.map(|now| figures::count(now.connections));
    html! { div.lately {
        (line(text("overview.publish_requests"), text("overview.per_second"), &published, publishes.map(figures::rate)))
        (line(text("overview.pushes"), text("overview.per_second"), &pushed, pushes.map(figures::rate)))
        (line(text("overview.connections"), text("overview.on_this_node"), &connected, connections))
    } }
}

fn rate(one: &LoadSample, next: &LoadSample, counter: impl Fn(&LoadSample) -> u64) -> f64 {
    let more = counter(next).saturating_sub(counter(one));
    more as f64 / next.at.since(one.at).as_secs_f64().max(0.001)
}

fn line(name: &str, unit: &str, values: &[f64], now: Option<String>) -> Html {
    let top = values.iter().copied().fold(1.0, f64::max);
    let step = WIDTH / (values.len().max(FULL_WIDTH_VALUES) - 1) as f64;
    let left = WIDTH - step * values.len().saturating_sub(1) as f64;
    let points = values.iter().enumerate().map(|(index, value)| {
        let (x, y) = (left + step * index as f64, HEIGHT - 2.0 - value / top * (HEIGHT - 6.0));
        format!("{x:.1},{y:.1}")
    });
    let points = points.collect::<Vec<_>>().join(" ");
    let most = figures::rate(top);
    html! { figure {
        figcaption { (name) " " b { (now.as_deref().unwrap_or("–")) } " " span.soft { (unit) } }
        svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
            aria-label=(sentence!("overview.peak", name = name, peak = most)) {
            line.ground x1="0" x2=(WIDTH) y1=(HEIGHT - 1.0) y2=(HEIGHT - 1.0) {}
            @if values.len() > 1 {
                polygon points={ (format!("{left:.1},{HEIGHT} ")) (points) " " (WIDTH) "," (HEIGHT) } {}
                polyline points=(points) {}
            }
        }
    } }
}

/// A bar up to the 99th percentile with a mark at the median. The scale is logarithmic, because
/// stages differ by orders of magnitude.
pub(crate) fn bar(half: Option<u64>, most: Option<u64>, longest: u64) -> Html {
    let shortest = 500_f64.ln();
    let position =
        |nanos: u64| ((nanos as f64).ln() - shortest) / ((longest as f64).ln() - shortest) * 100.0;
    html! { svg.bar viewBox="0 0 100 8" preserveAspectRatio="none" {
        @if let (Some(half), Some(most)) = (half, most) {
            rect.most x="0" y="1" height="6" width=(format!("{:.1}", position(most))) {}
            rect.half x="0" y="1" height="6" width=(format!("{:.1}", position(half))) {}
        }
    } }
}

/// A bar that shows `part` as a fraction of `whole`.
pub(crate) fn share(part: usize, whole: usize) -> Html {
    let part = part as f64 / whole.max(1) as f64 * 100.0;
    html! { svg.share viewBox="0 0 100 2" preserveAspectRatio="none" role="img" aria-label=(sentence!("overview.balanced", percent = format!("{part:.0}"))) {
        rect.most x="0" y="0" height="2" width="100" {}
        rect.half x="0" y="0" height="2" width=(format!("{part:.2}")) {}
    } }
}
