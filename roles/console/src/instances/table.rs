//! The section of a service's page that filters its instances and lists them by address.

use std::net::IpAddr;
use std::sync::Arc;

use maud::{Html, html};
use rollcall_admin::operations::overrides;
use rollcall_admin::queries::scan::{ResultBudget, paged_publishers};
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::query::contains_ignoring_case;
use rollcall_meta_core::overrides::{EffectiveInstance, effective_instances};
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::refusal::RefusalKind;

use super::{INSTANCES, STATE, Target, health_badge, state_badges};
use crate::paths::INSTANCE;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, figures, parts};

/// The number of metadata entries in a row.
const METADATA_ENTRIES_MAX: usize = 8;
/// The number of characters shown of a metadata key or value.
const METADATA_CHARS_MAX: usize = 100;

type Predicate = fn(&EffectiveInstance) -> bool;

/// The values of the parameter `state`, with the keys of their labels.
const STATES: [(&str, &str, Predicate); 5] = [
    ("", "common.all", |_| true),
    ("serving", "instances.filter_serving", is_serving),
    ("unhealthy", "instances.filter_unhealthy", |it| !it.instance.healthy),
    ("offline", "instances.filter_offline", |it| !it.instance.enabled),
    ("overridden", "instances.filter_overridden", |it| it.is_overridden),
];

fn is_serving(it: &EffectiveInstance) -> bool {
    it.instance.enabled && it.instance.healthy
}

/// What is kept of a matching instance. Only those of one page are decoded again and rendered.
struct Row {
    address: InstanceAddress,
    publisher: Arc<Publisher>,
    /// Its position among the publisher's instances.
    position: usize,
}

#[derive(Default)]
struct FoundInstances {
    total: u64,
    serving: u64,
    /// How many of those that match the text are in each of [`STATES`].
    by_state: [u64; STATES.len()],
    rows: Vec<Row>,
}

pub(crate) async fn section(
    context: &PageContext<'_>,
    service: &DataInfoId,
) -> Result<Html, ApiError> {
    let state = context.value(STATE).unwrap_or_default();
    let selected = STATES.iter().find(|it| it.0 == state);
    let (_, _, has_state) = selected.ok_or_else(|| ApiError::Parameter {
        name: STATE,
        why: message!("instance_state_filter", "must be serving, unhealthy, offline or overridden"),
    })?;
    let found = match find(context, service, *has_state).await {
        Ok(found) => found,
        Err(error) => {
            return Ok(
                html! { p.notice { (sentence!("instances.unavailable", error = translated(error))) } },
            );
        }
    };
    let (shown, links) = INSTANCES.page(context, &found.rows)?;
    let settings = context.node.meta();
    let decode =
        |row: &Row| effective_instances(&settings, service, &row.publisher).nth(row.position);
    Ok(html! { @if found.total > 0 { section #instances {
        h2 { (text("instances.title")) " " span.soft { (sentence!("instances.serving", serving = figures::count(found.serving), all = figures::count(found.total))) } }
        div.filters {
            (INSTANCES.form(context, text("instances.filter")))
            nav.tabs aria-label=(text("common.state")) { @for ((value, label, _), count) in STATES.iter().zip(found.by_state) {
                a href=(INSTANCES.link(context, &[(STATE, value)])) aria-current=[(*value == state).then_some("true")] {
                    (text(label)) " " b { (figures::count(count)) }
                }
            } }
        }
        @if shown.is_empty() { p.none { (text("instances.no_match")) } } @else { div.wide { table {
            thead { tr {
                th scope="col" { (text("common.address")) } th scope="col" { (text("services.health")) } th scope="col" { (text("common.state")) }
                th.number scope="col" { (text("instances.weight")) } th scope="col" { (text("instances.metadata")) }
                @if context.may_change(service) { th scope="col" { span.unseen { (text("common.actions")) } } }
            } }
            tbody { @for it in shown.iter().filter_map(decode) { tr {
                @let address = &it.address;
                @let target = Target { context, service, address };
                th scope="row" { (address) }
                td { (health_badge(&it)) }
                (cells(&target, &it))
                @if context.may_change(service) { td.actions {
                    (target.state_action(it.instance.enabled)) " "
                    a href=(target.link(INSTANCE)) { (text("common.edit")) span.unseen { " " (address) } }
                } }
            } } }
        } } }
        (links)
        @if !context.may_change(service) { (parts::read_only_notice(context)) }
    } } })
}

