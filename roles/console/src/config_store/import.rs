//! The form that imports files, with the readers of `rollcall config import`.

use std::io::Cursor;
use std::sync::Arc;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::config_store::record;
use rollcall_base::config_store::aliases;
use rollcall_base::config_store::archive::{self, Export};
use rollcall_base::config_store::bundle::{BundleReader, ImportTarget};
use rollcall_base::config_store::transfer::ImportMemory;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_io::http::{ClientPresence, HttpResponse};
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::dump::WorkBudget;
use rollcall_protocol::message;
use rollcall_protocol::nacos::Form;

use super::batch::{BatchFields, BatchForm, BatchStep, EntryBatch, form_end, presence};
use super::{background, heading, permission_notice};
use crate::namespace_choice::KnownNamespaces;
use crate::texts::{sentence, text};
use crate::{PageContext, figures, paths};

const HEADING: &str = "import.title";
/// The rest of a request is for the fields and the names of the files.
const FILES_BYTES_MAX: usize = limits::CONFIG_REQUEST_BYTES_MAX - (1 << 20);
/// The other parts of a form are for the fields.
const FILES_MAX: usize = limits::HTTP_PARAMETERS_MAX - 100;

/// `GET /console/configs/import?namespace=`.
pub async fn page(context: &PageContext<'_>) -> Result<Html, ApiError> {
    if !context.configs.has_any(Permission::WriteConfig) {
        return Ok(
            html! { (heading(text(HEADING))) (permission_notice(context, Permission::WriteConfig)) },
        );
    }
    Ok(form(context, &BatchFields::of(&Form::new(context.params.pairs()))?, &html! {}))
}

/// `POST /console/configs/import/preview`.
pub async fn preview(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    submit(context, call, BatchStep::Preview).await
}

/// `POST /console/configs/import`.
pub async fn store(context: &PageContext<'_>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    submit(context, call, BatchStep::Store).await
}

async fn submit(
    context: &PageContext<'_>,
    call: &ApiCall,
    step: BatchStep,
) -> Result<HttpResponse, ApiError> {
    let content_type = call.request.head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let content_type = content_type.unwrap_or_default().to_vec();
    let (body, now_ms) = (call.request.body.clone(), context.now_ms);
    let mut memory = ImportMemory::new(Arc::clone(context.node.facts().listings.transfers()));
    let (presence, is_default) = (presence(call), context.configs.default_namespace_test());
    let upload = background::run_upload(move || {
        // The parser's error may quote a part of the body.
        let form = Form::of_request(None, Some(&content_type), &body);
        let form = form.map_err(|_| ApiError::Body {
            why: message!("batch_invalid_form", "is not a valid form"),
        })?;
        let fields = BatchFields::of(&form)?;
        let export = read(&Form::files(&content_type, &body), &fields, &mut memory, &presence).map(
            |mut export| {
                aliases::move_to_default(&mut export, is_default);
                export
            },
        );
        Ok::<_, ApiError>((fields, export.and_then(|it| to_batch(it, now_ms)), memory))
    });
    let (fields, batch, _memory) = upload.await??;
    let sent = BatchForm {
        context,
        call,
        fields: &fields,
        store_label: "import.submit",
        store_path: paths::CONFIGS_IMPORT,
        render: &|review| form(context, &fields, review),
    };
    Ok(sent.respond(step, batch).await)
}

fn read(
    files: &[(&str, &[u8])],
    fields: &BatchFields,
    memory: &mut ImportMemory,
    presence: &ClientPresence,
) -> Result<Export, ApiError> {
    let invalid = |why| ApiError::Invalid { why };
    if files.is_empty() {
        return Err(invalid(message!("batch_no_files", "choose the files to import")));
    }
    record::key(&fields.namespace, &fields.group, "any").map_err(invalid)?;
    files.iter().try_for_each(|(_, bytes)| memory.add(archive::directory_memory_bytes(bytes)))?;
    let [namespace, group] =
        [&fields.namespace, &fields.group].map(|it| (!it.is_empty()).then_some(it.as_str()));
    let mut reserved = Ok(());
    let mut reserve = |bytes| {
        if reserved.is_ok() {
            reserved = memory.add(bytes);
        }
        reserved.is_ok() && !presence.has_left()
    };
    let (bytes, watched) = (files.iter().map(|(_, it)| it.len()).sum(), presence.clone());
    let work = WorkBudget::of_upload(bytes, move || watched.has_left());
    let mut reader =
        BundleReader::new(ImportTarget { namespace, group }, &mut reserve).with_work(work);
    let added = files.iter().try_for_each(|&(name, bytes)| {
        let added = match files.len() {
            1 => reader.add_file(name, &mut Cursor::new(bytes)),
            _ => reader.add_selected(name, &mut Cursor::new(bytes)),
        };
        added.map_err(|why| {
            invalid(message!(
                "batch_bad_file",
                "cannot import {name}: {why}",
                name = format_args!("{name:.256}"),
                why
            ))
        })
    });
    let export = reader.finish();
    reserved?;
    added.map(|()| export)
}

fn to_batch(export: Export, now_ms: u64) -> Result<EntryBatch, ApiError> {
    let Export { entries, invalid, warnings, namespaces } = export;
    let (count, limit) = (entries.len(), limits::CONSOLE_IMPORT_ENTRIES_MAX);
    if count > limit {
        let why = message!(
            "batch_entry_limit",
            "the files have {count} entries, and the console imports up to {limit}; use `rollcall config import`",
            count,
            limit
        );
        return Err(ApiError::Invalid { why });
    }
    let (count, limit) = (namespaces.len(), limits::CONSOLE_PREVIEW_ROWS_MAX);
    if count > limit {
        let why = message!(
            "batch_namespace_limit",
            "the files have {count} namespaces, and the console imports up to {limit}; use `rollcall config import`",
            count,
            limit
        );
        return Err(ApiError::Invalid { why });
    }
    let entries = entries.into_iter().map(|it| Arc::new(it.with_times(now_ms, now_ms))).collect();
    Ok(EntryBatch { entries, namespaces, invalid, warnings })
}

fn form(context: &PageContext<'_>, fields: &BatchFields, review: &Html) -> Html {
    let size = figures::bytes(FILES_BYTES_MAX as u64);
    let too_large = sentence!("import.too_large", count = FILES_MAX, size = size);
    html! {
        (heading(text(HEADING)))
        p { (text("import.introduction")) }
        form.batch method="post" enctype="multipart/form-data" action={ (paths::CONFIGS_IMPORT_PREVIEW) "#review" } autocomplete="off" {
            label { span { (text("import.files")) }
                input type="file" name="file" multiple required data-count-max=(FILES_MAX) data-bytes-max=(FILES_BYTES_MAX) data-too-large=(too_large);
            }
            noscript { p.soft { (text("import.choose_again")) } }
            div.fields {
                (KnownNamespaces::of_entries(context).fields(&fields.namespace, Some(text("import.default_namespace"))))
                label { span { (text("common.entries_group")) } input name="group" list="groups" value=(fields.group) placeholder=(text("import.default_group")); }
                (fields.conflict_field())
            }
            datalist #groups { option value=(record::DEFAULT_GROUP) {} }
            label.check { input type="checkbox" name="skipInvalid" value="true" checked[fields.skips_invalid]; (text("import.skip_invalid")) }
            (form_end(review, text("import.advice")))
        }
    }
}
