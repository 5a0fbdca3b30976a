//! Draws a view on a terminal of any size. Rows that do not fit are cut at the bottom, and long
//! names at the start.

use ratatui::backend::TestBackend;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Style, Stylize};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Cell, Paragraph, Row, Table, Wrap};
use ratatui::{Frame, Terminal};
use rollcall_base::output::Output;
use rollcall_base::text::printable::printable;
use unicode_truncate::UnicodeTruncateStr;
use unicode_width::UnicodeWidthStr;

use super::view::{SortOrder, TopView};

/// From this height on, blank lines separate the sections.
const ROOMY_LINES: u16 = 34;
/// The width of the counts, left of the latencies.
const COUNTS_COLUMNS: u16 = 45;
/// The width of one core's label and bar.
const CORE_COLUMNS: usize = 24;
const BAR_COLUMNS: usize = 10;
/// The maximum number of lines for the cores' bars.
const CORE_LINES_MAX: usize = 3;
/// The glyphs that show a core's load in one column.
const LEVELS: [&str; 8] = ["▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"];
/// Longer text is cut, because no terminal is wider.
const DRAWN_CHARS_MAX: usize = 2_000;
/// The width of text output.
const TEXT_COLUMNS: u16 = 120;

/// Renders the whole view as text.
pub(super) fn text(view: &TopView) -> Output {
    let rows = view.services.len() + view.nodes.len() + view.faults.len();
    let lines = u16::try_from(rows + 40).unwrap_or(u16::MAX);
    let Ok(mut terminal) = Terminal::new(TestBackend::new(TEXT_COLUMNS, lines));
    let view = TopView { keys: String::new(), ..view.clone() };
    let Ok(drawn) = terminal.draw(|frame| draw(frame, &view));
    let cells = drawn.buffer.content().chunks(usize::from(TEXT_COLUMNS));
    let lines = cells.map(|cells| {
        let line: String = cells.iter().map(|cell| cell.symbol()).collect();
        line.trim_end().to_owned()
    });
    let mut lines: Vec<_> = lines.collect();
    while lines.pop_if(|line| line.is_empty()).is_some() {}
    Output::lines(lines)
}

/// Draws the view.
pub(super) fn draw(frame: &mut Frame<'_>, view: &TopView) {
    let area = frame.area();
    let gap = u16::from(area.height >= ROOMY_LINES);
    let cores = cores(&view.cores, usize::from(area.width));
    let counts = view.counts.len().max(view.latency.len() + 1);
    // Text output has no keys, and is as long as it needs to be.
    let faults_max = if view.keys.is_empty() { usize::MAX } else { 2 + 2 * usize::from(gap) };
    let faults = view.faults.len().clamp(1, faults_max);
    let nodes = match view.nodes.len() {
        0 => 0,
        count if view.keys.is_empty() => count + 1,
        // Leave most of the height to the services.
        count => (count + 1).min(usize::from(area.height / 4)),
    };
    let lines = |count: usize| Constraint::Length(u16::try_from(count).unwrap_or(u16::MAX));
    let after = |count: usize| Constraint::Length(if count > 0 { gap } else { 0 });
    let parts = Layout::vertical([
        lines(1),
        lines(faults),
        after(1),
        lines(counts),
        lines(view.memory.len().div_ceil(usize::from(area.width.max(1)))),
        after(1),
        lines(cores.len()),
        after(1),
        lines(nodes),
        after(nodes),
        Constraint::Fill(1),
        lines(usize::from(!view.keys.is_empty())),
    ]);
    let [title, health, _, first, memory, _, busy, _, cluster, _, services, keys] =
        parts.areas(area);
    draw_title(frame, view, title);
    frame.render_widget(health_of(view, faults), health);
    let columns = [Constraint::Length(COUNTS_COLUMNS), Constraint::Max(50)];
    let [left, right] = Layout::horizontal(columns).areas(first);
    draw_counts(frame, view, left);
    draw_latency(frame, view, right);
    let kinds = Paragraph::new(view.memory.as_str()).wrap(Wrap { trim: true });
    frame.render_widget(kinds.dim(), memory);
    frame.render_widget(Text::from(cores), busy);
    draw_nodes(frame, view, cluster);
    draw_services(frame, view, services);
    frame.render_widget(Line::from(clipped(&view.keys)).dim(), keys);
}

fn draw_title(frame: &mut Frame<'_>, view: &TopView, area: Rect) {
    let bar = Style::new().reversed();
    frame.render_widget(
        Line::from(format!(" Rollcall: {}", clipped(&view.title))).style(bar).bold(),
        area,
    );
    let about = Line::from(format!("{} ", view.about)).right_aligned();
    let width = u16::try_from(about.width()).unwrap_or(u16::MAX).min(area.width);
    let right = Rect { x: area.right() - width, width, ..area };
    frame.render_widget(about.style(bar), right);
}