async fn find(
    context: &PageContext<'_>,
    service: &DataInfoId,
    has_state: Predicate,
) -> Result<FoundInstances, ApiError> {
    let node = context.node;
    let publishers = match overrides::publishers(node, service, None).await {
        Err(refusal) if refusal.kind == RefusalKind::TooLarge => {
            paged_publishers(node, service).await?
        }
        publishers => publishers?,
    };
    let filter = context.value(INSTANCES.name).unwrap_or_default();
    let words: Vec<_> = filter.split_whitespace().collect();
    let (mut found, mut budget) = (FoundInstances::default(), ResultBudget::new(node));
    for slice in publishers.chunks(limits::QUERY_ROWS_MAX) {
        node.yield_now().await;
        let settings = node.meta();
        let instances = slice.iter().flat_map(|publisher| {
            effective_instances(&settings, service, publisher)
                .enumerate()
                .map(move |it| (publisher, it))
        });
        for (publisher, (position, it)) in instances {
            found.total += 1;
            found.serving += u64::from(is_serving(&it));
            if !words.iter().all(|word| matches(&it, word)) {
                continue;
            }
            for (count, (_, _, has_state)) in found.by_state.iter_mut().zip(STATES) {
                *count += u64::from(has_state(&it));
            }
            if has_state(&it) {
                budget.add(it.published.len())?;
                found.rows.push(Row {
                    address: it.address,
                    publisher: Arc::clone(publisher),
                    position,
                });
            }
        }
    }
    found.rows.sort_by(|one, other| one.address.cmp(&other.address));
    Ok(found)
}

/// A whole IP address matches only that host, so that `10.0.0.1` does not select `10.0.0.10`.
fn matches(it: &EffectiveInstance, word: &str) -> bool {
    if word.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return InstanceAddress::new(word, it.address.port()).as_ref() == Some(&it.address);
    }
    let contains = |text: &str| contains_ignoring_case(text, word);
    let names = [&*it.address.to_string(), &it.app, &it.zone, &it.instance.cluster].map(contains);
    let mut metadata = it.instance.metadata.iter();
    names.contains(&true)
        || InstanceAddress::of_text(word).as_ref() == Some(&it.address)
        || metadata.any(|(key, value)| contains(&format!("{key}={value}")))
}

/// The cells that follow the health.
pub(super) fn cells(target: &Target<'_>, it: &EffectiveInstance) -> Html {
    let metadata = &it.instance.metadata;
    let is_long = |text: &str| text.chars().nth(METADATA_CHARS_MAX).is_some();
    let is_cut = metadata.len() > METADATA_ENTRIES_MAX
        || metadata.iter().any(|(key, value)| is_long(key) || is_long(value));
    html! {
        td { (state_badges(it)) }
        td.number data-before=(text("instances.cell_weight")) { (it.instance.weight) }
        td.metadata {
            @for (key, value) in metadata.iter().take(METADATA_ENTRIES_MAX) { span.pair { (shortened(key)) "=" (shortened(value)) } " " }
            @if metadata.len() > METADATA_ENTRIES_MAX { span.soft { (sentence!("service.more", count = metadata.len() - METADATA_ENTRIES_MAX)) } " " }
            @if is_cut { a href={ (target.link(INSTANCE)) "#metadata" } { (text("instances.whole_metadata")) } }
        }
    }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(METADATA_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
