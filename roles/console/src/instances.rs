//! The instances of a service as consumers see them, and the pages that change their overrides.

mod remote;
mod table;

use maud::{Html, html};
use rollcall_admin::api::{ApiCall, instances as api};
use rollcall_admin::auth::member::check_addresses;
use rollcall_admin::operations::overrides::{instances_of, publishers};
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::overrides::{self, Author, EffectiveInstance};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;

use super::paging::List;
use super::paths::{INSTANCE, LIFT, OFFLINE};
use super::shown::Shown;
use super::texts::{sentence, text};
use super::{PageContext, link, parts};

pub(super) use remote::{Freshness, form as remote_form, section as remote_section};
pub(super) use table::section;

const INSTANCES: List = List::new("instances", "offset");
const METADATA: List = List::new("metadata", "metadataOffset");
const OVERRIDES: List = List::new("overrides", "overridesOffset");
/// The parameter that selects instances by their state.
const STATE: &str = "state";

/// An instance, as the links and forms of the console name it.
struct Target<'a> {
    context: &'a PageContext<'a>,
    service: &'a DataInfoId,
    address: &'a InstanceAddress,
}

impl Target<'_> {
    fn link(&self, path: &str) -> String {
        let given = [
            ("service", self.service.data_id()),
            ("instanceId", self.service.instance_id()),
            ("group", self.service.group()),
            ("address", &self.address.to_string()),
        ];
        link(path, &[&given[..], &list_position(self.context.params)].concat())
    }

    /// A button that sends one field of the override.
    fn button(&self, label: &str, name: &str, value: &str) -> Html {
        html! { form.inline method="post" action=(self.link(INSTANCE)) {
            button.quiet name=(name) value=(value) { (label) span.unseen { " " (self.address) } }
        } }
    }

    fn lift_button(&self) -> Html {
        html! { form.inline method="post" action=(self.link(LIFT)) {
            button.quiet { (text("instances.lift")) span.unseen { " " (self.address) } }
        } }
    }

    /// The action that takes an instance offline, or brings it back.
    fn state_action(&self, is_enabled: bool) -> Html {
        html! { @if is_enabled {
            a href=(self.link(OFFLINE)) { (text("instances.take_offline_link")) span.unseen { " " (self.address) } }
        } @else { (self.button(text("instances.bring_online"), "enabled", "true")) } }
    }

    fn heading(&self) -> Html {
        let service = html! {
            a href=(list_link(self.service, self.context.params)) { (parts::name(self.service.data_id())) }
            (parts::scope_badges(self.context, self.service))
        };
        html! { p.subject { (sentence!("instances.subject", address = html! { b { (self.address) } }, service = service)) } }
    }
}

/// The filter and page of the list of instances. They pass through a change, which returns to them.
fn list_position(params: &Params) -> [(&str, &str); 3] {
    [INSTANCES.name, STATE, INSTANCES.offset]
        .map(|name| (name, params.value(name).unwrap_or_default()))
}

/// The URL of a service's page at that position.
pub(super) fn list_link(service: &DataInfoId, params: &Params) -> String {
    let id = service.to_string();
    link("/console/service", &[&[("id", &*id)][..], &list_position(params)].concat())
}

fn health_badge(it: &EffectiveInstance) -> Html {
    let is_healthy = it.instance.healthy;
    html! { span.badge.lacking[!is_healthy] { (if is_healthy { text("common.healthy") } else { text("common.unhealthy") }) } }
}

fn state_badges(it: &EffectiveInstance) -> Html {
    let is_enabled = it.instance.enabled;
    html! {
        span.badge.lacking[!is_enabled] { (if is_enabled { text("instances.online") } else { text("instances.offline") }) }
        @if it.is_overridden { " " span.badge.plain { (if it.is_pinned { text("instances.pinned") } else { text("instances.overridden") }) } }
    }
}

/// `/console/instance/offline?service=&instanceId=&group=&address=`.
pub async fn offline_page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let (service, address) = (&api::service(context.params)?, &api::address(context.params)?);
    let target = Target { context, service, address };
    let (state, is_remote) = observe(&target).await;
    Ok(html! { section.ask {
        h1 { (text("instances.offline_question")) }
        (target.heading())
        @if is_remote { p { (text("instances.offline_remote_effect")) } }
        @else { p { (text("instances.offline_effect")) } }
        @if context.may_change(service) {
            form method="post" action=(state.bind(&target.link(INSTANCE))) {
                input type="hidden" name="enabled" value="false";
                @if is_remote { input type="hidden" name="pinned" value="true"; }
                @else if context.user.may_operate { label.check { input type="checkbox" name="pinned" value="true"; (text("instances.pin_offline")) } }
                button.grave { (text("instances.take_offline")) }
                a.button.quiet href=(list_link(service, context.params)) { (text("common.cancel")) }
            }
        } @else { (parts::read_only_notice(context)) }
    } })
}

