//! The fields in which a form names the namespace of a change: a list, and a text for an id that is not in it.
//!
//! Clients find nothing in a namespace with a misspelled id, so a form has an unknown id confirmed.

use maud::{Html, html};
use rollcall_base::http::params::Params;
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;
use rollcall_meta_core::namespaces;
use rollcall_protocol::nacos::tools::namespace_name;

use super::PageContext;
use super::choice::{Choice, optional_choice, required_choice};
use super::namespaces::Namespace;
use super::texts::{sentence, text};

pub(super) const LIST_FIELD: &str = "namespace";
pub(super) const TEXT_FIELD: &str = "otherNamespace";

/// The id in the fields of a form. The text comes before the list.
pub(super) fn chosen<'a>(field: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    let mut given = [TEXT_FIELD, LIST_FIELD].into_iter().filter_map(field).map(str::trim);
    given.find(|it| !it.is_empty()).unwrap_or_default()
}

pub(super) fn chosen_in(form: &Params) -> &str {
    chosen(|name| form.raw(name))
}

/// The namespaces that a form offers.
pub(super) struct KnownNamespaces<'a> {
    context: &'a PageContext<'a>,
    /// Those that are in use. The created ones need not be among them.
    used: Vec<String>,
}

impl<'a> KnownNamespaces<'a> {
    /// The created ones, those with entries, and the one that the user's permissions name.
    pub(super) fn of_entries(context: &'a PageContext<'a>) -> Self {
        let named = [DEFAULT_NAMESPACE, context.configs.home_namespace()].map(str::to_owned);
        Self { context, used: context.configs.namespaces().into_keys().chain(named).collect() }
    }

    pub(super) fn with(mut self, more: impl IntoIterator<Item = String>) -> Self {
        self.used.extend(more);
        self
    }

    /// `without` is the label of the option that selects none, if the form allows that.
    pub(super) fn fields(&self, selected: &str, without: Option<&str>) -> Html {
        let is_listed = selected.is_empty() || self.any(|id| id == selected);
        let (listed, typed) = if is_listed { (selected, "") } else { ("", selected) };
        let render = |label: &str, name: &str, selected: &str, choices: &[Choice<'_>]| match without
        {
            Some(without) => optional_choice(label, name, selected, choices, without),
            None => required_choice(label, name, selected, choices),
        };
        let used = self.used.iter().map(|id| (id.as_str(), None)).collect();
        html! {
            (Namespace::OfConfig.render_field(self.context, listed, used, render))
            label { span { (text("namespaces.other_id")) } input name=(TEXT_FIELD) value=(typed) autocapitalize="none" spellcheck="false"; }
        }
    }

    pub(super) fn any(&self, is_meant: impl Fn(&str) -> bool) -> bool {
        let settings = self.context.node.meta();
        let mut created =
            namespaces::all(&settings).map(|it| it.0).filter(|id| self.context.sees_namespace(id));
        self.used.iter().any(|id| is_meant(id)) || created.any(is_meant)
    }

    /// The warning that a review shows for an id that is not in the list.
    pub(super) fn warning(&self, id: &str) -> Option<Html> {
        (!self.any(|it| it == id)).then(|| self.unknown(id))
    }

    pub(super) fn unknown(&self, id: &str) -> Html {
        let settings = self.context.node.meta();
        let mut seen = namespaces::all(&settings).filter(|it| self.context.sees_namespace(it.0));
        let named = seen.find(|(_, info)| info.name.eq_ignore_ascii_case(id));
        html! { p.notice role="alert" {
            (sentence!("namespaces.unknown", id = id))
            @if let Some((meant, _)) = named { " " (sentence!("namespaces.is_display_name", id = namespace_name(meant))) }
        } }
    }
}
