//! The page that exports a namespace, and its zip file, which is that of `rollcall config export`.

use std::sync::Arc;

use hyper::header::{CONTENT_DISPOSITION, HeaderValue};
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::export::{self, ExportOmissions, ExportSelection};
use rollcall_admin::config_store::wait_for_permit;
use rollcall_admin::node::LargeResponsePermit;
use rollcall_base::config_store::archive::ExportFormat;
use rollcall_base::config_store::transfer::export_body;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::message;

use super::{background, entry_count, heading, permission_notice};
use crate::namespaces::Namespace;
use crate::texts::{sentence, text, translated};
use crate::{PageContext, link, paths, with_security_headers};

const HEADING: &str = "export.title";

thread_local! {
    /// A download has a thread for as long as its reader takes, so it does not use the permit of the pages.
    static PERMIT: LargeResponsePermit = LargeResponsePermit::default();
}

/// `/console/configs/export?namespace=&group=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    if !context.configs.has_any(Permission::ReadConfig) {
        return Ok(
            html! { (heading(text(HEADING))) (permission_notice(context, Permission::ReadConfig)) },
        );
    }
    let ExportSelection { namespace, group, entries, omitted, is_stale } =
        export::select(context.configs, context.params).await?;
    let (namespace, group, count) = (&namespace, &group, entries.len());
    let mut warnings = background::run(move || {
        let entries = Vec::from_iter(entries.iter().map(Arc::as_ref));
        export::warnings(&entries, &ExportOmissions { elsewhere: 0, ..omitted })
    })
    .await?;
    if is_stale {
        warnings.push(message!(
            "batch_export_stale",
            "this node cannot reach a majority, so it may lack the latest changes"
        ));
    }
    let used = context.configs.namespaces();
    let used = used.iter().map(|(id, count)| (id.as_str(), Some(*count as u64)));
    let scope = if group.is_empty() { "export.in_namespace" } else { "common.place" };
    let scope =
        sentence!(scope, group = group, namespace = Namespace::OfConfig.show(context, namespace));
    Ok(html! {
        (heading(text(HEADING)))
        p { (text("export.introduction")) }
        form.search.export {
            (Namespace::OfConfig.required_field(context, namespace, used))
            label { span { (text("common.entries_group")) } input name="group" value=(group) placeholder=(text("common.all")); }
            button { (text("batch.preview")) }
        }
        div.reviewed {
            p.subject {
                b { (entry_count(count)) }
                span.soft { " " (scope) }
            }
            @for warning in &warnings { p.notice { (sentence!("common.warning_warning", warning = translated(warning))) } }
            @if count > 0 { p.buttons {
                a.button href=(link(paths::CONFIGS_DOWNLOAD, &[("namespace", namespace), ("group", group)])) { (text("export.download")) }
            } }
        }
    })
}

/// `/console/configs/download?namespace=&group=`.
pub async fn download(context: &PageContext<'_>, _: &ApiCall) -> Result<HttpResponse, ApiError> {
    let Some(permit) = wait_for_permit(|| PERMIT.with(LargeResponsePermit::take)).await else {
        return Err(ApiError::Unavailable {
            why: message!("batch_export_busy", "another export is in progress; try again"),
        });
    };
    let ExportSelection { namespace, group, entries, .. } =
        export::select(context.configs, context.params).await?;
    if entries.is_empty() {
        return Err(ApiError::NoSuchItem {
            why: message!("batch_export_empty", "there is no entry to export that you may read"),
        });
    }
    let memory = Arc::clone(context.node.facts().listings.transfers());
    let body = export_body(&memory, entries, ExportFormat::V2, Box::new(permit)).await?;
    export::disclose(context.configs, &namespace, &group);
    let mut response = reply::typed_body("application/zip", body);
    let name = namespace.replace(|it: char| !it.is_ascii_alphanumeric() && it != '-', "_");
    let disposition = HeaderValue::try_from(format!("attachment; filename=config-{name}.zip"));
    response.headers_mut().extend(disposition.ok().map(|it| (CONTENT_DISPOSITION, it)));
    Ok(with_security_headers(response, "no-store"))
}
