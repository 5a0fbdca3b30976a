//! The admin API for drafts. `ENTRY` stands for the parameters `namespace`, `group` and `dataId`.

use std::sync::Arc;

use rollcall_base::admin_api::change::ChangeResponse;
use rollcall_base::admin_api::drafts::{
    DraftAttributes, DraftDescription, DraftList, DraftProposal, DraftSummary,
};
use rollcall_base::admin_api::envelope::Envelope;
use rollcall_base::audit::Event;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::config_store::{ConfigCondition, ConfigEntry, ConfigKey};
use serde::Deserialize;

use super::{
    KEY_PARAMETERS, beta_addresses, body, check_change, check_key_parameters, editor, percent_in,
    success,
};
use crate::api::{ApiCall, chunked};
use crate::auth::audit::with_detail;
use crate::config_store::drafts::{ListedDraft, Verdict};
use crate::config_store::{ConfigEdit, ScopedConfigs, content, record};
use crate::operations::settings;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ProposeRequest {
    #[serde(deserialize_with = "content::deserialize")]
    content: Arc<str>,
    note: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    app: Option<String>,
    description: Option<String>,
    tags: Option<String>,
    encrypted_data_key: Option<String>,
    #[serde(default)]
    encrypt: bool,
    /// Empty if the author has started without an entry. By default, that of the previous draft.
    base_md5: Option<String>,
    /// Empty if the author must not have a draft yet.
    if_revision: Option<String>,
}

/// `GET /api/configs/drafts?waiting=&ENTRY`. The entry is optional.
pub async fn list(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["waiting"])?;
    let only_awaited = call.params.boolean("waiting")?.unwrap_or_default();
    let has_key = KEY_PARAMETERS.iter().any(|it| call.params.raw(it).is_some());
    let key = has_key.then(|| configs.key_in(&call.params)).transpose()?;
    let stale = settings::may_be_stale(&*call.node).await;
    let mut drafts = configs.drafts();
    drafts.retain(|it| {
        key.as_ref().is_none_or(|key| key == it.entry.key()) && (!only_awaited || it.is_awaited)
    });
    chunked::respond(async move |out| {
        let rows = drafts.iter().map(summary);
        let envelope = Envelope::of(&DraftList { drafts: Vec::new(), stale });
        out.values(&envelope.head, rows).await;
        out.raw(&envelope.tail).await;
    })
    .await
}

fn summary(draft: &ListedDraft) -> DraftSummary {
    let (key, rejection) = (draft.entry.key(), draft.rejection.as_ref());
    DraftSummary {
        namespace: key.namespace().to_owned(),
        group: key.group().to_owned(),
        data_id: key.data_id().to_owned(),
        author: draft.author.clone(),
        note: draft.note.clone(),
        state: if rejection.is_none() { "waiting" } else { "rejected" }.to_owned(),
        reviewer: rejection.map(|it| it.reviewer.to_string()),
        comment: rejection.map(|it| it.comment.to_string()),
        reviewable: draft.is_awaited,
        bytes: draft.entry.bytes(),
        modified_ms: draft.entry.modified_ms(),
        revision: draft.secrets().map(|it| it.revision().to_owned()),
        outdated: draft.entry.readable().and_then(|it| it.is_outdated(draft.ordinary.as_deref())),
    }
}

/// `GET /api/config/draft?ENTRY&author=`. The draft and the ordinary content are those of one moment.
pub async fn show(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &["author"])?;
    let key = configs.key_in(&call.params)?;
    let stale = settings::may_be_stale(&*call.node).await;
    let draft = configs.draft(&key, author_in(call)?)?;
    let (readable, ordinary) = (draft.entry.readable().cloned(), draft.ordinary.clone());
    readable.iter().for_each(|_| configs.disclose(Event::Read, &key));
    let published = readable.as_ref().map(|it| it.promoted(ordinary.as_deref(), 0));
    let description = DraftDescription {
        summary: summary(&draft),
        warnings: draft.warnings(configs).await,
        stale,
        attributes: published.map(|it| DraftAttributes {
            kind: it.kind().to_owned(),
            app: it.app().to_owned(),
            description: it.description().to_owned(),
            tags: it.tags().to_owned(),
            encrypted_data_key: it.data_key().to_owned(),
        }),
        base_md5: draft.secrets().map(|it| it.base().to_owned()),
        current_md5: readable
            .as_ref()
            .map(|_| ordinary.as_deref().map_or("", ConfigEntry::md5).to_owned()),
        current_data_key: readable
            .as_ref()
            .and(ordinary.as_deref())
            .map(|it| it.data_key().to_owned())
            .filter(|it| !it.is_empty()),
        content: None,
        current_content: None,
    };
    chunked::respond(async move |out| {
        let versions = [("content", &readable), ("currentContent", &ordinary)].into_iter();
        let contents = versions.filter_map(|(name, it)| Some((name, &**it.as_ref()?.content())));
        out.object(&description, &Vec::from_iter(contents)).await;
    })
    .await
}