/// The faults that fit in `lines`. The last line says how many more there are.
fn health_of(view: &TopView, lines: usize) -> Text<'_> {
    let hidden = view.faults.len().saturating_sub(lines);
    let faults = view.faults.iter().enumerate().map(|(index, fault)| {
        if hidden > 0 && index + 1 == lines {
            Line::from(format!("({hidden} more in `rollcall status`) {}", clipped(fault)))
        } else {
            Line::from(clipped(fault))
        }
    });
    match view.faults[..] {
        [] => Text::from("Healthy").green(),
        _ => Text::from_iter(faults).red(),
    }
}

fn draw_counts(frame: &mut Frame<'_>, view: &TopView, area: Rect) {
    let rows = view
        .counts
        .iter()
        .map(|[name, count, rate]| Row::new([plain(name), number(count).bold(), plain(rate)]));
    let widths = [Constraint::Length(13), Constraint::Length(9), Constraint::Fill(1)];
    frame.render_widget(Table::new(rows, widths).column_spacing(1), area);
}

fn draw_latency(frame: &mut Frame<'_>, view: &TopView, area: Rect) {
    let until = format!("Latency, {}", view.latency_period);
    let head = Row::new([plain(&until), number("p50"), number("p99")]).dim();
    let rows = view
        .latency
        .iter()
        .map(|[name, median, high]| Row::new([plain(name), number(median), number(high)]));
    let widths = [Constraint::Fill(1), Constraint::Length(7), Constraint::Length(7)];
    let table = Table::new(rows, widths).header(head).column_spacing(1);
    frame.render_widget(table, area);
}

/// A bar for each core, or one column each if there are too many.
fn cores(cores: &[f64], width: usize) -> Vec<Line<'static>> {
    let in_line = (width / CORE_COLUMNS).max(1);
    if cores.len() > in_line * CORE_LINES_MAX {
        let high = cores.iter().copied().fold(0.0, f64::max);
        let summary = format!("{} cores, busiest at {}", cores.len(), percent(high));
        let levels = cores.chunks(width.max(1)).map(|some| {
            let levels = some.iter();
            levels.map(|part| LEVELS[share(*part, LEVELS.len() - 1)])
        });
        let levels = levels.map(|some| Line::from(some.collect::<String>()).cyan());
        return std::iter::once(Line::from(summary)).chain(levels).collect();
    }
    let numbered: Vec<_> = cores.iter().enumerate().collect();
    let lines = numbered.chunks(in_line).map(|some| {
        Line::from_iter(some.iter().flat_map(|&(core, part)| {
            let full = share(*part, BAR_COLUMNS);
            [
                Span::from(format!("Core {core:<2} ")),
                Span::from("█".repeat(full)).cyan(),
                Span::from("░".repeat(BAR_COLUMNS - full)).dim(),
                Span::from(format!("{:>6} ", percent(*part))),
            ]
        }))
    });
    lines.collect()
}

fn share(part: f64, of: usize) -> usize {
    ((part * of as f64).round() as usize).min(of)
}

fn percent(part: f64) -> String {
    format!("{:.0} %", part * 100.0)
}

fn draw_nodes(frame: &mut Frame<'_>, view: &TopView, area: Rect) {
    let head = ["Node", "State", "Owned", "Replicas", "Clients", "Publishers", "Subscribers"];
    let rows = view.nodes.iter().map(|node| {
        let row = in_columns(&node.cells, 2);
        match (node.is_unhealthy, node.is_selected) {
            (true, _) => row.red(),
            (_, true) => row.bold(),
            _ => row,
        }
    });
    let numbers = [6, 8, 8, 10, 11].map(Constraint::Length);
    let states = view.nodes.iter().map(|node| node.cells[1].len());
    let state = states.max().unwrap_or_default().clamp(8, 20) as u16;
    let widths = [Constraint::Fill(1), Constraint::Length(state)].into_iter().chain(numbers);
    frame.render_widget(Table::new(rows, widths).header(head_of(&head, 2, None)), area);
}

fn draw_services(frame: &mut Frame<'_>, view: &TopView, area: Rect) {
    const NUMBERS: [u16; 4] = [9, 11, 12, 11];
    let head = ["Service", "Changes/s", "Publishers", "Subscribers", "Changed"];
    let sorted = match view.order {
        SortOrder::Name => 0,
        SortOrder::Changes => 1,
        SortOrder::Publishers => 2,
        SortOrder::Subscribers => 3,
    };
    let room = area.width.saturating_sub(NUMBERS.iter().map(|width| width + 1).sum());
    let rows = view.services.iter().map(|cells| {
        let mut cells = cells.clone();
        cells[0] = end_of(&printable(&cells[0]), usize::from(room));
        in_columns(&cells, 1)
    });
    let widths = [Constraint::Fill(1)].into_iter().chain(NUMBERS.map(Constraint::Length));
    let table = Table::new(rows, widths).header(head_of(&head, 1, Some(sorted)));
    frame.render_widget(table, area);
    if view.services.is_empty() && area.height > 1 {
        let below = Rect { y: area.y + 1, height: 1, ..area };
        frame.render_widget(Line::from("No matching service has changed recently.").dim(), below);
    }
}

