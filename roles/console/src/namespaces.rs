//! The display names of namespaces. Links and forms carry their ids.

use std::collections::BTreeMap;

use maud::{Html, html};
use rollcall_meta_core::namespaces;
use rollcall_protocol::nacos::PUBLIC_NAMESPACE;
use rollcall_protocol::nacos::tools::{instance_id, namespace_name};

use super::PageContext;
use super::choice::{Choice, choice, required_choice};
use super::texts::{sentence, text};

/// How the namespace of a service or a config entry is spelled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Namespace {
    /// As an instance id.
    OfService,
    OfConfig,
}

impl Namespace {
    /// The parameter that filters a list.
    pub(super) fn parameter(self) -> &'static str {
        match self {
            Self::OfService => "instanceId",
            Self::OfConfig => "namespace",
        }
    }

    /// The name that a namespace was created with, or else its id.
    pub(crate) fn name(self, context: &PageContext<'_>, id: &str) -> String {
        let id = match self {
            // A Bolt client can use this instance id, which is not the default one.
            Self::OfService if id == PUBLIC_NAMESPACE => {
                return sentence!("namespaces.instance_id", id = PUBLIC_NAMESPACE).into_string();
            }
            Self::OfService => namespace_name(id),
            Self::OfConfig => id,
        };
        let settings = context.node.meta();
        let info = namespaces::info(&settings, id).filter(|_| context.sees_namespace(id));
        match info.map(|it| it.name).filter(|it| !it.trim().is_empty()) {
            Some(name) if name == PUBLIC_NAMESPACE && name != id => format!("{name} · {id}"),
            name => name.unwrap_or_else(|| id.to_owned()),
        }
    }

    /// The name, with the id as its tooltip.
    pub(crate) fn show(self, context: &PageContext<'_>, id: &str) -> Html {
        html! { span title=(sentence!("namespaces.tooltip", id = namespace_name(id))) { (self.name(context, id)) } }
    }

    /// A form field that offers the default namespace, the created ones and those in `used`, which
    /// may have counts.
    pub(crate) fn field<'a>(
        self,
        context: &PageContext<'_>,
        selected: &str,
        used: impl IntoIterator<Item = (&'a str, Option<u64>)>,
    ) -> Html {
        self.render_field(context, selected, used.into_iter().collect(), choice)
    }

    /// Like [`Self::field`], without the option for all namespaces.
    pub(super) fn required_field<'a>(
        self,
        context: &PageContext<'_>,
        selected: &str,
        used: impl IntoIterator<Item = (&'a str, Option<u64>)>,
    ) -> Html {
        self.render_field(context, selected, used.into_iter().collect(), required_choice)
    }

    pub(super) fn render_field(
        self,
        context: &PageContext<'_>,
        selected: &str,
        used: BTreeMap<&str, Option<u64>>,
        render: impl Fn(&str, &str, &str, &[Choice<'_>]) -> Html,
    ) -> Html {
        let default = match self {
            Self::OfService => instance_id(PUBLIC_NAMESPACE),
            Self::OfConfig => PUBLIC_NAMESPACE,
        };
        let settings = context.node.meta();
        let mut counts: BTreeMap<&str, _> = used;
        let is_alias = selected == PUBLIC_NAMESPACE && !counts.contains_key(selected);
        let selected = if is_alias { default } else { selected };
        let created = namespaces::ids(&settings).filter(|id| context.sees_namespace(id));
        for id in created.chain([default, selected]).filter(|id| !id.is_empty()) {
            counts.entry(id).or_default();
        }
        let choices = counts.into_iter().map(|(value, count)| Choice {
            value,
            label: self.name(context, value),
            count,
        });
        let mut choices: Vec<_> = choices.collect();
        choices.sort_by_cached_key(|it| (it.value != default, it.label.to_lowercase()));
        let by_name = choices.chunk_by_mut(|one, other| one.label == other.label);
        for ambiguous in by_name.filter(|it| it.len() > 1).flatten() {
            ambiguous.label += &format!(" · {}", ambiguous.value);
        }
        render(text("common.namespace"), self.parameter(), selected, &choices)
    }
}
