//! The namespace, the group and the name to which a new permission or pattern applies.

use maud::{Html, html};
use rollcall_admin::queries::survey::listing::{ServiceListing, ServiceSearch};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::Pattern;
use rollcall_protocol::message;
use rollcall_protocol::nacos::tools::namespace_name;

use crate::PageContext;
use crate::namespace_choice::{self, KnownNamespaces};
use crate::texts::{sentence, text};

pub(super) const ANY: &str = "*";
/// The field with the unknown id that the user has confirmed.
const CONFIRMED: &str = "confirmedNamespace";

/// The namespaces that a role's forms offer, with those that have only services.
pub(super) struct ScopeFields<'a>(KnownNamespaces<'a>);

impl<'a> ScopeFields<'a> {
    pub(super) async fn new(context: &'a PageContext<'a>) -> Self {
        let listing = ServiceListing::find(context.node, &ServiceSearch::default()).await;
        let of_services =
            listing.iter().flat_map(|it| it.namespaces.keys()).map(|id| namespace_name(id));
        Self(KnownNamespaces::of_entries(context).with(of_services.chain([ANY]).map(str::to_owned)))
    }

    /// Whether the id, which may have wildcards, selects no namespace.
    fn is_unknown(&self, id: &str) -> bool {
        let pattern = Pattern::from(id);
        !id.is_empty() && !self.0.any(|known| pattern.covers_names([known, "", ""]))
    }

    /// Checks that the namespace in a form exists, or that the user has confirmed it.
    pub(super) fn check(&self, fields: &Params) -> Result<(), ApiError> {
        let id = namespace_choice::chosen_in(fields);
        match self.is_unknown(id) && fields.raw(CONFIRMED) != Some(id) {
            true => Err(ApiError::Invalid {
                why: message!(
                    "namespace_unconfirmed",
                    "choose a namespace from the list, or confirm the new id"
                ),
            }),
            false => Ok(()),
        }
    }

    /// The fields, with `more` after them. `typed` is the form that has failed, or an empty one.
    pub(super) fn render(&self, typed: &Params, more: &Html) -> Html {
        let id = namespace_choice::chosen_in(typed);
        html! {
            div.fields {
                (self.0.fields(id, Some(text("access.choose_namespace"))))
                label { span { (text("common.timeline_group")) } input name="group" value=(typed.raw("group").unwrap_or(ANY)) required; }
                label { span { (text("access.resource_name")) } input name="name" value=(typed.raw("name").unwrap_or(ANY)) required; }
                (more)
            }
            @if self.is_unknown(id) {
                (self.0.unknown(id))
                label.check { input type="checkbox" name=(CONFIRMED) value=(id); (sentence!("access.confirm_namespace", id = id)) }
            }
        }
    }
}

/// The namespace, the group and the name in a form. No empty field stands for `*`.
pub(super) fn parse(fields: &Params) -> Result<[&str; 3], ApiError> {
    let field = |name| fields.raw(name).unwrap_or_default().trim();
    let given = [
        ("namespace", namespace_choice::chosen_in(fields)),
        ("group", field("group")),
        ("name", field("name")),
    ];
    match given.iter().find(|it| it.1.is_empty()) {
        Some((name, _)) => Err(ApiError::missing(name)),
        None => Ok(given.map(|it| it.1)),
    }
}
