//! The instances of a service as consumers see them, and the pages that change their overrides.

use maud::{Markup, html};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::meta::MetaState;
use rollcall_core::meta::overrides::EffectiveInstance;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::instance_text::InstanceAddress;

use super::{PageContext, figures, link, parts};
use crate::api::instances as api;
use crate::endpoint::console_path::{INSTANCE, LIFT, OFFLINE};
use crate::overrides::instances_of;

/// The number of metadata entries in a row of the table.
const METADATA_ENTRIES_MAX: usize = 8;
/// The number of characters shown of a metadata key or value.
const METADATA_CHARS_MAX: usize = 100;

/// An instance, as the links and forms of the console name it.
struct Target<'a> {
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
        link(path, &given)
    }

    /// A button that sends one field of the override.
    fn button(&self, label: &str, name: &str, value: &str) -> Markup {
        html! { form.inline method="post" action=(self.link(INSTANCE)) {
            button.quiet name=(name) value=(value) { (label) span.unseen { " " (self.address) } }
        } }
    }

    fn lift_button(&self) -> Markup {
        html! { form.inline method="post" action=(self.link(LIFT)) {
            button.quiet { "Lift override" span.unseen { " " (self.address) } }
        } }
    }

    /// The action that takes an instance offline, or brings it back.
    fn state_action(&self, is_enabled: bool) -> Markup {
        html! { @if is_enabled {
            a href=(self.link(OFFLINE)) { "Take offline…" span.unseen { " " (self.address) } }
        } @else { (self.button("Bring online", "enabled", "true")) } }
    }

    fn heading(&self) -> Markup {
        html! { p.subject {
            b { (self.address) } " of "
            a href=(parts::service_link(self.service)) { (parts::name(self.service.data_id())) }
            (parts::scope_badges(self.service))
        } }
    }
}

fn is_serving(it: &EffectiveInstance) -> bool {
    it.instance.enabled && it.instance.healthy
}

/// The section of a service's page that lists its instances.
pub(super) async fn section(context: &PageContext<'_>, service: &DataInfoId) -> Markup {
    let mut instances = match instances_of(context.node, service, None).await {
        Ok(instances) => instances,
        Err(refusal) => return html! { p.notice { "The instances cannot be shown: " (refusal) } },
    };
    let (count, healthy) = (
        instances.len(),
        instances.iter().filter(|it| is_serving(it)).count(),
    );
    // A list that is cut short keeps the instances that need attention.
    instances.sort_by_key(|it| is_serving(it) && !it.is_overridden);
    instances.truncate(limits::CONSOLE_REGISTRATIONS_MAX);
    instances.sort_by(|one, other| one.address.cmp(&other.address));
    html! { @if count > 0 { section #instances {
        h2 { "Instances " span.soft { (figures::count(healthy as u64)) " of " (figures::count(count as u64)) " healthy and online" } }
        div.wide { table {
            thead { tr {
                th scope="col" { "Address" } th scope="col" { "Health" } th scope="col" { "State" }
                th.number scope="col" { "Weight" } th scope="col" { "Metadata" }
                @if context.user.may_operate { th scope="col" { span.unseen { "Actions" } } }
            } }
            tbody { @for instance in &instances { (row(context, service, instance)) } }
        } }
        @if count > instances.len() { p.soft { "Showing " (instances.len()) ", with those that are offline, unhealthy or overridden." } }
        @if !context.user.may_operate { (parts::read_only_notice(context)) }
    } } }
}

fn row(context: &PageContext<'_>, service: &DataInfoId, it: &EffectiveInstance) -> Markup {
    let target = Target {
        service,
        address: &it.address,
    };
    let metadata = &it.instance.metadata;
    html! { tr {
        th scope="row" { (it.address) }
        td { (health_badge(it)) }
        td { (state_badges(it)) }
        td.number data-before="weight" { (it.instance.weight) }
        td.metadata {
            @for (key, value) in metadata.iter().take(METADATA_ENTRIES_MAX) { span.pair { (shortened(key)) "=" (shortened(value)) } " " }
            @if metadata.len() > METADATA_ENTRIES_MAX { span.soft { "and " (metadata.len() - METADATA_ENTRIES_MAX) " more" } }
        }
        @if context.user.may_operate { td.actions {
            (target.state_action(it.instance.enabled)) " "
            a href=(target.link(INSTANCE)) { "Edit…" span.unseen { " " (it.address) } }
        } }
    } }
}

fn health_badge(it: &EffectiveInstance) -> Markup {
    let is_healthy = it.instance.healthy;
    html! { span.badge.lacking[!is_healthy] { (if is_healthy { "healthy" } else { "unhealthy" }) } }
}