/// The state of the instances at an address, and whether they are those of another data center.
async fn observe(&Target { context, service, address }: &Target<'_>) -> (Shown, bool) {
    if check_addresses(context.node, service).is_err() {
        return (Shown::of(()), false);
    }
    let local = instances_of(context.node, service, Some(address)).await;
    let remote = match &local {
        Ok(local) if local.is_empty() && remote::may_change(context, service) => {
            remote::instances_at(context, service, address).await
        }
        _ => Vec::new(),
    };
    let states = local
        .iter()
        .flatten()
        .chain(&remote)
        .map(|it| (&it.app, it.instance.enabled, it.is_pinned));
    // The time tells an instance from its successor.
    let stored = publishers(context.node, service, Some(address)).await.unwrap_or_default();
    let since = stored.iter().map(|it| it.registered.0).min();
    (Shown::of((Vec::from_iter(states), since)), !remote.is_empty())
}

/// `POST /console/instance`, with the parameters of its page.
pub async fn change(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let (service, address) = (&api::service(context.params)?, &api::address(context.params)?);
    Shown::check(context, async || Ok(observe(&Target { context, service, address }).await.0))
        .await?;
    api::change(&call.node, call, api::OverrideAction::SetFromForm).await
}

/// `/console/instance?service=&instanceId=&group=&address=`.
pub async fn edit_page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let (service, address) = (&api::service(context.params)?, &api::address(context.params)?);
    let target = Target { context, service, address };
    if let Err(denied) = check_addresses(context.node, service) {
        let forms =
            context.may_change(service).then(|| forms_without_state(&target)).ok_or(denied)?;
        return Ok(html! { h1 { (text("common.edit_instance")) } (target.heading()) (forms) });
    }
    let mut instances = instances_of(context.node, service, Some(address)).await?;
    let may_be_remote = instances.is_empty() && remote::may_change(context, service);
    if may_be_remote {
        instances = remote::instances_at(context, service, address).await;
    }
    Ok(html! {
        h1 { (text("common.edit_instance")) }
        (target.heading())
        @match instances.first() {
            None if may_be_remote => {
                p.soft { (text("instances.not_listed")) }
                (forms_without_state(&target))
            }
            None => { p.none { (text("instances.not_registered")) } }
            Some(it) if !context.may_change(service) => { (metadata_pane(&target, it)?) (parts::read_only_notice(context)) }
            Some(instance) => { (edit_forms(&target, instance)?) }
        }
    })
}

/// Asks for the instance to edit, in place of a list that the user may not see.
pub(super) fn address_form(service: &DataInfoId) -> Html {
    html! {
        p.soft { (sentence!("instances.needs_subscribe")) }
        (lookup_form(service, text("instances.own_address")))
    }
}

fn lookup_form(service: &DataInfoId, label: &str) -> Html {
    html! {
        form.search action=(INSTANCE) {
            input type="hidden" name="service" value=(service.data_id());
            input type="hidden" name="instanceId" value=(service.instance_id());
            input type="hidden" name="group" value=(service.group());
            label { span { (label) } input name="address" placeholder="10.0.0.7:8080" required; }
            button { (text("common.edit")) }
        }
    }
}

/// The forms for a user who may change an instance, but not see it.
fn forms_without_state(target: &Target<'_>) -> Html {
    let state = html! { div.controls {
        (target.state_action(true)) (target.state_action(false)) (target.lift_button())
    } };
    html! { (parts::pane(text("common.state"), None, &state)) (weight_pane(target, None)) }
}

fn weight_pane(target: &Target<'_>, weight: Option<f64>) -> Html {
    let form = html! { form.search method="post" action=(target.link(INSTANCE)) {
        label { span { (text("instances.weight")) } input type="number" name="weight" min="0" max="10000" step="any" required value=[weight]; }
        @if weight.is_none() && target.context.user.may_operate { label.check { input type="checkbox" name="pinned" value="true"; (text("instances.pin")) } }
        button { (text("instances.set_weight")) }
    } };
    parts::pane(text("instances.share"), None, &form)
}

