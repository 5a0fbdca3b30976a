//! A field of a search form that selects one value, or all.

use maud::{Html, html};

use super::figures;
use super::texts::text;

/// With more options than this, the field takes a text.
pub(super) const OPTIONS_MAX: usize = 2_000;

/// One option.
pub(super) struct Choice<'a> {
    pub value: &'a str,
    pub(super) label: String,
    /// The number of rows that it selects, if known.
    pub count: Option<u64>,
}

pub(super) fn choice(label: &str, name: &str, selected: &str, choices: &[Choice<'_>]) -> Html {
    optional_choice(label, name, selected, choices, text("common.all"))
}

/// Like [`choice`], with another label for the option that selects nothing.
pub(super) fn optional_choice(
    label: &str,
    name: &str,
    selected: &str,
    choices: &[Choice<'_>],
    without: &str,
) -> Html {
    field(label, name, selected, choices, &html! { option value="" { (without) } })
}

/// Like [`choice`], without the option for all values.
pub(super) fn required_choice(
    label: &str,
    name: &str,
    selected: &str,
    choices: &[Choice<'_>],
) -> Html {
    field(label, name, selected, choices, &html! {})
}

fn field(label: &str, name: &str, selected: &str, choices: &[Choice<'_>], first: &Html) -> Html {
    html! { label {
        span { (label) }
        @if choices.len() > OPTIONS_MAX { input name=(name) value=(selected); } @else { select name=(name) {
            (first)
            @if !selected.is_empty() && choices.iter().all(|it| it.value != selected) { option value=(selected) selected { (selected) } }
            @for it in choices { option value=(it.value) selected[it.value == selected] {
                (it.label) @if let Some(count) = it.count { " (" (figures::count(count)) ")" }
            } }
        } }
    } }
}
