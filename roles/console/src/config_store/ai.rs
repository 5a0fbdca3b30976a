//! The MCP servers and A2A agents, with their versions, tools and endpoints.

use maud::{Html, html};
use rollcall_admin::operations::overrides::instances_of;
use rollcall_base::http::reply::ApiError;
use rollcall_core::ai_registry::{AiIndex, AiKind};
use rollcall_protocol::message;
use rollcall_protocol::nacos::NacosService;

use super::heading;
use crate::texts::{sentence, text};
use crate::{PageContext, link, parts, paths};

/// Each version on a page costs a query for its endpoints.
const PAGE_ROWS: usize = 20;
const VERSIONS_SHOWN_MAX: usize = 5;
const ENDPOINTS_SHOWN_MAX: usize = 10;
const REFRESH_SECONDS: u64 = 10;

/// `/console/configs/ai?offset=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    let offset = context.value("offset").map_or(Ok(0), str::parse::<usize>).map_err(|_| {
        ApiError::Parameter {
            name: "offset",
            why: message!("list_offset", "must be a number of rows"),
        }
    })?;
    let (mut count, mut rows) = (0, Vec::new());
    for namespace in context.configs.ai_namespaces() {
        for kind in [AiKind::Server, AiKind::Agent] {
            let start = offset.saturating_sub(count);
            let range = start..start.saturating_add(PAGE_ROWS - rows.len());
            let (found, page) =
                context.configs.view_ai(&namespace, |it| it.indexes(kind, |_| true, range));
            count += found;
            rows.extend(page.into_iter().map(|it| (namespace.clone(), it)));
        }
    }
    let next = offset.checked_add(PAGE_ROWS).filter(|it| *it < count);
    let next = next.map(|it| link(paths::CONFIGS_AI, &[("offset", &it.to_string())]));
    let list = html! {
        @if rows.is_empty() { p.none { (text("ai.none")) } }
        @for (namespace, index) in &rows { (item(context, namespace, index).await) }
        (parts::pagination(offset > 0, paths::CONFIGS_AI.to_owned(), next))
    };
    Ok(html! { (heading(text("ai.title"))) (parts::live(REFRESH_SECONDS, list)) })
}

async fn item(context: &PageContext<'_>, namespace: &str, index: &AiIndex) -> Html {
    let others = index.versions().rev().filter(|it| *it != index.latest());
    let versions = Vec::from_iter([index.latest()].into_iter().chain(others));
    let (shown, older) = versions.split_at(versions.len().min(VERSIONS_SHOWN_MAX));
    let [kind, offers] = match index.kind {
        AiKind::Server => ["ai.server", "ai.tools"],
        AiKind::Agent => ["ai.agent", "ai.skills"],
    };
    html! { section.draft {
        h3 { (parts::name(index.name())) " " span.badge { (text(kind)) } " " span.badge { (namespace) } }
        @if !index.description().is_empty() { p.description { (index.description()) } }
        div.wide { table {
            thead { tr { @for key in ["ai.version", offers, "ai.endpoints"] { th scope="col" { (text(key)) } } } }
            tbody { @for version in shown { (row(context, namespace, index, version).await) } }
        } }
        @if !older.is_empty() { p.soft { (sentence!("ai.older", versions = older.join(", "))) } }
    } }
}

async fn row(context: &PageContext<'_>, namespace: &str, index: &AiIndex, version: &str) -> Html {
    let found = context.configs.view_ai(namespace, |view| match index.kind {
        AiKind::Server => view.server("", index.id(), version).map(|it| (it.tools(), it.backend())),
        AiKind::Agent => view.agent(index.name(), version, "").map(|it| (it.skills(), it.service)),
    });
    html! { tr {
        th scope="row" { (version) @if version == index.latest() { " " span.badge { (text("ai.latest")) } } }
        @match found {
            Ok((offers, service)) => {
                td.metadata { (offers.join(", ")) }
                td.metadata { @if let Some(it) = service { (endpoints(context, &it).await) } @else { span.soft { (text("ai.fixed")) } } }
            }
            Err(_) => td.soft colspan="2" { (text("ai.unreadable")) }
        }
    } }
}

async fn endpoints(context: &PageContext<'_>, service: &NacosService) -> Html {
    let id = service.id();
    if !context.configs.lists_all
        && !context.member.is_some_and(|it| it.services.sees_addresses(&id))
    {
        return html! { span.soft { (text("ai.hidden")) } };
    }
    let Ok(mut live) = instances_of(context.node, &id, None).await else {
        return html! { span.soft { (text("ai.unknown")) } };
    };
    live.retain(|it| it.instance.enabled && it.instance.healthy);
    html! {
        a href=(parts::service_link(&id)) { (sentence!("ai.live", count = live.len())) }
        @for it in live.iter().take(ENDPOINTS_SHOWN_MAX) { div { (it.address) } }
    }
}