fn edit_forms(target: &Target<'_>, it: &EffectiveInstance) -> Result<Html, ApiError> {
    let state = html! { div.controls {
        span { (health_badge(it)) " " (state_badges(it)) }
        (target.state_action(it.instance.enabled))
        @if it.is_overridden {
            @if target.context.user.may_operate {
                @if it.is_pinned { (target.button(text("instances.unpin"), "pinned", "false")) } @else { (target.button(text("instances.pin"), "pinned", "true")) }
            }
            (target.lift_button())
        }
    } };
    Ok(html! {
        (parts::pane(text("common.state"), None, &state))
        (weight_pane(target, Some(it.instance.weight)))
        (metadata_pane(target, it)?)
    })
}

/// The whole metadata, which the list of instances shortens.
fn metadata_pane(target: &Target<'_>, it: &EffectiveInstance) -> Result<Html, ApiError> {
    let (metadata, may_change) = (&it.instance.metadata, target.context.may_change(target.service));
    let row_text = |(key, value): &(_, _)| format!("{key}={value}");
    let table = METADATA.show(target.context, metadata.iter().collect(), row_text, |shown| {
        html! { div.wide { table {
            thead { tr { th scope="col" { (text("instances.key")) } th scope="col" { (text("instances.value")) } th scope="col" { span.unseen { (text("common.actions")) } } } }
            tbody { @for (key, value) in shown { tr {
                th scope="row" { (key) }
                td.metadata { (value) }
                td.actions { @if may_change { (target.button(text("instances.remove"), "remove", key)) } }
            } } }
        } } }
    })?;
    let entries = html! {
        (table)
        @if may_change { form.search method="post" action=(target.link(INSTANCE)) {
            label { span { (text("instances.key")) } input name="key" required; }
            label { span { (text("instances.value")) } input name="value"; }
            button { (text("instances.set_metadata")) }
        } }
    };
    Ok(parts::pane(text("instances.metadata"), Some(metadata.len()), &entries))
}

/// The section of the admin page that lists all overrides, including pinned ones without an instance.
pub(super) fn overrides_pane(
    context: &PageContext<'_>,
    meta_state: &MetaState,
) -> Result<Html, ApiError> {
    let all = api::sorted_overrides(meta_state, context.node.scope());
    let count = all.len();
    let row_text = |id: &&DataInfoId| {
        let target = overrides::target(id);
        target.map(|(service, address)| format!("{service} {address}")).unwrap_or_default()
    };
    let content = OVERRIDES.show(context, all, row_text, |ids| {
        let shown = Vec::from_iter(ids.iter().filter_map(|id| overrides::find(meta_state, id)));
        html! { div.wide { table {
            thead { tr {
                th scope="col" { (text("common.service")) } th scope="col" { (text("common.address")) } th scope="col" { (text("instances.override")) }
                @if context.user.may_operate { th scope="col" { span.unseen { (text("common.actions")) } } }
            } }
            tbody { @for (service, address, stored) in &shown { tr {
                th scope="row" { a href=(parts::service_link(service)) { (parts::name(service.data_id())) } (parts::scope_badges(context, service)) }
                td { (address) }
                td.metadata { @for entry in stored.entries() { div {
                    @if let Some(is_enabled) = entry.edits.enabled { span.badge.lacking[!is_enabled] { (if is_enabled { text("instances.online") } else { text("instances.offline") }) } " " }
                    @if let Some(weight) = entry.edits.weight { span.badge { (sentence!("instances.override_weight", weight = weight)) } " " }
                    @if !entry.edits.metadata.is_empty() { span.badge { (text("instances.override_metadata")) } " " }
                    @if entry.is_pinned { span.badge.plain { (text("instances.pinned")) } " " }
                    span.soft { (author_note(&entry.author)) }
                } } }
                @if context.user.may_operate { td.actions { (Target { context, service, address }.lift_button()) } }
            } } }
        } } }
    })?;
    Ok(parts::pane(text("instances.overrides"), Some(count), &content))
}

fn author_note(author: &Author) -> Html {
    match author {
        Author::Operator => sentence!("instances.by_operator"),
        Author::Anonymous => sentence!("instances.by_anonymous"),
        Author::Key { name, .. } => sentence!("instances.by_key", name = name.to_string()),
    }
}
