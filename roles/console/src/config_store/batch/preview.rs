//! Shows where the entries of a batch would go, and what they would replace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use maud::{Html, ToHtml, html};
use rollcall_base::admin_api::import_report::ImportAction::{
    self, Abort, Create, Overwrite, Skip, Unchanged,
};
use rollcall_core::limits::{self, CONSOLE_PREVIEW_ROWS_MAX as ROWS_MAX};
use rollcall_meta_core::config_store::ConfigEntry;

use super::BatchForm;
use super::plan::BatchPlan;
use crate::config_store::comparison::compare;
use crate::config_store::entry_count;
use crate::namespace_choice::KnownNamespaces;
use crate::namespaces::Namespace;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, figures};

/// The actions, with the keys of their labels and their styles. Those that need attention are first.
const ACTIONS: [(ImportAction, &str, &str); 5] = [
    (Abort, "batch.in_conflict", "badge lacking"),
    (Overwrite, "batch.to_overwrite", "badge lacking"),
    (Skip, "batch.to_skip", "badge plain"),
    (Create, "batch.to_create", "badge"),
    (Unchanged, "batch.unchanged", "badge plain"),
];

/// The preview, with the button that stores the batch if nothing prevents that.
pub(super) async fn render(form: &BatchForm<'_>, plan: &BatchPlan) -> Html {
    let (context, batch) = (form.context, &plan.batch);
    let count = |action| with_action(plan, action).count();
    let written = count(Create) + count(Overwrite);
    let new_namespaces: Vec<_> = batch
        .namespaces
        .iter()
        .map(|(id, info)| sentence!("batch.new_namespace", name = info.name, id = id))
        .collect();
    let (differences, unknown) =
        (differences(context, plan).await, unknown_namespaces(context, plan));
    html! { div.reviewed {
        h2 { (text("batch.preview")) }
        p.facts.totals { @for (action, label, _) in ACTIONS { @if count(action) > 0 {
            span { b { (figures::count(count(action) as u64)) } " " (text(label)) }
        } } }
        @for why in &plan.obstacles { p.notice role="alert" { (sentence!("batch.obstacle", why = translated(why))) } }
        @for warning in &unknown { (warning) }
        (list("warnings", text("batch.invalid"), batch.invalid.iter().map(translated)))
        (list("warnings", text("batch.warnings"), batch.warnings.iter().map(translated)))
        (list("remarks", text("batch.new_namespaces"), new_namespaces.iter()))
        (list("remarks", text("batch.destination"), destinations(plan).iter()))
        @if !batch.entries.is_empty() { (table(context, plan)) }
        (differences)
        @if plan.obstacles.is_empty() {
            @if written == 0 && new_namespaces.is_empty() { p.none { (text("batch.nothing_to_change")) } } @else { p.buttons {
                button.grave[count(Overwrite) > 0 || !unknown.is_empty()] name="reviewed" value=(plan.checksum) formaction=(form.store_path) {
                    @if written == 0 { (text("batch.create_namespaces")) } @else { (sentence!(form.store_label, entries = entry_count(written))) }
                }
            } }
        }
    } }
}

fn with_action(plan: &BatchPlan, action: ImportAction) -> impl Iterator<Item = &Arc<ConfigEntry>> {
    let planned = plan.batch.entries.iter().zip(&plan.checked.report.actions);
    planned.filter(move |(_, it)| **it == action).map(|(entry, _)| entry)
}

pub(in crate::config_store) fn list(
    class: &str,
    title: &str,
    lines: impl ExactSizeIterator<Item = impl ToHtml>,
) -> Html {
    let count = lines.len();
    html! { @if count > 0 { section class=(class) {
        h3 { (title) }
        ul { @for line in lines.take(ROWS_MAX) { li { (line) } } }
        (omission_notice(count))
    } } }
}

fn omission_notice(rows: usize) -> Html {
    html! { @if rows > ROWS_MAX { p.soft { (sentence!("batch.showing", shown = ROWS_MAX, total = figures::count(rows as u64))) } } }
}

/// One line for each group.
fn destinations(plan: &BatchPlan) -> Vec<Html> {
    let mut counts = BTreeMap::<_, usize>::new();
    for key in plan.batch.entries.iter().map(|it| it.key()) {
        *counts.entry((key.namespace(), key.group())).or_default() += 1;
    }
    let lines = counts.into_iter().map(|((id, group), count)| {
        sentence!("batch.destination_known", entries = entry_count(count), group = group, id = id)
    });
    lines.collect()
}

/// The warnings about ids that may be display names or typing errors.
fn unknown_namespaces(context: &PageContext<'_>, plan: &BatchPlan) -> Vec<Html> {
    let known = KnownNamespaces::of_entries(context)
        .with(plan.batch.namespaces.iter().map(|it| it.0.clone()));
    let ids = BTreeSet::from_iter(plan.batch.entries.iter().map(|it| it.key().namespace()));
    ids.into_iter().take(ROWS_MAX).filter_map(|id| known.warning(id)).collect()
}

fn table(context: &PageContext<'_>, plan: &BatchPlan) -> Html {
    let rows = ACTIONS.into_iter().flat_map(|(action, label, class)| {
        with_action(plan, action).map(move |it| (it, label, class))
    });
    html! {
        div.wide { table {
            thead { tr {
                th scope="col" { (text("common.name")) } th scope="col" { (text("common.entries_group")) } th scope="col" { (text("common.namespace")) } th scope="col" { (text("common.type")) }
                th.number scope="col" { (text("common.size")) } th scope="col" { (text("batch.result")) }
            } }
            tbody { @for (entry, label, class) in rows.take(ROWS_MAX) { tr {
                th scope="row" { (entry.key().data_id()) }
                td { (entry.key().group()) }
                td { (Namespace::OfConfig.show(context, entry.key().namespace())) }
                td { (entry.kind()) }
                td.number { (figures::bytes(entry.content().len() as u64)) }
                td { span class=(class) { (text(label)) } }
            } } }
        } }
        (omission_notice(plan.checked.report.actions.len()))
    }
}

/// The diffs of the first entries that exist and differ, if the user may read them.
async fn differences(context: &PageContext<'_>, plan: &BatchPlan) -> Html {
    let differing: Vec<_> =
        [Abort, Overwrite].into_iter().flat_map(|it| with_action(plan, it)).collect();
    let readable = differing.iter().filter(|it| context.configs.may_read(it.key()));
    let until = context.node.monotonic() + limits::CONFIG_ANALYSIS_TIMEOUT;
    let mut shown = Vec::new();
    for &entry in readable.take(limits::CONSOLE_PREVIEW_DIFFS_MAX) {
        let comparison = compare(
            context,
            plan.checked.counterpart(context.configs, entry),
            Some(Arc::clone(entry)),
        )
        .await;
        shown.push(html! { details open[differing.len() == 1] { summary { (entry.key()) } (comparison.markup) } });
        if context.node.monotonic() >= until {
            break;
        }
    }
    html! { @if !shown.is_empty() {
        h2 { (text("batch.differences")) }
        @for diff in &shown { (diff) }
        @if shown.len() < differing.len() { p.soft { (sentence!("batch.showing", shown = shown.len(), total = figures::count(differing.len() as u64))) } }
    } }
}
