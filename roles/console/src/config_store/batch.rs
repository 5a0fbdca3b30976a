//! What an import and a copy share: a preview of the entries, and then storing them. A deletion uses the
//! same selection and form.
//!
//! The node keeps nothing between the two requests. The browser sends the form again with the checksum of
//! the preview, and the node stores the entries only if a preview would still be the same. Each write
//! has the condition that its entry is still as previewed.

mod plan;
mod preview;

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::StatusCode;
use maud::{Html, html};
use rollcall_admin::api::ApiCall;
use rollcall_admin::auth::audit::with_detail;
use rollcall_admin::config_store::import;
use rollcall_admin::config_store::search::parse_key;
use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::{self, ApiError, ChangeResult};
use rollcall_core::limits;
use rollcall_io::http::{ClientPresence, HttpResponse};
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::nacos::Form;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use self::plan::BatchPlan;
use super::{PROTOCOL, form_response};
use crate::texts::{sentence, text, translated};
use crate::{PageContext, SIGN_IN, figures, link, namespace_choice, paths, redirect};

pub(super) use preview::list;

/// The values of the field `onConflict`, with the keys of their labels.
const POLICIES: [(&str, &str, ImportAction); 3] = [
    ("abort", "batch.policy_abort", ImportAction::Abort),
    ("skip", "batch.policy_skip", ImportAction::Skip),
    ("overwrite", "batch.policy_overwrite", ImportAction::Overwrite),
];
/// The parameters that count the entries of a stored batch, with the keys of their texts.
const OUTCOMES: [(&str, &str, ImportAction); 4] = [
    ("created", "batch.count_created", ImportAction::Create),
    ("overwritten", "batch.count_overwritten", ImportAction::Overwrite),
    ("unchanged", "batch.count_unchanged", ImportAction::Unchanged),
    ("skipped", "batch.count_skipped", ImportAction::Skip),
];

/// The entries to store, and what else their source has.
#[derive(Default)]
pub(super) struct EntryBatch {
    pub(super) entries: Vec<Arc<ConfigEntry>>,
    pub(super) namespaces: Vec<(String, NamespaceInfo)>,
    pub(super) invalid: Vec<Message>,
    pub(super) warnings: Vec<Message>,
}

/// The fields of both forms. An empty text is not given.
pub(super) struct BatchFields {
    pub(super) namespace: String,
    pub(super) group: String,
    pub(super) skips_invalid: bool,
    on_conflict: ImportAction,
    /// The checksum of the preview that the user has seen.
    reviewed: String,
}

/// What a request does with its batch.
#[derive(Clone, Copy)]
pub(super) enum BatchStep {
    Preview,
    Store,
}

/// A form that was sent.
pub(super) struct BatchForm<'a> {
    pub(super) context: &'a PageContext<'a>,
    pub(super) call: &'a ApiCall,
    pub(super) fields: &'a BatchFields,
    /// The key of the label of the button that stores the batch. It has the value `entries`.
    pub(super) store_label: &'static str,
    pub(super) store_path: &'static str,
    /// Renders the form around a preview or an error.
    pub(super) render: &'a dyn Fn(&Html) -> Html,
}

impl BatchFields {
    pub(super) fn of(form: &Form) -> Result<Self, ApiError> {
        let bounded = |name: &'static str, text: &str| match text {
            text if text.len() <= limits::NAME_BYTES_MAX => Ok(text.to_owned()),
            _ => Err(ApiError::Parameter {
                name,
                why: message!("parameter_too_long", "is too long"),
            }),
        };
        let field = |name| bounded(name, form.raw(name).unwrap_or_default().trim());
        let policy = form.raw("onConflict").unwrap_or("abort");
        let Some((.., on_conflict)) = POLICIES.into_iter().find(|(it, ..)| *it == policy) else {
            let why = message!("batch_policy", "must be abort, skip or overwrite");
            return Err(ApiError::Parameter { name: "onConflict", why });
        };
        Ok(Self {
            namespace: bounded("namespace", namespace_choice::chosen(|name| form.raw(name)))?,
            group: field("group")?,
            skips_invalid: form.raw("skipInvalid") == Some("true"),
            on_conflict,
            reviewed: field("reviewed")?,
        })
    }

    pub(super) fn conflict_field(&self) -> Html {
        html! { label { span { (text("batch.policy")) } select name="onConflict" {
            @for (value, label, action) in POLICIES { option value=(value) selected[action == self.on_conflict] { (text(label)) } }
        } } }
    }
}