/// A row whose first `texts` cells are text, and the rest numbers.
fn in_columns<const COLUMNS: usize>(cells: &[String; COLUMNS], texts: usize) -> Row<'static> {
    Row::new(cells.iter().enumerate().map(
        |(column, cell)| {
            if column < texts { plain(cell) } else { number(cell) }
        },
    ))
}

fn head_of<const COLUMNS: usize>(
    names: &[&str; COLUMNS],
    texts: usize,
    sorted: Option<usize>,
) -> Row<'static> {
    let cells = names.iter().enumerate().map(|(column, name)| {
        let cell = if column < texts { plain(name) } else { number(name) };
        if sorted == Some(column) { cell.bold() } else { cell }
    });
    Row::new(cells).reversed()
}

fn plain(text: &str) -> Cell<'static> {
    Cell::from(clipped(text))
}

fn number(text: &str) -> Cell<'static> {
    Cell::from(Text::from(clipped(text)).right_aligned())
}

/// Text that is safe to draw. It is escaped, and cut because the terminal library counts columns in 16 bits.
fn clipped(text: &str) -> String {
    let start: String = text.chars().take(DRAWN_CHARS_MAX).collect();
    printable(&start)
}

/// Shortens a name at its start, because an organization's services share a prefix.
fn end_of(name: &str, columns: usize) -> String {
    if name.width() <= columns {
        return name.to_owned();
    }
    format!("…{}", name.unicode_truncate_start(columns.saturating_sub(1)).0)
}

#[cfg(test)]
mod tests {
    use super::super::view::TopOptions;
    use super::super::view::tests::facts;
    use super::*;

    fn drawn(width: u16, height: u16, view: &TopView) -> Vec<String> {
        let Ok(mut terminal) = Terminal::new(TestBackend::new(width, height));
        let Ok(drawn) = terminal.draw(|frame| draw(frame, view));
        let cells = drawn.buffer.content().chunks(usize::from(width));
        cells.map(|line| line.iter().map(|cell| cell.symbol()).collect()).collect()
    }

    fn view() -> TopView {
        let (before, now) = (facts(10, 100), facts(12, 300));
        TopView::new(Some(&before), &now, &TopOptions::default(), None)
    }

    #[test]
    fn all_parts_are_on_the_smallest_usual_terminal() {
        let lines = drawn(80, 24, &view());

        let has = |part: &str| lines.iter().any(|line| line.contains(part));
        for part in [
            "Rollcall: n1 (a:1) in cluster prod",
            "n2 (b:1) is not responding",
            "100/s registrations",
            rollcall_console::STAGES[4].0,
            "publishers 15",
            ", other 5",
            "Core 1  █████░░░░░  50 %",
            "unresponsive",
            "com.example.Orders",
            "q: quit",
        ] {
            assert!(has(part), "{part}\n{}", lines.join("\n"));
        }
        let orders = lines.iter().find(|line| line.contains("com.example.Orders"));
        let cells: Vec<_> = orders.expect("it is there").split_whitespace().collect();
        assert_eq!(cells, ["com.example.Orders", "13", "3", "7", "2", "s", "ago"]);
    }

    #[test]
    fn a_terminal_of_any_size_is_drawn_on() {
        for (width, height) in [(1, 1), (20, 5), (79, 10), (300, 100)] {
            drawn(width, height, &view());
        }
    }

    #[test]
    fn many_cores_have_a_column_each() {
        let cores = (0..64).map(|core| f64::from(core) / 63.0).collect();

        let lines = drawn(80, 24, &TopView { cores, ..view() });

        let summary = lines.iter().position(|line| line.starts_with("64 cores, busiest at 100 %"));
        let levels = &lines[summary.expect("a line") + 1];
        assert!(levels.starts_with("▁▁") && levels.trim_end().ends_with('█'), "{levels}");
    }

    #[test]
    fn text_has_all_services_and_no_keys() {
        let mut view = view();
        view.services = vec![view.services[0].clone(); 200];

        let text = text(&view).as_str().to_owned();

        assert_eq!(text.matches("com.example.Orders").count(), 200);
        assert!(!text.contains("quit") && text.ends_with("ago\n"), "{text}");
    }

    #[test]
    fn a_long_name_shows_its_end() {
        assert_eq!(end_of("com.example.Echo", 16), "com.example.Echo");
        assert_eq!(end_of("com.example.Echo", 5), "…Echo");
        assert_eq!(end_of("com.example.Echo", 0), "…");
        assert_eq!(end_of("订单服务", 8), "订单服务");
        assert_eq!(end_of("订单服务", 6), "…服务");
    }
}