/// `POST /api/config/draft/propose?ENTRY`.
pub async fn propose(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_key_parameters(call, &[])?;
    let key = configs.key_in(&call.params)?;
    let request: ProposeRequest = body(call)?;
    let edit = ConfigEdit {
        content: request.content,
        kind: request.kind,
        app: request.app,
        description: request.description,
        tags: request.tags,
        is_plain_text: request.encrypt,
        data_key: request.encrypted_data_key,
        gray: None,
        expected: match request.if_revision.as_deref() {
            None => ConfigCondition::Any,
            Some("") => ConfigCondition::Absent,
            Some(revision) => ConfigCondition::Revision(revision.to_ascii_lowercase().into()),
        },
        origin: request.base_md5.map(|it| it.to_ascii_lowercase()),
        seen: None,
    };
    let draft = editor(call)?.propose(&key, edit, &request.note.unwrap_or_default()).await?;
    let data = DraftProposal {
        revision: draft.secrets().map(|it| it.revision().to_owned()),
        warnings: draft.warnings(configs).await,
    };
    Ok(with_detail(success(data), format!("bytes={}", draft.entry.bytes())))
}

/// `POST /api/config/draft/approve?ENTRY&author=&revision=&replacesMd5=&comment=`, optionally with
/// `betaIps`, `grayTag` or `grayPercent`.
pub async fn approve(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(
        call,
        &["author", "revision", "comment", "replacesMd5", "betaIps", "grayTag", "grayPercent"],
    )?;
    let (params, key) = (&call.params, configs.key_in(&call.params)?);
    let percent = percent_in(params)?;
    let rule = beta_addresses(call, params.raw("betaIps"))
        .and_then(|it| record::gray_rule(it.as_deref(), params.raw("grayTag"), percent))
        .map_err(|why| ApiError::Invalid { why })?;
    let (editor, verdict) = (editor(call)?, verdict_in(call, &key)?);
    let warnings = editor.approve_draft(&verdict, params.raw("replacesMd5"), rule).await?;
    Ok(reply::json(&<ChangeResponse>::confirmed(None, warnings)))
}

/// `POST /api/config/draft/reject?ENTRY&author=&revision=&comment=`.
pub async fn reject(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(call, &["author", "revision", "comment"])?;
    let key = configs.key_in(&call.params)?;
    editor(call)?.reject_draft(&verdict_in(call, &key)?).await?;
    Ok(reply::success())
}

/// `POST /api/config/draft/withdraw?ENTRY&author=&revision=`.
pub async fn withdraw(configs: &ScopedConfigs, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    check_change(call, &["author", "revision"])?;
    let key = configs.key_in(&call.params)?;
    editor(call)?.withdraw_draft(&key, author_in(call)?, call.params.raw("revision")).await?;
    Ok(reply::success())
}

/// The parameter `author`, or else the caller, who has no name without a credential.
fn author_in(call: &ApiCall) -> Result<&str, ApiError> {
    let author = call.params.raw("author").unwrap_or(&call.credential);
    Some(author).filter(|it| !it.is_empty()).ok_or_else(|| ApiError::missing("author"))
}

fn verdict_in<'a>(call: &'a ApiCall, key: &'a ConfigKey) -> Result<Verdict<'a>, ApiError> {
    Ok(Verdict {
        key,
        author: author_in(call)?,
        revision: call.params.required("revision")?,
        comment: call.params.raw("comment").unwrap_or_default(),
    })
}