fn state_badges(it: &EffectiveInstance) -> Markup {
    let is_enabled = it.instance.enabled;
    html! {
        span.badge.lacking[!is_enabled] { (if is_enabled { "online" } else { "offline" }) }
        @if it.is_overridden { " " span.badge.plain { (if it.is_pinned { "pinned" } else { "overridden" }) } }
    }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(METADATA_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// `/console/instance/offline?service=&instanceId=&group=&address=`.
pub(super) fn offline_page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let (service, address) = (
        &api::service(context.params)?,
        &api::address(context.params)?,
    );
    let target = Target { service, address };
    Ok(html! { section.ask {
        h1 { "Take instance offline?" }
        (target.heading())
        p { "Consumers stop calling it. It stays offline until you bring it online, it deregisters, or it has been gone for 60 s." }
        @if context.user.may_operate {
            form method="post" action=(target.link(INSTANCE)) {
                input type="hidden" name="enabled" value="false";
                label.check { input type="checkbox" name="pinned" value="true"; "Pin: keep it offline even after it deregisters" }
                button.grave { "Take offline" }
                a.button.quiet href=(parts::service_link(service)) { "Cancel" }
            }
        } @else { (parts::read_only_notice(context)) }
    } })
}

/// `/console/instance?service=&instanceId=&group=&address=`.
pub(super) async fn edit_page(context: &PageContext<'_>) -> Result<Markup, ApiError> {
    let (service, address) = (
        &api::service(context.params)?,
        &api::address(context.params)?,
    );
    let target = Target { service, address };
    let instances = instances_of(context.node, service, Some(address)).await?;
    Ok(html! {
        h1 { "Edit instance" }
        (target.heading())
        @match instances.first() {
            None => { p.none { "No instance is registered at this address." } }
            Some(_) if !context.user.may_operate => { (parts::read_only_notice(context)) }
            Some(instance) => { (edit_forms(&target, instance)) }
        }
    })
}

fn edit_forms(target: &Target<'_>, it: &EffectiveInstance) -> Markup {
    let state = html! { div.controls {
        span { (health_badge(it)) " " (state_badges(it)) }
        (target.state_action(it.instance.enabled))
        @if it.is_overridden {
            @if it.is_pinned { (target.button("Unpin", "pinned", "false")) } @else { (target.button("Pin", "pinned", "true")) }
            (target.lift_button())
        }
    } };
    let weight = html! { form.search method="post" action=(target.link(INSTANCE)) {
        label { span { "Weight" } input type="number" name="weight" min="0" max="10000" step="any" required value=(it.instance.weight); }
        button { "Set weight" }
    } };
    let metadata = &it.instance.metadata;
    let entries = html! {
        @if metadata.is_empty() { p.none { "None." } } @else { div.wide { table {
            thead { tr { th scope="col" { "Key" } th scope="col" { "Value" } th scope="col" { span.unseen { "Actions" } } } }
            tbody { @for (key, value) in metadata.iter().take(limits::CONSOLE_REGISTRATIONS_MAX) { tr {
                th scope="row" { (shortened(key)) }
                td.metadata { (shortened(value)) }
                td.actions { (target.button("Remove", "remove", key)) }
            } } }
        } } }
        form.search method="post" action=(target.link(INSTANCE)) {
            label { span { "Key" } input name="key" required; }
            label { span { "Value" } input name="value"; }
            button { "Set metadata" }
        }
    };
    html! {
        (parts::pane("State", None, &state))
        (parts::pane("Share of calls", None, &weight))
        (parts::pane("Metadata", Some(metadata.len()), &entries))
    }
}

/// The section of the admin page that lists all overrides, including pinned ones without an instance.
pub(super) fn overrides_pane(context: &PageContext<'_>, meta_state: &MetaState) -> Markup {
    let all = api::sorted_overrides(meta_state);
    let content = html! {
        @if all.is_empty() { p.none { "None." } } @else { div.wide { table {
            thead { tr {
                th scope="col" { "Service" } th scope="col" { "Address" } th scope="col" { "Override" }
                @if context.user.may_operate { th scope="col" { span.unseen { "Actions" } } }
            } }
            tbody { @for (service, address, stored) in all.iter().take(limits::CONSOLE_REGISTRATIONS_MAX) { tr {
                th scope="row" { a href=(parts::service_link(service)) { (parts::name(service.data_id())) } (parts::scope_badges(service)) }
                td { (address) }
                td.metadata { @for entry in stored.entries() { div {
                    @if let Some(is_enabled) = entry.edits.enabled { span.badge.lacking[!is_enabled] { (if is_enabled { "online" } else { "offline" }) } " " }
                    @if let Some(weight) = entry.edits.weight { span.badge { "weight " (weight) } " " }
                    @if !entry.edits.metadata.is_empty() { span.badge { "metadata" } " " }
                    @if entry.is_pinned { span.badge.plain { "pinned" } " " }
                    span.soft { "by " (entry.author) }
                } } }
                @if context.user.may_operate { td.actions { (Target { service, address }.lift_button()) } }
            } } }
        } } }
        @if all.len() > limits::CONSOLE_REGISTRATIONS_MAX { p.soft { "Showing the first " (limits::CONSOLE_REGISTRATIONS_MAX) "." } }
    };
    parts::pane("Instance overrides", Some(all.len()), &content)
}