impl BatchForm<'_> {
    pub(super) async fn respond(
        &self,
        step: BatchStep,
        batch: Result<EntryBatch, ApiError>,
    ) -> HttpResponse {
        let planned = async {
            self.check_present()?;
            BatchPlan::new(self.context, batch?, self.fields).await
        };
        let plan = match planned.await {
            Ok(plan) => plan,
            Err(error) => return self.refuse("batch.nothing_stored", &error, &html! {}),
        };
        if matches!(step, BatchStep::Preview) {
            let page = (self.render)(&preview::render(self, &plan).await);
            return form_response(self.context, StatusCode::OK, &page);
        }
        let mut detail = import::audit_detail(&plan.batch.entries);
        if !plan.batch.namespaces.is_empty() {
            let ids: Vec<_> = plan.batch.namespaces.iter().map(|(id, _)| id.as_str()).collect();
            detail = format!("namespaces={} {detail}", ids.join(","));
        }
        let response =
            match self.check_present().and_then(|()| plan.check_reviewed(&self.fields.reviewed)) {
                Ok(()) => self
                    .store(plan)
                    .await
                    .unwrap_or_else(|error| self.refuse("batch.partly_stored", &error, &html! {})),
                Err(error) => {
                    self.refuse("batch.nothing_stored", &error, &preview::render(self, &plan).await)
                }
            };
        with_detail(response, detail)
    }

    fn check_present(&self) -> Result<(), ApiError> {
        match presence(self.call).has_left() {
            true => Err(ApiError::Unavailable {
                why: message!("batch_browser_left", "the browser has closed the connection"),
            }),
            false => Ok(()),
        }
    }

    /// Stores the batch, and redirects to the list that has its entries.
    async fn store(&self, plan: BatchPlan) -> Result<HttpResponse, ApiError> {
        let BatchPlan { batch, mut checked, .. } = plan;
        let configs = self.context.configs;
        let mut namespaces = batch.entries.iter().map(|it| it.key().namespace());
        let only = namespaces.next().filter(|first| namespaces.all(|it| it == *first));
        let mut list =
            link(paths::CONFIGS, &[("namespace", only.unwrap_or_default()), ("done", "true")]);
        if !batch.namespaces.is_empty() {
            import::create_namespaces(configs, &batch.namespaces).await?;
        }
        checked.store(&configs.editor(PROTOCOL)).await?;
        let report = checked.report;
        for (name, _, action) in OUTCOMES {
            list +=
                &format!("&{name}={}", report.actions.iter().filter(|it| **it == action).count());
        }
        Ok(redirect(&list))
    }

    /// `consequence` is the key of a sentence with the value `error`.
    fn refuse(&self, consequence: &'static str, error: &ApiError, preview: &Html) -> HttpResponse {
        let section = html! { p.notice role="alert" { (sentence!(consequence, error = translated(error))) } (preview) };
        let response = form_response(self.context, error.status(), &(self.render)(&section));
        reply::with_result(response, ChangeResult::Refused(error.to_message()))
    }
}

/// The keys in the fields `entry`. `why_empty` is the error if there are none.
pub(super) fn selection(
    params: &Params,
    why_empty: Message,
) -> Result<BTreeSet<ConfigKey>, ApiError> {
    let texts = params.pairs().filter(|(name, _)| *name == "entry");
    let keys: Option<BTreeSet<_>> = texts.map(|(_, text)| parse_key(text)).collect();
    keys.filter(|it| !it.is_empty()).ok_or(ApiError::Invalid { why: why_empty })
}

/// Shows whether the browser still waits for the response to a form.
pub(super) fn presence(call: &ApiCall) -> ClientPresence {
    call.request.head.extensions.get().cloned().unwrap_or_default()
}

/// The end of all these forms. `advice` follows the message about a failed request.
pub(super) fn form_end(review: &Html, advice: &str) -> Html {
    let sign_in =
        html! { a href=(SIGN_IN) target="_blank" { (text("common.sign_in_from_another_tab")) } };
    html! {
        p.buttons { button { (text("batch.preview")) } a.button.quiet href=(paths::CONFIGS) { (text("common.cancel")) } }
        section #review { (review) }
        p.notice #failure role="alert" hidden {
            span {} " " (advice) " " (sentence!("batch.retry", sign_in = sign_in))
        }
    }
}

/// The confirmation of a change, with the counts of a stored batch.
pub(super) fn done_notice(context: &PageContext<'_>) -> Html {
    let outcomes = OUTCOMES.into_iter().map(|(name, key, _)| (name, key));
    let counts = outcomes.chain([("deleted", "batch.count_deleted")]).filter_map(|(name, key)| {
        let count = context.value(name)?.parse::<u64>().ok().filter(|it| *it > 0)?;
        Some(sentence!(key, count = figures::count(count)))
    });
    let counts = counts
        .reduce(|earlier, next| sentence!("batch.count_list", earlier = earlier, next = next));
    html! { p.notice.well role="status" {
        @if let Some(counts) = counts { (sentence!("batch.done_with_counts", counts = counts)) } @else { (text("batch.done")) }
    } }
}
