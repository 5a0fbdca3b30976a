//! The response to an import. It can name every entry of a full store, so it is not built as a JSON tree.

use bytes::Bytes;
use rollcall_meta_core::config_store::ConfigKey;
use serde::Serialize;

use crate::config_store::ImportOutcome;

#[derive(Serialize)]
struct ImportResponse<'a> {
    code: u32,
    message: &'a str,
    data: ImportReport<'a>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ImportReport<'a> {
    succ_count: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    skip_count: Option<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fail_data: Vec<ReportedEntry<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skip_data: Vec<ReportedEntry<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unrecognized_count: Option<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unrecognized_data: Vec<UnrecognizedFile<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReportedEntry<'a> {
    data_id: &'a str,
    group: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UnrecognizedFile<'a> {
    item_name: &'a str,
    reason: &'a str,
}

/// The body of the response, which keeps its memory reserved until it is sent.
pub(super) fn encode(code: u32, message: &str, outcome: Option<ImportOutcome>) -> Bytes {
    let data = outcome.as_ref().map(ImportReport::of).unwrap_or_default();
    let body = serde_json::to_vec(&ImportResponse { code, message, data });
    let body = body.expect("texts and numbers can be encoded");
    Bytes::from_owner(outcome.map(|it| it.memory).unwrap_or_default().attach(body))
}

impl<'a> ImportReport<'a> {
    fn of(outcome: &'a ImportOutcome) -> Self {
        let entry =
            |key: &'a ConfigKey| ReportedEntry { data_id: key.data_id(), group: key.group() };
        let files = outcome.unrecognized.iter().map(|line| {
            let (item_name, reason) = line.split_once(": ").unwrap_or((line, ""));
            UnrecognizedFile { item_name, reason }
        });
        Self {
            succ_count: outcome.written,
            skip_count: Some(outcome.skipped.len()),
            fail_data: outcome.failed.iter().map(entry).collect(),
            skip_data: outcome.skipped.iter().map(entry).collect(),
            unrecognized_count: Some(files.len()).filter(|count| *count > 0),
            unrecognized_data: files.collect(),
        }
    }
}
