//! The form that copies selected entries to another namespace, as an export and an import would.

use std::collections::BTreeSet;

use hyper::StatusCode;
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_admin::operations::settings;
use rollcall_base::http::reply::ApiError;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::ConfigKey;
use rollcall_protocol::message;
use rollcall_protocol::nacos::Form;

use super::batch::{BatchFields, BatchForm, BatchStep, EntryBatch, form_end, selection};
use super::editor::parse_form;
use super::{background, entry_count, form_response, heading};
use crate::namespace_choice::KnownNamespaces;
use crate::texts::{sentence, text};
use crate::{PageContext, namespaces, paths};

/// `POST /console/configs/copy/preview`. The list sends only the selection, and gets the empty form.
pub async fn preview(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    submit(context, call, BatchStep::Preview).await
}

/// `POST /console/configs/copy`.
pub async fn store(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    submit(context, call, BatchStep::Store).await
}

async fn submit(
    context: &PageContext<'_>,
    call: &ApiCall,
    step: BatchStep,
) -> Result<HttpResponse, ApiError> {
    let params = parse_form(&call.request)?;
    let (keys, fields) = (
        selection(
            &params,
            message!("batch_select_to_copy", "select the entries to copy in the list"),
        )?,
        BatchFields::of(&Form::new(params.pairs()))?,
    );
    let render = &|review: &Html| form(context, &keys, &fields, review);
    if matches!(step, BatchStep::Preview) && params.raw("namespace").is_none() {
        return Ok(form_response(context, StatusCode::OK, &render(&html! {})));
    }
    let sent = BatchForm {
        context,
        call,
        fields: &fields,
        store_label: "copy.entries",
        store_path: paths::CONFIGS_COPY,
        render,
    };
    Ok(sent.respond(step, copies(context, &keys, &fields).await).await)
}

async fn copies(
    context: &PageContext<'_>,
    keys: &BTreeSet<ConfigKey>,
    fields: &BatchFields,
) -> Result<EntryBatch, ApiError> {
    let invalid = |why| ApiError::Invalid { why };
    if fields.namespace.is_empty() {
        return Err(ApiError::missing("namespace"));
    }
    record::key(&fields.namespace, &fields.group, "any").map_err(invalid)?;
    keys.iter().try_for_each(|key| context.configs.check_read(key))?;
    settings::require_current(context.node).await?;
    let namespace = context.configs.resolve(&fields.namespace);
    let (mut records, mut warnings) = (Vec::new(), Vec::new());
    for key in keys {
        let source = context.configs.read(key, "")?;
        records.push(ConfigRecord {
            namespace: namespace.to_owned(),
            group: if fields.group.is_empty() { key.group() } else { &fields.group }.to_owned(),
            created_ms: None,
            modified_ms: None,
            ..ConfigRecord::copy_of(&source)
        });
        if !context.configs.gray_versions(key).is_empty() {
            warnings.push(message!(
                "batch_gray_not_copied",
                "{key}: its gray versions are not copied",
                key
            ));
        }
    }
    // The copies share the contents, but compute their MD5s.
    let now_ms = context.now_ms;
    let entries = background::run(move || record::to_entries(&records, now_ms)).await?;
    Ok(EntryBatch { entries: entries.map_err(invalid)?, warnings, ..EntryBatch::default() })
}

fn form(
    context: &PageContext<'_>,
    keys: &BTreeSet<ConfigKey>,
    fields: &BatchFields,
    review: &Html,
) -> Html {
    html! {
        (heading(sentence!("copy.entries", entries = entry_count(keys.len()))))
        form.batch method="post" action={ (paths::CONFIGS_COPY_PREVIEW) "#review" } autocomplete="off" {
            ul.selected { @for key in keys { li {
                input type="hidden" name="entry" value=(key);
                span.soft { (namespaces::Namespace::OfConfig.show(context, key.namespace())) " / " (key.group()) " / " } (key.data_id())
            } } }
            div.fields {
                (KnownNamespaces::of_entries(context).fields(&fields.namespace, Some(text("copy.namespace"))))
                label { span { (text("copy.group")) } input name="group" value=(fields.group) placeholder=(text("copy.same_group")); }
                (fields.conflict_field())
            }
            (form_end(review, ""))
        }
    }
}
