//! Pages and filters a list. Each list has its own parameters, so a page can hold several.

use std::ops::Range;

use maud::{Html, html};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits::CONSOLE_ROWS_MAX;
use rollcall_core::query::contains_ignoring_case;
use rollcall_protocol::message;

use super::texts::{sentence, text};
use super::{PageContext, figures, link};

/// The parameters that links and forms repeat. Any other may be a credential or confirm a change.
const SELECTORS: &[&str] = &[
    "id",
    "service",
    "named",
    "namespace",
    "instanceId",
    "group",
    "address",
    "health",
    "sort",
    "reverse",
    "offset",
    "state",
    "instances",
    "metadata",
    "publishers",
    "subscribers",
    "overrides",
    "disabled",
    "values",
    "keys",
    "user",
    "users",
    "role",
    "roles",
    "permissions",
    "patterns",
];

/// The parameters of one list. Its name must be among [`SELECTORS`].
#[derive(Clone, Copy)]
pub(super) struct List {
    /// The parameter of the filter text. It is also the id of the element that links scroll to.
    /// Empty for a list that is the whole page.
    pub name: &'static str,
    /// The parameter with the number of rows before the page.
    pub offset: &'static str,
}

impl List {
    pub(crate) const fn new(name: &'static str, offset: &'static str) -> Self {
        Self { name, offset }
    }

    /// The rows of the requested page, and links to the others.
    pub(crate) fn page<'r, T>(
        self,
        context: &PageContext<'_>,
        rows: &'r [T],
    ) -> Result<(&'r [T], Html), ApiError> {
        let (range, links) = self.range(context, rows.len())?;
        Ok((&rows[range], links))
    }

    /// Like [`Self::page`], for `count` rows that have yet to be read. An offset beyond the end
    /// selects the last page, because a list can shrink while it is shown.
    pub(super) fn range(
        self,
        context: &PageContext<'_>,
        count: usize,
    ) -> Result<(Range<usize>, Html), ApiError> {
        let offset =
            context.value(self.offset).map_or(Ok(0), str::parse::<usize>).map_err(|_| {
                ApiError::Parameter {
                    name: self.offset,
                    why: message!("list_offset", "must be a number of rows"),
                }
            })?;
        let last = count.saturating_sub(1) / CONSOLE_ROWS_MAX * CONSOLE_ROWS_MAX;
        let start = if offset < count { offset } else { last };
        let end = count.min(start.saturating_add(CONSOLE_ROWS_MAX));
        let at = |offset: usize| self.link(context, &[(self.offset, &offset.to_string())]);
        let [from, to, all] = [start + 1, end, count].map(|it| figures::count(it as u64));
        let links = html! { @if end - start < count { nav.pages aria-label=(text("common.pagination")) {
            span.soft { (sentence!("paging.range", from = from, to = to, all = all)) }
            @if start > 0 {
                a href=(at(0)) { (text("paging.first")) }
                a rel="prev" href=(at(start.saturating_sub(CONSOLE_ROWS_MAX))) { (text("paging.previous")) }
            }
            @if end < count { a rel="next" href=(at(end)) { (text("common.next_page")) } a href=(at(last)) { (text("paging.last")) } }
        } } };
        Ok((start..end, links))
    }

    /// A whole list: a filter on the `row_text` of its rows if it is long, one page, and the links.
    pub(crate) fn show<T>(
        self,
        context: &PageContext<'_>,
        mut rows: Vec<T>,
        row_text: impl Fn(&T) -> String,
        render: impl Fn(&[T]) -> Html,
    ) -> Result<Html, ApiError> {
        let filter = context.value(self.name);
        if let Some(filter) = filter {
            rows.retain(|row| contains_ignoring_case(&row_text(row), filter));
        }
        let (shown, links) = self.page(context, &rows)?;
        Ok(html! { div.list id=(self.name) {
            @if filter.is_some() || shown.len() < rows.len() { (self.form(context, text("paging.contains"))) }
            @if !shown.is_empty() { (render(shown)) }
            @else { p.none { @if filter.is_some() { (text("paging.no_match")) } @else { (text("paging.empty")) } } }
            (links)
        } })
    }

    /// The form for the filter text.
    pub(crate) fn form(self, context: &PageContext<'_>, label: &str) -> Html {
        html! { form.search role="search" action={ (context.path()) "#" (self.name) } {
            @for (name, value) in context.params.pairs().filter(|it| self.is_kept(it.0) && it.0 != self.name) {
                input type="hidden" name=(name) value=(value);
            }
            label { span { (label) } input type="search" name=(self.name) value=[context.value(self.name)]; }
            button { (text("paging.filter")) }
        } }
    }

    /// A link to the start of the list, with some parameters replaced.
    pub(crate) fn link(self, context: &PageContext<'_>, changes: &[(&str, &str)]) -> String {
        let mut given: Vec<_> = context.params.pairs().filter(|it| self.is_kept(it.0)).collect();
        given.retain(|(name, _)| changes.iter().all(|it| it.0 != *name));
        given.extend_from_slice(changes);
        let separator = if self.name.is_empty() { "" } else { "#" };
        link(context.path(), &given) + separator + self.name
    }

    fn is_kept(self, name: &str) -> bool {
        name != self.offset && SELECTORS.contains(&name.trim_end_matches("Offset"))
    }
}
